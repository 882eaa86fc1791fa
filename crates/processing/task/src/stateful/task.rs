//! One attempt of a stateful task: processes the inputs from the last checkpoint, and commits at
//! intervals.

use super::bisect::BatchResult;
use super::changelog::{Changes, Checkpoint};
use super::cursors::{Cursor, fronts};
use super::event_time::Event;
use super::horizon::OpenHorizon;
use super::merge::{Choice, Merge};
use super::outputs::{Results, check_results};
use super::shards::Assignment;
use super::store::Store;
use super::timekeeper::Timekeeper;
use super::{InputPartition, QueryStatus, StatefulMode, StatefulPlan, Waiting, halt, staging};
use crate::commit::schedule::{CommitSchedule, Load};
use crate::commit::transaction::Transaction;
use crate::context::Halt;
use crate::input::start;
use crate::input::tombstones::TombstoneWatch;
use crate::input::{Batch, Input};
use crate::output::handle::{Job, TaskHandle};
use crate::output::policy;
use crate::output::writer::Write;
use crate::runner::Runner;
use crate::test_clock::Member;
use crate::{CommittedOffset, Error, StartAt, State, TestClock, TopicView};
use millstream_record::Columns;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicId, TopicPartition};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Interval of flushes without input. It is also the commit interval during a backlog.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// Interval at which a busy view copies its positions to its group.
const GROUP_INTERVAL: Duration = Duration::from_secs(5);
/// Total size of the read buffers of an input's partitions. The next two constants bound the size
/// for one partition.
const BUFFERS_BYTES: usize = 32 << 20;
const READ_BYTES_MIN: usize = 16 << 10;
const READ_BYTES_MAX: usize = 1 << 20;

pub(super) struct StatefulTask<'a> {
    pub runner: &'a Runner,
    pub assignment: Assignment,
    pub plan: &'a StatefulPlan,
    pub job: &'a Arc<Job>,
    pub transaction: Arc<Transaction>,
    pub store: &'a mut Store,
    /// Topic of each input of the plan.
    pub inputs: Vec<TopicView>,
    /// Topic of the first output of a view or stream.
    pub output: Option<TopicId>,
    /// Cursors of the shard's partitions. Those of one input are in the order of their partitions.
    pub cursors: Vec<Cursor>,
    pub merge: Merge,
    /// Handle for the results of timers, if the operator has any.
    pub timers: Option<TaskHandle>,
    /// Set if the operator holds records back until their timers.
    pub holds_records: bool,
    pub time: Timekeeper,
    /// Horizon up to which new tables are read before the first lookup.
    pub table_horizon: Option<OpenHorizon>,
    /// Set if records or timers were processed since the last commit.
    pub is_dirty: bool,
    pub results: Results,
    pub group: GroupOffsets,
}

/// The copy of the positions in the consumer group.
#[derive(Default)]
pub(super) struct GroupOffsets {
    /// Offsets of the last commit, sorted by partition.
    last: Vec<CommittedOffset>,
    /// Time at which a view must write them, if it has left them out of its transaction.
    due: Option<Duration>,
}

/// Record of a batch before which the operator has stopped.
struct Stop {
    index: usize,
    /// End of the attempt, or `None` if the operator is only full.
    halt: Option<Halt>,
}

