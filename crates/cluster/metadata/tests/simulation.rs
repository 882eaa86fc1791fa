//! Replication of one partition as a model: the controller's decisions and the state machine of
//! replicas run over logs that are lists of epochs. Brokers crash, are fenced by mistake, lose
//! their newest records and see metadata late.
//!
//! After every event, all replicas must agree on the records below their high watermarks, and every
//! replica that may be elected must have them.
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::panic,
    reason = "tests and what they share"
)]

#[path = "simulation/node.rs"]
mod node;
#[path = "simulation/search.rs"]
mod search;
#[path = "simulation/simulation.rs"]
mod simulation;

use search::{explore, run};
use simulation::{Event, Faults};

const HISTORIES: u64 = 3_000;
/// `min.insync.replicas` of the controller and of the brokers.
const MIN_ISR: [(usize, usize); 3] = [(1, 1), (2, 2), (2, 1)];

/// Returns the number of crashes in the search through all histories.
fn crashes() -> u8 {
    if millstream_testing::is_long() { 2 } else { 1 }
}

#[test]
fn random_histories_keep_committed_records() {
    let seeds = millstream_testing::seeds(HISTORIES);
    let committed: u64 = seeds
        .iter()
        .map(|seed| run(seed, MIN_ISR[seed as usize % MIN_ISR.len()]))
        .sum();
    let Some(histories) = seeds.count() else {
        return;
    };
    println!("{histories} histories, {committed} committed records");
    assert!(
        committed > histories / 3,
        "too few records were committed: the model hardly moves"
    );
}

/// A broker that is fenced by mistake counts as a crash.
#[test]
fn all_histories_with_crashes_keep_two_records() {
    let faults = Faults {
        records: 2,
        crashes: crashes(),
        ..Faults::default()
    };
    for min_isr in [(1, 1), (2, 2)] {
        assert!(
            explore(min_isr, faults, &[]) > 2_000,
            "the model hardly moves"
        );
    }
}

#[test]
fn all_histories_after_a_late_isr_request_keep_a_record() {
    use Event::{Apply, DelayIsr, Fence, Fetch, RequestIsr, Unfence};
    let prefix = [
        Fence(2),
        Unfence(2),
        Apply(0),
        Fetch(2),
        RequestIsr(0),
        DelayIsr(0),
        Fence(2),
    ];
    explore(
        (1, 1),
        Faults {
            records: 1,
            crashes: 2,
            delays: 1,
            ..Faults::default()
        },
        &prefix,
    );
}

#[test]
fn all_histories_after_a_power_failure_of_a_joining_replica_keep_a_record() {
    use Event::{Apply, Fence, Fetch, PowerFailure, Produce, RequestIsr, Unfence};
    let committed = [
        Fence(2),
        Unfence(2),
        Apply(0),
        Produce(0),
        Fetch(1),
        Fetch(1),
    ];
    let prefix = [
        &committed[..],
        &[Fetch(2), Fetch(2), RequestIsr(0), PowerFailure(2)],
    ]
    .concat();
    explore(
        (2, 2),
        Faults {
            records: 1,
            crashes: 1,
            power_failures: 1,
            ..Faults::default()
        },
        &prefix,
    );
}

#[test]
fn all_histories_with_a_disk_fault_during_an_isr_request_keep_a_record() {
    use Event::{Apply, Fence, Fetch, RequestIsr, Unfence};
    let prefix = [Fence(2), Unfence(2), Apply(0), Fetch(2), RequestIsr(0)];
    for min_isr in [(1, 1), (2, 2)] {
        explore(
            min_isr,
            Faults {
                records: 1,
                crashes: 1,
                disk_changes: 1,
                ..Faults::default()
            },
            &prefix,
        );
    }
}

/// Broker 2 has a record of a later epoch that it never committed. Broker 3 has a committed record
/// that broker 2 lacks.
#[test]
fn a_longer_log_of_a_later_epoch_does_not_replace_committed_records() {
    use Event::{Apply, Fence, Fetch, Produce};
    let first_writes = [Produce(0), Fetch(2), Fence(0)];
    let second_writes = [Apply(1), Produce(1), Produce(1), Fence(1)];
    let third_commits = [Apply(2), Fence(2)];
    let faults = Faults {
        records: 3,
        crashes: 3,
        reports: 3,
        ..Faults::default()
    };
    explore(
        (1, 1),
        faults,
        &[&first_writes[..], &second_writes, &third_commits].concat(),
    );
}

/// The leader's replica moves to broker 3. The move can be cancelled or get another target.
#[test]
fn all_histories_of_a_move_and_its_cancellation_keep_a_record() {
    use Event::{Apply, MoveFrom, Produce};
    let prefix = [
        MoveFrom(2),
        Apply(0),
        Apply(1),
        Apply(2),
        Produce(0),
        MoveFrom(0),
    ];
    let faults = Faults {
        records: 1,
        moves: 3,
        crashes: crashes() - 1,
        ..Faults::default()
    };
    for min_isr in [(1, 1), (2, 2)] {
        assert!(
            explore(min_isr, faults, &prefix) > 200,
            "the model hardly moves"
        );
    }
}

/// The leader has not seen the removal, after which the replica has deleted its log.
#[test]
fn a_replica_that_is_added_again_does_not_join_with_its_former_position() {
    use Event::{Apply, Fetch, MoveFrom, MoveToAll, Produce};
    let committed = [Produce(0), Fetch(1), Fetch(1), Fetch(2), Fetch(2)];
    let prefix = [&committed[..], &[MoveFrom(2), Apply(2), MoveToAll]].concat();
    let faults = Faults {
        records: 1,
        moves: 2,
        crashes: 1,
        ..Faults::default()
    };
    explore((2, 2), faults, &prefix);
}
