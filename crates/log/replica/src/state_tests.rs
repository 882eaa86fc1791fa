//! Table tests of the replica state: state, event, expected result.

use super::*;
use crate::Fetched;
use millstream_types::BrokerEpoch;
use proptest::prelude::*;
use std::time::Duration;

const ME: BrokerId = BrokerId(1);
const OTHER: BrokerId = BrokerId(2);
const THIRD: BrokerId = BrokerId(3);

fn assignment(leader: BrokerId, epoch: i32, replicas: &[BrokerId], isr: &[BrokerId]) -> Assignment {
    let replicas = replicas.to_vec();
    let isr = isr.to_vec();
    Assignment {
        leader,
        leader_epoch: LeaderEpoch(epoch),
        partition_epoch: epoch,
        replicas,
        isr,
        min_isr: 1,
        has_eligible: false,
        offline: Vec::new(),
    }
}

fn replica(log_end: i64, assignments: &[Assignment]) -> Replica {
    let mut replica = Replica::new(ME, Offset(0), Offset(log_end), Offset(0));
    for assignment in assignments {
        replica.assign(assignment).unwrap();
    }
    replica
}

const LAG_MAX: Duration = Duration::from_secs(30);

fn fetch(leader: &mut Replica, broker: BrokerId, log_end: i64) -> Result<bool, Error> {
    let fetched = Fetched {
        broker,
        broker_epoch: BrokerEpoch(1),
        log_start: Offset(0),
        log_end: Offset(log_end),
        is_eligible: false,
    };
    leader
        .fetched(&fetched, LAG_MAX, Duration::ZERO)
        .map(|progress| progress.is_advanced)
}

fn alone(epoch: i32) -> Assignment {
    assignment(ME, epoch, &[ME], &[ME])
}

#[test]
fn a_single_replicas_high_watermark_is_its_log_end() {
    let mut replica = replica(7, &[alone(0)]);
    assert_eq!(replica.high_watermark(), Offset(7));
    assert!(replica.appended(Offset(9)));
    assert_eq!(
        (replica.log_end(), replica.high_watermark()),
        (Offset(9), Offset(9))
    );
}

#[test]
fn leading_starts_the_epoch_at_the_log_end() {
    let mut replica = Replica::new(ME, Offset(0), Offset(5), Offset(3));
    assert_eq!(
        replica.assign(&alone(4)),
        Ok(Change::Leads {
            epoch: LeaderEpoch(4),
            start: Offset(5)
        })
    );
    assert_eq!(replica.assign(&alone(4)), Ok(Change::None));
}

#[test]
fn an_assignment_returns_its_change() {
    let table = [
        (
            assignment(OTHER, 2, &[ME, OTHER], &[OTHER]),
            Change::Follows {
                leader: OTHER,
                epoch: LeaderEpoch(2),
            },
        ),
        (
            assignment(BrokerId::NONE, 2, &[ME], &[ME]),
            Change::Follows {
                leader: BrokerId::NONE,
                epoch: LeaderEpoch(2),
            },
        ),
        (assignment(ME, 1, &[ME, OTHER], &[ME]), Change::Members),
        (
            alone(3),
            Change::Leads {
                epoch: LeaderEpoch(3),
                start: Offset(0),
            },
        ),
    ];
    for (given, change) in table {
        assert_eq!(
            replica(0, &[alone(1)]).assign(&given),
            Ok(change),
            "{given:?}"
        );
    }
}

#[test]
fn a_stale_assignment_is_refused() {
    let mut replica = replica(0, &[alone(5)]);
    let given = LeaderEpoch(4);
    let current = LeaderEpoch(5);
    assert_eq!(
        replica.assign(&alone(4)),
        Err(Error::StaleAssignment { given, current })
    );
    assert_eq!(replica.leader_epoch(), current);
}

#[test]
fn epochs_are_fenced_or_unknown() {
    let replica = replica(0, &[alone(5)]);
    let four = LeaderEpoch(4);
    let five = LeaderEpoch(5);
    let six = LeaderEpoch(6);
    assert_eq!(replica.check_epoch(LeaderEpoch::NONE), Ok(()));
    assert_eq!(replica.check_epoch(five), Ok(()));
    assert_eq!(
        replica.check_epoch(four),
        Err(Error::FencedEpoch {
            requested: four,
            current: five
        })
    );
    assert_eq!(
        replica.check_epoch(six),
        Err(Error::UnknownEpoch {
            requested: six,
            current: five
        })
    );
}

#[test]
fn only_the_leader_appends() {
    let unassigned = Replica::new(ME, Offset(0), Offset(0), Offset(0));
    assert!(matches!(
        unassigned.check_append(Acks::Leader),
        Err(Error::NotLeader { .. })
    ));
    let follower = replica(0, &[assignment(OTHER, 1, &[ME, OTHER], &[OTHER])]);
    let refused = Error::NotLeader {
        local: ME,
        leader: OTHER,
        epoch: LeaderEpoch(1),
    };
    assert_eq!(follower.check_append(Acks::None), Err(refused));
    assert_eq!(
        replica(0, &[alone(3)]).check_append(Acks::All),
        Ok(LeaderEpoch(3))
    );
}

#[test]
fn acks_all_needs_the_minimum_in_sync() {
    let lonely = replica(
        0,
        &[Assignment {
            min_isr: 2,
            ..assignment(ME, 1, &[ME, OTHER, THIRD], &[ME])
        }],
    );
    assert_eq!(
        lonely.check_append(Acks::All),
        Err(Error::NotEnoughReplicas {
            in_sync: 1,
            required: 2
        })
    );
    assert_eq!(lonely.check_append(Acks::Leader), Ok(LeaderEpoch(1)));
}

