//! Model test of compaction with random operations: keys, tombstones, transactions, several
//! producers, and kills and power failures at every step.
mod model;
mod simulation;
pub mod stopping_disk;

use crate::fixtures::{id, id_in};
use millstream_record::{BatchBuilder, Codec};
use millstream_runtime::{Runtime, SimDisk};
use millstream_storage::{CleaningBudget, Log, Pace, Recovery};
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicConfig};
use simulation::Simulation;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

const SEEDS: u64 = 120;
const STEPS: usize = 60;
/// Minimum number of occurrences of each event per hundred seeds.
const FLOORS: [(&str, u64); 16] = [
    ("aborted", 300),
    ("aborted data gone", 6_000),
    ("cleaned", 150),
    ("cleaned to the end", 100),
    ("committed", 280),
    ("full map", 40),
    ("joined segments", 20),
    ("kill", 230),
    ("kill in a compaction", 15),
    ("kill in a swap", 1),
    ("marker gone", 20),
    ("power cut", 150),
    ("power cut in a compaction", 10),
    ("record without key gone", 550),
    ("tombstone gone", 25),
    ("tombstone kept", 700),
];

#[tokio::test(start_paused = true)]
async fn a_compacted_log_matches_the_model() {
    let mut done = BTreeMap::new();
    let seeds = millstream_testing::seeds(SEEDS);
    for seed in seeds.iter() {
        let mut world = Simulation::new(seed).await;
        for _ in 0..STEPS {
            world.step().await;
        }
        world.finish().await;
        for (name, count) in world.done() {
            *done.entry(name).or_insert(0) += count;
        }
    }
    let Some(seeds) = seeds.count() else { return };
    println!("{seeds} seeds: {done:?}");
    // Make sure that the harness exercises each event often enough.
    for (name, of_hundred) in FLOORS {
        let floor = of_hundred * seeds / 100;
        let count = done.get(name).copied().unwrap_or(0);
        assert!(
            count >= floor,
            "{name}: {count} of at least {floor}; all: {done:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_segments_that_lose_records_are_written_again() {
    let runtime = Runtime::simulated(1, Arc::new(SimDisk::new()));
    let folder = id().folder();
    runtime.disk.create_dir_durable(&folder).await.unwrap();
    let config = TopicConfig {
        compact: true,
        segment_bytes: 2_500,
        ..TopicConfig::default()
    };
    let log = Log::open(runtime.clone(), id(), Arc::new(config), Recovery::CLEAN);
    let log = log.await.unwrap();
    // Each segment has two records, and the key 7 is written twice.
    for key in (0..20).chain([7, 20, 21]) {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(TimestampMs(0), Some(&[key]), Some(&[0; 1_000]), []);
        let batch = builder.build(Offset(0), LeaderEpoch(0)).unwrap();
        log.append(&[batch], LeaderEpoch(0)).await.unwrap();
    }
    let budget = CleaningBudget {
        memory_bytes: 1 << 16,
        load: 0.9,
        io_bytes: 1 << 16,
    };
    let pace = Pace::new(&runtime, runtime.tasks.shutdown(), 1e9);
    let dirty = log.dirty(log.log_end()).await.unwrap().unwrap();
    let producers = BTreeMap::new();
    let cleaned = log.clean(&dirty, &producers, budget, &pace).await;
    let cleaned = cleaned.unwrap().unwrap();
    assert_eq!((cleaned.records_read, cleaned.records_kept), (22, 21));
    assert_eq!(cleaned.bytes_written, cleaned.bytes_read / 22);
}

#[tokio::test]
async fn the_time_of_arrival_outlasts_restarts_and_compactions() {
    let runtime = Runtime::real();
    let config = Arc::new(TopicConfig {
        compact: true,
        ..TopicConfig::default()
    });
    let budget = CleaningBudget {
        memory_bytes: 1 << 16,
        load: 0.9,
        io_bytes: 1 << 16,
    };
    for (has_arrived_long_ago, start) in [(false, 0), (true, 3)] {
        let dir = tempfile::tempdir().unwrap();
        let open = || {
            let id = id_in(dir.path(), 0);
            Log::open(runtime.clone(), id, config.clone(), Recovery::CLEAN)
        };
        let log = open().await.unwrap();
        for key in [1, 1, 2] {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(TimestampMs(1), Some(&[key]), Some(&[0; 1_000]), []);
            let batch = builder.build(Offset(0), LeaderEpoch(0)).unwrap();
            log.append(&[batch], LeaderEpoch(0)).await.unwrap();
        }
        log.roll().await.unwrap();
        log.close(None).await.unwrap();
        if has_arrived_long_ago {
            let path = log.folder().join("00000000000000000000.log");
            let file = std::fs::File::open(path).unwrap();
            let time = UNIX_EPOCH + Duration::from_secs(86_400);
            file.set_modified(time).unwrap();
        }

        let log = open().await.unwrap();
        let pace = Pace::new(&runtime, runtime.tasks.shutdown(), 1e9);
        let dirty = log.dirty(log.log_end()).await.unwrap().unwrap();
        let producers = BTreeMap::new();
        let cleaned = log.clean(&dirty, &producers, budget, &pace).await;
        assert_eq!(cleaned.unwrap().unwrap().records_kept, 2);
        log.close(None).await.unwrap();

        let log = open().await.unwrap();
        let kept = log.retained_from(runtime.clock.now(), log.log_end()).await;
        assert_eq!(kept.unwrap(), Offset(start));
    }
}
