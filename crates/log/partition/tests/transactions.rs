//! Transactions in a partition: verification, visibility for readers of committed records, and
//! recovery after a crash.

use crate::node::{Node, batch, image};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_partition::{
    AbortedTxn, AppendOptions, ColdError, ColdReader, Error, Isolation, OffsetAt, Origin,
    PartitionHandle, ReadRequest, TimeQuery,
};
use millstream_record::{Batch, BatchBuilder, Codec};
use millstream_runtime::{Disk, Runtime, SimDisk};
use millstream_txn::{Error as TxnError, Guard, Marker, Outcome, VerificationRequest, Version};
use millstream_types::{
    LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs, TopicPartition,
};
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

fn part(producer: i64, epoch: i16, sequence: i32, value: &str) -> Batch {
    let mut builder = BatchBuilder::new(Codec::None)
        .producer(ProducerId(producer), ProducerEpoch(epoch), sequence)
        .transactional();
    builder.push(TimestampMs(1_000), None, Some(value.as_bytes()), []);
    builder.build(Offset(0), LeaderEpoch(0)).unwrap()
}

fn unverified(producer: i64, epoch: i16, first_sequence: i32) -> VerificationRequest {
    let producer = ProducerId(producer);
    let epoch = ProducerEpoch(epoch);
    VerificationRequest {
        producer,
        epoch,
        first_sequence,
        bumps: true,
    }
}

fn marker(producer: i64, epoch: i16, outcome: Outcome) -> Marker {
    let producer = ProducerId(producer);
    let epoch = ProducerEpoch(epoch);
    Marker {
        producer,
        epoch,
        coordinator_epoch: 0,
        outcome,
    }
}

impl Node {
    async fn append_with(&self, batch: Batch, guard: Option<Guard>) -> Result<i64, Error> {
        let options = AppendOptions {
            guard,
            ..AppendOptions::new(Origin::Client)
        };
        Ok(self.t0().append(vec![batch], options).await?.base_offset.0)
    }

    /// Writes a record of a transaction that the coordinator has verified.
    async fn write_transactional(&self, producer: i64, epoch: i16, sequence: i32) -> i64 {
        let guard = self
            .t0()
            .verify(&unverified(producer, epoch, sequence))
            .unwrap_or_default();
        self.append_with(
            part(producer, epoch, sequence, &format!("{producer}/{epoch}")),
            guard,
        )
        .await
        .unwrap()
    }

    async fn end(&self, producer: i64, epoch: i16, outcome: Outcome) -> i64 {
        let ended = self
            .t0()
            .end_transaction(&marker(producer, epoch, outcome), Version::EpochBump)
            .await;
        ended.unwrap().base_offset.0
    }

    fn stable(&self) -> i64 {
        self.t0().bounds().last_stable.0
    }

    /// Values that a reader of committed records gets, one batch at a time.
    async fn committed(&self) -> Vec<String> {
        let handle = self.t0();
        let mut from = Offset(0);
        let mut found = Vec::new();
        loop {
            let (batches, _) = handle.read_committed(from, 1).await.unwrap();
            let Some(last) = batches.last() else {
                return found;
            };
            from = last.next_offset();
            for batch in batches.iter().filter(|batch| !batch.is_control()) {
                batch.check_crc().unwrap();
                let columns = batch
                    .records(&millstream_record::Limits::default())
                    .unwrap();
                let values = (0..columns.len()).map(|at| columns.values.get(at).unwrap().to_vec());
                found.extend(values.map(|value| String::from_utf8(value).unwrap()));
            }
        }
    }

    async fn aborted(&self, from: i64) -> Vec<(i64, i64)> {
        let request = ReadRequest::new(Offset(from), 1 << 20);
        let read = self.t0().read(request).await.unwrap();
        read.aborted
            .iter()
            .map(|txn| (txn.producer.0, txn.first_offset.0))
            .collect()
    }
}

