//! Committed offsets: permissions, visibility, expiration and deletion.

use crate::harness::{GROUP, Harness, commit_request, join_request};
use millstream_group::{
    ByTopic, CommitRequest, Config, ConsumerHeartbeatRequest, Error, FetchRequest, GroupState,
    JoinRequest, ListFilter, OffsetDeleteRequest, Partitions, Reply, Waiter, WriteError,
};

const MINUTE: u64 = 60_000;
/// Allows for the retention check, which runs every ten minutes.
const CHECK: u64 = 10 * MINUTE;
const DAY: u64 = 24 * 60 * MINUTE;

fn harness() -> Harness {
    Harness::new(Config {
        offsets_retention_ms: Some(60 * MINUTE as i64),
        ..Config::default()
    })
}

fn member_commit(member: &str, generation: i32, offset: i64) -> CommitRequest {
    CommitRequest {
        member: member.into(),
        generation,
        ..commit_request("t", offset)
    }
}

fn is_done(harness: &Harness, waiter: Waiter) -> bool {
    harness.offsets(waiter).is_ok_and(|topics| {
        topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .all(|one| one.result.is_ok())
    })
}

fn delete_offsets(harness: &mut Harness, topic: &str, partition: i32) -> Result<(), Error> {
    let topics = vec![ByTopic {
        topic: topic.into(),
        partitions: vec![partition],
    }];
    let request = OffsetDeleteRequest {
        group: GROUP.into(),
        topics,
    };
    let mut effects = harness
        .shard
        .delete_offsets(&request, Waiter(0), harness.now());
    let Some(index) = effects
        .replies
        .iter()
        .position(|(waiter, _)| *waiter == Waiter(0))
    else {
        assert!(harness.writes_at_once && effects.writes.len() == 1);
        let write = effects.writes.remove(0);
        harness.log.extend(write.records);
        let response = harness.shard.written(write.ticket, Ok(()), harness.now());
        return result_of(&response.replies[0].1);
    };
    result_of(&effects.replies[index].1)
}

fn result_of(reply: &Reply) -> Result<(), Error> {
    match reply {
        Reply::Offsets(Ok(topics)) => topics[0].partitions[0].result.clone(),
        Reply::Offsets(Err(error)) => Err(error.clone()),
        other => panic!("no answer to an offset delete: {other:?}"),
    }
}

#[test]
fn an_offset_is_seen_once_it_is_stored() {
    let mut harness = harness();
    harness.writes_at_once = false;
    let commit = harness.commit(commit_request("t", 5));
    assert!(harness.is_waiting(commit));
    assert_eq!(harness.fetched("t"), -1);
    harness.settle(Ok(()));
    assert!(is_done(&harness, commit));
    assert_eq!(harness.fetched("t"), 5);
    harness.reload();
    assert_eq!(harness.fetched("t"), 5);
}

#[test]
fn an_offset_that_could_not_be_stored_is_never_seen() {
    let mut harness = harness();
    harness.writes_at_once = false;
    let commit = harness.commit(commit_request("t", 5));
    harness.settle(Err(WriteError::NotAvailable));
    assert_eq!(
        harness.offsets(commit),
        Err(Error::CoordinatorNotAvailable {
            group: GROUP.into()
        })
    );
    assert_eq!((harness.fetched("t"), harness.shard.group_count()), (-1, 0));
}

#[test]
fn commits_are_checked_against_member_generation_and_state() {
    let mut harness = harness();
    let none = harness.commit(member_commit("m", 1, 5));
    assert_eq!(
        harness.offsets(none),
        Err(Error::GroupIdNotFound {
            group: GROUP.into()
        }),
        "no such group"
    );
    let (ids, generation) = harness.stable(1);
    let good = harness.commit(member_commit(&ids[0], generation, 5));
    assert!(is_done(&harness, good));
    let unknown = |member: &str| Error::UnknownMemberId {
        group: GROUP.into(),
        member: member.into(),
    };
    let table = [
        (
            "unknown member",
            member_commit("m", generation, 6),
            unknown("m"),
        ),
        ("without membership", commit_request("t", 6), unknown("")),
        (
            "another generation",
            member_commit(&ids[0], 0, 6),
            Error::IllegalGeneration {
                group: GROUP.into(),
                sent: 0,
                current: 1,
            },
        ),
        (
            "a member without a generation",
            member_commit(&ids[0], -1, 6),
            Error::IllegalGeneration {
                group: GROUP.into(),
                sent: -1,
                current: 1,
            },
        ),
    ];
    for (name, request, expected) in table {
        let commit = harness.commit(request);
        assert_eq!(harness.offsets(commit), Err(expected), "{name}");
    }
    harness.join(join_request(""));
    let preparing = harness.commit(member_commit(&ids[0], generation, 7));
    assert!(
        is_done(&harness, preparing),
        "members commit before they join again"
    );
    harness.join(join_request(&ids[0]));
    let completing = harness.commit(member_commit(&ids[0], 2, 8));
    assert_eq!(
        harness.offsets(completing),
        Err(Error::RebalanceInProgress {
            group: GROUP.into()
        })
    );
    assert_eq!(harness.fetched("t"), 7);
}

