//! One lane in one partition: takes its records from the feed, applies the operator, and stores
//! its offset. Futures are boxed while they run, because most cursors sleep.

use super::feed::{Feed, RunningFeed};
use super::members::Selection;
use super::outlet::Outlet;
use super::run::RunningLane;
use super::{NO_END, ORIGIN_HEADERS, TARGET_HEADER, store};
use crate::commit::pending::{ErrorScope, error_scope};
use crate::commit::transaction::Transaction;
use crate::context::Halt;
use crate::input::Input;
use crate::input::start;
use crate::notes::Note;
use crate::output::dead_letters::{self, CAUSE_HEADERS, original_time};
use crate::output::handle::TaskHandle;
use crate::output::policy;
use crate::repeats::Reading;
use crate::status::Progress;
use crate::supervisor::{Attempt, End, OnFailure, Policy, supervise};
use crate::{Error, Failure, Operator, Outcome, State, TaskStatus, TombstoneWatch};
use millstream_record::Columns;
use millstream_runtime::{Backoff, Deadline, idle};
use millstream_types::{ErrorKind, Offset, TopicPartition};
use std::convert::Infallible;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::Notify;

/// Maximum number of log bytes per read.
pub(super) const READ_BYTES_MAX: usize = 1 << 20;

pub(super) struct Cursor {
    pub lane: Arc<RunningLane>,
    pub partition: TopicPartition,
    /// Key in the store.
    key: String,
    progress: Arc<Progress>,
    running: Arc<RunningFeed>,
    wake: Arc<Notify>,
    watch: TombstoneWatch,
}

/// Selected records, each with the reason if the filter could not read it.
struct Taken {
    records: Columns,
    failures: Vec<Option<Arc<str>>>,
}

/// An operator that delivers records itself, with its progress.
struct Sink {
    operator: Box<dyn Operator>,
    /// Offset after the last record that the operator has accepted.
    processed: Offset,
    stored: Offset,
    /// Set while the operator has not accepted all taken records.
    has_taken: bool,
}

/// Each attempt joins the feed with a new cursor, and leaves it at the end.
struct CursorAttempt<'a> {
    lane: &'a Arc<RunningLane>,
    partition: TopicPartition,
    progress: &'a Arc<Progress>,
    cursor: Option<Arc<Cursor>>,
    has_advanced: bool,
}

impl Attempt for CursorAttempt<'_> {
    async fn run(&mut self) -> Result<(), Halt> {
        let lane = self.lane;
        let cursor = tokio::select! {
            biased;
            () = lane.shutdown.requested() => return Err(Halt::Stopped),
            joined = async {
                let _turn = lane.lanes.shared.starts.acquire().await;
                Box::pin(Cursor::join(lane, self.partition, self.progress)).await
            } => joined?,
        };
        let Err(halt) = self.cursor.insert(cursor).run(&mut self.has_advanced).await;
        Err(halt)
    }

    async fn clean_up(&mut self, end: End, backoff: &mut Backoff) -> End {
        if let Some(cursor) = self.cursor.take() {
            self.progress.update(|task| drop(cursor.show(task)));
            let context = &self.lane.lanes.context;
            cursor.feed().leave(self.lane.id, context).await;
        }
        if std::mem::take(&mut self.has_advanced) {
            backoff.reset();
        }
        let End::Halted(Halt::Failed(error) | Halt::Aborted(error)) = end else {
            return end;
        };
        End::Halted(match error_scope(error.kind) {
            ErrorScope::Attempt => Halt::Aborted(error),
            // The next attempt starts behind the dead letters that were deleted during this one.
            ErrorScope::Records if self.lane.plan.reads_dead_letters => Halt::Aborted(error),
            ErrorScope::Records | ErrorScope::Deployment => Halt::Failed(error),
        })
    }
}

impl Cursor {
    /// Runs a cursor until its deployment stops. After an error it starts at its stored offset.
    pub async fn supervise(
        lane: &Arc<RunningLane>,
        partition: TopicPartition,
        progress: Arc<Progress>,
    ) {
        let context = &lane.lanes.context;
        let policy = Policy {
            context,
            shutdown: &lane.shutdown,
            board: &lane.board,
            task: Some(&progress),
            grace: Some(context.config.stop_grace),
            on_failure: OnFailure::AwaitResume(&lane.restart_failed),
        };
        let mut attempt = CursorAttempt {
            lane,
            partition,
            progress: &progress,
            cursor: None,
            has_advanced: false,
        };
        let _ = supervise(&mut attempt, &policy).await;
    }

