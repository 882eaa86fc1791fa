//! Status of deployments and their tasks.

pub(crate) mod error_log;
pub(crate) mod held;
pub(crate) mod hidden;
pub(crate) mod instruments;
pub(crate) mod report;
#[cfg(test)]
mod tests;

use crate::source::barriers::{Barrier, Barriers};
use crate::status::error_log::ErrorLog;
use crate::status::hidden::HiddenOutputs;
use crate::{Deployment, DeploymentKey, Error, Lag, RecordCount, SourceProgress};
use millstream_types::{BrokerId, ErrorKind, Offset, TimestampMs};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// State of a deployment or a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The deployment is being prepared.
    Starting,
    /// The task processes records or waits for input.
    Running,
    /// The deployment is stopped and keeps its progress.
    Paused,
    /// A dependency is unavailable and the task retries.
    Retrying,
    /// The task stopped with an error and waits for a user to intervene.
    Failed,
    /// The task has read all of its input, and there will be no more.
    Finished,
    /// A command that changes its positions or its state is unfinished. No task runs.
    Resetting,
    /// Its deletion is unfinished. No task runs.
    Deleting,
}

impl State {
    /// All states of tasks, for a metric with one series per state.
    pub const ALL: [Self; 6] = [
        Self::Starting,
        Self::Running,
        Self::Paused,
        Self::Retrying,
        Self::Failed,
        Self::Finished,
    ];

    /// Returns the state's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Retrying => "retrying",
            Self::Failed => "failed",
            Self::Finished => "finished",
            Self::Resetting => "resetting",
            Self::Deleting => "deleting",
        }
    }

    /// Returns the state of a task in a run that has the state `run`. A run that ends or waits
    /// takes its tasks with it.
    const fn in_run(self, run: Self) -> Self {
        match (self, run) {
            (
                Self::Starting | Self::Running | Self::Retrying,
                Self::Failed | Self::Retrying | Self::Paused,
            ) => run,
            _ => self,
        }
    }
}

/// An error with its time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastError {
    /// Time of the error.
    pub at: TimestampMs,
    /// Kind of failure.
    pub kind: ErrorKind,
    /// Message for the user.
    pub message: String,
}

/// External event that no error policy covers, such as a log file that was truncated before it was
/// read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notice {
    /// Time of the notice.
    pub at: TimestampMs,
    /// Message for the user.
    pub message: String,
}

/// Maximum number of notices in a task's status. The oldest one is dropped first.
pub(crate) const NOTICES_MAX: usize = 10;

/// Counters since the start of the tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Records read.
    pub records_in: u64,
    /// Records written.
    pub records_out: u64,
    /// Records that could not be processed, regardless of the error policy.
    pub records_failed: u64,
    /// Records that an operator dropped on purpose.
    pub records_dropped: u64,
    /// Tombstones among the dropped records.
    #[serde(default)]
    pub deletes_dropped: u64,
    /// Records written to the dead-letter topic.
    pub dead_letters: u64,
    /// Number of retries.
    pub retries: u64,
    /// Commits that hold only a part of a transaction of the input, because it was too large.
    pub split_commits: u64,
    /// Lookups of a function that found no row in their table.
    pub lookups_missed: u64,
    /// Records that a function with event-time timers has got behind its watermark.
    #[serde(default)]
    pub records_late: u64,
    /// Rows of snapshots that were left out, because they are no new events.
    #[serde(default)]
    pub repeats_skipped: u64,
}

impl Counts {
    fn add(&mut self, other: &Self) {
        self.records_in += other.records_in;
        self.records_out += other.records_out;
        self.records_failed += other.records_failed;
        self.records_dropped += other.records_dropped;
        self.deletes_dropped += other.deletes_dropped;
        self.dead_letters += other.dead_letters;
        self.retries += other.retries;
        self.split_commits += other.split_commits;
        self.lookups_missed += other.lookups_missed;
        self.records_late += other.records_late;
        self.repeats_skipped += other.repeats_skipped;
    }
}

