//! Members of share groups (KIP-932): joining, assignment, leaving, fencing, and the initialization
//! of partition state.

use crate::harness::{GROUP, Harness, commit_request, join_request};
use millstream_group::{
    AlterShares, Config, ConsumerHeartbeatRequest, Error, GroupOverrides, GroupState, GroupType,
    HeartbeatResponse, ListFilter, Partitions, PersisterRequest, PersisterResponse, Reply,
    ShareConfig, ShareHeartbeatRequest, ShareStart, WriteError,
};
use millstream_types::TopicId;
use std::collections::BTreeMap;

const UNDECIDED: i64 = -1;

fn harness() -> Harness {
    Harness::new(Config::default())
}

fn join_heartbeat(member: &str, topics: &[&str]) -> ShareHeartbeatRequest {
    ShareHeartbeatRequest {
        group: GROUP.into(),
        member: member.into(),
        topics: Some(topics.iter().map(|name| (*name).to_owned()).collect()),
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        ..ShareHeartbeatRequest::default()
    }
}

fn unchanged(member: &str, epoch: i32) -> ShareHeartbeatRequest {
    ShareHeartbeatRequest {
        epoch,
        topics: None,
        ..join_heartbeat(member, &[])
    }
}

fn heartbeat(
    harness: &mut Harness,
    request: ShareHeartbeatRequest,
) -> Result<HeartbeatResponse, Error> {
    let waiter = harness.begin_share_heartbeat(request);
    harness.heartbeat_response(waiter)
}

fn partitions_of(topic: TopicId, partitions: &[i32]) -> Partitions {
    Partitions::from([(topic, partitions.iter().copied().collect())])
}

/// Creates a group whose member `a` reads both partitions of a topic.
fn group(harness: &mut Harness) -> TopicId {
    let topic = harness.test_cluster.create_topic("t", 2);
    let waiter = harness.begin_share_heartbeat(join_heartbeat("a", &["t"]));
    harness.complete_persister_request(false);
    assert_eq!(
        harness.heartbeat_response(waiter).unwrap().assignment,
        Some(partitions_of(topic, &[0, 1]))
    );
    topic
}

fn begin_alter(harness: &mut Harness, partition: i32, start: i64) -> millstream_types::Waiter {
    let waiter = harness.next_waiter();
    let request = AlterShares {
        group: GROUP.into(),
        topics: vec![("t".into(), vec![(partition, start)])],
    };
    let effects = harness.shard.alter_shares(request, waiter, harness.now());
    harness.absorb(effects);
    waiter
}

fn begin_delete(harness: &mut Harness, topics: Option<&[&str]>) -> millstream_types::Waiter {
    let waiter = harness.next_waiter();
    let topics = topics.map(|topics| topics.iter().map(|name| (*name).to_owned()).collect());
    let effects = harness
        .shard
        .delete_shares(GROUP, topics, waiter, harness.now());
    harness.absorb(effects);
    waiter
}

#[test]
fn first_member_gets_all_partitions_after_initialization() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 2);
    let waiter = harness.begin_share_heartbeat(join_heartbeat("a", &["t"]));
    assert!(harness.is_waiting(waiter), "nothing can be assigned before");
    let starts = [0, 1]
        .map(|partition| ShareStart {
            topic,
            partition,
            start: UNDECIDED,
        })
        .to_vec();
    let expected = PersisterRequest::Initialize {
        group: GROUP.into(),
        state_epoch: 2,
        starts,
    };
    assert_eq!(harness.complete_persister_request(false), expected);
    let response = harness.heartbeat_response(waiter).unwrap();
    assert_eq!(
        (response.epoch, response.interval_ms, response.assignment),
        (3, 5_000, Some(partitions_of(topic, &[0, 1])))
    );
    assert_eq!(
        heartbeat(&mut harness, unchanged("a", 3))
            .unwrap()
            .assignment,
        None,
        "what has not changed is not told again"
    );
    assert_eq!(
        harness.shard.shared_partitions(GROUP),
        partitions_of(topic, &[0, 1])
    );
}

