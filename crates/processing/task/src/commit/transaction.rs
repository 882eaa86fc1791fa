//! Transaction of a deployment on this node. All its tasks write to it, and one committer commits
//! it for all of them.
//!
//! ```text
//!   task 0   [call ....][write][call ......]   [write]
//!   task 1      [write][call ..........][write]
//!   commit                              |commit|        waits for writes in progress, not for operator calls
//! ```
//!
//! If a task ends during a write, the transaction contains part of a batch and must not be
//! committed.

use crate::commit::pending::{InputPosition, PendingCommit};
use crate::commit::schedule::{CommitSchedule, Load};
use crate::context::Context;
use crate::output::handle::Job;
use crate::status::Progress;
use crate::{CommittedOffset, Error, Producer};
use millstream_record::Columns;
use millstream_runtime::Shutdown;
use millstream_types::{ErrorKind, Offset, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, RwLock, RwLockReadGuard};

/// Time limit for the last commit of a run, and for the abort if that commit fails.
const FINISH_MAX: Duration = Duration::from_secs(1);

/// Minimum transaction timeout in commit intervals.
const TIMEOUT_INTERVALS: u32 = 4;

/// Transaction shared by the tasks of a deployment.
pub(crate) struct Transaction {
    context: Arc<Context>,
    producer: Mutex<Arc<dyn Producer>>,
    timeout: Duration,
    id: String,
    group: String,
    pending_commit: Mutex<PendingCommit>,
    /// Writers hold it shared, the committer exclusively.
    gate: RwLock<()>,
    /// Wakes the committer.
    changed: Notify,
    /// Notified when no further commit is possible.
    ended: Arc<Notify>,
    watched: Mutex<BTreeMap<TopicPartition, Arc<Progress>>>,
    commits: AtomicU64,
    /// End of the last append to each partition.
    ends: Mutex<BTreeMap<TopicPartition, Offset>>,
}

/// Permit for writing the results of a batch. Dropping it before [`Writing::done`] fails the
/// transaction.
pub(crate) struct WritePermit<'a> {
    transaction: &'a Transaction,
    is_done: bool,
    _gate: RwLockReadGuard<'a, ()>,
}

impl Transaction {
    /// Takes over the transactional id of a deployment or shard, which fences an earlier run and aborts its
    /// open transaction.
    pub async fn begin(
        job: &Job,
        id: String,
        ended: Arc<Notify>,
        timeout_min: Duration,
    ) -> Result<Self, Error> {
        let context = job.context.clone();
        let timeout = context
            .config
            .transaction_timeout
            .max(job.commit_interval.saturating_mul(TIMEOUT_INTERVALS));
        let mut this = Self::take_over(context, id, timeout.max(timeout_min), ended).await?;
        this.group = job.key.group();
        Ok(this)
    }

    /// Takes over the transactional id `group`, which also names the group of its offsets.
    pub async fn take_over(
        context: Arc<Context>,
        group: String,
        timeout: Duration,
        ended: Arc<Notify>,
    ) -> Result<Self, Error> {
        let producer = context.topics.producer(&group, timeout).await?;
        Ok(Self {
            context,
            producer: Mutex::new(producer),
            timeout,
            id: group.clone(),
            group,
            pending_commit: Mutex::default(),
            gate: RwLock::new(()),
            changed: Notify::new(),
            ended,
            watched: Mutex::default(),
            commits: AtomicU64::new(0),
            ends: Mutex::default(),
        })
    }

    /// Adds `time` to the timeout of further transactions, or less if the coordinator refuses that
    /// much. It takes over the transactional id again, so no transaction may be open. Returns the
    /// new timeout.
    pub async fn extend_timeout(&self, mut time: Duration) -> Result<Duration, Error> {
        let topics = &self.context.topics;
        let producer = loop {
            match topics.producer(&self.id, self.timeout + time).await {
                Err(error) if error.kind == ErrorKind::Invalid && !time.is_zero() => {
                    time = Duration::from_secs(time.as_secs() * 3 / 4);
                }
                taken => break taken?,
            }
        };
        *self.producer.lock() = producer;
        Ok(self.timeout + time)
    }

    fn producer(&self) -> Arc<dyn Producer> {
        self.producer.lock().clone()
    }

    /// Registers the status that shows the commits of a task's progress.
    pub fn watch(&self, partition: TopicPartition, progress: Arc<Progress>) {
        self.watched.lock().insert(partition, progress);
    }

