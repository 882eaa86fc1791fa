//! One attempt of a stateful task: processes the inputs from the last checkpoint, and commits at
//! intervals.

use super::bisect::{BatchResult, apply};
use super::changelog::Checkpoint;
use super::cursors::{Cursor, reset_idle_timers, take_oldest};
use super::outputs::check_results;
use super::store::Store;
use super::tombstones::TombstoneWatch;
use super::{InputPartition, StatefulMode, StatefulPlan, halt};
use crate::context::Halt;
use crate::handle::{Job, TaskHandle};
use crate::input::{Batch, Input};
use crate::pending_commit::InputPosition;
use crate::runner::Runner;
use crate::transaction::Transaction;
use crate::writer::Write;
use crate::{CommittedOffset, Error, State, TopicView, start};
use futures::future::{select_all, try_join_all};
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset, TopicId};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Interval of flushes without input. It is also the commit interval during a backlog, where a
/// longer interval saves writes of keys that change again.
const TICK: Duration = Duration::from_secs(1);
/// Total size of the read buffers of an input's partitions. The next two constants bound the size
/// for one partition.
const BUFFERS_BYTES: usize = 32 << 20;
const READ_BYTES_MIN: usize = 16 << 10;
const READ_BYTES_MAX: usize = 1 << 20;

pub(super) struct StatefulTask<'a> {
    pub runner: &'a Runner,
    pub plan: &'a StatefulPlan,
    pub job: &'a Arc<Job>,
    pub transaction: Arc<Transaction>,
    pub store: &'a mut Store,
    /// Topic of each input of the plan.
    pub inputs: Vec<TopicView>,
    /// Topic of the first output.
    pub output: TopicId,
    /// Cursors of all partitions. Those of one input are in the order of their partitions.
    pub cursors: Vec<Cursor>,
}