#[test]
fn members_share_partitions_and_take_over_from_leavers() {
    let mut harness = harness();
    let topic = group(&mut harness);
    let second = heartbeat(&mut harness, join_heartbeat("b", &["t"])).unwrap();
    assert_eq!(second.assignment.unwrap()[&topic].len(), 1);
    let gave = heartbeat(&mut harness, unchanged("a", 3)).unwrap();
    assert_eq!(
        gave.assignment.unwrap()[&topic].len(),
        1,
        "who had all gives some"
    );
    let third = heartbeat(&mut harness, join_heartbeat("c", &["t"])).unwrap();
    assert_eq!(
        third.assignment.unwrap()[&topic].len(),
        1,
        "with more members than partitions some share one"
    );
    let left = heartbeat(&mut harness, unchanged("b", -1)).unwrap();
    assert_eq!((left.epoch, left.assignment), (-1, None));
    heartbeat(&mut harness, unchanged("c", -1)).unwrap();
    assert_eq!(
        heartbeat(&mut harness, unchanged("a", gave.epoch))
            .unwrap()
            .assignment,
        Some(partitions_of(topic, &[0, 1]))
    );
    assert_eq!(
        heartbeat(&mut harness, unchanged("b", 2)).unwrap_err(),
        Error::UnknownMemberId {
            group: GROUP.into(),
            member: "b".into()
        }
    );
}

#[test]
fn only_current_and_previous_epochs_are_valid() {
    let mut harness = harness();
    let topic = group(&mut harness);
    assert_eq!(
        heartbeat(&mut harness, unchanged("a", 2)).unwrap().epoch,
        3,
        "the answer with 3 may have been lost"
    );
    assert_eq!(
        heartbeat(&mut harness, unchanged("a", 4)).unwrap_err(),
        Error::FencedMemberEpoch {
            sent: 4,
            current: 3
        }
    );
    assert_eq!(
        heartbeat(&mut harness, join_heartbeat("a", &["t"]))
            .unwrap()
            .assignment,
        Some(partitions_of(topic, &[0, 1])),
        "a rejoin gets a full response"
    );
}

#[test]
fn assignment_is_repeated_after_a_late_heartbeat() {
    let mut harness = harness();
    let topic = group(&mut harness);
    heartbeat(&mut harness, join_heartbeat("b", &["t"])).unwrap();
    let late = heartbeat(&mut harness, unchanged("a", 3)).unwrap();
    assert_eq!(
        late.assignment.unwrap()[&topic].len(),
        1,
        "a heartbeat that nobody waits for any more"
    );
    let response = heartbeat(&mut harness, unchanged("a", 3)).unwrap();
    assert_eq!(
        (response.epoch, response.assignment.unwrap()[&topic].len()),
        (4, 1)
    );
}

#[test]
fn a_silent_member_is_removed_and_the_group_stays() {
    let mut harness = harness();
    group(&mut harness);
    harness.advance(44_999);
    assert_eq!(
        harness.shard.describe_share(GROUP).unwrap().members.len(),
        1
    );
    harness.advance(1);
    let described = harness.shard.describe_share(GROUP).unwrap();
    assert_eq!(
        (described.state, described.epoch, described.members.len()),
        (GroupState::Empty, 4, 0)
    );
    harness.advance(100 * 24 * 3_600_000);
    assert!(
        harness.shard.describe_share(GROUP).is_ok(),
        "share offsets do not expire"
    );
}

#[test]
fn a_restart_loses_nothing() {
    let mut harness = harness();
    let topic = group(&mut harness);
    harness.reload();
    assert_eq!(heartbeat(&mut harness, unchanged("a", 3)).unwrap().epoch, 3);
    assert_eq!(
        harness.shard.shared_partitions(GROUP),
        partitions_of(topic, &[0, 1])
    );
    let listed = harness.shard.list(&ListFilter {
        types: vec!["share".into()],
        ..ListFilter::default()
    });
    assert_eq!(
        (
            listed[0].group_type,
            listed[0].protocol_type.as_str(),
            listed[0].state
        ),
        (GroupType::Share, "share", GroupState::Stable)
    );
}

#[test]
fn initialization_is_repeated_after_a_crash() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 1);
    harness.begin_share_heartbeat(join_heartbeat("a", &["t"]));
    harness.reload();
    let waiter = harness.begin_share_heartbeat(join_heartbeat("a", &["t"]));
    harness.complete_persister_request(false);
    assert_eq!(
        harness.heartbeat_response(waiter).unwrap().assignment,
        Some(partitions_of(topic, &[0]))
    );
}

