//! The contract between a stateful task and its operator.

use super::{Horizon, InputPartition, MergedBatch, MergedResult, QueryStatus, Waiting};
use crate::{Error, Failure, Origins, Outcome};
use async_trait::async_trait;
use futures::future::BoxFuture;
use millstream_local_copy::Position;
use millstream_record::Columns;
use millstream_types::TimestampMs;
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::path::Path;
use std::sync::Arc;

/// Reason why an operator processed none of the records of a call.
#[derive(Debug, Clone)]
pub enum Rejection {
    /// The error policy applies to these records. The task passes the remaining records to the
    /// operator again.
    Records(Vec<Failure>),
    /// An unknown record causes this error. The task finds it by bisection.
    Batch(String),
    /// A dependency is unavailable. The task passes the records again after a backoff.
    Retry(Error),
    /// The task must stop, regardless of its error policy.
    Fatal(Error),
}

/// Receiver of state entries: a key with its value, or with `None` if the entry was deleted.
pub type StateSink<'a> = dyn FnMut(&[u8], Option<&[u8]>) + Send + 'a;

/// A batch in the form that its operator computes with. Dropping it discards the batch.
pub type Decoded = Box<dyn Any + Send + Sync>;

/// Operator with state, such as that of a materialized view. Methods that change it are called on
/// compute threads.
///
/// The task first restores the state from the changelog, or lets the operator open a local copy. It
/// then passes records, and calls [`Self::flush`] to collect the results and the changed state for
/// a transaction. [`Self::commit`] follows if that transaction has committed, and [`Self::abort`]
/// if it has not. So the operator must be able to undo every change since its last commit.
#[async_trait]
pub trait StatefulOperator: Send {
    /// Applies an entry of the changelog. All entries are restored before the first record is
    /// processed.
    fn restore(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Error>;

    /// Called after each batch of [`Self::restore`], which may buffer its entries until then.
    async fn restored(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// Called with the committed state at the start of each attempt. Errors are handled as those of
    /// [`Self::flush`].
    fn start(&mut self, _now: TimestampMs) -> Result<(), Error> {
        Ok(())
    }

    /// Takes the news about the time of the inputs.
    fn follow_time(&mut self, _change: TimeChange) {}

    /// Returns the event time that a partition has reached. The task prefers the partition that is
    /// furthest behind, so that windows close early and the state stays small.
    fn event_time(&self, _partition: InputPartition) -> Option<i64> {
        None
    }

    /// Tells the task how to go on after the last call.
    fn condition(&self) -> Condition {
        Condition::default()
    }

    /// Processes records atomically: after an error the state is unchanged. Under
    /// [`crate::ErrorPolicy::Fail`] the outcome must have no failures, because the state must not contain
    /// the records after one.
    async fn process(
        &mut self,
        from: InputPartition,
        records: &Columns,
        now: TimestampMs,
    ) -> Result<Outcome, Rejection>;

    /// Returns a decoder that can work during [`Self::process`].
    fn decoder(&self) -> Option<Arc<dyn BatchDecoder>> {
        None
    }

    /// Takes a result of [`Self::decoder`] for the next call of [`Self::process`], and for no later
    /// one. That call follows at once, with exactly the records that were decoded.
    fn use_decoded(&mut self, _decoded: Decoded) {}

    /// Returns pending records for the first output, and passes the entries that changed since the
    /// last call to `state`. The task calls it before each commit, and once more before it sleeps.
    /// An error of kind `Unavailable` aborts the transaction; any other stops the task.
    async fn flush(
        &mut self,
        now: TimestampMs,
        state: &mut StateSink<'_>,
    ) -> Result<Columns, Error>;

    /// Returns the wall time from which a flush can change the state, the results or the status
    /// without input. Timers do not count. After that time, the task flushes once a second.
    fn next_flush(&self) -> Option<TimestampMs> {
        None
    }

    /// Returns a future that ends when a sleeping task must flush: because the state is lost, or
    /// must move to disk.
    fn changed(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// Commits the flushed state. [`Self::abort`] rolls back to this point.
    fn commit(&mut self);

    /// Returns to the last commit, or to the restored state.
    fn abort(&mut self);

    /// Returns the memory that the state uses.
    fn state_bytes(&self) -> usize;

    /// Describes the state of a continuous query. The task calls it after each [`Self::flush`].
    fn query_status(&self) -> Option<QueryStatus> {
        None
    }

    /// Returns the operator, if it can keep its state on disk.
    fn disk(&mut self) -> Option<&mut dyn DiskOperator> {
        None
    }

    /// Returns the operator, if it is that of a function or a delay.
    fn timers(&mut self) -> Option<&mut dyn TimerOperator> {
        None
    }
}

/// The first step of [`StatefulOperator::process`], for a batch whose turn has not come.
#[async_trait]
pub trait BatchDecoder: Send + Sync {
    /// Decodes records without an effect on the operator, because they may never be processed.
    /// After `None`, or if the result is outdated at its turn, the operator decodes them itself.
    async fn decode(&self, from: InputPartition, records: &Columns) -> Option<Decoded>;
}

/// Operator whose state can move to a local copy of its changelog.
#[async_trait]
pub trait DiskOperator: Send {
    /// Returns whether the state has outgrown the memory. The task then replaces the operator by a
    /// new one that gets [`Self::open_copy`], even if this one has a copy already. The task asks
    /// after each commit and after each error of the kind `Unavailable`, and repeats the
    /// uncommitted work. If moving to disk would not free enough memory, the operator must fail
    /// instead.
    fn needs_disk(&self) -> bool;

    /// Called instead of [`StatefulOperator::restore`] if the state is on disk. The folder has a
    /// closed copy with exactly the committed entries. Errors of the copy must have the kind
    /// `Unavailable`.
    async fn open_copy(&mut self, folder: &Path) -> Result<(), Error>;

    /// Called after each commit if the state is on disk. The operator passes the committed entries
    /// and then `position` to its copy. A later call returns any error.
    fn advance_copy(&mut self, position: Position);

    /// Called before the operator is dropped, so that it can sync its copy and release it.
    async fn close(&mut self);

    /// Describes the copy, if the state is on disk.
    fn disk_usage(&self) -> DiskUsage {
        DiskUsage::default()
    }

    /// Lowers the size of the state in memory at which it moves to disk. It precedes the restore.
    fn limit_memory(&mut self, _bytes_max: usize) {}

    /// Limits the old results, and the new ones, that the task compares in memory after a view was
    /// computed again. While the disk has room, they move there much earlier.
    fn results_bytes_max(&self) -> usize {
        usize::MAX
    }
}

/// Operator whose timers take effect between its records. [`StatefulOperator::process`] only gets
/// its tables.
#[async_trait]
pub trait TimerOperator: Send {
    /// Advances the operator's time, and processes the first records with the timers that are due
    /// between them.
    async fn process_merged(&mut self, batch: &MergedBatch, now: TimestampMs) -> MergedResult;

    /// Returns the time of the next timer, if the node's clock decides it.
    fn next_timer(&self) -> Option<TimestampMs> {
        None
    }

    /// Returns whether the records of all partitions must come in the order of their timestamps.
    /// Otherwise each [`MergedBatch`] has those of one partition.
    fn merges_partitions(&self) -> bool {
        false
    }

    /// Returns each table in which lookups have found nothing since the last call: its index into
    /// [`super::StatefulPlan::inputs`], and the number of those lookups.
    fn take_misses(&mut self) -> Vec<(usize, u64)> {
        Vec::new()
    }

    /// Describes the records that wait for their timers at the last flush, if the operator
    /// holds back those of its only input partition. Such a timer returns its record, with the
    /// offset.
    fn waiting(&self) -> Option<Waiting> {
        None
    }
}

/// News about the time of an operator's inputs.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum TimeChange {
    /// Declares a partition before its first records, and reports when it becomes idle or active.
    /// Records for it can still be upstream, so event time must not depend on this.
    Idle(InputPartition, bool),
    /// Comes before the first records of an attempt and at each change, if an input has a time.
    Origins(Origins),
    /// The operator remembers the highest event time of each origin for [`Self::Pass`].
    Note,
    /// Event time moves to the lowest noted time of the active origins.
    Pass(Horizon),
}

/// Needs of an operator after its last call.
#[derive(Debug, Clone, Copy, Default)]
pub struct Condition {
    /// Maximum number of records for the next call, if calls wait for an external system. The task
    /// then commits after each call, so that no transaction is open during one.
    pub records_max: Option<usize>,
    /// Set if the work since the last flush takes so much memory that a commit is due.
    pub is_full: bool,
    /// Set if the last flush has returned only a part. The task writes that part and flushes again,
    /// in the same transaction.
    pub is_flushing: bool,
    /// Set if the state is gone, because the process that held it has ended. The task then restores
    /// the changelog into a new operator.
    pub is_lost: bool,
}

/// Size and use of an operator's local copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    /// Size of its files.
    pub bytes: u64,
    /// Number of keys and ranges that were read since it was opened.
    pub reads: u64,
}
