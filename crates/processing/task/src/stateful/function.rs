//! The records and timers of a function: takes them from the cursors, and writes their results.

use super::cursors::{BatchLimits, Cursor, take_merged};
use super::merge::Choice;
use super::task::{StatefulTask, TICK};
use super::{MergedBatch, MergedResult, MergedStop};
use crate::context::Halt;
use crate::output::handle::TaskHandle;
use crate::script::split_stack;
use crate::{Failure, Outcome, partition_of};
use millstream_record::Columns;
use millstream_types::{Offset, TimestampMs};

/// Index of a cursor in a batch, with its position after that batch.
type Part = (usize, Offset);

impl StatefulTask<'_> {
    /// Returns whether an input that is not a table has records that are not processed.
    pub(super) fn has_backlog(&self) -> bool {
        self.streams().any(Cursor::is_behind)
    }

    /// Returns the time on the node's clock that the operator has reached.
    async fn caught_up_at(&self) -> TimestampMs {
        if self.holds_records {
            return self.time.state.passed_clock();
        }
        let next_timer = self.store.next_timer().await;
        self.time.state.reached_clock(next_timer)
    }

    fn hidden_from(&self) -> i64 {
        let positions = |at: usize| self.cursors[at].position.offset;
        self.time.state.hidden_from(&positions, self.holds_records)
    }

    /// Processes the oldest records, which start with those of the cursor `oldest`. Returns whether
    /// one of their partitions needs a read.
    pub(super) async fn process_records(&mut self, oldest: Choice) -> Result<bool, Halt> {
        let limits = BatchLimits {
            oldest,
            has_all_partitions: self.store.merges_partitions().await,
            records_max: self.store.records_max().await.unwrap_or(usize::MAX),
            caught_up_at: self.caught_up_at().await,
        };
        let (mut batch, parts) = take_merged(&mut self.cursors, &limits);
        batch.backlog_from = batch.backlog_from.min(self.hidden_from());
        self.process_all(batch, &parts).await?;
        Ok(parts.iter().any(|(at, _)| self.needs_fill(*at)))
    }

    /// Calls the operator until it has taken all records of a batch.
    pub(super) async fn process_all(&mut self, mut batch: MergedBatch, parts: &[Part]) -> Result<(), Halt> {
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
    pub(super) async fn fire_timers(&mut self) -> Result<bool, Halt> {
        let Some(progress) = self.timers.as_ref().map(|handle| handle.progress.clone()) else {
            return Ok(false);
        };
        let clock = self.job.context.runtime.clock.clone();
        let deadline = clock.elapsed() + self.job.commit_interval.min(TICK);
        let mut has_moved = false;
        loop {
            let empty = MergedBatch::empty(self.caught_up_at().await);
            if !self.process_merged(empty, &[]).await?.has_fired {
                progress.update(|task| task.caught_up = true);
                // The next held records are worth a wait, after which they share an append.
                return Ok(has_moved && !self.holds_records);
            }
            has_moved = true;
            if clock.elapsed() >= deadline {
                return Ok(true);
            }
        }
    }

    fn streams(&self) -> impl Iterator<Item = &Cursor> {
        self.cursors.iter().filter(|cursor| !cursor.is_table)
    }

    /// Calls the operator once, writes the results and moves the cursors.
    async fn process_merged(&mut self, batch: MergedBatch, parts: &[Part]) -> Result<Called, Halt> {
        let clock = self.job.context.runtime.clock.clone();
        let started = clock.elapsed();
        let (mut result, batch) = self.store.process_merged(batch, clock.now()).await?;
        let stop = result.stop.take();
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
            self.end_call(halt).await?;
        }
        let len = batch.records.len();
        Ok(Called {
            has_fired,
            rest: (taken < len).then(|| batch.slice(taken..len)),
        })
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
            self.cursors[at].position.offset = offset;
        }
    }

    fn halt_at(
        &self,
        stop: MergedStop,
        (batch, at): (&MergedBatch, usize),
        parts: &[Part],
    ) -> Halt {
        match stop {
            MergedStop::Record(message) => {
                let handle = &self.cursors[parts[batch.origins[at] as usize].0].handle;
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

    /// Returns the handle of each part, and then that of the timers. Held records keep the handle
    /// of their input.
    fn handles(&self, parts: &[Part]) -> Vec<&TaskHandle> {
        let of_parts = parts.iter().map(|(at, _)| &self.cursors[*at].handle);
        let input = self.cursors.first().filter(|_| self.holds_records);
        let timers = input.map(|cursor| &cursor.handle).or(self.timers.as_ref());
        of_parts.chain(timers).collect()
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
        if self.holds_records {
            let taken = result.taken as u64;
            self.job.instruments.records_in.add(taken);
            let progress = &handles[0].progress;
            progress.update(|task| task.counts.records_in += taken);
        } else {
            self.count(&handles, &origins, &result.outcome);
        }
        let Outcome {
            outputs,
            mut failures,
        } = result.outcome;
        let is_spread = self.holds_records;
        let partition = |input: u32| {
            if is_spread {
                // Otherwise all records without a key would keep the only partition of the input.
                partition_of(&records.offsets[input as usize].to_le_bytes(), i32::MAX)
            } else {
                handles[origin(input)].input.partition.partition.0
            }
        };
        for mut output in outputs {
            let topic = &self.job.outputs[output.topic];
            handles[0].mark_origins(records, &mut output, topic, |at| &handles[origin(at)].input);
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

    /// Counts the records of each handle, and those that the function has dropped.
    fn count(&self, handles: &[&TaskHandle], origins: &[u32], outcome: &Outcome) {
        let mut is_dropped = vec![!self.job.outputs.is_empty(); origins.len()];
        let written = outcome.outputs.iter().flat_map(|output| &output.inputs);
        for input in written.chain(outcome.failures.iter().map(|failure| &failure.input)) {
            is_dropped[*input as usize] = false;
        }
        let mut counts = vec![(0, 0); handles.len()];
        for (origin, is_dropped) in origins.iter().zip(is_dropped) {
            let (all, dropped) = &mut counts[*origin as usize];
            *all += 1;
            *dropped += u64::from(is_dropped);
        }
        self.job.instruments.records_in.add(origins.len() as u64);
        for (handle, (all, dropped)) in handles.iter().zip(counts) {
            let is_timers = handle.input.topic.is_empty();
            handle.progress.update(|task| {
                task.counts.records_in += all;
                task.counts.records_dropped += if is_timers { 0 } else { dropped };
            });
        }
    }
}

/// Effect of one call of the operator.
struct Called {
    has_fired: bool,
    /// Records that the operator has not taken.
    rest: Option<MergedBatch>,
}
