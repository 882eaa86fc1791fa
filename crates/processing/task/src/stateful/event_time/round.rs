//! The phases of a round, and the reasons to start one.

use super::{Effect, Event, EventTime, Now, OriginSet};
use crate::{Horizon, InputTime, Origin};
use millstream_types::{Offset, TimestampMs};
use std::collections::BTreeMap;
use std::time::Duration;

/// Shortest time between the starts of two rounds.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Age of the last round at which a time that moves without records needs the next.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// Interval of the rounds of an idle task with writers. They find a writer that has failed.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);

/// Longest idle timeout for which a run of `reprocess` waits, because new records wait with it.
const IDLE_WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) enum Phase {
    /// No round is open. If one is due, it is `postponed` to this time of the process clock.
    Idle {
        postponed: Option<Duration>,
    },
    /// `is_stopped` is set if the round waits for a paused or failed writer.
    AwaitingWriters {
        round: Round,
        is_stopped: bool,
    },
    AwaitingEnds {
        round: Round,
    },
    /// The task processes its records up to `ends`, the horizon by the index of the cursor.
    Draining {
        round: Round,
        ends: BTreeMap<usize, Offset>,
    },
}

pub(super) struct Round {
    pub note: Note,
    /// Time of its start on the wall clock.
    pub clock: TimestampMs,
    /// Time of its start on the process clock.
    pub started: Duration,
    /// Committed watermarks of the writers, by topic.
    pub watermarks: BTreeMap<String, i64>,
    /// Set if an origin that a run of `reprocess` has stopped is yet to become idle.
    pub awaits_idle: bool,
    /// Set if such a run has stopped all origins, and no later round can move the time further.
    pub is_last: bool,
}

/// State of the inputs at the start of a round.
#[derive(Default, PartialEq)]
pub(super) struct Note {
    /// Index and position of each cursor with an event time.
    pub positions: Vec<(usize, Offset)>,
    /// An origin is removed if it has a record before the round ends.
    pub quiet: OriginSet,
    /// Set if the records that existed at the first reads are processed.
    pub has_passed_backlog: bool,
    /// Set if no origin holds the windows of these records open either.
    pub closes_backlog: bool,
}

impl Phase {
    pub const fn round(&self) -> Option<&Round> {
        match self {
            Self::Idle { .. } => None,
            Self::AwaitingWriters { round, .. }
            | Self::AwaitingEnds { round }
            | Self::Draining { round, .. } => Some(round),
        }
    }

    /// Notes a record. `is_first` is set if its origin has had none since the backlog.
    pub fn observe(&mut self, origin: Origin, is_first: bool) {
        if let Self::AwaitingWriters { round, .. }
        | Self::AwaitingEnds { round }
        | Self::Draining { round, .. } = self
            && round.note.quiet.remove(&origin)
        {
            // The old time of this origin now holds the final results.
            round.note.closes_backlog &= !is_first;
        }
    }
}

impl EventTime {
    /// Moves to the next phase. It gets `NodesFenced` only if their number has risen.
    pub(super) fn step_round(&mut self, event: Event<'_>, now: Now, effects: &mut Vec<Effect>) {
        let phase = std::mem::replace(&mut self.phase, Phase::Idle { postponed: None });
        self.phase = match (phase, event) {
            // To `AwaitingWriters`, or without writers to `AwaitingEnds`. Stays `Idle` if no round
            // is due, or if the last one is too recent.
            (Phase::Idle { .. }, Event::Tick { next_timer }) => {
                self.start(next_timer, now, effects)
            }
            // Stays `AwaitingWriters`.
            (Phase::AwaitingWriters { round, .. }, Event::WritersPending { is_stopped }) => {
                Phase::AwaitingWriters { round, is_stopped }
            }
            // To `AwaitingEnds`.
            (Phase::AwaitingWriters { mut round, .. }, Event::WritersDone(watermarks)) => {
                round.watermarks.clone_from(watermarks);
                let has_writers = self.activity.origins.has_writers;
                effects.push(Effect::ReadEnds { has_writers });
                Phase::AwaitingEnds { round }
            }
            // To `Draining`.
            (Phase::AwaitingEnds { round }, Event::Ends(ends)) => Phase::Draining {
                round,
                ends: ends.clone(),
            },
            // To `Idle`, once all cursors are at the horizon.
            (Phase::Draining { round, ends }, Event::Processed(_))
                if self.partitions.have_reached(&ends) =>
            {
                self.pass(round, effects);
                Phase::Idle { postponed: None }
            }
            // From any phase to `Idle`: the lost node can be the cause of the round's quiet origins.
            (phase, Event::NodesFenced(_)) => {
                if matches!(phase, Phase::AwaitingWriters { .. }) {
                    effects.push(Effect::CancelWait);
                }
                self.is_requested = true;
                Phase::Idle {
                    postponed: Some(now.elapsed),
                }
            }
            // Any other event leaves the phase as it is.
            (phase, _) => phase,
        };
    }

