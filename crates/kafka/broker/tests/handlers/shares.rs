//! Tests of the data path of share groups (KIP-932): acquisition, locks, delivery counts and
//! recovery.

#[path = "shares/dead_letter_queue.rs"]
mod dead_letter_queue;

use crate::node::{Node, batch, fill};
use crate::share_client::{
    ACCEPT, GROUP, Member, RELEASE, acquired_records, delivery_counts, key, share_node,
};
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use kafka_protocol::messages::read_share_group_state_request::{
    PartitionData as ReadPartition, ReadStateData,
};
use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition as ShareFetchPartition, FetchTopic as ShareFetchTopic,
};
use kafka_protocol::messages::{
    DeleteShareGroupStateRequest, ReadShareGroupStateRequest, ShareFetchResponse,
    delete_share_group_state_request,
};
use kafka_protocol::protocol::StrBytes;
use millstream_group::share::ShareKey;
use millstream_protocol::ResponseError as E;
use millstream_record::{BatchBuilder, Codec, split};
use millstream_runtime::SimDisk;
use millstream_telemetry::catalogue::SHARE_PARTITIONS;
use millstream_types::internal_topics::SHARE_STATE_TOPIC;
use millstream_types::{ProducerEpoch, ProducerId, TopicId};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const LOCK: Duration = Duration::from_secs(30);

/// Released records return at once, as in Kafka.
const NO_BACKOFF: &[(&str, &str)] = &[("group.share.retry.backoff.ms", "0")];

async fn node() -> Node {
    share_node(&Arc::new(SimDisk::new()), NO_BACKOFF, &[]).await
}

