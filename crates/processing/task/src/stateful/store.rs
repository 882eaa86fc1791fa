//! An operator with the checkpoint of its state: restore, commit, and the return to the last commit
//! after an error.

use super::bisect::{BatchResult, apply};
use super::changelog::{self, CHECKPOINT, Changes, Checkpoint, ENTRY, HEADER, Header, RangeReader};
use super::identity;
use super::on_disk::OnDisk;
use super::{
    BatchDecoder, Condition, Decoded, DiskUsage, InputPartition, MergedBatch, MergedResult,
    QueryStatus, StatefulOperator, StatefulPlan, Waiting, halt,
};
use crate::commit::transaction::Transaction;
use crate::context::{Context, Halt};
use crate::output::handle::Job;
use crate::runner::Runner;
use crate::status::StatusBoard;
use crate::supervisor::panicked;
use crate::{CommittedOffset, Copies, DeploymentKey, Error, ErrorPolicy};
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicId, TopicPartition};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Mutex;

/// Time that an operator has to sync its copy. Without that, the next start reads more.
const CLOSE_MAX: Duration = Duration::from_secs(3);

/// State of a run. It outlives the run's attempts.
pub(super) struct Store {
    operator: Arc<Mutex<Box<dyn StatefulOperator>>>,
    context: Arc<Context>,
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
    disk: Option<OnDisk>,
    /// Set once this operator has committed input.
    has_advanced: bool,
    /// Set after a panic, which can have left the operator half changed.
    is_poisoned: AtomicBool,
}

/// The run whose state is restored.
pub(super) struct Restore<'a> {
    pub runner: &'a Runner,
    pub transaction: &'a Transaction,
    pub job: &'a Job,
    pub shard: &'a DeploymentKey,
    pub plan: &'a StatefulPlan,
    /// Topic of each input.
    pub inputs: &'a [TopicId],
    pub board: &'a StatusBoard,
}

impl Restore<'_> {
    /// Shows that the changelog is read up to `next`.
    pub fn report(&self, next: Offset, end: Offset) {
        let percent = u8::try_from(next.0.min(end.0) * 100 / end.0.max(1)).ok();
        self.board.update(|head| head.restore_percent = percent);
    }
}