#[tokio::test]
async fn only_a_verified_producer_begins_a_transaction() {
    let node = Node::start(&Arc::new(SimDisk::new()), image(&[])).await;
    let refused = node
        .append_with(part(1, 0, 0, "x"), None)
        .await
        .unwrap_err();
    assert!(
        matches!(
            refused,
            Error::Producer {
                source: TxnError::NotInTransaction { .. },
                ..
            }
        ),
        "{refused}"
    );
    let guard = node.t0().verify(&unverified(1, 0, 0)).unwrap();
    node.end(1, 1, Outcome::Abort).await;
    let late = node.append_with(part(1, 0, 0, "x"), guard).await;
    assert!(late.is_err(), "the transaction ended before the batch came");
    let guard = node.t0().verify(&unverified(1, 1, 0)).unwrap();
    node.append_with(part(1, 1, 0, "x"), guard).await.unwrap();
    assert_eq!(
        node.t0().verify(&unverified(1, 1, 1)),
        Ok(None),
        "it is open"
    );
    node.append_with(part(1, 1, 1, "y"), None).await.unwrap();
}

#[tokio::test]
async fn read_committed_stops_at_open_and_skips_aborted_transactions() {
    let node = Node::start(&Arc::new(SimDisk::new()), image(&[])).await;
    node.append(batch(&["plain"])).await.unwrap();
    node.write_transactional(1, 0, 0).await;
    node.write_transactional(2, 0, 0).await;
    assert_eq!((node.stable(), node.t0().bounds().high_watermark.0), (1, 3));
    assert_eq!(node.committed().await, ["plain"]);
    node.end(1, 1, Outcome::Abort).await;
    assert_eq!(node.stable(), 2, "the other is still open");
    node.write_transactional(1, 1, 0).await;
    node.end(2, 1, Outcome::Commit).await;
    assert_eq!(node.stable(), 4);
    node.end(1, 2, Outcome::Commit).await;
    assert_eq!(node.stable(), 7);
    assert_eq!(node.committed().await, ["plain", "2/0", "1/1"]);
    assert_eq!(node.aborted(0).await, [(1, 1)]);
    assert_eq!(node.aborted(4).await, []);
    let uncommitted = ReadRequest {
        isolation: Isolation::ReadUncommitted,
        ..ReadRequest::new(Offset(0), 1 << 20)
    };
    assert!(
        node.t0()
            .read(uncommitted)
            .await
            .unwrap()
            .aborted
            .is_empty()
    );
    let latest = TimeQuery::Latest(Isolation::ReadCommitted);
    assert_eq!(
        node.t0()
            .offset_for_time(latest, LeaderEpoch::NONE)
            .await
            .unwrap()
            .unwrap()
            .offset,
        Offset(7)
    );
}

#[tokio::test(start_paused = true)]
async fn read_committed_waiters_wake_when_the_transaction_ends() {
    let node = Node::start(&Arc::new(SimDisk::new()), image(&[])).await;
    let handle = node.t0();
    node.write_transactional(1, 0, 0).await;
    let early = tokio::time::timeout(Duration::from_secs(5), handle.readable(Offset(0))).await;
    assert!(early.is_err(), "it is written, and not committed");
    let (woken, _) = tokio::join!(handle.readable(Offset(0)), node.end(1, 1, Outcome::Commit));
    woken.unwrap();
}

