//! Members of share groups (KIP-932): joining, assignment, leaving, fencing, and the initialization of partition state.

use crate::harness::{GROUP, Harness, commit_of, join_of};
use millstream_group::{
    AlterShares, Config, ConsumerHeartbeatRequest, Error, GroupOverrides, GroupState, GroupType, HeartbeatResponse,
    ListFilter, Partitions, PersisterRequest, PersisterResponse, Reply, ShareConfig, ShareHeartbeatRequest, ShareStart,
    WriteError,
};
use millstream_types::TopicId;
use std::collections::BTreeMap;

const UNDECIDED: i64 = -1;

fn harness() -> Harness {
    Harness::new(Config::default())
}

fn joins(member: &str, topics: &[&str]) -> ShareHeartbeatRequest {
    ShareHeartbeatRequest {
        group: GROUP.into(),
        member: member.into(),
        topics: Some(topics.iter().map(|name| (*name).to_owned()).collect()),
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        ..ShareHeartbeatRequest::default()
    }
}

fn still(member: &str, epoch: i32) -> ShareHeartbeatRequest {
    ShareHeartbeatRequest { epoch, topics: None, ..joins(member, &[]) }
}

fn beat(harness: &mut Harness, request: ShareHeartbeatRequest) -> Result<HeartbeatResponse, Error> {
    let waiter = harness.share_beat_later(request);
    harness.beaten(waiter)
}

fn of(topic: TopicId, partitions: &[i32]) -> Partitions {
    Partitions::from([(topic, partitions.iter().copied().collect())])
}

/// Creates a group whose member `a` reads both partitions of a topic.
fn group(harness: &mut Harness) -> TopicId {
    let topic = harness.test_cluster.make("t", 2);
    let waiter = harness.share_beat_later(joins("a", &["t"]));
    harness.share_work(false);
    assert_eq!(harness.beaten(waiter).unwrap().assignment, Some(of(topic, &[0, 1])));
    topic
}

fn altered(harness: &mut Harness, partition: i32, start: i64) -> millstream_types::Waiter {
    let waiter = harness.next_waiter();
    let request = AlterShares { group: GROUP.into(), topics: vec![("t".into(), vec![(partition, start)])] };
    let effects = harness.shard.alter_shares(request, waiter, harness.now());
    harness.absorb(effects);
    waiter
}

fn deleted(harness: &mut Harness, topics: Option<&[&str]>) -> millstream_types::Waiter {
    let waiter = harness.next_waiter();
    let topics = topics.map(|topics| topics.iter().map(|name| (*name).to_owned()).collect());
    let effects = harness.shard.delete_shares(GROUP, topics, waiter, harness.now());
    harness.absorb(effects);
    waiter
}

#[test]
fn the_first_member_has_everything_once_it_has_a_state() {
    let mut harness = harness();
    let topic = harness.test_cluster.make("t", 2);
    let waiter = harness.share_beat_later(joins("a", &["t"]));
    assert!(harness.is_waiting(waiter), "nothing can be assigned before");
    let starts = [0, 1].map(|partition| ShareStart { topic, partition, start: UNDECIDED }).to_vec();
    let expected = PersisterRequest::Initialize { group: GROUP.into(), state_epoch: 2, starts };
    assert_eq!(harness.share_work(false), expected);
    let beaten = harness.beaten(waiter).unwrap();
    assert_eq!((beaten.epoch, beaten.interval_ms, beaten.assignment), (3, 5_000, Some(of(topic, &[0, 1]))));
    assert_eq!(beat(&mut harness, still("a", 3)).unwrap().assignment, None, "what has not changed is not told again");
    assert_eq!(harness.shard.shared_partitions(GROUP), of(topic, &[0, 1]));
}

