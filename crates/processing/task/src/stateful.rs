//! Stateful tasks: one operator reads all partitions of several topics, or those of its shard, and
//! keeps state.
//!
//! Changed state entries go to a compacted changelog topic, in one transaction with the outputs and
//! the input offsets. After an aborted transaction the operator returns to its last commit. Only a
//! new run reads the whole changelog.
//!
//! State that outgrows the memory moves to a local copy of the changelog. A new run then reads only
//! the records that the copy lacks.

mod bisect;
pub(crate) mod changelog;
mod column_names;
mod cursors;
mod event_time;
mod frontier;
mod function;
mod horizon;
mod lookup;
mod merge;
mod merged;
mod misses;
mod on_disk;
mod order;
pub(crate) mod outputs;
mod rest;
mod run;
mod shards;
mod skip;
mod sorter;
mod sorting;
mod staging;
mod store;
mod task;
mod timekeeper;
mod waiting;
mod whole;

pub use changelog::{MissingRows, committed_state, stored_shards};
pub use column_names::ColumnNames;
pub use frontier::Frontier;
pub use horizon::Horizon;
pub use merged::{MergedBatch, MergedResult, MergedStop, WithTimers};
pub(crate) use skip::{accept_loss, move_checkpoint, plan_skip};
pub use waiting::{Waiting, committed_waiting};

use crate::commit::pending::{ErrorScope, error_scope};
use crate::context::Halt;
use crate::{Error, ErrorPolicy, Failure, Origins, Outcome, StartAt, TopicView};
use async_trait::async_trait;
use millstream_local_copy::Position;
use millstream_record::Columns;
use millstream_types::TimestampMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// A partition of one of the inputs of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InputPartition {
    /// Index into [`StatefulPlan::inputs`].
    pub input: usize,
    /// Partition index.
    pub partition: i32,
}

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

    /// Returns whether the state is gone, because the process that held it has ended. The task then
    /// restores the changelog into a new operator.
    fn is_lost(&self) -> bool {
        false
    }

    /// Returns whether the state has outgrown the memory. The task then replaces the operator by a
    /// new one that gets [`Self::open_copy`], even if this one has a copy already. The task asks
    /// after each commit and after each error of the kind `Unavailable`, and repeats the
    /// uncommitted work. If moving to disk would not free enough memory, the operator must fail
    /// instead.
    fn needs_disk(&self) -> bool {
        false
    }

    /// Called instead of [`Self::restore`] if the state is on disk. The folder has a closed copy with
    /// exactly the committed entries. Errors of the copy must have the kind `Unavailable`.
    async fn open_copy(&mut self, _folder: &Path) -> Result<(), Error> {
        let message = "the operator can't keep its state on disk";
        Err(Error::new(millstream_types::ErrorKind::Internal, message))
    }

    /// Called after each [`Self::commit`] if the state is on disk. The operator passes the committed
    /// entries and then `position` to its copy. A later call returns any error.
    fn advance_copy(&mut self, _position: Position) {}

    /// Called before the operator is dropped, so that it can sync its copy and release it.
    async fn close(&mut self) {}

    /// Describes the copy, if the state is on disk.
    fn disk_usage(&self) -> DiskUsage {
        DiskUsage::default()
    }

    /// Called with the committed state at the start of each attempt. Errors are handled as those of
    /// [`Self::flush`].
    fn start(&mut self, _now: TimestampMs) -> Result<(), Error> {
        Ok(())
    }

    /// Declares a partition before its first records, and reports when it becomes idle or active.
    /// Records for it can still be upstream, so event time must not depend on this.
    fn set_idle(&mut self, _partition: InputPartition, _is_idle: bool) {}

    /// Called before the first records of an attempt and at each change, if an input has a time.
    fn set_origins(&mut self, _origins: Origins) {}

    /// Remembers the highest event time of each origin for [`Self::pass_horizon`].
    fn note_times(&mut self) {}

    /// Moves event time to the lowest noted time of the active origins.
    fn pass_horizon(&mut self, _horizon: &Horizon) {}

    /// Returns the event time that a partition has reached. The task prefers the partition that is
    /// furthest behind, so that windows close early and the state stays small.
    fn event_time(&self, _partition: InputPartition) -> Option<i64> {
        None
    }

    /// Returns the maximum number of records for the next call, if calls wait for an external
    /// system. The task then commits after each call, so that no transaction is open during one.
    fn records_max(&self) -> Option<usize> {
        None
    }

    /// Returns whether the work since the last flush takes so much memory that a commit is due.
    fn is_full(&self) -> bool {
        false
    }

    /// Lowers the size of the state in memory at which it moves to disk. It precedes the restore.
    fn limit_memory(&mut self, _bytes_max: usize) {}

    /// Processes records atomically: after an error the state is unchanged. Under
    /// [`ErrorPolicy::Fail`] the outcome must have no failures, because the state must not contain
    /// the records after one.
    async fn process(
        &mut self,
        from: InputPartition,
        records: &Columns,
        now: TimestampMs,
    ) -> Result<Outcome, Rejection>;

    /// Returns each table in which lookups have found nothing since the last call: its index into
    /// [`StatefulPlan::inputs`], and the number of those lookups.
    fn take_misses(&mut self) -> Vec<(usize, u64)> {
        Vec::new()
    }

    /// Returns whether the records of all partitions must come in the order of their timestamps.
    /// Otherwise each [`MergedBatch`] has those of one partition.
    fn merges_partitions(&self) -> bool {
        false
    }

    /// Advances the operator's time, and processes the first records with the timers that are due
    /// between them. In [`StatefulMode::Function`], [`Self::process`] only gets the tables.
    async fn process_merged(&mut self, _batch: &MergedBatch, _now: TimestampMs) -> MergedResult {
        let message = "only the operator of a function processes merged batches";
        let error = Error::new(millstream_types::ErrorKind::Internal, message);
        MergedResult {
            stop: Some(MergedStop::Fatal(error)),
            ..MergedResult::default()
        }
    }

    /// Returns the time of the next timer, if the node's clock decides it.
    fn next_timer(&self) -> Option<TimestampMs> {
        None
    }

    /// Describes the records that wait for their timers at the last [`Self::flush`], if the operator
    /// holds back those of its only input partition. Such a timer returns its record, with the
    /// offset.
    fn waiting(&self) -> Option<Waiting> {
        None
    }

    /// Returns pending records for the first output, and passes the entries that changed since the
    /// last call to `state`. The task calls it before each commit, and once per second without
    /// input. An error of kind `Unavailable` aborts the transaction; any other stops the task.
    async fn flush(
        &mut self,
        now: TimestampMs,
        state: &mut StateSink<'_>,
    ) -> Result<Columns, Error>;

    /// Returns whether the last [`Self::flush`] has returned only a part. The task writes that part
    /// and calls it again, in the same transaction.
    fn is_flushing(&self) -> bool {
        false
    }

    /// Commits the flushed state. [`Self::abort`] rolls back to this point.
    fn commit(&mut self);

    /// Returns to the last commit, or to the restored state.
    fn abort(&mut self);

    /// Returns the memory that the state uses.
    fn state_bytes(&self) -> usize;

    /// Limits the old results, and the new ones, that the task compares in memory after a view was
    /// computed again. While the disk has room, they move there much earlier.
    fn results_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// Describes the state of a continuous query. The task calls it after each [`Self::flush`].
    fn query_status(&self) -> Option<QueryStatus> {
        None
    }
}

