//! DescribeQuorum: state of the metadata quorum (KIP-595).

use crate::service::{Broker, Call};
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{
    BrokerId as WireBroker, DescribeQuorumRequest, DescribeQuorumResponse, TopicName,
};
use millstream_metadata::CLUSTER_LISTENER;
use millstream_protocol::{ResponseError, StrBytes};
use millstream_quorum::{QuorumDescription, QuorumState};
use millstream_types::BrokerId;
use millstream_types::internal_topics::METADATA_TOPIC;

/// First version with error messages, nodes and directory ids (KIP-853).
const NODES_SINCE: i16 = 2;

impl Broker {
    pub(crate) async fn describe_quorum(
        &self,
        call: &Call<'_>,
        request: DescribeQuorumRequest,
    ) -> DescribeQuorumResponse {
        let quorum = self.quorum.describe().await;
        let state = &quorum.state;
        let mut is_described = false;
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|partition| {
                let index = partition.partition_index;
                let is_metadata = topic.topic_name.as_str() == METADATA_TOPIC && index == 0;
                is_described |= is_metadata;
                if is_metadata {
                    self.described(call.version, &quorum)
                } else {
                    unknown_partition(&topic.topic_name, index)
                }
            });
            let partitions = partitions.collect();
            TopicData::default()
                .with_topic_name(topic.topic_name)
                .with_partitions(partitions)
        });
        let response = DescribeQuorumResponse::default().with_topics(topics.collect());
        if is_described && call.version >= NODES_SINCE {
            response.with_nodes(self.nodes(state))
        } else {
            response
        }
    }

    fn described(
        &self,
        version: i16,
        QuorumDescription { state, members, .. }: &QuorumDescription,
    ) -> PartitionData {
        let now = self.runtime.clock.now().0;
        let image = self.image();
        let replica = |id: &BrokerId| {
            let registered = image.broker(*id).filter(|_| version >= NODES_SINCE);
            let replica = ReplicaState::default()
                .with_replica_id(WireBroker(id.0))
                .with_replica_directory_id(
                    registered
                        .map(|broker| broker.directory.0)
                        .unwrap_or_default(),
                );
            let Some(member) = members.iter().find(|member| member.node == *id) else {
                return replica
                    .with_log_end_offset(UNKNOWN)
                    .with_last_fetch_timestamp(UNKNOWN)
                    .with_last_caught_up_timestamp(UNKNOWN);
            };
            let heard_at = now - i64::try_from(member.silence.as_millis()).unwrap_or(now);
            replica
                .with_log_end_offset(member.log_end)
                .with_last_fetch_timestamp(heard_at)
                .with_last_caught_up_timestamp(if member.log_end >= state.log_end {
                    heard_at
                } else {
                    UNKNOWN
                })
        };
        PartitionData::default()
            .with_leader_id(WireBroker(state.leader.map_or(NO_LEADER, |id| id.0)))
            .with_leader_epoch(state.term)
            .with_high_watermark(state.committed)
            .with_current_voters(state.voters.iter().map(replica).collect())
            .with_observers(state.learners.iter().map(replica).collect())
    }

    /// Returns the endpoints of the voters. Controllers have the same listeners as brokers here.
    fn nodes(&self, state: &QuorumState) -> Vec<Node> {
        let image = self.image();
        let known = state.voters.iter().filter_map(|id| image.broker(*id));
        let nodes = known.map(|broker| {
            // Clients cannot use the listener between brokers.
            let listeners = broker
                .listeners
                .iter()
                .filter(|listener| listener.name != CLUSTER_LISTENER);
            let listeners = listeners.map(|listener| {
                Listener::default()
                    .with_name(StrBytes::from_string(listener.name.clone()))
                    .with_host(StrBytes::from_string(listener.host.clone()))
                    .with_port(listener.port)
            });
            Node::default()
                .with_node_id(WireBroker(broker.id.0))
                .with_listeners(listeners.collect())
        });
        nodes.collect()
    }
}

/// Value in the protocol for a missing leader and for unknown numbers.
const NO_LEADER: i32 = -1;
const UNKNOWN: i64 = -1;

fn unknown_partition(topic: &TopicName, index: i32) -> PartitionData {
    let message = format!(
        "{}-{index} is not the log of a quorum; ask for {METADATA_TOPIC}-0",
        topic.as_str()
    );
    PartitionData::default()
        .with_partition_index(index)
        .with_error_code(ResponseError::UnknownTopicOrPartition.code())
        .with_error_message(Some(message.into()))
}
