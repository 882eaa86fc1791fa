//! Tests the repair of a partition that no node has open: which batches are found and removed, and
//! whether the log is usable afterwards.
use crate::fixtures::id_in;
use millstream_record::{Batch, BatchBuilder, Codec, split};
use millstream_runtime::{Disk, Runtime, SimDisk};
use millstream_storage::{ClosedPartition, Damage, Error, Log, Recovery, Repaired};
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicConfig};
use std::path::Path;
use std::sync::Arc;

const BATCHES: i64 = 20;
/// Number of batches per segment, with two records each.
const SEGMENT_BATCHES: i64 = 6;

fn batch() -> Batch {
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(TimestampMs(1), None, Some(&[7; 50]), []);
    builder.push(TimestampMs(2), None, Some(&[8; 50]), []);
    builder.build(Offset(0), LeaderEpoch(0)).unwrap()
}

struct Harness {
    disk: Arc<SimDisk>,
    runtime: Runtime,
}

impl Harness {
    /// Creates two partitions with twenty batches each and closes them cleanly.
    async fn new() -> Self {
        let disk = Arc::new(SimDisk::new());
        let world = Self {
            runtime: Runtime::simulated(1, disk.clone()),
            disk,
        };
        for partition in 0..2 {
            let log = world.open(partition, Recovery::CLEAN).await.unwrap();
            for _ in 0..BATCHES {
                log.append(&[batch()], LeaderEpoch(0)).await.unwrap();
            }
            log.close(None).await.unwrap();
        }
        world
    }

    async fn open(&self, partition: i32, recovery: Recovery) -> Result<Log, Error> {
        let segment_bytes =
            i32::try_from(SEGMENT_BATCHES).unwrap() * i32::try_from(batch().size()).unwrap();
        let config = TopicConfig {
            segment_bytes,
            index_interval_bytes: 200,
            ..TopicConfig::default()
        };
        Log::open(
            self.runtime.clone(),
            id_in("data", partition),
            Arc::new(config),
            recovery,
        )
        .await
    }

    /// Flips bits in a batch of partition 0.
    fn flip(&self, number: i64, byte: usize, mask: u8) {
        let file = format!(
            "data/t-0/{:020}.log",
            number / SEGMENT_BATCHES * SEGMENT_BATCHES * 2
        );
        let position = usize::try_from(number % SEGMENT_BATCHES).unwrap() * batch().size() + byte;
        assert!(
            self.disk.flip(Path::new(&file), position, mask),
            "{file} {position}"
        );
    }

    async fn damages(&self, partition: i32) -> Vec<Damage> {
        let folder = id_in("data", partition).folder();
        ClosedPartition::open(&self.runtime, &folder)
            .await
            .unwrap()
            .damages()
            .await
            .unwrap()
    }

    async fn repair(&self) -> Vec<Repaired> {
        let folder = id_in("data", 0).folder();
        let partition = ClosedPartition::open(&self.runtime, &folder).await.unwrap();
        let damages = partition.damages().await.unwrap();
        partition.repair(&damages).await.unwrap()
    }
}

/// Returns the numbers of the batches that have records.
async fn read(log: &Log) -> Vec<i64> {
    let mut at = Offset(0);
    let end = log.log_end();
    let mut found = Vec::new();
    while at < end {
        let slice = log.read(at, end, 1 << 20, true).await.unwrap();
        let batches = split(slice.records.unwrap().read().await.unwrap()).unwrap();
        batches.iter().for_each(|batch| batch.check_crc().unwrap());
        found.extend(
            batches
                .iter()
                .filter(|batch| batch.record_count() > 0)
                .map(|batch| batch.base_offset().0 / 2),
        );
        at = slice.next_offset;
    }
    found
}