#[test]
fn members_share_partitions_and_get_what_others_leave() {
    let mut harness = harness();
    let topic = group(&mut harness);
    let second = beat(&mut harness, joins("b", &["t"])).unwrap();
    assert_eq!(second.assignment.unwrap()[&topic].len(), 1);
    let gave = beat(&mut harness, still("a", 3)).unwrap();
    assert_eq!(gave.assignment.unwrap()[&topic].len(), 1, "who had all gives some");
    let third = beat(&mut harness, joins("c", &["t"])).unwrap();
    assert_eq!(third.assignment.unwrap()[&topic].len(), 1, "with more members than partitions some share one");
    let left = beat(&mut harness, still("b", -1)).unwrap();
    assert_eq!((left.epoch, left.assignment), (-1, None));
    beat(&mut harness, still("c", -1)).unwrap();
    assert_eq!(beat(&mut harness, still("a", gave.epoch)).unwrap().assignment, Some(of(topic, &[0, 1])));
    assert_eq!(
        beat(&mut harness, still("b", 2)).unwrap_err(),
        Error::UnknownMemberId { group: GROUP.into(), member: "b".into() }
    );
}

#[test]
fn an_epoch_that_is_not_the_members_is_fenced_but_for_the_one_before() {
    let mut harness = harness();
    let topic = group(&mut harness);
    assert_eq!(beat(&mut harness, still("a", 2)).unwrap().epoch, 3, "the answer with 3 may have been lost");
    assert_eq!(beat(&mut harness, still("a", 4)).unwrap_err(), Error::FencedMemberEpoch { sent: 4, current: 3 });
    assert_eq!(
        beat(&mut harness, joins("a", &["t"])).unwrap().assignment,
        Some(of(topic, &[0, 1])),
        "a rejoin gets a full response"
    );
}

#[test]
fn what_a_late_heartbeat_was_told_its_member_is_told_too() {
    let mut harness = harness();
    let topic = group(&mut harness);
    beat(&mut harness, joins("b", &["t"])).unwrap();
    let late = beat(&mut harness, still("a", 3)).unwrap();
    assert_eq!(late.assignment.unwrap()[&topic].len(), 1, "a heartbeat that nobody waits for any more");
    let told = beat(&mut harness, still("a", 3)).unwrap();
    assert_eq!((told.epoch, told.assignment.unwrap()[&topic].len()), (4, 1));
}

#[test]
fn a_silent_member_is_removed_and_the_group_stays() {
    let mut harness = harness();
    group(&mut harness);
    harness.advance(44_999);
    assert_eq!(harness.shard.describe_share(GROUP).unwrap().members.len(), 1);
    harness.advance(1);
    let described = harness.shard.describe_share(GROUP).unwrap();
    assert_eq!((described.state, described.epoch, described.members.len()), (GroupState::Empty, 4, 0));
    harness.advance(100 * 24 * 3_600_000);
    assert!(harness.shard.describe_share(GROUP).is_ok(), "share offsets do not expire");
}

#[test]
fn a_restart_loses_nothing() {
    let mut harness = harness();
    let topic = group(&mut harness);
    harness.reload();
    assert_eq!(beat(&mut harness, still("a", 3)).unwrap().epoch, 3);
    assert_eq!(harness.shard.shared_partitions(GROUP), of(topic, &[0, 1]));
    let listed = harness.shard.list(&ListFilter { types: vec!["share".into()], ..ListFilter::default() });
    assert_eq!(
        (listed[0].group_type, listed[0].protocol_type.as_str(), listed[0].state),
        (GroupType::Share, "share", GroupState::Stable)
    );
}

#[test]
fn a_state_that_was_being_made_at_a_crash_is_made_again() {
    let mut harness = harness();
    let topic = harness.test_cluster.make("t", 1);
    harness.share_beat_later(joins("a", &["t"]));
    harness.reload();
    let waiter = harness.share_beat_later(joins("a", &["t"]));
    harness.share_work(false);
    assert_eq!(harness.beaten(waiter).unwrap().assignment, Some(of(topic, &[0])));
}

