//! SyncGroup, heartbeats, leaving and session expiration: the events that keep or end a generation.

use crate::harness;
use crate::harness::{GROUP, Harness, join_request};
use millstream_group::{Config, Error, GroupState, LeaveRequest, SyncRequest, Waiter, WriteError};

fn harness() -> Harness {
    Harness::new(Config::default())
}

fn state(harness: &Harness) -> GroupState {
    harness.shard.describe(GROUP).unwrap().state
}

/// Creates a group whose two members have joined generation 1 but not synced. Returns the leader
/// and the follower.
fn completing(harness: &mut Harness) -> (String, String) {
    let joins = [
        harness.join(join_request("")),
        harness.join(join_request("")),
    ];
    harness.advance(6_000);
    let joined = joins.map(|join| harness.joined(join));
    let follower = joined.iter().find(|one| one.member != one.leader).unwrap();
    (follower.leader.clone(), follower.member.clone())
}

fn unknown(member: &str) -> Error {
    Error::UnknownMemberId {
        group: GROUP.into(),
        member: member.into(),
    }
}

#[test]
fn assignment_is_returned_once_stored() {
    let mut harness = harness();
    let (leader, follower) = completing(&mut harness);
    harness.writes_at_once = false;
    let waiting = harness.sync(&follower, 1, &[]);
    let leading = harness.sync(&leader, 1, &[(&leader, b"p0"), (&follower, b"p1")]);
    assert!(
        harness.is_waiting(waiting) && harness.is_waiting(leading),
        "nothing is stored yet"
    );
    harness.settle(Ok(()));
    assert_eq!(harness.synced(leading).unwrap().assignment.as_ref(), b"p0");
    let synced = harness.synced(waiting).unwrap();
    assert_eq!(
        (synced.assignment.as_ref(), synced.protocol.as_deref()),
        (b"p1".as_slice(), Some("range"))
    );
    assert_eq!(
        (state(&harness), harness.log.len()),
        (GroupState::Stable, 1)
    );
    let late = harness.sync(&follower, 1, &[]);
    assert_eq!(
        harness.synced(late).unwrap().assignment.as_ref(),
        b"p1",
        "asked again, it is answered at once"
    );
}

#[test]
fn a_member_the_leader_forgot_gets_nothing() {
    let mut harness = harness();
    let (leader, follower) = completing(&mut harness);
    let waiting = harness.sync(&follower, 1, &[]);
    harness.sync(&leader, 1, &[(&leader, b"p0")]);
    assert!(harness.synced(waiting).unwrap().assignment.is_empty());
}

#[test]
fn an_assignment_that_could_not_be_stored_makes_the_group_rebalance() {
    for (cause, expected) in [
        (
            WriteError::NotAvailable,
            Error::CoordinatorNotAvailable {
                group: GROUP.into(),
            },
        ),
        (
            WriteError::NotLeader,
            Error::NotCoordinator {
                group: GROUP.into(),
            },
        ),
        (
            WriteError::TooLarge,
            Error::RecordTooLarge {
                group: GROUP.into(),
            },
        ),
    ] {
        let mut harness = harness();
        let (leader, follower) = completing(&mut harness);
        harness.writes_at_once = false;
        let waiting = harness.sync(&follower, 1, &[]);
        let leading = harness.sync(&leader, 1, &[]);
        harness.settle(Err(cause));
        assert_eq!(harness.synced(leading), Err(expected.clone()));
        assert_eq!(harness.synced(waiting), Err(expected));
        assert_eq!(state(&harness), GroupState::PreparingRebalance);
    }
}

#[test]
fn an_assignment_stored_too_late_is_not_given_out() {
    let mut harness = harness();
    let (leader, follower) = completing(&mut harness);
    harness.writes_at_once = false;
    let leading = harness.sync(&leader, 1, &[]);
    harness.leave(&[(&follower, None)]).unwrap();
    assert_eq!(
        harness.synced(leading),
        Err(Error::RebalanceInProgress {
            group: GROUP.into()
        })
    );
    harness.settle(Ok(()));
    assert_eq!(state(&harness), GroupState::PreparingRebalance);
}

