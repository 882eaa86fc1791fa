//! The next time at which the time of a task can change without an event.

use super::round::{Phase, Round};
use super::{EventTime, Now};
use crate::stateful::horizon::SLOW_MS;
use millstream_types::TimestampMs;
use std::time::Duration;

impl EventTime {
    /// Returns that time on the process clock. Each comparison with [`Now`] in this module's
    /// siblings needs its counterpart here, or a task without input sleeps through it.
    pub(super) fn deadline(&self, next_timer: Option<TimestampMs>, now: Now) -> Option<Duration> {
        if self.settings.has_time() && !self.activity.has_graph {
            return Some(now.elapsed);
        }
        let of_partitions = self.partitions.next_change().map(|at| now.of_idle(at));
        let of_rounds = match self.phase.round() {
            Some(round) => slow_at(round, now),
            None => self.next_start(next_timer, now),
        };
        let postponed = match self.phase {
            Phase::Idle { postponed } => postponed.map(|at| at.max(now.elapsed)),
            _ => None,
        };
        [of_partitions, of_rounds, postponed]
            .into_iter()
            .flatten()
            .min()
    }

    fn next_start(&self, next_timer: Option<TimestampMs>, now: Now) -> Option<Duration> {
        let due = self.due_note(next_timer, now);
        let due = due.map(|note| self.earliest_start(&note).max(now.elapsed));
        if !self.settings.has_event_time() {
            let later = next_timer.filter(|at| *at > now.wall);
            return due.or(later.map(|at| now.of_wall(at)));
        }
        let timeout = self.settings.idle_timeout;
        let of_origins = self.activity.next_change(now.idle, timeout);
        let of_origins = of_origins.map(|at| now.of_idle(at));
        let repeat = self.repeat_at().filter(|at| *at > now.elapsed);
        due.into_iter().chain(of_origins).chain(repeat).min()
    }
}

/// A slow round shows in the status, and no longer delays [`EventTime::has_complete_results`].
fn slow_at(round: &Round, now: Now) -> Option<Duration> {
    let at = TimestampMs(round.clock.0.saturating_add(SLOW_MS));
    (at > now.wall).then(|| now.of_wall(at))
}

impl Now {
    /// Converts a time of idleness to the process clock. A past time becomes the present.
    fn of_idle(self, at: Duration) -> Duration {
        self.elapsed.saturating_add(at.saturating_sub(self.idle))
    }

    /// Converts a future time of the wall clock to the process clock.
    fn of_wall(self, at: TimestampMs) -> Duration {
        let left = Duration::from_millis(at.0.abs_diff(self.wall.0));
        self.elapsed.saturating_add(left)
    }
}
