//! Tests the index of aborted transactions: range lookups, truncation, and recovery after unclean
//! stops.
use crate::compaction::stopping_disk::StoppingDisk;
use crate::fixtures::{batch, id};
use bytes::Bytes;
use millstream_runtime::{Runtime, SimDisk};
use millstream_storage::{AbortedTxn, Log, Recovery};
use millstream_types::{LeaderEpoch, Offset, ProducerId, TopicConfig};
use std::path::Path;
use std::sync::Arc;

fn config() -> TopicConfig {
    TopicConfig {
        segment_bytes: 500,
        ..TopicConfig::default()
    }
}

fn remote() -> TopicConfig {
    TopicConfig {
        remote_storage_enable: true,
        ..config()
    }
}

struct Node {
    disk: Arc<SimDisk>,
    log: Log,
}

impl Node {
    /// Appends 30 records, a few per segment. The records at 9, 10 and 25 are abort markers.
    async fn new(config: TopicConfig) -> Self {
        let mut node = Self::open(Arc::new(SimDisk::new()), config, Recovery::CLEAN).await;
        node.append(30).await;
        node.log
            .add_aborted(&[txn(1, 2, 9, 3), txn(2, 3, 10, 11)])
            .await
            .unwrap();
        node.log.add_aborted(&[txn(3, 12, 25, 26)]).await.unwrap();
        node
    }

    async fn open(disk: Arc<SimDisk>, config: TopicConfig, recovery: Recovery) -> Self {
        let runtime = Runtime::simulated(1, disk.clone());
        runtime
            .disk
            .create_dir_durable(&id().folder())
            .await
            .unwrap();
        let log = Log::open(runtime, id(), Arc::new(config), recovery)
            .await
            .unwrap();
        Self { disk, log }
    }

    async fn append(&mut self, count: usize) {
        for _ in 0..count {
            self.log.append(&[batch(0)], LeaderEpoch(0)).await.unwrap();
        }
    }

    async fn found(&self, from: i64, below: i64) -> Vec<i64> {
        let found = self.log.aborted(Offset(from), Offset(below)).await.unwrap();
        found.iter().map(|entry| entry.producer.0).collect()
    }

    fn indexes(&self) -> usize {
        self.disk
            .files()
            .iter()
            .filter(|(path, _)| is_index(path))
            .count()
    }
}

fn txn(producer: i64, first: i64, last: i64, stable: i64) -> AbortedTxn {
    AbortedTxn {
        producer: ProducerId(producer),
        first_offset: Offset(first),
        last_offset: Offset(last),
        last_stable: Offset(stable),
    }
}

#[tokio::test]
async fn a_range_finds_the_aborts_that_touch_it() {
    let node = Node::new(config()).await;
    assert_eq!(
        node.indexes(),
        3,
        "beside the segments of the markers, and no others"
    );
    for (from, below, expected) in [
        (0, 2, vec![]),
        (0, 3, vec![1]),
        (0, 4, vec![1, 2]),
        (5, 6, vec![1, 2]),
        (10, 12, vec![2]),
        (11, 12, vec![]),
        (0, 30, vec![1, 2, 3]),
        (13, 14, vec![3]),
        (26, 30, vec![]),
    ] {
        assert_eq!(node.found(from, below).await, expected, "{from} to {below}");
    }
}

#[tokio::test]
async fn truncation_removes_later_aborts() {
    let node = Node::new(config()).await;
    node.log.truncate_to(Offset(20)).await.unwrap();
    assert_eq!(node.found(0, 20).await, [1, 2]);
    node.log.truncate_to(Offset(10)).await.unwrap();
    assert_eq!(node.found(0, 20).await, [1]);
    node.log.reset(Offset(40)).await.unwrap();
    assert_eq!((node.found(40, 50).await, node.indexes()), (vec![], 0));
}

#[tokio::test]
async fn retention_removes_transaction_indexes() {
    let node = Node::new(config()).await;
    node.log.delete_before(Offset(15)).await.unwrap();
    assert_eq!((node.found(15, 30).await, node.indexes()), (vec![3], 1));
}

