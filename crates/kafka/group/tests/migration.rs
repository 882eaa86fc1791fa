//! Online migration between the protocols (KIP-848) in both directions, as sequences of requests
//! and responses.

use crate::harness;
use crate::harness::{GROUP, Harness, join_request, subscription};
use bytes::Bytes;
use millstream_group::{
    Config, ConsumerConfig, ConsumerHeartbeatRequest, Error, GroupState, GroupType, JoinRequest,
    ListFilter, Migration, Partitions, Protocol, SyncRequest, WriteError,
};
use std::collections::BTreeSet;

fn join_heartbeat(member: &str) -> ConsumerHeartbeatRequest {
    ConsumerHeartbeatRequest {
        group: GROUP.into(),
        member: member.into(),
        rebalance_timeout_ms: Some(60_000),
        topics: Some(["t".to_owned()].into()),
        owned: Some(Partitions::new()),
        client_id: "c".into(),
        client_host: "/h".into(),
        client_generates_id: true,
        ..ConsumerHeartbeatRequest::default()
    }
}

fn unchanged(member: &str, epoch: i32) -> ConsumerHeartbeatRequest {
    ConsumerHeartbeatRequest {
        epoch,
        rebalance_timeout_ms: None,
        topics: None,
        owned: None,
        ..join_heartbeat(member)
    }
}

/// Assignment of partitions of "t", encoded like a consumer does.
fn assignment(partitions: &[i32]) -> Bytes {
    let mut out = vec![0, 1, 0, 0, 0, 1, 0, 1, b't'];
    out.extend(i32::try_from(partitions.len()).unwrap().to_be_bytes());
    partitions
        .iter()
        .for_each(|one| out.extend(one.to_be_bytes()));
    out.extend((-1i32).to_be_bytes());
    out.into()
}

/// Partitions in an assignment that the server has encoded.
fn read(assignment: &Bytes) -> BTreeSet<i32> {
    let topics = i32::from_be_bytes(assignment[2..6].try_into().unwrap());
    if topics == 0 {
        return BTreeSet::new();
    }
    assert_eq!(&assignment[6..9], [0, 1, b't']);
    let count = usize::try_from(i32::from_be_bytes(assignment[9..13].try_into().unwrap())).unwrap();
    let one = |index: usize| {
        i32::from_be_bytes(
            assignment[13 + index * 4..17 + index * 4]
                .try_into()
                .unwrap(),
        )
    };
    (0..count).map(one).collect()
}

/// Subscription with the partitions that the member owns.
fn owning(partitions: &[i32]) -> Vec<Protocol> {
    let mut metadata = subscription(&["t"]).to_vec();
    metadata.extend([0, 0, 0, 1, 0, 1, b't']);
    metadata.extend(i32::try_from(partitions.len()).unwrap().to_be_bytes());
    partitions
        .iter()
        .for_each(|one| metadata.extend(one.to_be_bytes()));
    vec![Protocol {
        name: "range".into(),
        metadata: metadata.into(),
    }]
}

/// Join request of the classic protocol. It contains the owned partitions.
fn classic(member: &str, owned: &[i32]) -> JoinRequest {
    JoinRequest {
        protocols: owning(owned),
        ..join_request(member)
    }
}

fn sync(harness: &mut Harness, member: &str, generation: i32) -> Result<BTreeSet<i32>, Error> {
    let waiter = harness.sync_with(SyncRequest {
        group: GROUP.into(),
        member: member.into(),
        instance: None,
        generation,
        protocol_type: Some("consumer".into()),
        protocol: Some("range".into()),
        assignments: Vec::new(),
    });
    harness
        .synced(waiter)
        .map(|synced| read(&synced.assignment))
}

/// Creates a classic group with one member that has four partitions. Returns the member id and the
/// generation.
fn one_classic(harness: &mut Harness) -> (String, i32) {
    harness.test_cluster.create_topic("t", 4);
    let join = harness.join(classic("", &[]));
    harness.advance(harness.config.initial_rebalance_delay_ms);
    let joined = harness.joined(join);
    let waiter = harness.sync_with(SyncRequest {
        group: GROUP.into(),
        member: joined.member.clone(),
        instance: None,
        generation: joined.generation,
        protocol_type: None,
        protocol: None,
        assignments: vec![(joined.member.clone(), assignment(&[0, 1, 2, 3]))],
    });
    harness.synced(waiter).unwrap();
    (joined.member, joined.generation)
}

