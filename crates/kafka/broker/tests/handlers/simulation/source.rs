//! Power failures of a node whose topics sync nothing by themselves. A source must still write each
//! line once, and the position that it may confirm to its database is never ahead of the log.

use super::tasks::{self, LINES};
use super::{CRASHES, DURABLE, POLLS_MAX, SEEDS, Simulation, in_own_runtime};
use crate::node::Node;
use millstream_runtime::{Random, Runtime};
use millstream_task::DeploymentKind;
use millstream_types::internal_topics::SOURCE_POSITIONS_TOPIC;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Runs the node until the source has committed more lines, and then for a random time.
async fn live(simulation: &mut Simulation, confirmed: &Arc<AtomicU64>) {
    let seed = simulation.seed * 100 + simulation.runs;
    let runtime = Runtime::simulated(seed, simulation.disk.clone());
    let node = Node::over(runtime, &format!("boot-{}", simulation.boots), &[]).await;
    if simulation.runs == 0 {
        // All options except `flush.messages`.
        node.topic(LINES, 1, &DURABLE[1..]).await;
        node.reserved_topic(SOURCE_POSITIONS_TOPIC).await;
        node.reserved_topic("__transaction_state").await;
    }
    let before = confirmed.load(Ordering::Relaxed);
    let kept = simulation.lines(&node).await.len() as u64;
    let context = simulation.context();
    assert!(kept >= before, "{context}: {kept} of {before} lines");
    let host = tasks::start_kinds(&node, &[DeploymentKind::Connector], confirmed.clone()).await;
    for look in 0.. {
        if simulation.lines(&node).await.len() as u64 > kept {
            break;
        }
        assert!(look < POLLS_MAX, "{context}: {:?}", host.status());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    tokio::time::sleep(Duration::from_micros(simulation.random.below(400_000))).await;
}

#[test]
fn a_source_writes_each_line_once_and_confirms_only_durable_ones() {
    for seed in millstream_testing::seeds(SEEDS).iter() {
        let mut simulation = Simulation::new(seed);
        let confirmed = Arc::default();
        for _ in 0..=CRASHES {
            in_own_runtime(async || live(&mut simulation, &confirmed).await);
            simulation.crash();
        }
        assert!(confirmed.load(Ordering::Relaxed) > 0, "seed {seed}");
    }
}