#[test]
fn the_slowest_in_sync_replica_holds_the_high_watermark() {
    let mut leader = replica(0, &[assignment(ME, 1, &[ME, OTHER, THIRD], &[ME, OTHER])]);
    assert!(!leader.appended(Offset(10)));
    assert_eq!(leader.high_watermark(), Offset(0));
    assert_eq!(
        fetch(&mut leader, THIRD, 10),
        Ok(false),
        "not in sync: it does not count"
    );
    assert_eq!(fetch(&mut leader, OTHER, 4), Ok(true));
    assert_eq!(leader.high_watermark(), Offset(4));
    assert_eq!(leader.committed(Offset(4)), Ok(Committed::Yes));
    assert_eq!(leader.committed(Offset(5)), Ok(Committed::Waiting));
    leader
        .assign(&assignment(ME, 1, &[ME, OTHER, THIRD], &[ME]))
        .unwrap();
    assert_eq!(
        leader.high_watermark(),
        Offset(10),
        "the slow one left the in-sync set"
    );
}

#[test]
fn below_the_minimum_the_high_watermark_stands_still() {
    let with_minimum = |min_isr| Assignment {
        min_isr,
        ..assignment(ME, 1, &[ME, OTHER], &[ME])
    };
    let mut leader = replica(0, &[with_minimum(2)]);
    assert!(!leader.appended(Offset(3)));
    assert_eq!(leader.committed(Offset(3)), Ok(Committed::Waiting));
    leader.assign(&with_minimum(1)).unwrap();
    assert_eq!(leader.high_watermark(), Offset(3));
    leader.assign(&with_minimum(2)).unwrap();
    let too_few = Error::NotEnoughReplicasAfterAppend {
        in_sync: 1,
        required: 2,
    };
    assert_eq!(leader.committed(Offset(3)), Err(too_few));
}

#[test]
fn a_new_leader_knows_the_high_watermark_after_its_followers_have_fetched() {
    let mut leader = Replica::new(ME, Offset(0), Offset(9), Offset(4));
    leader
        .assign(&assignment(ME, 3, &[ME, OTHER], &[ME, OTHER]))
        .unwrap();
    let unknown = Error::OffsetNotAvailable {
        high_watermark: Offset(4),
        needed: Offset(9),
    };
    assert_eq!(leader.check_high_watermark(), Err(unknown));
    leader.appended(Offset(12));
    fetch(&mut leader, OTHER, 9).unwrap();
    assert_eq!(
        leader.check_high_watermark(),
        Ok(()),
        "later records do not count"
    );
    assert_eq!(replica(7, &[alone(1)]).check_high_watermark(), Ok(()));
}

#[test]
fn a_fetch_of_a_non_replica_is_refused() {
    let mut leader = replica(0, &[alone(1)]);
    let refused = Error::NotAReplica {
        broker: OTHER,
        epoch: LeaderEpoch(1),
    };
    assert_eq!(fetch(&mut leader, OTHER, 1), Err(refused));
}

#[test]
fn a_follower_learns_the_high_watermark_up_to_its_log_end() {
    let mut follower = replica(5, &[assignment(OTHER, 1, &[ME, OTHER], &[ME, OTHER])]);
    follower.learn_high_watermark(Offset(3));
    assert_eq!(follower.high_watermark(), Offset(3));
    follower.learn_high_watermark(Offset(9));
    assert_eq!(follower.high_watermark(), Offset(5));
    follower.truncated(Offset(4));
    assert_eq!(
        (follower.log_end(), follower.high_watermark()),
        (Offset(4), Offset(4))
    );
}

#[test]
fn reading_begins_between_log_start_and_log_end() {
    let mut replica = replica(10, &[alone(1)]);
    replica.start_at(Offset(4));
    let start = Offset(4);
    let end = Offset(10);
    for (offset, readable) in [(3, false), (4, true), (10, true), (11, false)] {
        let offset = Offset(offset);
        let expected = if readable {
            Ok(())
        } else {
            Err(Error::OffsetOutOfRange { offset, start, end })
        };
        assert_eq!(replica.check_readable(offset), expected);
    }
}

proptest! {
    /// After any events, log start <= high watermark <= log end, and a leader's high watermark
    /// never goes back.
    #[test]
    fn the_order_of_offsets_holds(events in prop::collection::vec((0u8..4, 0i64..20), 0..60)) {
        let mut leader = replica(0, &[assignment(ME, 1, &[ME, OTHER], &[ME, OTHER])]);
        for (event, by) in events {
            let before = leader.high_watermark();
            match event {
                0 => drop(leader.appended(leader.log_end() + by)),
                1 => { let end = leader.log_end().0; fetch(&mut leader, OTHER, by.min(end)).unwrap(); }
                2 => leader.start_at(Offset(by).min(leader.high_watermark())),
                _ => { let isr: &[BrokerId] = if by % 2 == 0 { &[ME] } else { &[ME, OTHER] };
                       leader.assign(&assignment(ME, 1, &[ME, OTHER], isr)).unwrap(); }
            }
            prop_assert!(leader.log_start() <= leader.high_watermark());
            prop_assert!(leader.high_watermark() <= leader.log_end());
            prop_assert!(before <= leader.high_watermark());
        }
    }
}
