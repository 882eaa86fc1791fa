//! Static members return without a rebalance and fence their old instances.

use crate::harness;
use crate::harness::{GROUP, Harness, join_request};
use bytes::Bytes;
use millstream_group::{Config, Error, GroupState, JoinRequest, Protocol, WriteError};

fn static_join(id: &str, instance: &str) -> JoinRequest {
    JoinRequest {
        instance: Some(instance.into()),
        requires_known_member: true,
        ..join_request(id)
    }
}

fn fenced(sent: &str, current: &str) -> Error {
    Error::FencedInstanceId {
        group: GROUP.into(),
        instance: "i1".into(),
        sent: sent.into(),
        current: current.into(),
    }
}

/// Creates a stable group with the static members i1 (the leader) and i2. Returns their ids.
fn stable() -> (Harness, String, String) {
    let mut harness = Harness::new(Config::default());
    let first = harness.join(static_join("", "i1"));
    let second = harness.join(static_join("", "i2"));
    harness.advance(6_000);
    let first = harness.joined(first);
    let second = harness.joined(second);
    assert_eq!(first.leader, first.member, "the first to join leads");
    harness.sync(&second.member, 1, &[]);
    harness.sync(
        &first.member,
        1,
        &[(&first.member, b"p1"), (&second.member, b"p2")],
    );
    (harness, first.member, second.member)
}

fn state(harness: &Harness) -> GroupState {
    harness.shard.describe(GROUP).unwrap().state
}

#[test]
fn a_static_member_needs_no_second_join() {
    let (harness, first, _) = stable();
    assert!(first.starts_with("i1-"), "{first}");
    assert_eq!(state(&harness), GroupState::Stable);
}

#[test]
fn a_static_follower_comes_back_to_its_assignment_without_a_rebalance() {
    let (mut harness, first, second) = stable();
    let join = harness.join(static_join("", "i2"));
    let joined = harness.joined(join);
    assert_eq!(
        (
            joined.generation,
            joined.leader.as_str(),
            joined.skip_assignment
        ),
        (1, first.as_str(), false)
    );
    assert_ne!(joined.member, second);
    let sync = harness.sync(&joined.member, 1, &[]);
    assert_eq!(harness.synced(sync).unwrap().assignment.as_ref(), b"p2");
    assert_eq!(
        (state(&harness), harness.heartbeat(&first, 1)),
        (GroupState::Stable, Ok(()))
    );
    harness.reload();
    assert_eq!(
        harness.heartbeat(&joined.member, 1),
        Ok(()),
        "the new id is stored"
    );
}

#[test]
fn a_static_leader_that_comes_back_may_skip_the_assignment() {
    for supports in [true, false] {
        let (mut harness, first, _) = stable();
        let join = harness.join(JoinRequest {
            supports_skipping_assignment: supports,
            ..static_join("", "i1")
        });
        let joined = harness.joined(join);
        assert_eq!(
            (joined.skip_assignment, joined.members.len()),
            (supports, if supports { 2 } else { 0 })
        );
        // An old client gets the previous member id as the leader, because otherwise it would
        // assign partitions.
        assert_eq!(
            joined.leader,
            if supports {
                joined.member.clone()
            } else {
                first
            }
        );
        assert_eq!(state(&harness), GroupState::Stable);
    }
}

#[test]
fn a_static_member_whose_votes_change_the_protocol_makes_the_group_rebalance() {
    let (mut harness, ..) = stable();
    let protocols = ["sticky", "range"].map(|name| Protocol {
        name: name.into(),
        metadata: Bytes::new(),
    });
    let join = harness.join(JoinRequest {
        protocols: protocols.to_vec(),
        ..static_join("", "i2")
    });
    // Only `range` is common to all members, so the protocol does not change.
    assert_eq!(harness.joined(join).generation, 1);
    let (mut harness, ..) = stable();
    let join = harness.join(JoinRequest {
        protocols: protocols[..1].to_vec(),
        ..static_join("", "i2")
    });
    assert!(matches!(
        harness.join_error(join).error,
        Error::InconsistentGroupProtocol { .. }
    ));
}

