//! Tests of the APIs for metadata, topics, partitions, records and the cluster.

use crate::node::{ME, Node, batch, topic_name};
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsRequest, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use kafka_protocol::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use kafka_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use kafka_protocol::messages::{BrokerId, DescribeClusterRequest, DescribeLogDirsRequest};
use millstream_protocol::{ResponseError as E, StrBytes};
use millstream_types::internal_topics::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use uuid::Uuid;

fn creatable(name: &str, partitions: i32, factor: i16) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(topic_name(name))
        .with_num_partitions(partitions)
        .with_replication_factor(factor)
}

async fn create(node: &Node, topic: CreatableTopic) -> CreatableTopicResult {
    node.ask(7, &CreateTopicsRequest::default().with_topics(vec![topic]))
        .await
        .topics
        .remove(0)
}

fn named(names: &[&str]) -> MetadataRequest {
    let topics = names
        .iter()
        .map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
    MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(true)
}

#[tokio::test(start_paused = true)]
async fn a_created_topic_is_described() {
    let node = Node::start().await;
    let created = create(&node, creatable("t", 3, 1)).await;
    assert_eq!(
        (
            created.error_code,
            created.num_partitions,
            created.replication_factor
        ),
        (0, 3, 1)
    );
    assert!(
        created
            .configs
            .unwrap()
            .iter()
            .any(|config| config.name.as_str() == "retention.ms" && config.config_source == 5)
    );
    let response = node
        .ask(12, &MetadataRequest::default().with_topics(None))
        .await;
    let topic = &response.topics[0];
    assert_eq!(
        (topic.name.clone(), topic.topic_id, topic.partitions.len()),
        (Some(topic_name("t")), created.topic_id, 3)
    );
    let partition = &topic.partitions[0];
    assert_eq!(
        (partition.leader_id, partition.error_code),
        (BrokerId(ME.0), 0)
    );
    assert_eq!(
        (partition.isr_nodes.clone(), partition.replica_nodes.clone()),
        (vec![BrokerId(1)], vec![BrokerId(1)])
    );
    assert_eq!(
        (response.brokers[0].host.as_str(), response.brokers[0].port),
        ("broker.example", 9092)
    );
    assert!(response.cluster_id.is_some());
    assert_eq!(topic.topic_authorized_operations, i32::MIN);
}

#[tokio::test(start_paused = true)]
async fn topics_use_broker_defaults_or_assignments() {
    let node = Node::with(&[("num.partitions", "4")]).await;
    assert_eq!(
        create(&node, creatable("t", -1, -1)).await.num_partitions,
        4
    );
    let assigned = creatable("a", -1, -1).with_assignments(vec![assign(0, 1), assign(1, 1)]);
    assert_eq!(create(&node, assigned).await.num_partitions, 2);
    invalid_topics_are_refused(&node).await;
}

/// Expects that topic "t" exists.
async fn invalid_topics_are_refused(node: &Node) {
    let option = |name: &'static str, value: &'static str| {
        let option = CreatableTopicConfig::default()
            .with_name(name.into())
            .with_value(Some(value.into()));
        creatable("b", 1, 1).with_configs(vec![option])
    };
    // Each phrase is from Kafka.
    for (topic, code, phrase) in [
        (
            creatable("b", 1, -1).with_assignments(vec![assign(0, 1)]),
            E::InvalidRequest,
            "A manual partition assignment was specified, but numPartitions was not set to -1.",
        ),
        (
            creatable("b", -1, -1).with_assignments(vec![assign(0, 9)]),
            E::InvalidReplicaAssignment,
            "The manual partition assignment includes broker 9, but no such broker is registered",
        ),
        (
            creatable("b", -1, -1).with_assignments(vec![assign(0, 1), assign(0, 1)]),
            E::InvalidReplicaAssignment,
            "Found multiple manual partition assignments for partition 0",
        ),
        (
            creatable("b", 0, 1),
            E::InvalidPartitions,
            "Number of partitions was set to an invalid non-positive value",
        ),
        (
            creatable("b", 1, 3),
            E::InvalidReplicationFactor,
            "Unable to replicate the partition 3 time(s): The target replication factor of 3 cannot be reached because only 1 broker(s) are registered",
        ),
        (
            creatable("t", 1, 1),
            E::TopicAlreadyExists,
            "Topic 't' already exists",
        ),
        (
            creatable("b c", 1, 1),
            E::InvalidTopicException,
            "Topic name is invalid: 'b c' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'",
        ),
        (
            creatable("", 1, 1),
            E::InvalidTopicException,
            "Topic name is invalid: the empty string is not allowed",
        ),
        (
            option("nope", "1"),
            E::InvalidConfig,
            "Unknown topic config name: nope",
        ),
        (
            option("retention.ms", "soon"),
            E::InvalidConfig,
            "Invalid value 'soon' for configuration retention.ms: ",
        ),
    ] {
        let refused = create(node, topic.clone()).await;
        assert_eq!(
            refused.error_code,
            code.code(),
            "{topic:?}: {:?}",
            refused.error_message
        );
        let message = refused.error_message.unwrap_or_default();
        assert!(message.contains(phrase), "{topic:?}: {message}");
    }
}

