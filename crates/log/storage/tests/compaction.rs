//! Model test of compaction with random operations: keys, tombstones, transactions, several
//! producers, and kills and power failures at every step.
mod model;
mod simulation;
mod stopping_disk;

use simulation::Simulation;
use std::collections::BTreeMap;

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