/// Status of one task.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TaskStatus {
    /// Name of the task: its input partition ("flights-0"), or a name that the source chooses. With
    /// several lanes, the name of the lane and a slash come first. The same holds for a shard that
    /// reads a partition of a table or has timers besides another shard.
    pub task: String,
    /// Current state.
    pub state: State,
    /// Error that currently blocks the task, or `None` once it continues.
    pub error: Option<LastError>,
    /// Last notices, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<Notice>,
    /// Lasting differences between the task's target and its input. They are notices too.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Set if the task commits its offset in a transaction of its target.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_target_offset: bool,
    /// Counters of the task.
    #[serde(flatten)]
    pub counts: Counts,
    /// Committed offset, which is the next one to read; `None` for a source.
    pub committed: Option<Offset>,
    /// End offset of the input at the last read; `None` for a source.
    pub end: Option<Offset>,
    /// Stored position of a source.
    pub position: Option<serde_json::Value>,
    /// Remaining work, including records that are processed but not committed.
    pub lag: Option<Lag>,
    /// Set if `lag` is an estimate.
    pub lag_estimated: bool,
    /// Number of records below `committed` that the operator has stored for another attempt.
    #[serde(skip)]
    pub(crate) deferred: u64,
    /// Set while a lane may have stored records for another attempt, or has yet to give them up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) holds_retries: bool,
    /// Last barrier that the task of a source has passed; `None` for other tasks.
    #[serde(skip)]
    pub(crate) passed_barrier: Option<Barrier>,
    /// Set in the answer to a request for a barrier that the task has not passed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) awaits_barrier: bool,
    /// Set once the task has processed everything that existed when it first read its input.
    pub caught_up: bool,
    /// End offset of the input when the task first read it.
    #[serde(skip)]
    pub(crate) backlog_end: Option<Offset>,
    /// Offset at which the task ends, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<Offset>,
    /// Topic of the task's lane.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) output: Option<String>,
    /// Set if the input has an event time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) time: Option<TimeProgress>,
}

/// The part of an input partition that the committed watermark of a task accounts for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TimeProgress {
    pub offset: Offset,
    /// Watermark of the input's writer, if the task follows it.
    pub watermark_ms: Option<i64>,
}

impl TaskStatus {
    /// Returns the name of the input partition.
    pub(crate) fn partition(&self) -> &str {
        self.task
            .split_once('/')
            .map_or(self.task.as_str(), |(_, partition)| partition)
    }

    /// Records a committed offset.
    pub(crate) fn commit(&mut self, offset: Offset) {
        self.committed = Some(offset);
        self.update_lag();
    }

    /// Records the end offset of the input.
    pub(crate) fn observe_end(&mut self, offset: Offset) {
        self.end = Some(offset);
        self.backlog_end.get_or_insert(offset);
        self.update_lag();
    }

    fn update_lag(&mut self) {
        self.caught_up |= self
            .backlog_end
            .is_some_and(|end| self.committed >= Some(end));
        if let (Some(committed), Some(end)) = (self.committed, self.end) {
            self.set_lag(RecordCount::of_offsets(committed..end));
        }
    }

    /// Sets the lag from the number of records after the committed offset.
    pub(crate) fn set_lag(&mut self, uncommitted: RecordCount) {
        self.lag = Some(Lag::of_records(uncommitted.records + self.deferred));
        self.lag_estimated = uncommitted.is_estimate;
    }
}

/// Status of one deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DeploymentStatus {
    /// Unique key.
    #[serde(flatten)]
    pub key: DeploymentKey,
    /// Node that owns the deployment. Only a status of the cluster has it; otherwise it is `NONE`.
    pub node: BrokerId,
    /// Node of each shard, in a status of the cluster; empty without shards.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shards: Vec<BrokerId>,
    /// Running generation.
    pub generation: u32,
    /// [`Deployment::restarts`] of the run.
    pub restarts: u32,
    /// The most severe state of any task.
    pub state: State,
    /// Error that currently blocks the deployment, or `None` once it continues.
    pub error: Option<LastError>,
    /// Last error, including records that could not be processed. It may be resolved.
    pub last_error: Option<LastError>,
    /// Input topics.
    pub inputs: Vec<String>,
    /// Output topics.
    pub outputs: Vec<String>,
    /// Dead-letter topic.
    pub dead_letter_topic: Option<String>,
    /// Sum of the tasks' counters.
    #[serde(flatten)]
    pub counts: Counts,
    /// Sum of the remaining work of all tasks.
    pub lag: Option<Lag>,
    /// Set if `lag` is an estimate. [`crate::Host::counted_status`] avoids that where it can.
    pub lag_estimated: bool,
    /// Set once all tasks have processed everything that existed when this generation started.
    pub caught_up: bool,
    /// Memory of the state at the last commit; `None` without state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state_bytes: Option<u64>,
    /// Size of the local copy at the last commit; `None` while the state fits in memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<u64>,
    /// Number of keys and ranges that were read from the local copy since it was opened.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_reads: Option<u64>,
    /// Latest time of a commit, if the state has timers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_time: Option<TimestampMs>,
    /// Event times that each shard can still write after its last commit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub frontiers: Vec<crate::Frontier>,
    /// Share of the changelog's offsets that a restore has passed; `None` after the restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore_percent: Option<u8>,
    /// Status of a view, or of a stream with a join.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query: Option<crate::QueryStatus>,
    /// Set while a view is computed again and its topic still has the old rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recomputing: bool,
    /// Set while a view without old rows is computed, so that its topic has only a part of its rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// Time of the last commit of a state that this version keeps, but cannot continue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<TimestampMs>,
    /// Progress that a source has reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<SourceProgress>,
    /// Status of the table that the deployment writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lake: Option<Box<crate::LakeStatus>>,
    /// Records that a delay held at its last commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<crate::Waiting>,
    /// Writer upstream for which its windows, timers or first lookups wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held: Option<crate::Held>,
    /// Differences that a check has found, or the reason why a necessary check did not finish.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows_differ: Option<String>,
    /// Status of each task.
    pub tasks: Vec<TaskStatus>,
}