impl StatefulTask<'_> {
    /// Runs until the task is stopped or has an error.
    pub async fn run(mut self) -> Result<Infallible, Halt> {
        let clock = self.job.context.runtime.clock.clone();
        self.add_partitions().await.map_err(halt)?;
        // The first commit is due even without input: it shows the deployment as running.
        let mut committed_at = clock.elapsed();
        let mut is_dirty = true;
        loop {
            self.fill().await?;
            let has_moved = self.process_buffers().await?;
            is_dirty |= has_moved;
            let is_stopping = self.runner.shutdown.is_requested();
            let is_behind = self.cursors.iter().any(Cursor::is_behind);
            let interval = self.job.commit_interval.max(if is_dirty && !is_behind {
                Duration::ZERO
            } else {
                TICK
            });
            let left = (committed_at + interval).saturating_sub(clock.elapsed());
            if left.is_zero() || is_stopping {
                self.add_partitions().await.map_err(halt)?;
                self.report_idleness().await?;
                self.commit(is_dirty).await?;
                (committed_at, is_dirty) = (clock.elapsed(), false);
            } else if !has_moved {
                self.wait(left).await?;
            }
            if is_stopping {
                return Err(Halt::Stopped);
            }
        }
    }

    /// Adds a cursor for each partition without one.
    async fn add_partitions(&mut self) -> Result<(), Error> {
        let topics = self.job.context.topics.as_ref();
        for (input, topic) in start::refresh_topics(topics, &self.inputs)
            .iter()
            .enumerate()
        {
            let known = self
                .cursors
                .iter()
                .filter(|cursor| cursor.id.input == input)
                .count();
            let partitions: Vec<_> = topic.topic_partitions().collect();
            if known == partitions.len() {
                continue;
            }
            let is_table = self.plan.inputs[input].is_table;
            let stored = match (&self.store.committed, self.plan.mode) {
                (Some(checkpoint), _) => checkpoint
                    .inputs
                    .get(input)
                    .map(|one| one.1.clone())
                    .unwrap_or_default(),
                (None, StatefulMode::Stream(start_at)) if !is_table => {
                    start::positions(topics, &self.job.key.group(), &partitions, start_at).await?
                }
                (None, _) => Vec::new(),
            };
            let bytes_max =
                (BUFFERS_BYTES / partitions.len()).clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            for (index, partition) in partitions.into_iter().enumerate().skip(known) {
                let offset = match stored.get(index) {
                    Some(offset) => *offset,
                    None => topics.bounds(partition).await?.log_start,
                };
                let handle = self.handle(
                    Input {
                        topic: topic.name.clone(),
                        partition,
                        bytes_max,
                    },
                    offset,
                );
                let id = InputPartition {
                    input,
                    partition: partition.partition.0,
                };
                let mut cursor = Cursor::new(id, is_table, handle, offset);
                cursor.tombstones = self.stored_watch(id);
                self.cursors.push(cursor);
            }
        }
        Ok(())
    }

    fn stored_watch(&self, id: InputPartition) -> Option<TombstoneWatch> {
        let of_input = self.store.committed.as_ref()?.tombstones.get(id.input)?;
        of_input.get(usize::try_from(id.partition).ok()?).copied()
    }

    /// Returns whether a checkpoint is due without input, to record that a compacted table is still
    /// read to its end.
    fn has_outdated_watch(&self, cursor: &Cursor) -> bool {
        let Some((watch, retention)) = cursor.tombstones.zip(cursor.tombstone_retention) else {
            return false;
        };
        self.stored_watch(cursor.id)
            .is_none_or(|stored| watch.has_outdated(&stored, retention))
    }

    fn handle(&self, input: Input, committed: Offset) -> TaskHandle {
        let progress = self.runner.board.task(&input.name());
        progress.state(State::Running);
        progress.update(|task| task.commit(committed));
        let shutdown = self.runner.shutdown.clone();
        let transaction = Some(self.transaction.clone());
        TaskHandle {
            job: self.job.clone(),
            input: Arc::new(input),
            progress,
            shutdown,
            transaction,
        }
    }

    /// Fills the empty buffers. Tables are read last, so that a record finds every change that was
    /// written before it.
    async fn fill(&mut self) -> Result<(), Halt> {
        for is_table in [false, true] {
            let cursors = self
                .cursors
                .iter_mut()
                .filter(|cursor| cursor.is_table == is_table);
            let reads: Vec<_> = cursors.map(Cursor::fill).collect();
            try_join_all(reads).await.map_err(halt)?;
        }
        Ok(self.report_idleness().await?)
    }

    async fn report_idleness(&mut self) -> Result<(), Error> {
        reset_idle_timers(&mut self.cursors, self.plan.idle_timeout);
        let mut changed = Vec::new();
        for cursor in &mut self.cursors {
            let is_idle = cursor.is_idle_for(self.plan.idle_timeout);
            if cursor.is_idle.replace(is_idle) != Some(is_idle) {
                changed.push((cursor.id, is_idle));
            }
        }
        if changed.is_empty() {
            return Ok(());
        }
        self.store
            .call(|operator| {
                changed
                    .into_iter()
                    .for_each(|(id, is_idle)| operator.set_idle(id, is_idle))
            })
            .await
    }

    /// Processes buffered records until a partition needs a read. Returns whether there were any.
    async fn process_buffers(&mut self) -> Result<bool, Halt> {
        let is_exact = self.plan.mode != StatefulMode::View;
        let clock = self.job.context.runtime.clock.clone();
        let deadline = clock.elapsed() + TICK;
        let mut has_moved = false;
        while let Some((at, batch)) = take_oldest(&mut self.cursors, is_exact) {
            has_moved = true;
            if let Some(error) = self.process(at, batch).await? {
                self.commit(true).await?;
                return Err(Halt::Failed(error));
            }
            let cursor = &self.cursors[at];
            let needs_read =
                cursor.head().is_none() && (cursor.is_behind() || (is_exact && cursor.is_table));
            if needs_read || clock.elapsed() >= deadline {
                break;
            }
        }
        Ok(has_moved)
    }

    /// Processes a batch and moves its cursor. An error inside `Ok` stops the task, but the work so
    /// far can still be committed.
    async fn process(&mut self, at: usize, batch: Batch) -> Result<Option<Error>, Halt> {
        let cursor = &self.cursors[at];
        let stop = match &batch.damage {
            Some(damage) => cursor.handle.handle_damage(damage).await?,
            None if batch.records.is_empty() => None,
            None => self.process_records(cursor, batch.records).await?,
        };
        let offset = stop.as_ref().map_or(batch.next, |(offset, _)| *offset);
        let id = cursor.id;
        self.cursors[at].event_time = self.store.event_time(id);
        self.cursors[at].position = InputPosition {
            offset,
            epoch: batch.epoch,
        };
        Ok(stop.map(|(_, error)| error))
    }

    async fn process_records(
        &self,
        cursor: &Cursor,
        records: Columns,
    ) -> Result<Option<(Offset, Error)>, Halt> {
        let clock = &self.job.context.runtime.clock;
        let id = cursor.id;
        let policy = self.job.policy;
        let now = clock.now();
        let started = clock.elapsed();
        let applying = self.store.call(move |operator| {
            (
                apply(&records, policy, |part| operator.process(id, part, now)),
                records,
            )
        });
        let (BatchResult { outcome, stop }, records) = applying.await?;
        self.job
            .instruments
            .batch_time
            .observe(clock.elapsed().saturating_sub(started));
        if let Some((_, error)) = cursor.handle.write_results(&records, outcome).await? {
            // The state already contains the record whose output was refused, so it must not be
            // committed.
            return Err(Halt::Failed(error));
        }
        let count = stop
            .as_ref()
            .map_or(records.len() as u64, |(at, _)| u64::from(*at));
        self.job.instruments.records_in.add(count);
        cursor
            .handle
            .progress
            .update(|task| task.counts.records_in += count);
        let Some((at, mut error)) = stop else {
            return Ok(None);
        };
        let offset = Offset(records.offsets[at as usize]);
        if error.kind == ErrorKind::Guest {
            self.job.instruments.records_failed.inc();
            cursor
                .handle
                .progress
                .update(|task| task.counts.records_failed += 1);
            error.message = format!(
                "the record at offset {offset} of {} can't be processed: {error}; no later record is processed. Correct {:?}, or set its error policy (on_error) to skip or dead-letter",
                cursor.handle.input.name(),
                self.job.key.name
            );
        }
        Ok(Some((offset, error)))
    }

    /// Flushes the operator, and commits if `is_dirty` or if the flush changed anything.
    async fn commit(&mut self, is_dirty: bool) -> Result<(), Halt> {
        let runtime = &self.job.context.runtime;
        let (output, changes) = self.store.flush(runtime.clock.now()).await?;
        self.write(&output).await?;
        let is_dirty = is_dirty
            || self
                .cursors
                .iter()
                .any(|cursor| self.has_outdated_watch(cursor));
        if !is_dirty && output.is_empty() && changes.batches.is_empty() {
            return Ok(self.store.call(|operator| operator.commit()).await?);
        }
        let mut inputs: Vec<_> = self
            .inputs
            .iter()
            .map(|topic| (topic.id, Vec::new()))
            .collect();
        self.cursors
            .iter()
            .for_each(|cursor| inputs[cursor.id.input].1.push(cursor.position.offset));
        let mut tombstones: Vec<Vec<TombstoneWatch>> = vec![Vec::new(); inputs.len()];
        self.cursors
            .iter()
            .for_each(|cursor| tombstones[cursor.id.input].extend(cursor.tombstones));
        let checkpoint = Checkpoint {
            id: runtime.random.next_u64(),
            inputs,
            output: self.output,
            tombstones,
        };
        // If a topic is read twice, the group offset comes from the non-table cursor in a stream,
        // and from the slower cursor in a view.
        let is_stream = self.plan.mode != StatefulMode::View;
        let mut shown: Vec<&Cursor> = self.cursors.iter().collect();
        shown.sort_by_key(|one| {
            (
                one.handle.input.partition,
                is_stream && one.is_table,
                one.position.offset,
            )
        });
        shown.dedup_by_key(|one| one.handle.input.partition);
        let offsets: Vec<CommittedOffset> = shown
            .iter()
            .map(|one| one.position.of(one.handle.input.partition))
            .collect();
        let state_bytes = self
            .store
            .commit(&self.transaction, changes, checkpoint, &offsets)
            .await?;
        shown.iter().for_each(|one| {
            one.handle
                .progress
                .update(|task| task.commit(one.position.offset))
        });
        self.runner
            .board
            .update(|head| head.state_bytes = Some(state_bytes as u64));
        self.runner.board.state(State::Running);
        Ok(())
    }

    /// Writes flushed records. The error policy does not apply to them, because no single input
    /// record causes them.
    async fn write(&self, records: &Columns) -> Result<(), Halt> {
        let topic = &self.job.outputs[0];
        let context = &self.job.context;
        let handle = &self.cursors[0].handle;
        if self.plan.mode == StatefulMode::View {
            check_results(context, &self.plan.outputs[0], self.output)
                .await
                .map_err(halt)?;
        }
        let now = context.runtime.clock.now().0;
        let refused = handle
            .writer()
            .write(&Write {
                topic,
                records,
                keyless_partition: 0,
                timestamp: &|_| now,
            })
            .await?;
        if let Some((_, reason)) = refused.first() {
            let message = format!(
                "topic {topic:?} rejected a result: {reason}; change the topic's options and resume"
            );
            return Err(Error::new(ErrorKind::Invalid, message).into());
        }
        self.job.instruments.records_out.add(records.len() as u64);
        self.runner
            .board
            .update(|head| head.counts.records_out += records.len() as u64);
        Ok(())
    }

    /// Waits at most `limit` for input or the stop of the task.
    async fn wait(&self, limit: Duration) -> Result<(), Halt> {
        let context = &self.job.context;
        let mut waits = Vec::new();
        for cursor in &self.cursors {
            waits.push(Box::pin(async move {
                if cursor.is_behind() {
                    // The last read returned nothing below the end of the partition, so this avoids
                    // a busy loop.
                    context.runtime.clock.sleep(self.job.commit_interval).await;
                }
                let readable = context
                    .topics
                    .readable(cursor.handle.input.partition, cursor.position.offset)
                    .await;
                readable.map_err(|error| halt(cursor.handle.input.explain(error)))
            }));
        }
        tokio::select! {
            biased;
            () = self.runner.shutdown.requested() => Ok(()),
            (readable, ..) = select_all(waits) => readable,
            () = context.runtime.clock.sleep(limit) => Ok(()),
        }
    }
}
