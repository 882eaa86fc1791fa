//! Joining a classic group: first rebalance, member ids, protocol votes, leaders, limits and
//! returning members.

use crate::harness::{GROUP, Harness, join_request, subscription};
use bytes::Bytes;
use millstream_group::{Config, Error, GroupState, JoinRequest, Protocol};

fn harness() -> Harness {
    Harness::new(Config::default())
}

fn protocols(names: &[&str]) -> Vec<Protocol> {
    names
        .iter()
        .map(|name| Protocol {
            name: (*name).into(),
            metadata: Bytes::from_static(b"x"),
        })
        .collect()
}

fn state(harness: &Harness) -> GroupState {
    harness.shard.describe(GROUP).unwrap().state
}

#[test]
fn a_first_member_waits_for_others_and_then_leads() {
    let mut harness = harness();
    let join = harness.join(join_request(""));
    assert_eq!(state(&harness), GroupState::PreparingRebalance);
    harness.advance(2_999);
    assert!(harness.is_waiting(join));
    harness.advance(1);
    let joined = harness.joined(join);
    assert_eq!(
        (joined.generation, joined.protocol.as_deref()),
        (1, Some("range"))
    );
    assert_eq!(
        (joined.leader.as_str(), joined.members.len()),
        (joined.member.as_str(), 1)
    );
    assert!(joined.member.starts_with("client-"), "{}", joined.member);
    assert_eq!(state(&harness), GroupState::CompletingRebalance);
}

#[test]
fn initial_delay_extends_up_to_the_rebalance_timeout() {
    let mut harness = harness();
    let first = harness.join(JoinRequest {
        rebalance_timeout_ms: 10_000,
        ..join_request("")
    });
    let mut joins = vec![first];
    for _ in 0..3 {
        harness.advance(2_500);
        joins.push(harness.join(JoinRequest {
            rebalance_timeout_ms: 10_000,
            ..join_request("")
        }));
    }
    // The delay is extended at 3, 6 and 9 s. The last extension is 1 s, which reaches the limit of
    // 10 s.
    harness.advance(2_400);
    assert!(harness.is_waiting(first), "at 9.9 s");
    harness.advance(100);
    let answers: Vec<_> = joins.iter().map(|join| harness.joined(*join)).collect();
    assert!(
        answers
            .iter()
            .all(|joined| joined.generation == 1 && joined.leader == answers[0].leader)
    );
    assert_eq!(
        answers
            .iter()
            .filter(|joined| joined.members.len() == 4)
            .count(),
        1,
        "only the leader sees the members"
    );
}

#[test]
fn without_a_delay_the_first_rebalance_is_over_at_the_next_tick() {
    let mut harness = Harness::new(Config {
        initial_rebalance_delay_ms: 0,
        ..Config::default()
    });
    let join = harness.join(join_request(""));
    harness.advance(0);
    assert_eq!(harness.joined(join).generation, 1);
}

#[test]
fn a_new_client_is_given_an_id_and_must_join_with_it() {
    let mut harness = harness();
    let first = harness.join(JoinRequest {
        requires_known_member: true,
        ..join_request("")
    });
    let refused = harness.join_error(first);
    assert_eq!(
        refused.error,
        Error::MemberIdRequired {
            group: GROUP.into(),
            member: refused.member.clone()
        }
    );
    assert_eq!(state(&harness), GroupState::Empty);
    let second = harness.join(JoinRequest {
        requires_known_member: true,
        ..join_request(&refused.member)
    });
    harness.advance(3_000);
    assert_eq!(harness.joined(second).member, refused.member);
}

#[test]
fn unused_member_id_expires_with_its_group() {
    let mut harness = harness();
    let first = harness.join(JoinRequest {
        requires_known_member: true,
        ..join_request("")
    });
    let id = harness.join_error(first).member;
    harness.advance(10_000);
    assert_eq!(harness.shard.group_count(), 0);
    let late = harness.join(join_request(&id));
    assert_eq!(
        harness.join_error(late).error,
        Error::UnknownMemberId {
            group: GROUP.into(),
            member: id
        }
    );
    assert!(harness.log.is_empty());
}

#[test]
fn rebalance_waits_for_pending_members() {
    let mut harness = harness();
    let (ids, generation) = harness.stable(1);
    let first = harness.join(JoinRequest {
        requires_known_member: true,
        ..join_request("")
    });
    let id = harness.join_error(first).member;
    assert_eq!(
        harness.heartbeat(&ids[0], generation),
        Ok(()),
        "an id alone changes nothing"
    );
    let again = harness.join(join_request(&ids[0]));
    assert!(harness.is_waiting(again));
    let second = harness.join(join_request(&id));
    assert_eq!(harness.joined(again).generation, 2);
    assert_eq!(harness.joined(second).generation, 2);
}

