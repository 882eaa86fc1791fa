//! Producer state after a crash: the state restored from a checkpoint must equal the state from
//! reading the whole log.

use crate::node;
use crate::node::{Node, image, values};
use millstream_partition::{AppendOptions, Isolation, Origin, PartitionHandle, ReadRequest};
use millstream_record::{Batch, BatchBuilder, Codec};
use millstream_runtime::{Disk, Random, SeededRandom, SimDisk};
use millstream_txn::{Marker, Outcome, SnapshotEntry, VerificationRequest, Version};
use millstream_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const KEPT: &str = "data/t-0/millstream.producers";
const PRODUCERS: u64 = 4;
/// Number of recent batches that a producer may retry.
const IN_FLIGHT: usize = 5;
const SEEDS: u64 = 40;

/// A batch that was sent, and its offset.
#[derive(Clone)]
struct Sent {
    producer: i64,
    epoch: i16,
    sequence: i32,
    records: i32,
    offset: i64,
}

#[derive(Clone, Default)]
struct Producer {
    epoch: i16,
    next: i32,
    in_transaction: bool,
    /// Batches of the current epoch.
    sent: Vec<Sent>,
}

/// Producer state that a restart must restore: sequences, open transactions and aborted
/// transactions.
#[derive(Debug, PartialEq)]
struct Facts {
    producers: Vec<SnapshotEntry>,
    ends: (Offset, Offset, Offset),
    aborted: Vec<(i64, i64)>,
    values: usize,
}

impl Sent {
    fn batch(&self, is_transactional: bool) -> Batch {
        let mut builder = BatchBuilder::new(Codec::None).producer(
            ProducerId(self.producer),
            ProducerEpoch(self.epoch),
            self.sequence,
        );
        if is_transactional {
            builder = builder.transactional();
        }
        for _ in 0..self.records {
            builder.push(TimestampMs(1_000), None, Some(b"value"), []);
        }
        builder.build(Offset(0), LeaderEpoch(0)).unwrap()
    }
}

/// Actions of producers on a partition. Producers 0 and 1 are idempotent; 2 and 3 are
/// transactional.
struct Simulation {
    random: SeededRandom,
    producers: BTreeMap<i64, Producer>,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        Self {
            random: SeededRandom::new(seed),
            producers: BTreeMap::new(),
        }
    }

    fn below(&self, bound: u64) -> i32 {
        i32::try_from(self.random.below(bound)).unwrap()
    }

    async fn step(&mut self, node: &Node) {
        match self.below(20) {
            0..12 => self.write(&node.t0()).await,
            12..15 => self.end(&node.t0()).await,
            15 => node.t0().roll().await.unwrap(),
            16 | 17 => node.partitions.flush_now().await,
            _ => node.partitions.checkpoint_now().await,
        }
    }

    async fn write(&mut self, handle: &PartitionHandle) {
        let id = i64::from(self.below(PRODUCERS));
        let records = 1 + self.below(3);
        let producer = self.producers.entry(id).or_default();
        let mut sent = Sent {
            producer: id,
            epoch: producer.epoch,
            sequence: producer.next,
            records,
            offset: 0,
        };
        let is_transactional = id >= 2;
        let guard = is_transactional
            .then(|| handle.verify(&unverified(&sent)).unwrap())
            .flatten();
        let options = AppendOptions {
            guard,
            ..AppendOptions::new(Origin::Client)
        };
        sent.offset = handle
            .append(vec![sent.batch(is_transactional)], options)
            .await
            .unwrap()
            .base_offset
            .0;
        producer.next += records;
        producer.in_transaction = is_transactional;
        producer.sent.push(sent);
    }

    async fn end(&mut self, handle: &PartitionHandle) {
        let outcome = if self.below(2) == 0 {
            Outcome::Abort
        } else {
            Outcome::Commit
        };
        let Some((id, producer)) = self
            .producers
            .iter_mut()
            .find(|(_, producer)| producer.in_transaction)
        else {
            return;
        };
        producer.epoch += 1;
        (producer.next, producer.in_transaction) = (0, false);
        producer.sent.clear();
        let epoch = ProducerEpoch(producer.epoch);
        let producer = ProducerId(*id);
        let marker = Marker {
            producer,
            epoch,
            coordinator_epoch: 0,
            outcome,
        };
        handle
            .end_transaction(&marker, Version::EpochBump)
            .await
            .unwrap();
    }

    /// Each producer retries its last batches, which must be recognized.
    async fn check_duplicates(&self, handle: &PartitionHandle, seed: u64) {
        for producer in self.producers.values() {
            for sent in producer.sent.iter().rev().take(IN_FLIGHT) {
                let batch = sent.batch(sent.producer >= 2);
                let again = handle
                    .append(vec![batch], AppendOptions::new(Origin::Client))
                    .await;
                let again = again.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
                assert!(again.duplicate, "seed {seed}: a record is there twice");
                assert_eq!(again.base_offset.0, sent.offset, "seed {seed}");
            }
        }
    }
}

