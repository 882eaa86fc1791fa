//! TxnOffsetCommit: commits offsets as part of a transaction.

use super::offset_commit::topic_offsets;
use crate::codes;
use crate::service::{Broker, Call};
use crate::topics;
use crate::transactions::{code, transactional_producer};
use kafka_protocol::messages::TopicName;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka_protocol::protocol::StrBytes;
use millstream_coordinator::Error;
use millstream_group::{ByTopic, CommitRequest, PartitionResult};
use millstream_metadata::Image;
use millstream_metadata::access::Operation;
use millstream_protocol::ResponseError;
use millstream_txn::Version;

/// First version with TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 4;
/// First version in which the broker adds the group's partition to the transaction (KIP-890).
const TRANSACTION_V2_SINCE: i16 = 5;

impl Broker {
    /// Responds after the offsets are written.
    pub(crate) async fn txn_offset_commit(
        &self,
        call: &Call<'_>,
        request: TxnOffsetCommitRequest,
    ) -> TxnOffsetCommitResponse {
        let image = self.image();
        let (known, mut topics) = split_existing(call, &image, request.topics);
        if known.is_empty() {
            return TxnOffsetCommitResponse::default().with_topics(topics);
        }
        // This check precedes those of the producer, as in Kafka.
        if request.group_id.is_empty() {
            known.iter().for_each(|topic| {
                add(
                    &mut topics,
                    topic_result(topic, ResponseError::InvalidGroupId.code()),
                )
            });
            return TxnOffsetCommitResponse::default().with_topics(topics);
        }
        let commit = CommitRequest {
            group: request.group_id.to_string(),
            member: request.member_id.to_string(),
            instance: request
                .group_instance_id
                .map(|instance| instance.to_string()),
            generation: request.generation_id_or_member_epoch,
            has_member_epoch: true,
            retention_ms: None,
            topics: known
                .iter()
                .map(|topic| {
                    topic_offsets(
                        (&topic.name, image.topic_id(&topic.name)),
                        &topic.partitions,
                        fields,
                    )
                })
                .collect(),
        };
        let version = if call.version >= TRANSACTION_V2_SINCE {
            Version::EpochBump
        } else {
            Version::Classic
        };
        let identity = (request.producer_id, request.producer_epoch);
        let transactional_producer =
            transactional_producer(&request.transactional_id, identity, version);
        match self
            .coordinator
            .commit_in_transaction(&transactional_producer, commit)
            .await
        {
            Err(error) => {
                let code = refusal(error, call.version);
                known
                    .iter()
                    .for_each(|topic| add(&mut topics, topic_result(topic, code)));
            }
            Ok(answers) => answers.into_iter().for_each(|topic| {
                add(&mut topics, topic_response(topic));
            }),
        }
        TxnOffsetCommitResponse::default().with_topics(topics)
    }
}

fn topic_response(topic: ByTopic<PartitionResult>) -> TxnOffsetCommitResponseTopic {
    let partitions = topic.partitions.iter().map(|partition| {
        let code = partition
            .result
            .as_ref()
            .map_or_else(|error| codes::group(error).code(), |()| 0);
        partition_result(partition.partition, code)
    });
    let partitions = partitions.collect();
    let name = TopicName(topic.topic.into());
    TxnOffsetCommitResponseTopic::default()
        .with_name(name)
        .with_partitions(partitions)
}

/// Splits the offsets into those of existing partitions and the error responses for all others.
fn split_existing(
    call: &Call<'_>,
    image: &Image,
    topics: Vec<TxnOffsetCommitRequestTopic>,
) -> (
    Vec<TxnOffsetCommitRequestTopic>,
    Vec<TxnOffsetCommitResponseTopic>,
) {
    let mut known = Vec::with_capacity(topics.len());
    let mut unknown = Vec::new();
    for topic in topics {
        if let Err(failure) = call.access.topic(Operation::Read, &topic.name) {
            unknown.push(topic_result(&topic, failure.code.code()));
            continue;
        }
        let (here, elsewhere): (Vec<_>, Vec<_>) =
            topic.partitions.into_iter().partition(|partition| {
                topics::has_partition(image, &topic.name, partition.partition_index)
            });
        let part = |partitions| {
            TxnOffsetCommitRequestTopic::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions)
        };
        // A missing topic appears in the response even if the request lists no partitions for it.
        if !elsewhere.is_empty() || image.topic_named(&topic.name).is_none() {
            unknown.push(topic_result(
                &part(elsewhere),
                ResponseError::UnknownTopicOrPartition.code(),
            ));
        }
        if !here.is_empty() {
            known.push(part(here));
        }
    }
    (known, unknown)
}

/// Adds the results of some partitions to the entry of their topic.
fn add(topics: &mut Vec<TxnOffsetCommitResponseTopic>, topic: TxnOffsetCommitResponseTopic) {
    match topics.iter_mut().find(|known| known.name == topic.name) {
        Some(known) => known.partitions.extend(topic.partitions),
        None => topics.push(topic),
    }
}

/// Returns the code of an error. Producers do not know GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH,
/// and get ILLEGAL_GENERATION instead.
fn refusal(error: Error, version: i16) -> i16 {
    match error {
        Error::Transaction(millstream_txn::Error::NotAdded { .. }) if version < ABORTABLE_SINCE => {
            ResponseError::InvalidTxnState.code()
        }
        Error::Group(
            millstream_group::Error::GroupIdNotFound { .. }
            | millstream_group::Error::StaleMemberEpoch { .. },
        ) => ResponseError::IllegalGeneration.code(),
        error => code(error, false),
    }
}

fn fields(sent: &TxnOffsetCommitRequestPartition) -> (i32, i64, i32, Option<&StrBytes>) {
    (
        sent.partition_index,
        sent.committed_offset,
        sent.committed_leader_epoch,
        sent.committed_metadata.as_ref(),
    )
}

fn partition_result(index: i32, code: i16) -> TxnOffsetCommitResponsePartition {
    TxnOffsetCommitResponsePartition::default()
        .with_partition_index(index)
        .with_error_code(code)
}

pub(crate) fn topic_result(
    topic: &TxnOffsetCommitRequestTopic,
    code: i16,
) -> TxnOffsetCommitResponseTopic {
    let partitions = topic
        .partitions
        .iter()
        .map(|partition| partition_result(partition.partition_index, code));
    TxnOffsetCommitResponseTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(partitions.collect())
}
