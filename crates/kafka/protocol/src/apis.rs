//! Table of the served APIs, one line each. The request and response enums, the dispatch and the
//! versions are generated from it.

use crate::throttle::Throttled;
use crate::{ApiKey, Decodable, Error, Malformed, Message, StrBytes, client, messages, response};
use bytes::Bytes;
use kafka_protocol::protocol::VersionRange;
use std::ops::RangeInclusive;

/// Returns the served ones of a request's versions. The `kafka-protocol` crate also knows those of
/// Kafka 4.4, for which we have neither shapes nor handlers.
const fn served(api: ApiKey, known: VersionRange) -> RangeInclusive<i16> {
    let max = match api {
        ApiKey::ApiVersions => 4,
        ApiKey::DeleteGroups => 2,
        ApiKey::TxnOffsetCommit => 5,
        _ => known.max,
    };
    known.min..=max
}

macro_rules! apis {
    ($($api:ident, $request:ident, $response:ident;)*) => {
        /// Body of a request of a served API.
        #[derive(Debug, Clone, PartialEq)]
        pub enum RequestKind {
            $($api(messages::$request)),*
        }

        /// Body of a response of a served API.
        #[derive(Debug, Clone, PartialEq)]
        pub enum ResponseKind {
            $($api(messages::$response)),*
        }

        $(
            impl From<messages::$request> for RequestKind {
                fn from(body: messages::$request) -> Self {
                    Self::$api(body)
                }
            }

            impl From<messages::$response> for ResponseKind {
                fn from(body: messages::$response) -> Self {
                    Self::$api(body)
                }
            }
        )*

        /// All served APIs.
        pub const SERVED: &[ApiKey] = &[$(ApiKey::$api),*];

        /// Returns the supported versions of an API, or `None` if the API is not served.
        #[must_use]
        pub const fn supported(api: ApiKey) -> Option<RangeInclusive<i16>> {
            match api {
                $(ApiKey::$api => Some(served(api, <messages::$request as Message>::VERSIONS)),)*
                _ => None,
            }
        }

        impl RequestKind {
            #[must_use]
            pub const fn api(&self) -> ApiKey {
                match self {
                    $(Self::$api(_) => ApiKey::$api),*
                }
            }

            /// Encodes the request as a frame with its length prefix, the inverse of
            /// [`crate::decode`].
            ///
            /// # Errors
            /// Returns the errors of [`crate::encode_request`].
            pub fn encode(&self, version: i16, correlation_id: i32, client_id: Option<&StrBytes>) -> Result<Bytes, Error> {
                match self {
                    $(Self::$api(body) => client::encode_request(body, version, correlation_id, client_id)),*
                }
            }

            /// Decodes a body that has passed the shape check.
            pub(crate) fn decode(api: ApiKey, version: i16, body: &mut Bytes) -> Result<Self, Malformed> {
                let decoded = match api {
                    $(ApiKey::$api => messages::$request::decode(body, version).map(Self::$api),)*
                    _ => return Err(Malformed::Content { api, version, reason: "the API is not served".to_owned() }),
                };
                decoded.map_err(|error| Malformed::Content { api, version, reason: error.to_string() })
            }
        }

        impl ResponseKind {
            #[must_use]
            pub const fn api(&self) -> ApiKey {
                match self {
                    $(Self::$api(_) => ApiKey::$api),*
                }
            }

            /// Sets the throttle time if the response has such a field.
            pub fn set_throttle_time_ms(&mut self, milliseconds: i32) {
                match self {
                    $(Self::$api(body) => body.set_throttle_time_ms(milliseconds)),*
                }
            }

            pub(crate) fn encode(&self, version: i16, correlation_id: i32) -> Result<Bytes, Error> {
                match self {
                    $(Self::$api(body) => response::encode(body, version, correlation_id)),*
                }
            }
        }
    };
}