#[test]
fn a_commit_keeps_a_session_alive() {
    let mut harness = harness();
    let (ids, generation) = harness.stable(1);
    for offset in 0..5 {
        harness.advance(9_000);
        let commit = harness.commit(member_commit(&ids[0], generation, offset));
        assert!(is_done(&harness, commit));
    }
}

#[test]
fn emptied_group_accepts_standalone_commits() {
    let mut harness = harness();
    let (ids, _) = harness.stable(1);
    harness.leave(&[(&ids[0], None)]).unwrap();
    let commit = harness.commit(commit_request("t", 3));
    assert!(is_done(&harness, commit));
}

#[test]
fn metadata_over_the_limit_is_refused_for_its_partition_only() {
    let mut harness = harness();
    let mut request = commit_request("t", 5);
    let mut long = request.topics[0].partitions[0].clone();
    (long.partition, long.metadata) = (1, "x".repeat(4_097));
    request.topics[0].partitions.push(long);
    let commit = harness.commit(request);
    let results: Vec<_> = harness.offsets(commit).unwrap()[0]
        .partitions
        .iter()
        .map(|one| one.result.clone())
        .collect();
    assert_eq!(
        results,
        [
            Ok(()),
            Err(Error::OffsetMetadataTooLarge {
                bytes: 4_097,
                max: 4_096
            })
        ]
    );
    assert_eq!(harness.fetched("t"), 5);
}

#[test]
fn all_offsets_are_fetched_when_no_topic_is_named() {
    let mut harness = harness();
    harness.commit(commit_request("b", 2));
    harness.commit(commit_request("a", 1));
    let all = harness
        .shard
        .fetch(&FetchRequest {
            group: GROUP.into(),
            topics: None,
            member: None,
            require_stable: true,
        })
        .unwrap();
    let seen: Vec<_> = all
        .iter()
        .map(|topic| (topic.topic.as_str(), topic.partitions[0].offset.0))
        .collect();
    assert_eq!(seen, [("a", 1), ("b", 2)]);
    let unknown = harness
        .shard
        .fetch(&FetchRequest {
            group: "h".into(),
            topics: None,
            member: None,
            require_stable: false,
        })
        .unwrap();
    assert!(unknown.is_empty());
}

#[test]
fn by_default_a_paused_group_keeps_its_offsets() {
    type Pause = fn(&mut Harness);
    let pauses: [(&str, Pause); 3] = [
        ("without members", |harness| {
            harness.commit(commit_request("t", 1));
        }),
        ("classic protocol", |harness| {
            let (ids, generation) = harness.stable(1);
            harness.commit(member_commit(&ids[0], generation, 1));
        }),
        ("consumer protocol", |harness| {
            let epoch = join_consumer(harness, 0);
            harness.commit(member_commit("a", epoch, 1));
        }),
    ];
    for (name, pause) in pauses {
        let mut harness = Harness::new(Config::default());
        harness.test_cluster.create_topic("t", 1);
        pause(&mut harness);
        harness.advance(30 * DAY);
        harness.reload();
        harness.advance(30 * DAY);
        assert_eq!(harness.fetched("t"), 1, "{name}");
    }
}

