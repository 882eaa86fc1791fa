//! Content of ApiVersions responses: APIs, versions and features.

use crate::{ApiKey, SERVED, StrBytes, advertised};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::ApiVersionsResponse;
use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};

/// Implemented level of Kafka's `metadata.version` feature: 4.3-IV0.
pub const METADATA_VERSION: i16 = 30;
/// Minimum `metadata.version` level that a Kafka 4 broker supports: 3.3-IV3.
pub const METADATA_VERSION_MIN: i16 = 7;

/// Implemented level of Kafka's `transaction.version` feature: the end of every transaction bumps
/// the producer epoch, and brokers add partitions to transactions on produce (KIP-890).
pub const TRANSACTION_VERSION: i16 = 2;

/// Implemented level of Kafka's `group.version` feature: the consumer group protocol (KIP-848).
pub const GROUP_VERSION: i16 = 1;

/// Implemented level of Kafka's `share.version` feature: share groups (KIP-932).
pub const SHARE_VERSION: i16 = 1;

/// A Kafka feature: behaviour with levels that a cluster agrees on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    /// Name in Kafka.
    pub name: &'static str,
    /// Minimum supported level.
    pub min: i16,
    /// Maximum supported level.
    pub max: i16,
    /// Finalized level.
    pub level: i16,
}

const FEATURES: [Feature; 4] = [
    Feature {
        name: "metadata.version",
        min: METADATA_VERSION_MIN,
        max: METADATA_VERSION,
        level: METADATA_VERSION,
    },
    Feature {
        name: "transaction.version",
        min: 0,
        max: TRANSACTION_VERSION,
        level: TRANSACTION_VERSION,
    },
    Feature {
        name: "group.version",
        min: 0,
        max: GROUP_VERSION,
        level: GROUP_VERSION,
    },
    Feature {
        name: "share.version",
        min: 0,
        max: SHARE_VERSION,
        level: SHARE_VERSION,
    },
];

impl Feature {
    /// Returns the feature with this name, if this node supports it.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        FEATURES.iter().find(|feature| feature.name == name)
    }
}

/// First version whose clients accept a minimum level of 0. In older versions such a feature is
/// listed as finalized, but not as supported.
const LEVEL_0_SINCE: i16 = 4;

/// Creates the response to an ApiVersions request of a supported `version`. `metadata_offset` is
/// the epoch of the finalized features: the offset up to which this node has applied the metadata
/// log.
#[must_use]
pub fn api_versions_response(metadata_offset: i64, version: i16) -> ApiVersionsResponse {
    let is_known = |min: i16| min > 0 || version >= LEVEL_0_SINCE;
    let supported = FEATURES
        .iter()
        .filter(|feature| is_known(feature.min))
        .map(|feature| {
            let key =
                SupportedFeatureKey::default().with_name(StrBytes::from_static_str(feature.name));
            key.with_min_version(feature.min)
                .with_max_version(feature.max)
        });
    let finalized = FEATURES.iter().map(|feature| {
        let key = FinalizedFeatureKey::default().with_name(StrBytes::from_static_str(feature.name));
        key.with_min_version_level(feature.level)
            .with_max_version_level(feature.level)
    });
    ApiVersionsResponse::default()
        .with_api_keys(SERVED.iter().filter_map(|api| api_version(*api)).collect())
        .with_supported_features(supported.collect())
        .with_finalized_features_epoch(metadata_offset)
        .with_finalized_features(finalized.collect())
}

/// Creates the response to an ApiVersions request of an unknown version. It is encoded in version 0
/// and contains the supported versions of ApiVersions, so that the client can retry (KIP-511).
#[must_use]
pub fn unsupported_api_versions_response() -> ApiVersionsResponse {
    ApiVersionsResponse::default()
        .with_error_code(ResponseError::UnsupportedVersion.code())
        .with_api_keys(api_version(ApiKey::ApiVersions).into_iter().collect())
}

fn api_version(api: ApiKey) -> Option<ApiVersion> {
    let range = advertised(api)?;
    Some(
        ApiVersion::default()
            .with_api_key(api as i16)
            .with_min_version(*range.start())
            .with_max_version(*range.end()),
    )
}
