//! Mapping from errors to Kafka error codes. Every `match` is exhaustive without `_`, so that a new
//! error needs an explicit code.

use millstream_metadata::access::{Denied, ResourceType};
use millstream_partition::CheckError;
use millstream_protocol::{ResponseError, StrBytes};
use millstream_types::ErrorKind;

/// A Kafka error code with its message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: ResponseError,
    pub(crate) message: String,
}

impl Failure {
    pub(crate) fn new(code: ResponseError, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// Returns the message for a response, in Kafka's wording, because scripts search the output of
    /// Kafka's tools for it. It starts with a capital letter, puts names in single quotes, and ends
    /// with the code's standard sentence if Kafka sends that sentence.
    pub(crate) fn text(self) -> Option<StrBytes> {
        let mut text = self.message;
        // The quotes of JSON, as in the expected key of a table, are part of its spelling.
        if !text.contains("{\"") {
            text = text.replace('"', "'");
        }
        let first_word = text.split(' ').next().unwrap_or_default();
        // Names of options and topics are not capitalized.
        if first_word.bytes().all(|byte| byte.is_ascii_alphabetic())
            && let Some(first) = text.get_mut(..1)
        {
            first.make_ascii_uppercase();
        }
        if let Some(sentence) =
            standard_message(self.code).filter(|sentence| !text.contains(sentence))
        {
            text = format!("{}. {sentence}", text.trim_end_matches('.'));
        }
        Some(StrBytes::from_string(text))
    }
}

/// Returns the standard sentence from `org.apache.kafka.common.protocol.Errors`, for codes that
/// Kafka's brokers send without a message of their own.
const fn standard_message(code: ResponseError) -> Option<&'static str> {
    Some(match code {
        ResponseError::UnknownTopicOrPartition => "This server does not host this topic-partition.",
        ResponseError::UnknownTopicId => "This server does not host this topic ID.",
        ResponseError::GroupIdNotFound => "The group id does not exist.",
        ResponseError::TopicAuthorizationFailed => "Topic authorization failed.",
        ResponseError::GroupAuthorizationFailed => "Group authorization failed.",
        ResponseError::ClusterAuthorizationFailed => "Cluster authorization failed.",
        ResponseError::NonEmptyGroup => "The group is not empty.",
        ResponseError::UnknownMemberId => "The coordinator is not aware of this member.",
        ResponseError::ElectionNotNeeded => "Leader election not needed for topic partition.",
        ResponseError::PreferredLeaderNotAvailable => "The preferred leader was not available.",
        ResponseError::EligibleLeadersNotAvailable => {
            "Eligible topic partition leaders are not available."
        }
        ResponseError::NoReassignmentInProgress => "No partition reassignment is in progress.",
        ResponseError::ThrottlingQuotaExceeded => "The throttling quota has been exceeded.",
        _ => return None,
    })
}

impl From<Denied> for Failure {
    fn from(denied: Denied) -> Self {
        let code = match denied.kind {
            ResourceType::Topic => ResponseError::TopicAuthorizationFailed,
            ResourceType::Group => ResponseError::GroupAuthorizationFailed,
            ResourceType::Cluster => ResponseError::ClusterAuthorizationFailed,
            ResourceType::TransactionalId => ResponseError::TransactionalIdAuthorizationFailed,
            ResourceType::DelegationToken | ResourceType::User => {
                ResponseError::DelegationTokenAuthorizationFailed
            }
        };
        Self::new(code, denied.to_string())
    }
}

impl From<millstream_record::Error> for Failure {
    fn from(error: millstream_record::Error) -> Self {
        use millstream_record::Reason;
        let code = match error.reason() {
            // Kafka has no specific code for this error.
            _ if matches!(error, millstream_record::Error::UnknownCodec { .. }) => {
                ResponseError::UnknownServerError
            }
            Reason::CorruptMessage => ResponseError::CorruptMessage,
            Reason::InvalidRecord => ResponseError::InvalidRecord,
            Reason::MessageTooLarge => ResponseError::MessageTooLarge,
            Reason::InvalidTimestamp => ResponseError::InvalidTimestamp,
        };
        Self::new(code, error.to_string())
    }
}