fn rebalancing<T: std::fmt::Debug>(answer: Result<T, Error>) {
    assert_eq!(
        answer.unwrap_err(),
        Error::RebalanceInProgress {
            group: GROUP.into()
        }
    );
}

fn harness_with(migration: Migration) -> Harness {
    let consumer = ConsumerConfig {
        migration,
        ..ConsumerConfig::default()
    };
    Harness::new(Config {
        consumer,
        ..Config::default()
    })
}

/// Creates a group that was migrated from classic, with one classic member and one member of the
/// consumer protocol. Each has two partitions. Returns the classic member's id and generation.
fn mixed(harness: &mut Harness) -> (String, i32) {
    let (old, generation) = one_classic(harness);
    assert_eq!(
        harness
            .consumer_heartbeat(join_heartbeat("new"))
            .unwrap()
            .epoch,
        generation + 1
    );
    // The classic member has to join twice: first with all of its partitions, then without the
    // revoked ones.
    rebalancing(harness.heartbeat(&old, generation));
    let join = harness.join(classic(&old, &[0, 1, 2, 3]));
    let generation = harness.joined(join).generation;
    let kept = sync(harness, &old, generation).unwrap();
    assert_eq!(kept.len(), 2);
    rebalancing(harness.heartbeat(&old, generation));
    let kept: Vec<i32> = kept.into_iter().collect();
    let join = harness.join(classic(&old, &kept));
    let generation = harness.joined(join).generation;
    assert_eq!(sync(harness, &old, generation).unwrap().len(), 2);
    assert_eq!(harness.heartbeat(&old, generation), Ok(()));
    let response = harness
        .consumer_heartbeat(unchanged("new", generation))
        .unwrap();
    assert_eq!(
        response
            .assignment
            .unwrap()
            .values()
            .map(BTreeSet::len)
            .sum::<usize>(),
        2
    );
    (old, generation)
}

fn group_type(harness: &Harness) -> GroupType {
    harness.shard.list(&ListFilter::default())[0].group_type
}

#[test]
fn a_live_classic_group_upgrades_member_by_member() {
    let mut harness = harness_with(Migration::Bidirectional);
    let (old, _) = mixed(&mut harness);
    assert_eq!(group_type(&harness), GroupType::Consumer);
    let description = harness.shard.describe_consumer(GROUP).unwrap();
    assert_eq!(description.state, GroupState::Stable);
    let of = |member: &str| {
        description
            .members
            .iter()
            .find(|one| one.member == member)
            .unwrap()
            .metadata
            .clone()
    };
    assert!(of(&old).classic.is_some() && of("new").classic.is_none());
    // The last classic member restarts with the consumer protocol.
    harness.leave(&[(&old, None)]).unwrap();
    let epoch = harness
        .consumer_heartbeat(join_heartbeat("newer"))
        .unwrap()
        .epoch;
    assert_eq!(
        harness
            .consumer_heartbeat(unchanged("new", member_epoch(&harness, "new")))
            .unwrap()
            .epoch,
        epoch
    );
    harness.reload();
    assert_eq!(group_type(&harness), GroupType::Consumer);
    assert_eq!(
        harness
            .shard
            .describe_consumer(GROUP)
            .unwrap()
            .members
            .len(),
        2
    );
}

fn member_epoch(harness: &Harness, member: &str) -> i32 {
    let description = harness.shard.describe_consumer(GROUP).unwrap();
    description
        .members
        .iter()
        .find(|one| one.member == member)
        .unwrap()
        .epoch
}

#[test]
fn offsets_stay_with_the_group() {
    let mut harness = harness_with(Migration::Bidirectional);
    harness.commit(harness::commit_request("t", 7));
    mixed(&mut harness);
    assert_eq!(harness.fetched("t"), 7);
    harness.reload();
    assert_eq!(harness.fetched("t"), 7);
}

