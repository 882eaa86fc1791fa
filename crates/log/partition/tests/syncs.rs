//! Tests that acknowledgements and reads wait for the sync, under power failures and failed syncs.

use crate::node::{Node, TOPIC, UNSYNCED, add_topic, batch, image, sequenced, values};
use futures::FutureExt;
use futures::future::join_all;
use millstream_metadata::Record;
use millstream_partition::{AppendOptions, Error, Origin};
use millstream_replica::Acks;
use millstream_runtime::{Fault, SimDisk};
use millstream_telemetry::catalogue::LOG_FLUSH_TIME;
use millstream_types::{Offset, PartitionIndex, TopicId, TopicPartition};
use std::sync::Arc;
use uuid::Uuid;

const OTHER: TopicPartition = TopicPartition::new(TopicId(Uuid::from_u128(9)), PartitionIndex(0));

fn options(acks: Acks) -> AppendOptions {
    AppendOptions {
        acks,
        ..AppendOptions::new(Origin::Client)
    }
}

#[tokio::test(start_paused = true)]
async fn options_and_acks_decide_what_a_power_failure_keeps() {
    let by_time = ("flush.ms", "60000");
    let each = ("flush.messages", "1");
    // Topic, options, acks, and how many of three acknowledged records are left.
    let table: [(&str, &[_], _, _); 11] = [
        ("u", &[], Acks::All, 3),
        ("u", &[], Acks::Leader, 0),
        ("u", &[each], Acks::Leader, 3),
        ("u", &[("flush.messages", "2")], Acks::All, 2),
        ("u", &[UNSYNCED], Acks::All, 0),
        ("u", &[by_time], Acks::All, 0),
        ("u", &[by_time, each], Acks::All, 3),
        ("u", &[("flush.ms", "0")], Acks::All, 3),
        ("u", &[("flush.ms", UNSYNCED.1)], Acks::All, 3),
        ("__consumer_offsets", &[UNSYNCED], Acks::All, 3),
        ("__millstream_state_view_v", &[by_time], Acks::All, 3),
    ];
    for (name, overrides, acks, left) in table {
        let mut image = image(&[]);
        add_topic(&mut image, OTHER.topic, name, overrides);
        let disk = Arc::new(SimDisk::slow());
        let node = Node::start(&disk, image.clone()).await;
        let handle = node.partitions.get(OTHER).unwrap();
        for _ in 0..3 {
            let appended = handle.append(vec![batch(&["a"])], options(acks));
            appended.await.unwrap();
        }
        let cut = Arc::new(disk.after_power_cut(|_| 0));
        let node = Node::after_power_cut(&cut, image).await;
        let found = values(&node.partitions.get(OTHER).unwrap(), 0).await;
        assert_eq!(found.len(), left, "{name} {overrides:?} {acks:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn appends_go_on_during_a_sync_and_share_the_next() {
    let node = Node::start(&Arc::new(SimDisk::slow()), image(&[])).await;
    let mut appends = Vec::from_iter((0..16).map(|_| Box::pin(node.append(batch(&["a"])))));
    for append in &mut appends {
        assert!(append.now_or_never().is_none());
    }
    let bounds = node.t0().bounds();
    assert_eq!(
        (bounds.log_end, bounds.high_watermark),
        (Offset(16), Offset(0))
    );
    assert!(join_all(appends).await.iter().all(Result::is_ok));
    let syncs = node.metrics.histogram(&LOG_FLUSH_TIME, &[]);
    assert_eq!(syncs.count(), 2);
    node.runtime
        .clock
        .sleep(std::time::Duration::from_secs(600))
        .await;
    assert!(syncs.count() <= 3, "only the leader epoch is left to store");
}

#[tokio::test(start_paused = true)]
async fn no_acknowledgement_follows_a_failed_sync() {
    let disk = Arc::new(SimDisk::slow());
    let node = Node::start(&disk, image(&[])).await;
    node.append(sequenced(7, 0, 0, &["a"])).await.unwrap();
    let append = |sequence| Box::pin(node.append(sequenced(7, 0, sequence, &["b"])));
    let (mut synced, mut unsynced) = (append(1), append(2));
    assert!((&mut synced).now_or_never().is_none() && (&mut unsynced).now_or_never().is_none());
    disk.set_fault(Some(Fault::WriteError));
    synced.await.unwrap();
    assert!(matches!(unsynced.await, Err(Error::Storage { .. })));
    disk.set_fault(None);
    assert!(matches!(append(2).await, Err(Error::Storage { .. })));
    assert_eq!(node.t0().bounds().high_watermark, Offset(2));
    assert_eq!(node.partitions.reopen_failed_now().await, 1);
    assert!(append(2).await.unwrap().duplicate);
    let node = Node::after_power_cut(&Arc::new(disk.after_power_cut(|_| 0)), image(&[])).await;
    assert_eq!(values(&node.t0(), 0).await.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn records_of_a_killed_process_are_synced_before_they_are_read() {
    let disk = Arc::new(SimDisk::new());
    let node = Node::start(&disk, image(&[UNSYNCED])).await;
    node.append(batch(&["a"])).await.unwrap();
    node.kill().await;
    let node = Node::start(&disk, image(&[])).await;
    assert_eq!(values(&node.t0(), 0).await.len(), 1);
    let node = Node::after_power_cut(&Arc::new(disk.after_power_cut(|_| 0)), image(&[])).await;
    assert_eq!(values(&node.t0(), 0).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_deletion_of_a_topic_ends_the_wait_for_its_sync() {
    let node = Node::start(&Arc::new(SimDisk::slow()), image(&[])).await;
    let handle = node.t0();
    let write = async || {
        while handle
            .append(vec![batch(&["a"])], options(Acks::All))
            .await
            .is_ok()
        {}
    };
    tokio::join!(
        write(),
        node.decide(&[Record::RemoveTopic { topic: TOPIC }])
    );
    assert_eq!(node.partitions.folders()[0].refusal, None);
}