impl DeploymentStatus {
    /// Returns the names of the tasks that have failed.
    #[must_use]
    pub fn failed_tasks(&self) -> Vec<String> {
        self.tasks
            .iter()
            .filter(|task| task.state == State::Failed)
            .map(|task| task.task.clone())
            .collect()
    }

    /// Returns the distinct warnings of the tasks.
    #[must_use]
    pub fn task_warnings(&self) -> BTreeSet<&str> {
        let warnings = self.tasks.iter().flat_map(|task| &task.warnings);
        warnings.map(String::as_str).collect()
    }

    /// Returns one status for each deployment from those of its shards, sorted by key.
    pub(crate) fn merge_shards(mut all: Vec<Self>) -> Vec<Self> {
        all.sort_by_cached_key(|one| (one.key.deployment(), one.key.shard_index()));
        for status in &mut all {
            status.key = status.key.deployment();
        }
        all.dedup_by(|shard, first| {
            let is_same = shard.key == first.key;
            if is_same {
                first.add_shard(shard.clone());
            }
            is_same
        });
        all
    }

    fn add_shard(&mut self, shard: Self) {
        let latest = |errors: [Option<LastError>; 2]| {
            errors.into_iter().flatten().max_by_key(|error| error.at)
        };
        if self.shards.is_empty() {
            self.shards.push(self.node);
        }
        self.shards.push(shard.node);
        self.generation = self.generation.min(shard.generation);
        self.restarts = self.restarts.min(shard.restarts);
        self.state = most_severe([self.state, shard.state].into_iter()).unwrap_or(self.state);
        self.error = latest([self.error.take(), shard.error]);
        self.last_error = latest([self.last_error.take(), shard.last_error]);
        self.counts.add(&shard.counts);
        let sum = |both: [Option<u64>; 2]| both.into_iter().flatten().reduce(u64::saturating_add);
        self.state_bytes = sum([self.state_bytes, shard.state_bytes]);
        self.disk_bytes = sum([self.disk_bytes, shard.disk_bytes]);
        self.disk_reads = sum([self.disk_reads, shard.disk_reads]);
        self.stored_time = self.stored_time.max(shard.stored_time);
        self.frontiers.extend(shard.frontiers);
        self.held = self.held.take().or(shard.held);
        let restores = [self.restore_percent, shard.restore_percent];
        self.restore_percent = restores.into_iter().flatten().min();
        // There can be more shards than partitions.
        self.caught_up &=
            shard.caught_up || shard.state == State::Running && shard.tasks.is_empty();
        self.tasks.extend(shard.tasks);
        self.tasks.sort_by(|a, b| a.task.cmp(&b.task));
        self.prefer_failure();
        self.add_up_lags();
    }

    /// Shows the error of a failed task rather than that of a retry, which may only wait for it.
    fn prefer_failure(&mut self) {
        let in_state = |state| self.tasks.iter().filter(move |task| task.state == state);
        let failures = in_state(State::Failed).filter_map(|task| task.error.as_ref());
        let failure = failures.max_by_key(|error| error.at).cloned();
        if failure.is_some() && in_state(State::Retrying).any(|task| task.error == self.error) {
            self.error = failure;
        }
    }

    pub(crate) fn add_up_lags(&mut self) {
        self.lag = total_lag(self.tasks.iter().filter_map(|task| task.lag.as_ref()));
        self.lag_estimated = self.tasks.iter().any(|task| task.lag_estimated);
    }

    pub(crate) fn has_working_task(&self) -> bool {
        self.tasks.iter().any(|task| {
            matches!(
                task.state,
                State::Starting | State::Running | State::Retrying
            )
        })
    }
}

/// Updates the status of a task that advances without running, and returns an error that blocks it.
type Refresh = Box<dyn Fn(&mut TaskStatus) -> Option<LastError> + Send>;