impl From<millstream_metadata::Error> for Failure {
    fn from(error: millstream_metadata::Error) -> Self {
        use millstream_metadata::Error as E;
        let code = match &error {
            E::InvalidTopicName { .. } | E::TopicNameCollision { .. } | E::Linked { .. } => {
                ResponseError::InvalidTopicException
            }
            E::TopicExists { .. } => ResponseError::TopicAlreadyExists,
            E::UnknownTopic { .. } | E::UnknownPartition { .. } => {
                ResponseError::UnknownTopicOrPartition
            }
            E::UnknownTopicId { .. } => ResponseError::UnknownTopicId,
            E::InvalidPartitions { .. } => ResponseError::InvalidPartitions,
            E::InvalidReplicationFactor { .. } => ResponseError::InvalidReplicationFactor,
            E::InvalidReplicaAssignment { .. } => ResponseError::InvalidReplicaAssignment,
            E::InvalidConfig(_) | E::ConfigRefused { .. } => ResponseError::InvalidConfig,
            E::InvalidRequest { .. } => ResponseError::InvalidRequest,
            E::UnacceptableCredential { .. } => ResponseError::UnacceptableCredential,
            E::UnknownScram { .. } => ResponseError::UnsupportedSaslMechanism,
            E::UnknownCredential { .. } => ResponseError::ResourceNotFound,
            E::CredentialTwice { .. } => ResponseError::DuplicateResource,
            E::QuotaExceeded { .. } => ResponseError::ThrottlingQuotaExceeded,
            E::NoRoom { .. } => ResponseError::PolicyViolation,
            E::WaitsForRestore(_) => ResponseError::LeaderNotAvailable,
            E::UnknownBroker { .. } => ResponseError::BrokerIdNotRegistered,
            E::StaleBrokerEpoch { .. } => ResponseError::StaleBrokerEpoch,
            E::DuplicateBroker { .. } => ResponseError::DuplicateBrokerRegistration,
            E::DirectoryChanged { .. } | E::AddressInUse { .. } => {
                ResponseError::InvalidRegistration
            }
            // These errors have no equivalent in Kafka's protocol. Deployments and schemas are
            // served by other APIs.
            E::IdsExhausted { .. }
            | E::DeploymentConflict { .. }
            | E::UnknownDeployment { .. }
            | E::UnknownSubject { .. }
            | E::UnknownSchemaVersion { .. }
            | E::UnknownSchema { .. }
            | E::SubjectSoftDeleted { .. }
            | E::SubjectNotSoftDeleted { .. }
            | E::SchemaVersionSoftDeleted { .. }
            | E::SchemaVersionNotSoftDeleted { .. }
            | E::NoSubjectCompatibility { .. }
            | E::InvalidSchema { .. }
            | E::InvalidCompatibility { .. }
            | E::SchemaReferenced { .. }
            | E::SchemaNotPermitted { .. }
            | E::SubjectChanged { .. }
            | E::NewerRecord { .. }
            | E::CorruptRecord { .. }
            | E::Contradiction { .. } => ResponseError::UnknownServerError,
        };
        Self::new(code, error.to_string())
    }
}

impl From<millstream_partition::Error> for Failure {
    fn from(error: millstream_partition::Error) -> Self {
        use millstream_partition::Error as E;
        let code = match &error {
            E::NotHere { .. } | E::NotOpen { .. } | E::Closed { .. } | E::Healing { .. } => {
                ResponseError::NotLeaderOrFollower
            }
            E::Replica { source, .. } => replica_code(source),
            E::Producer { source, .. } => producer_code(source),
            E::Check { source, .. } => match source {
                CheckError::Rejected(error) => return error.clone().into(),
                CheckError::Unavailable(_) => ResponseError::RequestTimedOut,
            },
            E::Storage { source, .. } => storage_code(source),
            E::Cold { source, .. } => cold_storage_code(source.kind),
            E::Timeout { .. } => ResponseError::RequestTimedOut,
            E::Busy { .. } => ResponseError::ThrottlingQuotaExceeded,
            E::OnlyCompacted { .. } => ResponseError::PolicyViolation,
            E::Checkpoint { .. }
            | E::Io { .. }
            | E::FolderOffline { .. }
            | E::FolderGone { .. }
            | E::CaseCollision { .. }
            | E::TwoFolders { .. }
            | E::FolderEmpty { .. }
            | E::FolderReplaced { .. }
            | E::WrongFolder { .. }
            | E::FolderInUse { .. }
            | E::SameFolder { .. }
            | E::FolderIdentity { .. }
            | E::FolderList { .. } => ResponseError::KafkaStorageError,
        };
        Self::new(code, error.to_string())
    }
}

