//! Tests of several data directories.

use crate::node::{Node, batch, produce, topic_name};
use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    BrokerId, DescribeLogDirsRequest, DescribeTopicPartitionsRequest, MetadataRequest,
};
use millstream_protocol::ResponseError as E;
use millstream_runtime::{Fault, SimDisk};
use std::path::Path;
use std::sync::Arc;

/// Returns each directory with its error, its topics, and whether its size is known.
async fn folders(node: &Node) -> Vec<(String, i16, Vec<String>, bool)> {
    let response = node
        .ask(4, &DescribeLogDirsRequest::default().with_topics(None))
        .await;
    let one =
        |folder: kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult| {
            let topics = folder
                .topics
                .iter()
                .map(|topic| topic.name.to_string())
                .collect();
            (
                folder.log_dir.to_string(),
                folder.error_code,
                topics,
                folder.total_bytes > 0 && folder.usable_bytes >= 0,
            )
        };
    response.results.into_iter().map(one).collect()
}

async fn move_replica(node: &Node, topic: &str, folder: &str) -> i16 {
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(topic_name(topic))
        .with_partitions(vec![0]);
    let dir = AlterReplicaLogDir::default()
        .with_path(folder.to_owned().into())
        .with_topics(vec![topic]);
    let response = node
        .ask(
            2,
            &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]),
        )
        .await;
    response.results[0].partitions[0].error_code
}

async fn refusal(node: &Node, topic: &str) -> i16 {
    let answer = node
        .ask(9, &produce(topic, 0, Some(batch(&["a"])), -1))
        .await;
    answer.responses[0].partition_responses[0].error_code
}

#[tokio::test(start_paused = true)]
async fn log_dirs_are_described_with_errors_and_replicas() {
    let disk = Arc::new(SimDisk::new());
    let node = Node::in_folders(disk.clone(), &["disk2"]).await;
    node.topic("a", 1, &[]).await;
    node.topic("b", 1, &[]).await;
    let response = |folder: &str, topic: &str| (folder.to_owned(), 0, vec![topic.to_owned()], true);
    assert_eq!(
        folders(&node).await,
        [response("data", "a"), response("disk2", "b")]
    );
    assert_eq!(move_replica(&node, "b", "disk2").await, 0, "it is there");
    assert_eq!(
        move_replica(&node, "a", "/nowhere").await,
        E::LogDirNotFound.code()
    );
    assert_eq!(
        move_replica(&node, "nothing", "disk2").await,
        E::UnknownTopicOrPartition.code()
    );

    disk.set_fault_in(Path::new("disk2"), Some(Fault::Missing));
    node.partitions.reopen_failed_now().await;
    let storage = E::KafkaStorageError.code();
    assert_eq!(
        folders(&node).await,
        [
            response("data", "a"),
            ("disk2".to_owned(), storage, Vec::new(), false)
        ]
    );
    assert_eq!(move_replica(&node, "b", "disk2").await, storage);
    assert_eq!(
        (refusal(&node, "a").await, refusal(&node, "b").await),
        (0, storage)
    );
    disk.set_fault_in(Path::new("disk2"), None);
    assert_eq!(node.partitions.reopen_failed_now().await, 1);
    assert_eq!(
        folders(&node).await,
        [response("data", "a"), response("disk2", "b")]
    );
    assert_eq!(refusal(&node, "b").await, 0);
}

/// Returns leader, error and offline replicas of partition 0, after checking that two APIs agree on
/// them.
async fn leader(node: &Node, topic: &str) -> (i32, i16, Vec<i32>) {
    let wanted = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
    let response = node
        .ask(
            12,
            &MetadataRequest::default().with_topics(Some(vec![wanted])),
        )
        .await;
    let partition = &response.topics[0].partitions[0];
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect::<Vec<_>>();
    let found = (
        partition.leader_id.0,
        partition.error_code,
        ids(&partition.offline_replicas),
    );
    let wanted = TopicRequest::default().with_name(topic_name(topic));
    let request = DescribeTopicPartitionsRequest::default()
        .with_topics(vec![wanted])
        .with_response_partition_limit(10);
    let partition = &node.ask(0, &request).await.topics[0].partitions[0];
    assert_eq!(
        found,
        (
            partition.leader_id.0,
            partition.error_code,
            ids(&partition.offline_replicas)
        )
    );
    found
}

#[tokio::test(start_paused = true)]
async fn a_partition_whose_folder_is_offline_has_no_leader() {
    let disk = Arc::new(SimDisk::new());
    let node = Node::in_folders(disk.clone(), &["disk2"]).await;
    node.topic("a", 1, &[]).await;
    node.topic("b", 1, &[]).await;
    let well = leader(&node, "a").await;
    let me = well.0;
    assert_eq!(
        (leader(&node, "b").await, &well),
        ((me, 0, vec![]), &(me, 0, vec![]))
    );
    disk.set_fault_in(Path::new("disk2"), Some(Fault::Missing));
    node.partitions.reopen_failed_now().await;
    assert_eq!(
        leader(&node, "b").await,
        (-1, E::LeaderNotAvailable.code(), vec![me])
    );
    assert_eq!(leader(&node, "a").await, well, "others go on");
    disk.set_fault_in(Path::new("disk2"), None);
    node.partitions.reopen_failed_now().await;
    assert_eq!(leader(&node, "b").await, well);
}

/// Returns the replicas of topic "a": directory, whether the replica is moving there, and its lag
/// in records.
async fn replica_locations(node: &Node) -> Vec<(String, bool, i64)> {
    let response = node
        .ask(4, &DescribeLogDirsRequest::default().with_topics(None))
        .await;
    let mut found = Vec::new();
    for folder in response.results {
        let partitions = folder
            .topics
            .iter()
            .filter(|topic| topic.name.as_str() == "a")
            .flat_map(|topic| &topic.partitions);
        found.extend(
            partitions.map(|it| (folder.log_dir.to_string(), it.is_future_key, it.offset_lag)),
        );
    }
    found
}

#[tokio::test(start_paused = true)]
async fn moving_replica_is_described_in_both_log_dirs() {
    let node = Node::in_folders(Arc::new(SimDisk::new()), &["disk2", "disk3"]).await;
    node.topic("a", 1, &[]).await;
    assert_eq!(refusal(&node, "a").await, 0);
    let is_here = |folder: &str| (folder.to_owned(), false, 0);
    let is_coming = |folder: &str| (folder.to_owned(), true, 1);
    node.partitions.set_move_rate(0.001);
    assert_eq!(
        move_replica(&node, "a", "disk2").await,
        0,
        "it is answered at once"
    );
    assert_eq!(
        replica_locations(&node).await,
        [is_here("data"), is_coming("disk2")]
    );
    assert_eq!(move_replica(&node, "a", "disk3").await, 0);
    assert_eq!(
        replica_locations(&node).await,
        [is_here("data"), is_coming("disk3")]
    );
    assert_eq!(move_replica(&node, "a", "data").await, 0);
    assert_eq!(replica_locations(&node).await, [is_here("data")]);
    node.partitions.set_move_rate(f64::MAX);
    assert_eq!(move_replica(&node, "a", "disk3").await, 0);
    let mut changes = node.partitions.changes();
    while replica_locations(&node).await != [is_here("disk3")] {
        changes.changed().await.unwrap();
    }
    assert_eq!(
        refusal(&node, "a").await,
        0,
        "it is written where it is now"
    );
}
