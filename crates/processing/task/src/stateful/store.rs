//! An operator with the checkpoint of its state: restore, commit, and the return to the last commit
//! after an error.

use super::bisect::{BatchResult, apply};
use super::changelog::{self, CHECKPOINT, Changes, Checkpoint, ENTRY, HEADER, Header, RangeReader};
use super::{
    InputPartition, MergedBatch, MergedResult, QueryStatus, StatefulOperator, StatefulPlan, halt,
};
use crate::commit::transaction::Transaction;
use crate::context::{Context, Halt};
use crate::output::handle::Job;
use crate::{CommittedOffset, Error, ErrorPolicy};
use millstream_record::Columns;
use millstream_runtime::Compute;
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicId, TopicPartition};
use std::sync::Arc;
use tokio::sync::Mutex;

/// State of a run. It outlives the run's attempts.
pub(super) struct Store {
    operator: Arc<Mutex<Box<dyn StatefulOperator>>>,
    compute: Compute,
    header: Header,
    changelog: TopicPartition,
    /// Topic of each input when the operator was created.
    inputs: Vec<TopicId>,
    /// Checkpoint of the operator's committed state; `None` before the first commit.
    pub committed: Option<Checkpoint>,
    /// Checkpoint of a commit with an unknown result.
    in_doubt: Option<Checkpoint>,
    /// Checkpoints that are newer than `committed` have at least this offset.
    checkpoint_search_from: Offset,
}

