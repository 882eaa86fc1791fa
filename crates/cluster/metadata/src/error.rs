//! Errors of decisions. They are detailed enough to map to the error codes of Kafka and of the
//! schema registry.

use millstream_types::{
    BrokerEpoch, BrokerId, ConfigError, DirectoryId, ErrorKind, PartitionIndex, TopicId,
};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// Reason for refusing a request. Other nodes get it in the answer to a forwarded request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum Error {
    /// Kafka's INVALID_TOPIC_EXCEPTION.
    #[error("topic name is invalid: {reason}")]
    InvalidTopicName { name: String, reason: String },
    /// Kafka's INVALID_TOPIC_EXCEPTION: both topics would have the same name in metrics.
    #[error(
        "topic {name:?} collides with existing topic: {existing}; '.' and '_' count as one, so choose another name"
    )]
    TopicNameCollision { name: String, existing: String },
    /// Kafka's TOPIC_ALREADY_EXISTS.
    #[error("topic {name:?} already exists")]
    TopicExists { name: String },
    /// Kafka's UNKNOWN_TOPIC_OR_PARTITION.
    #[error("topic {name:?} does not exist")]
    UnknownTopic { name: String },
    /// Kafka's UNKNOWN_TOPIC_ID.
    #[error("no topic has the id {id}")]
    UnknownTopicId { id: TopicId },
    /// Kafka's UNKNOWN_TOPIC_OR_PARTITION.
    #[error("the topic {topic:?} has no partition {partition}")]
    UnknownPartition {
        topic: String,
        partition: PartitionIndex,
    },
    /// Kafka's INVALID_PARTITIONS.
    #[error("{reason} (topic {topic:?})")]
    InvalidPartitions { topic: String, reason: String },
    /// Kafka's INVALID_REPLICATION_FACTOR.
    #[error("{reason}")]
    InvalidReplicationFactor { reason: String },
    /// Kafka's INVALID_REPLICA_ASSIGNMENT.
    #[error("{reason}")]
    InvalidReplicaAssignment { reason: String },
    /// Kafka's INVALID_CONFIG.
    #[error(transparent)]
    InvalidConfig(#[from] ConfigError),
    /// Kafka's INVALID_CONFIG: options that contradict each other, or an operation that the option
    /// does not support.
    #[error("{reason}")]
    ConfigRefused { reason: String },
    /// Kafka's INVALID_REQUEST.
    #[error("{reason}")]
    InvalidRequest { reason: String },
    /// Kafka's UNACCEPTABLE_CREDENTIAL.
    #[error("{reason} (user {user:?})")]
    UnacceptableCredential { user: String, reason: String },
    /// Kafka's UNSUPPORTED_SASL_MECHANISM.
    #[error(
        "unknown SCRAM mechanism {number}: expected 1 for SCRAM-SHA-256 or 2 for SCRAM-SHA-512"
    )]
    UnknownScram { number: i8 },
    /// Kafka's RESOURCE_NOT_FOUND.
    #[error(
        "attempt to delete a user credential that does not exist: user {user:?} has none for {mechanism}"
    )]
    UnknownCredential {
        user: String,
        mechanism: Cow<'static, str>,
    },
    /// Kafka's DUPLICATE_RESOURCE.
    #[error("a user credential cannot be altered twice in the same request: user {user:?}")]
    CredentialTwice { user: String },
    /// Kafka's THROTTLING_QUOTA_EXCEEDED.
    #[error("the client has used up its quota {quota}: try again in {wait_ms} ms")]
    QuotaExceeded {
        quota: Cow<'static, str>,
        wait_ms: u64,
    },
    /// Kafka's BROKER_ID_NOT_REGISTERED.
    #[error("broker ID {broker} is not currently registered")]
    UnknownBroker { broker: BrokerId },
    /// Kafka's STALE_BROKER_EPOCH.
    #[error("broker {broker} has epoch {current}; {given} is stale: register again")]
    StaleBrokerEpoch {
        broker: BrokerId,
        given: BrokerEpoch,
        current: BrokerEpoch,
    },
    /// Kafka's DUPLICATE_BROKER_REGISTRATION.
    #[error(
        "another running process is registered as broker {broker}; stop it, or use another node id for this one"
    )]
    DuplicateBroker { broker: BrokerId },
    /// The broker returned with a different data folder than the one it was registered with.
    #[error(
        "broker {broker} was registered with the data folder {stored}, but now has {given}; restore the original folder, or unregister the broker first"
    )]
    DirectoryChanged {
        broker: BrokerId,
        stored: DirectoryId,
        given: DirectoryId,
    },
    /// A joining node has the cluster address of a broker that is not fenced.
    #[error(
        "node {broker} runs with the cluster address {address} already; set cluster.listener to an address that only this node has and that the others can reach"
    )]
    AddressInUse { broker: BrokerId, address: String },
    /// Kafka's LEADER_NOT_AVAILABLE, after which clients try again.
    #[error("{}", .0.problem().unwrap_or_default())]
    WaitsForRestore(crate::bucket::Standing),
    /// Kafka's UNKNOWN_SERVER_ERROR: all ids are used up.
    #[error("all {what} are used up")]
    IdsExhausted { what: Cow<'static, str> },
    /// Kafka's POLICY_VIOLATION: see [`crate::admission`].
    #[error("no room for {subject}: {reason}")]
    NoRoom { subject: String, reason: String },
    /// The request does not fit the link of a topic.
    #[error("{reason}")]
    Linked { reason: String },
    /// The deployment was changed concurrently.
    #[error(
        "{kind} {name:?} was changed by another request and is at generation {stored}, so generation {given} was not stored: read it again and retry"
    )]
    DeploymentConflict {
        kind: String,
        name: String,
        stored: u32,
        given: u32,
    },
    #[error("{kind} {name:?} does not exist")]
    UnknownDeployment { kind: String, name: String },
    /// The registry's 40401.
    #[error("subject {subject:?} not found")]
    UnknownSubject { subject: String },
    /// The registry's 40402.
    #[error("version {version} not found in subject {subject:?}")]
    UnknownSchemaVersion { subject: String, version: i32 },
    /// The registry's 40403.
    #[error("schema {id} not found")]
    UnknownSchema { id: i32 },
    /// The registry's 40404.
    #[error(
        "the subject {subject:?} is soft-deleted already; delete it with permanent=true to remove it permanently"
    )]
    SubjectSoftDeleted { subject: String },
    /// The registry's 40405.
    #[error("the subject {subject:?} is not soft-deleted; delete it first without permanent=true")]
    SubjectNotSoftDeleted { subject: String },
    /// The registry's 40406.
    #[error(
        "version {version} of {subject:?} is soft-deleted already; delete it with permanent=true to remove it permanently"
    )]
    SchemaVersionSoftDeleted { subject: String, version: i32 },
    /// The registry's 40407.
    #[error(
        "version {version} of {subject:?} is not soft-deleted; delete it first without permanent=true"
    )]
    SchemaVersionNotSoftDeleted { subject: String, version: i32 },
    /// The registry's 40408.
    #[error("the subject {subject:?} has no compatibility level of its own")]
    NoSubjectCompatibility { subject: String },
    /// The registry's 42201.
    #[error("the schema for {subject:?} is invalid: {reason}")]
    InvalidSchema { subject: String, reason: String },
    /// The registry's 42203.
    #[error("invalid compatibility level {level:?}: expected one of {expected}")]
    InvalidCompatibility { level: String, expected: String },
    /// The registry's 42205.
    #[error("{reason}")]
    SchemaNotPermitted { reason: String },
    /// The registry's 42206.
    #[error("version {version} of {subject:?} is referenced by {by}; delete that first")]
    SchemaReferenced {
        subject: String,
        version: i32,
        by: String,
    },
    /// The subject got a new version between the compatibility check and the registration.
    #[error(
        "the subject {subject:?} changed meanwhile: its latest version is {latest:?}; check compatibility again and retry"
    )]
    SubjectChanged {
        subject: String,
        latest: Option<i32>,
    },
    /// A newer version of Millstream wrote the record.
    #[error(
        "a metadata record {tag:?} was written by a newer version of Millstream ({reason}); start that version"
    )]
    NewerRecord { tag: String, reason: String },
    /// The content is not a valid record.
    #[error("a metadata record can't be read: {reason}")]
    CorruptRecord { reason: String },
    /// The record contradicts earlier ones.
    #[error("a metadata record contradicts earlier ones: {reason}")]
    Contradiction { reason: String },
}

