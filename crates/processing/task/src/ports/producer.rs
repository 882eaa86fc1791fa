//! Port to transactional producers, which commit outputs and input offsets atomically.

use crate::{CommittedOffset, Error};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset, TopicPartition};

/// Exclusive transactional producer: it fences the previous producer with the same transactional
/// id, and is fenced by the next one.
///
/// After an `Invalid` error of [`Producer::append`], nothing was written and the transaction
/// continues. After any other error the state is unknown, and a new producer with the same id must
/// abort the transaction.
#[async_trait]
pub trait Producer: Send + Sync + 'static {
    /// Appends records to one partition in the open transaction, which starts with the first
    /// append. Returns the offset of the first record.
    ///
    /// # Errors
    /// `Invalid` for records that the log refuses, `NotFound` for a deleted partition, `Fenced` if
    /// another producer has taken over the id.
    async fn append(&self, partition: TopicPartition, records: &Columns) -> Result<Offset, Error>;

    /// Like [`crate::Topics::append_unless_changed`], in the open transaction. A producer for
    /// tasks keeps the default, which refuses.
    ///
    /// # Errors
    /// See [`Producer::append`].
    async fn append_unless_changed(
        &self,
        partition: TopicPartition,
        _records: &Columns,
        _seen: Offset,
    ) -> Result<bool, Error> {
        let message = format!("partition {partition} has no conditional appends");
        Err(Error::new(ErrorKind::Invalid, message))
    }

    /// Atomically commits the appended records and a group's offsets. Both are on disk, and visible
    /// to readers, when it returns. It must not be called during an append.
    ///
    /// # Errors
    /// See [`Producer::append`].
    async fn commit(&self, group: &str, offsets: &[CommittedOffset]) -> Result<(), Error>;
}
