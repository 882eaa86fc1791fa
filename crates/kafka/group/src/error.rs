//! Errors of groups. Each variant corresponds to a Kafka error code.

use crate::GroupState;
use millstream_types::{ErrorKind, TimestampMs, TopicId};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// INVALID_PRODUCER_EPOCH: the producer of the transactional offsets was fenced.
    #[error(
        "offsets of group {group:?} came from a producer that a newer instance has replaced: nothing was committed"
    )]
    ProducerFenced { group: String },
    /// INVALID_TXN_STATE: the transaction has ended, or does not contain the group's offsets
    /// partition.
    #[error(
        "offsets of group {group:?} came in a transaction that is not open here: abort it and begin a new one"
    )]
    NotInTransaction { group: String },
    /// UNKNOWN_MEMBER_ID.
    #[error("{}", unknown_member(group, member))]
    UnknownMemberId {
        group: String,
        /// The member id, or an unknown instance id.
        member: String,
    },
    /// ILLEGAL_GENERATION.
    #[error("generation {sent} of group {group:?} is not the current one ({current}): join again")]
    IllegalGeneration {
        group: String,
        /// Generation in the request.
        sent: i32,
        current: i32,
    },
    /// REBALANCE_IN_PROGRESS.
    #[error("group {group:?} is rebalancing: join again")]
    RebalanceInProgress { group: String },
    /// MEMBER_ID_REQUIRED: a dynamic member must repeat its first join with this member id.
    #[error("join group {group:?} again as member {member:?}")]
    MemberIdRequired { group: String, member: String },
    /// FENCED_INSTANCE_ID.
    #[error(
        "instance {instance:?} of group {group:?} is now member {current:?}, not {sent:?}: another process uses the same group.instance.id"
    )]
    FencedInstanceId {
        group: String,
        /// `group.instance.id`.
        instance: String,
        /// Member id in the request.
        sent: String,
        /// Member id that owns the instance id.
        current: String,
    },
    /// INCONSISTENT_GROUP_PROTOCOL.
    #[error(
        "group {group:?} can't use protocol type {protocol_type:?} with {protocols:?}: every member must support a common assignor"
    )]
    InconsistentGroupProtocol {
        group: String,
        protocol_type: String,
        /// Assignors that the request supports.
        protocols: Vec<String>,
    },
    /// INVALID_SESSION_TIMEOUT.
    #[error(
        "session timeout {sent_ms} ms is outside {min_ms}..={max_ms} ms (group.min.session.timeout.ms, group.max.session.timeout.ms)"
    )]
    InvalidSessionTimeout {
        /// Timeout in the request.
        sent_ms: i32,
        /// `group.min.session.timeout.ms`.
        min_ms: i32,
        /// `group.max.session.timeout.ms`.
        max_ms: i32,
    },
    /// INVALID_GROUP_ID.
    #[error("an empty group id can't have members: give the group a name")]
    InvalidGroupId,
    /// GROUP_MAX_SIZE_REACHED.
    #[error("group {group:?} has its {max} members (group.max.size)")]
    GroupMaxSizeReached {
        group: String,
        /// `group.max.size`.
        max: usize,
    },
    /// COORDINATOR_NOT_AVAILABLE.
    #[error("group {group:?} can't be written now: try again")]
    CoordinatorNotAvailable { group: String },
    /// NOT_COORDINATOR.
    #[error("this node no longer coordinates group {group:?}: find its coordinator again")]
    NotCoordinator { group: String },
    /// UNKNOWN_SERVER_ERROR: the group's metadata exceeds the record size limit of the offsets
    /// topic.
    #[error(
        "the metadata of group {group:?} exceeds the record size limit of __consumer_offsets: use fewer members or shorter metadata"
    )]
    RecordTooLarge { group: String },
    /// NON_EMPTY_GROUP.
    #[error("group {group:?} is {state}: stop its members first")]
    NonEmptyGroup { group: String, state: GroupState },
    /// GROUP_ID_NOT_FOUND.
    #[error("group {group} not found")]
    GroupIdNotFound { group: String },
    /// GROUP_SUBSCRIBED_TO_TOPIC.
    #[error("group {group:?} is subscribed to topic {topic:?}: stop its members first")]
    GroupSubscribedToTopic { group: String, topic: String },
    /// INVALID_REQUEST: the fields of a heartbeat contradict each other (KIP-848).
    #[error("invalid heartbeat in group {group:?}: {why}")]
    InvalidRequest { group: String, why: &'static str },
    /// FENCED_MEMBER_EPOCH: the member must revoke its partitions and join again.
    #[error(
        "member epoch {sent} is not the member's current one ({current}): revoke all partitions and join again"
    )]
    FencedMemberEpoch {
        /// Epoch in the request.
        sent: i32,
        current: i32,
    },
    /// STALE_MEMBER_EPOCH: the member learns its epoch from the next heartbeat response.
    #[error(
        "member epoch {sent} of group {group:?} is not the member's current one ({current}): retry with the current epoch"
    )]
    StaleMemberEpoch {
        group: String,
        /// Epoch in the request.
        sent: i32,
        current: i32,
    },
    /// UNRELEASED_INSTANCE_ID: another member still uses the instance id.
    #[error(
        "instance {instance:?} of group {group:?} is still used by another member: stop that first, or wait for the end of its session"
    )]
    UnreleasedInstanceId {
        group: String,
        /// `group.instance.id`.
        instance: String,
    },
    /// UNSUPPORTED_ASSIGNOR.
    #[error(
        "group {group:?} can't use the server's assignor {assignor:?}: expected uniform or range"
    )]
    UnsupportedAssignor { group: String, assignor: String },
    /// INVALID_REGULAR_EXPRESSION.
    #[error("the regular expression {regex:?} is not one in RE2's syntax, or is too large")]
    InvalidRegularExpression { regex: String },
    /// UNSUPPORTED_VERSION: members of the consumer protocol must commit with a version that
    /// contains their epoch.
    #[error(
        "members of group {group:?} that use the consumer protocol have to commit with OffsetCommit version 9 or later"
    )]
    UnsupportedVersion { group: String },
    /// GROUP_ID_NOT_FOUND: the group uses another protocol than the request.
    #[error("group {group:?} is not a {wanted} group")]
    OtherProtocol {
        group: String,
        /// Protocol of the request.
        wanted: &'static str,
    },
    /// GROUP_ID_NOT_FOUND: the classic group cannot be converted to the consumer protocol.
    #[error("group {group:?} can't be moved to the consumer protocol: {why}")]
    NotMigratable { group: String, why: &'static str },
    /// OFFSET_METADATA_TOO_LARGE.
    #[error("offset metadata of {bytes} bytes is over the {max} of offset.metadata.max.bytes")]
    OffsetMetadataTooLarge {
        bytes: usize,
        /// `offset.metadata.max.bytes`.
        max: usize,
    },
    /// INVALID_REQUEST: the acknowledgement contradicts itself or contains records that were not
    /// delivered.
    #[error("invalid acknowledgement: {why}")]
    InvalidAcknowledgement { why: String },
    /// INVALID_RECORD_STATE.
    #[error("the member does not hold these records: {why}")]
    InvalidRecordState { why: String },
    /// FENCED_STATE_EPOCH: the state of the share partition was initialized again.
    #[error(
        "state epoch {sent} of a share partition is behind the current one ({current}): read its state again"
    )]
    FencedStateEpoch {
        /// Epoch in the request.
        sent: i32,
        current: i32,
    },
    /// FENCED_LEADER_EPOCH: the share partition has a newer leader.
    #[error(
        "leader epoch {sent} of a share partition is behind the current one ({current}): another broker leads it"
    )]
    FencedShareLeader {
        /// Epoch in the request.
        sent: i32,
        current: i32,
    },
    /// INVALID_REQUEST: the state of the share partition was never initialized.
    #[error(
        "the state of partition {partition} of topic {topic} in share group {group:?} was not initialized"
    )]
    NoShareState {
        group: String,
        topic: TopicId,
        partition: i32,
    },
    /// UNKNOWN_TOPIC_OR_PARTITION: the partition does not exist or has no share offset.
    #[error("{what} of topic {topic:?} in share group {group:?} can't be found")]
    UnknownShareOffset {
        group: String,
        topic: String,
        /// Kind of the missing object.
        what: &'static str,
    },
    /// A record of the offsets topic is malformed.
    #[error(
        "a record of __consumer_offsets is damaged at {field} (stored at {timestamp} ms): {why}"
    )]
    CorruptRecord {
        field: &'static str,
        timestamp: TimestampMs,
        why: &'static str,
    },
}

