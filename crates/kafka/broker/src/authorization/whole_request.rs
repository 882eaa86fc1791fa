//! Permissions that a request needs as a whole, before its handler runs.

use super::{Access, responses};
use crate::codes::Failure;
use crate::service::Call;
use kafka_protocol::messages::{self as wire, GroupId, TopicName};
use millstream_metadata::access::Operation::{
    Alter, AlterConfigs, ClusterAction, Delete, Describe, DescribeConfigs, Read, Write,
};
use millstream_metadata::access::Resource;
use millstream_protocol::{RequestKind, ResponseKind};

/// Returns a response with only the error code if the check fails.
macro_rules! code {
    ($check:expr, $response:ident) => {
        wire::$response::default()
            .with_error_code($check.err()?.code.code())
            .into()
    };
}

/// Returns a response with only the error code and message if the check fails.
macro_rules! message {
    ($check:expr, $response:ident) => {{
        let failure = $check.err()?;
        wire::$response::default()
            .with_error_code(failure.code.code())
            .with_error_message(failure.text())
            .into()
    }};
}

/// Returns the response to a request that the client may not make. The match is exhaustive, so that
/// a new API needs a decision about its permissions.
#[expect(clippy::too_many_lines, reason = "a table with one line per API")]
pub(crate) fn refusal(call: &Call<'_>, request: &RequestKind) -> Option<ResponseKind> {
    use RequestKind as R;
    let access = call.access;
    let cluster = |operation| access.cluster(operation);
    let in_transaction = |id: &str, group: &str| {
        access
            .transactional_id(Write, id)
            .and_then(|()| access.group(Read, group))
    };
    Some(match request {
        R::JoinGroup(it) => responses::join_group(call, &access.group(Read, &it.group_id).err()?),
        R::Heartbeat(it) => code!(access.group(Read, &it.group_id), HeartbeatResponse),
        R::LeaveGroup(it) => code!(access.group(Read, &it.group_id), LeaveGroupResponse),
        R::OffsetDelete(it) => code!(access.group(Delete, &it.group_id), OffsetDeleteResponse),
        R::ConsumerGroupHeartbeat(it) => {
            message!(
                member(access, &it.group_id, it.subscribed_topic_names.as_deref()),
                ConsumerGroupHeartbeatResponse
            )
        }
        R::ShareGroupHeartbeat(it) => {
            message!(
                access.share_group(&it.group_id).and_then(|()| member(
                    access,
                    &it.group_id,
                    it.subscribed_topic_names.as_deref()
                )),
                ShareGroupHeartbeatResponse
            )
        }
        R::AlterShareGroupOffsets(it) => message!(
            access.share_group(&it.group_id),
            AlterShareGroupOffsetsResponse
        ),
        R::DeleteShareGroupOffsets(it) => message!(
            access.group(Delete, &it.group_id),
            DeleteShareGroupOffsetsResponse
        ),
        R::AddOffsetsToTxn(it) => code!(
            in_transaction(&it.transactional_id, &it.group_id),
            AddOffsetsToTxnResponse
        ),
        R::TxnOffsetCommit(it) => responses::txn_offset_commit(
            it,
            &in_transaction(&it.transactional_id, &it.group_id).err()?,
        ),
        R::EndTxn(it) => code!(
            access.transactional_id(Write, &it.transactional_id),
            EndTxnResponse
        ),
        R::WriteTxnMarkers(it) => responses::write_txn_markers(
            it,
            &access
                .cluster_or(Alter, ClusterAction, Resource::CLUSTER)
                .err()?,
        ),
        R::DescribeLogDirs(_) => responses::describe_log_dirs(&cluster(Describe).err()?),
        R::ElectLeaders(it) => responses::elect_leaders(call, it, &cluster(Alter).err()?),
        R::AlterReplicaLogDirs(it) => responses::alter_replica_log_dirs(it, &cluster(Alter).err()?),
        R::AlterPartitionReassignments(it) => {
            responses::alter_reassignments(it, cluster(Alter).err()?)
        }
        R::ListPartitionReassignments(it) => {
            responses::list_reassignments(it, cluster(Describe).err()?)
        }
        R::AlterClientQuotas(it) => {
            responses::alter_client_quotas(it, &cluster(AlterConfigs).err()?)
        }
        R::DescribeUserScramCredentials(it) => {
            responses::describe_credentials(it, cluster(Describe).err()?)
        }
        R::DescribeQuorum(_) => message!(cluster(Describe), DescribeQuorumResponse),
        R::UpdateFeatures(_) => message!(cluster(Alter), UpdateFeaturesResponse),
        R::UnregisterBroker(_) => message!(cluster(Alter), UnregisterBrokerResponse),
        R::ListConfigResources(_) => code!(cluster(DescribeConfigs), ListConfigResourcesResponse),
        // These requests need no permission.
        R::ApiVersions(_)
        | R::SaslHandshake(_)
        | R::SaslAuthenticate(_)
        | R::GetTelemetrySubscriptions(_)
        | R::PushTelemetry(_)
        | R::DescribeCluster(_)
        | R::RenewDelegationToken(_)
        | R::ExpireDelegationToken(_)
        | R::DescribeDelegationToken(_) => return None,
        // The handlers of these requests check all permissions themselves.
        R::Produce(_)
        | R::Fetch(_)
        | R::Metadata(_)
        | R::ListOffsets(_)
        | R::OffsetForLeaderEpoch(_)
        | R::FindCoordinator(_)
        | R::SyncGroup(_)
        | R::ConsumerGroupDescribe(_)
        | R::OffsetCommit(_)
        | R::OffsetFetch(_)
        | R::DescribeGroups(_)
        | R::ListGroups(_)
        | R::DeleteGroups(_)
        | R::InitProducerId(_)
        | R::AddPartitionsToTxn(_)
        | R::DescribeTransactions(_)
        | R::ListTransactions(_)
        | R::DescribeProducers(_)
        | R::CreateTopics(_)
        | R::DeleteTopics(_)
        | R::CreatePartitions(_)
        | R::DeleteRecords(_)
        | R::DescribeConfigs(_)
        | R::AlterConfigs(_)
        | R::IncrementalAlterConfigs(_)
        | R::DescribeClientQuotas(_)
        | R::DescribeTopicPartitions(_)
        | R::DescribeAcls(_)
        | R::CreateAcls(_)
        | R::DeleteAcls(_)
        | R::CreateDelegationToken(_)
        | R::AlterUserScramCredentials(_)
        | R::ShareFetch(_)
        | R::ShareAcknowledge(_)
        | R::InitializeShareGroupState(_)
        | R::ReadShareGroupState(_)
        | R::WriteShareGroupState(_)
        | R::DeleteShareGroupState(_)
        | R::ReadShareGroupStateSummary(_)
        | R::ShareGroupDescribe(_)
        | R::DescribeShareGroupOffsets(_) => return None,
    })
}

fn member(access: &Access, group: &GroupId, topics: Option<&[TopicName]>) -> Result<(), Failure> {
    access.group(Read, group)?;
    topics
        .into_iter()
        .flatten()
        .try_for_each(|topic| access.topic(Describe, topic))
}