#[tokio::test]
async fn open_and_aborted_transactions_survive_kill_and_restart() {
    let disk = Arc::new(SimDisk::new());
    let mut node = Node::start(&disk, image(&[("segment.bytes", "1048576")])).await;
    let mut expected = Vec::new();
    for round in 0..6i16 {
        node.write_transactional(1, round, 0).await;
        node.write_transactional(2, round, 0).await;
        node.end(1, round + 1, Outcome::Abort).await;
        node.end(2, round + 1, Outcome::Commit).await;
        expected.push(format!("2/{round}"));
        node.write_transactional(3, round, 0).await;
        match round % 3 {
            0 => node.t0().roll().await.unwrap(),
            1 => {
                node.kill().await;
                node = Node::start(&disk, image(&[("segment.bytes", "1048576")])).await;
            }
            _ => {
                node.stop().await;
                node = Node::start(&disk, image(&[("segment.bytes", "1048576")])).await;
            }
        }
        let open = i64::from(round) * 6 + 4;
        assert_eq!(
            node.stable(),
            open,
            "the transaction that is open is still open"
        );
        let late = node.append_with(part(1, round, 1, "late"), None).await;
        assert!(late.is_err(), "and those that ended are still over");
        assert_eq!(node.committed().await, expected);
        assert_eq!(node.aborted(0).await.first(), Some(&(1, 0)));
        node.end(3, round + 1, Outcome::Commit).await;
        expected.push(format!("3/{round}"));
    }
    assert_eq!(node.committed().await, expected);
}

#[tokio::test]
async fn aborted_transactions_match_the_log_after_a_power_cut() {
    for seed in 0..40u64 {
        let disk = Arc::new(SimDisk::new());
        let node = Node::start(&disk, image(&[crate::node::UNSYNCED])).await;
        let mut drawn = seed;
        let mut draw = |bound: u64| {
            drawn = drawn
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (drawn >> 33) % bound.max(1)
        };
        for round in 0..12i16 {
            node.write_transactional(1, round, 0).await;
            let outcome = if draw(2) == 0 {
                Outcome::Abort
            } else {
                Outcome::Commit
            };
            node.end(1, round + 1, outcome).await;
            match draw(4) {
                0 => node.t0().roll().await.unwrap(),
                1 => node.partitions.flush_now().await,
                _ => {}
            }
        }
        let before = node.committed().await;
        let cut = Arc::new(disk.after_power_cut(&mut draw));
        node.kill().await;
        let node = Node::after_power_cut(&cut, image(&[crate::node::UNSYNCED])).await;
        let after = node.committed().await;
        assert_eq!(
            after,
            before[..after.len()],
            "seed {seed}: nothing aborted is seen, nothing committed is skipped"
        );
    }
}

#[tokio::test]
async fn a_deleted_or_changed_index_of_aborted_transactions_is_rebuilt() {
    for (damage, is_killed) in (0..6).flat_map(|damage| [(damage, false), (damage, true)]) {
        let disk = Arc::new(SimDisk::new());
        let node = Node::start(&disk, image(&[])).await;
        for (round, outcome) in (0..).zip([Outcome::Abort, Outcome::Commit, Outcome::Abort]) {
            node.write_transactional(1, round, 0).await;
            node.end(1, round + 1, outcome).await;
        }
        node.partitions.checkpoint_now().await;
        if is_killed {
            node.kill().await;
        } else {
            node.stop().await;
        }
        let mut files = disk.files().into_iter().map(|(path, _)| path);
        let index = files
            .find(|path| path.extension().is_some_and(|kind| kind == "txnindex"))
            .unwrap();
        let path = index.as_path();
        let content = disk.read(path).await.unwrap();
        let checkpoint = path.with_file_name("millstream.checkpoint");
        match damage {
            4 => disk.remove_file(&checkpoint).await.unwrap(),
            5 => disk
                .write_atomic(&checkpoint, "garbage".into())
                .await
                .unwrap(),
            _ => {}
        }
        match damage {
            0 | 4 | 5 => disk.remove_file(path).await.unwrap(),
            1 => disk.write_atomic(path, content.slice(..0)).await.unwrap(),
            2 => disk
                .write_atomic(path, content.slice(..content.len() / 2))
                .await
                .unwrap(),
            // Another producer id.
            _ => assert!(disk.flip(path, 9, 2)),
        }
        let node = Node::start(&disk, image(&[])).await;
        assert_eq!(node.committed().await, ["1/1"], "{damage} {is_killed}");
    }
}

