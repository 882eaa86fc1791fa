//! Moves the time of a task, so that no record is late because it was still on its way.
//!
//! Beside its work, the task repeats a *round*:
//!
//! 1. It notes the clock, the highest event time of each origin, and the origins that are quiet.
//! 2. It opens a horizon, and processes its inputs up to there.
//! 3. The noted times now count, and an origin that has stayed quiet is idle. Later times must not
//!    count, because older records of their origins can still be upstream.
//!
//! Partitions without writers are in order, so their horizon only covers the quiet ones. A task whose
//! timers follow the node's clock needs a round only when one of them is due.

use super::activity::OriginSet;
use super::cursors::Cursor;
use super::horizon::{Horizon, OpenHorizon};
use super::task::StatefulTask;
use super::{InputPartition, InputTime};
use crate::Error;
use crate::status::TimeProgress;
use millstream_types::{Offset, TimestampMs};
use std::collections::BTreeMap;
use std::time::Duration;

/// Shortest time between the starts of two rounds.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Age of the last round at which a time that moves without records needs the next.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
/// Interval of the rounds of an idle task with writers. They find a writer that has failed.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Rounds {
    open: Option<Round>,
    passed: Option<Round>,
    /// Set if a round must start even though the inputs have not changed.
    pub is_requested: bool,
    /// Time until the start of a round that is due.
    pub postponed: Option<Duration>,
    /// Set until the operator has closed and committed all windows up to its time.
    pub needs_flush: bool,
    /// Set if the open round waits for a paused or failed writer.
    is_stopped: bool,
}

struct Round {
    note: Note,
    horizon: OpenHorizon,
    /// Time of its start on the process clock.
    started: Duration,
}

/// State of the inputs at the start of a round.
#[derive(Default, PartialEq)]
struct Note {
    /// Positions of the cursors with an event time, by their index.
    positions: BTreeMap<usize, Offset>,
    /// An origin is removed if it has a record before the round ends.
    quiet: OriginSet,
    /// [`Cursor::has_caught_up`] of all cursors, without and with final results.
    has_caught_up: [bool; 2],
}

impl Rounds {
    pub fn horizon(&self) -> Option<&OpenHorizon> {
        self.open.as_ref().map(|round| &round.horizon)
    }

    /// Returns the clock of the last horizon that was passed.
    pub fn clock(&self) -> TimestampMs {
        let passed = self.passed.as_ref();
        passed.map_or(TimestampMs(i64::MIN), |round| round.horizon.clock)
    }

    pub const fn is_pending(&self) -> bool {
        self.open.is_some() || self.postponed.is_some()
    }

    /// Returns whether the time has moved as far as it can without a user or further readable records.
    pub fn is_at_rest(&self) -> bool {
        self.is_stopped || self.horizon().is_none_or(|it| it.ends.is_some())
    }

    /// Notes a record. `is_first` is set if its origin has had none since the backlog.
    pub fn observe(&mut self, origin: InputPartition, is_first: bool) {
        if let Some(round) = &mut self.open
            && round.note.quiet.remove(&origin)
        {
            // The old time of this origin now holds the final results.
            round.note.has_caught_up[1] &= !is_first;
        }
    }
}

