//! Members of the consumer protocol (KIP-848): joining, reconciliation, leaving, fencing and
//! patterns, as sequences of heartbeats and responses.

mod offsets;
mod patterns;
mod persistence;

use crate::harness::{GROUP, Harness};
use millstream_group::{
    Config, ConsumerConfig, ConsumerHeartbeatRequest, Error, GroupOverrides, GroupState,
    HeartbeatResponse, Partitions,
};
use millstream_types::TopicId;

fn harness() -> Harness {
    Harness::new(Config::default())
}

/// First heartbeat of a member.
fn join_heartbeat(member: &str, topics: &[&str]) -> ConsumerHeartbeatRequest {
    ConsumerHeartbeatRequest {
        group: GROUP.into(),
        member: member.into(),
        rebalance_timeout_ms: Some(60_000),
        topics: Some(topics.iter().map(|name| (*name).to_owned()).collect()),
        owned: Some(Partitions::new()),
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        client_generates_id: true,
        ..ConsumerHeartbeatRequest::default()
    }
}

/// Heartbeat without changes.
fn unchanged(member: &str, epoch: i32) -> ConsumerHeartbeatRequest {
    let silent = ConsumerHeartbeatRequest {
        epoch,
        ..join_heartbeat(member, &[])
    };
    ConsumerHeartbeatRequest {
        rebalance_timeout_ms: None,
        topics: None,
        owned: None,
        ..silent
    }
}

fn owns(member: &str, epoch: i32, owned: &Partitions) -> ConsumerHeartbeatRequest {
    ConsumerHeartbeatRequest {
        owned: Some(owned.clone()),
        ..unchanged(member, epoch)
    }
}

fn partitions_of(topic: TopicId, partitions: &[i32]) -> Partitions {
    if partitions.is_empty() {
        Partitions::new()
    } else {
        Partitions::from([(topic, partitions.iter().copied().collect())])
    }
}

fn assignment_of(response: &HeartbeatResponse) -> &Partitions {
    response
        .assignment
        .as_ref()
        .expect("the member is told what it has")
}

fn state(harness: &Harness) -> GroupState {
    harness.shard.describe_consumer(GROUP).unwrap().state
}

/// Creates a group in epoch 3 whose members `a` and `b` have two of the four partitions each.
fn pair(harness: &mut Harness) -> TopicId {
    let topic = harness.test_cluster.create_topic("t", 4);
    harness
        .consumer_heartbeat(join_heartbeat("a", &["t"]))
        .unwrap();
    harness
        .consumer_heartbeat(join_heartbeat("b", &["t"]))
        .unwrap();
    let response = harness.consumer_heartbeat(unchanged("a", 2)).unwrap();
    harness
        .consumer_heartbeat(owns("a", 2, assignment_of(&response)))
        .unwrap();
    harness.consumer_heartbeat(unchanged("b", 3)).unwrap();
    assert_eq!(state(harness), GroupState::Stable);
    topic
}

#[test]
fn first_member_gets_all_partitions() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 3);
    let response = harness
        .consumer_heartbeat(join_heartbeat("a", &["t"]))
        .unwrap();
    let expected = HeartbeatResponse {
        member: "a".into(),
        epoch: 2,
        interval_ms: 5_000,
        assignment: Some(partitions_of(topic, &[0, 1, 2])),
    };
    assert_eq!(response, expected);
    // An unchanged assignment is not sent again.
    assert_eq!(
        harness
            .consumer_heartbeat(unchanged("a", 2))
            .unwrap()
            .assignment,
        None
    );
    assert_eq!(state(&harness), GroupState::Stable);
}