#[tokio::test]
async fn a_marker_of_an_old_coordinator_is_refused() {
    let node = Node::start(&Arc::new(SimDisk::new()), image(&[])).await;
    node.write_transactional(1, 0, 0).await;
    let newer = Marker {
        coordinator_epoch: 3,
        ..marker(1, 1, Outcome::Commit)
    };
    node.t0()
        .end_transaction(&newer, Version::EpochBump)
        .await
        .unwrap();
    let zombie = node
        .t0()
        .end_transaction(&marker(1, 2, Outcome::Abort), Version::EpochBump)
        .await
        .unwrap_err();
    assert!(
        matches!(
            zombie,
            Error::Producer {
                source: TxnError::CoordinatorFenced { .. },
                ..
            }
        ),
        "{zombie}"
    );
    let producer = &node.t0().active_producers()[0];
    assert_eq!(
        (producer.epoch, producer.coordinator_epoch),
        (ProducerEpoch(1), 3)
    );
    assert_eq!(producer.current_txn_first_offset, Offset::NONE);
}

#[tokio::test(start_paused = true)]
async fn an_expired_producer_may_use_any_sequence() {
    let node = Node::start(&Arc::new(SimDisk::new()), image(&[])).await;
    let send = |sequence| {
        let mut builder =
            BatchBuilder::new(Codec::None).producer(ProducerId(1), ProducerEpoch(0), sequence);
        builder.push(node.runtime.clock.now(), None, Some(b"x"), []);
        node.append_with(builder.build(Offset(0), LeaderEpoch(0)).unwrap(), None)
    };
    send(0).await.unwrap();
    // Expiration runs every ten minutes.
    node.partitions
        .set_producer_expiry(Duration::from_secs(700));
    tokio::time::sleep(Duration::from_secs(601)).await;
    let skipped = send(5).await.unwrap_err();
    assert!(
        matches!(
            skipped,
            Error::Producer {
                source: TxnError::OutOfOrderSequence { .. },
                ..
            }
        ),
        "{skipped}"
    );
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(send(5).await.unwrap(), 1);
}

/// Store of an aborted record and its marker. Its manifest reaches only as far as a caller has
/// needed it, and the marker leaves the disk right after the first lookup of aborts.
#[derive(Default)]
struct LaggingStore {
    known_end: AtomicI64,
    log: OnceLock<(PartitionHandle, Vec<AbortedTxn>)>,
}

#[async_trait]
impl ColdReader for LaggingStore {
    async fn read(
        &self,
        _: TopicPartition,
        _: Offset,
        _: usize,
    ) -> Result<Option<Bytes>, ColdError> {
        let stored = part(7, 0, 0, "7/0")
            .with_offsets(Offset(0), LeaderEpoch(0), None)
            .concat();
        Ok(Some(stored.into()))
    }

    async fn check_coverage(
        &self,
        _: TopicPartition,
        _: Range<Offset>,
        needed: Offset,
    ) -> Result<(), ColdError> {
        self.known_end.fetch_max(needed.0, Ordering::SeqCst);
        Ok(())
    }

    async fn aborted(
        &self,
        _: TopicPartition,
        _: Range<Offset>,
    ) -> Result<Vec<AbortedTxn>, ColdError> {
        let (log, mut aborted) = self.log.get().unwrap().clone();
        aborted.retain(|txn| txn.last_offset.0 < self.known_end.load(Ordering::SeqCst));
        log.delete_local_before(Offset(2)).await.unwrap();
        Ok(aborted)
    }

    async fn offset_for_time(
        &self,
        _: TopicPartition,
        _: Offset,
        _: Option<TimestampMs>,
    ) -> Result<Option<OffsetAt>, ColdError> {
        Ok(None)
    }
}