#[test]
fn a_state_that_could_not_be_made_is_tried_again_with_a_later_heartbeat() {
    let mut harness = harness();
    let topic = harness.test_cluster.make("t", 1);
    let waiter = harness.share_beat_later(joins("a", &["t"]));
    harness.share_work(true);
    assert_eq!(harness.beaten(waiter).unwrap().assignment, Some(Partitions::new()));
    let told = beat(&mut harness, still("a", 2)).unwrap();
    assert_eq!(told.assignment, None, "who says nothing new does not wait");
    harness.share_work(false);
    assert_eq!(beat(&mut harness, still("a", 2)).unwrap().assignment, Some(of(topic, &[0])));
}

#[test]
fn new_partitions_and_new_topics_are_assigned_once_they_have_a_state() {
    let mut harness = harness();
    let topic = group(&mut harness);
    harness.test_cluster.grow("t", 3);
    assert_eq!(beat(&mut harness, still("a", 3)).unwrap().assignment, None);
    assert!(matches!(harness.share_work(false), PersisterRequest::Initialize { starts, .. } if starts.len() == 1));
    assert_eq!(beat(&mut harness, still("a", 4)).unwrap().assignment, Some(of(topic, &[0, 1, 2])));
}

#[test]
fn what_could_not_be_written_is_undone_and_the_group_forgotten() {
    let mut harness = harness();
    harness.test_cluster.make("t", 1);
    harness.writes_at_once = false;
    let waiter = harness.share_beat_later(joins("a", &["t"]));
    harness.settle(Err(WriteError::NotAvailable));
    assert_eq!(harness.beaten(waiter).unwrap_err(), Error::CoordinatorNotAvailable { group: GROUP.into() });
    assert!(harness.shares.is_empty(), "nothing is asked for what is not");
    assert_eq!(harness.shard.group_count(), 0);
}

#[test]
fn requests_that_contradict_themselves_are_refused() {
    let mut harness = harness();
    let refused = |harness: &mut Harness, request| match beat(harness, request).unwrap_err() {
        Error::InvalidRequest { why, .. } => why,
        other => panic!("{other}"),
    };
    assert_eq!(refused(&mut harness, joins("", &["t"])), "the member id is empty");
    assert_eq!(refused(&mut harness, joins("a", &[])), "a joining member must subscribe to topics");
    assert_eq!(refused(&mut harness, still("a", -2)), "the member epoch is below -1");
    let racked = ShareHeartbeatRequest { rack: Some(String::new()), ..joins("a", &["t"]) };
    assert_eq!(refused(&mut harness, racked), "the rack is empty: omit it or set a value");
    assert_eq!(beat(&mut harness, still("a", 2)).unwrap_err(), Error::GroupIdNotFound { group: GROUP.into() });
    assert_eq!(harness.shard.group_count(), 0, "nothing is left of them");
}

#[test]
fn who_comes_soon_after_an_assignment_waits_for_the_next_one() {
    let mut harness = harness();
    let topic = group(&mut harness);
    harness
        .test_cluster
        .set_times(GROUP, GroupOverrides { share_assignment_interval_ms: Some(1_000), ..GroupOverrides::default() });
    let early = beat(&mut harness, joins("b", &["t"])).unwrap();
    assert_eq!((early.epoch, early.assignment), (3, Some(Partitions::new())));
    assert_eq!(harness.shard.describe_share(GROUP).unwrap().epoch, 4);
    harness.advance(1_000);
    let told = beat(&mut harness, still("b", 3)).unwrap();
    assert_eq!((told.epoch, told.assignment.unwrap()[&topic].len()), (4, 1));
}

#[test]
fn a_full_group_takes_nobody_in() {
    let share = ShareConfig { members_max: 1, ..ShareConfig::default() };
    let mut harness = Harness::new(Config { share, ..Config::default() });
    group(&mut harness);
    assert_eq!(
        beat(&mut harness, joins("b", &["t"])).unwrap_err(),
        Error::GroupMaxSizeReached { group: GROUP.into(), max: 1 }
    );
}

