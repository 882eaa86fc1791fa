//! Decides the time of the next commit for stateless tasks, stateful tasks and sources.
//!
//! Intervals count from the end of the last commit, so the first record after a pause does not wait.

use std::ops::Range;
use std::time::Duration;

/// Sizes for which a source commits after a third of the interval. With fewer bytes, the markers
/// and syncs of more commits would outweigh the records. More bytes come from a bulk load.
const EARLY_BYTES: Range<usize> = (8 << 10)..(1 << 20);

/// Work that waits for a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Load {
    /// There are no records, but a position or the time may have advanced.
    Idle,
    Records,
    /// A source has written records of this size.
    SourceBytes(usize),
    /// A stateful task is behind its input. A later commit saves writes of keys that change again.
    Backlog,
}

/// Intervals of a task, and the ends of its last commits on the process clock.
pub(crate) struct CommitSchedule {
    interval: Duration,
    /// Interval for [`Load::Idle`] and [`Load::Backlog`].
    slow_interval: Duration,
    last: Option<Duration>,
    last_with_records: Option<Duration>,
}

impl CommitSchedule {
    /// The first interval counts from `start`. Without one, the first commit is due at once.
    pub const fn new(interval: Duration, slow_interval: Duration, start: Option<Duration>) -> Self {
        Self {
            interval,
            slow_interval,
            last: start,
            last_with_records: start,
        }
    }

    /// Returns the time until `load` must be committed.
    pub fn due_in(&self, load: Load, now: Duration) -> Duration {
        let (since, interval) = match load {
            Load::Idle | Load::Backlog => (self.last, self.slow_interval),
            Load::SourceBytes(bytes) if EARLY_BYTES.contains(&bytes) => {
                (self.last_with_records, self.interval / 3)
            }
            Load::Records | Load::SourceBytes(_) => (self.last_with_records, self.interval),
        };
        interval.saturating_sub(since.map_or(interval, |since| now.saturating_sub(since)))
    }

    pub fn record_commit(&mut self, load: Load, now: Duration) {
        self.last = Some(now);
        if load != Load::Idle {
            self.last_with_records = self.last;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_load_selects_the_interval_since_the_last_commit() {
        for (load, interval_ms) in [
            (Load::Idle, 1000),
            (Load::Backlog, 1000),
            (Load::Records, 90),
            (Load::SourceBytes(8191), 90),
            (Load::SourceBytes(8192), 30),
            (Load::SourceBytes(1 << 20), 90),
        ] {
            let mut schedule = CommitSchedule::new(MS * 90, MS * 1000, None);
            assert_eq!(schedule.due_in(load, MS), Duration::ZERO, "{load:?}");
            schedule.record_commit(load, MS * 500);
            assert_eq!(
                [510, 2000].map(|now_ms| schedule.due_in(load, MS * now_ms)),
                [MS * (interval_ms - 10), Duration::ZERO],
                "{load:?}"
            );
        }
    }

    #[test]
    fn an_idle_commit_does_not_delay_the_next_record() {
        let mut schedule = CommitSchedule::new(MS * 100, MS * 1000, Some(MS * 5));
        assert_eq!(schedule.due_in(Load::Records, MS * 25), MS * 80);
        schedule.record_commit(Load::Idle, MS * 1005);
        assert_eq!(schedule.due_in(Load::Records, MS * 1006), Duration::ZERO);
    }
}