/// Status of one task as the task updates it. Its lock is held only briefly.
pub(crate) struct Progress {
    status: Mutex<TaskStatus>,
    refresh: Mutex<Option<Refresh>>,
    pub hidden: Mutex<HiddenOutputs>,
    errors: Arc<ErrorLog>,
}

impl Progress {
    fn new(task: String, errors: Arc<ErrorLog>) -> Self {
        let status = TaskStatus {
            task,
            state: State::Starting,
            error: None,
            notices: Vec::new(),
            warnings: Vec::new(),
            has_target_offset: false,
            counts: Counts::default(),
            committed: None,
            end: None,
            position: None,
            lag: None,
            lag_estimated: false,
            deferred: 0,
            holds_retries: false,
            passed_barrier: None,
            awaits_barrier: false,
            caught_up: false,
            backlog_end: None,
            limit: None,
            output: None,
            time: None,
        };
        Self {
            status: Mutex::new(status),
            refresh: Mutex::default(),
            hidden: Mutex::default(),
            errors,
        }
    }

    pub fn update(&self, change: impl FnOnce(&mut TaskStatus)) {
        change(&mut self.status.lock());
    }

    /// Enters `state` and clears the current error.
    pub fn state(&self, state: State) {
        self.update(|task| {
            task.state = state;
            task.error = None;
        });
    }

    /// Enters `state` because of an error.
    pub fn error(&self, state: State, error: &Error, at: TimestampMs) {
        let error = self.errors.push(error, at);
        self.update(|task| {
            task.state = state;
            task.error = Some(error);
            task.counts.retries += u64::from(state == State::Retrying);
        });
    }

    pub fn notice(&self, message: String, at: TimestampMs) {
        self.update(|task| {
            if task.notices.len() == NOTICES_MAX {
                task.notices.remove(0);
            }
            task.notices.push(Notice { at, message });
        });
    }

    /// Adds a notice unless the task has it already.
    pub fn notice_once(&self, message: String, at: TimestampMs) {
        let mut is_known = false;
        self.update(|task| is_known = task.notices.iter().any(|notice| notice.message == message));
        if !is_known {
            self.notice(message, at);
        }
    }

    /// Clears the current error after a successful retry, unless deferred records still wait.
    pub fn recovered(&self) {
        self.update(|task| {
            if task.state == State::Retrying && task.deferred == 0 {
                task.state = State::Running;
                task.error = None;
            }
        });
    }

    /// Logs an error that does not block the task.
    pub fn log(&self, error: &Error, at: TimestampMs) {
        self.errors.push_skipped(error, at);
    }

    pub fn refresh_with(&self, refresh: Refresh) {
        *self.refresh.lock() = Some(refresh);
    }

    pub fn status(&self) -> TaskStatus {
        let mut known = self.status.lock();
        let blocked = self
            .refresh
            .lock()
            .as_ref()
            .and_then(|refresh| refresh(&mut known));
        let mut status = known.clone();
        if blocked.is_some() && status.state == State::Running {
            status.state = State::Retrying;
            status.error = blocked;
        }
        status
    }
}

/// Status of one run of a deployment.
pub(crate) struct StatusBoard {
    head: Mutex<DeploymentStatus>,
    pub held: Mutex<Option<held::HeldSince>>,
    tasks: Mutex<BTreeMap<String, Arc<Progress>>>,
    errors: Arc<ErrorLog>,
    /// Asks the run to restart its failed tasks.
    pub restart_failed: Notify,
    /// Wakes the writer of a table.
    pub commit_requested: Notify,
    pub barriers: Barriers,
    /// [`crate::Kind::secrets_version`] at the start of the run.
    pub secrets_version: Mutex<Option<u64>>,
    /// Unset while a rule has had neither a record nor an error. It has no metrics until then.
    is_active: AtomicBool,
}

impl StatusBoard {
    pub fn new(deployment: &Deployment, state: State, errors: Arc<ErrorLog>) -> Self {
        let head = DeploymentStatus {
            key: deployment.key.clone(),
            node: BrokerId::NONE,
            shards: Vec::new(),
            generation: deployment.generation,
            restarts: deployment.restarts,
            state,
            error: None,
            last_error: None,
            inputs: Vec::new(),
            outputs: Vec::new(),
            dead_letter_topic: None,
            counts: Counts::default(),
            lag: None,
            lag_estimated: false,
            caught_up: false,
            state_bytes: None,
            disk_bytes: None,
            disk_reads: None,
            stored_time: None,
            frontiers: Vec::new(),
            restore_percent: None,
            query: None,
            recomputing: false,
            partial: false,
            stopped_at: None,
            progress: None,
            lake: None,
            waiting: None,
            held: None,
            rows_differ: None,
            tasks: Vec::new(),
        };
        Self {
            head: Mutex::new(head),
            held: Mutex::default(),
            tasks: Mutex::default(),
            errors,
            restart_failed: Notify::new(),
            commit_requested: Notify::new(),
            barriers: Barriers::default(),
            secrets_version: Mutex::default(),
            is_active: AtomicBool::new(!deployment.key.kind.has_lanes()),
        }
    }

