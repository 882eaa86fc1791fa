//! The questions that a task asks about its time. None of them changes it.

use super::round::Phase;
use super::{EventTime, Positions};
use crate::stateful::horizon::is_slow;
use crate::status::TimeProgress;
use crate::{InputTime, Origin, Origins};
use millstream_types::{Offset, TimestampMs};

impl EventTime {
    /// Returns the value that the operator has.
    pub const fn origins(&self) -> &Origins {
        &self.activity.origins
    }

    /// Returns the origins that the graph does not show, or `None` before the first horizon.
    pub fn joined_origins(&self) -> Option<Vec<Origin>> {
        self.activity.joined()
    }

    pub const fn has_had_horizon(&self) -> bool {
        self.activity.accepts_joins
    }

    pub fn has_time(&self) -> bool {
        self.settings.has_time()
    }

    /// Returns false if the task must look up its origins although nothing has changed.
    pub const fn has_graph(&self) -> bool {
        self.activity.has_graph
    }

    pub const fn needs_flush(&self) -> bool {
        self.needs_flush
    }

    pub const fn has_open_round(&self) -> bool {
        self.phase.round().is_some()
    }

    pub const fn has_postponed_round(&self) -> bool {
        matches!(self.phase, Phase::Idle { postponed: Some(_) })
    }

    /// Returns whether the time has moved as far as it can without a user or further readable records.
    pub const fn is_at_rest(&self) -> bool {
        match self.phase {
            Phase::Idle { .. } | Phase::Draining { .. } => true,
            Phase::AwaitingWriters { is_stopped, .. } => is_stopped,
            Phase::AwaitingEnds { .. } => false,
        }
    }

    /// Returns the indexes of the cursors whose ends are the horizon of the open round.
    pub fn horizon_cursors(&self) -> Vec<usize> {
        let Some(round) = self.phase.round() else {
            return Vec::new();
        };
        let has_writers = self.activity.origins.has_writers;
        let all = self.partitions.all.iter().enumerate();
        let wanted = all.filter(|(_, one)| match one.time {
            InputTime::None => false,
            InputTime::Event => has_writers || round.note.quiet.contains(&one.id.into()),
            InputTime::Clock | InputTime::Writer => true,
        });
        wanted.map(|(at, _)| at).collect()
    }

    /// Returns the clock of the last horizon that was passed.
    pub fn passed_clock(&self) -> TimestampMs {
        let passed = self.passed.as_ref();
        passed.map_or(TimestampMs(i64::MIN), |round| round.clock)
    }

    /// Returns the time on the node's clock that the operator has reached. Only a horizon takes it
    /// to the next timer, because a record that cancels the timer can still be on its way.
    pub fn reached_clock(&self, next_timer: Option<TimestampMs>) -> TimestampMs {
        let limit = TimestampMs(next_timer.map_or(i64::MAX, |due| due.0.saturating_sub(1)));
        self.read_at.min(limit).max(self.passed_clock())
    }

    /// Returns the timestamp from which records must not make timers due, because a writer or an
    /// open transaction can have earlier ones.
    pub fn hidden_from(&self, positions: Positions<'_>, holds_records: bool) -> i64 {
        if let Some(round) = self.phase.round()
            && holds_records
            && self.activity.origins.has_writers
        {
            return round.clock.0;
        }
        let Phase::Draining { ends, .. } = &self.phase else {
            return i64::MAX;
        };
        let mut short = ends.iter().filter(|(at, end)| positions(**at) < **end);
        if short.all(|(at, _)| positions(*at) < self.partitions.all[*at].end) {
            i64::MAX
        } else {
            i64::MIN
        }
    }

    /// Returns whether the results contain all records that existed at the start, and the windows
    /// that these close. Unless final results depend on it, a round that is held does not count.
    pub fn has_complete_results(
        &self,
        positions: Positions<'_>,
        emits_final: bool,
        now: TimestampMs,
    ) -> bool {
        let is_held = matches!(self.phase, Phase::AwaitingWriters { is_stopped, .. } if is_stopped)
            || self.phase.round().is_some_and(|it| is_slow(it.clock, now));
        if !self.settings.has_event_time() || is_held && !emits_final {
            return self.partitions.have_passed_backlog(positions, emits_final);
        }
        match &self.passed {
            Some(round) if emits_final && !round.is_last => round.note.closes_backlog,
            Some(round) => round.note.has_passed_backlog,
            None => false,
        }
    }

    /// Returns how far the committed watermark accounts for each cursor with an event time.
    pub fn committed_progress(&self) -> Vec<(usize, TimeProgress)> {
        let Some(round) = self.passed.as_ref().filter(|_| !self.needs_flush) else {
            return Vec::new();
        };
        let inputs = &self.settings.inputs;
        let each = round.note.positions.iter().map(|&(at, offset)| {
            let topic = &inputs[self.partitions.all[at].id.input].topic;
            let mut readers = inputs.iter().filter(|it| it.topic == *topic);
            let follows = readers.any(|it| it.time == InputTime::Writer);
            let watermark_ms = follows.then(|| *round.watermarks.get(topic).unwrap_or(&i64::MIN));
            let progress = TimeProgress {
                offset: if round.awaits_idle {
                    Offset::ZERO
                } else {
                    offset
                },
                watermark_ms,
            };
            (at, progress)
        });
        each.collect()
    }
}