#[test]
fn a_group_of_one_kind_is_none_of_another() {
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
    let other = |wanted| Error::OtherProtocol { group: GROUP.into(), wanted };
    assert_eq!(harness.beat(consumer.clone()).unwrap_err(), other("consumer"));
    assert_eq!(harness.shard.describe(GROUP).unwrap_err(), other("classic"));
    assert_eq!(harness.shard.describe_consumer(GROUP).unwrap_err(), other("consumer"));
    let join = harness.join(join_of(""));
    assert!(matches!(harness.join_error(join).error, Error::InconsistentGroupProtocol { .. }));
    let commit = harness.commit(commit_of("t", 1));
    assert_eq!(harness.offsets(commit).unwrap_err(), other("consumer"));
    let unknown = Error::UnknownMemberId { group: GROUP.into(), member: "a".into() };
    assert_eq!(harness.heartbeat("a", 2).unwrap_err(), unknown);
    assert_eq!(harness.leave(&[("a", None)]).unwrap_err(), unknown);

    let mut harness = self::harness();
    harness.test_cluster.make("t", 1);
    harness.beat(consumer).unwrap();
    assert_eq!(beat(&mut harness, joins("a", &["t"])).unwrap_err(), other("share"));
    assert_eq!(harness.shard.describe_share(GROUP).unwrap_err(), other("share"));
}

#[test]
fn offsets_are_set_and_deleted_without_members_only() {
    let mut harness = harness();
    let topic = group(&mut harness);
    let busy = Error::NonEmptyGroup { group: GROUP.into(), state: GroupState::Stable };
    let refused = altered(&mut harness, 0, 5);
    assert_eq!(harness.replies[&refused], Reply::SharesAltered(Err(busy.clone())));
    let refused = deleted(&mut harness, Some(&["t"]));
    assert_eq!(harness.replies[&refused], Reply::SharesDeleted(Err(busy)));
    beat(&mut harness, still("a", -1)).unwrap();

    let done = altered(&mut harness, 1, 5);
    let starts = vec![ShareStart { topic, partition: 1, start: 5 }];
    assert_eq!(harness.share_work(false), PersisterRequest::Initialize { group: GROUP.into(), state_epoch: 4, starts });
    let Reply::SharesAltered(Ok(topics)) = &harness.replies[&done] else { panic!("it is done") };
    assert!(topics[0].partitions[0].result.is_ok());
    let unknown = altered(&mut harness, 2, 5);
    let Reply::SharesAltered(Ok(topics)) = &harness.replies[&unknown] else { panic!("it is answered") };
    assert!(matches!(topics[0].partitions[0].result, Err(Error::UnknownShareOffset { .. })));

    let done = deleted(&mut harness, Some(&["t", "u"]));
    assert_eq!(harness.shard.shared_partitions(GROUP), Partitions::new());
    assert_eq!(
        harness.share_work(false),
        PersisterRequest::Delete { group: GROUP.into(), partitions: of(topic, &[0, 1]) }
    );
    let Reply::SharesDeleted(Ok(topics)) = &harness.replies[&done] else { panic!("it is done") };
    assert_eq!(topics.iter().map(|topic| topic.result.is_ok()).collect::<Vec<_>>(), [true, false]);
    let nothing = deleted(&mut harness, Some(&["t"]));
    let Reply::SharesDeleted(Ok(topics)) = &harness.replies[&nothing] else { panic!("it is answered") };
    assert!(matches!(topics[0].result, Err(Error::UnknownShareOffset { .. })));
}