/// Size and use of an operator's local copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    /// Size of its files.
    pub bytes: u64,
    /// Number of keys and ranges that were read since it was opened.
    pub reads: u64,
}

/// Status of a continuous query with state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryStatus {
    /// Event time before which rows are late, in the form of RFC 3339.
    pub watermark: Option<String>,
    /// The watermark in milliseconds. In a deployment's status, its results are committed.
    pub watermark_ms: Option<i64>,
    /// The task moves it to [`crate::DeploymentStatus::frontiers`] after the commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub frontier: Option<Frontier>,
    /// Set if the watermark is short of its target, because many windows close in several commits.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_closing: bool,
    /// Number of rows that were left out for their event time; `None` without a lateness.
    pub late_rows: Option<u64>,
    /// Their share of all rows of the inputs with an event time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_percent: Option<serde_json::Number>,
    /// Number of successive minutes, up to now, in which at least 1% of these rows were late.
    #[serde(default)]
    pub late_minutes: u64,
    /// Number of late versions of an `ASOF JOIN` that can have changed a final row.
    #[serde(default)]
    pub missed_versions: u64,
    /// Set for a day after the last of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_missed_version_recently: bool,
    /// Set if a row appears only when the watermark has passed it.
    pub emits_final: bool,
    /// Number of current rows on which the query fails.
    pub failed_rows: u64,
    /// Error of one of the failed rows.
    pub row_error: Option<String>,
    /// Warnings about the rows, which last until they are computed again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The watermark or the stored value of `now()`, whichever is later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_time: Option<TimestampMs>,
}

/// Input topic of a stateful task.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StatefulInput {
    /// Topic name.
    pub topic: String,
    /// Set if the records are changes of a table. A task without state reads a table from its
    /// start.
    pub is_table: bool,
    /// Effect of the input on the operator's time.
    pub time: InputTime,
}

/// Effect of an input on the time of its operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum InputTime {
    /// The time does not wait for the input.
    None,
    /// Timers follow the node's clock, and wait for the records from before they were due.
    Clock,
    /// The records have event times.
    Event,
    /// The event time is the watermark of the query that writes the topic.
    Writer,
}

impl InputTime {
    const fn is_event_time(self) -> bool {
        matches!(self, Self::Event | Self::Writer)
    }
}