const fn replica_code(error: &millstream_replica::Error) -> ResponseError {
    use millstream_replica::Error as E;
    match error {
        E::NotLeader { .. } | E::NotAReplica { .. } => ResponseError::NotLeaderOrFollower,
        E::FencedEpoch { .. } | E::StaleAssignment { .. } => ResponseError::FencedLeaderEpoch,
        E::UnknownEpoch { .. } => ResponseError::UnknownLeaderEpoch,
        E::NotEnoughReplicas { .. } => ResponseError::NotEnoughReplicas,
        E::NotEnoughReplicasAfterAppend { .. } => ResponseError::NotEnoughReplicasAfterAppend,
        E::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange,
        E::OffsetNotAvailable { .. } => ResponseError::OffsetNotAvailable,
    }
}

const fn storage_code(error: &millstream_storage::Error) -> ResponseError {
    use millstream_storage::Error as E;
    match error {
        E::OutOfRange { .. } => ResponseError::OffsetOutOfRange,
        E::BatchTooLarge { .. } => ResponseError::RecordListTooLarge,
        E::NotLocal { .. } => ResponseError::OffsetMovedToTieredStorage,
        E::Deleted { .. } | E::StaleEpoch { .. } => ResponseError::NotLeaderOrFollower,
        // Java's consumer reports the offset and stops. With KAFKA_STORAGE_ERROR it would retry
        // forever.
        E::Corrupt {
            offsets: Some(_), ..
        } => ResponseError::CorruptMessage,
        E::Io { .. }
        | E::Corrupt { .. }
        | E::Format { .. }
        | E::OutOfOrder { .. }
        | E::WrongTopic { .. }
        | E::Failed { .. } => ResponseError::KafkaStorageError,
    }
}

/// An unavailable object store must look retriable to a consumer that reads tiered data. Kafka's
/// code for that is OFFSET_NOT_AVAILABLE. No error may become OFFSET_OUT_OF_RANGE, with which
/// consumers skip to the end.
const fn cold_storage_code(kind: ErrorKind) -> ResponseError {
    match kind {
        ErrorKind::Unavailable
        | ErrorKind::Timeout
        | ErrorKind::Throttled
        | ErrorKind::Exhausted => ResponseError::OffsetNotAvailable,
        ErrorKind::NotLeader => ResponseError::NotLeaderOrFollower,
        ErrorKind::NotFound
        | ErrorKind::Invalid
        | ErrorKind::Unauthorized
        | ErrorKind::Conflict
        | ErrorKind::Fenced
        | ErrorKind::Corrupt
        | ErrorKind::Guest
        | ErrorKind::Internal => ResponseError::KafkaStorageError,
    }
}

/// Returns the code for a producer or transaction error.
pub(crate) const fn producer_code(error: &millstream_txn::Error) -> ResponseError {
    use millstream_txn::Error as E;
    match error {
        E::OutOfOrderSequence { .. } => ResponseError::OutOfOrderSequenceNumber,
        E::InvalidProducerEpoch { .. } => ResponseError::InvalidProducerEpoch,
        E::NotTransactional { .. } | E::InvalidTxnState { .. } => ResponseError::InvalidTxnState,
        // A change of leader also loses the verification of a valid batch. Kafka's
        // INVALID_TXN_STATE would end that producer. After a retry, the coordinator decides.
        E::NotInTransaction { .. } => ResponseError::NotEnoughReplicas,
        E::SequenceReused { .. } => ResponseError::UnknownProducerId,
        E::NotAdded { .. } => ResponseError::TransactionAbortable,
        E::CoordinatorFenced { .. } => ResponseError::TransactionCoordinatorFenced,
        E::EmptyTransactionalId => ResponseError::InvalidRequest,
        E::InvalidTransactionTimeout { .. } => ResponseError::InvalidTransactionTimeout,
        E::TransactionalIdNotFound { .. } => ResponseError::TransactionalIdNotFound,
        E::InvalidProducerIdMapping { .. } => ResponseError::InvalidProducerIdMapping,
        E::ProducerFenced { .. } => ResponseError::ProducerFenced,
        E::ConcurrentTransactions { .. } => ResponseError::ConcurrentTransactions,
        E::IdsExhausted | E::CoordinatorNotAvailable { .. } => {
            ResponseError::CoordinatorNotAvailable
        }
        E::NotCoordinator { .. } => ResponseError::NotCoordinator,
        E::RecordTooLarge { .. } | E::CorruptRecord { .. } => ResponseError::UnknownServerError,
    }
}