#[test]
fn group_downgrades_when_the_last_consumer_member_leaves() {
    for silent in [false, true] {
        let mut harness = harness_with(Migration::Bidirectional);
        let (old, generation) = mixed(&mut harness);
        if silent {
            for _ in 0..10 {
                harness.advance(5_000);
                let _ = harness.heartbeat(&old, generation);
            }
        } else {
            harness.consumer_heartbeat(unchanged("new", -1)).unwrap();
        }
        assert_eq!(group_type(&harness), GroupType::Classic);
        harness.reload();
        assert_eq!(group_type(&harness), GroupType::Classic, "so it is stored");
        // Loading the group discards the rebalance, so the member keeps its assignment.
        let described = harness.shard.describe(GROUP).unwrap();
        assert_eq!(
            (
                described.members.len(),
                described.members[0].member.as_str()
            ),
            (1, old.as_str())
        );
        let join = harness.join(classic(&old, &[0, 1]));
        harness.advance(60_000);
        assert!(harness.joined(join).generation > generation);
    }
}

#[test]
fn policy_can_forbid_upgrade_and_downgrade() {
    let mut harness = harness_with(Migration::Downgrade);
    let (old, generation) = one_classic(&mut harness);
    assert!(matches!(
        harness.consumer_heartbeat(join_heartbeat("new")),
        Err(Error::NotMigratable { .. })
    ));
    assert_eq!(
        harness.heartbeat(&old, generation),
        Ok(()),
        "nothing happened to the classic group"
    );

    let mut harness = harness_with(Migration::Upgrade);
    mixed(&mut harness);
    harness.consumer_heartbeat(unchanged("new", -1)).unwrap();
    assert_eq!(group_type(&harness), GroupType::Consumer);
}

#[test]
fn empty_group_accepts_either_protocol() {
    let mut harness = harness_with(Migration::Disabled);
    let (old, _) = one_classic(&mut harness);
    harness.leave(&[(&old, None)]).unwrap();
    harness.advance(60_000);
    assert_eq!(
        harness
            .consumer_heartbeat(join_heartbeat("new"))
            .unwrap()
            .epoch,
        2
    );
    harness.consumer_heartbeat(unchanged("new", -1)).unwrap();
    let join = harness.join(classic("", &[]));
    harness.advance(harness.config.initial_rebalance_delay_ms);
    assert_eq!(harness.joined(join).generation, 1);
    assert_eq!(group_type(&harness), GroupType::Classic);
}

#[test]
fn abandoned_rebalance_keeps_its_generation() {
    let mut harness = harness_with(Migration::Bidirectional);
    let (old, _) = one_classic(&mut harness);
    let again = harness.join(classic(&old, &[]));
    let generation = harness.joined(again).generation;
    // A member that has an id but has not joined yet keeps the rebalance open.
    harness.join(JoinRequest {
        requires_known_member: true,
        ..classic("", &[])
    });
    harness.join(classic(&old, &[]));
    harness.leave(&[(&old, None)]).unwrap();
    assert_eq!(
        (
            generation,
            harness
                .consumer_heartbeat(join_heartbeat("new"))
                .unwrap()
                .epoch
        ),
        (2, 3)
    );
}

#[test]
fn an_upgrade_that_could_not_be_written_leaves_the_classic_group() {
    let mut harness = harness_with(Migration::Bidirectional);
    let (old, generation) = one_classic(&mut harness);
    harness.writes_at_once = false;
    let beat = harness.begin_heartbeat(join_heartbeat("new"));
    harness.settle(Err(WriteError::NotAvailable));
    assert_eq!(
        harness.heartbeat_response(beat).unwrap_err(),
        Error::CoordinatorNotAvailable {
            group: GROUP.into()
        }
    );
    assert_eq!(group_type(&harness), GroupType::Classic);
    rebalancing(harness.heartbeat(&old, generation));
    harness.writes_at_once = true;
    let join = harness.join(classic(&old, &[0, 1, 2, 3]));
    assert_eq!(harness.joined(join).generation, generation + 1);
}