impl Store {
    /// Sets `slot` to the last committed state. The caller must have fenced earlier producers.
    pub async fn recover<'a>(
        slot: &'a mut Option<Self>,
        restore: &Restore<'_>,
    ) -> Result<&'a mut Self, Halt> {
        let job = restore.job;
        let mut needs_disk = false;
        let mut is_current = false;
        if let Some(store) = slot.as_mut() {
            needs_disk = store.needs_disk().await;
            let is_lost =
                store.condition().await.is_lost || store.disk.as_ref().is_some_and(OnDisk::is_lost);
            is_current = !needs_disk
                && !is_lost
                && store.inputs == restore.inputs
                && store.resolve(restore).await?;
        }
        match slot.take() {
            Some(store) if is_current => return Ok(slot.insert(store)),
            Some(store) => store.close().await,
            None => {}
        }
        loop {
            let reader = changelog::open(&job.context, restore.shard).await;
            let reader = reader.map_err(halt)?;
            let last = changelog::checkpoint_before_barrier(&job.context, restore.shard, &reader);
            let last = last.await.map_err(halt)?;
            if !identity::reconcile(restore, &reader, last.as_ref()).await? {
                continue;
            }
            let mut store = Self::new(restore, &reader)?;
            let Err(failure) = store.restore(restore, reader, last, needs_disk).await else {
                return Ok(slot.insert(store));
            };
            let moves = store.disk.is_none() && store.needs_disk().await;
            let can_move = store.can_move();
            store.close().await;
            match failure {
                Halt::Aborted(_) if moves && can_move => needs_disk = true,
                Halt::Aborted(error) if moves => return Err(Halt::Failed(error)),
                ended => return Err(ended),
            }
        }
    }

    fn new(restore: &Restore<'_>, reader: &RangeReader) -> Result<Self, Error> {
        let Restore { job, plan, .. } = restore;
        Ok(Self {
            operator: Arc::new(Mutex::new((plan.operator)()?)),
            context: job.context.clone(),
            header: Header {
                fingerprint: plan.fingerprint.clone(),
                definition: plan.definition.clone(),
            },
            changelog: reader.input.partition,
            inputs: restore.inputs.to_vec(),
            committed: None,
            in_doubt: None,
            checkpoint_search_from: reader.range.end,
            disk: None,
            has_advanced: false,
            is_poisoned: AtomicBool::new(false),
        })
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
        (records, decoded): (Columns, Option<Decoded>),
        policy: ErrorPolicy,
        now: TimestampMs,
    ) -> Result<(BatchResult, Columns), Error> {
        let operator = self.operator.clone();
        self.compute(async move {
            let mut operator = operator.lock().await;
            if let Some(decoded) = decoded {
                operator.use_decoded(decoded);
            }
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
            let mut operator = operator.lock().await;
            let timers = operator.timers().ok_or_else(|| lacks("timers"))?;
            Ok((timers.process_merged(&batch, now).await, batch))
        })
        .await?
    }

    async fn compute<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Error> {
        if self.is_poisoned.load(Ordering::Relaxed) {
            return Err(panicked());
        }
        let computed = self.context.runtime.compute.run(work).await;
        computed.map_err(|lost| {
            self.poison();
            let message = format!("the operator was lost: {lost}; resume to restore its state");
            Error::new(ErrorKind::Internal, message)
        })
    }

    /// Prevents that the operator is flushed or committed, or syncs its copy.
    pub fn poison(&self) {
        self.is_poisoned.store(true, Ordering::Relaxed);
    }

    pub async fn event_time(&self, partition: InputPartition) -> Option<i64> {
        self.operator.lock().await.event_time(partition)
    }

    pub async fn query_status(&self) -> Option<QueryStatus> {
        self.operator.lock().await.query_status()
    }

    pub async fn condition(&self) -> Condition {
        self.operator.lock().await.condition()
    }

    pub async fn decoder(&self) -> Option<Arc<dyn BatchDecoder>> {
        self.operator.lock().await.decoder()
    }

    pub async fn take_misses(&self) -> Vec<(usize, u64)> {
        let mut operator = self.operator.lock().await;
        operator
            .timers()
            .map_or_else(Vec::new, |it| it.take_misses())
    }

    pub async fn merges_partitions(&self) -> bool {
        let mut operator = self.operator.lock().await;
        operator.timers().is_some_and(|it| it.merges_partitions())
    }

    pub async fn next_timer(&self) -> Option<TimestampMs> {
        self.operator.lock().await.timers()?.next_timer()
    }

    /// Returns the time at which the operator or its copy needs a flush without input.
    pub async fn next_flush(&self) -> Option<TimestampMs> {
        let of_operator = self.operator.lock().await.next_flush();
        let of_copy = self.disk.as_ref().map(OnDisk::outdated_at);
        of_operator.into_iter().chain(of_copy).min()
    }

    /// See [`StatefulOperator::changed`].
    pub async fn changed(&self) {
        let changed = self.operator.lock().await.changed();
        changed.await;
    }

    pub async fn waiting(&self) -> Option<Waiting> {
        self.operator.lock().await.timers()?.waiting()
    }

    /// Returns the pending output and the changelog records of the operator.
    pub async fn flush(&self, now: TimestampMs) -> Result<(Columns, Changes), Halt> {
        let mut changes = Changes::new(now);
        if self.committed.is_none() && !self.condition().await.is_flushing {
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

    /// Writes the flushed changes and commits the transaction. Returns the memory of the state, and
    /// the use of its copy.
    pub async fn commit(
        &mut self,
        transaction: &Transaction,
        mut changes: Changes,
        checkpoint: Checkpoint,
        offsets: &[CommittedOffset],
    ) -> Result<(usize, Option<DiskUsage>), Halt> {
        let started = self.context.runtime.clock.now();
        changes.push_json(CHECKPOINT, &checkpoint.short())?;
        let last_records = changes.batches.last().map_or(0, Columns::len);
        let last = self.append(transaction, changes).await?;
        if !self.follow(last + last_records as i64, started).await? {
            let message = "the changelog has lost records, so the state is restored from it";
            return Err(Halt::Aborted(Error::new(ErrorKind::Unavailable, message)));
        }
        let inputs = self.committed.as_ref().map(|last| &last.inputs);
        let has_advanced = inputs != Some(&checkpoint.inputs);
        self.in_doubt = Some(checkpoint);
        transaction.commit_offsets(offsets).await.map_err(halt)?;
        (self.committed, self.checkpoint_search_from) = (self.in_doubt.take(), last);
        self.has_advanced |= has_advanced;
        Ok(self.commit_operator().await?)
    }

    /// Commits the operator, whose flushed changes the changelog has. Returns as [`Self::commit`].
    pub async fn commit_operator(&mut self) -> Result<(usize, Option<DiskUsage>), Error> {
        let position = self.disk.as_mut().map(OnDisk::position);
        self.call(|operator| {
            operator.commit();
            let disk = position.zip(operator.disk()).map(|(position, disk)| {
                disk.advance_copy(position);
                disk.disk_usage()
            });
            (operator.state_bytes(), disk)
        })
        .await
    }

    /// Moves the position of a copy to `end`. Returns false if the changelog has lost records of it.
    async fn follow(&mut self, end: Offset, started: TimestampMs) -> Result<bool, Halt> {
        match &mut self.disk {
            Some(disk) => disk.follow(&self.context, end, started).await.map_err(halt),
            None => Ok(true),
        }
    }

    pub const fn is_on_disk(&self) -> bool {
        self.disk.is_some()
    }

    /// Returns whether a commit is due without changes, to record that the copy is still complete.
    pub fn has_outdated_copy(&self, now: TimestampMs) -> bool {
        self.disk.as_ref().is_some_and(|it| it.outdated_at() <= now)
    }

    pub async fn needs_disk(&self) -> bool {
        let mut operator = self.operator.lock().await;
        operator.disk().is_some_and(|it| it.needs_disk())
    }

    pub fn can_move(&self) -> bool {
        self.context.config.copies.is_some()
    }

    /// Returns false if a new operator on disk would only repeat what this one did.
    pub const fn gains_by_restart(&self) -> bool {
        self.disk.is_none() || self.has_advanced
    }

    /// Fails if the state is on a disk whose rest the log needs.
    pub async fn check_space(&self) -> Result<(), Error> {
        match self.disk {
            Some(_) => Copies::new(&self.context).check_space().await,
            None => Ok(()),
        }
    }

    /// Ends the attempt if the state has outgrown the memory or the disk.
    pub async fn check_limits(&self) -> Result<(), Halt> {
        self.check_space().await?;
        if self.can_move() && self.needs_disk().await {
            let message = "the state has outgrown its memory, so the task starts again on disk";
            return Err(Halt::Aborted(Error::new(ErrorKind::Unavailable, message)));
        }
        Ok(())
    }

    /// Frees the state on a compute thread, because that can take seconds.
    pub async fn close(self) {
        let is_poisoned = self.is_poisoned.load(Ordering::Relaxed);
        let Self {
            operator, context, ..
        } = self;
        let runtime = &context.runtime;
        // A lost future drops the operator too.
        let closing = runtime.compute.run(async move {
            if !is_poisoned && let Some(disk) = operator.lock().await.disk() {
                disk.close().await;
            }
        });
        tokio::select! {
            biased;
            _ = closing => {}
            () = runtime.clock.sleep(CLOSE_MAX) => {}
        }
    }

    /// Commits or aborts the operator's changes, as the changelog says. Returns false if another
    /// run has written to it, or if it has lost records.
    async fn resolve(&mut self, restore: &Restore<'_>) -> Result<bool, Halt> {
        let job = restore.job;
        let started = self.context.runtime.clock.now();
        let mut reader = changelog::open(&job.context, restore.shard)
            .await
            .map_err(halt)?;
        let end = reader.range.end;
        if reader.input.partition != self.changelog || end <= self.checkpoint_search_from {
            return Ok(false);
        }
        reader.range.start = self.checkpoint_search_from;
        let mut last = self.committed.clone();
        while let Some(records) = reader.read(&job.context).await.map_err(halt)? {
            last = changelog::find(&records, CHECKPOINT)?.or(last);
        }
        let is_known = last == self.committed || last == self.in_doubt;
        if !is_known || !self.follow(end, started).await? {
            return Ok(false);
        }
        if last == self.committed {
            self.call(|operator| operator.abort()).await?;
        } else {
            self.commit_operator().await?;
        }
        (self.committed, self.in_doubt, self.checkpoint_search_from) = (last, None, end);
        Ok(true)
    }

    /// Gives a new operator the committed state, in memory or on disk. `last` is its checkpoint.
    async fn restore(
        &mut self,
        restore: &Restore<'_>,
        reader: RangeReader,
        last: Option<Checkpoint>,
        needs_disk: bool,
    ) -> Result<(), Halt> {
        let key = &restore.job.key;
        let is_on_disk = needs_disk || last.as_ref().is_some_and(|last| last.is_on_disk);
        if !self.can_move() || !is_on_disk {
            return self.replay(restore, reader).await;
        }
        let end = reader.range.end;
        if needs_disk {
            let name = &key.name;
            tracing::info!(
                name,
                "the state has outgrown its memory (state_bytes), and moves to disk"
            );
        }
        let disk = OnDisk::restore(restore, self.changelog, end).await;
        let folder = self.disk.insert(disk.map_err(halt)?).folder.clone();
        self.committed = last;
        let operator = self.operator.clone();
        self.compute(async move {
            let mut operator = operator.lock().await;
            let disk = operator.disk().ok_or_else(|| lacks("state on disk"))?;
            disk.open_copy(&folder).await
        })
        .await?
        .map_err(operator_halt)
    }

    /// Like [`Self::restore`], from the whole changelog into the memory.
    async fn replay(&mut self, restore: &Restore<'_>, mut reader: RangeReader) -> Result<(), Halt> {
        let context = &restore.job.context;
        let mut next = reader.read(context).await;
        while let Some(records) = next.map_err(halt)? {
            restore.report(reader.range.start, reader.range.end);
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
        Ok(())
    }
}

pub(super) fn operator_halt(error: Error) -> Halt {
    if error.kind == ErrorKind::Unavailable {
        Halt::Aborted(error)
    } else {
        Halt::Failed(error)
    }
}

fn lacks(feature: &str) -> Error {
    let message = format!("the operator does not support {feature}");
    Error::new(ErrorKind::Internal, message)
}

fn restore_entries(operator: &mut dyn StatefulOperator, records: &Columns) -> Result<(), Error> {
    for (key, value) in records.keys.iter().zip(records.values.iter()) {
        if let Some(key) = key.and_then(|key| key.strip_prefix(ENTRY)) {
            operator.restore(key, value)?;
        }
    }
    Ok(())
}