#[test]
fn a_partition_is_reassigned_only_after_revocation() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 4);
    harness
        .consumer_heartbeat(join_heartbeat("a", &["t"]))
        .unwrap();
    let second = harness
        .consumer_heartbeat(join_heartbeat("b", &["t"]))
        .unwrap();
    assert_eq!(
        (second.epoch, assignment_of(&second)),
        (3, &Partitions::new())
    );
    assert_eq!(state(&harness), GroupState::Reconciling);

    // `a` learns its new assignment in its old epoch. It keeps the other partitions until it
    // reports that it has revoked them.
    let response = harness.consumer_heartbeat(unchanged("a", 2)).unwrap();
    assert_eq!(
        (response.epoch, assignment_of(&response)),
        (2, &partitions_of(topic, &[0, 1]))
    );
    assert_eq!(
        harness
            .consumer_heartbeat(owns("a", 2, &partitions_of(topic, &[0, 1, 2])))
            .unwrap()
            .epoch,
        2
    );
    let shown = harness.shard.describe_consumer(GROUP).unwrap();
    assert_eq!(
        shown.members[0].assignment,
        partitions_of(topic, &[0, 1, 2, 3]),
        "what it has not given back is shown as its own"
    );
    assert_eq!(
        harness
            .consumer_heartbeat(unchanged("b", 3))
            .unwrap()
            .assignment,
        None
    );

    let done = harness
        .consumer_heartbeat(owns("a", 2, &partitions_of(topic, &[0, 1])))
        .unwrap();
    assert_eq!((done.epoch, done.assignment), (3, None));
    assert_eq!(
        assignment_of(&harness.consumer_heartbeat(unchanged("b", 3)).unwrap()),
        &partitions_of(topic, &[2, 3])
    );
    assert_eq!(state(&harness), GroupState::Stable);
}

#[test]
fn a_member_that_revokes_too_late_is_removed() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 2);
    harness
        .consumer_heartbeat(join_heartbeat("a", &["t"]))
        .unwrap();
    harness
        .consumer_heartbeat(join_heartbeat("b", &["t"]))
        .unwrap();
    harness.consumer_heartbeat(unchanged("a", 2)).unwrap();
    for _ in 0..7 {
        harness.advance(10_000);
        let _ = harness.consumer_heartbeat(unchanged("a", 2));
        harness
            .consumer_heartbeat(unchanged("b", 3))
            .or_else(|_| harness.consumer_heartbeat(unchanged("b", 4)))
            .unwrap();
    }
    assert_eq!(
        harness.consumer_heartbeat(unchanged("a", 2)).unwrap_err(),
        Error::UnknownMemberId {
            group: GROUP.into(),
            member: "a".into()
        }
    );
    let description = harness.shard.describe_consumer(GROUP).unwrap();
    assert_eq!(description.members.len(), 1);
    assert_eq!(
        description.members[0].assignment,
        partitions_of(topic, &[0, 1])
    );
}

#[test]
fn partitions_of_a_silent_member_are_reassigned() {
    let mut harness = harness();
    let topic = pair(&mut harness);
    harness.advance(40_000);
    harness.consumer_heartbeat(unchanged("a", 3)).unwrap();
    harness.advance(6_000);
    let response = harness.consumer_heartbeat(unchanged("a", 3)).unwrap();
    assert_eq!(
        (response.epoch, assignment_of(&response)),
        (4, &partitions_of(topic, &[0, 1, 2, 3]))
    );
}

#[test]
fn group_timeouts_are_clamped_to_broker_limits() {
    let mut harness = harness();
    harness.test_cluster.set_overrides(
        GROUP,
        GroupOverrides {
            session_timeout_ms: Some(50_000),
            heartbeat_interval_ms: Some(1),
            ..GroupOverrides::default()
        },
    );
    assert_eq!(
        harness
            .consumer_heartbeat(join_heartbeat("a", &["t"]))
            .unwrap()
            .interval_ms,
        5_000
    );
    harness.advance(46_000);
    assert_eq!(
        harness
            .shard
            .describe_consumer(GROUP)
            .unwrap()
            .members
            .len(),
        1
    );
    harness.advance(5_000);
    assert_eq!(state(&harness), GroupState::Empty);
}