apis! {
    Produce, ProduceRequest, ProduceResponse;
    Fetch, FetchRequest, FetchResponse;
    ListOffsets, ListOffsetsRequest, ListOffsetsResponse;
    Metadata, MetadataRequest, MetadataResponse;
    OffsetCommit, OffsetCommitRequest, OffsetCommitResponse;
    OffsetFetch, OffsetFetchRequest, OffsetFetchResponse;
    FindCoordinator, FindCoordinatorRequest, FindCoordinatorResponse;
    JoinGroup, JoinGroupRequest, JoinGroupResponse;
    Heartbeat, HeartbeatRequest, HeartbeatResponse;
    LeaveGroup, LeaveGroupRequest, LeaveGroupResponse;
    SyncGroup, SyncGroupRequest, SyncGroupResponse;
    DescribeGroups, DescribeGroupsRequest, DescribeGroupsResponse;
    ListGroups, ListGroupsRequest, ListGroupsResponse;
    ApiVersions, ApiVersionsRequest, ApiVersionsResponse;
    CreateTopics, CreateTopicsRequest, CreateTopicsResponse;
    DeleteTopics, DeleteTopicsRequest, DeleteTopicsResponse;
    DeleteRecords, DeleteRecordsRequest, DeleteRecordsResponse;
    InitProducerId, InitProducerIdRequest, InitProducerIdResponse;
    OffsetForLeaderEpoch, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse;
    DescribeConfigs, DescribeConfigsRequest, DescribeConfigsResponse;
    AlterConfigs, AlterConfigsRequest, AlterConfigsResponse;
    DescribeLogDirs, DescribeLogDirsRequest, DescribeLogDirsResponse;
    CreatePartitions, CreatePartitionsRequest, CreatePartitionsResponse;
    DeleteGroups, DeleteGroupsRequest, DeleteGroupsResponse;
    IncrementalAlterConfigs, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse;
    OffsetDelete, OffsetDeleteRequest, OffsetDeleteResponse;
    DescribeCluster, DescribeClusterRequest, DescribeClusterResponse;
    AddPartitionsToTxn, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse;
    AddOffsetsToTxn, AddOffsetsToTxnRequest, AddOffsetsToTxnResponse;
    EndTxn, EndTxnRequest, EndTxnResponse;
    WriteTxnMarkers, WriteTxnMarkersRequest, WriteTxnMarkersResponse;
    TxnOffsetCommit, TxnOffsetCommitRequest, TxnOffsetCommitResponse;
    DescribeProducers, DescribeProducersRequest, DescribeProducersResponse;
    DescribeTransactions, DescribeTransactionsRequest, DescribeTransactionsResponse;
    ListTransactions, ListTransactionsRequest, ListTransactionsResponse;
    AlterReplicaLogDirs, AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse;
    ElectLeaders, ElectLeadersRequest, ElectLeadersResponse;
    AlterPartitionReassignments, AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse;
    ListPartitionReassignments, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse;
    DescribeClientQuotas, DescribeClientQuotasRequest, DescribeClientQuotasResponse;
    AlterClientQuotas, AlterClientQuotasRequest, AlterClientQuotasResponse;
    DescribeQuorum, DescribeQuorumRequest, DescribeQuorumResponse;
    UpdateFeatures, UpdateFeaturesRequest, UpdateFeaturesResponse;
    UnregisterBroker, UnregisterBrokerRequest, UnregisterBrokerResponse;
    GetTelemetrySubscriptions, GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse;
    PushTelemetry, PushTelemetryRequest, PushTelemetryResponse;
    ListConfigResources, ListConfigResourcesRequest, ListConfigResourcesResponse;
    DescribeTopicPartitions, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse;
    ConsumerGroupHeartbeat, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse;
    ConsumerGroupDescribe, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse;
    ShareFetch, ShareFetchRequest, ShareFetchResponse;
    ShareAcknowledge, ShareAcknowledgeRequest, ShareAcknowledgeResponse;
    InitializeShareGroupState, InitializeShareGroupStateRequest, InitializeShareGroupStateResponse;
    ReadShareGroupState, ReadShareGroupStateRequest, ReadShareGroupStateResponse;
    WriteShareGroupState, WriteShareGroupStateRequest, WriteShareGroupStateResponse;
    DeleteShareGroupState, DeleteShareGroupStateRequest, DeleteShareGroupStateResponse;
    ReadShareGroupStateSummary, ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse;
    ShareGroupHeartbeat, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse;
    ShareGroupDescribe, ShareGroupDescribeRequest, ShareGroupDescribeResponse;
    DescribeShareGroupOffsets, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse;
    AlterShareGroupOffsets, AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse;
    DeleteShareGroupOffsets, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse;
    DescribeAcls, DescribeAclsRequest, DescribeAclsResponse;
    CreateAcls, CreateAclsRequest, CreateAclsResponse;
    DeleteAcls, DeleteAclsRequest, DeleteAclsResponse;
    CreateDelegationToken, CreateDelegationTokenRequest, CreateDelegationTokenResponse;
    RenewDelegationToken, RenewDelegationTokenRequest, RenewDelegationTokenResponse;
    ExpireDelegationToken, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse;
    DescribeDelegationToken, DescribeDelegationTokenRequest, DescribeDelegationTokenResponse;
    SaslHandshake, SaslHandshakeRequest, SaslHandshakeResponse;
    SaslAuthenticate, SaslAuthenticateRequest, SaslAuthenticateResponse;
    DescribeUserScramCredentials, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse;
    AlterUserScramCredentials, AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse;
}

/// Returns the versions of an API in ApiVersions responses. They equal [`supported`] except for
/// Produce, which is advertised from version 0: librdkafka assumes that a broker without Produce v0
/// does not support compression, and silently disables it.
#[must_use]
pub fn advertised(api: ApiKey) -> Option<RangeInclusive<i16>> {
    let range = supported(api)?;
    match api {
        ApiKey::Produce => Some(0..=*range.end()),
        _ => Some(range),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_those_of_the_request() {
        assert_eq!(supported(ApiKey::OffsetCommit), Some(2..=10));
        assert_eq!(supported(ApiKey::OffsetFetch), Some(1..=10));
        assert_eq!(supported(ApiKey::InitProducerId), Some(0..=5));
        assert_eq!(supported(ApiKey::Fetch), Some(4..=18));
        assert_eq!(supported(ApiKey::Vote), None);
    }

    #[test]
    fn versions_of_kafka_4_4_are_not_served() {
        assert_eq!(supported(ApiKey::ApiVersions), Some(0..=4));
        assert_eq!(supported(ApiKey::DeleteGroups), Some(0..=2));
        assert_eq!(supported(ApiKey::TxnOffsetCommit), Some(0..=5));
    }

    #[test]
    fn produce_is_advertised_from_version_0() {
        assert_eq!(advertised(ApiKey::Produce), Some(0..=13));
        assert_eq!(supported(ApiKey::Produce), Some(3..=13));
    }

    #[test]
    fn no_api_is_served_twice_and_each_has_versions() {
        for (index, api) in SERVED.iter().enumerate() {
            assert!(!SERVED[..index].contains(api), "{api:?}");
            assert!(
                supported(*api).is_some_and(|range| !range.is_empty()),
                "{api:?}"
            );
        }
    }
}
