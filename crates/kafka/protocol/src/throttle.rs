//! The throttle time field that most responses have.

use crate::messages;

/// A response that may have a throttle time.
pub trait Throttled {
    /// Sets the throttle time if the response has the field.
    fn set_throttle_time_ms(&mut self, milliseconds: i32);
}

macro_rules! throttled {
    (yes: $($with:ident),* $(,)?; no: $($without:ident),* $(,)?;) => {
        $(
            impl Throttled for messages::$with {
                fn set_throttle_time_ms(&mut self, milliseconds: i32) {
                    self.throttle_time_ms = milliseconds;
                }
            }
        )*
        $(
            impl Throttled for messages::$without {
                fn set_throttle_time_ms(&mut self, _milliseconds: i32) {}
            }
        )*
    };
}

throttled! {
    yes: AddOffsetsToTxnResponse, AddPartitionsToTxnResponse, AlterClientQuotasResponse, AlterConfigsResponse,
        AlterPartitionReassignmentsResponse, AlterReplicaLogDirsResponse, AlterShareGroupOffsetsResponse, AlterUserScramCredentialsResponse,
        ApiVersionsResponse, ConsumerGroupDescribeResponse, ConsumerGroupHeartbeatResponse, CreateAclsResponse, CreateDelegationTokenResponse,
        CreatePartitionsResponse, CreateTopicsResponse, DeleteAclsResponse, DeleteGroupsResponse, DeleteRecordsResponse,
        DeleteShareGroupOffsetsResponse, DeleteTopicsResponse, DescribeAclsResponse, DescribeClientQuotasResponse, DescribeClusterResponse,
        DescribeConfigsResponse, DescribeDelegationTokenResponse, DescribeGroupsResponse, DescribeLogDirsResponse, DescribeProducersResponse,
        DescribeShareGroupOffsetsResponse, DescribeTopicPartitionsResponse, DescribeTransactionsResponse,
        DescribeUserScramCredentialsResponse, ElectLeadersResponse, EndTxnResponse, ExpireDelegationTokenResponse, FetchResponse,
        FindCoordinatorResponse, GetTelemetrySubscriptionsResponse, HeartbeatResponse, IncrementalAlterConfigsResponse,
        InitProducerIdResponse, JoinGroupResponse, LeaveGroupResponse, ListConfigResourcesResponse, ListGroupsResponse, ListOffsetsResponse,
        ListPartitionReassignmentsResponse, ListTransactionsResponse, MetadataResponse, OffsetCommitResponse, OffsetDeleteResponse,
        OffsetFetchResponse, OffsetForLeaderEpochResponse, ProduceResponse, PushTelemetryResponse, RenewDelegationTokenResponse,
        ShareAcknowledgeResponse, ShareFetchResponse, ShareGroupDescribeResponse, ShareGroupHeartbeatResponse, SyncGroupResponse,
        TxnOffsetCommitResponse, UnregisterBrokerResponse, UpdateFeaturesResponse;
    no: DeleteShareGroupStateResponse, DescribeQuorumResponse, InitializeShareGroupStateResponse,
        ReadShareGroupStateResponse, ReadShareGroupStateSummaryResponse, SaslAuthenticateResponse,
        SaslHandshakeResponse, WriteShareGroupStateResponse, WriteTxnMarkersResponse;
}
