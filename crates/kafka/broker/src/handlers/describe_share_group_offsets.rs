//! DescribeShareGroupOffsets (KIP-932): start offsets and lag of a share group.

use crate::codes::Failure;
use crate::service::{Broker, Call};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use millstream_group::share::{ShareKey, Summary, UNKNOWN};
use millstream_metadata::Image;
use millstream_metadata::access::{Operation, Resource};
use millstream_types::{PartitionIndex, TopicId, TopicPartition};
use std::sync::Arc;

/// Requested partitions: topic name, topic id if the topic exists, and partition indexes.
type RequestedTopics = Vec<(String, Option<TopicId>, Vec<i32>)>;

impl Broker {
    pub(crate) async fn describe_share_group_offsets(
        &self,
        call: &Call<'_>,
        request: DescribeShareGroupOffsetsRequest,
    ) -> DescribeShareGroupOffsetsResponse {
        let mut groups = Vec::with_capacity(request.groups.len());
        for group in request.groups {
            let id = group.group_id.clone();
            let answer = match self.share_offsets(call, group).await {
                Ok(topics) => Group::default().with_topics(topics),
                Err(failure) => Group::default()
                    .with_error_code(failure.code.code())
                    .with_error_message(failure.text()),
            };
            groups.push(answer.with_group_id(id));
        }
        DescribeShareGroupOffsetsResponse::default().with_groups(groups)
    }

    async fn share_offsets(
        &self,
        call: &Call<'_>,
        group: DescribeShareGroupOffsetsRequestGroup,
    ) -> Result<Vec<Topic>, Failure> {
        call.access.group(Operation::Describe, &group.group_id)?;
        let is_listing = group.topics.is_none();
        let image = self.image();
        let id: Arc<str> = Arc::from(group.group_id.as_str());
        let mut topics = Vec::new();
        for (name, topic, partitions) in self.requested_share_topics(group, &image)? {
            if is_listing && !call.access.can_describe(Resource::topic(&name)) {
                continue;
            }
            let denied = call.access.topic(Operation::Describe, &name).err();
            let topic = topic.filter(|_| denied.is_none());
            let mut answers = Vec::with_capacity(partitions.len());
            for partition in partitions {
                let answer = match topic {
                    Some(topic) => {
                        self.share_offset(ShareKey {
                            group: id.clone(),
                            topic,
                            partition,
                        })
                        .await
                    }
                    None => denied
                        .clone()
                        .map_or_else(|| without_offset(partition), |it| refused(partition, it)),
                };
                answers.push(answer);
            }
            let topic = Topic::default().with_topic_id(topic.unwrap_or(TopicId::ZERO).0);
            topics.push(
                topic
                    .with_topic_name(TopicName(name.into()))
                    .with_partitions(answers),
            );
        }
        Ok(topics)
    }

    fn requested_share_topics(
        &self,
        group: DescribeShareGroupOffsetsRequestGroup,
        image: &Image,
    ) -> Result<RequestedTopics, Failure> {
        let Some(topics) = group.topics else {
            let shared = self
                .coordinator
                .shared_partitions(&group.group_id)?
                .into_iter();
            let named = shared.filter_map(|(id, partitions)| {
                let topic = image.topic(id)?;
                Some((
                    topic.name.to_string(),
                    Some(id),
                    partitions.into_iter().collect(),
                ))
            });
            return Ok(named.collect());
        };
        let requested = topics.into_iter().map(|topic| {
            let id = image.topic_named(&topic.topic_name).map(|topic| topic.id);
            (topic.topic_name.to_string(), id, topic.partitions)
        });
        Ok(requested.collect())
    }

    async fn share_offset(&self, key: ShareKey) -> Partition {
        match self.coordinator.find_share_summary(&key).await {
            Ok(summary) => without_offset(key.partition)
                .with_start_offset(summary.start)
                .with_leader_epoch(summary.leader_epoch)
                .with_lag(self.share_lag(&key, &summary).await),
            Err(error) => refused(key.partition, error.into()),
        }
    }

    /// Number of unacknowledged records between the group's start offset and the end of the
    /// partition. It is negative if the start offset was set beyond the end.
    async fn share_lag(&self, key: &ShareKey, summary: &Summary) -> i64 {
        if summary.start == UNKNOWN || i64::from(summary.complete) == UNKNOWN {
            return UNKNOWN;
        }
        let partition = TopicPartition {
            topic: key.topic,
            partition: PartitionIndex(key.partition),
        };
        let end = self.shares.end_offset(partition).await;
        end.map_or(UNKNOWN, |end| {
            end.0 - summary.start - i64::from(summary.complete)
        })
    }
}

fn without_offset(partition: i32) -> Partition {
    Partition::default()
        .with_partition_index(partition)
        .with_start_offset(UNKNOWN)
        .with_lag(UNKNOWN)
}

fn refused(partition: i32, failure: Failure) -> Partition {
    without_offset(partition)
        .with_error_code(failure.code.code())
        .with_error_message(failure.text())
}