/// Sends a heartbeat of the member "a" of the consumer protocol. Returns its epoch.
fn join_consumer(harness: &mut Harness, epoch: i32) -> i32 {
    let request = ConsumerHeartbeatRequest {
        group: GROUP.into(),
        member: "a".into(),
        epoch,
        rebalance_timeout_ms: Some(60_000),
        topics: Some(["t".to_owned()].into_iter().collect()),
        owned: (epoch == 0).then(Partitions::new),
        client_generates_id: true,
        ..ConsumerHeartbeatRequest::default()
    };
    harness.consumer_heartbeat(request).unwrap().epoch
}

#[test]
fn above_the_limit_the_groups_that_were_empty_longest_expire() {
    let mut harness = Harness::new(Config {
        empty_groups_max: 4,
        ..Config::default()
    });
    // Each of two shards keeps two groups.
    harness.test_cluster.create_topic("__consumer_offsets", 2);
    harness.test_cluster.create_topic("t", 1);
    let commit = |harness: &mut Harness, group: &str| {
        let waiter = harness.commit(CommitRequest {
            group: group.into(),
            ..commit_request("t", 1)
        });
        assert!(is_done(harness, waiter), "{group} is refused");
        harness.advance(MINUTE);
    };
    let listed = |harness: &Harness| {
        let groups = harness.shard.list(&ListFilter::default());
        Vec::from_iter(groups.into_iter().map(|one| one.group))
    };
    let deployment = "millstream-stream-s";
    for group in [deployment, GROUP, "z", "y", "x"] {
        commit(&mut harness, group);
    }
    // A member counts as a use of its group, even without a commit.
    let mut epoch = 0;
    for _ in 0..2 * CHECK / 30_000 {
        epoch = join_consumer(&mut harness, epoch);
        harness.advance(30_000);
    }
    harness.advance(6 * DAY);
    assert_eq!(listed(&harness).len(), 5, "none was empty for a week");
    harness.advance(2 * DAY);
    assert_eq!(listed(&harness), [GROUP, deployment, "x"]);
    commit(&mut harness, "new");
    harness.advance(CHECK);
    harness.reload();
    assert_eq!(listed(&harness), [GROUP, deployment, "new"]);
}

#[test]
fn standalone_offsets_and_their_group_expire() {
    let mut harness = harness();
    harness.commit(commit_request("t", 1));
    harness.advance(30 * MINUTE);
    harness.commit(commit_request("u", 1));
    harness.advance(30 * MINUTE + CHECK);
    assert_eq!((harness.fetched("t"), harness.fetched("u")), (-1, 1));
    harness.advance(30 * MINUTE);
    assert_eq!((harness.fetched("u"), harness.shard.group_count()), (-1, 0));
    harness.reload();
    assert_eq!(harness.shard.group_count(), 0, "the log says the same");
}

#[test]
fn retention_starts_when_the_group_becomes_empty() {
    let mut harness = harness();
    let (ids, generation) = harness.stable(1);
    harness.commit(member_commit(&ids[0], generation, 1));
    for _ in 0..40 {
        harness.advance(9_000);
        harness.heartbeat(&ids[0], generation).unwrap();
    }
    let beat = |harness: &mut Harness, minutes: u64| {
        for _ in 0..minutes * 10 {
            harness.advance(6_000);
            harness.heartbeat(&ids[0], generation).unwrap();
        }
    };
    beat(&mut harness, 80);
    assert_eq!(harness.fetched("t"), 1, "subscribed");
    harness.leave(&[(&ids[0], None)]).unwrap();
    harness.advance(59 * MINUTE);
    assert_eq!(harness.fetched("t"), 1);
    harness.advance(MINUTE + CHECK);
    assert_eq!((harness.fetched("t"), harness.shard.group_count()), (-1, 0));
}

#[test]
fn a_topic_that_a_group_no_longer_reads_expires() {
    let mut harness = harness();
    harness.commit(commit_request("old", 1));
    let (ids, generation) = harness.stable(1);
    harness.commit(member_commit(&ids[0], generation, 1));
    for _ in 0..(80 * 10) {
        harness.advance(6_000);
        harness.heartbeat(&ids[0], generation).unwrap();
    }
    assert_eq!((harness.fetched("old"), harness.fetched("t")), (-1, 1));
}

#[test]
fn offsets_of_a_group_without_a_name_are_not_deleted() {
    let mut harness = harness();
    let request = OffsetDeleteRequest {
        group: String::new(),
        topics: Vec::new(),
    };
    let effects = harness
        .shard
        .delete_offsets(&request, Waiter(0), harness.now());
    assert_eq!(result_of(&effects.replies[0].1), Err(Error::InvalidGroupId));
}

