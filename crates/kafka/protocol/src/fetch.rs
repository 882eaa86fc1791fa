//! Fetch responses with a custom encoder. The frame has slots that the socket fills from files, so
//! records are not copied.

mod encode;
mod share;
mod writer;

pub use encode::encode_fetch;
pub use share::{ShareFetchAnswer, encode_share_fetch};

use crate::StrBytes;
use bytes::Bytes;
use millstream_types::{BrokerId, LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId};

/// Fetch response without the records.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct FetchAnswer {
    pub throttle_time_ms: i32,
    /// Kafka error code of the whole request, sent since version 7.
    pub error_code: i16,
    /// Fetch session id, or 0 without a session.
    pub session_id: i32,
    pub topics: Vec<TopicAnswer>,
    /// Endpoints of the leaders in [`PartitionAnswer::current_leader`], sent since version 16.
    pub node_endpoints: Vec<NodeEndpoint>,
}

/// One topic of a fetch response.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicAnswer {
    /// Topic name, sent up to version 12.
    pub name: StrBytes,
    /// Topic id, sent since version 13.
    pub id: TopicId,
    pub partitions: Vec<PartitionAnswer>,
}

/// One partition of a fetch response.
#[derive(Debug, Clone, PartialEq)]
pub struct PartitionAnswer {
    pub partition: PartitionIndex,
    /// Kafka error code, or 0.
    pub error_code: i16,
    /// High watermark, or [`Offset::NONE`] after an error.
    pub high_watermark: Offset,
    /// Last stable offset, or [`Offset::NONE`].
    pub last_stable: Offset,
    /// Log start offset, or [`Offset::NONE`], sent since version 5.
    pub log_start: Offset,
    /// End of the common history if the follower's log diverges from the leader's, sent since
    /// version 12.
    pub diverging_epoch: Option<DivergingEpoch>,
    /// Current leader, if the request went to another broker, sent since version 12.
    pub current_leader: Option<(BrokerId, LeaderEpoch)>,
    /// Aborted transactions within the records, or `None` for a reader of uncommitted records.
    pub aborted_transactions: Option<Vec<AbortedTransaction>>,
    /// Preferred read replica, or [`BrokerId::NONE`], sent since version 11.
    pub preferred_read_replica: BrokerId,
    /// Length in bytes of the records in this partition's slot.
    pub records_len: usize,
}

impl PartitionAnswer {
    /// Creates a partition without records and offsets. `error_code` may be 0.
    #[must_use]
    pub const fn empty(partition: PartitionIndex, error_code: i16) -> Self {
        Self {
            partition,
            error_code,
            high_watermark: Offset::NONE,
            last_stable: Offset::NONE,
            log_start: Offset::NONE,
            diverging_epoch: None,
            current_leader: None,
            aborted_transactions: None,
            preferred_read_replica: BrokerId::NONE,
            records_len: 0,
        }
    }
}

/// Largest leader epoch that both logs contain, and its end offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DivergingEpoch {
    pub epoch: LeaderEpoch,
    /// Offset after the last record of the epoch.
    pub end_offset: Offset,
}

/// An aborted transaction, whose records a read-committed consumer skips.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer: ProducerId,
    /// Offset of its first record.
    pub first_offset: Offset,
}

/// Endpoint of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeEndpoint {
    pub node: BrokerId,
    /// Advertised host.
    pub host: StrBytes,
    /// Advertised port.
    pub port: i32,
    /// `broker.rack`, if configured.
    pub rack: Option<StrBytes>,
}

/// Position of a partition in a response: topic index, and partition index within the topic.
type PartitionSlot = (usize, usize);

/// Part of a response frame, in wire order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece {
    Bytes(Bytes),
    /// Slot for the records of `answer.topics[topic].partitions[partition]`, exactly `records_len`
    /// bytes, never empty.
    Payload {
        /// Index of the topic in the response.
        topic: usize,
        /// Index of the partition within the topic.
        partition: usize,
    },
}

/// Frame of a response with slots for records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchFrame {
    /// Parts of the frame, starting with its length prefix.
    pub pieces: Vec<Piece>,
    /// Length in bytes of the whole frame, with its length prefix and all records.
    pub len: usize,
}