fn assign(partition: i32, broker: i32) -> CreatableReplicaAssignment {
    CreatableReplicaAssignment::default()
        .with_partition_index(partition)
        .with_broker_ids(vec![BrokerId(broker)])
}

#[tokio::test(start_paused = true)]
async fn duplicate_or_validate_only_topic_is_not_created() {
    let node = Node::start().await;
    let twice = CreateTopicsRequest::default().with_topics(vec![
        creatable("t", 1, 1),
        creatable("t", 1, 1),
        creatable("u", 1, 1),
    ]);
    let response = node.ask(7, &twice).await;
    let codes: Vec<i16> = response
        .topics
        .iter()
        .map(|topic| topic.error_code)
        .collect();
    assert_eq!(codes, [E::InvalidRequest.code(), 0]);
    let checked = CreateTopicsRequest::default()
        .with_topics(vec![creatable("v", 1, 1)])
        .with_validate_only(true);
    let response = node.ask(7, &checked).await;
    assert_eq!(response.topics[0].error_code, 0);
    assert_ne!(
        response.topics[0].topic_id,
        Uuid::nil(),
        "Kafka tells an id, of no topic"
    );
    assert_eq!(
        (node.topic_id("t"), node.topic_id("v")),
        (Uuid::nil(), Uuid::nil())
    );
}

#[tokio::test(start_paused = true)]
async fn last_value_of_a_repeated_option_wins() {
    let node = Node::start().await;
    let code = async |name: &str, values: [Option<&str>; 2]| {
        let config = |value: Option<&str>| {
            let value = value.map(|value| StrBytes::from_string(value.to_owned()));
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_static_str("retention.ms"))
                .with_value(value)
        };
        create(
            &node,
            creatable(name, 1, 1).with_configs(values.map(config).to_vec()),
        )
        .await
        .error_code
    };
    assert_eq!(code("t", [Some("none"), Some("5")]).await, 0);
    assert_eq!(
        code("u", [Some("5"), Some("none")]).await,
        E::InvalidConfig.code()
    );
    assert_eq!(code("v", [None, Some("5")]).await, E::InvalidConfig.code());
}

#[tokio::test(start_paused = true)]
async fn missing_topic_is_auto_created_if_enabled() {
    let node = Node::start().await;
    let response = node.ask(12, &named(&["auto"])).await;
    assert_eq!(
        (
            response.topics[0].error_code,
            response.topics[0].partitions.len()
        ),
        (0, 1)
    );
    assert_eq!(
        node.produce("auto", batch(&["a"])).await,
        0,
        "whoever is told of a topic can use it"
    );
    let forbidden = named(&["nope"]).with_allow_auto_topic_creation(false);
    assert_eq!(
        node.ask(12, &forbidden).await.topics[0].error_code,
        E::UnknownTopicOrPartition.code()
    );
    assert_eq!(
        node.ask(12, &named(&["no name"])).await.topics[0].error_code,
        E::InvalidTopicException.code()
    );
    let node = Node::with(&[("auto.create.topics.enable", "false")]).await;
    assert_eq!(
        node.ask(12, &named(&["auto"])).await.topics[0].error_code,
        E::UnknownTopicOrPartition.code()
    );
}

