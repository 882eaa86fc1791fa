//! Nodes whose disks fail while their processes run.

use super::cluster::{disks, three, until};
use super::life;
use millstream_types::BrokerId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

#[test]
fn a_node_with_a_failed_disk_is_fenced_while_the_others_can_do_without_it() {
    let disks = disks();
    life(1, &disks[0], async |runtime| {
        let (cluster, failed) = (three(&runtime, &disks).await, Arc::new(Mutex::new(vec![1])));
        for node in cluster.nodes.clone() {
            let failed = failed.clone();
            runtime.tasks.spawn_until_stopped("disks", async move {
                node.watch_disks(|| failed.lock().contains(&node.node_id().0).then(|| "full".to_owned())).await;
            });
        }
        let (third, first) = (&cluster.nodes[2], BrokerId(1));
        until(&runtime, third, |image| !image.is_alive(first)).await;
        runtime.clock.sleep(Duration::from_secs(10)).await;
        assert!(!third.image().is_alive(first) && third.image().home() != first && third.controller() != Some(first));
        assert_eq!(third.disk_problem(first).await.as_deref(), Some("full"));

        failed.lock().push(2);
        runtime.clock.sleep(Duration::from_secs(10)).await;
        assert!(third.image().brokers().all(|broker| !broker.fenced), "one node is no majority");

        *failed.lock() = vec![2];
        until(&runtime, third, |image| image.is_alive(first) && !image.is_alive(BrokerId(2))).await;
        failed.lock().clear();
        until(&runtime, third, |image| image.brokers().all(|broker| !broker.fenced)).await;
    });
}
