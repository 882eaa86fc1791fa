//! The work of the modes whose timers take effect between their records: takes these from the
//! cursors, and writes the results of both.

use super::changelog::Checkpoint;
use super::cursors::{BatchLimits, Cursor, take_merged};
use super::merge::Choice;
use super::mode::{Mode, Reading};
use super::task::{StatefulTask, TICK};
use super::{MergedBatch, MergedResult, MergedStop, Page};
use crate::context::Halt;
use crate::output::handle::TaskHandle;
use crate::pipeline::Pipeline;
use crate::script::split_stack;
use crate::{CommittedOffset, DeploymentKey, Failure, OperatorError, Origins, Outcome};
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset, TimestampMs};

/// Index of a cursor in a batch, with its position after that batch.
type Part = (usize, Offset);

/// The steps in which a function and a delay differ.
pub(super) trait TimerMode: Sized {
    /// See [`Mode::TIMER_PAUSE_MS`].
    const PAUSE_MS: i64;

    fn reading(&self) -> Reading;

    /// Shows the timers in the status, if the operator has any.
    fn open_timers(task: &mut StatefulTask<'_, Self>);

    fn timers(&self) -> Option<&TaskHandle>;

    /// Returns the handle that writes the results of timers, and reports their failures.
    fn timer_writer<'a>(task: &'a StatefulTask<'_, Self>) -> Option<&'a TaskHandle> {
        task.mode.timers()
    }

    /// Returns the time on the node's clock that the operator has reached.
    async fn caught_up_at(task: &StatefulTask<'_, Self>) -> TimestampMs;

    /// Returns the timestamp from which records must not make timers due.
    fn hidden_from(task: &StatefulTask<'_, Self>) -> i64;

    /// Counts the inputs of a call. `origins` has an index into `handles` for each of them.
    fn count(handles: &[&TaskHandle], origins: &[u32], result: &MergedResult);

    /// Returns the partition for the results without a key of the input at an index.
    fn partition(from: &TaskHandle, inputs: &Columns, at: usize) -> i32;
}

impl<T: TimerMode> Mode for T {
    const TIMER_PAUSE_MS: i64 = T::PAUSE_MS;

    fn reading(&self) -> Reading {
        TimerMode::reading(self)
    }

    /// The state outlives changes of the inputs, so their topics identify them.
    fn stored_index(
        task: &StatefulTask<'_, Self>,
        last: &Checkpoint,
        input: usize,
    ) -> Option<usize> {
        (0..last.inputs.len()).find(|at| {
            last.inputs[*at].0 == task.inputs.topics[input].id
                && last.tables.contains(at) == task.plan.inputs[input].is_table
        })
    }

    async fn start(task: &mut StatefulTask<'_, Self>) -> Result<(), Halt> {
        T::open_timers(task);
        Ok(())
    }

    fn steps_upstream(
        task: &StatefulTask<'_, Self>,
        pipeline: &Pipeline,
        origins: &mut Origins,
    ) -> Vec<DeploymentKey> {
        // The timestamp of a view's record is the time of its commit.
        let steps = task.find_steps(pipeline, |topic| !pipeline.is_view(topic));
        origins.is_mixed = !steps.is_empty();
        pipeline.up_to_new_timestamps(&steps)
    }

    async fn process_buffers(task: &mut StatefulTask<'_, Self>) -> Result<bool, Halt> {
        if task.time.sorting.sorter.is_in_use() || task.must_sort().await {
            return task.process_sorted().await;
        }
        task.process_in_order().await
    }

    async fn process(task: &mut StatefulTask<'_, Self>, choice: Choice) -> Result<bool, Halt> {
        if task.inputs.cursors[choice.at].has_stream_records() {
            return task.process_records(choice).await;
        }
        task.process_plain(choice).await?;
        Ok(task.inputs.needs_fill(choice.at))
    }

    async fn fire_timers(task: &mut StatefulTask<'_, Self>) -> Result<bool, Halt> {
        Ok(task.fire_timers().await? || task.has_ready_records())
    }

    fn describe(task: &StatefulTask<'_, Self>, checkpoint: &mut Checkpoint) {
        let now = task.job.context.runtime.clock.now();
        let last = task.store.committed.as_ref().and_then(|it| it.stored_time);
        checkpoint.stored_time = task.mode.timers().and(last.max(Some(now)));
    }

    /// A table can become an input later, which would start at the group's offset.
    fn group_offsets(
        task: &StatefulTask<'_, Self>,
        cursors: &[(usize, &Cursor)],
    ) -> Vec<CommittedOffset> {
        let unprocessed = task.time.sorting.sorter.unprocessed();
        let streams = cursors.iter().filter(|(_, it)| !it.is_table);
        Vec::from_iter(streams.map(|(at, it)| CommittedOffset {
            offset: *unprocessed.get(at).unwrap_or(&it.position.offset),
            ..it.position.of(it.handle.input.partition)
        }))
    }
}

impl<T: TimerMode> StatefulTask<'_, T> {
    /// Processes the oldest records, which start with those of the cursor `oldest`. Returns whether
    /// one of their partitions needs a read.
    async fn process_records(&mut self, oldest: Choice) -> Result<bool, Halt> {
        let limits = BatchLimits {
            oldest,
            has_all_partitions: self.store.merges_partitions().await,
            records_max: self
                .store
                .condition()
                .await
                .records_max
                .unwrap_or(usize::MAX),
            caught_up_at: T::caught_up_at(self).await,
        };
        let (mut batch, parts) = take_merged(&mut self.inputs.cursors, &limits);
        batch.backlog_from = batch.backlog_from.min(T::hidden_from(self));
        self.process_all(batch, &parts).await?;
        Ok(parts.iter().any(|(at, _)| self.inputs.needs_fill(*at)))
    }

    /// Calls the operator until it has taken all records of a batch.
    pub(super) async fn process_all(
        &mut self,
        mut batch: MergedBatch,
        parts: &[Part],
    ) -> Result<(), Halt> {
        while let Some(rest) = self.process_merged(batch, parts).await?.rest {
            self.commit().await?;
            if self.runner.shutdown.is_requested() {
                return Err(Halt::Stopped);
            }
            batch = rest;
        }
        Ok(())
    }

    /// Fires due timers for up to one commit interval. Returns whether the task must go on without
    /// a wait.
    async fn fire_timers(&mut self) -> Result<bool, Halt> {
        let Some(progress) = self.mode.timers().map(|handle| handle.progress.clone()) else {
            return Ok(false);
        };
        let clock = self.job.context.runtime.clock.clone();
        let deadline = clock.elapsed() + self.job.commit_interval.min(TICK);
        let mut has_moved = false;
        loop {
            let empty = MergedBatch::empty(T::caught_up_at(self).await);
            if !self.process_merged(empty, &[]).await?.has_fired {
                progress.update(|task| task.caught_up = true);
                return Ok(has_moved && T::PAUSE_MS == 0);
            }
            has_moved = true;
            if clock.elapsed() >= deadline {
                return Ok(true);
            }
        }
    }

    /// Calls the operator once, writes the results and moves the cursors.
    async fn process_merged(&mut self, batch: MergedBatch, parts: &[Part]) -> Result<Called, Halt> {
        let clock = self.job.context.runtime.clock.clone();
        let started = clock.elapsed();
        let (mut result, batch) = self.store.process_merged(batch, clock.now()).await?;
        let stop = result.stop.take();
        self.report_late(&batch, parts, result.taken);
        self.time.frontier = result.frontier;
        let taken = result.taken;
        let has_fired = result.with_timers.is_some();
        if has_fired || stop.is_some() || taken > 0 {
            let elapsed = clock.elapsed().saturating_sub(started);
            self.job.instruments.batch_time.observe(elapsed);
            self.write_merged(&batch, parts, result).await?;
            self.move_cursors(&batch, parts, taken);
            self.is_dirty |= has_fired || taken > 0;
            let halt = stop.map(|stop| self.halt_at(stop, (&batch, taken), parts));
            self.end_guest_call(halt).await?;
        }
        let len = batch.records.len();
        Ok(Called {
            has_fired,
            rest: (taken < len).then(|| batch.slice(taken..len)),
        })
    }

    /// Counts the taken records that are behind the frontier from before their call.
    fn report_late(&self, batch: &MergedBatch, parts: &[Part], taken: usize) {
        let Some(frontier) = self.time.frontier else {
            return;
        };
        let mut late = (0..taken).filter(|at| batch.records.timestamps[*at] < frontier.oldest_ms);
        let Some(first) = late.next() else {
            return;
        };
        let handle = &self.inputs.cursors[parts[batch.origins[first] as usize].0].handle;
        let count = 1 + late.count() as u64;
        handle
            .progress
            .update(|task| task.counts.records_late += count);
        let message = "records came behind the watermark, so timers of their keys can have fired before them. The status counts them as records_late; a longer --watermark-delay-ms waits for them";
        let now = self.job.context.runtime.clock.now();
        handle.progress.notice_once(message.to_owned(), now);
    }

    fn move_cursors(&mut self, batch: &MergedBatch, parts: &[Part], taken: usize) {
        let sorter = &mut self.time.sorting.sorter;
        if sorter.has_offers() {
            sorter.confirm(taken);
            return;
        }
        let mut positions = parts.to_vec();
        for at in (taken..batch.records.len()).rev() {
            positions[batch.origins[at] as usize].1 = Offset(batch.records.offsets[at]);
        }
        for (at, offset) in positions {
            self.inputs.cursors[at].position.offset = offset;
        }
    }

    /// Processes the chosen batch of a table, or one without records.
    pub(super) async fn process_plain(&mut self, choice: Choice) -> Result<(), Halt> {
        let stop = self.process_batch(choice).await?;
        self.end_guest_call(stop).await
    }

    /// Like [`Self::end_call`]. The search for a record on which a guest loops can outlast a
    /// transaction. With a commit after its first call, every attempt makes progress all the same.
    async fn end_guest_call(&mut self, stop: Option<Halt>) -> Result<(), Halt> {
        if stop.is_none() && self.transaction.commits() == 0 {
            return self.commit().await;
        }
        self.end_call(stop).await
    }

    fn halt_at(
        &self,
        stop: MergedStop,
        (batch, at): (&MergedBatch, usize),
        parts: &[Part],
    ) -> Halt {
        match stop {
            MergedStop::Record(message) => {
                let handle = &self.inputs.cursors[parts[batch.origins[at] as usize].0].handle;
                let hint = format!(
                    ", or give up this record: millstream function reset {} --partition {}:{} --to skip",
                    self.job.key.name, handle.input.topic, handle.input.partition.partition
                );
                let mut error = handle.fail(&batch.records, at, &message);
                let (advice, stack) = split_stack(&error.message);
                error.message = format!("{advice}{hint}{stack}");
                Halt::Failed(error)
            }
            MergedStop::Timer(timer, message) => {
                let handles = self.handles(parts);
                Halt::Failed(handles[handles.len() - 1].fail(&timer, 0, &message))
            }
            MergedStop::Retry(error) => Halt::Aborted(error),
            MergedStop::Fatal(error) => Halt::Failed(error),
        }
    }

    /// Returns the handle of each part, and then that of the timers.
    fn handles(&self, parts: &[Part]) -> Vec<&TaskHandle> {
        let of_parts = parts.iter().map(|(at, _)| &self.inputs.cursors[*at].handle);
        of_parts.chain(T::timer_writer(self)).collect()
    }

    /// Writes the outputs of all partitions and timers together, so that they keep their order.
    async fn write_merged(
        &self,
        batch: &MergedBatch,
        parts: &[Part],
        result: MergedResult,
    ) -> Result<(), Halt> {
        let handles = self.handles(parts);
        self.report_misses(handles[0]).await;
        let (records, origins): (&Columns, Vec<u32>) = match &result.with_timers {
            Some(all) => {
                let origin = |index: &Option<u32>| {
                    index.map_or(parts.len() as u32, |at| batch.origins[at as usize])
                };
                (&all.records, all.indexes.iter().map(origin).collect())
            }
            None => (&batch.records, batch.origins[..result.taken].to_vec()),
        };
        let origin = |input: u32| origins[input as usize] as usize;
        T::count(&handles, &origins, &result);
        if let Some(page) = result.page {
            return write_page(handles[0], page, result.outcome.failures).await;
        }
        let Outcome {
            outputs,
            mut failures,
        } = result.outcome;
        let partition = |input: u32| T::partition(handles[origin(input)], records, input as usize);
        for mut output in outputs {
            let topic = output.topic_name(&self.job.outputs).to_owned();
            handles[0].mark_origins(records, &mut output, &topic, |at| {
                &handles[origin(at)].input
            });
            failures.extend(handles[0].write(records, &output, &partition).await?);
        }
        failures.sort_by_key(|failure| (origin(failure.input), failure.input));
        failures.dedup_by_key(|failure| failure.input);
        let groups: Vec<Vec<Failure>> = failures
            .chunk_by(|one, next| origin(one.input) == origin(next.input))
            .map(<[Failure]>::to_vec)
            .collect();
        for failures in groups {
            let handle = handles[origin(failures[0].input)];
            let outputs = Vec::new();
            let failed = Outcome { outputs, failures };
            if let Some((_, error)) = handle.write_results(records, failed).await? {
                // The state already contains the record whose output was refused, so it must not be
                // committed.
                return Err(Halt::Failed(error));
            }
        }
        Ok(())
    }
}

/// Writes the items of a polling source. A timer that has failed gives nothing up, so it is no dead
/// letter: the source is at the same position, and retries.
async fn write_page(handle: &TaskHandle, page: Page, timers: Vec<Failure>) -> Result<(), Halt> {
    if let Some(failure) = timers.first() {
        let (cause, stack) = split_stack(&failure.message);
        let message = format!(
            "its timer has failed, so it stays at its position and tries again: {cause}; if one item of the page is the cause, catch that error in the function{stack}"
        );
        let error = OperatorError::new(ErrorKind::Guest, message);
        handle.report().retrying(error);
    } else {
        handle.progress.recovered();
    }
    let stop = handle.write_results(&page.items, page.outcome).await?;
    stop.map_or(Ok(()), |(_, error)| Err(Halt::Failed(error)))
}

/// Effect of one call of the operator.
struct Called {
    has_fired: bool,
    /// Records that the operator has not taken.
    rest: Option<MergedBatch>,
}