#[tokio::test(start_paused = true)]
async fn internal_topic_is_auto_created_with_its_own_options() {
    let node = Node::start().await;
    for name in [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC] {
        assert_eq!(
            node.ask(12, &named(&[name])).await.topics[0]
                .partitions
                .len(),
            3,
            "{name}: num.partitions is 1"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn metadata_by_id_ignores_names() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    let by_id = |id| {
        MetadataRequest::default().with_topics(Some(vec![
            MetadataRequestTopic::default().with_topic_id(id),
        ]))
    };
    let found = node.ask(12, &by_id(node.topic_id("t"))).await;
    assert_eq!(found.topics[0].name, Some(topic_name("t")));
    let unknown = node.ask(12, &by_id(Uuid::from_u128(5))).await;
    assert_eq!(
        (unknown.topics[0].error_code, unknown.topics[0].name.clone()),
        (E::UnknownTopicId.code(), None)
    );
    assert_eq!(
        node.ask(0, &MetadataRequest::default().with_topics(Some(Vec::new())))
            .await
            .topics
            .len(),
        1,
        "none means all in version 0"
    );
    assert_eq!(
        node.ask(1, &MetadataRequest::default().with_topics(Some(Vec::new())))
            .await
            .topics
            .len(),
        0
    );
}

#[tokio::test(start_paused = true)]
async fn authorized_operations_are_returned_on_request() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    let request = named(&["t"]).with_include_topic_authorized_operations(true);
    assert_eq!(
        node.ask(12, &request).await.topics[0].topic_authorized_operations,
        3576
    );
    let request =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    assert_eq!(
        node.ask(1, &request).await.cluster_authorized_operations,
        8096
    );
}

#[tokio::test(start_paused = true)]
async fn topics_are_deleted_by_name_and_by_id() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    node.topic("u", 1, &[]).await;
    let id = node.topic_id("u");
    let by_name = |name| DeleteTopicState::default().with_name(Some(topic_name(name)));
    let by_id = |id| DeleteTopicState::default().with_topic_id(id);
    let states = vec![
        by_name("t"),
        by_id(id),
        by_name("t"),
        by_id(id),
        by_name("t").with_topic_id(id),
        DeleteTopicState::default(),
    ];
    let response = node
        .ask(6, &DeleteTopicsRequest::default().with_topics(states))
        .await;
    let codes: Vec<i16> = response
        .responses
        .iter()
        .map(|result| result.error_code)
        .collect();
    let unknown = E::UnknownTopicOrPartition.code();
    let invalid = E::InvalidRequest.code();
    assert_eq!(
        codes,
        [0, 0, unknown, E::UnknownTopicId.code(), invalid, invalid]
    );
    assert_eq!(response.responses[1].name, Some(topic_name("u")));
    assert_eq!(
        node.ask(12, &MetadataRequest::default().with_topics(None))
            .await
            .topics
            .len(),
        0
    );
}

#[tokio::test(start_paused = true)]
async fn topic_deletion_can_be_disabled() {
    let node = Node::with(&[("delete.topic.enable", "false")]).await;
    node.topic("t", 1, &[]).await;
    let request = |version: i16| {
        let state = DeleteTopicState::default().with_name(Some(topic_name("t")));
        match version {
            6 => DeleteTopicsRequest::default().with_topics(vec![state]),
            _ => DeleteTopicsRequest::default().with_topic_names(vec![topic_name("t")]),
        }
    };
    for (version, code) in [
        (1, E::InvalidRequest),
        (3, E::TopicDeletionDisabled),
        (6, E::TopicDeletionDisabled),
    ] {
        let answer = node.ask(version, &request(version)).await;
        assert_eq!(
            answer.responses[0].error_code,
            code.code(),
            "version {version}"
        );
    }
    assert_eq!(
        node.ask(12, &named(&["t"])).await.topics[0]
            .partitions
            .len(),
        1
    );
}

#[tokio::test(start_paused = true)]
async fn partition_count_only_grows() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    let grow = |name, count| {
        let topic = CreatePartitionsTopic::default()
            .with_name(topic_name(name))
            .with_count(count)
            .with_assignments(None);
        CreatePartitionsRequest::default().with_topics(vec![topic])
    };
    for (name, count, code) in [
        ("t", 3, 0),
        ("t", 3, E::InvalidPartitions.code()),
        ("t", 2, E::InvalidPartitions.code()),
        ("no", 2, E::UnknownTopicOrPartition.code()),
    ] {
        assert_eq!(
            node.ask(3, &grow(name, count)).await.results[0].error_code,
            code,
            "{name} {count}"
        );
    }
    assert_eq!(
        node.ask(12, &named(&["t"])).await.topics[0]
            .partitions
            .len(),
        3
    );
}

