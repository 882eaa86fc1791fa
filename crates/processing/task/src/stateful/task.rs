//! One attempt of a stateful task: processes the inputs from the last checkpoint, and commits at
//! intervals.

use super::ahead::{Ahead, Current};
use super::bisect::BatchResult;
use super::changelog::{Changes, Checkpoint, LAYOUT};
use super::cursors::Cursor;
use super::event_time::Event;
use super::inputs::Inputs;
use super::merge::Choice;
use super::mode::Mode;
use super::shards::Assignment;
use super::store::Store;
use super::timekeeper::Timekeeper;
use super::{Decoded, InputPartition, QueryStatus, StateLayout, StatefulPlan, Waiting, halt};
use crate::commit::schedule::{CommitSchedule, Load};
use crate::commit::transaction::Transaction;
use crate::context::Halt;
use crate::input::Input;
use crate::input::start;
use crate::input::tombstones::TombstoneWatch;
use crate::output::handle::{Job, TaskHandle};
use crate::output::writer::Write;
use crate::runner::Runner;
use crate::test_clock::Member;
use crate::{CommittedOffset, Error, State, TestClock, TopicView};
use futures::future::try_join;
use millstream_record::Columns;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicPartition};
use millstream_upgrade::LEVEL_OF_LAYOUTS;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Shortest interval of flushes without input. It is also the commit interval during a backlog.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// Total size of the read buffers of an input's partitions. The next constant is the least size
/// for one partition.
const BUFFERS_BYTES: usize = 32 << 20;
const READ_BYTES_MIN: usize = 16 << 10;

pub(super) struct StatefulTask<'a, M> {
    pub runner: &'a Runner,
    pub plan: &'a StatefulPlan,
    pub job: &'a Arc<Job>,
    pub transaction: Arc<Transaction>,
    pub store: &'a mut Store,
    pub inputs: Inputs,
    pub time: Timekeeper,
    pub mode: M,
    /// Set if records or timers were processed since the last commit.
    pub is_dirty: bool,
    /// Positions of the last commit for the consumer group, sorted by partition.
    pub group_offsets: Vec<CommittedOffset>,
}

/// The last part of a flush.
pub(super) struct Flushed {
    changes: Changes,
    has_output: bool,
}

/// Record of a batch before which the operator has stopped.
struct Stop {
    index: usize,
    /// End of the attempt, or `None` if the operator is only full.
    halt: Option<Halt>,
}