#[tokio::test]
async fn a_repair_removes_a_damaged_batch_at_any_position() {
    // The first and last batch of the log, of a closed segment and of the active one.
    for number in [0, 5, 8, 18, BATCHES - 1] {
        // A value, the length, the record count and the last offset delta.
        for (byte, mask) in [(80, 1), (8, 0x40), (11, 0x01), (60, 0x02), (26, 0x01)] {
            let world = Harness::new().await;
            world.flip(number, byte, mask);
            let found = world.damages(0).await;
            let offsets = [Offset(number * 2)..Offset(number * 2 + 2)];
            let shown: Vec<_> = found.iter().map(|damage| damage.offsets.clone()).collect();
            assert_eq!(shown, offsets, "batch {number}, byte {byte}: {found:?}");
            assert!(world.damages(1).await.is_empty());
            if number == BATCHES - 1 {
                let refused = world
                    .open(0, Recovery::CLEAN)
                    .await
                    .err()
                    .unwrap()
                    .to_string();
                assert!(
                    refused.contains("`millstream log") && refused.contains("data/t-0"),
                    "{refused}"
                );
            }
            let repaired = world.repair().await;
            let [one] = repaired.as_slice() else {
                panic!("{repaired:?}")
            };
            assert!(!one.keeps_records);
            let copy = world.disk.read(one.copy.as_ref().unwrap()).await.unwrap();
            assert_eq!(copy.len(), batch().size(), "batch {number}, byte {byte}");
            assert!(world.damages(0).await.is_empty());
            for recovery in [Recovery::CLEAN, Recovery::KILLED, Recovery::POWER_LOST] {
                let log = world.open(0, recovery).await.unwrap();
                assert_eq!(
                    log.log_end(),
                    Offset(BATCHES * 2),
                    "no offset is used twice"
                );
                let rest: Vec<i64> = (0..BATCHES).filter(|other| *other != number).collect();
                assert_eq!(read(&log).await, rest, "batch {number}, byte {byte}");
                log.close(None).await.unwrap();
            }
            let log = world.open(0, Recovery::CLEAN).await.unwrap();
            let appended = log.append(&[batch()], LeaderEpoch(0)).await.unwrap();
            assert_eq!(appended.base_offset, Offset(BATCHES * 2));
            assert_eq!(read(&log).await.len(), 20);
        }
    }
}

#[tokio::test]
async fn damage_in_several_places_is_repaired_at_once() {
    let world = Harness::new().await;
    for number in [2, 3, 9, 19] {
        world.flip(number, 80, 1);
    }
    let repaired: Vec<_> = world
        .repair()
        .await
        .into_iter()
        .map(|one| one.damage.offsets)
        .collect();
    assert_eq!(
        repaired,
        [
            Offset(4)..Offset(8),
            Offset(18)..Offset(20),
            Offset(38)..Offset(40)
        ]
    );
    let log = world.open(0, Recovery::CLEAN).await.unwrap();
    assert_eq!(read(&log).await.len(), 16);
}

#[tokio::test]
async fn a_repair_keeps_records_with_a_damaged_offset_or_epoch() {
    let world = Harness::new().await;
    // Raises the base offset of batch 8 by 4.
    world.flip(8, 7, 4);
    let repaired = world.repair().await;
    assert!(
        repaired.len() == 1 && repaired[0].keeps_records,
        "{repaired:?}"
    );
    let log = world.open(0, Recovery::CLEAN).await.unwrap();
    assert_eq!(read(&log).await, (0..BATCHES).collect::<Vec<_>>());
}

#[tokio::test]
async fn an_append_that_a_kill_interrupted_is_no_damage() {
    let world = Harness::new().await;
    let log = world.open(0, Recovery::CLEAN).await.unwrap();
    log.append(&[batch()], LeaderEpoch(0)).await.unwrap();
    world.flip(BATCHES, 80, 1);
    assert!(
        world.damages(0).await.is_empty(),
        "the next start cuts it off"
    );
}

#[tokio::test]
async fn a_transaction_marker_with_one_wrong_byte_is_restored() {
    let world = Harness::new().await;
    let producer = (
        millstream_types::ProducerId(7),
        millstream_types::ProducerEpoch(1),
    );
    let mut marker = BatchBuilder::new(Codec::None)
        .producer(producer.0, producer.1, -1)
        .transactional()
        .control();
    marker.push(TimestampMs(1), Some(&[0; 4]), Some(&[0; 6]), []);
    let log = world.open(2, Recovery::CLEAN).await.unwrap();
    log.append(
        &[marker.build(Offset(0), LeaderEpoch(0)).unwrap(), batch()],
        LeaderEpoch(0),
    )
    .await
    .unwrap();
    log.close(None).await.unwrap();
    let file = Path::new("data/t-2/00000000000000000000.log");
    let before = world.disk.read(file).await.unwrap();
    for byte in [18, 50, 69] {
        assert!(world.disk.flip(file, byte, 0x55));
        let partition = ClosedPartition::open(&world.runtime, Path::new("data/t-2"))
            .await
            .unwrap();
        let repaired = partition
            .repair(&partition.damages().await.unwrap())
            .await
            .unwrap();
        assert!(repaired[0].keeps_records, "{byte}");
        assert_eq!(world.disk.read(file).await.unwrap(), before, "{byte}");
    }
}