fn unverified(sent: &Sent) -> VerificationRequest {
    let producer = ProducerId(sent.producer);
    let epoch = ProducerEpoch(sent.epoch);
    VerificationRequest {
        producer,
        epoch,
        first_sequence: sent.sequence,
        bumps: true,
    }
}

async fn facts(node: &Node) -> Facts {
    let handle = node.t0();
    let bounds = handle.bounds();
    let request = ReadRequest {
        isolation: Isolation::ReadCommitted,
        ..ReadRequest::new(Offset(0), 10 << 20)
    };
    let aborted = handle
        .log()
        .aborted(Offset(0), bounds.log_end)
        .await
        .unwrap();
    assert_eq!(
        handle.read(request).await.unwrap().bounds.last_stable,
        bounds.last_stable
    );
    Facts {
        producers: handle.active_producers(),
        ends: (bounds.log_start, bounds.last_stable, bounds.log_end),
        aborted: aborted
            .iter()
            .map(|txn| (txn.first_offset.0, txn.last_offset.0))
            .collect(),
        values: values(&handle, 0).await.len(),
    }
}

/// Copies the disk without snapshots, so that only the log contains the producer state.
async fn without_snapshots(disk: &SimDisk) -> Arc<SimDisk> {
    let copy = disk.after_power_cut(|most| most);
    for path in snapshots(&copy).into_iter().chain([PathBuf::from(KEPT)]) {
        if copy.exists(&path).await.unwrap() {
            copy.remove_file(&path).await.unwrap();
        }
    }
    Arc::new(copy)
}

fn snapshots(disk: &SimDisk) -> Vec<PathBuf> {
    let is_snapshot = |path: &PathBuf| {
        path.extension()
            .is_some_and(|extension| extension == "snapshot")
    };
    disk.files()
        .into_iter()
        .map(|(path, _)| path)
        .filter(is_snapshot)
        .collect()
}

/// Bytes of the log that were read since [`SimDisk::record_reads`].
fn log_bytes_read(disk: &SimDisk) -> u64 {
    let reads = disk.take_reads();
    let of_log = reads
        .iter()
        .filter(|(path, _)| path.extension().is_some_and(|extension| extension == "log"));
    of_log.map(|(_, range)| range.end - range.start).sum()
}

#[tokio::test]
async fn checkpoint_plus_log_tail_equals_a_full_replay() {
    let seeds = millstream_testing::seeds(SEEDS);
    let mut kept = 0;
    for seed in seeds.iter() {
        let disk = Arc::new(SimDisk::new());
        let mut world = Simulation::new(seed);
        let mut node = Node::start(&disk, image(&[])).await;
        for _ in 0..4 {
            for _ in 0..10 + world.below(40) {
                world.step(&node).await;
            }
            node.kill().await;
            kept += u64::from(node::file(&disk, KEPT).is_some());
            let whole = Node::start(&without_snapshots(&disk).await, image(&[])).await;
            node = Node::start(&disk, image(&[])).await;
            assert_eq!(facts(&node).await, facts(&whole).await, "seed {seed}");
            world.check_duplicates(&whole.t0(), seed).await;
            world.check_duplicates(&node.t0(), seed).await;
            whole.kill().await;
        }
        node.kill().await;
    }
    let Some(seeds) = seeds.count() else { return };
    assert!(kept > seeds * 3, "{kept}");
}