#[test]
fn non_consumer_and_custom_assignor_groups_stay_classic() {
    let mut harness = harness_with(Migration::Bidirectional);
    let connect = JoinRequest {
        protocol_type: "connect".into(),
        ..join_request("")
    };
    harness.join(connect);
    harness.advance(harness.config.initial_rebalance_delay_ms);
    assert!(matches!(
        harness.consumer_heartbeat(join_heartbeat("new")),
        Err(Error::NotMigratable { .. })
    ));
}

#[test]
fn member_id_is_returned_only_if_required() {
    let mut harness = harness_with(Migration::Bidirectional);
    mixed(&mut harness);
    let other_type = harness.join(JoinRequest {
        protocol_type: "connect".into(),
        ..classic("", &[])
    });
    let refused = harness.join_error(other_type);
    assert!(matches!(
        refused.error,
        Error::InconsistentGroupProtocol { .. }
    ));
    assert_eq!(refused.member, "");
    let comes_back = harness.join(JoinRequest {
        requires_known_member: true,
        ..classic("", &[])
    });
    let refused = harness.join_error(comes_back);
    assert_eq!(
        refused.error,
        Error::MemberIdRequired {
            group: GROUP.into(),
            member: refused.member.clone()
        }
    );
}

#[test]
fn classic_member_that_rejoins_too_late_is_removed() {
    let mut harness = harness_with(Migration::Upgrade);
    let (old, generation) = one_classic(&mut harness);
    harness.consumer_heartbeat(join_heartbeat("new")).unwrap();
    for _ in 0..8 {
        let _ = harness.heartbeat(&old, generation);
        harness.advance(8_000);
        let _ = harness.consumer_heartbeat(unchanged("new", member_epoch(&harness, "new")));
    }
    let unknown = Error::UnknownMemberId {
        group: GROUP.into(),
        member: old.clone(),
    };
    assert_eq!(harness.heartbeat(&old, generation).unwrap_err(), unknown);
}

#[test]
fn a_static_member_upgrades_by_restarting() {
    let mut harness = harness_with(Migration::Bidirectional);
    harness.test_cluster.create_topic("t", 2);
    let named = JoinRequest {
        instance: Some("i".into()),
        ..classic("", &[])
    };
    let join = harness.join(named.clone());
    harness.advance(harness.config.initial_rebalance_delay_ms);
    let joined = harness.joined(join);
    let new = ConsumerHeartbeatRequest {
        instance: Some("i".into()),
        ..join_heartbeat("new")
    };
    let response = harness.consumer_heartbeat(new).unwrap();
    assert_eq!(
        response
            .assignment
            .unwrap()
            .values()
            .map(BTreeSet::len)
            .sum::<usize>(),
        2
    );
    assert!(
        harness
            .heartbeat(&joined.member, joined.generation)
            .is_err()
    );
    // The way back: a classic member replaces the last member of the consumer protocol.
    let leaving = ConsumerHeartbeatRequest {
        instance: Some("i".into()),
        ..unchanged("new", -2)
    };
    harness.consumer_heartbeat(leaving).unwrap();
    let back = harness.join(named);
    assert_eq!(
        harness.joined(back).protocol.as_deref(),
        Some("range"),
        "at once"
    );
    assert_eq!(group_type(&harness), GroupType::Classic);
}

/// Creates a group with a static member of the consumer protocol and a classic member. Each has two
/// partitions. Returns the classic member's id and generation.
fn mixed_with_static(harness: &mut Harness) -> (String, i32) {
    let (old, generation) = one_classic(harness);
    harness
        .consumer_heartbeat(ConsumerHeartbeatRequest {
            instance: Some("i".into()),
            ..join_heartbeat("new")
        })
        .unwrap();
    rebalancing(harness.heartbeat(&old, generation));
    let join = harness.join(classic(&old, &[]));
    let generation = harness.joined(join).generation;
    assert_eq!(sync(harness, &old, generation).unwrap().len(), 2);
    (old, generation)
}