impl From<millstream_group::Error> for Failure {
    fn from(error: millstream_group::Error) -> Self {
        Self::new(group(&error), error.to_string())
    }
}

/// Returns the code for a group error.
pub(crate) const fn group(error: &millstream_group::Error) -> ResponseError {
    use millstream_group::Error as E;
    match error {
        E::ProducerFenced { .. } => ResponseError::InvalidProducerEpoch,
        E::NotInTransaction { .. } => ResponseError::InvalidTxnState,
        E::UnknownMemberId { .. } => ResponseError::UnknownMemberId,
        E::IllegalGeneration { .. } => ResponseError::IllegalGeneration,
        E::RebalanceInProgress { .. } => ResponseError::RebalanceInProgress,
        E::MemberIdRequired { .. } => ResponseError::MemberIdRequired,
        E::FencedInstanceId { .. } => ResponseError::FencedInstanceId,
        E::InconsistentGroupProtocol { .. } => ResponseError::InconsistentGroupProtocol,
        E::InvalidSessionTimeout { .. } => ResponseError::InvalidSessionTimeout,
        E::InvalidGroupId => ResponseError::InvalidGroupId,
        E::GroupMaxSizeReached { .. } => ResponseError::GroupMaxSizeReached,
        E::CoordinatorNotAvailable { .. } => ResponseError::CoordinatorNotAvailable,
        E::NotCoordinator { .. } => ResponseError::NotCoordinator,
        E::RecordTooLarge { .. } | E::CorruptRecord { .. } => ResponseError::UnknownServerError,
        E::NonEmptyGroup { .. } => ResponseError::NonEmptyGroup,
        E::GroupIdNotFound { .. } | E::OtherProtocol { .. } | E::NotMigratable { .. } => {
            ResponseError::GroupIdNotFound
        }
        E::InvalidRequest { .. } | E::InvalidAcknowledgement { .. } | E::NoShareState { .. } => {
            ResponseError::InvalidRequest
        }
        E::InvalidRecordState { .. } => ResponseError::InvalidRecordState,
        E::FencedStateEpoch { .. } => ResponseError::FencedStateEpoch,
        E::FencedShareLeader { .. } => ResponseError::FencedLeaderEpoch,
        E::FencedMemberEpoch { .. } => ResponseError::FencedMemberEpoch,
        E::StaleMemberEpoch { .. } => ResponseError::StaleMemberEpoch,
        E::UnreleasedInstanceId { .. } => ResponseError::UnreleasedInstanceId,
        E::UnsupportedAssignor { .. } => ResponseError::UnsupportedAssignor,
        E::InvalidRegularExpression { .. } => ResponseError::InvalidRegularExpression,
        E::UnsupportedVersion { .. } => ResponseError::UnsupportedVersion,
        E::GroupSubscribedToTopic { .. } => ResponseError::GroupSubscribedToTopic,
        E::OffsetMetadataTooLarge { .. } => ResponseError::OffsetMetadataTooLarge,
        E::UnknownShareOffset { .. } => ResponseError::UnknownTopicOrPartition,
    }
}

impl From<millstream_coordinator::Error> for Failure {
    fn from(error: millstream_coordinator::Error) -> Self {
        use millstream_coordinator::Error as E;
        let code = match &error {
            E::Group(error) => group(error),
            E::Transaction(error) => producer_code(error),
            E::NotCoordinator { .. }
            | E::NotTxnCoordinator { .. }
            | E::NotShareCoordinator { .. }
            | E::NoOffsetsTopic { .. }
            | E::NoTransactionsTopic { .. }
            | E::NoShareTopic { .. } => ResponseError::NotCoordinator,
            E::LoadInProgress { .. }
            | E::TxnLoadInProgress { .. }
            | E::ShareLoadInProgress { .. } => ResponseError::CoordinatorLoadInProgress,
            E::Busy { .. } | E::Damaged { .. } | E::Controller(_) => {
                ResponseError::CoordinatorNotAvailable
            }
            // The codes that `RecordTooLarge` and `WrongReply` have on their own node.
            E::Remote {
                kind: ErrorKind::Exhausted | ErrorKind::Internal,
                ..
            } => ResponseError::UnknownServerError,
            E::NotServed { .. } | E::Remote { .. } => ResponseError::CoordinatorNotAvailable,
            E::ReservedGroup { .. } => ResponseError::GroupAuthorizationFailed,
            E::ReservedTransactionalId { .. } => ResponseError::TransactionalIdAuthorizationFailed,
            E::WrongReply { .. } => ResponseError::UnknownServerError,
        };
        Self::new(code, error.to_string())
    }
}

