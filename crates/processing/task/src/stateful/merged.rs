//! Input and result of an operator whose timers take effect between its records.

use super::InputPartition;
use crate::{Error, Outcome};
use millstream_record::Columns;
use millstream_types::TimestampMs;
use std::ops::Range;

/// Records of one or more partitions, in the order in which they take effect.
#[derive(Debug, Clone)]
pub struct MergedBatch {
    /// The records. Without any, the operator only fires its due timers.
    pub records: Columns,
    /// Index into `partitions` for each record.
    pub origins: Vec<u32>,
    /// Partitions of the records.
    pub partitions: Vec<InputPartition>,
    /// Timers on the node's clock are due up to this time, because no earlier record is left.
    pub caught_up_at: TimestampMs,
    /// Lowest timestamp at which another partition or a writer has a backlog, or `i64::MAX`.
    pub backlog_from: i64,
}

impl MergedBatch {
    /// Returns a batch without records.
    #[must_use]
    pub fn empty(caught_up_at: TimestampMs) -> Self {
        Self {
            records: Columns::default(),
            origins: Vec::new(),
            partitions: Vec::new(),
            caught_up_at,
            backlog_from: i64::MAX,
        }
    }

    /// Returns the partition of a record.
    #[must_use]
    pub fn partition(&self, at: usize) -> InputPartition {
        self.partitions[self.origins[at] as usize]
    }

    /// Copies a part of the batch.
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        let records = crate::task::slice(&self.records, &range);
        Self {
            records,
            origins: self.origins[range].to_vec(),
            partitions: self.partitions.clone(),
            ..*self
        }
    }
}

/// Result of the first records of a [`MergedBatch`].
#[derive(Debug, Default)]
pub struct MergedResult {
    /// Number of records that the state contains. Without a stop, the task passes the rest again.
    pub taken: usize,
    /// Set if timers have fired.
    pub with_timers: Option<WithTimers>,
    /// Outputs in order, and the failures after which the task continues. It refers to
    /// `with_timers` if that is set, and otherwise to the batch.
    pub outcome: Outcome,
    /// Set for a polling source that continues after failures. It has the outputs then, and
    /// `outcome` only the failures of timers, which fire again.
    pub page: Option<Page>,
    /// Times that the results of its timers can still have, if these follow event time.
    pub frontier: Option<super::Frontier>,
    /// Reason why the task stops after the taken records.
    pub stop: Option<MergedStop>,
}

/// The rows that the timers of a polling source have written. Each is an *item*, to which the error
/// policy applies as to an input record, so that a bad one does not hold back the source's position.
#[derive(Debug, Default)]
pub struct Page {
    /// The rows as the function has written them.
    pub items: Columns,
    /// The output or the failure of each item.
    pub outcome: Outcome,
}

/// Records with the timers that have fired between them.
#[derive(Debug, Default)]
pub struct WithTimers {
    /// Records and timers in order.
    pub records: Columns,
    /// Index of each in the batch, or `None` for a timer.
    pub indexes: Vec<Option<u32>>,
}

/// Reason for the early end of a [`MergedBatch`].
#[derive(Debug)]
pub enum MergedStop {
    /// The next record has failed with this message.
    Record(String),
    /// This timer has failed with this message.
    Timer(Box<Columns>, String),
    /// A dependency is unavailable. The task passes the records again after a backoff.
    Retry(Error),
    /// The task must stop, regardless of its error policy.
    Fatal(Error),
}