impl<M: Mode> StatefulTask<'_, M> {
    /// Runs until the task is stopped or has an error.
    pub async fn run(mut self) -> Result<Infallible, Halt> {
        let clock = self.job.context.runtime.clock.clone();
        let test_clock = self.job.context.config.test_clock.as_ref();
        let member = test_clock.map(TestClock::join);
        self.add_partitions().await.map_err(halt)?;
        M::start(&mut self).await?;
        let interval = self.job.commit_interval;
        let mut schedule = CommitSchedule::new(interval, interval.max(TICK), Some(clock.elapsed()));
        let mut test_round = None;
        loop {
            let round = member.as_ref().and_then(Member::open_round);
            if round > std::mem::replace(&mut test_round, round) {
                self.tell_time(Event::Requested);
            }
            let has_moved = self.work().await?;
            let is_stopping = self.runner.shutdown.is_requested();
            let has_changes = self.needs_commit() || self.time.state.needs_flush();
            let load = match (
                has_changes,
                self.inputs.cursors.iter().any(Cursor::is_behind),
            ) {
                (false, _) => Load::Idle,
                (true, false) => Load::Records,
                (true, true) => Load::Backlog,
            };
            let left = schedule.due_in(load, clock.elapsed());
            let round = round.filter(|_| !has_moved && self.time.state.is_at_rest());
            if left.is_zero()
                || is_stopping
                || round.is_some()
                || self.store.condition().await.is_full
            {
                let before = self.before_flush();
                self.add_partitions().await.map_err(halt)?;
                M::complete(&mut self).await?;
                self.report_reads().await?;
                self.commit().await?;
                schedule.record_commit(load, clock.elapsed());
                let round = round.filter(|_| !self.time.state.needs_flush());
                if let Some((member, round)) = member.as_ref().zip(round) {
                    let next_timer = self.store.next_timer().await;
                    member.report(round, self.transaction.commits(), next_timer);
                }
                if load == Load::Idle && !has_moved && test_round.is_none() {
                    self.sleep_if_unchanged(before, member.as_ref()).await?;
                }
            } else if !has_moved {
                self.rest(left, member.as_ref().filter(|_| test_round.is_none()))
                    .await?;
            }
            if is_stopping {
                return Err(Halt::Stopped);
            }
        }
    }

    /// Reads and processes records, and moves the time. Returns whether more work may be ready.
    async fn work(&mut self) -> Result<bool, Halt> {
        let started = self.job.context.runtime.clock.now();
        self.fill().await?;
        if !self.plan.has_event_time() {
            // The records must not fire a due timer before its horizon is known.
            self.advance_round().await.map_err(halt)?;
        }
        let has_records = M::process_buffers(self).await?;
        if !self.inputs.has_backlog() {
            self.tell_time(Event::CaughtUp(started));
        }
        self.advance_round().await.map_err(halt)?;
        Ok(M::fire_timers(self).await? || has_records)
    }

    /// The first commit is due even without input: it shows the deployment as running.
    pub(super) fn needs_commit(&self) -> bool {
        self.is_dirty || self.transaction.commits() == 0
    }

    /// Adds a cursor for each partition without one.
    pub(super) async fn add_partitions(&mut self) -> Result<(), Error> {
        let job = self.job;
        let context = &job.context;
        for (input, topic) in start::refresh_topics(context.topics.as_ref(), &self.inputs.topics)
            .iter()
            .enumerate()
        {
            let known = self
                .inputs
                .cursors
                .iter()
                .filter(|cursor| cursor.id.input == input)
                .count();
            let partitions = self.partitions(input, topic)?;
            if known == partitions.len() {
                continue;
            }
            let is_table = self.plan.inputs[input].is_table;
            let is_new = self
                .stored_input(input)
                .is_none_or(|(last, _)| last.has_new_tables);
            let reading = self.mode.reading();
            let stored = match (self.stored_input(input), reading.start_at) {
                (Some((checkpoint, at)), _) => checkpoint.inputs[at].1.clone(),
                (None, Some(start_at)) if !is_table => {
                    start::positions(context, &self.job.key.group(), &partitions, start_at).await?
                }
                (None, _) => Vec::new(),
            };
            let buffers_bytes = context.runtime.memory.size().scale(BUFFERS_BYTES);
            let share = (buffers_bytes / partitions.len()).max(READ_BYTES_MIN);
            let bytes_max = share.min(reading.bytes_max);
            for (index, partition) in partitions.into_iter().enumerate().skip(known) {
                let offset = match stored.get(index) {
                    Some(offset) => *offset,
                    None => {
                        context
                            .backfill
                            .required_start(&topic.name, partition)
                            .await?
                    }
                };
                let handle = self.handle(Input {
                    topic: topic.name.clone(),
                    partition,
                    bytes_max,
                });
                if is_table {
                    let beginning = topic.beginning.offset(partition.partition);
                    let is_cut = index >= stored.len() && offset > beginning;
                    self.warn_if_truncated(&handle, topic, is_cut).await?;
                } else {
                    context.backfill.report_start(&handle, offset).await?;
                }
                self.report_position(input, &handle, offset);
                let id = InputPartition {
                    input,
                    partition: partition.partition.0,
                };
                let mut cursor = Cursor::new(id, is_table, handle, offset);
                cursor.position.epoch = self.stored_epoch(id).unwrap_or(LeaderEpoch::NONE);
                cursor.tombstones.watch = self.stored_watch(id);
                let last = self.store.committed.as_ref();
                self.time
                    .sorting
                    .open(self.inputs.cursors.len(), &cursor, last);
                self.inputs.add(cursor, is_new);
                self.tell_time(Event::Opened(id, offset));
            }
        }
        Ok(())
    }

    /// Shows the position of a new cursor. The watermark accounts for it only after a round.
    fn report_position(&self, input: usize, handle: &TaskHandle, offset: Offset) {
        handle.progress.update(|task| {
            if self.plan.inputs[input].time.is_event_time() {
                task.time = Some(Default::default());
            }
            task.commit(offset);
        });
    }

    /// Returns the partitions that this shard reads of an input.
    fn partitions(&self, input: usize, topic: &TopicView) -> Result<Vec<TopicPartition>, Error> {
        let mut all = Vec::from_iter(topic.topic_partitions());
        if !self.plan.inputs[input].is_table {
            self.inputs.assignment.check(self.plan, topic)?;
            all.retain(|one| self.runner.shard.reads(*one, self.inputs.assignment.count));
        }
        Ok(all)
    }

    fn slot(&self, id: InputPartition) -> Option<usize> {
        let is_table = self.plan.inputs[id.input].is_table;
        self.inputs.assignment.slot(id.partition, is_table)
    }

    /// Returns the last checkpoint with the index that an input has in it.
    fn stored_input(&self, input: usize) -> Option<(&Checkpoint, usize)> {
        let checkpoint = self.store.committed.as_ref()?;
        Some((checkpoint, M::stored_index(self, checkpoint, input)?))
    }

    fn stored_epoch(&self, id: InputPartition) -> Option<LeaderEpoch> {
        let (checkpoint, at) = self.stored_input(id.input)?;
        let of_input = checkpoint.epochs.get(at)?;
        of_input.get(self.slot(id)?).copied()
    }

    fn stored_watch(&self, id: InputPartition) -> Option<TombstoneWatch> {
        let (checkpoint, at) = self.stored_input(id.input)?;
        let of_input = checkpoint.tombstones.get(at)?;
        of_input.get(self.slot(id)?).copied()
    }

    /// Returns whether a checkpoint is due without input, to record that a compacted table is still
    /// read to its end.
    fn has_outdated_watch(&self, cursor: &Cursor) -> bool {
        cursor.tombstones.has_outdated(self.stored_watch(cursor.id))
    }

    pub(super) fn handle(&self, input: Input) -> TaskHandle {
        // All shards have timers and read the tables, but the names of their tasks must differ.
        let Assignment { index, count } = self.inputs.assignment;
        let name = if self.runner.shard.reads(input.partition, count) {
            input.name()
        } else {
            format!("shard{index}/{}", input.name())
        };
        let progress = self.runner.board.task(&name);
        progress.state(State::Running);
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

    pub(super) async fn fill(&mut self) -> Result<(), Halt> {
        let filled = self.inputs.fill(self.runner, self.plan);
        filled.await.map_err(halt)?;
        Ok(self.report_reads().await?)
    }

    /// Processes buffered records until a partition needs a read. Returns whether there were any.
    pub(super) async fn process_in_order(&mut self) -> Result<bool, Halt> {
        let clock = self.job.context.runtime.clock.clone();
        let deadline = clock.elapsed() + TICK;
        let mut has_moved = false;
        while let Some(choice) = self.inputs.choose() {
            has_moved = true;
            let needs_fill = M::process(self, choice).await?;
            if needs_fill || clock.elapsed() >= deadline || self.store.condition().await.is_full {
                break;
            }
        }
        Ok(has_moved)
    }

    /// Commits if the transaction must not stay open after a call of the operator, and then halts
    /// with `stop`.
    pub(super) async fn end_call(&mut self, stop: Option<Halt>) -> Result<(), Halt> {
        let is_due = match stop {
            // A commit without progress would reset the backoff.
            Some(Halt::Aborted(_)) => self.is_dirty,
            Some(_) => true,
            None => self.store.condition().await.records_max.is_some(),
        };
        if is_due {
            self.commit().await?;
        }
        stop.map_or(Ok(()), Err)
    }

    /// Processes the chosen records and moves their cursor. A halt inside `Ok` ends the attempt, but
    /// the work so far can still be committed.
    pub(super) async fn process_batch(&mut self, choice: Choice) -> Result<Option<Halt>, Halt> {
        let at = choice.at;
        let records_max = self.store.condition().await.records_max;
        let Some(mut batch) = self.inputs.cursors[at].take(choice, records_max) else {
            return Ok(None);
        };
        let decoded = self.inputs.cursors[at].take_decoded();
        let cursor = &self.inputs.cursors[at];
        let mut processed = None;
        let stop = match &batch.damage {
            Some(damage) => {
                let stop = cursor.handle.handle_damage(damage).await?;
                stop.map(|(offset, error)| (offset, Some(Halt::Failed(error))))
            }
            None if batch.records.is_empty() => None,
            None => {
                // An operator that limits its batches can be short of memory.
                let current = if M::WORKS_AHEAD && records_max.is_none() {
                    self.inputs.before_backlog(at, &batch)
                } else {
                    None
                };
                let applying = self.apply(cursor, batch.records, decoded);
                let (ahead, (stop, records)) = self.work_ahead(current, applying).await?;
                if stop.is_none() {
                    self.inputs.keep(ahead);
                }
                batch.records = records;
                processed = stop
                    .as_ref()
                    .filter(|stop| stop.halt.is_none())
                    .map(|stop| stop.index);
                stop.map(|stop| (Offset(batch.records.offsets[stop.index]), stop.halt))
            }
        };
        let offset = stop.as_ref().map_or(batch.next, |(offset, _)| *offset);
        let cursor = &mut self.inputs.cursors[at];
        self.is_dirty |= offset != cursor.position.offset;
        cursor.event_time = self.store.event_time(cursor.id).await;
        cursor.position.offset = offset;
        if let Some(processed) = processed {
            cursor.put_back(batch, processed);
        }
        Ok(stop.and_then(|(_, halt)| halt))
    }

    /// Awaits `applying`. If that is the `current` batch of a backlog, also prepares the next one.
    async fn work_ahead<T>(
        &self,
        current: Option<Current>,
        applying: impl Future<Output = Result<T, Halt>>,
    ) -> Result<(Ahead, T), Halt> {
        let Some(current) = current else {
            return Ok((Ahead::default(), applying.await?));
        };
        let decoder = self.store.decoder().await;
        let ahead = async { Ok::<_, Halt>(self.inputs.work_ahead(current, decoder).await) };
        let (applied, ahead) = try_join(applying, Box::pin(ahead)).await?;
        Ok((ahead, applied))
    }

    /// Passes records to the operator and writes the results. Also returns the records.
    async fn apply(
        &self,
        from: &Cursor,
        records: Columns,
        decoded: Option<Decoded>,
    ) -> Result<(Option<Stop>, Columns), Halt> {
        let handle = &from.handle;
        let clock = &self.job.context.runtime.clock;
        let instruments = &self.job.instruments;
        let started = clock.elapsed();
        let applying = self
            .store
            .apply(from.id, (records, decoded), self.job.policy, clock.now());
        let (BatchResult { outcome, stop }, records) = applying.await?;
        instruments
            .batch_time
            .observe(clock.elapsed().saturating_sub(started));
        let count = stop.as_ref().map_or(records.len(), |(at, _)| *at as usize);
        M::count_dropped(from, &records, &outcome, count);
        if let Some((_, error)) = handle.write_results(&records, outcome).await? {
            // The state already contains the record whose output was refused, so it must not be
            // committed.
            return Err(Halt::Failed(error));
        }
        instruments.records_in.add(count as u64);
        handle
            .progress
            .update(|task| task.counts.records_in += count as u64);
        let Some((_, mut halt)) = stop else {
            return Ok((None, records));
        };
        if let Some(Halt::Failed(error)) = &mut halt
            && error.kind == ErrorKind::Guest
        {
            *error = handle.fail(&records, count, &error.to_string());
        }
        Ok((Some(Stop { index: count, halt }), records))
    }

    /// Flushes the operator, and commits if there is anything to commit.
    pub(super) async fn commit(&mut self) -> Result<(), Halt> {
        let clock = &self.job.context.runtime.clock;
        let (flushed, query) = loop {
            let (output, mut changes) = self.store.flush(clock.now()).await?;
            let query = self.store.query_status().await;
            if query.as_ref().is_some_and(|query| query.failed_rows > 0) {
                // Queries must fail before they can see a result that lacks the failed rows.
                self.show_uncommitted(query.clone());
            }
            M::publish(self, &output, &mut changes).await?;
            if !self.store.condition().await.is_flushing {
                let has_output = !output.is_empty();
                break (
                    Flushed {
                        changes,
                        has_output,
                    },
                    query,
                );
            }
            self.store.append(&self.transaction, changes).await?;
            self.is_dirty = true;
        };
        M::commit(self, flushed, query).await?;
        if self.runner.shutdown.is_requested() {
            return Ok(());
        }
        self.store.check_limits().await
    }

    /// Commits the operator, and the transaction if it has anything. Returns whether it had.
    pub(super) async fn commit_flushed(&mut self, flushed: Flushed) -> Result<bool, Halt> {
        let now = self.job.context.runtime.clock.now();
        let is_needed = self.needs_commit()
            || flushed.has_output
            || !flushed.changes.batches.is_empty()
            || self.store.has_outdated_copy(now)
            || (self.layout().is_some() && self.stored_layout().is_none())
            || self
                .inputs
                .cursors
                .iter()
                .any(|it| self.has_outdated_watch(it));
        if is_needed {
            self.commit_changes(flushed.changes).await?;
        } else {
            self.store.commit_operator().await?;
        }
        Ok(is_needed)
    }

    /// Shows the status of a flush that is committed.
    pub(super) fn report_commit(&mut self, mut query: Option<QueryStatus>) {
        let frontier = query.as_mut().and_then(|query| query.frontier.take());
        let is_closing = query.as_ref().is_some_and(|query| query.is_closing);
        self.runner.board.update(|head| head.query = query);
        self.tell_time(Event::Flushed { is_closing });
        self.report_time(frontier);
    }

    /// Shows a status before its commit. Readers downstream must not follow its watermark yet.
    fn show_uncommitted(&self, query: Option<QueryStatus>) {
        self.runner.board.update(|head| {
            let watermark_ms = head.query.as_ref().and_then(|it| it.watermark_ms);
            head.query = query.map(|query| QueryStatus {
                watermark_ms,
                frontier: None,
                ..query
            });
        });
    }

    /// Commits the open transaction with these changes of the state.
    pub(super) async fn commit_changes(&mut self, mut changes: Changes) -> Result<(), Halt> {
        let query = self.store.query_status().await;
        let waiting = self.store.waiting().await;
        let mut checkpoint = self.checkpoint(query.map_or(0, |query| query.failed_rows), waiting);
        self.time
            .sorting
            .amend(&mut checkpoint, &self.inputs.cursors);
        if let Some(layout) = self.layout()
            && self.stored_layout().is_none()
        {
            checkpoint.layout = Some(layout.id(checkpoint.failed_rows));
            changes.push(LAYOUT, &[], Some(layout.text.as_bytes()));
        }
        let owed = self.time.sorting.sorter.owed();
        let Checkpoint {
            stored_time,
            is_staging,
            is_partial,
            ..
        } = checkpoint;
        let mut shown = Vec::from_iter(self.inputs.cursors.iter().enumerate());
        shown.sort_by_key(|(_, one)| (one.handle.input.partition, M::precedence(one)));
        shown.dedup_by_key(|(_, one)| one.handle.input.partition);
        let offsets = M::group_offsets(self, &shown);
        let pairs = offsets.iter().enumerate();
        let changed = pairs.filter(|(at, one)| self.group_offsets.get(*at) != Some(*one));
        let mut changed = Vec::from_iter(changed.map(|(_, one)| one.clone()));
        if !self.group_offsets.is_empty() && !changed.is_empty() {
            let now = self.job.context.runtime.clock.elapsed();
            self.mode.defer_offsets(&mut changed, now);
        }
        let (state_bytes, disk) = self
            .store
            .commit(&self.transaction, changes, checkpoint, &changed)
            .await?;
        self.group_offsets = offsets;
        for (at, one) in shown {
            let offset = *owed.get(&at).unwrap_or(&one.position.offset);
            one.handle.progress.update(|task| task.commit(offset));
        }
        self.runner.board.update(|head| {
            head.state_bytes = Some(state_bytes as u64);
            head.disk_bytes = disk.map(|disk| disk.bytes);
            head.disk_reads = disk.map(|disk| disk.reads);
            head.waiting = waiting;
            head.stored_time = stored_time;
            head.recomputing = is_staging;
            head.partial = is_partial;
        });
        self.is_dirty = false;
        self.runner.board.state(State::Running);
        Ok(())
    }

    /// Returns the layout of the plan, once all nodes can read a checkpoint that names one.
    fn layout(&self) -> Option<&StateLayout> {
        let layout = self.plan.layout.as_ref();
        layout.filter(|_| self.runner.host.feature_level() >= LEVEL_OF_LAYOUTS)
    }

    fn stored_layout(&self) -> Option<u64> {
        self.store.committed.as_ref()?.layout
    }

    fn checkpoint(&self, failed_rows: u64, waiting: Option<Waiting>) -> Checkpoint {
        let mut inputs: Vec<_> = self
            .inputs
            .topics
            .iter()
            .map(|topic| (topic.id, Vec::new()))
            .collect();
        let mut epochs = vec![Vec::new(); inputs.len()];
        for cursor in &self.inputs.cursors {
            inputs[cursor.id.input].1.push(cursor.position.offset);
            epochs[cursor.id.input].push(cursor.position.epoch);
        }
        let mut tombstones: Vec<Vec<TombstoneWatch>> = vec![Vec::new(); inputs.len()];
        self.inputs
            .cursors
            .iter()
            .for_each(|cursor| tombstones[cursor.id.input].extend(cursor.tombstones.watch));
        let tables = (0..inputs.len()).filter(|at| self.plan.inputs[*at].is_table);
        let mut checkpoint = Checkpoint {
            stored_time: None,
            id: self.job.context.runtime.random.next_u64(),
            inputs,
            epochs,
            tables: tables.collect(),
            output: None,
            tombstones,
            is_staging: false,
            is_partial: false,
            failed_rows,
            is_on_disk: self.store.is_on_disk(),
            has_new_tables: self.inputs.merge.has_new_tables(),
            names_id: self.plan.names.id,
            joined_origins: self.time.state.joined_origins(),
            waiting,
            sorted: Vec::new(),
            output_ends: Vec::new(),
            layout: (self.plan.layout.as_ref())
                .filter(|_| self.stored_layout().is_some())
                .map(|layout| layout.id(failed_rows)),
        };
        M::describe(self, &mut checkpoint);
        checkpoint
    }

    /// Writes flushed records. The error policy does not apply to them, because no single input
    /// record causes them.
    pub(super) async fn write(&self, records: &Columns) -> Result<(), Halt> {
        let Some((topic, Cursor { handle, .. })) =
            self.job.outputs.first().zip(self.inputs.cursors.first())
        else {
            return Ok(());
        };
        let context = &self.job.context;
        let now = context.runtime.clock.now().0;
        let refused = handle
            .writer()
            .write(&Write {
                topic,
                records,
                keyless_partition: &|_| 0,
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
}