impl From<millstream_quorum::Error> for Failure {
    fn from(error: millstream_quorum::Error) -> Self {
        use millstream_quorum::Error as E;
        let code = match error {
            E::Refused(refused) => return refused.into(),
            E::NotLeader { .. } => ResponseError::NotController,
            // The outcome is unknown, or a retry will decide it.
            E::NoLeader { .. } | E::NoMajority { .. } | E::Unknown | E::Superseded => {
                ResponseError::RequestTimedOut
            }
            E::Stopped { .. } => ResponseError::BrokerNotAvailable,
            E::Disk { .. } | E::DiskFull { .. } | E::ControllerFull { .. } => {
                ResponseError::KafkaStorageError
            }
            E::Corrupt { .. }
            | E::Unrepairable { .. }
            | E::MetadataMissing { .. }
            | E::OldCopy { .. }
            | E::Forked { .. }
            | E::Removed { .. }
            | E::NewerFormat { .. }
            | E::WrongFolder { .. }
            | E::FolderInUse { .. }
            | E::NotJoined { .. }
            | E::NoClusterId { .. } => ResponseError::UnknownServerError,
        };
        Self::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_metadata::Error as E;
    use millstream_types::{BrokerId, ConfigError};

    /// Messages of Apache Kafka 4.3 (its controller, its validators and `Errors`) as its tools
    /// print them, without the parts that depend on the request.
    #[test]
    fn each_message_has_kafkas_phrase() {
        let name = || "orders".to_owned();
        for (failure, phrase) in [
            (
                E::TopicExists { name: name() }.into(),
                "Topic 'orders' already exists",
            ),
            (
                E::UnknownTopic { name: name() }.into(),
                "opic 'orders' does not exist",
            ),
            (
                E::UnknownTopic { name: name() }.into(),
                "This server does not host this topic-partition.",
            ),
            (
                E::UnknownBroker {
                    broker: BrokerId(7),
                }
                .into(),
                "Broker ID 7 is not currently registered",
            ),
            (
                E::TopicNameCollision {
                    name: "a.b".into(),
                    existing: "a_b".into(),
                }
                .into(),
                "Topic 'a.b' collides with existing topic: a_b",
            ),
            (
                E::InvalidConfig(ConfigError::UnknownOf {
                    resource: "topic".into(),
                    name: "nope".into(),
                })
                .into(),
                "Unknown topic config name: nope",
            ),
            (
                E::InvalidConfig(ConfigError::Value {
                    name: "retention.ms".into(),
                    value: "x".into(),
                    expected: "a number".into(),
                })
                .into(),
                " for configuration retention.ms: ",
            ),
            (
                E::UnknownCredential {
                    user: "ann".into(),
                    mechanism: "SCRAM-SHA-256".into(),
                }
                .into(),
                "Attempt to delete a user credential that does not exist",
            ),
            (
                E::CredentialTwice { user: "ann".into() }.into(),
                "A user credential cannot be altered twice in the same request",
            ),
            (
                E::UnknownScram { number: 9 }.into(),
                "Unknown SCRAM mechanism",
            ),
        ] {
            assert_phrase(failure, phrase);
        }
    }

    #[test]
    fn group_and_election_messages_have_kafkas_phrase() {
        let group = |error: millstream_group::Error| Failure::from(error);
        for (failure, phrase) in [
            (
                group(millstream_group::Error::GroupIdNotFound { group: "g".into() }),
                "Group g not found.",
            ),
            (
                group(millstream_group::Error::GroupIdNotFound { group: "g".into() }),
                "The group id does not exist.",
            ),
            (
                Failure::new(ResponseError::ElectionNotNeeded, "x"),
                "Leader election not needed for topic partition.",
            ),
        ] {
            assert_phrase(failure, phrase);
        }
    }

    fn assert_phrase(failure: Failure, phrase: &str) {
        let text = failure.text().unwrap().to_string();
        assert!(text.contains(phrase), "{text:?} has no {phrase:?}");
    }

    #[test]
    fn names_of_options_keep_their_case() {
        let text = |message: &str| {
            Failure::new(ResponseError::InvalidConfig, message)
                .text()
                .unwrap()
                .to_string()
        };
        assert_eq!(
            text("consumer.session.timeout.ms is short"),
            "consumer.session.timeout.ms is short"
        );
        assert_eq!(text("the value \"x\" is long"), "The value 'x' is long");
    }
}