    /// Keeps the origins with withheld records active, from the open round on.
    pub(super) fn note_stopped(&mut self, stopped: &BTreeMap<Origin, bool>) {
        let Phase::AwaitingEnds { round } = &mut self.phase else {
            return;
        };
        let withheld = &mut self.activity.withheld;
        *withheld = stopped.iter().filter(|it| *it.1).map(|it| *it.0).collect();
        round.note.quiet.retain(|origin| !withheld.contains(origin));
        let mut open = self.activity.except(&round.note.quiet);
        open.retain(|origin| !self.activity.withheld.contains(origin));
        round.awaits_idle = self.settings.idle_timeout <= IDLE_WAIT_MAX
            && open.iter().any(|origin| stopped.contains_key(origin));
        round.is_last = open.is_empty() && !stopped.is_empty();
    }

    /// Returns the note of the next round, if time could move with one.
    pub(super) fn due_note(&self, next_timer: Option<TimestampMs>, now: Now) -> Option<Note> {
        if !self.settings.has_event_time() {
            let is_due = |due| self.passed_clock() < due && due <= now.wall;
            return next_timer.is_some_and(is_due).then(Note::default);
        }
        let note = self.note(now.idle);
        let could_move = self.is_requested
            || self.passed.as_ref().is_none_or(|last| last.note != note)
            || self.repeat_at().is_some_and(|at| at <= now.elapsed);
        could_move.then_some(note)
    }

    /// Returns the time at which a round is due although the inputs have not changed.
    pub(super) fn repeat_at(&self) -> Option<Duration> {
        let started = self.passed.as_ref()?.started;
        let mut inputs = self.settings.inputs.iter();
        if inputs.any(|input| input.time == InputTime::Writer)
            || self.activity.origins.is_delayed
            || self.settings.follows_clock && self.activity.is_asleep
        {
            return Some(started + FOLLOW_INTERVAL);
        }
        let has_writers = self.activity.origins.has_writers;
        has_writers.then(|| started + IDLE_INTERVAL)
    }

    /// Returns the earliest start of a round with this note.
    pub(super) fn earliest_start(&self, note: &Note) -> Duration {
        match &self.passed {
            Some(last) if self.needs_operator(note) && !self.settings.has_test_clock => {
                last.started + INTERVAL_MIN
            }
            _ => Duration::ZERO,
        }
    }

    fn start(
        &mut self,
        next_timer: Option<TimestampMs>,
        now: Now,
        effects: &mut Vec<Effect>,
    ) -> Phase {
        let has_event_time = self.settings.has_event_time();
        if !has_event_time {
            // A horizon from before the clock was set back says nothing about the present.
            self.passed.take_if(|last| last.clock > now.wall);
        }
        let Some(note) = self.due_note(next_timer, now) else {
            return Phase::Idle { postponed: None };
        };
        let earliest = self.earliest_start(&note);
        if now.elapsed < earliest {
            return Phase::Idle {
                postponed: Some(earliest),
            };
        }
        if has_event_time && self.needs_operator(&note) {
            effects.push(Effect::NoteTimes);
        }
        self.activity.is_asleep = self.activity.except(&note.quiet).is_empty();
        self.is_requested = false;
        let round = Round {
            note,
            clock: now.wall,
            started: now.elapsed,
            watermarks: BTreeMap::new(),
            awaits_idle: false,
            is_last: false,
        };
        let has_writers = self.activity.origins.has_writers;
        if !has_writers {
            effects.push(Effect::ReadEnds { has_writers });
            return Phase::AwaitingEnds { round };
        }
        effects.push(Effect::AwaitWriters);
        Phase::AwaitingWriters {
            round,
            is_stopped: false,
        }
    }

    fn pass(&mut self, round: Round, effects: &mut Vec<Effect>) {
        if self.settings.has_event_time() {
            if self.needs_operator(&round.note) {
                effects.push(Effect::Pass(self.horizon(&round)));
            }
            self.activity.pass(&round.note.quiet);
            self.needs_flush = true;
        }
        self.passed = Some(round);
    }

    /// Returns false if the operator already counts all event times of a round.
    fn needs_operator(&self, note: &Note) -> bool {
        self.activity.origins.has_writers || !note.quiet.is_empty()
    }

    fn note(&self, now: Duration) -> Note {
        let timeout = self.settings.idle_timeout;
        let stalled = self.activity.stalled(now, timeout);
        let mut quiet = &self.activity.quiet(now, timeout) - &stalled;
        let mut positions = Vec::new();
        let all = &self.partitions.all;
        for (at, partition) in all.iter().enumerate() {
            if partition.time.is_event_time() {
                positions.push((at, partition.position));
            }
            if partition.is_behind() && !self.activity.origins.has_writers {
                quiet.remove(&partition.id.into());
            }
        }
        let position = |at: usize| all[at].position;
        let closes_backlog = stalled.is_empty()
            && self.partitions.have_passed_backlog(&position, true)
            && self.activity.all_have_new_records(&quiet, &position);
        Note {
            positions,
            quiet,
            has_passed_backlog: self.partitions.have_passed_backlog(&position, false),
            closes_backlog,
        }
    }

    fn horizon(&self, round: &Round) -> Horizon {
        let inputs = self.settings.inputs.iter().enumerate();
        let following = inputs.filter(|(_, input)| input.time == InputTime::Writer);
        let watermarks =
            following.filter_map(|(at, input)| Some((at, *round.watermarks.get(&input.topic)?)));
        Horizon {
            clock: round.clock,
            active: self.activity.except(&round.note.quiet),
            watermarks: watermarks.collect(),
            frontiers: Vec::new(),
        }
    }
}