#[test]
fn an_invalid_sync_is_refused() {
    let mut harness = harness();
    let (leader, _) = completing(&mut harness);
    let good = valid_sync(&leader);
    let table = [
        (
            "no group",
            SyncRequest {
                group: String::new(),
                ..good.clone()
            },
            Error::InvalidGroupId,
        ),
        (
            "unknown group",
            SyncRequest {
                group: "h".into(),
                ..good.clone()
            },
            Error::UnknownMemberId {
                group: "h".into(),
                member: leader.clone(),
            },
        ),
        (
            "unknown member",
            SyncRequest {
                member: "m".into(),
                ..good.clone()
            },
            unknown("m"),
        ),
        (
            "unknown instance",
            SyncRequest {
                instance: Some("i".into()),
                ..good.clone()
            },
            unknown("i"),
        ),
        (
            "another generation",
            SyncRequest {
                generation: 0,
                ..good.clone()
            },
            Error::IllegalGeneration {
                group: GROUP.into(),
                sent: 0,
                current: 1,
            },
        ),
        (
            "another type",
            SyncRequest {
                protocol_type: Some("connect".into()),
                ..good.clone()
            },
            inconsistent("connect", "range"),
        ),
        (
            "another protocol",
            SyncRequest {
                protocol: Some("sticky".into()),
                ..good
            },
            inconsistent("consumer", "sticky"),
        ),
    ];
    for (name, request, expected) in table {
        let sync = harness.sync_with(request);
        assert_eq!(harness.synced(sync), Err(expected), "{name}");
    }
    assert_eq!(state(&harness), GroupState::CompletingRebalance);
}

fn valid_sync(leader: &str) -> SyncRequest {
    SyncRequest {
        group: GROUP.into(),
        member: leader.into(),
        instance: None,
        generation: 1,
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        assignments: Vec::new(),
    }
}

fn inconsistent(protocol_type: &str, protocol: &str) -> Error {
    Error::InconsistentGroupProtocol {
        group: GROUP.into(),
        protocol_type: protocol_type.into(),
        protocols: vec![protocol.into()],
    }
}

#[test]
fn heartbeats_are_answered_by_state() {
    let mut harness = harness();
    assert_eq!(harness.heartbeat("m", 1), Err(unknown("m")), "no group");
    let (leader, follower) = completing(&mut harness);
    assert_eq!(harness.heartbeat(&leader, 1), Ok(()), "completing");
    assert_eq!(
        harness.heartbeat(&leader, 0),
        Err(Error::IllegalGeneration {
            group: GROUP.into(),
            sent: 0,
            current: 1
        })
    );
    assert_eq!(harness.heartbeat("m", 1), Err(unknown("m")));
    harness.sync(&leader, 1, &[]);
    assert_eq!(harness.heartbeat(&follower, 1), Ok(()), "stable");
    harness.join(join_request(""));
    assert_eq!(
        harness.heartbeat(&follower, 1),
        Err(Error::RebalanceInProgress {
            group: GROUP.into()
        }),
        "preparing"
    );
}

#[test]
fn session_expires_without_heartbeats() {
    let mut harness = harness();
    let (ids, generation) = harness.stable(2);
    for _ in 0..4 {
        harness.advance(4_000);
        let _ = harness.heartbeat(&ids[0], generation);
    }
    assert_eq!(
        harness.heartbeat(&ids[1], generation),
        Err(unknown(&ids[1]))
    );
    let join = harness.join(join_request(&ids[0]));
    assert_eq!(
        (
            harness.joined(join).generation,
            harness.joined(join).members.len()
        ),
        (2, 1)
    );
}

#[test]
fn waiting_sync_keeps_the_session_alive() {
    let mut harness = harness();
    let (leader, follower) = completing(&mut harness);
    let waiting = harness.sync(&follower, 1, &[]);
    for _ in 0..4 {
        harness.advance(9_000);
        assert_eq!(harness.heartbeat(&leader, 1), Ok(()));
    }
    assert!(harness.is_waiting(waiting));
    harness.sync(&leader, 1, &[]);
    assert!(harness.synced(waiting).is_ok());
    harness.advance(9_999);
    assert_eq!(
        harness.heartbeat(&follower, 1),
        Ok(()),
        "its session begins anew with the answer"
    );
}

#[test]
fn heartbeats_do_not_extend_the_sync_timeout() {
    let mut harness = harness();
    let (leader, follower) = completing(&mut harness);
    let waiting = harness.sync(&follower, 1, &[]);
    for _ in 0..12 {
        harness.advance(5_000);
        let _ = harness.heartbeat(&leader, 1);
    }
    assert_eq!(
        harness.synced(waiting),
        Err(Error::RebalanceInProgress {
            group: GROUP.into()
        })
    );
    assert_eq!(harness.heartbeat(&leader, 1), Err(unknown(&leader)));
    let join = harness.join(join_request(&follower));
    assert_eq!(harness.joined(join).leader, follower);
}