/// An administrator, or a consumer that assigns itself partitions, commits without a member id.
fn unknown_member(group: &str, member: &str) -> String {
    if member.is_empty() {
        return format!(
            "group {group:?} has members, so only they can commit its offsets: stop them first"
        );
    }
    format!("group {group:?} has no member {member:?}: join again with an empty member id")
}

impl Error {
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::UnknownMemberId { .. }
            | Self::GroupIdNotFound { .. }
            | Self::OtherProtocol { .. }
            | Self::UnknownShareOffset { .. } => ErrorKind::NotFound,
            Self::IllegalGeneration { .. }
            | Self::FencedInstanceId { .. }
            | Self::FencedMemberEpoch { .. }
            | Self::StaleMemberEpoch { .. }
            | Self::FencedStateEpoch { .. }
            | Self::FencedShareLeader { .. } => ErrorKind::Fenced,
            Self::RebalanceInProgress { .. }
            | Self::UnreleasedInstanceId { .. }
            | Self::NotMigratable { .. }
            | Self::MemberIdRequired { .. }
            | Self::NonEmptyGroup { .. }
            | Self::GroupSubscribedToTopic { .. }
            | Self::InvalidRecordState { .. } => ErrorKind::Conflict,
            Self::InconsistentGroupProtocol { .. }
            | Self::InvalidSessionTimeout { .. }
            | Self::InvalidGroupId
            | Self::InvalidRequest { .. }
            | Self::UnsupportedAssignor { .. }
            | Self::InvalidRegularExpression { .. }
            | Self::UnsupportedVersion { .. }
            | Self::InvalidAcknowledgement { .. }
            | Self::NoShareState { .. }
            | Self::OffsetMetadataTooLarge { .. } => ErrorKind::Invalid,
            Self::GroupMaxSizeReached { .. } | Self::RecordTooLarge { .. } => ErrorKind::Exhausted,
            Self::ProducerFenced { .. } => ErrorKind::Fenced,
            Self::NotInTransaction { .. } => ErrorKind::Conflict,
            Self::CoordinatorNotAvailable { .. } => ErrorKind::Unavailable,
            Self::NotCoordinator { .. } => ErrorKind::NotLeader,
            Self::CorruptRecord { .. } => ErrorKind::Corrupt,
        }
    }
}