#[test]
fn request_retention_overrides_the_default() {
    let mut harness = harness();
    harness.commit(CommitRequest {
        retention_ms: Some(5 * MINUTE as i64),
        ..commit_request("short", 1)
    });
    harness.commit(CommitRequest {
        retention_ms: Some(500 * MINUTE as i64),
        ..commit_request("long", 1)
    });
    harness.reload();
    harness.advance(60 * MINUTE + CHECK);
    assert_eq!((harness.fetched("short"), harness.fetched("long")), (-1, 1));
}

#[test]
fn a_group_is_deleted_with_its_offsets() {
    let mut harness = harness();
    let (ids, generation) = harness.stable(1);
    harness.commit(member_commit(&ids[0], generation, 1));
    let refused = harness.delete(&[GROUP, "h"]);
    assert_eq!(
        harness.deleted(refused),
        [
            (
                GROUP.into(),
                Err(Error::NonEmptyGroup {
                    group: GROUP.into(),
                    state: GroupState::Stable
                })
            ),
            (
                "h".into(),
                Err(Error::GroupIdNotFound { group: "h".into() })
            ),
        ]
    );
    harness.leave(&[(&ids[0], None)]).unwrap();
    let deleted = harness.delete(&[GROUP]);
    assert_eq!(harness.deleted(deleted), [(GROUP.into(), Ok(()))]);
    assert_eq!((harness.shard.group_count(), harness.fetched("t")), (0, -1));
    harness.reload();
    assert_eq!((harness.shard.group_count(), harness.fetched("t")), (0, -1));
}

#[test]
fn deletion_blocks_requests_and_is_undone_on_failure() {
    let mut harness = harness();
    harness.commit(commit_request("t", 1));
    harness.writes_at_once = false;
    let deleting = harness.delete(&[GROUP]);
    let commit = harness.commit(commit_request("t", 2));
    assert_eq!(
        harness.offsets(commit),
        Err(Error::CoordinatorNotAvailable {
            group: GROUP.into()
        })
    );
    let join = harness.join(join_request(""));
    assert_eq!(
        harness.join_error(join).error,
        Error::CoordinatorNotAvailable {
            group: GROUP.into()
        }
    );
    harness.settle(Err(WriteError::NotAvailable));
    let error = Error::CoordinatorNotAvailable {
        group: GROUP.into(),
    };
    assert_eq!(harness.deleted(deleting), [(GROUP.into(), Err(error))]);
    assert_eq!(harness.fetched("t"), 1);
    harness.writes_at_once = true;
    let again = harness.delete(&[GROUP]);
    assert_eq!(harness.deleted(again), [(GROUP.into(), Ok(()))]);
}

#[test]
fn pending_commit_is_deleted_with_its_group() {
    let mut harness = harness();
    harness.commit(commit_request("t", 1));
    harness.writes_at_once = false;
    harness.commit(commit_request("u", 2));
    harness.delete(&[GROUP]);
    harness.settle(Ok(()));
    harness.settle(Ok(()));
    assert_eq!(harness.shard.group_count(), 0);
    harness.reload();
    assert_eq!(harness.shard.group_count(), 0);
}

#[test]
fn offsets_are_deleted_unless_their_topic_is_read() {
    let mut harness = harness();
    assert_eq!(
        delete_offsets(&mut harness, "t", 0),
        Err(Error::GroupIdNotFound {
            group: GROUP.into()
        })
    );
    harness.commit(commit_request("old", 1));
    let (ids, generation) = harness.stable(1);
    harness.commit(member_commit(&ids[0], generation, 1));
    let subscribed = Error::GroupSubscribedToTopic {
        group: GROUP.into(),
        topic: "t".into(),
    };
    assert_eq!(delete_offsets(&mut harness, "t", 0), Err(subscribed));
    assert_eq!(delete_offsets(&mut harness, "old", 0), Ok(()));
    assert_eq!(
        delete_offsets(&mut harness, "old", 5),
        Ok(()),
        "what is not there is as good as deleted"
    );
    assert_eq!((harness.fetched("old"), harness.fetched("t")), (-1, 1));
}