impl Store {
    /// Sets `slot` to the last committed state. The caller must have fenced earlier producers.
    pub async fn recover<'a>(
        slot: &'a mut Option<Self>,
        job: &Job,
        plan: &StatefulPlan,
        inputs: &[TopicId],
    ) -> Result<&'a mut Self, Halt> {
        let is_current = match slot.as_mut() {
            Some(store) => {
                let is_lost = store.operator.lock().await.is_lost();
                !is_lost && store.inputs == inputs && store.resolve(job).await?
            }
            None => false,
        };
        let mut store = slot.take().filter(|_| is_current);
        loop {
            if let Some(store) = store {
                return Ok(slot.insert(store));
            }
            store = Self::restore(job, plan, inputs).await?;
            if store.is_none() {
                changelog::delete(job.context.topics.as_ref(), &job.key)
                    .await
                    .map_err(halt)?;
            }
        }
    }

    /// Calls the operator on a compute thread.
    pub async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut dyn StatefulOperator) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let operator = self.operator.clone();
        self.compute(async move { call(operator.lock().await.as_mut()) })
            .await
    }

    /// Passes records to the operator on a compute thread.
    pub async fn apply(
        &self,
        from: InputPartition,
        records: Columns,
        policy: ErrorPolicy,
        now: TimestampMs,
    ) -> Result<(BatchResult, Columns), Error> {
        let operator = self.operator.clone();
        self.compute(async move {
            let mut operator = operator.lock().await;
            let result = apply(operator.as_mut(), from, &records, policy, now).await;
            (result, records)
        })
        .await
    }

    /// Like [`Self::apply`] for the records and timers of a function.
    pub async fn process_merged(
        &self,
        batch: MergedBatch,
        now: TimestampMs,
    ) -> Result<(MergedResult, MergedBatch), Error> {
        let operator = self.operator.clone();
        self.compute(async move {
            let result = operator.lock().await.process_merged(&batch, now).await;
            (result, batch)
        })
        .await
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Error> {
        self.compute.run(work).await.map_err(|lost| {
            Error::new(
                ErrorKind::Internal,
                format!("the operator was lost: {lost}; resume to restore its state"),
            )
        })
    }

    pub async fn event_time(&self, partition: InputPartition) -> Option<i64> {
        self.operator.lock().await.event_time(partition)
    }

    pub async fn query_status(&self) -> Option<QueryStatus> {
        self.operator.lock().await.query_status()
    }

    pub async fn records_max(&self) -> Option<usize> {
        self.operator.lock().await.records_max()
    }

    pub async fn take_misses(&self) -> Vec<(usize, u64)> {
        self.operator.lock().await.take_misses()
    }

    pub async fn merges_partitions(&self) -> bool {
        self.operator.lock().await.merges_partitions()
    }

    pub async fn next_timer(&self) -> Option<TimestampMs> {
        self.operator.lock().await.next_timer()
    }

    /// Returns the pending output and the changelog records of the operator.
    pub async fn flush(&self, now: TimestampMs) -> Result<(Columns, Changes), Halt> {
        let mut changes = Changes::new(now);
        if self.committed.is_none() && !self.is_flushing().await {
            changes.push_json(HEADER, &self.header)?;
        }
        let operator = self.operator.clone();
        self.compute(async move {
            let mut sink = |key: &[u8], value: Option<&[u8]>| changes.push(ENTRY, key, value);
            let output = operator.lock().await.flush(now, &mut sink).await;
            output.map(|output| (output, changes))
        })
        .await?
        .map_err(operator_halt)
    }

    pub async fn is_flushing(&self) -> bool {
        self.operator.lock().await.is_flushing()
    }

    /// Writes flushed changes. Returns the offset of the last batch.
    pub async fn append(
        &self,
        transaction: &Transaction,
        changes: Changes,
    ) -> Result<Offset, Halt> {
        let mut last = self.checkpoint_search_from;
        for batch in changes.batches {
            let appended = transaction.append(self.changelog, &batch).await;
            last = appended.map_err(|error| {
                halt(Error::new(
                    error.kind,
                    format!("could not store state: {error}"),
                ))
            })?;
        }
        Ok(last)
    }

    /// Writes the flushed changes and commits the transaction. Returns the size of the state.
    pub async fn commit(
        &mut self,
        transaction: &Transaction,
        mut changes: Changes,
        checkpoint: Checkpoint,
        offsets: &[CommittedOffset],
    ) -> Result<usize, Halt> {
        changes.push_json(CHECKPOINT, &checkpoint)?;
        let last = self.append(transaction, changes).await?;
        self.in_doubt = Some(checkpoint);
        transaction.commit_offsets(offsets).await.map_err(halt)?;
        (self.committed, self.checkpoint_search_from) = (self.in_doubt.take(), last);
        let committed = self.call(|operator| {
            operator.commit();
            operator.state_bytes()
        });
        Ok(committed.await?)
    }

    /// Frees the state on a compute thread, because that can take seconds.
    pub async fn close(self) {
        let Self {
            operator, compute, ..
        } = self;
        // A lost future drops the operator too.
        let _ = compute.run(async move { drop(operator) }).await;
    }

    /// Commits or aborts the operator's changes, as the changelog says. Returns false if another
    /// run has written to it.
    async fn resolve(&mut self, job: &Job) -> Result<bool, Halt> {
        let mut reader = changelog::open(&job.context, &job.key)
            .await
            .map_err(halt)?;
        if reader.input.partition != self.changelog {
            return Ok(false);
        }
        reader.range.start = self.checkpoint_search_from;
        let mut last = self.committed.clone();
        while let Some(records) = reader.read(&job.context).await.map_err(halt)? {
            last = changelog::find(&records, CHECKPOINT)?.or(last);
        }
        if last == self.committed {
            self.call(|operator| operator.abort()).await?;
        } else if last == self.in_doubt {
            self.call(|operator| operator.commit()).await?;
        } else {
            return Ok(false);
        }
        (self.committed, self.in_doubt, self.checkpoint_search_from) =
            (last, None, reader.range.end);
        Ok(true)
    }

    /// Reads the whole changelog. Returns `None` if it has the state of an earlier definition.
    async fn restore(
        job: &Job,
        plan: &StatefulPlan,
        inputs: &[TopicId],
    ) -> Result<Option<Self>, Halt> {
        let reader = changelog::open(&job.context, &job.key)
            .await
            .map_err(halt)?;
        let mut store = Self {
            operator: Arc::new(Mutex::new((plan.operator)()?)),
            compute: job.context.runtime.compute.clone(),
            header: Header {
                fingerprint: plan.fingerprint.clone(),
                definition: plan.definition.clone(),
            },
            changelog: reader.input.partition,
            inputs: inputs.to_vec(),
            committed: None,
            in_doubt: None,
            checkpoint_search_from: reader.range.end,
        };
        match store.replay(&job.context, reader).await? {
            None => Ok(Some(store)),
            Some(other) if other.definition != plan.definition => Ok(None),
            Some(_) => {
                let message = format!(
                    "the state of {:?} belongs to another plan, because a schema or the version of Millstream has changed: reset it to earliest to compute it again",
                    job.key.name
                );
                Err(Error::new(ErrorKind::Invalid, message).into())
            }
        }
    }

    /// Restores the entries. If the changelog starts with the header of another plan, returns that
    /// header instead.
    async fn replay(
        &mut self,
        context: &Context,
        mut reader: RangeReader,
    ) -> Result<Option<Header>, Halt> {
        let mut next = reader.read(context).await;
        while let Some(records) = next.map_err(halt)? {
            let header = changelog::find::<Header>(&records, HEADER)?;
            if let Some(other) =
                header.filter(|header| header.fingerprint != self.header.fingerprint)
            {
                return Ok(Some(other));
            }
            self.committed = changelog::find(&records, CHECKPOINT)?.or(self.committed.take());
            let operator = self.operator.clone();
            let restoring = self.compute(async move {
                let mut operator = operator.lock().await;
                restore_entries(operator.as_mut(), &records)?;
                operator.restored().await
            });
            let (restored, read) = tokio::join!(restoring, reader.read(context));
            restored?.map_err(operator_halt)?;
            next = read;
        }
        Ok(None)
    }
}

fn operator_halt(error: Error) -> Halt {
    if error.kind == ErrorKind::Unavailable {
        Halt::Aborted(error)
    } else {
        Halt::Failed(error)
    }
}

fn restore_entries(operator: &mut dyn StatefulOperator, records: &Columns) -> Result<(), Error> {
    for (key, value) in records.keys.iter().zip(records.values.iter()) {
        if let Some(key) = key.and_then(|key| key.strip_prefix(ENTRY)) {
            operator.restore(key, value)?;
        }
    }
    Ok(())
}
