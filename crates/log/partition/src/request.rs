//! Requests to a partition and their results.

use bytes::Bytes;
use millstream_replica::Acks;
use millstream_runtime::FileRange;
use millstream_storage::AbortedTxn;
use millstream_txn::{Guard, Version};
use millstream_types::{LeaderEpoch, Offset, TimestampMs};
use std::io;
use std::time::Duration;

/// Time that internal appends wait for the in-sync replicas.
pub(crate) const INTERNAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Source of an append, which decides the checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// A client. All limits of the topic apply, and control batches are rejected.
    Client,
    /// A coordinator that writes to its internal topic. Size and timestamp limits do not apply.
    Coordinator,
    /// A task or connector of this node. The checks are those of a client, but the batches are
    /// trusted to be well formed.
    Internal,
    /// A link, with batches of another cluster that have no producers and no gaps. They keep their
    /// timestamps and skip the check on produce. Unless the log ends at the first batch, nothing is
    /// written, and the answer has the log end.
    Link,
}

#[derive(Debug, Clone, Copy)]
pub struct AppendOptions {
    /// Replicas that must have the records before the append is answered.
    pub acks: Acks,
    pub origin: Origin,
    /// Time to wait for the in-sync replicas. After a timeout the outcome is unknown; the append
    /// has not failed.
    pub timeout: Duration,
    /// Epoch that the caller considers current. `NONE` skips the check.
    pub leader_epoch: LeaderEpoch,
    /// Proof for the first batch of a transaction that the coordinator has verified it: see
    /// [`crate::PartitionHandle::verify`].
    pub guard: Option<Guard>,
    /// Transaction version of the client. Only for markers.
    pub version: Version,
}

impl AppendOptions {
    /// Creates options for acks=all, a timeout of 30 s and any leader epoch.
    #[must_use]
    pub const fn new(origin: Origin) -> Self {
        Self {
            acks: Acks::All,
            origin,
            timeout: INTERNAL_TIMEOUT,
            leader_epoch: LeaderEpoch::NONE,
            guard: None,
            version: Version::Classic,
        }
    }
}

/// Result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first appended record.
    pub base_offset: Offset,
    /// Offset after the last appended record.
    pub next_offset: Offset,
    /// Timestamp of the broker if the topic uses `LogAppendTime`.
    pub append_time: Option<TimestampMs>,
    /// Log start offset of the partition.
    pub log_start: Offset,
    /// Leader epoch of the appended records.
    pub leader_epoch: LeaderEpoch,
    /// Set if the batches were a retry by an idempotent producer and already in the log.
    pub duplicate: bool,
}

/// Offsets and leadership of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// First readable offset, including cold records.
    pub log_start: Offset,
    /// First offset on local disk.
    pub local_start: Offset,
    /// Last stable offset: all records below it are committed or aborted.
    pub last_stable: Offset,
    /// Like `last_stable`, for the transactions of the cluster's own producers.
    pub own_stable: Offset,
    /// High watermark: every in-sync replica has all records below it.
    pub high_watermark: Offset,
    /// Log end offset.
    pub log_end: Offset,
    pub leader_epoch: LeaderEpoch,
    /// Set if this broker is the leader.
    pub is_leader: bool,
}

impl Bounds {
    /// End offset for a reader with this isolation level.
    #[must_use]
    pub const fn end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::LogEnd => self.log_end,
            Isolation::ReadUncommitted => self.own_stable,
            Isolation::ReadCommitted => self.last_stable,
        }
    }
}

/// Isolation level of a reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Reads up to the log end offset. For replicas and coordinators.
    LogEnd,
    /// Reads up to the high watermark, but treats the cluster's own transactions as `ReadCommitted`
    /// does. Their results are then exactly once for a consumer with any settings.
    ReadUncommitted,
    /// Reads up to the last stable offset.
    ReadCommitted,
}

#[derive(Debug, Clone, Copy)]
pub struct ReadRequest {
    /// First requested offset. The first returned batch may begin before it.
    pub from: Offset,
    /// Limit of the returned bytes.
    pub max_bytes: usize,
    /// Returns one whole batch even if it exceeds `max_bytes`.
    pub at_least_one: bool,
    /// Epoch that the caller considers current. `NONE` skips the check.
    pub leader_epoch: LeaderEpoch,
    pub isolation: Isolation,
}

impl ReadRequest {
    /// Creates a request for committed records from `from` on: at least one batch, and otherwise at
    /// most `max_bytes`.
    #[must_use]
    pub const fn new(from: Offset, max_bytes: usize) -> Self {
        let leader_epoch = LeaderEpoch::NONE;
        let isolation = Isolation::ReadCommitted;
        Self {
            from,
            max_bytes,
            at_least_one: true,
            leader_epoch,
            isolation,
        }
    }
}

/// Record batches for a reader, in memory or as a range of a file.
#[derive(Debug, Clone)]
pub enum Chunk {
    Bytes(Bytes),
    File(FileRange),
}

impl Chunk {
    /// Length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File(range) => range.len,
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reads the bytes into memory.
    ///
    /// # Errors
    /// Errors of the disk.
    pub async fn read(&self) -> io::Result<Bytes> {
        match self {
            Self::Bytes(bytes) => Ok(bytes.clone()),
            Self::File(range) => range.read().await,
        }
    }
}

/// Result of a read.
#[derive(Debug, Clone)]
pub struct Read {
    /// Consecutive whole batches. Empty at the end offset for the isolation level.
    pub records: Vec<Chunk>,
    /// Total length in bytes.
    pub len: usize,
    /// Offsets of the partition at the time of the read.
    pub bounds: Bounds,
    /// Aborted transactions among the records that the reader must skip.
    pub aborted: Vec<AbortedTxn>,
}

/// Condition of an offset lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeQuery {
    /// First record with a timestamp at or after this one.
    At(TimestampMs),
    /// Record with the largest timestamp.
    MaxTimestamp,
    /// Log start offset.
    Earliest,
    /// First offset on local disk.
    EarliestLocal,
    /// End offset for this isolation level.
    Latest(Isolation),
    /// Last offset in the object store.
    LatestTiered,
}

/// Result of an offset lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetAt {
    pub offset: Offset,
    /// Timestamp of the record, or `NONE` if the lookup was not by time.
    pub timestamp: TimestampMs,
    /// Leader epoch of the record, or `NONE` if it is unknown.
    pub leader_epoch: LeaderEpoch,
}

/// End of a leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EpochEnd {
    /// Largest epoch that is not above the requested one, or `NONE`.
    pub epoch: LeaderEpoch,
    /// Offset after the last record of the epoch, or `NONE`.
    pub end_offset: Offset,
}
