//! Connects [`EventTime`] to a task: reports the events, and runs the effects.

use super::changelog::Checkpoint;
use super::event_time::{Effect, Event, EventTime, Now, Read, Settings};
use super::horizon::{WriterWait, read_ends};
use super::lookup::Lookup;
use super::mode::Mode;
use super::sorting::Sorting;
use super::task::StatefulTask;
use super::{StatefulPlan, TimeChange};
use crate::context::Context;
use crate::host::Upstream;
use crate::{Error, Frontier};
use millstream_types::TimestampMs;
use std::time::Duration;

/// The time of a task, with the I/O that is under way for it.
pub(super) struct Timekeeper {
    pub state: EventTime,
    /// Set while the open round waits for the writers.
    pub writers: Option<WriterWait>,
    pub lookup: Option<Lookup>,
    /// Frontiers that the writers have reported to the open round.
    upstream: Vec<Frontier>,
    /// Frontier of a function after its last call.
    pub frontier: Option<Frontier>,
    pub sorting: Sorting,
}

impl Timekeeper {
    pub fn new(context: &Context, plan: &StatefulPlan, checkpoint: Option<&Checkpoint>) -> Self {
        let settings = Settings {
            inputs: plan.inputs.clone(),
            idle_timeout: plan.idle_timeout,
            follows_clock: plan.follows_clock,
            has_timers: plan.has_timers(),
            has_test_clock: context.config.test_clock.is_some(),
        };
        let joined = checkpoint.and_then(|it| it.joined_origins.as_deref());
        Self {
            state: EventTime::new(settings, joined, now(context)),
            writers: None,
            lookup: None,
            upstream: Vec::new(),
            frontier: None,
            sorting: Sorting::new(context.runtime.memory.size()),
        }
    }
}

