//! Seeded simulation of a whole share group. Heartbeats are lost, delayed or duplicated; members
//! crash, pause and leave; records are acquired, accepted, released, rejected, renewed or held too
//! long; leaders change, coordinators crash, and writes fail; topics grow, and logs are compacted
//! and truncated. After every step the guarantees of KIP-932 are checked for each offset.

mod coordinator;
mod partition;
mod simulation;
mod state;

use simulation::{Coverage, Simulation};

fn run(seed: u64) -> (Coverage, String) {
    let mut simulation = Simulation::new(seed);
    for _ in 0..500 {
        simulation.step();
    }
    simulation.stop_faults();
    simulation.check_converged();
    let stored = format!(
        "{:?} {:?}",
        simulation.harness.log, simulation.coordinator.log
    );
    (simulation.seen, stored)
}

#[test]
fn invariants_hold_for_many_seeds() {
    let seeds = millstream_testing::seeds(100);
    let mut total = Coverage::default();
    for seed in seeds.iter() {
        total.add(&run(seed).0);
    }
    println!("{total:?}");
    let Some(seeds) = seeds.count() else { return };
    // A simulation in which little happens proves little, so each event has a minimum count per ten
    // seeds.
    let scarce = total.below(usize::try_from(seeds).unwrap());
    assert!(scarce.is_empty(), "too few of {scarce:?}: {total:?}");
}

#[test]
fn compacted_records_are_acknowledged_after_a_leader_change() {
    run(7168);
}

#[test]
fn simulation_is_deterministic() {
    let (seen, stored) = run(7);
    let (again, stored_again) = run(7);
    assert_eq!(
        (format!("{seen:?}"), stored),
        (format!("{again:?}"), stored_again)
    );
}
