//! The deployment that copies a topic to its Iceberg table. One task reads all partitions and keeps
//! its progress in the table, so this module has only its reads, retries and status.

pub(crate) mod object;
pub(crate) mod status;

use crate::context::Halt;
use crate::input::Input;
use crate::runner::Runner;
use crate::status::instruments::TaskMetrics;
use crate::supervisor::{Attempt, End, OnFailure, panicked, supervise};
use crate::{Deployment, DeploymentKind, DeploymentSpec, Error, ErrorPolicy, LakeStatus, State};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_runtime::{Backoff, Deadline, idle};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::convert::Infallible;
use std::time::Duration;

/// Number of commit requests that a run remembers, both waiting and served ones.
pub(crate) const REQUESTS_MAX: usize = 64;

/// Spec of a deployment of the kind `lake`, which has the name of its topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LakeSpec {
    /// A topic that is created again has another table.
    pub topic_id: TopicId,
    /// The last `lake rebuild`, unless the writer has completed it.
    pub rebuild: Option<LakeRebuild>,
    /// The last request to erase rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub erasure: Option<LakeErasure>,
}

/// A request to remove rows from the files of a table. It has no values, and can be repeated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LakeErasure {
    /// Random id.
    pub id: u64,
    /// Positions of the rows. The writer answers by removing them from the request.
    pub rows: Vec<(PartitionIndex, Offset)>,
    /// Kept snapshots before the rows were selected. Another one means that offsets were reused.
    pub kept_snapshots: Vec<String>,
    /// Reason for which the writer has given up.
    pub refusal: Option<String>,
}

/// State of a request to copy the log to a table again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LakeRebuild {
    /// The writer has not answered yet.
    Requested {
        /// Set if rows that only the table has may be deleted.
        accepts_loss: bool,
    },
    /// The writer has given up for this reason, and goes on with the table.
    Refused(String),
}

impl DeploymentSpec for LakeSpec {
    const KIND: DeploymentKind = DeploymentKind::Lake;
}

impl LakeSpec {
    /// Returns the spec of a writer that only follows its topic.
    #[must_use]
    pub const fn new(topic_id: TopicId) -> Self {
        Self {
            topic_id,
            rebuild: None,
            erasure: None,
        }
    }

    /// Returns the generation after `current`, with this spec.
    #[must_use]
    pub fn after(&self, current: &Deployment) -> Deployment {
        Deployment {
            generation: current.generation + 1,
            revision: current.revision,
            ..Deployment::new(current.key.clone(), serde_json::json!(self))
        }
    }
}

/// Port to the writer of a topic's Iceberg table, which the crate `lake` implements.
#[async_trait]
pub trait LakeWriter: Send + Sync {
    /// Opens the table, and commits the topic's new records to it until an error occurs. The task
    /// calls it again after every error or panic, so it must keep no state between calls. It must
    /// be cancel safe, because a task that stops drops the future.
    async fn run(&self, task: &LakeTask<'_>) -> Result<Infallible, Error>;
}

/// Committed records of one read.
#[derive(Debug)]
pub struct LakeRead {
    /// The records.
    pub records: Columns,
    /// Start of the read. It is above the requested offset if the log has deleted that.
    pub from: Offset,
    /// Next offset to read.
    pub next: Offset,
    /// Leader epoch in which the records were read.
    pub epoch: LeaderEpoch,
    /// End of the last range of offsets whose records compaction has removed.
    pub gaps_end: Option<Offset>,
}

/// The services of the task runtime for a [`LakeWriter`].
pub struct LakeTask<'a> {
    runner: &'a Runner,
    instruments: TaskMetrics,
}

