//! AlterShareGroupOffsets (KIP-932): sets the start offsets of a share group without members.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use kafka_protocol::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition,
    AlterShareGroupOffsetsResponseTopic,
};
use millstream_group::{AlterShares, AlteredTopic};
use millstream_metadata::access::{Operation, Resource};
use millstream_types::TopicId;

impl Broker {
    /// Responds after the offsets are stored.
    pub(crate) async fn alter_share_group_offsets(
        &self,
        call: &Call<'_>,
        request: AlterShareGroupOffsetsRequest,
    ) -> AlterShareGroupOffsetsResponse {
        let mut allowed = Vec::new();
        let mut denied = Vec::new();
        for topic in request.topics {
            match call.access.topic(Operation::Read, &topic.topic_name) {
                Ok(()) => allowed.push(topic),
                Err(_) if topic.partitions.is_empty() => {}
                Err(failure) => denied.push(refused(topic, failure)),
            }
        }
        let topics = allowed.into_iter().map(|topic| {
            let partitions = topic
                .partitions
                .into_iter()
                .map(|one| (one.partition_index, one.start_offset));
            (topic.topic_name.to_string(), partitions.collect())
        });
        let altered = AlterShares {
            group: request.group_id.to_string(),
            topics: topics.collect(),
        };
        let altered = self.coordinator.alter_share_offsets(altered).await;
        self.shares
            .close_groups(vec![request.group_id.to_string()])
            .await;
        match altered {
            Ok(topics) => {
                call.access.audit(Resource::group(&request.group_id));
                AlterShareGroupOffsetsResponse::default().with_responses(
                    topics
                        .into_iter()
                        .map(topic_response)
                        .chain(denied)
                        .collect(),
                )
            }
            Err(error) => {
                let failure = Failure::from(error);
                AlterShareGroupOffsetsResponse::default()
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text())
            }
        }
    }
}

fn refused(
    topic: AlterShareGroupOffsetsRequestTopic,
    failure: Failure,
) -> AlterShareGroupOffsetsResponseTopic {
    let failed = AlterShareGroupOffsetsResponsePartition::default()
        .with_error_code(failure.code.code())
        .with_error_message(failure.text());
    let partitions = topic
        .partitions
        .iter()
        .map(|one| failed.clone().with_partition_index(one.partition_index));
    AlterShareGroupOffsetsResponseTopic::default()
        .with_topic_name(topic.topic_name)
        .with_partitions(partitions.collect())
}

fn topic_response(topic: AlteredTopic) -> AlterShareGroupOffsetsResponseTopic {
    let partitions = topic.partitions.into_iter().map(|one| {
        let partition =
            AlterShareGroupOffsetsResponsePartition::default().with_partition_index(one.partition);
        match one.result {
            Ok(()) => partition,
            Err(error) => {
                let failure = Failure::from(error);
                partition
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text())
            }
        }
    });
    AlterShareGroupOffsetsResponseTopic::default()
        .with_topic_name(TopicName(topic.name.into()))
        .with_topic_id(topic.id.unwrap_or(TopicId::ZERO).0)
        .with_partitions(partitions.collect())
}
