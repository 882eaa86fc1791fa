//! Nodes whose metadata disks fail while their processes run.

use super::cluster::{disks, three_nodes, until};
use super::{run_process, topic};
use crate::{DiskHealth, Error};
use millstream_runtime::Fault;
use millstream_types::BrokerId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

#[test]
fn a_node_with_a_failed_disk_is_fenced_if_others_can_take_over() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        let failed = Arc::new(Mutex::new(vec![1]));
        for node in cluster.nodes.clone() {
            let failed = failed.clone();
            runtime.tasks.spawn_until_stopped("disks", async move {
                // Another disk of each node is full, which is no reason to withdraw.
                let blocks_metadata = || failed.lock().contains(&node.node_id().0);
                let check = || DiskHealth {
                    problem: Some("full".to_owned()),
                    blocks_metadata: blocks_metadata(),
                };
                node.watch_disks(check).await;
            });
        }
        let third = &cluster.nodes[2];
        let first = BrokerId(1);
        until(&runtime, third, |image| !image.is_alive(first)).await;
        runtime.clock.sleep(Duration::from_secs(10)).await;
        assert!(!third.image().is_alive(first) && third.controller() != Some(first));
        assert_eq!(
            third
                .health_of(first)
                .await
                .unwrap()
                .disks
                .problem
                .as_deref(),
            Some("full")
        );

        failed.lock().push(2);
        runtime.clock.sleep(Duration::from_secs(10)).await;
        assert!(
            third.image().brokers().all(|broker| !broker.fenced),
            "one node is no majority"
        );

        *failed.lock() = vec![2];
        until(&runtime, third, |image| {
            image.is_alive(first) && !image.is_alive(BrokerId(2))
        })
        .await;
        failed.lock().clear();
        until(&runtime, third, |image| {
            image.brokers().all(|broker| !broker.fenced)
        })
        .await;
    });
}

#[test]
fn a_member_stops_after_a_failed_write_of_metadata() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        disks[2].set_fault(Some(Fault::WriteError));
        cluster.nodes[0].ask(topic("orders", 1)).await.unwrap();
        let excluded =
            tokio::time::timeout(Duration::from_secs(10), cluster.nodes[2].until_excluded()).await;
        assert!(
            matches!(excluded, Ok(Error::Stopped { .. })),
            "{excluded:?}"
        );
    });
}
