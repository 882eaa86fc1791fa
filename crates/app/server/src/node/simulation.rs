//! Whole nodes on one thread, in simulated time, with clients and faults that a seed draws.
//! `docs/internals/simulation.md` describes the phases and checks.
//!
//! Each seed runs in a new process of this test program, because tokio's random choices also
//! depend on a counter of the process.

mod bucket;
mod clock;
mod cluster;
mod disk;
mod faults;
mod functions;
mod health;
mod http;
mod idle;
mod kafka;
mod network;
mod process;
mod scenario;
mod scripts;
mod workloads;
mod world;

use millstream_testing::Seeds;
use std::collections::BTreeMap;
use std::ops::Range;
use std::process::Command;

const SEEDS: u64 = 8;
const TEST: &str = "node::simulation::seeds_pass_and_replay";
/// Makes the test run this seed in its own process, and print the logs of the nodes.
const SEED_VARIABLE: &str = "MILLSTREAM_SIMULATE";
/// The same for a test of [`run_script`].
const SCRIPT_VARIABLE: &str = "MILLSTREAM_SIMULATE_SCRIPT";
/// Makes a count of seeds start here instead of at 0.
const FIRST_SEED_VARIABLE: &str = "MILLSTREAM_FIRST_SEED";
/// One in this many seeds runs twice.
const REPLAY_INTERVAL: usize = 15;
/// Each kind of fault and event must occur once in this many seeds.
const SEEDS_PER_EVENT: u64 = 60;

#[test]
fn seeds_pass_and_replay() {
    if let Ok(seed) = std::env::var(SEED_VARIABLE) {
        world::run(seed.parse().unwrap(), scenario::run);
    }
    let seeds = millstream_testing::seeds(SEEDS);
    let count_min = seeds.count().unwrap_or(0) / SEEDS_PER_EVENT;
    let seeds = match (seeds, std::env::var(FIRST_SEED_VARIABLE)) {
        (Seeds::Count(count), Ok(first)) => {
            let first = first.parse().unwrap();
            Seeds::Replay(first..first + count)
        }
        (seeds, _) => seeds,
    };
    let simulate = |seed| simulate(TEST, SEED_VARIABLE, seed);
    let mut counts = BTreeMap::<String, u64>::new();
    for (index, seed) in seeds.iter().enumerate() {
        let summary = simulate(seed);
        if index % REPLAY_INTERVAL == 0 {
            assert_eq!(summary, simulate(seed), "seed {seed} does not replay");
        }
        for (event, count) in summary.counts {
            *counts.entry(event).or_default() += count;
        }
    }
    println!("{counts:?}");
    for event in faults::names().chain(workloads::EVENTS.map(str::to_owned)) {
        let count = counts.get(&event).copied().unwrap_or(0);
        assert!(count >= count_min, "{event:?} occurred only {count} times");
    }
}

/// Runs the scenario of the calling test with each of `seeds`, in a new process for each.
fn run_script(seeds: Range<u64>, script: impl AsyncFnOnce(u64) + Send + 'static) {
    if let Ok(seed) = std::env::var(SCRIPT_VARIABLE) {
        world::run(seed.parse().unwrap(), script);
    }
    // The replay of one seed ends this process.
    if std::env::var_os(SEED_VARIABLE).is_none() {
        let thread = std::thread::current();
        for seed in seeds {
            simulate(thread.name().unwrap(), SCRIPT_VARIABLE, seed);
        }
    }
}

fn simulate(test: &str, variable: &str, seed: u64) -> world::Summary {
    let output = Command::new(std::env::current_exe().unwrap())
        .args([test, "--exact", "--nocapture"])
        .env(variable, seed.to_string())
        .env_remove("MILLSTREAM_PAUSE_SEED")
        .output()
        .unwrap();
    let log = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{log}{errors}\n{variable}={seed} fails"
    );
    serde_json::from_str(log.lines().last().unwrap()).unwrap()
}