#[test]
fn failed_initialization_is_retried() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 1);
    let waiter = harness.begin_share_heartbeat(join_heartbeat("a", &["t"]));
    harness.complete_persister_request(true);
    assert_eq!(
        harness.heartbeat_response(waiter).unwrap().assignment,
        Some(Partitions::new())
    );
    let response = heartbeat(&mut harness, unchanged("a", 2)).unwrap();
    assert_eq!(
        response.assignment, None,
        "who says nothing new does not wait"
    );
    harness.complete_persister_request(false);
    assert_eq!(
        heartbeat(&mut harness, unchanged("a", 2))
            .unwrap()
            .assignment,
        Some(partitions_of(topic, &[0]))
    );
}

#[test]
fn new_partitions_and_new_topics_are_assigned_once_they_have_a_state() {
    let mut harness = harness();
    let topic = group(&mut harness);
    harness.test_cluster.grow("t", 3);
    assert_eq!(
        heartbeat(&mut harness, unchanged("a", 3))
            .unwrap()
            .assignment,
        None
    );
    assert!(
        matches!(harness.complete_persister_request(false), PersisterRequest::Initialize { starts, .. } if starts.len() == 1)
    );
    assert_eq!(
        heartbeat(&mut harness, unchanged("a", 4))
            .unwrap()
            .assignment,
        Some(partitions_of(topic, &[0, 1, 2]))
    );
}

#[test]
fn failed_write_is_undone() {
    let mut harness = harness();
    harness.test_cluster.create_topic("t", 1);
    harness.writes_at_once = false;
    let waiter = harness.begin_share_heartbeat(join_heartbeat("a", &["t"]));
    harness.settle(Err(WriteError::NotAvailable));
    assert_eq!(
        harness.heartbeat_response(waiter).unwrap_err(),
        Error::CoordinatorNotAvailable {
            group: GROUP.into()
        }
    );
    assert!(
        harness.shares.is_empty(),
        "nothing is asked for what is not"
    );
    assert_eq!(harness.shard.group_count(), 0);
}

#[test]
fn inconsistent_requests_are_refused() {
    let mut harness = harness();
    let refused = |harness: &mut Harness, request| match heartbeat(harness, request).unwrap_err() {
        Error::InvalidRequest { why, .. } => why,
        other => panic!("{other}"),
    };
    assert_eq!(
        refused(&mut harness, join_heartbeat("", &["t"])),
        "the member id is empty"
    );
    assert_eq!(
        refused(&mut harness, join_heartbeat("a", &[])),
        "a joining member must subscribe to topics"
    );
    assert_eq!(
        refused(&mut harness, unchanged("a", -2)),
        "the member epoch is below -1"
    );
    let racked = ShareHeartbeatRequest {
        rack: Some(String::new()),
        ..join_heartbeat("a", &["t"])
    };
    assert_eq!(
        refused(&mut harness, racked),
        "the rack is empty: omit it or set a value"
    );
    assert_eq!(
        heartbeat(&mut harness, unchanged("a", 2)).unwrap_err(),
        Error::GroupIdNotFound {
            group: GROUP.into()
        }
    );
    assert_eq!(harness.shard.group_count(), 0, "nothing is left of them");
}

#[test]
fn new_member_waits_for_the_assignment_interval() {
    let mut harness = harness();
    let topic = group(&mut harness);
    harness.test_cluster.set_overrides(
        GROUP,
        GroupOverrides {
            share_assignment_interval_ms: Some(1_000),
            ..GroupOverrides::default()
        },
    );
    let early = heartbeat(&mut harness, join_heartbeat("b", &["t"])).unwrap();
    assert_eq!(
        (early.epoch, early.assignment),
        (3, Some(Partitions::new()))
    );
    assert_eq!(harness.shard.describe_share(GROUP).unwrap().epoch, 4);
    harness.advance(1_000);
    let response = heartbeat(&mut harness, unchanged("b", 3)).unwrap();
    assert_eq!(
        (response.epoch, response.assignment.unwrap()[&topic].len()),
        (4, 1)
    );
}

#[test]
fn full_group_refuses_new_members() {
    let share = ShareConfig {
        members_max: 1,
        ..ShareConfig::default()
    };
    let mut harness = Harness::new(Config {
        share,
        ..Config::default()
    });
    group(&mut harness);
    assert_eq!(
        heartbeat(&mut harness, join_heartbeat("b", &["t"])).unwrap_err(),
        Error::GroupMaxSizeReached {
            group: GROUP.into(),
            max: 1
        }
    );
}

