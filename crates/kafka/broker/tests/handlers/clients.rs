//! Tests of client quotas and client metrics.

use crate::configs::set;
use crate::fetching::{fetch, only};
use crate::node::{Node, batch, produce};
use bytes::Bytes;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, ApiVersionsRequest, BrokerId, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteTopicsRequest, DescribeClientQuotasRequest,
    GetTelemetrySubscriptionsRequest, ListGroupsRequest, OffsetCommitRequest, PushTelemetryRequest,
    TopicName, offset_commit_request,
};
use kafka_protocol::protocol::StrBytes;
use millstream_protocol::ResponseError;
use std::time::Duration;
use uuid::Uuid;

async fn set_quota(
    node: &Node,
    kind: &'static str,
    entity_name: Option<&'static str>,
    key: &'static str,
    value: f64,
) -> i16 {
    let entity = EntityData::default()
        .with_entity_type(kind.into())
        .with_entity_name(entity_name.map(StrBytes::from));
    let op = OpData::default().with_key(key.into()).with_value(value);
    let entry = EntryData::default()
        .with_entity(vec![entity])
        .with_ops(vec![op]);
    node.ask(
        1,
        &AlterClientQuotasRequest::default().with_entries(vec![entry]),
    )
    .await
    .entries[0]
        .error_code
}

async fn limit_client(node: &Node, client_id: &'static str, key: &'static str, value: f64) {
    let code = set_quota(node, "client-id", Some(client_id), key, value).await;
    assert_eq!(code, 0);
}

#[tokio::test(start_paused = true)]
async fn producer_above_its_quota_is_throttled() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    limit_client(&node, "test", "producer_byte_rate", 1_000.0).await;
    let big = "x".repeat(20_000);
    let answer = node
        .ask(9, &produce("t", 0, Some(batch(&[&big])), -1))
        .await;
    // A burst of 10 seconds is allowed. The next 10 KB cost about 10 seconds.
    let throttle = answer.throttle_time_ms;
    assert_eq!(
        answer.responses[0].partition_responses[0].error_code, 0,
        "the records are taken all the same"
    );
    assert!((10_000..12_000).contains(&throttle), "{throttle}");
    let begun = tokio::time::Instant::now();
    node.ask(4, &ListGroupsRequest::default()).await;
    assert!(
        begun.elapsed()
            >= Duration::from_millis(throttle.unsigned_abs().into()) - Duration::from_millis(5)
    );
    let begun = tokio::time::Instant::now();
    node.ask(4, &ListGroupsRequest::default()).await;
    assert!(
        begun.elapsed() < Duration::from_millis(100),
        "it waits once"
    );
}

#[tokio::test(start_paused = true)]
async fn lagging_consumer_is_limited_to_its_quota() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    for _ in 0..100 {
        node.produce("t", batch(&[&"x".repeat(1_000)])).await;
    }
    limit_client(&node, "test", "consumer_byte_rate", 1_000.0).await;
    let begun = tokio::time::Instant::now();
    let mut bytes = 0;
    for _ in 0..20 {
        let answer = node.ask(12, &fetch(&[(0, 0)])).await;
        assert!(
            answer.throttle_time_ms <= 30_000,
            "{}",
            answer.throttle_time_ms
        );
        bytes += only(&answer).records.as_ref().map_or(0, Bytes::len);
    }
    // The wait of the last request must be over too.
    node.ask(4, &ListGroupsRequest::default()).await;
    let rate = bytes as f64 / begun.elapsed().as_secs_f64();
    assert!((800.0..1_100.0).contains(&rate), "{rate} bytes a second");
}

#[tokio::test(start_paused = true)]
async fn other_client_ids_are_not_throttled() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    limit_client(&node, "other", "producer_byte_rate", 1.0).await;
    let answer = node.ask(9, &produce("t", 0, Some(batch(&["a"])), -1)).await;
    assert_eq!(answer.throttle_time_ms, 0);
}

async fn create(node: &Node, version: i16, name: &'static str, partitions: i32) -> (i16, i32) {
    let topic = CreatableTopic::default()
        .with_name(TopicName(name.into()))
        .with_num_partitions(partitions)
        .with_replication_factor(1);
    let answer = node
        .ask(
            version,
            &CreateTopicsRequest::default().with_topics(vec![topic]),
        )
        .await;
    (answer.topics[0].error_code, answer.throttle_time_ms)
}