#[test]
fn offsets_of_an_active_group_of_another_type_are_not_deleted() {
    let mut harness = harness();
    harness.join(JoinRequest {
        protocol_type: "connect".into(),
        ..join_request("")
    });
    let state = GroupState::PreparingRebalance;
    assert_eq!(
        delete_offsets(&mut harness, "t", 0),
        Err(Error::NonEmptyGroup {
            group: GROUP.into(),
            state
        })
    );
}

#[test]
fn deleted_topics_are_forgotten_by_every_group() {
    let mut harness = harness();
    harness.commit(commit_request("t", 1));
    harness.commit(CommitRequest {
        group: "h".into(),
        ..commit_request("t", 2)
    });
    harness.commit(commit_request("u", 3));
    harness.commit(commit_request("v", 4));
    let deleted = harness.topics_deleted(&["t", "v", "w"]);
    assert_eq!(harness.deleted(deleted).len(), 3);
    assert_eq!(
        (
            harness.fetched("t"),
            harness.fetched("u"),
            harness.fetched("v")
        ),
        (-1, 3, -1)
    );
    let again = harness.topics_deleted(&["t"]);
    assert_eq!(harness.deleted(again), []);
    harness.reload();
    assert_eq!(
        (
            harness.fetched("t"),
            harness.fetched("u"),
            harness.shard.group_count()
        ),
        (-1, 3, 2)
    );
    harness.advance(CHECK);
    assert_eq!(
        (harness.fetched("u"), harness.shard.group_count()),
        (3, 1),
        "a group that nothing is left of is gone"
    );
}

#[test]
fn a_topic_does_not_inherit_offsets_whose_tombstones_were_never_written() {
    let mut harness = harness();
    let mut commit = commit_request("t", 5);
    commit.topics[0].partitions[0].topic_id = harness.test_cluster.create_topic("t", 1);
    harness.commit(commit.clone());
    assert_eq!(harness.fetched("t"), 5);
    commit.topics[0].partitions[0].topic_id = harness.test_cluster.create_topic("t", 1);
    harness.reload();
    assert_eq!(harness.fetched("t"), -1);
    let all = FetchRequest {
        group: GROUP.into(),
        member: None,
        topics: None,
        require_stable: false,
    };
    assert_eq!(harness.shard.fetch(&all), Ok(Vec::new()));
    harness.commit(commit);
    assert_eq!(harness.fetched("t"), 5);
}

#[test]
fn groups_are_listed_by_state_and_type() {
    let mut harness = harness();
    harness.stable(1);
    harness.commit(CommitRequest {
        group: "h".into(),
        ..commit_request("t", 2)
    });
    let names = |states: &[&str], types: &[&str]| -> Vec<String> {
        let own = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let filter = ListFilter {
            states: own(states),
            types: own(types),
        };
        harness
            .shard
            .list(&filter)
            .into_iter()
            .map(|listed| listed.group)
            .collect()
    };
    assert_eq!(names(&[], &[]), ["g", "h"]);
    assert_eq!(names(&["stable"], &[]), ["g"]);
    assert_eq!(names(&["Empty", "Stable"], &["Classic"]), ["g", "h"]);
    assert_eq!(names(&["nonsense"], &[]), [""; 0]);
    assert_eq!(names(&[], &["consumer"]), [""; 0]);
}

#[test]
fn a_description_shows_subscriptions_of_a_stable_group_only() {
    let mut harness = harness();
    let (ids, _) = harness.stable(2);
    let described = harness.shard.describe(GROUP).unwrap();
    assert_eq!(
        (
            described.protocol_type.as_str(),
            described.protocol.as_str()
        ),
        ("consumer", "range")
    );
    assert!(
        described
            .members
            .iter()
            .all(|member| member.assignment.as_ref() == b"part" && !member.metadata.is_empty())
    );
    harness.join(join_request(&ids[0]));
    let described = harness.shard.describe(GROUP).unwrap();
    assert_eq!(
        (described.state, described.protocol.as_str()),
        (GroupState::PreparingRebalance, "")
    );
    assert!(
        described
            .members
            .iter()
            .all(|member| member.assignment.as_ref() == b"part" && member.metadata.is_empty()),
        "what it had is shown while it rebalances"
    );
    assert_eq!(
        harness.shard.describe("h"),
        Err(Error::GroupIdNotFound { group: "h".into() })
    );
}