/// Output topic of a stateful task, with the properties for its creation.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StatefulOutput {
    /// Topic name.
    pub topic: String,
    /// Number of partitions.
    pub partitions: i32,
    /// Topic options.
    pub configs: BTreeMap<String, String>,
}

/// Relation between the state of a task and its outputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StatefulMode {
    /// The outputs are derived from all input. A task without state reads its inputs from the
    /// start, and replaces them.
    View {
        /// Set if the view leaves out late rows, and so cannot correct all of its results.
        has_lateness: bool,
    },
    /// The outputs are only appended to. A task without state continues at the committed offsets,
    /// or at this position. Each record is processed after the changes of tables up to its
    /// timestamp, and before later ones.
    Stream(StartAt),
    /// Like a stream, but the state outlives changes of the inputs and outputs, and there may be
    /// none of them. Missing outputs are created with the partition count of the inputs.
    Function {
        /// Initial position in an input that the deployment has never had.
        start_at: StartAt,
        /// Set if the operator has timers.
        has_timers: bool,
        /// Set if all changes of tables precede the records, whatever their timestamps.
        current_tables: bool,
        /// Maximum number of log bytes in one read.
        batch_bytes_max: usize,
    },
}

/// Execution plan of a stateful deployment. Its outputs are always exactly once.
#[derive(Serialize, Deserialize)]
pub struct StatefulPlan {
    /// Input topics. A topic may occur twice.
    pub inputs: Vec<StatefulInput>,
    /// Output topics, indexed by [`Output::topic`](crate::Output::topic).
    pub outputs: Vec<StatefulOutput>,
    /// Relation between state and outputs.
    pub mode: StatefulMode,
    /// Handling of records that the operator rejects.
    pub policy: ErrorPolicy,
    /// Dead-letter topic, if the policy needs one.
    pub dead_letter_topic: Option<String>,
    /// Commit interval, or `None` for the host's default.
    pub commit_interval: Option<Duration>,
    /// Time without records after which a partition is idle.
    pub idle_timeout: Duration,
    /// Set if event time moves with the node's clock while all origins are idle.
    pub follows_clock: bool,
    /// Identifies the format and meaning of the state. State with another fingerprint is never
    /// restored.
    pub fingerprint: String,
    /// The user's definition of the operator. State with another fingerprint is discarded if the
    /// definition has changed too. Otherwise the task fails, because the inputs may no longer have
    /// the records to compute the state again.
    pub definition: String,
    /// Names of the columns, if the first output is the topic of a view.
    pub names: ColumnNames,
    /// Creates an operator without state.
    #[serde(skip, default = "no_operator")]
    pub operator: Factory,
}

type Factory = Box<dyn Fn() -> Result<Box<dyn StatefulOperator>, Error> + Send + Sync>;

/// The receiver of a plan from another process must set its operator.
fn no_operator() -> Factory {
    Box::new(|| {
        Err(Error::new(
            millstream_types::ErrorKind::Internal,
            "the plan has no operator",
        ))
    })
}

impl StatefulPlan {
    pub(crate) const fn is_view(&self) -> bool {
        matches!(self.mode, StatefulMode::View { .. })
    }

    pub(crate) const fn is_function(&self) -> bool {
        matches!(self.mode, StatefulMode::Function { .. })
    }

    fn reads(&self, time: InputTime) -> bool {
        self.inputs.iter().any(|input| input.time == time)
    }

    fn has_event_time(&self) -> bool {
        self.inputs.iter().any(|input| input.time.is_event_time())
    }

    const fn has_timers(&self) -> bool {
        matches!(
            self.mode,
            StatefulMode::Function {
                has_timers: true,
                ..
            }
        )
    }

    fn has_time(&self) -> bool {
        self.has_timers() || self.has_event_time()
    }

    /// Returns the topics for which the time waits.
    fn timed_topics(&self) -> Vec<String> {
        let timed = self.inputs.iter().filter(|it| it.time != InputTime::None);
        timed.map(|input| input.topic.clone()).collect()
    }

    /// Returns the input topics that are not tables. `topics` has one entry for each input.
    fn streams(&self, topics: &[TopicView]) -> Vec<TopicView> {
        let all = topics.iter().zip(&self.inputs);
        let streams = all.filter(|(_, input)| !input.is_table);
        streams.map(|(topic, _)| topic.clone()).collect()
    }

    /// Returns the names of the input topics, each once.
    pub(crate) fn input_topics(&self) -> Vec<String> {
        let mut names: Vec<String> = self
            .inputs
            .iter()
            .map(|input| input.topic.clone())
            .collect();
        names.sort();
        names.dedup();
        names
    }
}

/// Converts an error of the log. A temporary one ends only the current attempt.
fn halt(error: Error) -> Halt {
    if error_scope(error.kind) == ErrorScope::Attempt {
        Halt::Aborted(error)
    } else {
        Halt::Failed(error)
    }
}