#[test]
fn an_invalid_join_creates_no_group() {
    let mut harness = harness();
    let table = [
        (
            "group",
            JoinRequest {
                group: String::new(),
                ..join_request("")
            },
            Error::InvalidGroupId,
        ),
        (
            "session too short",
            JoinRequest {
                session_timeout_ms: 5_999,
                ..join_request("")
            },
            Error::InvalidSessionTimeout {
                sent_ms: 5_999,
                min_ms: 6_000,
                max_ms: 1_800_000,
            },
        ),
        (
            "session too long",
            JoinRequest {
                session_timeout_ms: 1_800_001,
                ..join_request("")
            },
            Error::InvalidSessionTimeout {
                sent_ms: 1_800_001,
                min_ms: 6_000,
                max_ms: 1_800_000,
            },
        ),
        (
            "unknown member",
            join_request("m"),
            Error::UnknownMemberId {
                group: GROUP.into(),
                member: "m".into(),
            },
        ),
        (
            "no protocol",
            JoinRequest {
                protocols: Vec::new(),
                ..join_request("")
            },
            Error::InconsistentGroupProtocol {
                group: GROUP.into(),
                protocol_type: "consumer".into(),
                protocols: Vec::new(),
            },
        ),
        (
            "no protocol type",
            JoinRequest {
                protocol_type: String::new(),
                ..join_request("")
            },
            Error::InconsistentGroupProtocol {
                group: GROUP.into(),
                protocol_type: String::new(),
                protocols: vec!["range".into()],
            },
        ),
    ];
    for (name, request, expected) in table {
        let join = harness.join(request);
        assert_eq!(harness.join_error(join).error, expected, "{name}");
        assert_eq!(harness.shard.group_count(), 0, "{name}");
    }
}

#[test]
fn a_member_without_a_common_protocol_is_refused() {
    let mut harness = harness();
    harness.join(JoinRequest {
        protocols: protocols(&["range", "sticky"]),
        ..join_request("")
    });
    let other = harness.join(JoinRequest {
        protocols: protocols(&["roundrobin"]),
        ..join_request("")
    });
    assert!(matches!(
        harness.join_error(other).error,
        Error::InconsistentGroupProtocol { .. }
    ));
    let other_type = harness.join(JoinRequest {
        protocol_type: "connect".into(),
        ..join_request("")
    });
    assert!(matches!(
        harness.join_error(other_type).error,
        Error::InconsistentGroupProtocol { .. }
    ));
}

#[test]
fn common_protocol_with_most_votes_wins() {
    for (lists, chosen) in [
        (vec![vec!["a", "b"], vec!["b", "a"], vec!["b", "a"]], "b"),
        (
            vec![vec!["a", "b", "c"], vec!["c", "b"], vec!["c", "b"]],
            "c",
        ),
        (vec![vec!["only-mine", "b"], vec!["b", "x"]], "b"),
    ] {
        let mut harness = harness();
        let joins: Vec<_> = lists
            .iter()
            .map(|list| {
                harness.join(JoinRequest {
                    protocols: protocols(list),
                    ..join_request("")
                })
            })
            .collect();
        harness.advance(6_000);
        assert_eq!(
            harness.joined(joins[0]).protocol.as_deref(),
            Some(chosen),
            "{lists:?}"
        );
    }
}

#[test]
fn a_new_member_makes_a_stable_group_rebalance() {
    let mut harness = harness();
    let (ids, generation) = harness.stable(1);
    let second = harness.join(join_request(""));
    assert!(harness.is_waiting(second));
    assert_eq!(
        harness.heartbeat(&ids[0], generation),
        Err(Error::RebalanceInProgress {
            group: GROUP.into()
        })
    );
    let first = harness.join(join_request(&ids[0]));
    assert_eq!(
        (
            harness.joined(first).generation,
            harness.joined(second).generation
        ),
        (2, 2)
    );
    assert_eq!(harness.joined(first).leader, ids[0], "the leader stays");
    assert_eq!(harness.joined(first).members.len(), 2);
    assert!(harness.joined(second).members.is_empty());
}