#[tokio::test(start_paused = true)]
async fn records_are_deleted_up_to_an_offset() {
    let node = Node::start().await;
    node.topic("t", 1, &[]).await;
    node.topic("compacted", 1, &[("cleanup.policy", "compact")])
        .await;
    node.produce("t", batch(&["a"])).await;
    node.produce("t", batch(&["b"])).await;
    let delete = |name, offset| {
        let partition = DeleteRecordsPartition::default().with_offset(offset);
        let topic = DeleteRecordsTopic::default()
            .with_name(topic_name(name))
            .with_partitions(vec![partition]);
        DeleteRecordsRequest::default().with_topics(vec![topic])
    };
    for (name, offset, expected) in [
        ("t", 1, (0, 1)),
        ("t", 3, (E::OffsetOutOfRange.code(), -1)),
        ("t", -1, (0, 2)),
        ("nope", 0, (E::UnknownTopicOrPartition.code(), -1)),
        ("compacted", 0, (E::PolicyViolation.code(), -1)),
        (
            "__consumer_offsets",
            0,
            (E::UnknownTopicOrPartition.code(), -1),
        ),
    ] {
        let response = node.ask(2, &delete(name, offset)).await;
        let result = &response.topics[0].partitions[0];
        assert_eq!(
            (result.error_code, result.low_watermark),
            expected,
            "{name} {offset}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_cluster_and_its_folder_are_described() {
    let node = Node::start().await;
    node.topic("t", 2, &[]).await;
    node.produce("t", batch(&["a"])).await;
    let cluster = node.ask(2, &DescribeClusterRequest::default()).await;
    assert_eq!(
        (cluster.brokers[0].broker_id, cluster.controller_id),
        (BrokerId(1), BrokerId(1))
    );
    let controllers = node
        .ask(2, &DescribeClusterRequest::default().with_endpoint_type(2))
        .await;
    assert_eq!(controllers.error_code, E::MismatchedEndpointType.code());
    let dirs = node
        .ask(4, &DescribeLogDirsRequest::default().with_topics(None))
        .await;
    let topic = &dirs.results[0].topics[0];
    let sizes: Vec<i64> = topic
        .partitions
        .iter()
        .map(|partition| partition.partition_size)
        .collect();
    assert_eq!(sizes, [i64::try_from(batch(&["a"]).len()).unwrap(), 0]);
    assert!(dirs.results[0].total_bytes > 0);
}

#[tokio::test(start_paused = true)]
async fn clients_cannot_change_the_nodes_own_topics() {
    const OWN: &str = "__millstream_components";
    let node = Node::start().await;
    let refused = E::InvalidTopicException.code();
    assert_eq!(
        create(&node, creatable(OWN, 1, 1)).await.error_code,
        refused
    );
    assert_eq!(
        node.ask(12, &named(&[OWN])).await.topics[0].error_code,
        refused,
        "it is not created automatically"
    );
    let layout = millstream_metadata::topics::Layout::Counts {
        partitions: 1,
        replication_factor: 1,
        draw: 0,
    };
    let id = millstream_types::TopicId(Uuid::from_u128(77));
    let own = millstream_metadata::topics::Create {
        name: OWN.into(),
        id,
        layout,
        configs: [].into(),
        validate_only: false,
    };
    node.quorum
        .decide(|image| millstream_metadata::topics::create(image, &own))
        .await
        .unwrap();
    let first = millstream_types::TopicPartition::new(id, millstream_types::PartitionIndex(0));
    node.partitions
        .ready(first, std::time::Duration::from_secs(5))
        .await
        .unwrap();
    let produced = node
        .ask(9, &crate::node::produce(OWN, 0, Some(batch(&["x"])), -1))
        .await;
    assert_eq!(crate::node::code(&produced), refused);
    let grown = CreatePartitionsTopic::default()
        .with_name(topic_name(OWN))
        .with_count(2);
    let grown = node
        .ask(
            3,
            &CreatePartitionsRequest::default().with_topics(vec![grown]),
        )
        .await;
    assert_eq!(grown.results[0].error_code, refused);
    let partitions = vec![DeleteRecordsPartition::default().with_offset(0)];
    let topic = DeleteRecordsTopic::default()
        .with_name(topic_name(OWN))
        .with_partitions(partitions);
    let emptied = node
        .ask(2, &DeleteRecordsRequest::default().with_topics(vec![topic]))
        .await;
    assert_eq!(emptied.topics[0].partitions[0].error_code, refused);
    let by_name = DeleteTopicState::default().with_name(Some(topic_name(OWN)));
    let by_id = DeleteTopicState::default()
        .with_name(None)
        .with_topic_id(id.0);
    for topic in [by_name, by_id] {
        let deleted = node
            .ask(6, &DeleteTopicsRequest::default().with_topics(vec![topic]))
            .await;
        assert_eq!(deleted.responses[0].error_code, refused);
    }
    assert!(node.quorum.image().topic_named(OWN).is_some());
}