    pub fn set_active(&self) {
        self.is_active.store(true, Ordering::Relaxed);
    }

    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    pub fn update<T>(&self, change: impl FnOnce(&mut DeploymentStatus) -> T) -> T {
        change(&mut self.head.lock())
    }

    /// Enters `state` and clears the current error.
    pub fn state(&self, state: State) {
        self.update(|head| {
            head.state = state;
            head.error = None;
        });
    }

    /// Enters `state` because of an error.
    pub fn error(&self, state: State, error: &Error, at: TimestampMs) {
        let error = self.errors.push(error, at);
        self.set_active();
        self.update(|head| {
            head.state = state;
            head.error = Some(error);
        });
    }

    /// Returns whether the run has ended with an error, unlike a run in which only some tasks have
    /// failed.
    pub fn has_failed(&self) -> bool {
        self.head.lock().state == State::Failed
    }

    /// Shows the run as paused. Its counters remain visible.
    pub fn pause(&self, generation: u32) {
        self.set_active();
        self.state(State::Paused);
        self.update(|head| head.generation = generation);
        self.tasks
            .lock()
            .values()
            .for_each(|task| task.state(State::Paused));
    }

    /// Returns the status of a task, which is created if necessary.
    pub fn task(&self, name: &str) -> Arc<Progress> {
        let new = || Arc::new(Progress::new(name.to_owned(), self.errors.clone()));
        self.tasks
            .lock()
            .entry(name.to_owned())
            .or_insert_with(new)
            .clone()
    }

    pub fn existing_task(&self, name: &str) -> Option<Arc<Progress>> {
        self.tasks.lock().get(name).cloned()
    }

    /// Removes the status of a task that has ended for good.
    pub fn remove_task(&self, name: &str) {
        self.tasks.lock().remove(name);
    }

    pub fn status(&self) -> DeploymentStatus {
        let mut status = self.head.lock().clone();
        let tasks = self.tasks.lock();
        // A listing has thousands of rules with one task each, and `collect` would reserve four.
        status.tasks = Vec::with_capacity(tasks.len());
        status
            .tasks
            .extend(tasks.values().map(|task| task.status()));
        drop(tasks);
        // A frontier that is older than the offsets would let a reader's time pass held rows.
        status.frontiers.clone_from(&self.head.lock().frontiers);
        for task in &status.tasks {
            status.counts.add(&task.counts);
            status.error = [status.error.take(), task.error.clone()]
                .into_iter()
                .flatten()
                .max_by_key(|error| error.at);
        }
        status.prefer_failure();
        for task in &mut status.tasks {
            task.state = task.state.in_run(status.state);
        }
        status.held = self.held.lock().as_ref().map(held::HeldSince::now);
        status.held.take_if(|_| status.state != State::Running);
        status.last_error = self.errors.last();
        status.caught_up = matches!(status.state, State::Running | State::Finished)
            && !status.recomputing
            && !status.partial
            && (status.caught_up || !status.tasks.is_empty())
            && status.tasks.iter().all(|task| task.caught_up);
        if status.state == State::Running {
            status.state =
                most_severe(status.tasks.iter().map(|task| task.state)).unwrap_or(State::Running);
        }
        status.add_up_lags();
        status
    }
}

/// Returns the most severe state.
pub(crate) fn most_severe(states: impl Iterator<Item = State>) -> Option<State> {
    states.max_by_key(|state| match state {
        State::Finished => 0,
        State::Paused => 1,
        State::Running => 2,
        State::Starting => 3,
        State::Retrying => 4,
        State::Failed => 5,
        State::Resetting | State::Deleting => 6,
    })
}

/// Returns the sum of lags with the same unit, or `None` if the units differ or no lag is known.
fn total_lag<'a>(lags: impl Iterator<Item = &'a Lag>) -> Option<Lag> {
    lags.cloned().map(Some).reduce(|left, right| {
        let left = left?;
        let right = right?;
        (left.unit == right.unit).then(|| Lag {
            amount: left.amount.saturating_add(right.amount),
            unit: left.unit,
        })
    })?
}
