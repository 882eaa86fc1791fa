//! Seeded simulation of producers, partitions and a coordinator. The network delays, duplicates and
//! loses messages, nodes crash, and writes fail.
//!
//! Invariants: if a client got a response to its commit, all records of the transaction are
//! committed; after a response to an abort, none are. A transaction has the same outcome in all
//! partitions, and is committed only if its client requested that. No transaction stays open at the
//! end.

mod client;
mod world;

use std::collections::BTreeMap;
use world::Simulation;

const SEEDS: u64 = 1_500;
const STEPS: usize = 1_500;
/// Minimum count of each event, per seed and per hundred seeds.
const FLOORS: [(&str, u64, u64); 10] = [
    ("commit answered", 0, 650),
    ("abort answered", 0, 280),
    ("records committed", 0, 1_800),
    ("records aborted", 0, 1_400),
    ("crash", 0, 230),
    ("write failed", 0, 270),
    ("fenced", 0, 300),
    ("timed out", 0, 150),
    ("late append refused", 0, 6),
    ("producer id changed", 0, 75),
];

fn run(seed: u64, chains: bool) -> Simulation {
    let mut world = Simulation::new(seed, chains);
    (0..STEPS).for_each(|_| world.step());
    world.heal();
    world
}

#[test]
fn no_seed_violates_an_invariant() {
    check_seeds(false);
}

#[test]
fn no_seed_violates_an_invariant_with_chained_commits() {
    check_seeds(true);
}

fn check_seeds(chains: bool) {
    let mut totals: BTreeMap<&str, (u64, u64)> =
        FLOORS.map(|(event, ..)| (event, (u64::MAX, 0))).into();
    let seeds = millstream_testing::seeds(SEEDS);
    for seed in seeds.iter() {
        let mut world = run(seed, chains);
        world.check();
        for (event, (least, total)) in &mut totals {
            let count = world.counts.get(event).copied().unwrap_or(0);
            (*least, *total) = ((*least).min(count), *total + count);
        }
    }
    let Some(seeds) = seeds.count() else { return };
    println!("{seeds} seeds, the least in one and the total: {totals:?}");
    // A simulation in which little happens proves little.
    for (event, each, of_hundred) in FLOORS {
        let (least, total) = totals[event];
        let floor = of_hundred * seeds / 100;
        assert!(
            least >= each && total >= floor,
            "{event}: {least} in a seed, {total} of at least {floor} in all"
        );
    }
}

#[test]
fn a_seed_is_deterministic() {
    for seed in millstream_testing::seeds(SEEDS).iter().step_by(100) {
        assert_eq!(
            run(seed, true).trace(),
            run(seed, true).trace(),
            "seed {seed}"
        );
    }
}
