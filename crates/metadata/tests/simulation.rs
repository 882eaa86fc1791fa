//! Replication of one partition as a model: the controller's decisions and the state machine of replicas run over logs
//! that are lists of epochs. Brokers crash, are fenced by mistake, lose their newest records and see metadata late.
//!
//! After every event, all replicas must agree on the records below their high watermarks, and every replica that may be
//! elected must have them.
#![allow(missing_docs, clippy::unwrap_used, clippy::panic, reason = "tests and what they share")]

#[path = "simulation/node.rs"]
mod node;
#[path = "simulation/search.rs"]
mod search;
#[path = "simulation/simulation.rs"]
mod simulation;

use search::{explore, run};
use simulation::{Faults, Simulation};

/// Random histories per setting. The environment variable `SIMULATION_SEEDS` sets another number.
const SEEDS: u64 = 250;
/// States that the search visits without `SIMULATION_SEEDS`.
const STATES: usize = 2_000;

/// States that the search visits for each of the `SIMULATION_SEEDS`.
const STATES_PER_SEED: usize = 20;

/// Number of seeds for the long form of the tests.
fn given_seeds() -> Option<u64> {
    #[expect(clippy::disallowed_methods, reason = "the long form of the tests runs more histories")]
    let seeds = std::env::var("SIMULATION_SEEDS");
    seeds.ok()?.parse().ok()
}

#[test]
fn random_histories_keep_committed_records() {
    let seeds = given_seeds().unwrap_or(SEEDS);
    let committed: u64 = (0..seeds).map(|seed| run(seed, (1, 1)) + run(seed, (2, 2)) + run(seed, (2, 1))).sum();
    assert!(committed > seeds, "{committed} records in {seeds} histories are too few: the model hardly moves");
}

#[test]
fn searched_histories_with_two_crashes_keep_two_records() {
    let faults = Faults { records: 2, crashes: 2, power_failures: 0, lags: 0, delays: 0 };
    let limit = given_seeds().map_or(STATES, |seeds| STATES.max(usize::try_from(seeds).unwrap() * STATES_PER_SEED));
    let states = explore(Simulation::new((1, 1), faults), limit);
    assert!(states >= STATES, "{states} states are too few: the model hardly moves");
}
