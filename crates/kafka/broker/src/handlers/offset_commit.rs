//! OffsetCommit.

use crate::codes::{self, Failure};
use crate::service::{Broker, Call};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::protocol::StrBytes;
use millstream_group::{ByTopic, CommitRequest, OffsetCommit};
use millstream_metadata::Image;
use millstream_metadata::access::Operation;
use millstream_protocol::ResponseError;
use millstream_protocol::messages::OffsetCommitRequest;
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use std::collections::BTreeMap;

/// Last version with a retention time for the offsets.
const RETENTION_UNTIL: i16 = 4;
/// First version with an error for a missing group. Earlier versions report an illegal generation.
const GROUP_NOT_FOUND_SINCE: i16 = 9;
/// First version that identifies topics by id.
const TOPIC_IDS_SINCE: i16 = 10;

/// First version in which members of the consumer protocol commit with their member epoch.
const MEMBER_EPOCH_SINCE: i16 = 9;

impl Broker {
    /// Responds after the offsets are written.
    pub(crate) async fn offset_commit(
        &self,
        call: &Call<'_>,
        request: OffsetCommitRequest,
    ) -> OffsetCommitResponse {
        let image = self.image();
        let mut results = TopicResults::default();
        let allowed = call.access.group(Operation::Read, &request.group_id);
        let mut topics = Vec::with_capacity(request.topics.len());
        for topic in &request.topics {
            let id = TopicId(topic.topic_id);
            let known = allowed.clone().and_then(|()| {
                if call.version >= TOPIC_IDS_SINCE {
                    call.access.of_id(Operation::Read, &image, id)
                } else {
                    call.access.named(Operation::Read, &image, &topic.name)
                }
            });
            match known {
                // A missing topic appears in the response even if the request lists no partitions
                // for it.
                Err(failure) => {
                    let topic_index = results.topic(topic, id);
                    results.fail_all(topic_index, topic, failure.code);
                }
                Ok(_) if topic.partitions.is_empty() => {}
                Ok(known) => {
                    let topic_index = results.index_or_add(topic, known.id);
                    let index =
                        |sent: &OffsetCommitRequestPartition| PartitionIndex(sent.partition_index);
                    let (here, elsewhere): (Vec<_>, Vec<_>) = topic
                        .partitions
                        .iter()
                        .cloned()
                        .partition(|sent| known.partition(index(sent)).is_some());
                    let unknown = ResponseError::UnknownTopicOrPartition.code();
                    elsewhere.iter().for_each(|sent| {
                        results.add_result(topic_index, sent.partition_index, unknown)
                    });
                    let name = TopicName(StrBytes::from_string(known.name.to_string()));
                    topics.extend(
                        (!here.is_empty())
                            .then(|| topic_offsets((&name, Some(known.id)), &here, fields)),
                    );
                }
            }
        }
        let has_retention = call.version <= RETENTION_UNTIL && request.retention_time_ms >= 0;
        let commit = CommitRequest {
            group: request.group_id.to_string(),
            member: request.member_id.to_string(),
            instance: request
                .group_instance_id
                .map(|instance| instance.to_string()),
            generation: request.generation_id_or_member_epoch,
            has_member_epoch: call.version >= MEMBER_EPOCH_SINCE,
            retention_ms: has_retention.then_some(request.retention_time_ms),
            topics,
        };
        if !commit.topics.is_empty() {
            self.commit(call, &image, commit, &mut results).await;
        }
        OffsetCommitResponse::default().with_topics(results.topics)
    }