impl Error {
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::InvalidTopicName { .. }
            | Self::TopicNameCollision { .. }
            | Self::InvalidPartitions { .. }
            | Self::InvalidReplicationFactor { .. }
            | Self::InvalidReplicaAssignment { .. }
            | Self::InvalidConfig(_)
            | Self::ConfigRefused { .. }
            | Self::InvalidRequest { .. }
            | Self::UnacceptableCredential { .. }
            | Self::UnknownScram { .. }
            | Self::CredentialTwice { .. }
            | Self::InvalidSchema { .. }
            | Self::SchemaNotPermitted { .. }
            | Self::InvalidCompatibility { .. } => ErrorKind::Invalid,
            Self::UnknownTopic { .. }
            | Self::UnknownTopicId { .. }
            | Self::UnknownPartition { .. }
            | Self::UnknownBroker { .. }
            | Self::UnknownCredential { .. }
            | Self::UnknownDeployment { .. }
            | Self::UnknownSubject { .. }
            | Self::UnknownSchemaVersion { .. }
            | Self::UnknownSchema { .. }
            | Self::SubjectSoftDeleted { .. }
            | Self::SubjectNotSoftDeleted { .. }
            | Self::SchemaVersionSoftDeleted { .. }
            | Self::SchemaVersionNotSoftDeleted { .. }
            | Self::NoSubjectCompatibility { .. } => ErrorKind::NotFound,
            Self::TopicExists { .. }
            | Self::DuplicateBroker { .. }
            | Self::DirectoryChanged { .. }
            | Self::AddressInUse { .. }
            | Self::Linked { .. }
            | Self::DeploymentConflict { .. }
            | Self::SchemaReferenced { .. }
            | Self::SubjectChanged { .. } => ErrorKind::Conflict,
            Self::StaleBrokerEpoch { .. } => ErrorKind::Fenced,
            Self::WaitsForRestore(_) => ErrorKind::Unavailable,
            Self::QuotaExceeded { .. } => ErrorKind::Throttled,
            Self::IdsExhausted { .. } | Self::NoRoom { .. } => ErrorKind::Exhausted,
            Self::NewerRecord { .. } | Self::CorruptRecord { .. } | Self::Contradiction { .. } => {
                ErrorKind::Corrupt
            }
        }
    }
}