fn static_join(topics: &[&str]) -> JoinRequest {
    let has_nothing = [0; 4];
    let metadata = [&subscription(topics)[..], &has_nothing].concat().into();
    let protocols = vec![Protocol {
        name: "range".into(),
        metadata,
    }];
    JoinRequest {
        instance: Some("i".into()),
        protocols,
        supports_skipping_assignment: true,
        ..classic("", &[])
    }
}

#[test]
fn static_downgrade_needs_no_rebalance() {
    for leaves in [false, true] {
        let mut harness = harness_with(Migration::Bidirectional);
        let (old, generation) = mixed_with_static(&mut harness);
        let instance = Some("i".to_owned());
        harness
            .consumer_heartbeat(ConsumerHeartbeatRequest {
                instance: instance.clone(),
                ..unchanged("new", generation)
            })
            .unwrap();
        if leaves {
            harness
                .consumer_heartbeat(ConsumerHeartbeatRequest {
                    instance: instance.clone(),
                    ..unchanged("new", -2)
                })
                .unwrap();
        }
        let join = harness.join(static_join(&["t"]));
        let joined = harness.joined(join);
        assert_eq!(
            (group_type(&harness), joined.generation),
            (GroupType::Classic, generation)
        );
        assert_eq!(
            (&joined.leader, joined.skip_assignment),
            (&joined.member, true),
            "it looks for new partitions"
        );
        assert_eq!(
            harness.heartbeat(&old, generation),
            Ok(()),
            "it has what it had"
        );
        let had = sync(&mut harness, &old, generation).unwrap();
        let has = harness.sync_with(SyncRequest {
            group: GROUP.into(),
            member: joined.member,
            instance,
            generation,
            protocol_type: None,
            protocol: None,
            assignments: Vec::new(),
        });
        let has = read(&harness.synced(has).unwrap().assignment);
        assert_eq!((had.len(), has.len(), had.is_disjoint(&has)), (2, 2, true));
        harness.reload();
        assert_eq!(harness.shard.describe(GROUP).unwrap().members.len(), 2);
    }
}

#[test]
fn a_rejected_join_does_not_downgrade_a_full_group() {
    let consumer = ConsumerConfig {
        members_max: 2,
        ..ConsumerConfig::default()
    };
    let mut harness = Harness::new(Config {
        consumer,
        ..Config::default()
    });
    mixed_with_static(&mut harness);
    let join = harness.join(static_join(&["t"]));
    assert_eq!(
        harness.join_error(join).error,
        Error::GroupMaxSizeReached {
            group: GROUP.into(),
            max: 2
        }
    );
    assert_eq!(group_type(&harness), GroupType::Consumer);
}

#[test]
fn downgrade_rebalances_if_changed_or_unreconciled() {
    for has_other_topics in [false, true] {
        let mut harness = harness_with(Migration::Bidirectional);
        harness.test_cluster.create_topic("other", 1);
        let (old, generation) = if has_other_topics {
            mixed_with_static(&mut harness)
        } else {
            let (old, generation) = one_classic(&mut harness);
            harness
                .consumer_heartbeat(ConsumerHeartbeatRequest {
                    instance: Some("i".into()),
                    ..join_heartbeat("new")
                })
                .unwrap();
            (old, generation)
        };
        let join = harness.join(static_join(if has_other_topics {
            &["other"]
        } else {
            &["t"]
        }));
        assert_eq!(group_type(&harness), GroupType::Classic);
        assert!(
            harness.heartbeat(&old, generation).is_err(),
            "it is to join again"
        );
        let response = harness.joined(join);
        assert_eq!((response.generation, response.leader.as_str()), (0, ""));
        assert!(
            matches!(
                harness.heartbeat(&response.member, 0),
                Err(Error::IllegalGeneration { .. })
            ),
            "and so is this one"
        );
        let back = harness.join(JoinRequest {
            member: response.member,
            ..static_join(&["t"])
        });
        let other = harness.join(classic(&old, &[]));
        assert_eq!(
            harness.joined(back).generation,
            harness.joined(other).generation
        );
    }
}
