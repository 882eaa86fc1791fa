//! Responses to refused requests. Each response repeats the request's items, with the error for
//! every item.

use crate::codes::Failure;
use crate::service::Call;
use kafka_protocol::messages as wire;
use millstream_protocol::{ResponseKind, StrBytes};

/// First version of JoinGroup whose protocol name can be null.
const NULLABLE_PROTOCOL_SINCE: i16 = 7;

pub(super) fn join_group(call: &Call<'_>, failure: &Failure) -> ResponseKind {
    let protocol = (call.version < NULLABLE_PROTOCOL_SINCE).then(StrBytes::default);
    wire::JoinGroupResponse::default()
        .with_error_code(failure.code.code())
        .with_protocol_name(protocol)
        .into()
}

pub(super) fn txn_offset_commit(
    request: &wire::TxnOffsetCommitRequest,
    failure: &Failure,
) -> ResponseKind {
    let topics = request
        .topics
        .iter()
        .map(|topic| crate::handlers::txn_offset_commit::topic_result(topic, failure.code.code()));
    wire::TxnOffsetCommitResponse::default()
        .with_topics(topics.collect())
        .into()
}

pub(super) fn write_txn_markers(
    request: &wire::WriteTxnMarkersRequest,
    failure: &Failure,
) -> ResponseKind {
    use crate::handlers::write_txn_markers::{Results, marker_result};
    let mut results = Results::new();
    for marker in &request.markers {
        let topics = marker
            .topics
            .iter()
            .filter(|topic| !topic.partition_indexes.is_empty())
            .map(|topic| {
                (
                    topic.name.clone(),
                    topic
                        .partition_indexes
                        .iter()
                        .map(|index| (*index, failure.code.code()))
                        .collect(),
                )
            });
        results.insert(marker.producer_id.0, topics.collect());
    }
    wire::WriteTxnMarkersResponse::default()
        .with_markers(results.into_iter().map(marker_result).collect())
        .into()
}

pub(super) fn describe_log_dirs(failure: &Failure) -> ResponseKind {
    wire::DescribeLogDirsResponse::default()
        .with_error_code(failure.code.code())
        .into()
}

pub(super) fn elect_leaders(
    call: &Call<'_>,
    request: &wire::ElectLeadersRequest,
    failure: &Failure,
) -> ResponseKind {
    use wire::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
    let failed = PartitionResult::default()
        .with_error_code(failure.code.code())
        .with_error_message(failure.clone().text());
    let topics = request.topic_partitions.iter().flatten().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|index| failed.clone().with_partition_id(*index));
        ReplicaElectionResult::default()
            .with_topic(topic.topic.clone())
            .with_partition_result(partitions.collect())
    });
    // Version 0 has no error code for the whole request.
    let code = if call.version == 0 {
        0
    } else {
        failure.code.code()
    };
    wire::ElectLeadersResponse::default()
        .with_error_code(code)
        .with_replica_election_results(topics.collect())
        .into()
}

pub(super) fn alter_replica_log_dirs(
    request: &wire::AlterReplicaLogDirsRequest,
    failure: &Failure,
) -> ResponseKind {
    use wire::alter_replica_log_dirs_response::{
        AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
    };
    let failed = AlterReplicaLogDirPartitionResult::default().with_error_code(failure.code.code());
    let topics = request
        .dirs
        .iter()
        .flat_map(|dir| &dir.topics)
        .map(|topic| {
            let partitions = topic
                .partitions
                .iter()
                .map(|index| failed.clone().with_partition_index(*index));
            AlterReplicaLogDirTopicResult::default()
                .with_topic_name(topic.name.clone())
                .with_partitions(partitions.collect())
        });
    wire::AlterReplicaLogDirsResponse::default()
        .with_results(topics.collect())
        .into()
}

pub(super) fn alter_reassignments(
    request: &wire::AlterPartitionReassignmentsRequest,
    failure: Failure,
) -> ResponseKind {
    use wire::alter_partition_reassignments_response::{
        ReassignablePartitionResponse, ReassignableTopicResponse,
    };
    let failed = ReassignablePartitionResponse::default().with_error_code(failure.code.code());
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic
            .partitions
            .iter()
            .map(|one| failed.clone().with_partition_index(one.partition_index));
        ReassignableTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    let response =
        wire::AlterPartitionReassignmentsResponse::default().with_responses(topics.collect());
    response
        .with_error_code(failure.code.code())
        .with_error_message(failure.text())
        .into()
}

pub(super) fn list_reassignments(
    request: &wire::ListPartitionReassignmentsRequest,
    failure: Failure,
) -> ResponseKind {
    use wire::list_partition_reassignments_response::{
        OngoingPartitionReassignment, OngoingTopicReassignment,
    };
    let topics = request.topics.iter().flatten().map(|topic| {
        let partition =
            |index: &i32| OngoingPartitionReassignment::default().with_partition_index(*index);
        let partitions = topic.partition_indexes.iter().map(partition);
        OngoingTopicReassignment::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    let response =
        wire::ListPartitionReassignmentsResponse::default().with_topics(topics.collect());
    response
        .with_error_code(failure.code.code())
        .with_error_message(failure.text())
        .into()
}

pub(super) fn alter_client_quotas(
    request: &wire::AlterClientQuotasRequest,
    failure: &Failure,
) -> ResponseKind {
    use wire::alter_client_quotas_response::{EntityData, EntryData};
    let failed = EntryData::default()
        .with_error_code(failure.code.code())
        .with_error_message(failure.clone().text());
    let entries = request.entries.iter().map(|entry| {
        let parts = entry.entity.iter().map(|part| {
            EntityData::default()
                .with_entity_type(part.entity_type.clone())
                .with_entity_name(part.entity_name.clone())
        });
        failed.clone().with_entity(parts.collect())
    });
    wire::AlterClientQuotasResponse::default()
        .with_entries(entries.collect())
        .into()
}

pub(super) fn describe_credentials(
    request: &wire::DescribeUserScramCredentialsRequest,
    failure: Failure,
) -> ResponseKind {
    use wire::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
    let failed = DescribeUserScramCredentialsResult::default().with_error_code(failure.code.code());
    let results = vec![failed; request.users.as_ref().map_or(0, Vec::len)];
    let response = wire::DescribeUserScramCredentialsResponse::default().with_results(results);
    response
        .with_error_code(failure.code.code())
        .with_error_message(failure.text())
        .into()
}