impl<M: Mode> StatefulTask<'_, M> {
    /// Reports an event of a kind that never has effects.
    pub(super) fn tell_time(&mut self, event: Event<'_>) {
        let effects = self.step_time(event);
        debug_assert!(effects.is_empty(), "{effects:?}");
    }

    /// Reports the reads since the last call, and follows the graph of the deployments.
    pub(super) async fn report_reads(&mut self) -> Result<(), Error> {
        let now = now(&self.job.context);
        for (index, cursor) in self.inputs.cursors.iter_mut().enumerate() {
            if let Some(at) = cursor.new_read_at.take() {
                let read = Read {
                    cursor: index,
                    at,
                    end: cursor.end,
                    has_records: cursor.has_new_records,
                };
                self.time.state.step(Event::Read(read), now);
            }
        }
        if let Some(graph) = self.look_up_origins(now.elapsed)? {
            let effects = self.step_time(Event::GraphChanged(&graph));
            self.run_effects(effects).await?;
        }
        for (index, cursor) in self.inputs.cursors.iter_mut().enumerate() {
            if let Some(records) = cursor.new_records() {
                self.time.state.step(Event::Records(index, records), now);
            }
            cursor.has_new_records = false;
        }
        let positions = |at: usize| self.inputs.cursors[at].position.offset;
        let effects = self.time.state.step(Event::ReadsDone(&positions), now);
        self.run_effects(effects).await
    }

    /// Ends the open round if its horizon is passed, and starts the next one if time could move.
    pub(super) async fn advance_round(&mut self) -> Result<(), Error> {
        if !self.time.state.has_time() {
            return Ok(());
        }
        self.report_progress().await?;
        if self.time.state.has_open_round() {
            return Ok(());
        }
        let next_timer = self.next_clock_timer().await;
        let effects = self.step_time(Event::Tick { next_timer });
        self.run_effects(effects).await?;
        if self.time.state.has_open_round() {
            self.report_progress().await?;
        }
        Ok(())
    }

    /// Returns the time until the task must run again for the sake of its time.
    pub(super) async fn time_to_deadline(&mut self) -> Option<Duration> {
        let next_timer = self.next_clock_timer().await;
        let now = now(&self.job.context);
        match self.time.state.step(Event::Rest { next_timer }, now)[..] {
            [Effect::WakeAt(at)] => Some(at.saturating_sub(now.elapsed)),
            _ => None,
        }
    }

    /// See [`EventTime::has_complete_results`].
    pub(super) fn has_complete_results(&self, emits_final: bool) -> bool {
        let positions = |at: usize| self.inputs.cursors[at].position.offset;
        let now = self.job.context.runtime.clock.now();
        let state = &self.time.state;
        state.has_complete_results(&positions, emits_final, now)
    }

    /// Shows the progress of the time after a commit.
    pub(super) fn report_time(&self, of_query: Option<Frontier>) {
        let clock = &self.job.context.runtime.clock;
        *self.runner.board.held.lock() = self.writer_waits().find_map(|it| it.held(clock));
        let frontiers = [of_query, self.time.frontier, self.time.sorting.frontier()];
        self.runner.board.update(|head| {
            head.frontiers = frontiers.into_iter().flatten().collect();
        });
        for (at, mut time) in self.time.state.committed_progress() {
            let uncounted = self.time.sorting.sorter.uncounted(at);
            time.offset = time.offset.min(uncounted.unwrap_or(time.offset));
            let progress = &self.inputs.cursors[at].handle.progress;
            progress.update(|task| task.time = Some(time));
        }
    }

    /// Returns the open waits for writers: that of new tables, and that of the round.
    pub(super) fn writer_waits(&self) -> impl Iterator<Item = &WriterWait> {
        let horizon = self.inputs.table_horizon.as_ref();
        let of_tables = horizon.and_then(|it| it.writers.as_ref());
        of_tables.into_iter().chain(&self.time.writers)
    }

    /// Reports all that can end the open round.
    async fn report_progress(&mut self) -> Result<(), Error> {
        match self.time.writers.as_mut().map(WriterWait::poll) {
            Some(Upstream::Waiting(held)) => {
                let is_stopped = held.is_some_and(|held| held.is_stopped);
                self.tell_time(Event::WritersPending { is_stopped });
            }
            Some(Upstream::Passed(watermarks, mut frontiers)) => {
                let steps = self.time.lookup.iter().flat_map(|it| &it.delaying);
                let reported = steps.filter_map(|step| frontiers.remove(step));
                self.time.upstream = reported.flatten().collect();
                self.time.writers = None;
                let effects = self.step_time(Event::WritersDone(&watermarks));
                self.run_effects(effects).await?;
            }
            None => {}
        }
        let now = now(&self.job.context);
        let state = &mut self.time.state;
        let mut effects = Vec::new();
        if state.has_open_round() {
            let fenced = self.job.context.topics.fenced_nodes();
            effects = state.step(Event::NodesFenced(fenced), now);
        }
        let positions = |at: usize| self.inputs.cursors[at].position.offset;
        effects.extend(state.step(Event::Processed(&positions), now));
        self.run_effects(effects).await
    }

    async fn run_effects(&mut self, effects: Vec<Effect>) -> Result<(), Error> {
        for effect in effects {
            match effect {
                Effect::SetOrigins(origins) => {
                    self.store
                        .call(|it| it.follow_time(TimeChange::Origins(origins)))
                        .await?
                }
                Effect::SetIdle(changed) => {
                    let call = self.store.call(|operator| {
                        for (id, is_idle) in changed {
                            operator.follow_time(TimeChange::Idle(id, is_idle));
                        }
                    });
                    call.await?;
                }
                Effect::NoteTimes => {
                    self.time.upstream.clear();
                    self.time.sorting.sorter.note();
                    self.store
                        .call(|it| it.follow_time(TimeChange::Note))
                        .await?;
                }
                Effect::AwaitWriters => {
                    self.time.writers = Some(self.runner.await_writers(self.plan.timed_topics()));
                }
                Effect::CancelWait => self.time.writers = None,
                Effect::ReadEnds { has_writers } => {
                    if has_writers {
                        self.add_partitions().await?;
                    }
                    let stopped = Box::pin(self.stopped_origins()).await?;
                    self.tell_time(Event::Stopped(&stopped));
                    let ends =
                        read_ends(&self.inputs.cursors, self.time.state.horizon_cursors()).await?;
                    self.tell_time(Event::Ends(&ends));
                }
                Effect::Pass(mut horizon) => {
                    horizon.frontiers = std::mem::take(&mut self.time.upstream);
                    self.time.sorting.pass(&mut horizon);
                    self.store
                        .call(|it| it.follow_time(TimeChange::Pass(horizon)))
                        .await?;
                }
                // Only `time_to_deadline` asks for it.
                Effect::WakeAt(_) => {}
            }
        }
        Ok(())
    }

    fn step_time(&mut self, event: Event<'_>) -> Vec<Effect> {
        self.time.state.step(event, now(&self.job.context))
    }

    /// Returns the next timer of a task whose rounds follow its timers.
    async fn next_clock_timer(&self) -> Option<TimestampMs> {
        if self.plan.has_event_time() {
            return None;
        }
        self.store.next_timer().await
    }
}

fn now(context: &Context) -> Now {
    Now {
        wall: context.runtime.clock.now(),
        elapsed: context.runtime.clock.elapsed(),
        idle: context.idle_time(),
    }
}
