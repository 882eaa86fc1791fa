//! Tests scrubbing of closed segments: which damage is found, and which records are still served.
use crate::fixtures::{batch, id};
use millstream_record::split;
use millstream_runtime::{Runtime, SimDisk};
use millstream_storage::{ClosedSegment, Error, Log, Pace, Recovery, Scrubbed};
use millstream_types::{LeaderEpoch, Offset, TopicConfig};
use std::sync::Arc;

/// Positions of the leader epoch and the length in a batch.
const EPOCH_AT: usize = 12;
const LENGTH_AT: usize = 8;

struct Harness {
    disk: Arc<SimDisk>,
    runtime: Runtime,
    log: Log,
    closed: Vec<ClosedSegment>,
}

impl Harness {
    /// Creates forty batches of one record in segments of about six.
    async fn new() -> Self {
        let disk = Arc::new(SimDisk::new());
        let runtime = Runtime::simulated(1, disk.clone());
        let config = TopicConfig {
            segment_bytes: 1000,
            index_interval_bytes: 200,
            ..TopicConfig::default()
        };
        let log = Log::open(runtime.clone(), id(), Arc::new(config), Recovery::CLEAN)
            .await
            .unwrap();
        for number in 0..40 {
            log.append(&[batch(1)], LeaderEpoch(number / 10))
                .await
                .unwrap();
        }
        let closed = log.closed_segments().await.unwrap();
        assert!(closed.len() > 3);
        Self {
            disk,
            runtime,
            log,
            closed,
        }
    }

    async fn scrub(&self) -> Scrubbed {
        let pace = Pace::new(&self.runtime, self.runtime.tasks.shutdown(), f64::MAX);
        self.log.scrub(&pace).await.unwrap().unwrap()
    }

    /// Flips a bit in the third batch of a closed segment. Returns the batch's offset.
    fn flip(&self, segment: usize, byte: usize, bit: u8) -> Offset {
        let segment = &self.closed[segment];
        assert!(
            self.disk
                .flip(&segment.log, 2 * batch(1).size() + byte, bit)
        );
        segment.base + 2
    }

    /// Returns the offsets of all readable records. Skips damaged batches.
    async fn served(&self) -> Vec<i64> {
        let mut at = Offset(0);
        let end = self.log.log_end();
        let mut served = Vec::new();
        while at < end {
            match self.log.read(at, end, 1 << 20, true).await {
                Ok(slice) => {
                    let batches = split(slice.records.unwrap().read().await.unwrap()).unwrap();
                    served.extend(batches.iter().map(|batch| batch.base_offset().0));
                    at = slice.next_offset;
                }
                Err(Error::Corrupt { .. }) => at = at + 1,
                Err(error) => panic!("{error}"),
            }
        }
        served
    }
}

#[tokio::test]
async fn a_scrub_reads_all_of_an_intact_log() {
    let world = Harness::new().await;
    let bytes = world.closed.iter().map(|segment| segment.size).sum();
    assert_eq!(
        world.scrub().await,
        Scrubbed {
            bytes,
            damages: Vec::new()
        }
    );
    assert_eq!(world.served().await, (0..40).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_flipped_bit_is_named_by_file_and_offset_and_only_its_batch_is_not_served() {
    let world = Harness::new().await;
    let at = world.flip(1, 80, 1);
    assert_eq!(world.served().await.len(), 40, "not detected yet");
    let scrubbed = world.scrub().await;
    let [damage] = scrubbed.damages.as_slice() else {
        panic!("{scrubbed:?}")
    };
    assert_eq!(damage.path, world.closed[1].log);
    assert_eq!(damage.offsets, at..at + 1);
    assert!(damage.problem.contains("CRC"), "{}", damage.problem);
    let refused = world
        .log
        .read(at, Offset(40), 1 << 20, true)
        .await
        .unwrap_err()
        .to_string();
    let name = damage.path.display().to_string();
    let position = damage.bytes.start.to_string();
    assert!(
        refused.contains(&name) && refused.contains(&position) && refused.contains("CRC"),
        "{refused}"
    );
    assert_eq!(
        world.served().await,
        (0..40).filter(|offset| *offset != at.0).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn fields_outside_the_crc_are_checked() {
    let world = Harness::new().await;
    // Segment 2 has batches with an epoch after 0.
    let at = world.flip(2, EPOCH_AT + 3, 0x03);
    let base = world.closed[0].base + 2;
    assert!(
        world
            .disk
            .flip(&world.closed[0].log, 2 * batch(1).size() + 6, 0x01),
        "its base offset is 256 higher"
    );
    let scrubbed = world.scrub().await;
    let found: Vec<Offset> = scrubbed
        .damages
        .iter()
        .map(|damage| damage.offsets.start)
        .collect();
    assert!(found.contains(&base), "{scrubbed:?}");
    assert!(
        scrubbed
            .damages
            .iter()
            .any(|damage| damage.problem.contains("leader epoch")),
        "{at}: {scrubbed:?}"
    );
}

#[tokio::test]
async fn batches_after_one_whose_header_is_damaged_are_found_and_served() {
    let world = Harness::new().await;
    let at = world.flip(1, LENGTH_AT, 0x40);
    let scrubbed = world.scrub().await;
    let [damage] = scrubbed.damages.as_slice() else {
        panic!("{scrubbed:?}")
    };
    assert_eq!(damage.offsets, at..at + 1);
    assert_eq!(
        world.served().await,
        (0..40).filter(|offset| *offset != at.0).collect::<Vec<_>>()
    );
}

#[tokio::test]
async fn a_scrub_stops_on_request() {
    let world = Harness::new().await;
    let pace = Pace::new(&world.runtime, world.runtime.tasks.shutdown(), 1.0);
    world.runtime.tasks.stop();
    assert_eq!(world.log.scrub(&pace).await.unwrap(), None);
}