#[tokio::test(start_paused = true)]
async fn a_cold_read_finds_an_abort_while_its_marker_leaves_the_disk() {
    let store = Arc::new(LaggingStore::default());
    let runtime = Runtime::simulated(7, Arc::new(SimDisk::new()));
    let image = image(&[("segment.bytes", "100"), ("remote.storage.enable", "true")]);
    let node = Node::over(
        runtime,
        std::path::Path::new("data"),
        image,
        Some(store.clone()),
    )
    .await;
    node.write_transactional(7, 0, 0).await;
    node.end(7, 1, Outcome::Abort).await;
    let log = node.t0();
    log.roll().await.unwrap();
    let mut aborted = log.log().aborted(Offset(0), Offset(2)).await.unwrap();
    // Transactions with lost markers share their last offset.
    aborted.push(AbortedTxn {
        producer: ProducerId(8),
        ..aborted[0]
    });
    store.log.get_or_init(|| (log.clone(), aborted));
    log.delete_local_before(Offset(1)).await.unwrap();
    for (local_start, aborts) in [(1, 1), (2, 2)] {
        assert_eq!(log.bounds().local_start, Offset(local_start));
        let request = ReadRequest {
            isolation: Isolation::ReadCommitted,
            ..ReadRequest::new(Offset(0), 1_000)
        };
        assert_eq!(log.read(request).await.unwrap().aborted.len(), aborts);
    }
}

#[tokio::test]
async fn no_reader_gets_the_open_or_aborted_records_of_an_own_producer() {
    let one_segment = image(&[("segment.ms", "9223372036854775807")]);
    let node = Node::start(&Arc::new(SimDisk::new()), one_segment).await;
    let own = ProducerId(2).as_own().0;
    let uncommitted = async || {
        let request = ReadRequest {
            isolation: Isolation::ReadUncommitted,
            ..ReadRequest::new(Offset(0), 1 << 20)
        };
        let read = node.t0().read(request).await.unwrap();
        let read = node.t0().without_aborted(read).await.unwrap();
        let batches = millstream_record::split(read.records[0].read().await.unwrap()).unwrap();
        let latest = TimeQuery::Latest(Isolation::ReadUncommitted);
        let end = node.t0().offset_on_replica(latest).await.unwrap().unwrap();
        assert_eq!(batches.last().unwrap().next_offset(), end.offset);
        let visible = batches
            .iter()
            .filter(|it| !it.is_control() && it.record_count() > 0);
        Vec::from_iter(visible.map(|it| it.base_offset().0))
    };
    node.write_transactional(1, 0, 0).await;
    node.write_transactional(own, 0, 0).await;
    node.write_transactional(1, 0, 1).await;
    assert_eq!(uncommitted().await, [0]);
    node.end(own, 1, Outcome::Abort).await;
    node.end(1, 1, Outcome::Abort).await;
    assert_eq!(uncommitted().await, [0, 2], "a client's stay, as in Kafka");
    let committed = node.write_transactional(own, 1, 0).await;
    node.end(own, 2, Outcome::Commit).await;
    assert_eq!(uncommitted().await, [0, 2, committed]);
}

#[tokio::test]
async fn a_transaction_settles_only_with_all_its_batches() {
    let disk = Arc::new(SimDisk::new());
    let image = || image(&[crate::node::UNSYNCED]);
    let identity = millstream_txn::Identity {
        producer: ProducerId(1),
        epoch: ProducerEpoch(0),
    };
    let node = Node::start(&disk, image()).await;
    assert!(!node.t0().settle(identity, 1).await.unwrap());
    node.write_transactional(1, 0, 0).await;
    node.partitions.flush_now().await;
    node.write_transactional(1, 0, 1).await;
    assert!(node.t0().settle(identity, 2).await.unwrap());
    let node = Node::after_power_cut(&Arc::new(disk.after_power_cut(|_| 0)), image()).await;
    assert!(!node.t0().settle(identity, 2).await.unwrap());
    node.end(1, 1, Outcome::Abort).await;
    let fenced = node.t0().settle(identity, 1).await;
    assert!(matches!(fenced, Err(Error::Producer { .. })));
}