#[test]
fn a_member_that_rejoins_too_late_is_removed() {
    let mut harness = harness();
    let (ids, _) = harness.stable(2);
    let second = harness.join(JoinRequest {
        protocols: protocols(&["range"]),
        ..join_request(&ids[1])
    });
    // Member 0 is alive and sends heartbeats, but does not join.
    for _ in 0..12 {
        harness.advance(5_000);
        let _ = harness.heartbeat(&ids[0], 1);
    }
    let joined = harness.joined(second);
    assert_eq!(
        (
            joined.generation,
            joined.leader.as_str(),
            joined.members.len()
        ),
        (2, ids[1].as_str(), 1)
    );
    assert!(matches!(
        harness.heartbeat(&ids[0], 1),
        Err(Error::UnknownMemberId { .. })
    ));
}

#[test]
fn unchanged_follower_rejoins_without_a_rebalance() {
    let mut harness = harness();
    let (ids, _) = harness.stable(2);
    let join = harness.join(join_request(&ids[1]));
    assert_eq!(
        (harness.joined(join).generation, state(&harness)),
        (1, GroupState::Stable)
    );
}

#[test]
fn a_leader_or_a_change_makes_a_stable_group_rebalance() {
    for (who, metadata) in [(0, subscription(&["t"])), (1, subscription(&["t", "u"]))] {
        let mut harness = harness();
        let (ids, _) = harness.stable(2);
        let join = harness.join(JoinRequest {
            protocols: vec![Protocol {
                name: "range".into(),
                metadata,
            }],
            ..join_request(&ids[who])
        });
        assert!(harness.is_waiting(join));
        assert_eq!(state(&harness), GroupState::PreparingRebalance);
    }
}

#[test]
fn lost_join_response_is_repeated() {
    let mut harness = harness();
    let join = harness.join(join_request(""));
    harness.advance(3_000);
    let joined = harness.joined(join);
    let again = harness.join(join_request(&joined.member));
    assert_eq!(harness.joined(again), joined);
    assert_eq!(state(&harness), GroupState::CompletingRebalance);
}

#[test]
fn changed_member_aborts_the_pending_assignment() {
    let mut harness = harness();
    let joins = [
        harness.join(join_request("")),
        harness.join(join_request("")),
    ];
    harness.advance(6_000);
    let joined = joins.map(|join| harness.joined(join));
    let follower = joined.iter().find(|one| one.member != one.leader).unwrap();
    let waiting = harness.sync(&follower.member, 1, &[]);
    let changed = harness.join(JoinRequest {
        protocols: protocols(&["range"]),
        ..join_request(&follower.leader)
    });
    assert_eq!(
        harness.synced(waiting),
        Err(Error::RebalanceInProgress {
            group: GROUP.into()
        })
    );
    assert!(harness.is_waiting(changed));
}

#[test]
fn a_second_join_of_a_member_answers_the_first() {
    let mut harness = harness();
    let (ids, _) = harness.stable(2);
    let first = harness.join(join_request(&ids[0]));
    let second = harness.join(join_request(&ids[0]));
    assert_eq!(
        harness.join_error(first).error,
        Error::RebalanceInProgress {
            group: GROUP.into()
        }
    );
    assert!(harness.is_waiting(second));
}

#[test]
fn full_group_refuses_new_members() {
    let mut harness = Harness::new(Config {
        members_max: 2,
        ..Config::default()
    });
    let (ids, _) = harness.stable(2);
    let third = harness.join(join_request(""));
    assert_eq!(
        harness.join_error(third).error,
        Error::GroupMaxSizeReached {
            group: GROUP.into(),
            max: 2
        }
    );
    let known = harness.join(join_request(&ids[1]));
    assert_eq!(harness.joined(known).generation, 1);
}

#[test]
fn a_group_over_a_lowered_limit_rebalances_when_it_is_loaded() {
    let mut harness = harness();
    let (ids, _) = harness.stable(3);
    harness.config.members_max = 2;
    harness.reload();
    assert_eq!(state(&harness), GroupState::PreparingRebalance);
    let joins: Vec<_> = ids
        .iter()
        .map(|id| harness.join(join_request(id)))
        .collect();
    assert_eq!(
        harness.join_error(joins[2]).error,
        Error::GroupMaxSizeReached {
            group: GROUP.into(),
            max: 2
        }
    );
    assert_eq!(
        (
            harness.joined(joins[0]).generation,
            harness.joined(joins[1]).generation
        ),
        (2, 2)
    );
}

#[test]
fn new_member_expires_after_five_minutes() {
    let mut harness = harness();
    let (ids, _) = harness.stable(1);
    let abandoned = harness.join(JoinRequest {
        rebalance_timeout_ms: 1_000_000,
        ..join_request("")
    });
    for _ in 0..60 {
        harness.advance(5_000);
        let _ = harness.heartbeat(&ids[0], 1);
    }
    assert!(matches!(
        harness.join_error(abandoned).error,
        Error::UnknownMemberId { .. }
    ));
}