    /// Returns a permit for writing the results of one batch, after waiting for a commit in
    /// progress.
    pub async fn write(&self) -> WritePermit<'_> {
        let gate = self.gate.read().await;
        WritePermit {
            transaction: self,
            is_done: false,
            _gate: gate,
        }
    }

    /// Appends to one partition. After any error other than `Invalid`, the caller must end its
    /// write without [`Writing::done`].
    pub async fn append(
        &self,
        partition: TopicPartition,
        records: &Columns,
    ) -> Result<Offset, Error> {
        let first = self.producer().append(partition, records).await?;
        let count = i64::try_from(records.len()).unwrap_or_default();
        self.ends.lock().insert(partition, first + count);
        Ok(first)
    }

    /// Returns the end of the last append to each partition since the last call.
    pub fn take_ends(&self) -> BTreeMap<TopicPartition, Offset> {
        std::mem::take(&mut self.ends.lock())
    }

    /// Marks all work since the last commit as failed.
    pub fn mark_failed(&self, error: Error) {
        self.pending_commit.lock().mark_failed(error);
        self.ended.notify_one();
    }

    /// Returns the error that prevents further commits.
    pub fn failure_cause(&self) -> Option<Error> {
        self.pending_commit.lock().failure_cause().cloned()
    }

    /// Returns the number of commits.
    pub fn commits(&self) -> u64 {
        self.commits.load(Ordering::Acquire)
    }

    /// Commits new progress every `interval` until it is stopped or a commit fails. It sleeps while
    /// there is no progress.
    pub async fn commit_periodically(&self, interval: Duration, shutdown: &Shutdown) {
        let clock = &self.context.runtime.clock;
        let mut schedule = CommitSchedule::new(interval, interval, Some(clock.elapsed()));
        let is_idle = || self.pending_commit.lock().is_empty();
        while self.failure_cause().is_none() {
            let wait = async {
                while is_idle() {
                    self.changed.notified().await;
                }
                let left = schedule.due_in(Load::Records, clock.elapsed());
                clock.sleep(left).await;
            };
            tokio::select! {
                biased;
                () = shutdown.requested() => return,
                () = wait => {}
            }
            // The commit completes even if the stop is requested in the meantime.
            self.commit().await;
            schedule.record_commit(Load::Records, clock.elapsed());
        }
    }

    /// Commits the progress since the last commit. An error fails the transaction.
    pub async fn commit(&self) {
        let _alone = self.gate.write().await;
        let taken = self.pending_commit.lock().take();
        let Ok(positions) = taken else { return };
        if positions.is_empty() {
            return;
        }
        let offsets: Vec<CommittedOffset> = positions
            .iter()
            .map(|(partition, input_position)| input_position.of(*partition))
            .collect();
        match self.commit_offsets(&offsets).await {
            Ok(()) => self.record_commit(&positions),
            Err(error) => self.mark_failed(error),
        }
    }

    /// Commits the appended records with these offsets. No write may be in progress.
    pub async fn commit_offsets(&self, offsets: &[CommittedOffset]) -> Result<(), Error> {
        let committed = self.producer().commit(&self.group, offsets).await;
        committed.map_err(|error| {
            let id = &self.id;
            let message = format!("could not commit the transaction of {id:?}: {error}");
            Error::new(error.kind, message)
        })?;
        self.commits.fetch_add(1, Ordering::AcqRel);
        Ok(())
    }

    fn record_commit(&self, positions: &[(TopicPartition, InputPosition)]) {
        let watched = self.watched.lock();
        for (partition, input_position) in positions {
            if let Some(progress) = watched.get(partition) {
                progress.update(|task| task.commit(input_position.offset));
            }
        }
    }

    /// Commits for the last time, after all tasks have ended. If that fails, the transaction is
    /// aborted, so that none stays open.
    pub async fn finish(&self) {
        let clock = &self.context.runtime.clock;
        tokio::select! {
            biased;
            () = self.commit() => {}
            () = clock.sleep(FINISH_MAX) => {
                self.mark_failed(Error::new(ErrorKind::Timeout, "the last commit did not end in time"));
            }
        }
        // The producer that fenced this one has already aborted the open transaction. It may have
        // started another one, which must not be aborted here.
        if self
            .failure_cause()
            .is_none_or(|error| error.kind == ErrorKind::Fenced)
        {
            return;
        }
        let aborted = tokio::select! {
            biased;
            aborted = self.context.topics.abort(&self.id) => aborted,
            () = clock.sleep(FINISH_MAX) => Err(Error::new(ErrorKind::Timeout, "it did not end in time")),
        };
        if let Err(error) = aborted {
            tracing::warn!(transactional_id = %self.id, %error, "a transaction could not be aborted; its coordinator aborts it after the transaction timeout");
        }
    }
}

impl WritePermit<'_> {
    /// Records that all results of the input before `input_position` are written.
    pub fn done(mut self, partition: TopicPartition, input_position: InputPosition) {
        self.is_done = true;
        let transaction = self.transaction;
        let is_first = transaction
            .pending_commit
            .lock()
            .record_progress(partition, input_position);
        if is_first {
            transaction.changed.notify_one();
        }
    }
}

impl Drop for WritePermit<'_> {
    fn drop(&mut self) {
        // This happens before the gate is released, so that no commit can run in between.
        if !self.is_done {
            let message = "a task ended while it wrote the output of a batch; it repeats all records since the last commit";
            self.transaction
                .mark_failed(Error::new(ErrorKind::Unavailable, message));
        }
    }
}

impl InputPosition {
    /// Returns the position as an offset to commit.
    pub fn of(&self, partition: TopicPartition) -> CommittedOffset {
        CommittedOffset {
            partition,
            offset: self.offset,
            leader_epoch: self.epoch,
            metadata: String::new(),
        }
    }
}