#[test]
fn older_instance_is_fenced() {
    let (mut harness, first, _) = stable();
    let join = harness.join(static_join("", "i1"));
    let newer = harness.joined(join).member;
    let request = millstream_group::HeartbeatRequest {
        group: GROUP.into(),
        member: first.clone(),
        instance: Some("i1".into()),
        generation: 1,
    };
    assert_eq!(
        harness.shard.heartbeat(&request, harness.now()),
        Err(fenced(&first, &newer))
    );
    let again = harness.join(static_join(&first, "i1"));
    assert_eq!(harness.join_error(again).error, fenced(&first, &newer));
    let left = harness.leave(&[(&first, Some("i1"))]).unwrap();
    assert_eq!(left[0].result, Err(fenced(&first, &newer)));
    let commit = harness.commit(millstream_group::CommitRequest {
        member: first.clone(),
        instance: Some("i1".into()),
        generation: 1,
        ..harness::commit_request("t", 1)
    });
    assert_eq!(harness.offsets(commit), Err(fenced(&first, &newer)));
}

#[test]
fn waiting_join_is_fenced_by_a_newer_instance() {
    let (mut harness, first, _) = stable();
    let waiting = harness.join(static_join(&first, "i1"));
    assert!(
        harness.is_waiting(waiting),
        "the leader asks for a rebalance"
    );
    let newer = harness.join(static_join("", "i1"));
    assert!(matches!(
        harness.join_error(waiting).error,
        Error::FencedInstanceId { .. }
    ));
    assert!(harness.is_waiting(newer));
}

#[test]
fn a_replacement_during_an_assignment_starts_the_rebalance_again() {
    let mut harness = Harness::new(Config::default());
    let joins = [
        harness.join(static_join("", "i1")),
        harness.join(static_join("", "i2")),
    ];
    harness.advance(6_000);
    let second = harness.joined(joins[1]).member;
    let waiting = harness.sync(&second, 1, &[]);
    let newer = harness.join(static_join("", "i2"));
    assert!(matches!(
        harness.synced(waiting),
        Err(Error::FencedInstanceId { .. })
    ));
    assert!(harness.is_waiting(newer));
    assert_eq!(state(&harness), GroupState::PreparingRebalance);
}

#[test]
fn a_replacement_that_could_not_be_stored_leaves_the_old_member() {
    let (mut harness, first, _) = stable();
    harness.writes_at_once = false;
    let join = harness.join(static_join("", "i1"));
    assert!(harness.is_waiting(join));
    harness.settle(Err(WriteError::NotAvailable));
    assert_eq!(
        harness.join_error(join).error,
        Error::CoordinatorNotAvailable {
            group: GROUP.into()
        }
    );
    assert_eq!(harness.heartbeat(&first, 1), Ok(()));
    assert_eq!(harness.shard.describe(GROUP).unwrap().members.len(), 2);
}

#[test]
fn a_static_member_that_is_late_for_a_rebalance_stays_until_its_session_ends() {
    let (mut harness, first, second) = stable();
    let join = harness.join(JoinRequest {
        session_timeout_ms: 600_000,
        ..static_join(&first, "i1")
    });
    for _ in 0..6 {
        harness.advance(9_999);
        let _ = harness.heartbeat(&second, 1);
    }
    harness.advance(6);
    let joined = harness.joined(join);
    assert_eq!(
        (joined.generation, joined.members.len()),
        (2, 2),
        "it is still assigned to"
    );
    harness.sync(&first, 2, &[]);
    harness.advance(10_000);
    assert_eq!(
        harness.shard.describe(GROUP).unwrap().members.len(),
        1,
        "its session is over"
    );
}

#[test]
fn an_administrator_removes_a_static_member_by_name() {
    let (mut harness, _, second) = stable();
    let left = harness.leave(&[("", Some("i2"))]).unwrap();
    assert_eq!(left[0].result, Ok(()));
    assert_eq!(
        harness.heartbeat(&second, 1),
        Err(Error::UnknownMemberId {
            group: GROUP.into(),
            member: second.clone()
        })
    );
}