#[tokio::test(start_paused = true)]
async fn a_record_is_acquired_by_one_member_until_acknowledged() {
    let node = node().await;
    node.produce("t", batch(&["a", "b", "c"])).await;
    let mut one = Member::new("one", 1);
    let mut other = Member::new("other", 2);
    let taken = one.take(&node).await;
    assert_eq!(delivery_counts(&taken), [(0, 1), (1, 1), (2, 1)]);
    assert_eq!(taken[2].2, "c");
    assert_eq!(other.take(&node).await, [], "they are taken");
    assert_eq!(
        other.acknowledge(&node, 0, 0, &[ACCEPT]).await,
        E::InvalidRecordState.code()
    );
    assert_eq!(
        one.acknowledge(&node, 0, 2, &[ACCEPT, RELEASE, ACCEPT])
            .await,
        0
    );
    assert_eq!(
        delivery_counts(&other.take(&node).await),
        [(1, 2)],
        "it was released"
    );
    assert_eq!(
        one.acknowledge(&node, 1, 1, &[ACCEPT]).await,
        E::InvalidRecordState.code()
    );
    assert_eq!(other.acknowledge(&node, 1, 1, &[ACCEPT]).await, 0);
    assert_eq!(
        node.coordinator
            .share_summary(&key(&node))
            .unwrap()
            .state_epoch,
        1
    );
    assert_eq!(one.take(&node).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_fetch_without_a_share_coordinator_can_be_retried() {
    let node = node().await;
    node.produce("t", batch(&["a"])).await;
    let image = node.quorum.image();
    let states = image
        .topic(TopicId(node.topic_id(SHARE_STATE_TOPIC)))
        .unwrap();
    for (index, _) in states.partitions() {
        node.coordinator.share_resigned(index);
    }
    let mut member = Member::new("one", 1);
    let request = member.request(&node, 0);
    let response = member.ask(&node, &request).await;
    assert_eq!(
        response.responses[0].partitions[0].error_code,
        E::ReplicaNotAvailable.code()
    );
    for (index, _) in states.partitions() {
        let log = node.partitions.named(SHARE_STATE_TOPIC, index).unwrap();
        node.coordinator
            .share_elected(index, Arc::new(log.unwrap()));
    }
    assert_eq!(delivery_counts(&member.take(&node).await), [(0, 1)]);
}

#[tokio::test(start_paused = true)]
async fn two_members_share_one_partition() {
    let node = node().await;
    for value in ["a", "b", "c", "d"] {
        node.produce("t", batch(&[value])).await;
    }
    let mut one = Member::new("one", 1);
    let mut other = Member::new("other", 2);
    let few = one.request(&node, 0).with_max_records(2);
    assert_eq!(
        delivery_counts(&acquired_records(&one.ask(&node, &few).await)),
        [(0, 1), (1, 1)]
    );
    assert_eq!(delivery_counts(&other.take(&node).await), [(2, 1), (3, 1)]);
}

#[tokio::test(start_paused = true)]
async fn fetch_of_zero_records_returns_no_partitions() {
    let node = node().await;
    node.produce("t", batch(&["a"])).await;
    let mut one = Member::new("one", 1);
    for request in [
        one.request(&node, 0).with_max_records(0),
        one.request(&node, 0).with_max_bytes(0),
    ] {
        assert_eq!(one.ask(&node, &request).await.responses, []);
    }
    assert_eq!(delivery_counts(&one.take(&node).await), [(0, 1)]);
}

#[tokio::test(start_paused = true)]
async fn unknown_partition_is_always_reported() {
    let node = node().await;
    node.produce("t", batch(&["a"])).await;
    let mut one = Member::new("one", 1);
    let missing = E::UnknownTopicOrPartition.code();
    let of = fetch_partition;
    let topic = |partitions| {
        vec![
            ShareFetchTopic::default()
                .with_topic_id(node.topic_id("t"))
                .with_partitions(partitions),
        ]
    };
    let nothing = one
        .request(&node, 0)
        .with_max_records(0)
        .with_topics(topic(vec![of(0, &[]), of(7, &[])]));
    assert_eq!(
        partition_codes(&one.ask(&node, &nothing).await),
        [(7, missing, 0)].into()
    );
    let takes = one.request(&node, 0);
    assert_eq!(
        partition_codes(&one.ask(&node, &takes).await),
        [(0, 0, 0), (7, missing, 0)].into()
    );
    // If the request acknowledges a record of an existing partition, the response contains every
    // listed partition.
    let with_ack = one
        .request(&node, 0)
        .with_topics(topic(vec![of(0, &[ACCEPT]), of(7, &[])]));
    assert_eq!(
        partition_codes(&one.ask(&node, &with_ack).await),
        [(0, 0, 0), (7, missing, missing)].into()
    );
    let ack_for_unknown = one
        .request(&node, 0)
        .with_topics(topic(vec![of(0, &[]), of(7, &[ACCEPT])]));
    assert_eq!(
        partition_codes(&one.ask(&node, &ack_for_unknown).await),
        [(7, missing, missing)].into(),
        "nothing is said of a record that is there"
    );
    // The response also contains a partition that the same request adds to the session.
    node.topic("u", 1, &[]).await;
    let new = ShareKey {
        topic: TopicId(node.topic_id("u")),
        ..key(&node)
    };
    node.coordinator.initialize_share(&new, 1, 0).await.unwrap();
    let mut adds = topic(vec![of(7, &[RELEASE])]);
    adds.push(
        ShareFetchTopic::default()
            .with_topic_id(new.topic.0)
            .with_partitions(vec![of(0, &[])]),
    );
    let adds = one.request(&node, 0).with_topics(adds);
    assert_eq!(
        partition_codes(&one.ask(&node, &adds).await),
        [(0, 0, 0), (7, missing, missing)].into()
    );
}

/// Returns the index, error code and acknowledgement error code of each partition.
fn partition_codes(response: &ShareFetchResponse) -> BTreeSet<(i32, i16, i16)> {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    assert!(
        partitions.clone().all(|one| one.records.is_some()),
        "they may be none, and are there"
    );
    partitions
        .map(|one| {
            (
                one.partition_index,
                one.error_code,
                one.acknowledge_error_code,
            )
        })
        .collect()
}

fn fetch_partition(index: i32, acks: &[i8]) -> ShareFetchPartition {
    let acks = acks
        .iter()
        .map(|kind| AcknowledgementBatch::default().with_acknowledge_types(vec![*kind]));
    ShareFetchPartition::default()
        .with_partition_index(index)
        .with_acknowledgement_batches(acks.collect())
}

#[tokio::test(start_paused = true)]
async fn satisfied_fetch_omits_unopened_partitions() {
    let node = node().await;
    for value in ["a", "b"] {
        node.produce("t", batch(&[value])).await;
    }
    // The group has no state for this partition, so it cannot be opened.
    node.topic("u", 1, &[]).await;
    let mut opens = Member::new("opens", 1);
    let mut one = Member::new("one", 2);
    let first = opens.request(&node, 0).with_max_records(1);
    assert_eq!(
        delivery_counts(&acquired_records(&opens.ask(&node, &first).await)),
        [(0, 1)]
    );
    let mut ask = async |min_bytes: i32| {
        one.epoch = 0;
        let mut request = one.request(&node, 0).with_min_bytes(min_bytes);
        let partitions = vec![ShareFetchPartition::default().with_partition_index(0)];
        let closed = ShareFetchTopic::default()
            .with_topic_id(node.topic_id("u"))
            .with_partitions(partitions);
        request.topics.insert(0, closed);
        let response = one.ask(&node, &request).await;
        let reported = response.responses.iter().map(|topic| {
            let partition = &topic.partitions[0];
            (
                topic.topic_id == node.topic_id("u"),
                partition.error_code,
                partition.acquired_records.len(),
            )
        });
        reported.collect::<BTreeSet<_>>()
    };
    assert_eq!(ask(1).await, [(false, 0, 1)].into());
    assert_eq!(
        ask(1).await,
        [(false, 0, 0), (true, E::UnknownServerError.code(), 0)].into(),
        "there is nothing more"
    );
    assert_eq!(ask(0).await, [(false, 0, 0)].into(), "nothing is enough");
}

#[tokio::test(start_paused = true)]
async fn expired_lock_redelivers_the_record() {
    let node = node().await;
    node.produce("t", batch(&["a"])).await;
    let mut slow = Member::new("slow", 1);
    let mut other = Member::new("other", 2);
    assert_eq!(delivery_counts(&slow.take(&node).await), [(0, 1)]);
    let begun = node.runtime.clock.elapsed();
    assert_eq!(
        delivery_counts(&other.take_within(&node, 60_000).await),
        [(0, 2)],
        "woken by the end of the lock"
    );
    let waited = node.runtime.clock.elapsed() - begun;
    assert!(
        waited >= LOCK && waited < LOCK + Duration::from_secs(1),
        "{waited:?}"
    );
    assert_eq!(
        slow.acknowledge(&node, 0, 0, &[ACCEPT]).await,
        E::InvalidRecordState.code(),
        "too late"
    );
}

#[tokio::test(start_paused = true)]
async fn closing_a_session_releases_its_records() {
    let node = node().await;
    node.produce("t", batch(&["a", "b"])).await;
    let mut one = Member::new("one", 1);
    let mut two = Member::new("two", 2);
    let mut three = Member::new("three", 3);
    assert_eq!(one.take(&node).await.len(), 2);
    one.leave(&node).await;
    assert_eq!(
        delivery_counts(&two.take(&node).await),
        [(0, 2), (1, 2)],
        "as Kafka counts"
    );
    two.disconnect(&node);
    assert_eq!(
        delivery_counts(&three.take_within(&node, 1_000).await),
        [(0, 3), (1, 3)]
    );
    let gone = two.request(&node, 0);
    assert_eq!(
        two.ask(&node, &gone).await.error_code,
        E::ShareSessionNotFound.code()
    );
}

#[tokio::test(start_paused = true)]
async fn fetch_acknowledges_and_waits_for_records() {
    let node = node().await;
    node.produce("t", batch(&["a"])).await;
    let mut one = Member::new("one", 1);
    let mut other = Member::new("other", 2);
    assert_eq!(one.take(&node).await.len(), 1);
    let acknowledges = one.request(&node, 500);
    let acks = AcknowledgementBatch::default().with_acknowledge_types(vec![RELEASE]);
    let partition = kafka_protocol::messages::share_fetch_request::FetchPartition::default()
        .with_acknowledgement_batches(vec![acks]);
    let topic = kafka_protocol::messages::share_fetch_request::FetchTopic::default()
        .with_topic_id(node.topic_id("t"))
        .with_partitions(vec![partition]);
    let waits = other.request(&node, 5_000);
    let acknowledges = acknowledges.with_topics(vec![topic]);
    let (first, second) = tokio::join!(other.ask(&node, &waits), one.ask(&node, &acknowledges));
    let mut got = delivery_counts(&acquired_records(&first));
    got.extend(delivery_counts(&acquired_records(&second)));
    assert_eq!(got, [(0, 2)], "one of them has it again");
    let late = async {
        node.runtime.clock.sleep(Duration::from_secs(1)).await;
        node.produce("t", batch(&["b"])).await;
    };
    let waits = other.request(&node, 5_000);
    let ((), response) = tokio::join!(late, other.ask(&node, &waits));
    assert_eq!(delivery_counts(&acquired_records(&response)), [(1, 1)]);
    let begun = node.runtime.clock.elapsed();
    assert_eq!(other.take_within(&node, 700).await, []);
    assert_eq!(
        node.runtime.clock.elapsed() - begun,
        Duration::from_millis(700)
    );
}

#[tokio::test(start_paused = true)]
async fn idle_partition_is_closed_and_resumes() {
    let node = node().await;
    let open = |node: &Node| node.metrics.gauge(&SHARE_PARTITIONS, &[]).value();
    let mut one = Member::new("one", 1);
    let mut two = Member::new("two", 2);
    let mut three = Member::new("three", 3);
    let undecided = -1;
    node.coordinator
        .initialize_share(&key(&node), 2, undecided)
        .await
        .unwrap();
    assert_eq!(one.take(&node).await, []);
    one.leave(&node).await;
    node.runtime.clock.sleep(Duration::from_secs(1_000)).await;
    assert_eq!(open(&node), 1, "where it begins is not stored: it stays");
    node.produce("t", batch(&["a", "b", "c"])).await;
    assert_eq!(two.take(&node).await.len(), 3);
    assert_eq!(
        two.acknowledge(&node, 0, 2, &[ACCEPT, RELEASE, ACCEPT])
            .await,
        0
    );
    node.runtime.clock.sleep(Duration::from_secs(1_000)).await;
    assert_eq!(open(&node), 1, "a member has a session");
    two.disconnect(&node);
    node.runtime.clock.sleep(Duration::from_secs(100)).await;
    assert_eq!(open(&node), 0);
    assert_eq!(
        delivery_counts(&three.take(&node).await),
        [(1, 2)],
        "as if it had not been away"
    );
    node.runtime.clock.sleep(Duration::from_secs(1)).await;
    assert_eq!(open(&node), 1);
}

#[tokio::test(start_paused = true)]
async fn acknowledgements_survive_a_kill() {
    let disk = Arc::new(SimDisk::new());
    let node = share_node(&disk, NO_BACKOFF, &[]).await;
    node.produce("t", batch(&["a", "b", "c", "d"])).await;
    let mut one = Member::new("one", 1);
    assert_eq!(one.take(&node).await.len(), 4);
    assert_eq!(one.acknowledge(&node, 1, 2, &[ACCEPT, RELEASE]).await, 0);
    node.runtime.tasks.stop();
    drop(node);
    let disk = Arc::new(disk.after_power_cut(|_| 0));
    let node = Node::on(4, disk, NO_BACKOFF).await;
    let mut other = Member::new("other", 2);
    assert_eq!(
        delivery_counts(&other.take(&node).await),
        [(0, 1), (2, 2), (3, 1)]
    );
    assert_eq!(other.acknowledge(&node, 0, 0, &[ACCEPT]).await, 0);
    assert_eq!(
        node.coordinator.share_summary(&key(&node)).unwrap().start,
        0,
        "as it was when that was decided"
    );
    assert_eq!(other.acknowledge(&node, 2, 2, &[ACCEPT]).await, 0);
    assert_eq!(
        node.coordinator.share_summary(&key(&node)).unwrap().start,
        2
    );
}

#[tokio::test(start_paused = true)]
async fn delivery_attempts_are_limited() {
    let node = node().await;
    node.produce("t", batch(&["poison"])).await;
    let mut one = Member::new("one", 1);
    for count in 1..=5 {
        assert_eq!(delivery_counts(&one.take(&node).await), [(0, count)]);
        assert_eq!(one.acknowledge(&node, 0, 0, &[RELEASE]).await, 0);
    }
    assert_eq!(one.take(&node).await, []);
}

/// Sets options of the group.
async fn set(node: &Node, options: &[(&str, &str)]) {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let configs = options
        .iter()
        .map(|(name, value)| {
            AlterableConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)))
        })
        .collect();
    let group = AlterConfigsResource::default()
        .with_resource_type(32)
        .with_resource_name(text(GROUP))
        .with_configs(configs);
    let response = node
        .ask(
            1,
            &IncrementalAlterConfigsRequest::default().with_resources(vec![group]),
        )
        .await;
    assert_eq!(
        response.responses[0].error_code, 0,
        "{:?}",
        response.responses[0].error_message
    );
}