    pub fn handle(&self, transaction: Option<&Arc<Transaction>>) -> TaskHandle {
        TaskHandle {
            job: self.lane.job().clone(),
            input: self.feed().input.clone(),
            progress: self.progress.clone(),
            shutdown: self.lane.shutdown.clone(),
            transaction: transaction.cloned(),
        }
    }

    /// Returns the change that stores the end of the cursor's finished work.
    pub fn done(&self, offset: Offset) -> store::Change {
        let epoch = self.feed().members.lock().epoch_of(self.lane.id);
        store::done(&self.key, offset, epoch)
    }

    pub async fn write_dead_letters(
        &self,
        transaction: Option<&Arc<Transaction>>,
        input: &Columns,
        failures: Vec<Failure>,
    ) -> Result<(), Halt> {
        if failures.is_empty() {
            return Ok(());
        }
        let handle = self.handle(transaction);
        let outcome = Outcome {
            outputs: Vec::new(),
            failures,
        };
        let mut decision = policy::decide(input, outcome, handle.job.policy, &handle.origin());
        let letters = std::mem::take(&mut decision.dead_letters);
        let target = (TARGET_HEADER, Some(self.lane.plan.target.as_bytes()));
        for at in 0..letters.len() {
            let mut headers: Vec<_> = letters.headers.get(at).collect();
            if self.lane.plan.reads_dead_letters {
                // The record has its first origin, which replaces its place among the dead letters.
                let is_origin =
                    |header: &(&str, Option<&[u8]>)| header.0.starts_with(ORIGIN_HEADERS);
                let origins: Vec<_> = headers.iter().copied().filter(is_origin).collect();
                headers.retain(|header| !is_origin(header));
                headers.extend(origins.rchunks(3).nth(1).unwrap_or_default());
            }
            push_with(
                &mut decision.dead_letters,
                (&letters, at),
                headers.into_iter().chain([target]),
            );
        }
        Box::pin(handle.skip_failures(input, &decision)).await
    }

