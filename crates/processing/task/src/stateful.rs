//! Stateful tasks: one operator reads all partitions of several topics, or those of its shard, and
//! keeps state.
//!
//! Changed state entries go to a compacted changelog topic, in one transaction with the outputs and
//! the input offsets. After an aborted transaction the operator returns to its last commit. Only a
//! new run reads the whole changelog.
//!
//! State that outgrows the memory moves to a local copy of the changelog. A new run then reads only
//! the records that the copy lacks.

mod ahead;
mod bisect;
pub(crate) mod changelog;
mod column_names;
mod cursors;
mod delay;
mod event_time;
mod frontier;
mod function;
mod horizon;
mod identity;
mod inputs;
mod lookup;
mod merge;
mod merged;
mod misses;
mod mode;
mod on_disk;
mod operator;
mod outputs;
mod rest;
mod run;
mod shards;
mod skip;
mod sorter;
mod sorting;
mod staging;
mod store;
mod stream;
mod task;
mod timekeeper;
mod timers;
mod view;
mod view_commit;
mod waiting;
mod whole;

pub use changelog::{MissingRows, committed_state, stored_shards};
pub use column_names::ColumnNames;
pub use frontier::Frontier;
pub use horizon::Horizon;
pub use identity::{Fate, StateLayout, StoredState};
pub use merged::{MergedBatch, MergedResult, MergedStop, Page, WithTimers};
pub use operator::{
    BatchDecoder, Condition, Decoded, DiskOperator, DiskUsage, Rejection, StateSink,
    StatefulOperator, TimeChange, TimerOperator,
};
pub(crate) use skip::{accept_loss, move_checkpoint, plan_skip};
pub use view_commit::{InputEnds, ViewCommit};
pub use waiting::{Waiting, committed_waiting};

use crate::commit::pending::{ErrorScope, error_scope};
use crate::context::Halt;
use crate::{Error, ErrorPolicy, StartAt, TopicView};
use millstream_types::TimestampMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A partition of one of the inputs of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct InputPartition {
    /// Index into [`StatefulPlan::inputs`].
    pub input: usize,
    /// Partition index.
    pub partition: i32,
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
    /// Number of them that their topic no longer has. The host counts them with the lag.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_rows_deleted: Option<u64>,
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
        /// Set if the records that wait for a new table see all its rows, as in a stream.
        loads_tables: bool,
        /// Maximum number of log bytes in one read.
        batch_bytes_max: usize,
    },
    /// Like a function with timers and one input partition. The operator holds each record back,
    /// and its timer returns it with its offset.
    Delay {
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
    /// Identifies the format and meaning of a state without a layout. A state with another identity
    /// is never restored, and [`crate::Kind::fate`] decides about it.
    pub fingerprint: String,
    /// Identifies the user's definition. It is stored with a new state for [`crate::Kind::fate`].
    pub definition: String,
    /// Set if the format of the state depends on a plan.
    pub layout: Option<StateLayout>,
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

    pub(crate) const fn is_function_or_delay(&self) -> bool {
        matches!(
            self.mode,
            StatefulMode::Function { .. } | StatefulMode::Delay { .. }
        )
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
            } | StatefulMode::Delay { .. }
        )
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