#[test]
fn group_types_do_not_mix() {
    let mut harness = harness();
    group(&mut harness);
    let consumer = ConsumerHeartbeatRequest {
        group: GROUP.into(),
        member: "c".into(),
        rebalance_timeout_ms: Some(1),
        topics: Some(["t".to_owned()].into()),
        owned: Some(Partitions::new()),
        client_generates_id: true,
        ..ConsumerHeartbeatRequest::default()
    };
    let other = |wanted| Error::OtherProtocol {
        group: GROUP.into(),
        wanted,
    };
    assert_eq!(
        harness.consumer_heartbeat(consumer.clone()).unwrap_err(),
        other("consumer")
    );
    assert_eq!(harness.shard.describe(GROUP).unwrap_err(), other("classic"));
    assert_eq!(
        harness.shard.describe_consumer(GROUP).unwrap_err(),
        other("consumer")
    );
    let join = harness.join(join_request(""));
    assert!(matches!(
        harness.join_error(join).error,
        Error::InconsistentGroupProtocol { .. }
    ));
    let commit = harness.commit(commit_request("t", 1));
    assert_eq!(harness.offsets(commit).unwrap_err(), other("consumer"));
    let unknown = Error::UnknownMemberId {
        group: GROUP.into(),
        member: "a".into(),
    };
    assert_eq!(harness.heartbeat("a", 2).unwrap_err(), unknown);
    assert_eq!(harness.leave(&[("a", None)]).unwrap_err(), unknown);

    let mut harness = self::harness();
    harness.test_cluster.create_topic("t", 1);
    harness.consumer_heartbeat(consumer).unwrap();
    assert_eq!(
        heartbeat(&mut harness, join_heartbeat("a", &["t"])).unwrap_err(),
        other("share")
    );
    assert_eq!(
        harness.shard.describe_share(GROUP).unwrap_err(),
        other("share")
    );
}

#[test]
fn offsets_are_set_and_deleted_without_members_only() {
    let mut harness = harness();
    let topic = group(&mut harness);
    let busy = Error::NonEmptyGroup {
        group: GROUP.into(),
        state: GroupState::Stable,
    };
    let refused = begin_alter(&mut harness, 0, 5);
    assert_eq!(
        harness.replies[&refused],
        Reply::SharesAltered(Err(busy.clone()))
    );
    let refused = begin_delete(&mut harness, Some(&["t"]));
    assert_eq!(harness.replies[&refused], Reply::SharesDeleted(Err(busy)));
    heartbeat(&mut harness, unchanged("a", -1)).unwrap();

    let done = begin_alter(&mut harness, 1, 5);
    let starts = vec![ShareStart {
        topic,
        partition: 1,
        start: 5,
    }];
    assert_eq!(
        harness.complete_persister_request(false),
        PersisterRequest::Initialize {
            group: GROUP.into(),
            state_epoch: 4,
            starts
        }
    );
    let Reply::SharesAltered(Ok(topics)) = &harness.replies[&done] else {
        panic!("it is done")
    };
    assert!(topics[0].partitions[0].result.is_ok());
    let unknown = begin_alter(&mut harness, 2, 5);
    let Reply::SharesAltered(Ok(topics)) = &harness.replies[&unknown] else {
        panic!("it is answered")
    };
    assert!(matches!(
        topics[0].partitions[0].result,
        Err(Error::UnknownShareOffset { .. })
    ));

    let done = begin_delete(&mut harness, Some(&["t", "u"]));
    assert_eq!(harness.shard.shared_partitions(GROUP), Partitions::new());
    assert_eq!(
        harness.complete_persister_request(false),
        PersisterRequest::Delete {
            group: GROUP.into(),
            partitions: partitions_of(topic, &[0, 1])
        }
    );
    let Reply::SharesDeleted(Ok(topics)) = &harness.replies[&done] else {
        panic!("it is done")
    };
    assert_eq!(
        topics
            .iter()
            .map(|topic| topic.result.is_ok())
            .collect::<Vec<_>>(),
        [true, false]
    );
    let nothing = begin_delete(&mut harness, Some(&["t"]));
    let Reply::SharesDeleted(Ok(topics)) = &harness.replies[&nothing] else {
        panic!("it is answered")
    };
    assert!(matches!(
        topics[0].result,
        Err(Error::UnknownShareOffset { .. })
    ));
}