#[test]
fn a_start_that_the_share_coordinator_refuses_is_told_with_its_reason() {
    let mut harness = harness();
    harness.test_cluster.make("t", 1);
    let waiter = altered(&mut harness, 0, 5);
    // The partition had a state before the group was created.
    let fenced = Error::FencedStateEpoch { sent: 1, current: 2 };
    harness.share_work_refused(Some(fenced.clone()));
    let Reply::SharesAltered(Ok(topics)) = &harness.replies[&waiter] else { panic!("it is answered") };
    assert_eq!(topics[0].partitions[0].result, Err(fenced));
    assert_eq!(harness.shard.shared_partitions(GROUP), Partitions::new());
}

#[test]
fn starts_that_are_set_together_are_known_only_where_none_is_refused() {
    let mut harness = harness();
    let (first, second) = (harness.test_cluster.make("t", 1), harness.test_cluster.make("u", 1));
    let set = |harness: &mut Harness, names: &[&str], refused: Option<Error>| {
        let waiter = harness.next_waiter();
        let topics = names.iter().map(|name| ((*name).to_owned(), vec![(0, 5)])).collect();
        let effects = harness.shard.alter_shares(AlterShares { group: GROUP.into(), topics }, waiter, harness.now());
        harness.absorb(effects);
        let failed = refused.map(|error| (first, BTreeMap::from([(0, error)])));
        let worked = PersisterResponse { done: of(second, &[0]), failed: failed.into_iter().collect() };
        let effects = harness.shard.persister_completed(&GROUP.into(), worked, harness.now());
        harness.absorb(effects);
        let Reply::SharesAltered(Ok(topics)) = &harness.replies[&waiter] else { panic!("it is answered") };
        topics.iter().map(|topic| topic.partitions[0].result.clone()).collect::<Vec<_>>()
    };
    let fenced = Error::FencedStateEpoch { sent: 1, current: 2 };
    assert_eq!(set(&mut harness, &["t", "u"], Some(fenced.clone())), [Err(fenced.clone()), Ok(())]);
    assert_eq!(harness.shard.shared_partitions(GROUP), Partitions::new());
    assert_eq!(set(&mut harness, &["u"], None), [Ok(())]);
    assert_eq!(set(&mut harness, &["t", "u"], Some(fenced.clone())), [Err(fenced), Ok(())]);
    assert_eq!(harness.shard.shared_partitions(GROUP), of(second, &[0]), "it was known before");
}

#[test]
fn a_group_is_deleted_after_its_states() {
    let mut harness = harness();
    let topic = group(&mut harness);
    beat(&mut harness, still("a", -1)).unwrap();
    let states = deleted(&mut harness, None);
    assert_eq!(
        harness.delete_one(),
        Err(Error::CoordinatorNotAvailable { group: GROUP.into() }),
        "a state may be left"
    );
    assert_eq!(
        harness.share_work(false),
        PersisterRequest::Delete { group: GROUP.into(), partitions: of(topic, &[0, 1]) }
    );
    assert_eq!(harness.replies[&states], Reply::SharesDeleted(Ok(Vec::new())));
    assert_eq!(harness.delete_one(), Ok(()));
    assert_eq!(harness.shard.group_count(), 0);
    harness.reload();
    assert_eq!(harness.shard.group_count(), 0, "every record has its tombstone");
}

#[test]
fn what_a_deleted_topic_had_is_forgotten() {
    let mut harness = harness();
    let topic = group(&mut harness);
    let again = harness.test_cluster.make("t", 1);
    harness.topics_deleted(&["t"]);
    assert_eq!(
        harness.shares.pop(),
        Some(PersisterRequest::Forget { group: GROUP.into(), partitions: of(topic, &[0, 1]) })
    );
    assert_eq!(harness.shard.shared_partitions(GROUP), Partitions::new());
    beat(&mut harness, still("a", 3)).unwrap();
    harness.share_work(false);
    let epoch = harness.shard.describe_share(GROUP).unwrap().members[0].epoch;
    assert_eq!(beat(&mut harness, still("a", epoch)).unwrap().assignment, Some(of(again, &[0])));
}