#[tokio::test]
async fn an_index_is_deleted_with_its_offloaded_segment() {
    let node = Node::new(remote()).await;
    node.log.delete_local_before(Offset(20)).await.unwrap();
    assert!(node.log.local_start() > Offset(12));
    assert_eq!((node.found(0, 30).await, node.indexes()), (vec![3], 1));
    let node = Node::open(node.disk, remote(), Recovery::KILLED).await;
    assert_eq!((node.found(0, 30).await, node.indexes()), (vec![3], 1));
}

#[tokio::test]
async fn an_interrupted_skip_happens_with_epochs_and_producers_or_not_at_all() {
    let epochs = Node::new(remote()).await.log.epochs();
    let producers = Bytes::from_static(b"producers");
    let end = Offset(30);
    for changes in 0.. {
        let disk = Node::open(Arc::new(SimDisk::new()), remote(), Recovery::CLEAN)
            .await
            .disk;
        let stopping = Arc::new(StoppingDisk::new(disk.clone()));
        let runtime = Runtime {
            disk: stopping.clone(),
            ..Runtime::simulated(1, disk.clone())
        };
        let log = Log::open(runtime, id(), Arc::new(remote()), Recovery::KILLED);
        let log = log.await.unwrap();
        log.reset(Offset(5)).await.unwrap();
        stopping.stop_after(changes);
        let is_done = tokio::select! {
            done = log.skip_to(end, &epochs, producers.clone()) => done.map(|()| true).unwrap(),
            () = stopping.fuse.blown.notified() => false,
        };
        for (disk, recovery) in [
            (Arc::new(disk.after_power_cut(|_| 0)), Recovery::POWER_LOST),
            (disk, Recovery::KILLED),
        ] {
            let log = Node::open(disk, remote(), recovery).await.log;
            let snapshot = log.producer_snapshot(end).await.unwrap();
            assert_eq!((log.log_start(), log.problem()), (Offset(5), None));
            if is_done || log.log_end() != Offset(5) {
                assert_eq!(
                    (log.log_end(), log.latest_epoch()),
                    (end, Some(LeaderEpoch(0)))
                );
                assert_eq!(snapshot, Some((end, producers.clone())), "{changes}");
            } else {
                assert_eq!(snapshot, None, "{changes}");
            }
        }
        if is_done {
            break;
        }
    }
}

#[tokio::test]
async fn aborts_below_a_snapshot_survive_a_power_cut() {
    let mut node = Node::new(config()).await;
    node.log.flush().await.unwrap();
    node.log
        .write_producer_snapshot(Offset(12), Bytes::from_static(b"producers"))
        .await
        .unwrap();
    // This abort was stored after the snapshot and may be lost.
    node.append(1).await;
    node.log.add_aborted(&[txn(4, 28, 30, 31)]).await.unwrap();
    for seed in 0..50u64 {
        let mut drawn = seed;
        let draw = |bound: u64| {
            drawn = drawn
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (drawn >> 33) % bound.max(1)
        };
        let disk = Arc::new(node.disk.after_power_cut(draw));
        let after = Node::open(disk, config(), Recovery::POWER_LOST).await;
        let (at, _) = after
            .log
            .producer_snapshot(after.log.log_end())
            .await
            .unwrap()
            .unwrap();
        assert!(
            after.log.forget_aborted_from(at).await.unwrap(),
            "seed {seed}"
        );
        let found = after.found(0, 30).await;
        assert_eq!(
            found,
            [1, 2],
            "seed {seed}: those below the snapshot, and no more until the log is read again"
        );
    }
}

#[tokio::test]
async fn a_damaged_index_is_detected_and_rebuilt() {
    let node = Node::new(config()).await;
    let (path, _) = node
        .disk
        .files()
        .into_iter()
        .find(|(path, _)| is_index(path))
        .unwrap();
    assert!(node.disk.flip(&path, 1, 0xff));
    assert!(
        node.log.aborted(Offset(0), Offset(30)).await.is_err(),
        "it is not served"
    );
    assert!(!node.log.forget_aborted_from(Offset(26)).await.unwrap());
    assert!(node.log.forget_aborted_from(Offset(0)).await.unwrap());
    assert_eq!((node.found(0, 30).await, node.indexes()), (vec![], 0));
}

fn is_index(path: &Path) -> bool {
    path.extension().is_some_and(|kind| kind == "txnindex")
}