#[test]
fn new_member_waits_for_the_assignment_interval() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 2);
    harness.test_cluster.set_overrides(
        GROUP,
        GroupOverrides {
            assignment_interval_ms: Some(1_000),
            ..GroupOverrides::default()
        },
    );
    assert_eq!(
        assignment_of(
            &harness
                .consumer_heartbeat(join_heartbeat("a", &["t"]))
                .unwrap()
        ),
        &partitions_of(topic, &[0, 1]),
        "the first assignment waits for nothing"
    );
    harness.advance(999);
    let early = harness
        .consumer_heartbeat(join_heartbeat("b", &["t"]))
        .unwrap();
    assert_eq!(
        (early.epoch, assignment_of(&early), state(&harness)),
        (2, &Partitions::new(), GroupState::Assigning)
    );
    assert_eq!(
        harness
            .consumer_heartbeat(join_heartbeat("c", &["t"]))
            .unwrap()
            .epoch,
        2
    );
    harness.advance(1);
    let response = harness.consumer_heartbeat(unchanged("a", 2)).unwrap();
    assert_eq!(
        (response.epoch, assignment_of(&response)),
        (2, &partitions_of(topic, &[0]))
    );
    assert_eq!(
        harness.shard.describe_consumer(GROUP).unwrap().target_epoch,
        4,
        "one assignment for both"
    );
}

#[test]
fn wrong_member_epoch_is_fenced() {
    let mut harness = harness();
    let topic = pair(&mut harness);
    let fenced = |sent| Error::FencedMemberEpoch { sent, current: 3 };
    assert_eq!(
        harness.consumer_heartbeat(unchanged("a", 4)).unwrap_err(),
        fenced(4)
    );
    // The previous epoch is accepted from a member that owns only assigned partitions, because the
    // last response may have been lost.
    assert_eq!(
        harness.consumer_heartbeat(unchanged("a", 2)).unwrap_err(),
        fenced(2)
    );
    assert_eq!(
        harness
            .consumer_heartbeat(owns("a", 2, &partitions_of(topic, &[3])))
            .unwrap_err(),
        fenced(2)
    );
    assert_eq!(
        harness
            .consumer_heartbeat(owns("a", 2, &partitions_of(topic, &[0])))
            .unwrap()
            .epoch,
        3
    );
    // Epoch 0 is a new join, so the response has the full assignment.
    assert_eq!(
        assignment_of(
            &harness
                .consumer_heartbeat(join_heartbeat("a", &["t"]))
                .unwrap()
        ),
        &partitions_of(topic, &[0, 1])
    );
}

#[test]
fn unknown_members_and_groups_are_refused() {
    let mut harness = harness();
    assert_eq!(
        harness.consumer_heartbeat(unchanged("a", 4)).unwrap_err(),
        Error::GroupIdNotFound {
            group: GROUP.into()
        }
    );
    pair(&mut harness);
    let unknown = Error::UnknownMemberId {
        group: GROUP.into(),
        member: "c".into(),
    };
    assert_eq!(
        harness.consumer_heartbeat(unchanged("c", 4)).unwrap_err(),
        unknown
    );
    assert_eq!(
        harness.consumer_heartbeat(unchanged("c", -1)).unwrap_err(),
        unknown
    );
    assert!(matches!(
        harness.shard.describe(GROUP),
        Err(Error::OtherProtocol { .. })
    ));
}

