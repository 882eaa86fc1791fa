//! Tests of a follower's fetches on the listener between brokers, and of answers about several
//! brokers.

use crate::node::{ME, Node, batch, code, connection, produce, topic_name};
use futures::FutureExt;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::fetch_request::{
    FetchPartition, FetchRequest, FetchTopic, ReplicaState,
};
use kafka_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    BrokerId as WireBroker, DeleteRecordsRequest, DescribeClusterRequest, DescribeQuorumRequest,
    ListOffsetsRequest, MetadataRequest, describe_quorum_request,
};
use millstream_metadata::brokers::{Heartbeat, Register, heartbeat, register};
use millstream_metadata::{CLUSTER_LISTENER, Decision, Listener, PartitionChange, Record};
use millstream_net::ConnectionContext;
use millstream_protocol::ResponseError as E;
use millstream_types::{BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, PartitionIndex, TopicId};
use uuid::Uuid;

const B: BrokerId = BrokerId(2);
const VERSION: i16 = 17;

/// A node that leads "t". The test acts as broker 2, which has a replica.
struct Pair {
    node: Node,
    epoch: BrokerEpoch,
    connection: ConnectionContext,
}

impl Pair {
    async fn start() -> Self {
        let node = Node::start().await;
        let listener = |name: &str, port| Listener {
            name: name.into(),
            host: "second.example".into(),
            port,
        };
        let registration = Register {
            broker: B,
            incarnation: Uuid::from_u128(2),
            directory: DirectoryId(Uuid::from_u128(3)),
            listeners: vec![
                listener("PLAINTEXT", 9092),
                listener(CLUSTER_LISTENER, 9093),
            ],
            rack: None,
            capacity: millstream_metadata::admission::Capacity::default(),
            predecessor_alive: false,
            feature_level: millstream_metadata::features::LEVEL_SUPPORTED,
            lost_writes: false,
            synced_topics: [].into(),
        };
        let epoch = node
            .quorum
            .decide(move |image| register(image, &registration))
            .await
            .unwrap();
        let beat = Heartbeat {
            broker: B,
            epoch,
            want_fence: false,
        };
        assert!(
            !node
                .quorum
                .decide(move |image| heartbeat(image, beat))
                .await
                .unwrap()
        );
        node.topic("t", 2, &[]).await;
        let mut connection = connection(9, false);
        connection.listener = CLUSTER_LISTENER.into();
        let pair = Self {
            node,
            epoch,
            connection,
        };
        for partition in [0, 1] {
            pair.assign(partition, None).await;
        }
        pair
    }

    /// Gives broker 2 an in-sync replica, and optionally starts a new leader epoch.
    async fn assign(&self, partition: i32, leader_epoch: Option<i32>) {
        let topic = TopicId(self.node.topic_id("t"));
        let partition = PartitionIndex(partition);
        let mut changes = self.node.partitions.changes();
        changes.borrow_and_update();
        let decided = self.node.quorum.decide(move |image| {
            let state = image.topic(topic).unwrap().partition(partition).unwrap();
            let change = Record::PartitionChange(PartitionChange {
                topic,
                partition,
                partition_epoch: state.partition_epoch + 1,
                leader: Some((
                    ME,
                    LeaderEpoch(leader_epoch.unwrap_or(state.leader_epoch.0)),
                )),
                isr: Some(vec![ME, B]),
                replicas: Some(vec![ME, B]),
            });
            Ok(Decision::new(vec![change], ()))
        });
        decided.await.unwrap();
        let replica = || self.node.partitions.named("t", partition).unwrap().unwrap();
        while !replica()
            .followers()
            .iter()
            .any(|follower| follower.broker == B && follower.is_in_sync)
        {
            tokio::task::yield_now().await;
        }
    }

    async fn fetch(&self, session_epoch: i32, positions: &[(i32, i64, i32)]) -> FetchResponse {
        let response = self
            .node
            .ask_on(
                &self.connection,
                VERSION,
                &self.request(session_epoch, positions),
            )
            .await;
        assert_eq!((response.error_code, response.session_id), (0, 1));
        response
    }

