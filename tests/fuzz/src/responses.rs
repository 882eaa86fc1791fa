//! Fuzzes the responses that a link reads from another cluster. The input is the API key, the
//! version and the frame. It must be decoded or refused.

use bytes::Bytes;
use millstream_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use millstream_protocol::messages::fetch_response::{
    AbortedTransaction, FetchableTopicResponse, PartitionData,
};
use millstream_protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use millstream_protocol::{ApiKey, Message, decode_response, encode, messages as api};

/// Defines the target for requests, each with the response that seeds all its versions.
macro_rules! responses {
    ($($key:ident $request:ident $seed:expr,)*) => {
        /// Runs the target with `bytes` as input.
        pub fn run(bytes: &[u8]) {
            let [key, version, frame @ ..] = bytes else { return };
            let frame = Bytes::copy_from_slice(frame);
            match ApiKey::try_from(i16::from(*key)) {
                $(Ok(ApiKey::$key) => {
                    let _ = decode_response::<api::$request>(frame, i16::from(*version));
                })*
                _ => {}
            }
        }

        /// Returns a response of every version.
        #[must_use]
        pub fn seeds() -> Vec<Vec<u8>> {
            let mut seeds = Vec::new();
            $(for version in 0..=<api::$request as Message>::VERSIONS.max {
                if let Ok(frame) = encode(&$seed, version, 1) {
                    let head = [ApiKey::$key as u8, version.to_be_bytes()[1]];
                    seeds.push([&head[..], &frame[4..]].concat());
                }
            })*
            seeds
        }
    };
}

responses! {
    ApiVersions ApiVersionsRequest api::ApiVersionsResponse::default(),
    SaslHandshake SaslHandshakeRequest api::SaslHandshakeResponse::default(),
    SaslAuthenticate SaslAuthenticateRequest api::SaslAuthenticateResponse::default(),
    Metadata MetadataRequest metadata(),
    Fetch FetchRequest fetch(),
    ListOffsets ListOffsetsRequest api::ListOffsetsResponse::default(),
    OffsetForLeaderEpoch OffsetForLeaderEpochRequest api::OffsetForLeaderEpochResponse::default(),
    DescribeConfigs DescribeConfigsRequest api::DescribeConfigsResponse::default(),
    FindCoordinator FindCoordinatorRequest api::FindCoordinatorResponse::default(),
    ListGroups ListGroupsRequest api::ListGroupsResponse::default(),
    DescribeGroups DescribeGroupsRequest api::DescribeGroupsResponse::default(),
    OffsetFetch OffsetFetchRequest api::OffsetFetchResponse::default(),
    DescribeAcls DescribeAclsRequest acls(),
}

fn metadata() -> api::MetadataResponse {
    let partition = MetadataResponsePartition::default().with_isr_nodes(vec![api::BrokerId(1)]);
    let topic = MetadataResponseTopic::default().with_partitions(vec![partition]);
    api::MetadataResponse::default().with_topics(vec![topic])
}

fn fetch() -> api::FetchResponse {
    let partition = PartitionData::default()
        .with_aborted_transactions(Some(vec![AbortedTransaction::default()]))
        .with_records(Some(Bytes::from_static(b"records")));
    let topic = FetchableTopicResponse::default().with_partitions(vec![partition]);
    api::FetchResponse::default().with_responses(vec![topic])
}

fn acls() -> api::DescribeAclsResponse {
    let resource = DescribeAclsResource::default().with_acls(vec![AclDescription::default()]);
    api::DescribeAclsResponse::default().with_resources(vec![resource])
}
