//! Confirmation of a partition's leader by a majority.

use super::cluster::{disks, three_nodes, until, until_topics};
use super::{run_process, start, topic};
use crate::Handle;
use millstream_metadata::topics;
use millstream_runtime::SimDisk;
use millstream_types::{BrokerId, LeaderEpoch, PartitionIndex, TopicPartition};
use std::sync::Arc;

/// Creates a topic with one partition, and returns the partition and its leader epoch.
async fn create_on(node: &Handle, replicas: &[i32]) -> (TopicPartition, LeaderEpoch) {
    let layout =
        topics::Layout::Assigned([(0, replicas.iter().copied().map(BrokerId).collect())].into());
    let created = node
        .ask(topics::Create {
            layout,
            ..topic("tiered", 1)
        })
        .await
        .unwrap();
    let partition = TopicPartition::new(created.id, PartitionIndex(0));
    (
        partition,
        node.image().partition(partition).unwrap().leader_epoch,
    )
}

#[test]
fn a_single_node_confirms_only_the_current_epoch() {
    run_process(1, &Arc::new(SimDisk::new()), async |runtime| {
        let node = start(&runtime).await;
        let (partition, epoch) = create_on(&node, &[1]).await;
        assert!(node.confirm_leadership(partition, epoch).await);
        assert!(!node.confirm_leadership(partition, epoch.next()).await);
    });
}

#[test]
fn a_follower_of_the_quorum_confirms_through_the_controller() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        let (partition, epoch) = create_on(&cluster.nodes[0], &[2]).await;
        assert!(cluster.nodes[1].confirm_leadership(partition, epoch).await);
        assert!(!cluster.nodes[2].confirm_leadership(partition, epoch).await);
        cluster.net.isolate(2);
        assert!(!cluster.nodes[1].confirm_leadership(partition, epoch).await);
    });
}

#[test]
fn a_controller_that_is_cut_off_confirms_nothing() {
    let disks = disks();
    run_process(1, &disks[0], async |runtime| {
        let cluster = three_nodes(&runtime, &disks).await;
        let old = &cluster.nodes[0];
        let (partition, epoch) = create_on(old, &[1, 2, 3]).await;
        until_topics(&runtime, &cluster.nodes[1], &["tiered"]).await;
        assert!(old.confirm_leadership(partition, epoch).await);
        cluster.net.isolate(1);
        assert!(!old.confirm_leadership(partition, epoch).await);
        until(&runtime, &cluster.nodes[1], |image| {
            image.partition(partition).unwrap().leader_epoch > epoch
        })
        .await;
        assert_eq!(
            old.image().partition(partition).unwrap().leader,
            old.node_id()
        );
        assert!(!old.confirm_leadership(partition, epoch).await);
    });
}