    /// Request with positions: partition, log end offset and epoch of the last record.
    fn request(&self, session_epoch: i32, positions: &[(i32, i64, i32)]) -> FetchRequest {
        let partitions = positions.iter().map(|(partition, offset, last_epoch)| {
            FetchPartition::default()
                .with_partition(*partition)
                .with_fetch_offset(*offset)
                .with_last_fetched_epoch(*last_epoch)
                .with_log_start_offset(0)
                .with_partition_max_bytes(1 << 20)
        });
        let topic = FetchTopic::default()
            .with_topic_id(self.node.topic_id("t"))
            .with_partitions(partitions.collect());
        let state = ReplicaState::default()
            .with_replica_id(WireBroker(B.0))
            .with_replica_epoch(self.epoch.0);
        FetchRequest::default()
            .with_replica_state(state)
            .with_max_wait_ms(500)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_session_epoch(session_epoch)
            .with_session_id(i32::from(session_epoch > 0))
            .with_topics(if positions.is_empty() {
                Vec::new()
            } else {
                vec![topic]
            })
    }
}

fn partitions(response: &FetchResponse) -> Vec<&PartitionData> {
    response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions)
        .collect()
}

fn sizes(response: &FetchResponse) -> Vec<(i32, usize)> {
    let size = |data: &&PartitionData| {
        (
            data.partition_index,
            data.records.as_ref().map_or(0, bytes::Bytes::len),
        )
    };
    partitions(response).iter().map(size).collect()
}

#[tokio::test(start_paused = true)]
async fn a_followers_fetches_complete_appends() {
    let pair = Pair::start().await;
    assert_eq!(
        sizes(&pair.fetch(0, &[(0, 0, -1), (1, 0, -1)]).await),
        [(0, 0), (1, 0)]
    );
    let mut waits = Box::pin(pair.fetch(1, &[]));
    assert!(
        (&mut waits).now_or_never().is_none(),
        "there is nothing new"
    );
    let request = produce("t", 1, Some(batch(&["a"])), -1);
    let mut append = Box::pin(pair.node.ask(9, &request));
    assert!((&mut append).now_or_never().is_none());
    let fetched = waits.now_or_never().expect("the append ends the wait");
    assert_eq!(
        sizes(&fetched),
        [(1, batch(&["a"]).len())],
        "only the changed partition is in the response"
    );
    assert_eq!(partitions(&fetched)[0].high_watermark, 0);
    let mut next = Box::pin(pair.fetch(2, &[(1, 1, 0)]));
    assert!((&mut next).now_or_never().is_none());
    assert_eq!(code(&append.await), 0);
    let fetched = next.await;
    assert_eq!(
        (sizes(&fetched), partitions(&fetched)[0].high_watermark),
        (vec![(1, 0)], 1)
    );
}

#[tokio::test(start_paused = true)]
async fn followers_learn_divergence_and_log_start() {
    let pair = Pair::start().await;
    for value in ["a", "b"] {
        assert_eq!(
            code(
                &pair
                    .node
                    .ask(9, &produce("t", 0, Some(batch(&[value])), 1))
                    .await
            ),
            0
        );
    }
    pair.assign(0, Some(5)).await;
    assert_eq!(
        code(
            &pair
                .node
                .ask(9, &produce("t", 0, Some(batch(&["c"])), 1))
                .await
        ),
        0
    );
    let fetched = pair.fetch(0, &[(0, 4, 3)]).await;
    let data = partitions(&fetched)[0];
    assert_eq!(
        (
            data.error_code,
            data.diverging_epoch.epoch,
            data.diverging_epoch.end_offset
        ),
        (0, 0, 2)
    );
    assert_eq!(
        pair.node
            .partitions
            .named("t", PartitionIndex(0))
            .unwrap()
            .unwrap()
            .bounds()
            .high_watermark
            .0,
        0
    );
    // The position of the follower counts once the logs agree.
    pair.fetch(1, &[(0, 3, 5)]).await;
    deletion_waits_for_the_follower(&pair).await;
}