#[tokio::test(start_paused = true)]
async fn deleted_records_are_not_delivered() {
    let node = node().await;
    node.produce("t", batch(&["a", "b"])).await;
    node.produce("t", batch(&["c"])).await;
    let mut one = Member::new("one", 1);
    let few = one.request(&node, 0).with_max_records(1);
    assert_eq!(acquired_records(&one.ask(&node, &few).await).len(), 2);
    let handle = node
        .partitions
        .named("t", millstream_types::PartitionIndex(0))
        .unwrap()
        .unwrap();
    handle
        .delete_records(millstream_types::Offset(2))
        .await
        .unwrap();
    assert_eq!(delivery_counts(&one.take(&node).await), [(2, 1)]);
    assert_eq!(
        one.acknowledge(&node, 0, 1, &[ACCEPT]).await,
        0,
        "it is below the start"
    );
    assert_eq!(one.acknowledge(&node, 2, 2, &[ACCEPT]).await, 0);
}

#[tokio::test(start_paused = true)]
async fn read_committed_group_gets_only_committed_records() {
    let node = node().await;
    set(&node, &[("share.isolation.level", "read_committed")]).await;
    let transactional = |producer: i64, values: &[&str]| {
        fill(
            BatchBuilder::new(Codec::None)
                .producer(ProducerId(producer), ProducerEpoch(0), 0)
                .transactional(),
            values,
        )
    };
    let handle = node
        .partitions
        .named("t", millstream_types::PartitionIndex(0))
        .unwrap()
        .unwrap();
    let append = async |records: bytes::Bytes| {
        let batches = split(records).unwrap();
        let producer = batches[0].producer_id();
        let epoch = batches[0].producer_epoch();
        let request = millstream_txn::VerificationRequest {
            producer,
            epoch,
            first_sequence: 0,
            bumps: false,
        };
        let guard = handle.verify(&request).unwrap();
        let options =
            millstream_partition::AppendOptions::new(millstream_partition::Origin::Coordinator);
        let options = millstream_partition::AppendOptions { guard, ..options };
        handle.append(batches, options).await.unwrap();
    };
    let end = async |producer: i64, outcome: millstream_txn::Outcome| {
        let marker = millstream_txn::Marker {
            producer: ProducerId(producer),
            epoch: ProducerEpoch(0),
            outcome,
            coordinator_epoch: 0,
        };
        handle
            .end_transaction(&marker, millstream_txn::Version::Classic)
            .await
            .unwrap();
    };
    append(transactional(7, &["aborted"])).await;
    let mut one = Member::new("one", 1);
    assert_eq!(one.take(&node).await, [], "it is not decided");
    end(7, millstream_txn::Outcome::Abort).await;
    append(transactional(8, &["committed"])).await;
    end(8, millstream_txn::Outcome::Commit).await;
    node.produce("t", batch(&["plain"])).await;
    let taken = one.take(&node).await;
    assert_eq!(
        taken
            .iter()
            .map(|(_, _, value)| value.as_str())
            .collect::<Vec<_>>(),
        ["committed", "plain"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_member_without_a_name_or_session_is_refused() {
    let node = node().await;
    let mut one = Member::new("one", 1);
    let nameless = one.request(&node, 0).with_member_id(None);
    assert_eq!(
        one.ask(&node, &nameless).await.error_code,
        E::InvalidRequest.code()
    );
    let groupless = one.request(&node, 0).with_group_id(None);
    assert_eq!(
        one.ask(&node, &groupless).await.error_code,
        E::InvalidRequest.code()
    );
    let stranger = Member::new("stranger", 2);
    let response = node
        .ask_on(&stranger.connection, 1, &stranger.acknowledge_request(3))
        .await;
    assert_eq!(response.error_code, E::ShareSessionNotFound.code());
    let mut unknown = Member::new("unknown", 3);
    let request = unknown.request(&node, 0);
    let mut topics = request.topics.clone();
    topics[0].topic_id = uuid::Uuid::from_u128(9);
    let response = unknown.ask(&node, &request.with_topics(topics)).await;
    assert_eq!(
        response.responses[0].partitions[0].error_code,
        E::UnknownTopicId.code()
    );
}

#[tokio::test(start_paused = true)]
async fn share_state_errors_have_kafka_codes() {
    let node = node().await;
    node.produce("t", batch(&["a"])).await;
    Member::new("one", 1).take(&node).await;
    let ask = async |group: &'static str, topic, partitions: Vec<i32>| {
        let partition = |index: i32| {
            ReadPartition::default()
                .with_partition(index)
                .with_leader_epoch(0)
        };
        let topics = ReadStateData::default().with_topic_id(topic);
        let topics = topics.with_partitions(partitions.into_iter().map(partition).collect());
        let request =
            ReadShareGroupStateRequest::default().with_group_id(StrBytes::from_static_str(group));
        let response = node.ask(0, &request.with_topics(vec![topics])).await;
        let reported = response
            .results
            .into_iter()
            .flat_map(|result| result.partitions);
        reported
            .map(|partition| (partition.partition, partition.error_code))
            .collect::<Vec<_>>()
    };
    let known = node.topic_id("t");
    let none = uuid::Uuid::nil();
    let invalid = E::InvalidRequest.code();
    assert_eq!(
        ask(GROUP, known, vec![0, -1]).await,
        [(0, 0), (-1, invalid)]
    );
    assert_eq!(
        ask(GROUP, known, vec![7]).await,
        [(7, invalid)],
        "no state is told before no partition"
    );
    assert_eq!(ask("another", known, vec![0]).await, [(0, invalid)]);
    assert_eq!(ask(GROUP, none, vec![0]).await, [(0, invalid)]);
    assert_eq!(ask(GROUP, known, vec![]).await, []);
    let delete = |topic| {
        let partition = delete_share_group_state_request::PartitionData::default();
        let topics =
            delete_share_group_state_request::DeleteStateData::default().with_topic_id(topic);
        let request =
            DeleteShareGroupStateRequest::default().with_group_id(StrBytes::from_static_str(GROUP));
        request.with_topics(vec![topics.with_partitions(vec![partition])])
    };
    let gone = node
        .ask(0, &delete(none))
        .await
        .results
        .remove(0)
        .partitions
        .remove(0);
    assert_eq!(gone.error_code, E::UnknownTopicOrPartition.code());
    assert_eq!(
        node.ask(0, &delete(known))
            .await
            .results
            .remove(0)
            .partitions
            .remove(0)
            .error_code,
        0
    );
    assert_eq!(
        ask(GROUP, known, vec![0]).await,
        [(0, invalid)],
        "there is no state any more"
    );
}