#[test]
fn persister_error_is_returned() {
    let mut harness = harness();
    harness.test_cluster.create_topic("t", 1);
    let waiter = begin_alter(&mut harness, 0, 5);
    // The partition had a state before the group was created.
    let fenced = Error::FencedStateEpoch {
        sent: 1,
        current: 2,
    };
    harness.complete_persister_request_with(Some(fenced.clone()));
    let Reply::SharesAltered(Ok(topics)) = &harness.replies[&waiter] else {
        panic!("it is answered")
    };
    assert_eq!(topics[0].partitions[0].result, Err(fenced));
    assert_eq!(harness.shard.shared_partitions(GROUP), Partitions::new());
}

#[test]
fn altered_partitions_are_initialized_only_if_all_succeed() {
    let mut harness = harness();
    let first = harness.test_cluster.create_topic("t", 1);
    let second = harness.test_cluster.create_topic("u", 1);
    let set = |harness: &mut Harness, names: &[&str], refused: Option<Error>| {
        let waiter = harness.next_waiter();
        let topics = names
            .iter()
            .map(|name| ((*name).to_owned(), vec![(0, 5)]))
            .collect();
        let effects = harness.shard.alter_shares(
            AlterShares {
                group: GROUP.into(),
                topics,
            },
            waiter,
            harness.now(),
        );
        harness.absorb(effects);
        let failed = refused.map(|error| (first, BTreeMap::from([(0, error)])));
        let response = PersisterResponse {
            done: partitions_of(second, &[0]),
            failed: failed.into_iter().collect(),
        };
        let effects = harness
            .shard
            .persister_completed(&GROUP.into(), response, harness.now());
        harness.absorb(effects);
        let Reply::SharesAltered(Ok(topics)) = &harness.replies[&waiter] else {
            panic!("it is answered")
        };
        topics
            .iter()
            .map(|topic| topic.partitions[0].result.clone())
            .collect::<Vec<_>>()
    };
    let fenced = Error::FencedStateEpoch {
        sent: 1,
        current: 2,
    };
    assert_eq!(
        set(&mut harness, &["t", "u"], Some(fenced.clone())),
        [Err(fenced.clone()), Ok(())]
    );
    assert_eq!(harness.shard.shared_partitions(GROUP), Partitions::new());
    assert_eq!(set(&mut harness, &["u"], None), [Ok(())]);
    assert_eq!(
        set(&mut harness, &["t", "u"], Some(fenced.clone())),
        [Err(fenced), Ok(())]
    );
    assert_eq!(
        harness.shard.shared_partitions(GROUP),
        partitions_of(second, &[0]),
        "it was known before"
    );
}

#[test]
fn a_group_is_deleted_after_its_states() {
    let mut harness = harness();
    let topic = group(&mut harness);
    heartbeat(&mut harness, unchanged("a", -1)).unwrap();
    let states = begin_delete(&mut harness, None);
    assert_eq!(
        harness.delete_one(),
        Err(Error::CoordinatorNotAvailable {
            group: GROUP.into()
        }),
        "a state may be left"
    );
    assert_eq!(
        harness.complete_persister_request(false),
        PersisterRequest::Delete {
            group: GROUP.into(),
            partitions: partitions_of(topic, &[0, 1])
        }
    );
    assert_eq!(
        harness.replies[&states],
        Reply::SharesDeleted(Ok(Vec::new()))
    );
    assert_eq!(harness.delete_one(), Ok(()));
    assert_eq!(harness.shard.group_count(), 0);
    harness.reload();
    assert_eq!(
        harness.shard.group_count(),
        0,
        "every record has its tombstone"
    );
}

#[test]
fn state_of_a_deleted_topic_is_removed() {
    let mut harness = harness();
    let topic = group(&mut harness);
    let again = harness.test_cluster.create_topic("t", 1);
    harness.topics_deleted(&["t"]);
    assert_eq!(
        harness.shares.pop(),
        Some(PersisterRequest::Forget {
            group: GROUP.into(),
            partitions: partitions_of(topic, &[0, 1])
        })
    );
    assert_eq!(harness.shard.shared_partitions(GROUP), Partitions::new());
    heartbeat(&mut harness, unchanged("a", 3)).unwrap();
    harness.complete_persister_request(false);
    let epoch = harness.shard.describe_share(GROUP).unwrap().members[0].epoch;
    assert_eq!(
        heartbeat(&mut harness, unchanged("a", epoch))
            .unwrap()
            .assignment,
        Some(partitions_of(again, &[0]))
    );
}
