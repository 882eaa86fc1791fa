//! Errors of a replica, each with the numbers that caused it.

use millstream_types::{BrokerId, ErrorKind, LeaderEpoch, Offset};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Another broker leads the partition, or none does.
    #[error(
        "broker {local} does not lead this partition; broker {leader} does in epoch {epoch}: refresh the metadata"
    )]
    NotLeader {
        local: BrokerId,
        /// Leader, or -1.
        leader: BrokerId,
        epoch: LeaderEpoch,
    },
    /// The request has an older leader epoch.
    #[error(
        "leader epoch {requested} is older than the current one, {current}: refresh the metadata"
    )]
    FencedEpoch {
        requested: LeaderEpoch,
        current: LeaderEpoch,
    },
    /// The request has a newer leader epoch than this broker knows.
    #[error("leader epoch {requested} is newer than this broker's, {current}: try again")]
    UnknownEpoch {
        requested: LeaderEpoch,
        current: LeaderEpoch,
    },
    /// Too few in-sync replicas for acks=all; nothing was written.
    #[error(
        "{in_sync} in-sync replicas are fewer than the {required} that min.insync.replicas requires; nothing was written"
    )]
    NotEnoughReplicas { in_sync: usize, required: usize },
    /// The number of in-sync replicas fell below the minimum after the write.
    #[error(
        "written, but {in_sync} in-sync replicas are fewer than the {required} that min.insync.replicas requires"
    )]
    NotEnoughReplicasAfterAppend { in_sync: usize, required: usize },
    /// The offset is outside of the readable range.
    #[error("offset {offset} is out of range: {start} to {end} can be read")]
    OffsetOutOfRange {
        offset: Offset,
        /// Log start offset.
        start: Offset,
        /// First unreadable offset.
        end: Offset,
    },
    /// The high watermark of a new leader is not known yet.
    #[error(
        "the new leader does not know yet which records are committed: its high watermark is {high_watermark}, and its epoch began at {needed}; try again"
    )]
    OffsetNotAvailable {
        high_watermark: Offset,
        needed: Offset,
    },
    /// The assignment is older than the current one.
    #[error(
        "an assignment of leader epoch {given} came after one of epoch {current}; it is ignored"
    )]
    StaleAssignment {
        given: LeaderEpoch,
        current: LeaderEpoch,
    },
    /// The fetching broker has no replica of this partition.
    #[error("broker {broker} is not a replica of this partition in epoch {epoch}")]
    NotAReplica {
        broker: BrokerId,
        epoch: LeaderEpoch,
    },
}

impl Error {
    /// Kind of the error, which decides whether the caller retries.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::NotLeader { .. } => ErrorKind::NotLeader,
            Self::FencedEpoch { .. } | Self::StaleAssignment { .. } => ErrorKind::Fenced,
            Self::UnknownEpoch { .. }
            | Self::NotEnoughReplicas { .. }
            | Self::NotEnoughReplicasAfterAppend { .. }
            | Self::OffsetNotAvailable { .. } => ErrorKind::Unavailable,
            Self::OffsetOutOfRange { .. } | Self::NotAReplica { .. } => ErrorKind::Invalid,
        }
    }
}