#[tokio::test(start_paused = true)]
async fn partition_mutations_over_the_quota_are_throttled() {
    let throttled = ResponseError::ThrottlingQuotaExceeded.code();
    let near =
        |seconds: i32, exported: i32| (seconds * 1_000 - 200..=seconds * 1_000).contains(&exported);
    let node = Node::start().await;
    limit_client(&node, "test", "controller_mutation_rate", 1.0).await;
    // The bucket holds eleven tokens. A single request may exceed that.
    assert_eq!(create(&node, 7, "a", 20).await, (0, 0));
    let (code, wait) = create(&node, 7, "b", 1).await;
    assert!(code == throttled && near(9, wait), "{code} {wait}");
    // The connection's throttle time is over before this request runs.
    assert_eq!(create(&node, 7, "b", 5).await, (0, 0));
    let grow = CreatePartitionsTopic::default()
        .with_name(TopicName("b".into()))
        .with_count(6)
        .with_assignments(None);
    let answer = node
        .ask(
            3,
            &CreatePartitionsRequest::default().with_topics(vec![grow]),
        )
        .await;
    assert!(
        answer.results[0].error_code == throttled && near(5, answer.throttle_time_ms),
        "{answer:?}"
    );
    let a = DeleteTopicState::default().with_name(Some(TopicName("a".into())));
    let delete = DeleteTopicsRequest::default().with_topics(vec![a]);
    let answer = node.ask(6, &delete).await;
    assert_eq!(
        (answer.responses[0].error_code, answer.throttle_time_ms),
        (0, 0)
    );
    let answer = node.ask(6, &delete).await;
    assert_eq!(
        answer.responses[0].error_code,
        ResponseError::UnknownTopicOrPartition.code(),
        "what is not there is told"
    );
    let (code, wait) = create(&node, 7, "c", 1).await;
    assert!(code == throttled && near(20, wait), "{code} {wait}");
}

#[tokio::test(start_paused = true)]
async fn unplaceable_partitions_count_against_the_quota() {
    let node = Node::start().await;
    node.topic("a", 1, &[]).await;
    limit_client(&node, "test", "controller_mutation_rate", 1.0).await;
    let nowhere = CreatePartitionsAssignment::default().with_broker_ids(vec![BrokerId(9)]);
    let grow = CreatePartitionsTopic::default()
        .with_name(TopicName("a".into()))
        .with_count(13);
    let grow = grow.with_assignments(Some(vec![nowhere; 12]));
    let answer = node
        .ask(
            3,
            &CreatePartitionsRequest::default().with_topics(vec![grow]),
        )
        .await;
    assert_eq!(
        answer.results[0].error_code,
        ResponseError::InvalidReplicaAssignment.code()
    );
    assert_eq!(
        create(&node, 7, "b", 1).await.0,
        ResponseError::ThrottlingQuotaExceeded.code()
    );
}

#[tokio::test(start_paused = true)]
async fn old_client_over_the_mutation_quota_is_only_throttled() {
    let node = Node::start().await;
    limit_client(&node, "test", "controller_mutation_rate", 1.0).await;
    let (code, wait) = create(&node, 5, "a", 20).await;
    assert!(
        code == 0 && (8_800..=9_000).contains(&wait),
        "{code} {wait}"
    );
    let begun = tokio::time::Instant::now();
    let (code, wait) = create(&node, 5, "b", 2).await;
    assert!(begun.elapsed() >= Duration::from_millis(8_700));
    assert!(
        code == 0 && (1_800..=2_000).contains(&wait),
        "{code} {wait}"
    );
}

#[tokio::test(start_paused = true)]
async fn quotas_are_described_by_a_filter() {
    let node = Node::start().await;
    assert_eq!(
        set_quota(&node, "user", Some("u"), "consumer_byte_rate", 5.0).await,
        0
    );
    assert_eq!(
        set_quota(&node, "user", None, "request_percentage", 50.0).await,
        0
    );
    assert_eq!(
        set_quota(
            &node,
            "ip",
            Some("1.2.3.4"),
            "connection_creation_rate",
            7.0
        )
        .await,
        0
    );
    assert_eq!(
        set_quota(&node, "user", Some("u"), "nope", 5.0).await,
        ResponseError::InvalidRequest.code()
    );
    let found = async |kind: &'static str, how: i8, name: Option<&'static str>| {
        let component = ComponentData::default()
            .with_entity_type(kind.into())
            .with_match_type(how)
            .with_match(name.map(StrBytes::from));
        let request = DescribeClientQuotasRequest::default().with_components(vec![component]);
        let answer = node.ask(1, &request).await;
        let limits = answer
            .entries
            .iter()
            .flatten()
            .flat_map(|entry| &entry.values);
        (
            answer.error_code,
            limits.map(|limit| limit.value).collect::<Vec<_>>(),
        )
    };
    assert_eq!(found("user", 0, Some("u")).await, (0, vec![5.0]));
    assert_eq!(found("user", 1, None).await, (0, vec![50.0]));
    assert_eq!(found("user", 2, None).await, (0, vec![50.0, 5.0]));
    assert_eq!(found("client-id", 2, None).await, (0, vec![]));
    assert_eq!(found("ip", 2, None).await, (0, vec![7.0]));
    assert_eq!(
        found("nope", 2, None).await.0,
        ResponseError::UnsupportedVersion.code()
    );
    assert_eq!(
        found("user", 0, None).await.0,
        ResponseError::InvalidRequest.code()
    );
}

async fn subscribe(node: &Node, option: &'static str, value: &'static str) -> i16 {
    set(node, 16, "all", option, value).await
}