#[test]
fn inconsistent_heartbeat_is_refused() {
    let mut harness = harness();
    let table = [
        ConsumerHeartbeatRequest {
            group: String::new(),
            ..join_heartbeat("a", &["t"])
        },
        ConsumerHeartbeatRequest {
            member: String::new(),
            ..join_heartbeat("a", &["t"])
        },
        ConsumerHeartbeatRequest {
            instance: Some(String::new()),
            ..join_heartbeat("a", &["t"])
        },
        ConsumerHeartbeatRequest {
            rack: Some(String::new()),
            ..join_heartbeat("a", &["t"])
        },
        ConsumerHeartbeatRequest {
            rebalance_timeout_ms: None,
            ..join_heartbeat("a", &["t"])
        },
        ConsumerHeartbeatRequest {
            owned: None,
            ..join_heartbeat("a", &["t"])
        },
        ConsumerHeartbeatRequest {
            owned: Some(partitions_of(TopicId::ZERO, &[1])),
            ..join_heartbeat("a", &["t"])
        },
        ConsumerHeartbeatRequest {
            topics: None,
            ..join_heartbeat("a", &["t"])
        },
        ConsumerHeartbeatRequest {
            client_generates_id: false,
            topics: None,
            ..join_heartbeat("a", &["t"])
        },
        ConsumerHeartbeatRequest {
            epoch: -2,
            ..join_heartbeat("a", &["t"])
        },
        ConsumerHeartbeatRequest {
            epoch: -3,
            ..join_heartbeat("a", &["t"])
        },
    ];
    for request in table {
        assert!(
            matches!(
                harness.consumer_heartbeat(request.clone()),
                Err(Error::InvalidRequest { .. })
            ),
            "{request:?}"
        );
    }
    let request = ConsumerHeartbeatRequest {
        assignor: Some("sticky".into()),
        ..join_heartbeat("a", &["t"])
    };
    assert!(matches!(
        harness.consumer_heartbeat(request),
        Err(Error::UnsupportedAssignor { .. })
    ));
    assert_eq!(harness.shard.group_count(), 0);
    assert!(harness.log.is_empty());
}

#[test]
fn a_member_may_have_an_empty_subscription() {
    let mut harness = harness();
    for (member, client_generates_id) in [("a", true), ("b", false)] {
        let response = harness
            .consumer_heartbeat(ConsumerHeartbeatRequest {
                client_generates_id,
                ..join_heartbeat(member, &[])
            })
            .unwrap();
        assert_eq!(response.assignment, Some(Partitions::new()));
    }
}

#[test]
fn a_member_of_version_0_is_given_an_id() {
    let mut harness = harness();
    harness.test_cluster.create_topic("t", 1);
    let response = harness
        .consumer_heartbeat(ConsumerHeartbeatRequest {
            client_generates_id: false,
            ..join_heartbeat("", &["t"])
        })
        .unwrap();
    assert_eq!(response.member.len(), 36);
    assert_eq!(
        harness
            .consumer_heartbeat(unchanged(&response.member, 2))
            .unwrap()
            .epoch,
        2
    );
}

#[test]
fn partitions_of_a_leaving_member_are_reassigned() {
    let mut harness = harness();
    let topic = pair(&mut harness);
    assert_eq!(
        harness
            .consumer_heartbeat(unchanged("b", -1))
            .unwrap()
            .epoch,
        -1
    );
    assert_eq!(
        assignment_of(&harness.consumer_heartbeat(unchanged("a", 3)).unwrap()),
        &partitions_of(topic, &[0, 1, 2, 3])
    );
    harness.consumer_heartbeat(unchanged("a", -1)).unwrap();
    assert_eq!(state(&harness), GroupState::Empty);
}

#[test]
fn new_partitions_and_topics_are_seen_by_the_next_heartbeat() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 1);
    harness
        .consumer_heartbeat(join_heartbeat("a", &["t", "u"]))
        .unwrap();
    harness.test_cluster.grow("t", 2);
    let response = harness.consumer_heartbeat(unchanged("a", 2)).unwrap();
    assert_eq!(
        (response.epoch, assignment_of(&response)),
        (3, &partitions_of(topic, &[0, 1]))
    );
    let other = harness.test_cluster.create_topic("u", 1);
    let response = harness.consumer_heartbeat(unchanged("a", 3)).unwrap();
    assert_eq!(assignment_of(&response).get(&other), Some(&[0].into()));
    harness.test_cluster.create_topic("v", 1);
    assert_eq!(
        harness.consumer_heartbeat(unchanged("a", 4)).unwrap().epoch,
        4,
        "a topic that nobody reads changes nothing"
    );
    harness.test_cluster.delete("u");
    let reply = harness.consumer_heartbeat(unchanged("a", 4)).unwrap();
    assert_eq!(assignment_of(&reply), &partitions_of(topic, &[0, 1]));
}