    async fn commit(
        &self,
        call: &Call<'_>,
        image: &Image,
        commit: CommitRequest,
        results: &mut TopicResults,
    ) {
        let requested: Vec<(String, Vec<i32>)> = commit.topics.iter().map(partitions_of).collect();
        let result = self.coordinator.commit(commit).await;
        let id_of = |name: &str| image.topic_id(name).unwrap_or(TopicId::ZERO);
        match result {
            Err(error) => {
                let code = match Failure::from(error).code {
                    ResponseError::GroupIdNotFound if call.version < GROUP_NOT_FOUND_SINCE => {
                        ResponseError::IllegalGeneration
                    }
                    code => code,
                };
                for (name, partitions) in requested {
                    let topic_index = results.index_of(&name, id_of(&name));
                    partitions.into_iter().for_each(|partition| {
                        results.add_result(topic_index, partition, code.code())
                    });
                }
            }
            Ok(committed) => {
                for topic in committed {
                    let topic_index = results.index_of(&topic.topic, id_of(&topic.topic));
                    for partition in topic.partitions {
                        let code = partition
                            .result
                            .as_ref()
                            .map_or_else(|error| codes::group(error).code(), |()| 0);
                        results.add_result(topic_index, partition.partition, code);
                    }
                }
            }
        }
    }
}

/// Converts a topic's offsets. `fields` returns index, offset, leader epoch and metadata of a
/// partition, from either kind of commit request.
pub(super) fn topic_offsets<'a, P>(
    (name, id): (&TopicName, Option<TopicId>),
    partitions: &'a [P],
    fields: impl Fn(&'a P) -> (i32, i64, i32, Option<&'a StrBytes>),
) -> ByTopic<OffsetCommit> {
    let offset = |sent| {
        let (partition, offset, leader_epoch, metadata) = fields(sent);
        OffsetCommit {
            partition,
            offset: Offset(offset),
            leader_epoch: LeaderEpoch(leader_epoch),
            metadata: metadata.map(ToString::to_string).unwrap_or_default(),
            topic_id: id.unwrap_or(TopicId::ZERO),
        }
    };
    ByTopic {
        topic: name.to_string(),
        partitions: partitions.iter().map(offset).collect(),
    }
}

fn fields(sent: &OffsetCommitRequestPartition) -> (i32, i64, i32, Option<&StrBytes>) {
    (
        sent.partition_index,
        sent.committed_offset,
        sent.committed_leader_epoch,
        sent.committed_metadata.as_ref(),
    )
}

/// Results by partition, with topics in the order of the request.
#[derive(Default)]
struct TopicResults {
    topics: Vec<OffsetCommitResponseTopic>,
    /// Index in `topics` by topic id. Missing topics have separate entries.
    indexes: BTreeMap<TopicId, usize>,
}

impl TopicResults {
    fn topic(&mut self, topic: &OffsetCommitRequestTopic, id: TopicId) -> usize {
        self.topics.push(
            OffsetCommitResponseTopic::default()
                .with_name(topic.name.clone())
                .with_topic_id(id.0),
        );
        let topic_index = self.topics.len() - 1;
        self.indexes.entry(id).or_insert(topic_index);
        topic_index
    }

    /// Returns the index of a topic's entry, which repeated topics share.
    fn index_or_add(&mut self, topic: &OffsetCommitRequestTopic, id: TopicId) -> usize {
        let known = self.indexes.get(&id).copied();
        known.unwrap_or_else(|| self.topic(topic, id))
    }

    fn index_of(&mut self, name: &str, id: TopicId) -> usize {
        let name = TopicName(name.to_owned().into());
        self.index_or_add(&OffsetCommitRequestTopic::default().with_name(name), id)
    }

    fn add_result(&mut self, topic_index: usize, partition: i32, code: i16) {
        let answer = OffsetCommitResponsePartition::default()
            .with_partition_index(partition)
            .with_error_code(code);
        self.topics[topic_index].partitions.push(answer);
    }

    fn fail_all(
        &mut self,
        topic_index: usize,
        topic: &OffsetCommitRequestTopic,
        code: ResponseError,
    ) {
        topic.partitions.iter().for_each(|partition| {
            self.add_result(topic_index, partition.partition_index, code.code())
        });
    }
}

fn partitions_of(topic: &ByTopic<OffsetCommit>) -> (String, Vec<i32>) {
    (
        topic.topic.clone(),
        topic
            .partitions
            .iter()
            .map(|partition| partition.partition)
            .collect(),
    )
}
