//! Offset commits of members of the consumer protocol.

use super::{assignment_of, harness, join_heartbeat, owns, pair, partitions_of, unchanged};
use crate::harness::{GROUP, Harness};
use millstream_group::{
    ByTopic, CommitRequest, ConsumerHeartbeatRequest, Error, FetchRequest, GroupType, ListFilter,
    OffsetCommit,
};
use millstream_types::{LeaderEpoch, Offset, TopicId};

fn commits(member: &str, epoch: i32, partition: i32) -> CommitRequest {
    let commit = OffsetCommit {
        partition,
        offset: Offset(7),
        leader_epoch: LeaderEpoch(0),
        metadata: String::new(),
        topic_id: TopicId::ZERO,
    };
    CommitRequest {
        group: GROUP.into(),
        member: member.into(),
        instance: None,
        generation: epoch,
        has_member_epoch: true,
        retention_ms: None,
        topics: vec![ByTopic {
            topic: "t".into(),
            partitions: vec![commit],
        }],
    }
}

fn committed(harness: &mut Harness, request: CommitRequest) -> Result<(), Error> {
    let waiter = harness.commit(request);
    harness
        .offsets(waiter)?
        .remove(0)
        .partitions
        .remove(0)
        .result
}

#[test]
fn commit_needs_an_epoch_that_owns_the_partition() {
    let mut harness = harness();
    pair(&mut harness);
    let stale = |sent| Error::StaleMemberEpoch {
        group: GROUP.into(),
        sent,
        current: 3,
    };
    assert_eq!(committed(&mut harness, commits("a", 3, 0)), Ok(()));
    // `a` has had partition 0 since epoch 2, and `b` has had partition 2 since epoch 3 (KIP-1251).
    assert_eq!(committed(&mut harness, commits("a", 2, 0)), Ok(()));
    assert_eq!(committed(&mut harness, commits("a", 2, 2)), Err(stale(2)));
    assert_eq!(committed(&mut harness, commits("b", 2, 2)), Err(stale(2)));
    assert_eq!(committed(&mut harness, commits("a", 4, 0)), Err(stale(4)));
    let unknown = |member: &str| Error::UnknownMemberId {
        group: GROUP.into(),
        member: member.into(),
    };
    assert_eq!(
        committed(&mut harness, commits("c", 3, 0)),
        Err(unknown("c"))
    );
    assert_eq!(
        committed(&mut harness, commits("", -1, 0)),
        Err(unknown(""))
    );
    let old = CommitRequest {
        has_member_epoch: false,
        ..commits("a", 3, 0)
    };
    assert_eq!(
        committed(&mut harness, old),
        Err(Error::UnsupportedVersion {
            group: GROUP.into()
        })
    );
    let fetch = |member: &str, epoch| FetchRequest {
        group: GROUP.into(),
        member: Some((member.to_owned(), epoch)),
        topics: None,
        require_stable: false,
    };
    assert!(harness.shard.fetch(&fetch("a", 3)).is_ok());
    assert_eq!(harness.shard.fetch(&fetch("a", 2)), Err(stale(2)));
    assert_eq!(harness.shard.fetch(&fetch("c", 2)), Err(unknown("c")));
}

#[test]
fn one_unowned_partition_fails_the_commit() {
    let mut harness = harness();
    pair(&mut harness);
    let mut both = commits("a", 2, 0);
    both.topics[0]
        .partitions
        .extend(commits("a", 2, 2).topics.remove(0).partitions);
    let waiter = harness.commit(both);
    assert!(matches!(
        harness.offsets(waiter),
        Err(Error::StaleMemberEpoch { sent: 2, .. })
    ));
    let all = FetchRequest {
        group: GROUP.into(),
        member: None,
        topics: None,
        require_stable: false,
    };
    assert_eq!(harness.shard.fetch(&all), Ok(Vec::new()));
    // The length of the metadata is checked before the epoch.
    let mut long = commits("a", -1, 0);
    long.topics[0].partitions[0].metadata = "m".repeat(5_000);
    assert!(matches!(
        committed(&mut harness, long),
        Err(Error::OffsetMetadataTooLarge { bytes: 5_000, .. })
    ));
}

#[test]
fn stale_member_commits_partitions_it_is_revoking() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 4);
    harness
        .consumer_heartbeat(join_heartbeat("a", &["t"]))
        .unwrap();
    // Another subscribed topic starts a new epoch with the same partitions.
    let more = ConsumerHeartbeatRequest {
        epoch: 2,
        ..join_heartbeat("a", &["t", "later"])
    };
    assert_eq!(harness.consumer_heartbeat(more).unwrap().epoch, 3);
    harness
        .consumer_heartbeat(join_heartbeat("b", &["t"]))
        .unwrap();
    assert_eq!(
        assignment_of(&harness.consumer_heartbeat(unchanged("a", 3)).unwrap()),
        &partitions_of(topic, &[0, 1])
    );
    assert_eq!(committed(&mut harness, commits("a", 2, 3)), Ok(()));
    harness
        .consumer_heartbeat(owns("a", 3, &partitions_of(topic, &[0, 1])))
        .unwrap();
    assert!(matches!(
        committed(&mut harness, commits("a", 2, 3)),
        Err(Error::StaleMemberEpoch { .. })
    ));
}

#[test]
fn an_empty_group_is_listed_deleted_and_its_offsets_may_be_set() {
    let mut harness = harness();
    pair(&mut harness);
    assert!(matches!(
        harness.delete_one(),
        Err(Error::NonEmptyGroup { .. })
    ));
    let listed = |harness: &Harness, types: &str| {
        harness.shard.list(&ListFilter {
            types: vec![types.into()],
            states: Vec::new(),
        })
    };
    assert_eq!(
        listed(&harness, "Consumer")[0].group_type,
        GroupType::Consumer
    );
    assert!(listed(&harness, "classic").is_empty());
    for member in ["a", "b"] {
        harness.consumer_heartbeat(unchanged(member, -1)).unwrap();
    }
    assert_eq!(committed(&mut harness, commits("", -1, 0)), Ok(()));
    assert_eq!(harness.delete_one(), Ok(()));
    assert_eq!(harness.shard.group_count(), 0);
    harness.reload();
    assert_eq!(
        harness.shard.group_count(),
        0,
        "nothing of it is left in the log"
    );
}