#[test]
fn static_member_keeps_its_partitions_while_away() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 2);
    let named = |request: ConsumerHeartbeatRequest| ConsumerHeartbeatRequest {
        instance: Some("i".into()),
        ..request
    };
    harness
        .consumer_heartbeat(named(join_heartbeat("a", &["t"])))
        .unwrap();
    // The instance id is in use, so another process cannot have it.
    let held = Error::UnreleasedInstanceId {
        group: GROUP.into(),
        instance: "i".into(),
    };
    assert_eq!(
        harness
            .consumer_heartbeat(named(join_heartbeat("b", &["t"])))
            .unwrap_err(),
        held
    );
    assert_eq!(
        harness
            .consumer_heartbeat(named(unchanged("a", -2)))
            .unwrap()
            .epoch,
        -2
    );
    let before = harness.shard.describe_consumer(GROUP).unwrap().epoch;
    let back = harness
        .consumer_heartbeat(named(join_heartbeat("b", &["t"])))
        .unwrap();
    assert_eq!(
        (back.epoch, assignment_of(&back)),
        (2, &partitions_of(topic, &[0, 1]))
    );
    let description = harness.shard.describe_consumer(GROUP).unwrap();
    assert_eq!(
        (description.epoch, description.members.len()),
        (before, 1),
        "nobody else notices"
    );
    let fenced = Error::FencedInstanceId {
        group: GROUP.into(),
        instance: "i".into(),
        sent: "a".into(),
        current: "b".into(),
    };
    assert_eq!(
        harness
            .consumer_heartbeat(named(unchanged("a", 2)))
            .unwrap_err(),
        fenced
    );
}

#[test]
fn absent_static_member_expires() {
    let mut harness = harness();
    harness.test_cluster.create_topic("t", 2);
    let named = |request: ConsumerHeartbeatRequest| ConsumerHeartbeatRequest {
        instance: Some("i".into()),
        ..request
    };
    harness
        .consumer_heartbeat(named(join_heartbeat("a", &["t"])))
        .unwrap();
    harness
        .consumer_heartbeat(named(unchanged("a", -2)))
        .unwrap();
    harness.advance(46_000);
    assert_eq!(state(&harness), GroupState::Empty);
}

#[test]
fn most_requested_assignor_is_used() {
    let mut harness = harness();
    harness.test_cluster.create_topic("t", 1);
    let with_assignor = |member, assignor: &str| ConsumerHeartbeatRequest {
        assignor: Some(assignor.into()),
        ..join_heartbeat(member, &["t"])
    };
    harness
        .consumer_heartbeat(join_heartbeat("a", &["t"]))
        .unwrap();
    assert_eq!(
        harness.shard.describe_consumer(GROUP).unwrap().assignor,
        "uniform"
    );
    harness
        .consumer_heartbeat(with_assignor("b", "range"))
        .unwrap();
    assert_eq!(
        harness.shard.describe_consumer(GROUP).unwrap().assignor,
        "range"
    );
}

#[test]
fn full_group_refuses_new_members() {
    let consumer = ConsumerConfig {
        members_max: 1,
        ..ConsumerConfig::default()
    };
    let mut harness = Harness::new(Config {
        consumer,
        ..Config::default()
    });
    harness
        .consumer_heartbeat(join_heartbeat("a", &["t"]))
        .unwrap();
    assert!(matches!(
        harness.consumer_heartbeat(join_heartbeat("b", &["t"])),
        Err(Error::GroupMaxSizeReached { max: 1, .. })
    ));
    assert!(
        harness
            .consumer_heartbeat(join_heartbeat("a", &["t"]))
            .is_ok()
    );
}