impl StatefulTask<'_> {
    /// Ends the open round if its horizon is passed, and starts the next one if time could move.
    pub(super) async fn advance_round(&mut self) -> Result<(), Error> {
        if !self.plan.has_time() {
            return Ok(());
        }
        self.end_round().await?;
        if self.rounds.open.is_none() {
            self.start_round().await?;
            self.end_round().await?;
        }
        let now = self.job.context.runtime.clock.now();
        let held = self.rounds.horizon().and_then(|it| it.held(now));
        self.rounds.is_stopped = held.is_some_and(|held| held.is_stopped);
        Ok(())
    }

    /// Returns whether the results contain all records that existed at the start, and the windows
    /// that these close. Unless final results depend on it, a round that is held does not count.
    pub(super) fn has_caught_up(&self, emits_final: bool) -> bool {
        let now = self.job.context.runtime.clock.now();
        let rounds = &self.rounds;
        let is_held = rounds.is_stopped || rounds.horizon().is_some_and(|it| it.is_slow(now));
        if !self.plan.has_event_time() || is_held && !emits_final {
            return self.cursors.iter().all(|it| it.has_caught_up(emits_final));
        }
        let passed = rounds.passed.as_ref();
        passed.is_some_and(|round| round.note.has_caught_up[usize::from(emits_final)])
    }

    /// Shows the progress of the time after a commit.
    pub(super) fn report_time(&self) {
        let now = self.job.context.runtime.clock.now();
        let mut open = self.table_horizon.iter().chain(self.rounds.horizon());
        let held = open.find_map(|horizon| horizon.held(now));
        self.runner.board.update(|head| head.held = held);
        let passed = self.rounds.passed.as_ref();
        let Some(Round { note, horizon, .. }) = passed.filter(|_| !self.rounds.needs_flush) else {
            return;
        };
        for (at, offset) in &note.positions {
            let handle = &self.cursors[*at].handle;
            let topic = &handle.input.topic;
            let mut inputs = self.plan.inputs.iter();
            let follows = inputs.any(|it| it.time == InputTime::Writer && it.topic == *topic);
            let time = TimeProgress {
                offset: *offset,
                watermark_ms: follows.then(|| *horizon.watermarks.get(topic).unwrap_or(&i64::MIN)),
            };
            handle.progress.update(|task| task.time = Some(time));
        }
    }

    async fn start_round(&mut self) -> Result<(), Error> {
        self.rounds.postponed = None;
        let has_event_time = self.plan.has_event_time();
        let started = self.job.context.runtime.clock.elapsed();
        let last = self.rounds.passed.as_ref();
        let age = last.map_or(Duration::MAX, |it| started.saturating_sub(it.started));
        let note = if has_event_time {
            Some(self.note()).filter(|note| self.could_move(note, age))
        } else {
            self.has_due_timer().await.then(Note::default)
        };
        let Some(note) = note else {
            return Ok(());
        };
        if self.is_needed(&note) {
            if age < INTERVAL_MIN && self.job.context.config.test_clock.is_none() {
                self.rounds.postponed = Some(INTERVAL_MIN.saturating_sub(age));
                return Ok(());
            } else if has_event_time {
                self.store.call(|operator| operator.note_times()).await?;
            }
        }
        self.activity.is_asleep = self.activity.except(&note.quiet).is_empty();
        let has_writers = self.activity.origins.has_writers;
        let horizon = self.open_horizon(has_writers.then(|| self.plan.timed_topics()));
        self.rounds.is_requested = false;
        self.rounds.open = Some(Round {
            note,
            horizon,
            started,
        });
        Ok(())
    }

    async fn end_round(&mut self) -> Result<(), Error> {
        let Some(mut round) = self.rounds.open.take() else {
            return Ok(());
        };
        let has_writers = self.activity.origins.has_writers;
        if has_writers && round.horizon.ends.is_none() {
            self.add_partitions().await?;
        }
        let inputs = &self.plan.inputs;
        let is_wanted = |cursor: &Cursor| match inputs[cursor.id.input].time {
            InputTime::None => false,
            InputTime::Event => has_writers || round.note.quiet.contains(&cursor.id),
            InputTime::Clock | InputTime::Writer => true,
        };
        round.horizon.find_ends(&self.cursors, is_wanted).await?;
        let context = &self.job.context;
        if self
            .activity
            .observe_nodes(context.topics.fenced_nodes(), context.idle_time())
        {
            // The lost node can be the cause of this round's quiet origins.
            self.rounds.is_requested = true;
            self.rounds.postponed = Some(Duration::ZERO);
            return Ok(());
        }
        if !round.horizon.is_passed(&self.cursors) {
            self.rounds.open = Some(round);
            return Ok(());
        }
        if self.plan.has_event_time() {
            if self.is_needed(&round.note) {
                let horizon = self.passed_horizon(&round);
                self.store.call(move |it| it.pass_horizon(&horizon)).await?;
            }
            self.activity.pass(&round.note.quiet);
            self.rounds.needs_flush = true;
        }
        self.rounds.passed = Some(round);
        Ok(())
    }

    /// Returns false if the operator already counts all event times of a round.
    fn is_needed(&self, note: &Note) -> bool {
        self.activity.origins.has_writers || !note.quiet.is_empty()
    }

    fn note(&self) -> Note {
        let now = self.job.context.idle_time();
        let stalled = self.activity.stalled(now, self.plan.idle_timeout);
        let mut quiet = &self.activity.quiet(now, self.plan.idle_timeout) - &stalled;
        let mut positions = BTreeMap::new();
        for (at, cursor) in self.cursors.iter().enumerate() {
            if self.plan.inputs[cursor.id.input].time.is_event_time() {
                positions.insert(at, cursor.position.offset);
            }
            if cursor.is_behind() && !self.activity.origins.has_writers {
                quiet.remove(&cursor.id);
            }
        }
        let has_caught_up = |is_final| self.cursors.iter().all(|it| it.has_caught_up(is_final));
        let is_final = stalled.is_empty()
            && has_caught_up(true)
            && self.activity.has_caught_up(&quiet, &self.cursors);
        Note {
            positions,
            quiet,
            has_caught_up: [has_caught_up(false), is_final],
        }
    }

    fn could_move(&self, note: &Note, age: Duration) -> bool {
        let follows = self.plan.reads(InputTime::Writer)
            || self.plan.follows_clock && self.activity.is_asleep;
        self.rounds.is_requested
            || (self.rounds.passed.as_ref()).is_none_or(|last| last.note != *note)
            || follows && age >= FOLLOW_INTERVAL
            || self.activity.origins.has_writers && age >= IDLE_INTERVAL
    }

    async fn has_due_timer(&mut self) -> bool {
        let now = self.job.context.runtime.clock.now();
        // A horizon from before the clock was set back says nothing about the present.
        self.rounds.passed.take_if(|it| it.horizon.clock > now);
        let next = self.store.next_timer().await;
        next.is_some_and(|due| self.rounds.clock() < due && due <= now)
    }

    fn passed_horizon(&self, round: &Round) -> Horizon {
        let inputs = self.plan.inputs.iter().enumerate();
        let following = inputs.filter(|(_, input)| input.time == InputTime::Writer);
        let watermarks = following
            .filter_map(|(at, input)| Some((at, *round.horizon.watermarks.get(&input.topic)?)));
        Horizon {
            clock: round.horizon.clock,
            active: self.activity.except(&round.note.quiet),
            watermarks: watermarks.collect(),
        }
    }
}