/// Returns a gauge `a.b` with value 2.5 as OpenTelemetry protobuf.
fn gauge_push() -> Bytes {
    let point = [&[0x21][..], &2.5_f64.to_le_bytes()].concat();
    let wrap = |number: u8, content: &[u8]| {
        [&[number << 3 | 2, content.len() as u8][..], content].concat()
    };
    let metric = [wrap(1, b"a.b"), wrap(5, &wrap(1, &point))].concat();
    wrap(1, &wrap(2, &wrap(2, &metric))).into()
}

#[tokio::test(start_paused = true)]
async fn telemetry_is_offered_once_a_subscription_exists() {
    let node = Node::start().await;
    let request = ApiVersionsRequest::default()
        .with_client_software_name("test".into())
        .with_client_software_version("1".into());
    let offered = async || {
        let answer = node.ask(3, &request).await;
        [71, 72].map(|key| answer.api_keys.iter().any(|api| api.api_key == key))
    };
    assert_eq!(offered().await, [false, false]);
    assert_eq!(subscribe(&node, "metrics", "*").await, 0);
    assert_eq!(offered().await, [true, true]);
}

#[tokio::test(start_paused = true)]
async fn pushed_client_metrics_are_exported() {
    let node = Node::start().await;
    let idle = node
        .ask(0, &GetTelemetrySubscriptionsRequest::default())
        .await;
    assert_eq!((idle.error_code, idle.requested_metrics), (0, vec![]));
    assert_eq!(
        subscribe(&node, "match", "client_id=[").await,
        ResponseError::InvalidConfig.code()
    );
    assert_eq!(subscribe(&node, "metrics", "*").await, 0);
    let subscription = node
        .ask(0, &GetTelemetrySubscriptionsRequest::default())
        .await;
    assert_eq!(subscription.requested_metrics, [StrBytes::from("*")]);
    assert!(!subscription.client_instance_id.is_nil());
    let push = PushTelemetryRequest::default()
        .with_client_instance_id(subscription.client_instance_id)
        .with_subscription_id(subscription.subscription_id)
        .with_metrics(gauge_push());
    assert_eq!(node.ask(0, &push).await.error_code, 0);
    let exported = node.metrics.export();
    let line = exported
        .lines()
        .find(|line| line.starts_with("kafka_client_metric{"))
        .unwrap();
    assert!(
        line.contains("client_id=\"test\"")
            && line.contains("metric=\"a.b\"")
            && line.ends_with(" 2.5"),
        "{line}"
    );
    assert_eq!(
        node.ask(0, &push).await.error_code,
        ResponseError::ThrottlingQuotaExceeded.code(),
        "too soon"
    );
    let table = [
        (
            push.clone()
                .with_subscription_id(subscription.subscription_id ^ 1),
            ResponseError::UnknownSubscriptionId,
        ),
        (
            push.clone().with_client_instance_id(Uuid::nil()),
            ResponseError::InvalidRequest,
        ),
    ];
    for (wrong, code) in table {
        tokio::time::advance(Duration::from_secs(1_000)).await;
        assert_eq!(node.ask(0, &wrong).await.error_code, code.code());
    }
    tokio::time::advance(Duration::from_secs(1_000)).await;
    let broken = push.clone().with_metrics(Bytes::from_static(&[0xff; 9]));
    assert_eq!(
        node.ask(0, &broken).await.error_code,
        ResponseError::InvalidRecord.code()
    );
}

#[tokio::test(start_paused = true)]
async fn offsets_are_committed_by_the_topics_id() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    node.ask(
        4,
        &kafka_protocol::messages::FindCoordinatorRequest::default()
            .with_coordinator_keys(vec!["g".into()]),
    )
    .await;
    let partition = |index| {
        offset_commit_request::OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(5)
            .with_committed_metadata(Some("m".into()))
    };
    let topic = |id| {
        offset_commit_request::OffsetCommitRequestTopic::default()
            .with_topic_id(id)
            .with_partitions(vec![partition(0), partition(9)])
    };
    let request = OffsetCommitRequest::default()
        .with_group_id(kafka_protocol::messages::GroupId("g".into()))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic(node.topic_id("t")), topic(Uuid::from_u128(9))]);
    let codes = async || {
        let answer = node.ask(10, &request).await;
        let of = |topic: &kafka_protocol::messages::offset_commit_response::OffsetCommitResponseTopic| {
            let mut codes: Vec<(i32, i16)> =
                topic.partitions.iter().map(|one| (one.partition_index, one.error_code)).collect();
            codes.sort_unstable();
            (topic.topic_id, codes)
        };
        answer.topics.iter().map(of).collect::<Vec<_>>()
    };
    let unknown = ResponseError::UnknownTopicOrPartition.code();
    let unknown_id = ResponseError::UnknownTopicId.code();
    let mut answered = codes().await;
    for _ in 0..100 {
        if answered[0].1[0].1 == 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
        answered = codes().await;
    }
    assert_eq!(
        answered,
        [
            (node.topic_id("t"), vec![(0, 0), (9, unknown)]),
            (Uuid::from_u128(9), vec![(0, unknown_id), (9, unknown_id)])
        ]
    );
}