impl StatefulTask<'_> {
    /// Runs until the task is stopped or has an error.
    pub async fn run(mut self) -> Result<Infallible, Halt> {
        let clock = self.job.context.runtime.clock.clone();
        let test_clock = self.job.context.config.test_clock.as_ref();
        let member = test_clock.map(TestClock::join);
        self.add_partitions().await.map_err(halt)?;
        if self.plan.has_timers() {
            self.timers = Some(self.handle(Input::timers()));
        }
        self.rename_columns().await?;
        let interval = self.job.commit_interval;
        let mut schedule = CommitSchedule::new(interval, interval.max(TICK), Some(clock.elapsed()));
        let mut test_round = None;
        loop {
            let round = member.as_ref().and_then(Member::open_round);
            if round > std::mem::replace(&mut test_round, round) {
                self.tell_time(Event::Requested);
            }
            let has_moved = self.work().await?;
            let is_dirty = self.needs_commit();
            let is_stopping = self.runner.shutdown.is_requested();
            let has_changes = is_dirty || self.time.state.needs_flush();
            let load = match (has_changes, self.cursors.iter().any(Cursor::is_behind)) {
                (false, _) => Load::Idle,
                (true, false) => Load::Records,
                (true, true) => Load::Backlog,
            };
            let left = schedule.due_in(load, clock.elapsed());
            let round = round.filter(|_| !has_moved && self.time.state.is_at_rest());
            if left.is_zero() || is_stopping || round.is_some() || self.store.is_full().await {
                self.add_partitions().await.map_err(halt)?;
                if self.commits_whole() && (is_dirty || self.results != Results::Current) {
                    self.complete_transactions().await?;
                }
                self.report_reads().await?;
                self.commit().await?;
                schedule.record_commit(load, clock.elapsed());
                let round = round.filter(|_| !self.time.state.needs_flush());
                if let Some((member, round)) = member.as_ref().zip(round) {
                    let next_timer = self.store.next_timer().await;
                    member.report(round, self.transaction.commits(), next_timer);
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
        let has_records = self.process_buffers().await?;
        if !self.has_backlog() {
            self.tell_time(Event::CaughtUp(started));
        }
        self.advance_round().await.map_err(halt)?;
        Ok(self.fire_timers().await? || has_records || self.has_ready_records())
    }

    /// The first commit is due even without input: it shows the deployment as running.
    fn needs_commit(&self) -> bool {
        self.is_dirty || self.transaction.commits() == 0
    }

    /// Adds a cursor for each partition without one.
    pub(super) async fn add_partitions(&mut self) -> Result<(), Error> {
        let job = self.job;
        let context = &job.context;
        for (input, topic) in start::refresh_topics(context.topics.as_ref(), &self.inputs)
            .iter()
            .enumerate()
        {
            let known = self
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
            let (start_at, read_bytes_max) = match self.plan.mode {
                StatefulMode::View { .. } => (None, READ_BYTES_MAX),
                StatefulMode::Stream(start_at) => (Some(start_at), READ_BYTES_MAX),
                // The run has committed the offsets of a start at the latest records.
                StatefulMode::Function {
                    batch_bytes_max, ..
                } => (Some(StartAt::Earliest), batch_bytes_max),
            };
            let stored = match (self.stored_input(input), start_at) {
                (Some((checkpoint, at)), _) => checkpoint.inputs[at].1.clone(),
                (None, Some(start_at)) if !is_table => {
                    start::positions(context, &self.job.key.group(), &partitions, start_at).await?
                }
                (None, _) => Vec::new(),
            };
            let share = (BUFFERS_BYTES / partitions.len()).max(READ_BYTES_MIN);
            let bytes_max = share.min(read_bytes_max);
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
                    let is_cut = index >= stored.len() && offset > Offset::ZERO;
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
                self.time.sorting.open(self.cursors.len(), &cursor, last);
                self.cursors.push(cursor);
                self.tell_time(Event::Opened(id, offset));
                self.merge.add(is_table, is_new);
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
            self.assignment.check(self.plan, topic)?;
            all.retain(|one| self.runner.shard.reads(*one, self.assignment.count));
        }
        Ok(all)
    }

    fn slot(&self, id: InputPartition) -> Option<usize> {
        let is_table = self.plan.inputs[id.input].is_table;
        self.assignment.slot(id.partition, is_table)
    }

    /// Returns the last checkpoint with the index that an input has in it.
    fn stored_input(&self, input: usize) -> Option<(&Checkpoint, usize)> {
        let checkpoint = self.store.committed.as_ref()?;
        let is_same = |at: &usize| {
            if !self.plan.is_function() {
                return *at == input;
            }
            checkpoint.inputs[*at].0 == self.inputs[input].id
                && checkpoint.tables.contains(at) == self.plan.inputs[input].is_table
        };
        Some((checkpoint, (0..checkpoint.inputs.len()).find(is_same)?))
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

    fn handle(&self, input: Input) -> TaskHandle {
        // All shards have timers and read the tables, but the names of their tasks must differ.
        let Assignment { index, count } = self.assignment;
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
        self.read_inputs().await.map_err(halt)?;
        Ok(self.report_reads().await?)
    }

    /// Processes buffered records until a partition needs a read. Returns whether there were any.
    pub(super) async fn process_buffers(&mut self) -> Result<bool, Halt> {
        if self.time.sorting.sorter.is_in_use() || self.must_sort().await {
            return self.process_sorted().await;
        }
        let clock = self.job.context.runtime.clock.clone();
        let deadline = clock.elapsed() + TICK;
        let mut has_moved = false;
        while let Some(choice) = self.merge.next(fronts(&self.cursors)) {
            let at = choice.at;
            has_moved = true;
            let needs_read = if self.plan.is_function() && self.cursors[at].has_stream_records() {
                self.process_records(choice).await?
            } else {
                self.process_batch(choice).await?;
                self.needs_fill(at)
            };
            if needs_read || clock.elapsed() >= deadline || self.store.is_full().await {
                break;
            }
        }
        Ok(has_moved)
    }

    /// Processes the chosen batch, which has no records for the timers of a function.
    pub(super) async fn process_batch(&mut self, choice: Choice) -> Result<(), Halt> {
        let records_max = self.store.records_max().await;
        if let Some(batch) = self.cursors[choice.at].take(choice, records_max) {
            let stop = self.process(choice.at, batch).await?;
            self.end_call(stop).await?;
        }
        Ok(())
    }

    /// Commits if the transaction must not stay open after a call of the operator, and then halts
    /// with `stop`.
    pub(super) async fn end_call(&mut self, stop: Option<Halt>) -> Result<(), Halt> {
        // The search for a record on which a guest loops can outlast a transaction. With a commit
        // after its first call, every attempt makes progress all the same.
        let is_first = self.plan.is_function() && self.transaction.commits() == 0;
        let is_due = match stop {
            // The record may be inside a transaction of the input.
            Some(_) if self.commits_whole() => false,
            // A commit without progress would reset the backoff.
            Some(Halt::Aborted(_)) => self.is_dirty,
            Some(_) => true,
            None => is_first || self.store.records_max().await.is_some(),
        };
        if is_due {
            self.commit().await?;
        }
        stop.map_or(Ok(()), Err)
    }

    /// Processes a batch and moves its cursor. A halt inside `Ok` ends the attempt, but the work so
    /// far can still be committed.
    async fn process(&mut self, at: usize, mut batch: Batch) -> Result<Option<Halt>, Halt> {
        let Cursor { id, handle, .. } = &self.cursors[at];
        let id = *id;
        let mut processed = None;
        let stop = match &batch.damage {
            Some(damage) => {
                let stop = handle.handle_damage(damage).await?;
                stop.map(|(offset, error)| (offset, Some(Halt::Failed(error))))
            }
            None if batch.records.is_empty() => None,
            None => {
                let (stop, records) = self.apply(handle, id, batch.records).await?;
                batch.records = records;
                processed = stop
                    .as_ref()
                    .filter(|stop| stop.halt.is_none())
                    .map(|stop| stop.index);
                stop.map(|stop| (Offset(batch.records.offsets[stop.index]), stop.halt))
            }
        };
        let offset = stop.as_ref().map_or(batch.next, |(offset, _)| *offset);
        let cursor = &mut self.cursors[at];
        self.is_dirty |= offset != cursor.position.offset;
        cursor.event_time = self.store.event_time(id).await;
        cursor.position.offset = offset;
        if let Some(processed) = processed {
            cursor.put_back(batch, processed);
        }
        Ok(stop.and_then(|(_, halt)| halt))
    }

    /// Passes records to the operator and writes the results. Also returns the records.
    async fn apply(
        &self,
        handle: &TaskHandle,
        from: InputPartition,
        records: Columns,
    ) -> Result<(Option<Stop>, Columns), Halt> {
        let clock = &self.job.context.runtime.clock;
        let instruments = &self.job.instruments;
        let started = clock.elapsed();
        let applying = self
            .store
            .apply(from, records, self.job.policy, clock.now());
        let (BatchResult { outcome, stop }, records) = applying.await?;
        instruments
            .batch_time
            .observe(clock.elapsed().saturating_sub(started));
        let count = stop.as_ref().map_or(records.len(), |(at, _)| *at as usize);
        // A record with a value can get its results later, from the state.
        if !self.plan.is_view() && !self.plan.inputs[from.input].is_table {
            let mut dropped = policy::dropped(records.len(), &outcome);
            dropped.retain(|at| *at < count && records.values.get(*at).is_none());
            handle.count_dropped(&records, &dropped);
        }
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
        let runtime = &self.job.context.runtime;
        let (output, changes, mut query) = loop {
            let (output, mut changes) = self.store.flush(runtime.clock.now()).await?;
            let query = self.store.query_status().await;
            if query.as_ref().is_some_and(|query| query.failed_rows > 0) {
                // Queries must fail before they can see a result that lacks the failed rows.
                self.show_uncommitted(query.clone());
            }
            if self.results == Results::Old {
                staging::stage(&output, &mut changes);
            } else {
                self.write(&output).await?;
            }
            if !self.store.is_flushing().await {
                break (output, changes, query);
            }
            self.store.append(&self.transaction, changes).await?;
            self.is_dirty = true;
        };
        let is_closing = query.as_ref().is_some_and(|query| query.is_closing);
        if self.results == Results::Partial && !is_closing && self.has_complete_results(false) {
            self.results = Results::Current;
            self.is_dirty = true;
        }
        let is_dirty = self.needs_commit()
            || self.store.has_outdated_copy(runtime.clock.now())
            || self
                .cursors
                .iter()
                .any(|cursor| self.has_outdated_watch(cursor));
        let is_idle = !is_dirty && output.is_empty() && changes.batches.is_empty();
        if is_idle {
            self.store.commit_operator().await?;
        } else {
            self.commit_changes(changes).await?;
        }
        let emits_final = query.as_ref().is_some_and(|query| query.emits_final);
        if self.results == Results::Old && !is_closing && self.has_complete_results(emits_final) {
            self.write_difference().await?;
            self.results = Results::Current;
            self.commit_changes(Changes::new(runtime.clock.now()))
                .await?;
        }
        let frontier = query.as_mut().and_then(|query| query.frontier.take());
        self.runner.board.update(|head| head.query = query);
        self.tell_time(Event::Flushed { is_closing });
        self.report_time(frontier);
        self.copy_to_group(is_idle).await;
        if self.runner.shutdown.is_requested() {
            return Ok(());
        }
        self.store.check_limits().await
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

    /// Writes the positions that a view has left out of its transactions, if they are due.
    async fn copy_to_group(&mut self, is_idle: bool) {
        let runtime = &self.job.context.runtime;
        let is_last = is_idle || self.runner.shutdown.is_requested();
        if self
            .group
            .due
            .is_some_and(|due| is_last || due <= runtime.clock.elapsed())
        {
            let group = self.job.key.group();
            // After an error, the next commit tries again.
            if self
                .job
                .context
                .topics
                .commit(&group, &self.group.last)
                .await
                .is_ok()
            {
                self.group.due = None;
            }
        }
    }

    /// Commits the open transaction with these changes of the state.
    async fn commit_changes(&mut self, changes: Changes) -> Result<(), Halt> {
        let query = self.store.query_status().await;
        let waiting = self.store.waiting().await;
        let mut checkpoint = self.checkpoint(query.map_or(0, |query| query.failed_rows), waiting);
        self.time.sorting.amend(&mut checkpoint, &self.cursors);
        let unprocessed = self.time.sorting.sorter.unprocessed();
        let owed = self.time.sorting.sorter.owed();
        let stored_time = checkpoint.stored_time;
        // If a topic is read twice, the group offset comes from the non-table cursor in a stream,
        // and from the slower cursor in a view.
        let is_stream = !self.plan.is_view();
        let mut shown = Vec::from_iter(self.cursors.iter().enumerate());
        shown.sort_by_key(|(_, one)| {
            (
                one.handle.input.partition,
                is_stream && one.is_table,
                one.position.offset,
            )
        });
        shown.dedup_by_key(|(_, one)| one.handle.input.partition);
        // A function's table can become an input later, which would start at the group's offset.
        let offsets: Vec<CommittedOffset> = shown
            .iter()
            .filter(|(_, one)| !(one.is_table && self.plan.is_function()))
            .map(|(at, one)| CommittedOffset {
                offset: *unprocessed.get(at).unwrap_or(&one.position.offset),
                ..one.position.of(one.handle.input.partition)
            })
            .collect();
        let pairs = offsets.iter().enumerate();
        let changed = pairs.filter(|(at, one)| self.group.last.get(*at) != Some(*one));
        let mut changed = Vec::from_iter(changed.map(|(_, one)| one.clone()));
        // A stream or function can continue at its group's offsets without state. A view cannot.
        if !is_stream && !self.group.last.is_empty() && !changed.is_empty() {
            changed.clear();
            let now = self.job.context.runtime.clock.elapsed();
            self.group.due.get_or_insert(now + GROUP_INTERVAL);
        }
        let (state_bytes, disk) = self
            .store
            .commit(&self.transaction, changes, checkpoint, &changed)
            .await?;
        self.group.last = offsets;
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
            self.results.report(head);
        });
        self.is_dirty = false;
        self.runner.board.state(State::Running);
        Ok(())
    }

    fn checkpoint(&self, failed_rows: u64, waiting: Option<Waiting>) -> Checkpoint {
        let mut inputs: Vec<_> = self
            .inputs
            .iter()
            .map(|topic| (topic.id, Vec::new()))
            .collect();
        let mut epochs = vec![Vec::new(); inputs.len()];
        for cursor in &self.cursors {
            inputs[cursor.id.input].1.push(cursor.position.offset);
            epochs[cursor.id.input].push(cursor.position.epoch);
        }
        let mut tombstones: Vec<Vec<TombstoneWatch>> = vec![Vec::new(); inputs.len()];
        self.cursors
            .iter()
            .for_each(|cursor| tombstones[cursor.id.input].extend(cursor.tombstones.watch));
        let tables = (0..inputs.len()).filter(|at| self.plan.inputs[*at].is_table);
        let now = self.job.context.runtime.clock.now();
        let last = self
            .store
            .committed
            .as_ref()
            .and_then(|last| last.stored_time);
        Checkpoint {
            stored_time: self.timers.as_ref().and(last.max(Some(now))),
            id: self.job.context.runtime.random.next_u64(),
            inputs,
            epochs,
            tables: tables.collect(),
            output: self.output,
            tombstones,
            is_staging: self.results == Results::Old,
            is_partial: self.results == Results::Partial,
            failed_rows,
            is_on_disk: self.store.is_on_disk(),
            has_new_tables: self.merge.has_new_tables(),
            names_id: self.names_id(),
            joined_origins: self.time.state.joined_origins(),
            waiting,
            sorted: Vec::new(),
        }
    }

    /// Writes flushed records. The error policy does not apply to them, because no single input
    /// record causes them.
    pub(super) async fn write(&self, records: &Columns) -> Result<(), Halt> {
        let Some((topic, Cursor { handle, .. })) =
            self.job.outputs.first().zip(self.cursors.first())
        else {
            return Ok(());
        };
        let context = &self.job.context;
        if self.plan.is_view() {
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
