//! Power failures of a node with default settings. A source must write each
//! line once, and the position that it may confirm to its database is never ahead of the log.

use crate::adapters::deployments::QuorumDeployments;
use crate::adapters::router;
use crate::node::Node;
use async_trait::async_trait;
use millstream_record::{Columns, Limits};
use millstream_runtime::{Clock, Runtime, SimDisk};
use millstream_task::{
    Config, Deployment, DeploymentKey, DeploymentKind, Error, ErrorPolicy, Host, Kind,
    OperatorError, Plan, Ports, SourceBatch, SourceHandle, SourceOutput, SourcePlan, SourceReader,
    Work,
};
use millstream_telemetry::Metrics;
use millstream_testing::Rng;
use millstream_types::internal_topics::SOURCE_POSITIONS_TOPIC;
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const SEEDS: u64 = 12;
const RUNS: u64 = 5;
const LINES: &str = "lines";
const BETWEEN_LINES: Duration = Duration::from_millis(40);
const LINES_AT_ONCE: u64 = 3;
const PATIENCE: Duration = Duration::from_secs(100);

#[test]
fn a_source_writes_each_line_once_and_confirms_only_durable_ones() {
    for seed in millstream_testing::seeds(SEEDS).iter() {
        let mut random = Rng(seed);
        let disk = Arc::new(SimDisk::slow());
        let confirmed = Arc::default();
        let mut boots = 0;
        for _ in 0..RUNS {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let process = builder.enable_time().start_paused(true).build().unwrap();
            process.block_on(async {
                let runtime = Runtime::simulated(random.next_u64(), disk.clone());
                let node = Node::over(runtime, &format!("boot-{boots}"), &[]).await;
                write_more_lines(&node, &confirmed).await;
                tokio::time::sleep(random.millis(400)).await;
            });
            drop(process);
            if random.below(4) > 0 {
                disk.crash(|most| random.below(most + 1));
                boots += 1;
            }
        }
        assert!(confirmed.load(Ordering::Relaxed) > 0);
    }
}

/// The source stores the number of lines that it may confirm in `confirmed`.
async fn write_more_lines(node: &Node, confirmed: &Arc<AtomicU64>) {
    let ports = Ports {
        runtime: node.runtime.clone(),
        topics: Arc::new(router(node)),
        store: QuorumDeployments::follow(node.quorum.clone(), &node.runtime.tasks),
        metrics: Metrics::new(),
    };
    let host = Host::new(ports, Config::default());
    host.register(Arc::new(Numbered(
        node.runtime.clock.clone(),
        confirmed.clone(),
    )));
    if node.quorum.image().topic_id(LINES).is_none() {
        node.topic(LINES, 1, &[("segment.bytes", "4096")]).await;
        node.reserved_topic(SOURCE_POSITIONS_TOPIC).await;
        node.reserved_topic("__transaction_state").await;
        let key = DeploymentKey {
            kind: DeploymentKind::Connector,
            name: LINES.into(),
        };
        host.deploy(key, json!({})).await.unwrap();
    }
    let before = confirmed.load(Ordering::Relaxed);
    let kept = count_lines(node).await;
    assert!(kept >= before, "{kept} of {before} lines");
    host.start();
    while count_lines(node).await == kept {
        assert!(
            node.runtime.clock.elapsed() < PATIENCE,
            "{:?}",
            host.status()
        );
        tokio::time::sleep(BETWEEN_LINES).await;
    }
}

/// Counts the committed lines, and checks that each is there once and in order.
async fn count_lines(node: &Node) -> u64 {
    let topic = node.quorum.image().topic_id(LINES).unwrap();
    let id = TopicPartition::new(topic, PartitionIndex(0));
    let handle = node.partitions.ready(id, PATIENCE).await.unwrap();
    let mut count = 0_u64;
    let mut from = Offset::ZERO;
    while from < handle.bounds().last_stable {
        for batch in handle.read_committed(from, 1 << 20).await.unwrap().0 {
            from = batch.next_offset();
            if batch.is_control() {
                continue;
            }
            for line in batch.records(&Limits::default()).unwrap().values.iter() {
                assert_eq!(line, Some(count.to_string().as_bytes()));
                count += 1;
            }
        }
    }
    count
}

struct Numbered(Arc<dyn Clock>, Arc<AtomicU64>);

#[async_trait]
impl Kind for Numbered {
    fn kind(&self) -> DeploymentKind {
        DeploymentKind::Connector
    }

    async fn validate(&self, _: &Deployment) -> Result<(), Error> {
        Ok(())
    }

    async fn plan(&self, _: &Deployment) -> Result<Plan, Error> {
        Err(Error::new(ErrorKind::Internal, "a source has no operator"))
    }

    async fn work(&self, _: &Deployment) -> Result<Work, Error> {
        let clock = self.0.clone();
        let confirmed = self.1.clone();
        Ok(Work::Source(SourcePlan {
            outputs: vec![LINES.into()],
            partitions: 1,
            policy: ErrorPolicy::Fail,
            dead_letter_topic: None,
            tasks: vec!["0".into()],
            secrets: Default::default(),
            reader: Box::new(move |_, position, handle| {
                let next = position.as_ref().and_then(Value::as_u64).unwrap_or(0);
                Ok(Box::new(Reader {
                    next,
                    clock: clock.clone(),
                    handle,
                    confirmed: confirmed.clone(),
                }))
            }),
        }))
    }
}

struct Reader {
    next: u64,
    clock: Arc<dyn Clock>,
    handle: SourceHandle,
    confirmed: Arc<AtomicU64>,
}

#[async_trait]
impl SourceReader for Reader {
    async fn poll(&mut self) -> Result<SourceBatch, OperatorError> {
        let committed = self
            .handle
            .committed()
            .borrow()
            .as_ref()
            .and_then(Value::as_u64);
        self.confirmed
            .fetch_max(committed.unwrap_or(0), Ordering::Relaxed);
        self.clock.sleep(BETWEEN_LINES).await;
        let mut records = Columns::default();
        for line in self.next..self.next + LINES_AT_ONCE {
            records.push(-1, None, Some(line.to_string().as_bytes()), []);
        }
        self.next += LINES_AT_ONCE;
        let outputs = vec![SourceOutput { topic: 0, records }];
        Ok(SourceBatch {
            outputs,
            position: Some(json!(self.next)),
            ..SourceBatch::default()
        })
    }
}
