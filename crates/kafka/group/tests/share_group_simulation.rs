//! Seeded simulation of a whole share group. Heartbeats are lost, delayed or duplicated; members crash, pause and
//! leave; records are acquired, accepted, released, rejected, renewed or held too long; leaders change, coordinators
//! crash, and writes fail; topics grow, and logs are compacted and truncated. After every step the guarantees of
//! KIP-932 are checked for each offset.

mod coordinator;
mod partition;
mod simulation;
mod state;

use simulation::{Coverage, Simulation};

fn run(seed: u64) -> (Coverage, String) {
    let mut world = Simulation::new(seed);
    for _ in 0..500 {
        world.step();
    }
    world.calm_down();
    world.check_converged();
    let stored = format!("{:?} {:?}", world.harness.log, world.keeper.log);
    (world.seen, stored)
}

#[test]
#[expect(clippy::disallowed_methods, reason = "how many seeds is the caller's to say, not the crate's to decide by")]
fn promises_hold_for_many_seeds() {
    let seeds: u64 = std::env::var("MILLSTREAM_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(100);
    let mut total = Coverage::default();
    for seed in 0..seeds {
        total.add(&run(seed).0);
    }
    println!("{total:?}");
    // A simulation in which little happens proves little, so each event has a minimum count per ten seeds.
    let scarce = total.below(usize::try_from(seeds).unwrap());
    assert!(scarce.is_empty(), "too few of {scarce:?}: {total:?}");
}

#[test]
fn a_member_speaks_of_records_that_were_compacted_away_since_another_leader_gave_them_out() {
    run(7168);
}

#[test]
fn a_seed_gives_the_same_run_again() {
    let (seen, stored) = run(7);
    let (again, stored_again) = run(7);
    assert_eq!((format!("{seen:?}"), stored), (format!("{again:?}"), stored_again));
}