impl LakeTask<'_> {
    /// Checks that this node still owns the deployment.
    ///
    /// # Errors
    /// `Unavailable` if the node's metadata have another owner by now.
    pub fn check_owner(&self) -> Result<(), Error> {
        let shard = &self.runner.shard;
        match &shard.owners {
            Some(owners) if owners.owner(&shard.key) != Some(shard.owner) => Err(Error::new(
                ErrorKind::Unavailable,
                "its writer is moving to another node",
            )),
            _ => Ok(()),
        }
    }

    /// Reads once from `from`, or from the log start if that is higher.
    ///
    /// # Errors
    /// `Corrupt` for damaged batches, and the errors of the log.
    pub async fn read(
        &self,
        partition: TopicPartition,
        mut from: Offset,
        bytes_max: usize,
    ) -> Result<LakeRead, Error> {
        let context = &self.runner.context;
        let input = Input {
            topic: self.runner.deployment.key.name.clone(),
            partition,
            bytes_max,
        };
        let batch = loop {
            match input.read(context, from).await {
                Err(error) if error.kind == ErrorKind::Invalid => {
                    let start = context.topics.bounds(partition).await?.log_start;
                    if start <= from {
                        let message = format!("{} ends before offset {from}", input.name());
                        return Err(Error::new(ErrorKind::Unavailable, message));
                    }
                    from = start;
                }
                Err(error) if error.kind == ErrorKind::NotFound => {
                    return Err(Error::new(ErrorKind::Unavailable, "its topic was deleted"));
                }
                batch => break batch?,
            }
        };
        if let Some(damage) = batch.damage {
            let message = format!(
                "{} is damaged from offset {} to {}: {}. The table goes on once a replica has repaired these records, or they are deleted",
                input.name(),
                damage.offsets.start,
                damage.offsets.end.0 - 1,
                damage.message
            );
            return Err(Error::new(ErrorKind::Corrupt, message));
        }
        Ok(LakeRead {
            from,
            next: batch.next,
            epoch: batch.read_epoch(),
            gaps_end: batch.gaps_end,
            records: batch.records,
        })
    }

    /// Returns the requests to commit now that are waiting.
    #[must_use]
    pub fn requests(&self) -> Vec<u64> {
        self.runner.board.update(|head| {
            let lake = head.lake.get_or_insert_default();
            lake.waiting_requests.clone()
        })
    }

    /// Reports that the table has all that the log had when [`Self::requests`] returned these.
    pub fn serve(&self, requests: &[u64]) {
        self.update(|lake| {
            lake.waiting_requests.retain(|one| !requests.contains(one));
            lake.served_requests.extend(requests);
            let surplus = lake.served_requests.len().saturating_sub(REQUESTS_MAX);
            lake.served_requests.drain(..surplus);
        });
    }

    /// Waits for `limit`, or for a new request to commit.
    pub async fn wait(&self, limit: Duration) {
        self.wait_for(limit, std::future::pending()).await;
    }

    /// Like [`Self::wait`], and also ends with `event`.
    pub async fn wait_for(&self, limit: Duration, event: impl Future<Output = ()>) {
        let clock = self.runner.context.runtime.clock.as_ref();
        let deadline = Deadline::at_elapsed(clock.elapsed().saturating_add(limit));
        tokio::select! {
            biased;
            () = self.runner.board.commit_requested.notified() => {}
            _ = idle(clock, deadline, event) => {}
        }
    }

    /// Changes the status of the table.
    pub fn update(&self, change: impl FnOnce(&mut LakeStatus)) {
        let board = &self.runner.board;
        board.update(|head| change(head.lake.get_or_insert_default().as_mut()));
    }

    /// Shows the offset up to which the table has a partition that ends at `end`. The log holds
    /// the records from there on, so a writer lowers it before it reads records again.
    pub fn show_position(&self, partition: PartitionIndex, committed: Offset, end: Offset) {
        let name = format!("{}-{partition}", self.runner.deployment.key.name);
        let progress = self.runner.board.task(&name);
        progress.state(State::Running);
        progress.update(|task| {
            task.commit(committed);
            task.observe_end(end);
        });
    }

    /// Clears the error of an earlier attempt.
    pub fn show_running(&self) {
        self.runner.board.state(State::Running);
    }

    /// Counts a commit: the records that it has read, its rows, its bad records and its duration.
    pub fn count(&self, [records, rows, bad]: [u64; 3], took: Duration) {
        self.instruments.records_in.add(records);
        self.instruments.records_out.add(rows);
        self.instruments.records_failed.add(bad);
        self.instruments.batch_time.observe(took);
        self.runner.board.update(|head| {
            head.counts.records_in += records;
            head.counts.records_out += rows;
            head.counts.records_failed += bad;
        });
    }
}

impl Runner {
    /// Even a lasting error is retried, because nobody resumes a table.
    pub(crate) async fn run_lake(&self, writer: Box<dyn LakeWriter>) -> Result<(), Halt> {
        let context = &self.context;
        let task = LakeTask {
            runner: self,
            instruments: TaskMetrics::new(
                &context.metrics,
                &self.deployment.key,
                ErrorPolicy::Skip,
            ),
        };
        let on_failure = OnFailure::Retry(&self.board.commit_requested);
        let policy = self.policy(Some(Duration::ZERO), on_failure);
        supervise(&mut LakeAttempt { writer, task }, &policy).await
    }
}

struct LakeAttempt<'a> {
    writer: Box<dyn LakeWriter>,
    task: LakeTask<'a>,
}

impl Attempt for LakeAttempt<'_> {
    async fn run(&mut self) -> Result<(), Halt> {
        let Err(error) = self.writer.run(&self.task).await;
        if error.kind.is_retriable() {
            return Err(Halt::Aborted(error));
        }
        Err(Halt::Failed(error))
    }

    async fn clean_up(&mut self, end: End, backoff: &mut Backoff) -> End {
        let error = match &end {
            End::Halted(Halt::Aborted(error) | Halt::Failed(error)) => error.clone(),
            End::Panicked => panicked(),
            _ => return end,
        };
        let runner = self.task.runner;
        let (state, shown) = runner.board.update(|head| (head.state, head.error.clone()));
        if state == State::Running {
            backoff.reset();
        }
        if shown.is_none_or(|shown| shown.kind != error.kind) {
            tracing::warn!(table = %runner.deployment.key.name, %error, "a table can't be written");
        }
        self.task.update(|lake| lake.failed_attempts += 1);
        end
    }
}