async fn deletion_waits_for_the_follower(pair: &Pair) {
    let deleted = DeleteRecordsPartition::default()
        .with_partition_index(0)
        .with_offset(2);
    let deleted = DeleteRecordsTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![deleted]);
    let deletion = DeleteRecordsRequest::default()
        .with_topics(vec![deleted])
        .with_timeout_ms(1_000);
    let mut deletion = Box::pin(pair.node.ask(2, &deletion));
    assert!(
        (&mut deletion).now_or_never().is_none(),
        "the follower still has the records"
    );
    let fetched = pair.fetch(2, &[]).await;
    assert_eq!(partitions(&fetched)[0].log_start_offset, 2);
    let mut position = pair.request(3, &[(0, 3, 5)]);
    position.topics[0].partitions[0].log_start_offset = 2;
    position.max_wait_ms = 0;
    pair.node.ask_on(&pair.connection, VERSION, &position).await;
    let deletion = deletion.await;
    let result = &deletion.topics[0].partitions[0];
    assert_eq!((result.error_code, result.low_watermark), (0, 2));
    // A follower that fetches below the log start offset gets that offset with the error.
    let fetched = pair.fetch(0, &[(0, 0, -1)]).await;
    let data = partitions(&fetched)[0];
    assert_eq!(
        (data.error_code, data.log_start_offset),
        (E::OffsetOutOfRange.code(), 2)
    );
}

#[tokio::test(start_paused = true)]
async fn the_latest_offset_waits_for_the_followers_of_a_new_leader() {
    let pair = Pair::start().await;
    assert_eq!(
        code(
            &pair
                .node
                .ask(9, &produce("t", 0, Some(batch(&["a"])), 1))
                .await
        ),
        0
    );
    pair.assign(0, Some(5)).await;
    let latest = ListOffsetsPartition::default().with_timestamp(-1);
    let latest = ListOffsetsTopic::default()
        .with_name(topic_name("t"))
        .with_partitions(vec![latest]);
    let latest = ListOffsetsRequest::default().with_topics(vec![latest]);
    for (version, expected) in [(7, E::OffsetNotAvailable), (4, E::LeaderNotAvailable)] {
        let response = pair.node.ask(version, &latest).await;
        assert_eq!(response.topics[0].partitions[0].error_code, expected.code());
    }
    pair.fetch(0, &[(0, 1, 0)]).await;
    let response = pair.node.ask(7, &latest).await;
    let found = &response.topics[0].partitions[0];
    assert_eq!((found.error_code, found.offset), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn followers_use_the_listener_between_brokers() {
    let pair = Pair::start().await;
    let response = pair
        .node
        .ask(VERSION, &pair.request(0, &[(0, 0, -1)]))
        .await;
    assert_eq!(
        partitions(&response)[0].error_code,
        E::NotLeaderOrFollower.code()
    );
    let response = pair
        .node
        .ask_on(&pair.connection, VERSION, &pair.request(4, &[]))
        .await;
    assert_eq!(response.error_code, E::FetchSessionIdNotFound.code());
}

#[tokio::test(start_paused = true)]
async fn clients_see_both_brokers_and_not_their_own_listener() {
    let pair = Pair::start().await;
    let metadata = pair
        .node
        .ask(12, &MetadataRequest::default().with_topics(None))
        .await;
    let seen: Vec<(i32, i32)> = metadata
        .brokers
        .iter()
        .map(|broker| (broker.node_id.0, broker.port))
        .collect();
    assert_eq!(seen, [(1, 9092), (2, 9092)]);
    let of_t = metadata
        .topics
        .iter()
        .find(|topic| topic.name == Some(topic_name("t")))
        .unwrap();
    let replicas: Vec<i32> = of_t.partitions[0]
        .replica_nodes
        .iter()
        .map(|broker| broker.0)
        .collect();
    assert_eq!(
        (replicas, of_t.partitions[0].isr_nodes.len()),
        (vec![1, 2], 2)
    );
    let cluster = pair
        .node
        .ask(1, &DescribeClusterRequest::default().with_endpoint_type(1))
        .await;
    assert!(cluster.brokers.iter().all(|broker| broker.port == 9092) && cluster.brokers.len() == 2);
    let partition = describe_quorum_request::PartitionData::default();
    let topic = describe_quorum_request::TopicData::default()
        .with_topic_name(topic_name("__cluster_metadata"))
        .with_partitions(vec![partition]);
    let quorum = pair
        .node
        .ask(
            2,
            &DescribeQuorumRequest::default().with_topics(vec![topic]),
        )
        .await;
    assert!(
        quorum
            .nodes
            .iter()
            .flat_map(|node| &node.listeners)
            .all(|listener| &*listener.name != CLUSTER_LISTENER)
    );
}
