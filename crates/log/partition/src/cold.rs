//! Port for reading records that are no longer on local disk.

use crate::{AbortedTxn, OffsetAt};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_storage::Epochs;
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicPartition};
use std::ops::Range;

/// Failure to read cold data. `Unavailable` and `Timeout` can be retried.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ColdError {
    pub kind: ErrorKind,
    /// Human-readable description.
    pub message: String,
}

/// State of a log at the end of a segment in the store.
#[derive(Debug, Clone)]
pub struct ColdPrefix {
    /// Offset after the segment.
    pub end: Offset,
    pub epochs: Epochs,
    /// Producer state at `end`.
    pub producer_snapshot: Bytes,
}

/// Reads records below the local start of a log, from the store that holds its older segments.
#[async_trait]
pub trait ColdReader: Send + Sync + 'static {
    /// Reads whole batches as they were stored: at least one, and otherwise at most `max_bytes`.
    /// The first batch contains `from` or is the first one after it. Returns `None` if there is no
    /// cold data at or after `from`.
    async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, ColdError>;

    /// Fails if the store has lost records from `offsets.start` to `needed`. Other reads would skip
    /// them. The rest of `offsets` only completes the error message.
    async fn check_coverage(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
        needed: Offset,
    ) -> Result<(), ColdError>;

    /// Returns the aborted transactions with records in `offsets` whose markers are in the store.
    async fn aborted(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedTxn>, ColdError>;

    /// Returns the state after the last segment that ends within `offsets`, if the store has all
    /// records from `offsets.start` to there.
    async fn prefix(
        &self,
        _topic: &str,
        _partition: TopicPartition,
        _offsets: Range<Offset>,
    ) -> Result<Option<ColdPrefix>, ColdError> {
        Ok(None)
    }

    /// Returns the first cold record from `start` on with a timestamp at or after `time`, or with
    /// the largest timestamp for `None`.
    async fn offset_for_time(
        &self,
        partition: TopicPartition,
        start: Offset,
        time: Option<TimestampMs>,
    ) -> Result<Option<OffsetAt>, ColdError>;
}