#[test]
fn a_group_whose_last_member_leaves_is_empty_and_stored_so() {
    let mut harness = harness();
    let (ids, _) = harness.stable(1);
    let left = harness.leave(&[(&ids[0], None)]).unwrap();
    assert_eq!(left[0].result, Ok(()));
    let described = harness.shard.describe(GROUP).unwrap();
    assert_eq!(
        (
            described.state,
            described.generation,
            described.members.len()
        ),
        (GroupState::Empty, 2, 0)
    );
    assert_eq!(harness.log.len(), 2);
    harness.reload();
    assert_eq!(harness.shard.describe(GROUP).unwrap(), described);
    let join = harness.join(join_request(""));
    harness.advance(3_000);
    assert_eq!(harness.joined(join).generation, 3);
}

#[test]
fn a_leave_is_answered_for_each_member() {
    let mut harness = harness();
    let (ids, _) = harness.stable(2);
    let left = harness
        .leave(&[(&ids[1], None), ("m", None), ("", Some("i")), ("", None)])
        .unwrap();
    let results: Vec<_> = left.into_iter().map(|one| one.result).collect();
    assert_eq!(
        results,
        [
            Ok(()),
            Err(unknown("m")),
            Err(unknown("i")),
            Err(unknown(""))
        ]
    );
    assert_eq!(state(&harness), GroupState::PreparingRebalance);
}

#[test]
fn a_leave_that_empties_the_group_is_answered_once_it_is_stored() {
    let mut harness = harness();
    let (ids, _) = harness.stable(1);
    harness.writes_at_once = false;
    let members = vec![millstream_group::LeavingMember {
        member: ids[0].clone(),
        instance: None,
    }];
    let request = LeaveRequest {
        group: GROUP.into(),
        members,
    };
    let effects = harness.shard.leave(&request, Waiter(0), harness.now());
    assert!(
        effects.replies.is_empty() && effects.writes.len() == 1,
        "{effects:?}"
    );
    let response = harness.shard.written(
        effects.writes[0].ticket,
        Err(WriteError::NotAvailable),
        harness.now(),
    );
    let error = Error::CoordinatorNotAvailable {
        group: GROUP.into(),
    };
    assert_eq!(
        response.replies,
        [(Waiter(0), millstream_group::Reply::Leave(Err(error)))]
    );
}

#[test]
fn rebalance_completes_when_the_last_missing_member_leaves() {
    let mut harness = harness();
    let (ids, _) = harness.stable(2);
    let join = harness.join(join_request(&ids[0]));
    assert!(harness.is_waiting(join));
    harness.leave(&[(&ids[1], None)]).unwrap();
    assert_eq!(harness.joined(join).generation, 2);
}

#[test]
fn members_survive_a_reload_until_they_expire() {
    let mut harness = harness();
    let (ids, generation) = harness.stable(2);
    harness.reload();
    assert_eq!(
        (state(&harness), harness.heartbeat(&ids[0], generation)),
        (GroupState::Stable, Ok(()))
    );
    let sync = harness.sync(&ids[1], generation, &[]);
    assert_eq!(harness.synced(sync).unwrap().assignment.as_ref(), b"part");
    harness.advance(25_000);
    assert_eq!(state(&harness), GroupState::Empty);
}

#[test]
fn a_member_joins_again_if_its_generation_was_lost_in_a_failover() {
    let mut harness = harness();
    let (ids, generation) = harness.stable(1);
    let join = harness.join(join_request(&ids[0]));
    assert_eq!(harness.joined(join).generation, generation + 1);
    harness.reload();
    let sync = harness.sync(&ids[0], generation + 1, &[]);
    assert_eq!(
        harness.synced(sync),
        Err(Error::RebalanceInProgress {
            group: GROUP.into()
        })
    );
    harness.join(join_request(&ids[0]));
    let sync = harness.sync(&ids[0], generation + 2, &[]);
    assert!(matches!(
        harness.synced(sync),
        Err(Error::IllegalGeneration { .. })
    ));
}

#[test]
fn waiters_fail_when_the_group_is_unloaded() {
    let mut harness = harness();
    let (ids, _) = harness.stable(2);
    let joining = harness.join(join_request(&ids[0]));
    harness.writes_at_once = false;
    let committing = harness.commit(harness::commit_request("t", 1));
    let other = harness.join(millstream_group::JoinRequest {
        group: "h".into(),
        ..join_request("")
    });
    let effects = harness.shard.unload(harness.now());
    harness.absorb(effects);
    assert!(matches!(
        harness.join_error(joining).error,
        Error::NotCoordinator { .. }
    ));
    assert!(matches!(
        harness.join_error(other).error,
        Error::NotCoordinator { .. }
    ));
    assert!(!harness.is_waiting(committing));
    assert_eq!(harness.shard.group_count(), 0);
}