    async fn join(
        lane: &Arc<RunningLane>,
        partition: TopicPartition,
        progress: &Arc<Progress>,
    ) -> Result<Arc<Self>, Error> {
        let RunningLane {
            plan, lanes, topic, ..
        } = &**lane;
        let topics = lanes.context.topics.as_ref();
        let inputs = slice::from_ref(topic);
        start::create_topics(
            &lanes.context,
            plan.output.as_slice(),
            topic.partitions,
            inputs,
        )
        .await?;
        let letters = Some(plan.dead_letter_topic.as_str());
        dead_letters::create(&lanes.context, letters, topic.partitions).await?;
        let stored = lanes.position(plan, partition).await?;
        let input = Input {
            topic: topic.name.clone(),
            partition,
            bytes_max: READ_BYTES_MAX,
        };
        let bounds = topics
            .bounds(partition)
            .await
            .map_err(|error| input.explain(error))?;
        let position = lanes.start(plan, &input, stored, bounds).await?;
        let offsets = position.unwrap_or(bounds.log_start)..plan.end(partition);
        progress.update(|task| {
            task.holds_retries |= plan.first_retry(partition).is_some();
            task.limit = Some(offsets.end).filter(|end| *end != NO_END);
            task.observe_end(bounds.high_watermark.min(offsets.end));
            task.commit(offsets.start);
        });
        if !offsets.is_empty() {
            input.check(offsets.start, bounds)?;
        }
        let watch = lanes.tombstones(plan, partition).await;
        let watch = watch.map_err(|error| input.explain(error))?;
        Self::show_warnings(lane, partition, progress).await?;
        let shared = &lanes.shared;
        let ports = (shared.context.clone(), shared.store.clone());
        let start = || Feed::start(ports, lane.filters.clone(), input, bounds);
        let running = shared
            .feeds
            .get_usable(partition, RunningFeed::is_alive, start);
        let key = lanes.cursor(plan, partition);
        running.feed.enter_epoch(bounds.leader_epoch).await?;
        let wake = {
            let mut members = running.feed.members.lock();
            if members.epoch != bounds.leader_epoch {
                let message = format!("the leader of {} has changed", running.feed.input.name());
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            let wake = members.join(lane.id, key.clone(), offsets);
            members.watch(lane.id, watch, lanes.key.clone());
            wake
        };
        running.feed.behind.notify_one();
        running.feed.moved.notify_one();
        Ok(Arc::new(Self {
            lane: lane.clone(),
            partition,
            key,
            progress: progress.clone(),
            running,
            wake,
            watch,
        }))
    }

    /// Shows the stored warnings, which only compaction can cause.
    async fn show_warnings(
        lane: &RunningLane,
        partition: TopicPartition,
        progress: &Progress,
    ) -> Result<(), Error> {
        let RunningLane { lanes, topic, .. } = lane;
        let warnings = Note::Warnings(partition).name(&topic.name);
        if topic.is_compacted()
            && let Some(stored) = lane.repeats.notes.load::<Vec<String>>(&warnings).await?
        {
            for warning in stored {
                progress.show_warning(warning, lanes.context.runtime.clock.now());
            }
        }
        Ok(())
    }

    fn feed(&self) -> &Feed {
        &self.running.feed
    }

    /// Works until the stop or an error.
    async fn run(self: &Arc<Self>, has_advanced: &mut bool) -> Result<Infallible, Halt> {
        let this = Arc::downgrade(self);
        self.progress.state(State::Running);
        self.progress
            .refresh_with(Box::new(move |task| this.upgrade()?.show(task)));
        let close = async {
            self.lane.shutdown.requested().await;
            // Later records are for the next generation, which may have another filter.
            self.feed().members.lock().close(self.lane.id);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            ended = self.work(has_advanced) => ended,
            never = close => never,
        }
    }

    /// Updates the status from the feed, and returns the error of a read that the cursor waits for.
    fn show(&self, task: &mut TaskStatus) -> Option<crate::LastError> {
        let lane = &self.lane;
        let mut members = self.feed().members.lock();
        let position = members.position(lane.id)?;
        task.observe_end(
            members
                .head
                .max(position)
                .min(lane.plan.end(self.partition)),
        );
        task.commit(position);
        let (passed, selected) = members.take_counts(lane.id);
        if lane.counts_input {
            task.counts.records_in += passed;
            task.counts.records_dropped += passed.saturating_sub(selected);
            lane.count_input(passed);
        }
        self.feed().errors[usize::from(members.is_detached(lane.id))]
            .lock()
            .clone()
    }

    async fn work(self: &Arc<Self>, has_advanced: &mut bool) -> Result<Infallible, Halt> {
        let plan = &self.lane.plan;
        let Some(outlet) = &self.lane.outlet else {
            // An earlier operator of this run may have stored work, too.
            if plan.first_retry(self.partition).is_none() && !self.lane.board.is_active() {
                self.sleep().await?;
            }
            return Box::pin(self.deliver()).await;
        };
        loop {
            self.sleep().await?;
            while Box::pin(self.write(outlet)).await? {
                *has_advanced = true;
            }
        }
    }

    /// Waits for selected records.
    async fn sleep(&self) -> Result<(), Halt> {
        tokio::select! {
            biased;
            () = self.lane.shutdown.requested() => Err(Halt::Stopped),
            () = self.wake.notified() => Ok(()),
        }
    }

    /// Takes records from the queue, and returns whether more are waiting.
    fn take(&self) -> Result<(Vec<Selection>, bool), Halt> {
        if self.lane.shutdown.is_requested() {
            return Err(Halt::Stopped);
        }
        let mut members = self.feed().members.lock();
        let (taken, has_more) = members.take(self.lane.id)?;
        let is_detached = members.is_detached(self.lane.id);
        if is_detached {
            self.feed().behind.notify_one();
        }
        Ok((taken, has_more || is_detached))
    }

    /// Commits the results of the next records. Returns false if there are none.
    async fn write(self: &Arc<Self>, outlet: &Outlet) -> Result<bool, Halt> {
        let (selections, has_more) = self.take()?;
        if selections.is_empty() {
            return Ok(false);
        }
        let _memory = outlet
            .reserve(selections.iter().map(Selection::share).sum())
            .await;
        let mut operator = (self.lane.plan.operator)(self.partition);
        let taken = self.copy(selections);
        let len = taken.records.len();
        let part_len = operator.begin_batch(&taken.records).max(1);
        for start in (0..len).step_by(part_len) {
            let end = len.min(start.saturating_add(part_len));
            let part = taken.part(start..end);
            let outcome = self.process(operator.as_mut(), &part).await?;
            let RunningLane { plan, lanes, .. } = &*self.lane;
            if !outcome.failures.is_empty() && !plan.reads_dead_letters {
                // In the outlet, a full topic would abort the transaction of other lanes too.
                dead_letters::check_room(&lanes.context, &plan.dead_letter_topic).await?;
            }
            if has_more || end < len {
                outlet.hurry.notify_one();
            }
            outlet.commit(self, part.records, outcome).await?;
            let unfinished = taken.records.offsets.get(end).copied().map(Offset);
            self.feed().members.lock().finish(self.lane.id, unfinished);
        }
        Ok(true)
    }

    /// Runs an operator that delivers the records itself.
    async fn deliver(&self) -> Result<Infallible, Halt> {
        let position = self
            .feed()
            .members
            .lock()
            .position(self.lane.id)
            .unwrap_or_default();
        let mut sink = Sink {
            operator: (self.lane.plan.operator)(self.partition),
            processed: position,
            stored: position,
            has_taken: false,
        };
        sink.operator.report_to(self.handle(None).report());
        let Err(halt) = self.feed_sink(&mut sink).await;
        sink.operator.close().await.map_err(Error::from)?;
        self.settle(&mut sink).await?;
        Err(halt)
    }

    async fn feed_sink(&self, sink: &mut Sink) -> Result<Infallible, Halt> {
        let context = &self.lane.lanes.context;
        let clock = &context.runtime.clock;
        let mut next_settle = Duration::ZERO;
        let mut is_settled = false;
        loop {
            let taken = self.copy(self.take()?.0);
            if let Some(last) = taken.records.offsets.last() {
                sink.has_taken = true;
                let outcome = loop {
                    match self.process(sink.operator.as_mut(), &taken).await {
                        Ok(outcome) => break outcome,
                        // The operator has no room, which can last for hours.
                        Err(error) => {
                            self.handle(None)
                                .retry(error, &mut self.lane.lanes.context.backoff())
                                .await?
                        }
                    }
                    self.settle(sink).await?;
                };
                self.write_dead_letters(None, &taken.records, outcome.failures)
                    .await?;
                sink.processed = Offset(last + 1);
                sink.has_taken = false;
            } else {
                let deadline = Deadline {
                    elapsed: (!is_settled).then_some(next_settle),
                    wall: None,
                };
                tokio::select! {
                    biased;
                    woken = idle(clock.as_ref(), deadline, self.sleep()) => woken.unwrap_or(Ok(()))?,
                    () = sink.operator.changed(), if is_settled => {}
                }
            }
            is_settled = clock.elapsed() >= next_settle;
            if is_settled {
                self.settle(sink).await?;
                next_settle = clock.elapsed() + context.config.commit_interval;
            }
        }
    }

    /// Writes the dead letters of a sink, and stores the offset before which it has finished.
    async fn settle(&self, sink: &mut Sink) -> Result<(), Halt> {
        let lanes = &self.lane.lanes;
        let (records, failures) = sink.operator.abandoned();
        self.write_dead_letters(None, &records, failures).await?;
        sink.operator.clear_abandoned(records.len());
        let finished = sink.operator.committable_offset(sink.processed);
        let deferred = sink.operator.deferred(finished);
        let holds_retries = sink.operator.holds_retries();
        self.progress.update(|task| {
            task.deferred = deferred;
            task.holds_retries = holds_retries;
        });
        if finished > sink.stored {
            let done = vec![self.done(finished)];
            lanes.shared.store.write(&lanes.context, done).await?;
            sink.stored = finished;
        }
        let mut members = self.feed().members.lock();
        let is_open = finished < sink.processed || sink.has_taken;
        // The position never moves back over records that the lane has not selected.
        let unfinished = members.position(self.lane.id).max(Some(finished));
        members.finish(self.lane.id, unfinished.filter(|_| is_open));
        drop(members);
        if !is_open {
            self.progress.recovered();
        }
        Ok(())
    }

    /// Applies the operator to the records that the filter could read, and fails the others.
    async fn process(&self, operator: &mut dyn Operator, taken: &Taken) -> Result<Outcome, Error> {
        let handle = self.handle(None);
        let kept = self.without_repeats(&handle, &taken.records).await?;
        let mut readable = Columns::default();
        let mut places = Vec::new();
        let mut unreadable = Vec::new();
        for (at, offset) in kept.offsets.iter().enumerate() {
            let place = taken.records.offsets.partition_point(|it| it < offset);
            let input = place as u32;
            if let Some(reason) = &taken.failures[place] {
                let message = reason.to_string();
                unreadable.push(Failure { input, message });
            } else {
                readable.push_from(&kept, at);
                places.push(input);
            }
        }
        let job = self.lane.job();
        let clock = &job.context.runtime.clock;
        let began = clock.elapsed();
        let mut outcome = operator.process(&readable).await?;
        job.instruments
            .batch_time
            .observe(clock.elapsed().saturating_sub(began));
        policy::check(readable.len(), 1, &outcome)?;
        let topic = self.lane.plan.output.as_deref().unwrap_or_default();
        for output in &mut outcome.outputs {
            if let Some(marked) = handle.carry_marks(&readable, output, topic) {
                *output = marked;
            }
            handle.mark_origins(&readable, output, topic, |_| &handle.input);
        }
        let outputs = outcome
            .outputs
            .iter_mut()
            .flat_map(|output| &mut output.inputs);
        for input in outputs.chain(
            outcome
                .failures
                .iter_mut()
                .map(|failure| &mut failure.input),
        ) {
            *input = places[*input as usize];
        }
        outcome.failures.extend(unreadable);
        Ok(outcome)
    }

    async fn without_repeats(&self, handle: &TaskHandle, all: &Columns) -> Result<Columns, Error> {
        let plan = &self.lane.plan;
        let start = plan.span.as_ref().map(|it| it.range(self.partition).start);
        let reading = Reading {
            outputs: plan.output.as_slice(),
            watch: self.watch,
            gaps_end: Offset(self.feed().gaps_end.load(Ordering::Relaxed)),
            skips_initial_from: start.filter(|_| plan.skips_initial_rows),
        };
        let mut records = all.clone();
        if !plan.reads_dead_letters {
            handle.skip_repeats(&mut records, reading).await?;
        }
        Ok(records)
    }

    fn copy(&self, selections: Vec<Selection>) -> Taken {
        let mut records = Columns::default();
        let mut failures = Vec::new();
        let is_cause = |name: &str| {
            self.lane.plan.reads_dead_letters
                && CAUSE_HEADERS.contains(&name)
                && !name.starts_with(ORIGIN_HEADERS)
        };
        for selection in selections {
            for (at, failure) in selection.picks {
                let headers = selection
                    .records
                    .headers
                    .get(at)
                    .filter(|(name, _)| !is_cause(name));
                push_with(&mut records, (&selection.records, at), headers);
                if self.lane.plan.reads_dead_letters
                    && let Some(time) = original_time(&selection.records, at)
                {
                    records.timestamps[failures.len()] = time;
                }
                failures.push(failure);
            }
        }
        Taken { records, failures }
    }
}

impl Taken {
    fn part(&self, range: std::ops::Range<usize>) -> Self {
        Self {
            records: crate::task::slice(&self.records, &range),
            failures: self.failures[range].to_vec(),
        }
    }
}

/// Copies a record with its offset and with other headers.
pub(crate) fn push_with<'a>(
    records: &mut Columns,
    (from, at): (&'a Columns, usize),
    headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)>,
) {
    records.push(
        from.timestamps[at],
        from.keys.get(at),
        from.values.get(at),
        headers,
    );
    records.offsets.pop();
    records.offsets.push(from.offsets[at]);
}
