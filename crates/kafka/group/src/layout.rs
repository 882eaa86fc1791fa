//! The records of `__consumer_offsets`, byte for byte as Kafka 4.3 writes them, and decoding of all
//! older versions. Stored: never renumber.
//!
//! ```text
//! key    i16 0|1  group topic partition:i32              an offset (0 was written before Kafka 0.9)
//!        i16 2    group                                  a group
//! value  i16 0..4 offset:i64 [epoch:i32 3+] metadata commit:i64 [expire:i64 only 1] [tags 4+: 0 = topic id]
//!        i16 0..4 type generation:i32 protocol? leader? [since:i64 2+] members [tags 4+]
//! ```
//!
//! Strings have an i16 length; from version 4 a varint of length + 1 (0 is null). The submodules
//! define the records of KIP-848 and of share groups. Other keys are ignored.

mod consumer;
mod decode;
mod encode;
mod share;
mod share_state;

use crate::consumer::stored::ConsumerChange;
use bytes::Bytes;
use millstream_record::StoredRecord;
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicId};

/// A committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// Next offset to read.
    pub offset: Offset,
    /// Leader epoch of the last record read.
    pub leader_epoch: LeaderEpoch,
    /// Metadata text of the client.
    pub metadata: String,
    /// Time of the commit.
    pub committed_at: TimestampMs,
    /// Expiry time, if the commit had one.
    pub expires_at: Option<TimestampMs>,
    /// Topic id if the commit had one, otherwise [`TopicId::ZERO`].
    pub topic_id: TopicId,
}

/// Stored member of a classic group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredMember {
    pub member: String,
    /// Instance id of a static member.
    pub instance: Option<String>,
    pub client_id: String,
    pub client_host: String,
    /// Rebalance timeout. Old records without one use the session timeout.
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// Subscription under the group's protocol.
    pub subscription: Bytes,
    pub assignment: Bytes,
}

/// Stored generation of a classic group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredGroup {
    /// Protocol type, or empty.
    pub protocol_type: String,
    pub generation: i32,
    pub protocol: Option<String>,
    pub leader: Option<String>,
    /// Time of the last state change.
    pub state_since: Option<TimestampMs>,
    pub members: Vec<StoredMember>,
}

/// One decoded record of the topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// An offset was committed or removed.
    Offset {
        group: String,
        topic: String,
        partition: i32,
        /// Committed offset, or `None` for a tombstone.
        committed: Option<Committed>,
    },
    /// A generation was stored, or the group was removed.
    Group {
        group: String,
        /// Generation, or `None` for a tombstone.
        stored: Option<StoredGroup>,
    },
    /// A record of a group of the consumer protocol.
    Consumer {
        group: String,
        change: ConsumerChange,
    },
    /// A record of a share group.
    Share {
        group: String,
        change: ConsumerChange,
    },
    /// Record of an unknown type with the given key version. It is ignored.
    Other(i16),
}

impl Change {
    /// Decodes a record written at `timestamp`.
    ///
    /// # Errors
    /// `CorruptRecord` with the field at which decoding failed.
    pub fn decode(
        key: &[u8],
        value: Option<&[u8]>,
        timestamp: TimestampMs,
    ) -> Result<Self, crate::Error> {
        decode::change(key, value, timestamp)
    }

    /// Group that the record belongs to.
    #[must_use]
    pub fn group(&self) -> Option<&str> {
        match self {
            Self::Offset { group, .. }
            | Self::Group { group, .. }
            | Self::Consumer { group, .. }
            | Self::Share { group, .. } => Some(group),
            Self::Other(_) => None,
        }
    }

    /// Encodes the change. Returns `None` for [`Change::Other`] and for strings that are too long
    /// for Kafka's layout.
    #[must_use]
    pub fn encode(&self) -> Option<StoredRecord> {
        encode::change(self)
    }
}
