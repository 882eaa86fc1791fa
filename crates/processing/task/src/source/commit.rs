//! The transaction of a source task, which commits records, dead letters and the position
//! together.

use crate::Error;
use crate::commit::pending::{ErrorScope, error_scope};
use crate::commit::transaction::Transaction;
use crate::context::Halt;
use crate::source::positions::transactional_id;
use crate::source::task::SourceJob;
use crate::status::Progress;
use millstream_types::ErrorKind;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Committed and uncommitted progress of one source task.
pub(crate) struct SourceCommit {
    job: Arc<SourceJob>,
    task: String,
    progress: Arc<Progress>,
    committed: watch::Sender<Option<Value>>,
    /// Created for the first batch with a position, so that other sources need no transactions.
    transaction: Option<Transaction>,
    uncommitted: Option<Uncommitted>,
    /// End of the last commit, by the monotonic clock.
    committed_at: Option<Duration>,
}

/// Batches since the last commit.
struct Uncommitted {
    position: Value,
    has_records: bool,
}

impl SourceCommit {
    pub fn new(job: Arc<SourceJob>, task: String, progress: Arc<Progress>) -> Self {
        Self {
            job,
            task,
            progress,
            committed: watch::Sender::new(None),
            transaction: None,
            uncommitted: None,
            committed_at: None,
        }
    }

    /// Returns the committed position, from which a new reader starts. Fences an earlier run first,
    /// whose transaction could still commit.
    pub async fn restore(&mut self) -> Result<Option<Value>, Error> {
        if self.transaction.is_none() {
            let position = self.job.positions.restore(&self.job.key, &self.task);
            self.publish(position.await?);
        }
        Ok(self.committed.borrow().clone())
    }

    pub fn subscribe(&self) -> watch::Receiver<Option<Value>> {
        self.committed.subscribe()
    }

    /// Returns the transaction, if [`Self::begin`] has created it.
    pub const fn transaction(&self) -> Option<&Transaction> {
        self.transaction.as_ref()
    }

    /// Takes over the task's transactional id, unless the task has it.
    pub async fn begin(&mut self) -> Result<(), Halt> {
        if self.transaction.is_some() {
            return Ok(());
        }
        let SourceJob {
            context,
            key,
            positions,
            ..
        } = &*self.job;
        let now = context.runtime.clock.now();
        positions
            .register(key, &self.task, now)
            .await
            .map_err(halt)?;
        let id = transactional_id(key, &self.task);
        let timeout = context.config.transaction_timeout;
        let transaction = Transaction::take_over(context.clone(), id, timeout, Arc::default());
        let transaction = transaction.await.map_err(halt)?;
        // Another run may have committed since the reader was created.
        let stored = positions.load(key, &self.task).await.map_err(halt)?;
        if stored != *self.committed.borrow() {
            let message = "another node has run this source; it continues from that position";
            return Err(Halt::Aborted(Error::new(ErrorKind::Fenced, message)));
        }
        self.transaction = Some(transaction);
        Ok(())
    }

    /// Records that everything before `position` is in the transaction.
    pub fn advance(&mut self, position: Value, has_records: bool) {
        let has_records = has_records || self.has_records();
        let is_new = has_records || self.committed.borrow().as_ref() != Some(&position);
        self.uncommitted = is_new.then_some(Uncommitted {
            position,
            has_records,
        });
    }

    /// Returns whether records wait for a commit.
    pub fn has_records(&self) -> bool {
        self.uncommitted
            .as_ref()
            .is_some_and(|uncommitted| uncommitted.has_records)
    }

    /// Returns the time until the next commit, or `None` if there is nothing to commit. The
    /// interval counts from the last commit, so the first record after a pause does not wait.
    pub fn due_in(&self) -> Option<Duration> {
        let context = &self.job.context;
        let interval = if self.uncommitted.as_ref()?.has_records {
            context.config.commit_interval
        } else {
            context.config.position_interval
        };
        let due = self.committed_at.map_or(Duration::ZERO, |at| at + interval);
        Some(due.saturating_sub(context.runtime.clock.elapsed()))
    }

    /// Commits all batches. After an error, the caller must call [`Self::abort`].
    pub async fn commit(&mut self) -> Result<(), Halt> {
        if self.uncommitted.is_none() {
            return Ok(());
        }
        self.begin().await?;
        let (Some(Uncommitted { position, .. }), Some(transaction)) =
            (self.uncommitted.take(), &self.transaction)
        else {
            return Ok(());
        };
        let job = &self.job;
        let clock = &job.context.runtime.clock;
        let committed = job
            .positions
            .commit(transaction, (&job.key, &self.task), &position, clock.now())
            .await;
        if let Err(error) = committed {
            transaction.mark_failed(error.clone());
            return Err(halt(error));
        }
        self.committed_at = Some(clock.elapsed());
        self.publish(Some(position));
        Ok(())
    }

    /// Gives up the transaction after a commit, so that the next batch is appended directly.
    pub fn release(&mut self) {
        self.transaction = None;
    }

    /// Aborts the batches since the last commit. The next reader reads them again.
    pub async fn abort(&mut self) {
        self.uncommitted = None;
        if let Some(transaction) = self.transaction.take() {
            let message = "a batch of the source was not written completely";
            transaction.mark_failed(Error::new(ErrorKind::Unavailable, message));
            transaction.finish().await;
        }
    }

    fn publish(&self, position: Option<Value>) {
        self.progress
            .update(|task| task.position.clone_from(&position));
        self.committed.send_replace(position);
    }
}

/// Converts an error of the transaction, after which a new attempt may or may not succeed.
fn halt(error: Error) -> Halt {
    match error_scope(error.kind) {
        ErrorScope::Attempt => Halt::Aborted(error),
        ErrorScope::Records | ErrorScope::Deployment => Halt::Failed(error),
    }
}