#[tokio::test]
async fn a_missing_or_corrupt_producer_checkpoint_is_ignored() {
    for damage in 0..4 {
        for rolls in [false, true] {
            let disk = Arc::new(SimDisk::new());
            let mut world = Simulation::new(7);
            let node = Node::start(&disk, image(&[])).await;
            for step in 0..60 {
                world.write(&node.t0()).await;
                if step % 5 == 0 {
                    world.end(&node.t0()).await;
                }
                if rolls && step == 30 {
                    node.t0().roll().await.unwrap();
                    world.write(&node.t0()).await;
                }
            }
            node.partitions.flush_now().await;
            node.partitions.checkpoint_now().await;
            node.kill().await;
            let len = usize::try_from(node::file(&disk, KEPT).unwrap()).unwrap();
            match damage {
                0 => disk.remove_file(Path::new(KEPT)).await.unwrap(),
                1 => {
                    let file = disk
                        .open(Path::new(KEPT), millstream_runtime::OpenMode::Append)
                        .await
                        .unwrap();
                    file.truncate(len as u64 - 7).await.unwrap();
                }
                2 => assert!(disk.flip(Path::new(KEPT), len / 2, 1)),
                _ => assert!(disk.flip(Path::new(KEPT), 9, 1)),
            }
            let whole = Node::start(&without_snapshots(&disk).await, image(&[])).await;
            let node = Node::start(&disk, image(&[])).await;
            // The start of each segment has a Kafka snapshot with the last batch of each producer.
            // The log after it provides the rest.
            assert_eq!(
                facts(&node).await,
                facts(&whole).await,
                "damage {damage}, rolls {rolls}"
            );
            if !rolls {
                world.check_duplicates(&node.t0(), 7).await;
            }
            node.kill().await;
            whole.kill().await;
        }
    }
}

#[tokio::test]
async fn recovery_reads_only_from_the_checkpoint_on() {
    let disk = Arc::new(SimDisk::new());
    let mut world = Simulation::new(1);
    let node = Node::start(&disk, image(&[])).await;
    let mut after = 0;
    for step in 0..1_500 {
        world.write(&node.t0()).await;
        if step % 9 == 0 {
            world.end(&node.t0()).await;
        }
        if step == 1_400 {
            node.partitions.flush_now().await;
            node.partitions.checkpoint_now().await;
            after = node.t0().size();
        }
    }
    let size = node.t0().size();
    node.kill().await;
    // A log that syncs each write also finds these records and writes them again.
    for (options, passes) in [(&[node::UNSYNCED][..], 3), (&[], 6)] {
        let disk = Arc::new(disk.after_power_cut(|most| most));
        disk.record_reads();
        let node = Node::start(&disk, image(options)).await;
        let read = log_bytes_read(&disk);
        assert!(
            read < passes * (size - after) + 20_000,
            "{read} bytes of {size}, of which {} came after",
            size - after
        );
        world.check_duplicates(&node.t0(), 1).await;
        node.kill().await;
    }
}

#[tokio::test]
async fn producer_state_omits_records_lost_in_a_power_cut() {
    for seed in millstream_testing::seeds(SEEDS).iter() {
        let disk = Arc::new(SimDisk::new());
        let mut world = Simulation::new(seed);
        let node = Node::start(&disk, image(&[node::UNSYNCED])).await;
        for _ in 0..60 {
            world.step(&node).await;
        }
        let random = SeededRandom::new(seed);
        let cut =
            Arc::new(disk.after_power_cut(|most| random.below(most.saturating_add(1)).min(most)));
        node.kill().await;
        let whole =
            Node::after_power_cut(&without_snapshots(&cut).await, image(&[node::UNSYNCED])).await;
        let node = Node::after_power_cut(&cut, image(&[node::UNSYNCED])).await;
        assert_eq!(facts(&node).await, facts(&whole).await, "seed {seed}");
        node.kill().await;
        whole.kill().await;
    }
}

#[tokio::test]
async fn producer_state_outlives_its_records() {
    for is_asked_for in [true, false] {
        let disk = Arc::new(SimDisk::new());
        let mut world = Simulation::new(1);
        let node = Node::start(&disk, image(&[("retention.ms", "1")])).await;
        for _ in 0..20 {
            world.write(&node.t0()).await;
        }
        let end = node.t0().bounds().high_watermark;
        if is_asked_for {
            assert_eq!(node.t0().delete_records(Offset::NONE).await.unwrap(), end);
        } else {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            node.partitions.retain_now().await;
        }
        assert_eq!((node.t0().bounds().log_start, node.t0().size()), (end, 0));
        node.kill().await;
        let node = Node::start(&disk, image(&[])).await;
        world.check_duplicates(&node.t0(), 1).await;
        node.kill().await;
    }
}
