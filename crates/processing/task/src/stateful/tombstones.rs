//! Decides whether compaction can have removed a tombstone that the reader of a table still needed.
//!
//! Compaction first removes the older records of a key, and the tombstone at least
//! `delete.retention.ms` later.

use millstream_types::{Offset, TimestampMs};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Lower limit for the interval at which an idle task stores its [`TombstoneWatch`].
const STORE_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Tracks for how long compaction can have worked on the unread records of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TombstoneWatch {
    /// The log was compacted up to here before the first read, so the reader saw no row that these
    /// tombstones delete.
    compacted_at_start: Offset,
    /// No other unread tombstone was compacted before this time.
    since_ms: i64,
    /// An earlier time with the end of the partition at that time, which the reader has not reached
    /// yet.
    target: Option<(i64, Offset)>,
}

impl TombstoneWatch {
    pub const fn new(now: TimestampMs, compacted_at_start: Offset) -> Self {
        Self {
            compacted_at_start,
            since_ms: now.0,
            target: None,
        }
    }

    /// Notes a read at `position` from a partition that ends at `end`.
    pub fn observe(&mut self, now: TimestampMs, position: Offset, end: Offset) {
        if position >= end {
            (self.since_ms, self.target) = (now.0, None);
            return;
        }
        if let Some((time, _)) = self.target.take_if(|(_, end)| position >= *end) {
            self.since_ms = time;
        }
        self.target = self.target.or(Some((now.0, end)));
    }

    /// Returns whether the records that are missing before `gaps_end` can include a needed
    /// tombstone.
    pub fn may_have_missed(&self, now: TimestampMs, gaps_end: Offset, retention: Duration) -> bool {
        gaps_end > self.compacted_at_start && between(self.since_ms, now.0) >= retention
    }

    /// Returns whether a restart from `stored` would overestimate the lag by much.
    pub fn has_outdated(&self, stored: &Self, retention: Duration) -> bool {
        between(stored.since_ms, self.since_ms) >= (retention / 8).max(STORE_INTERVAL_MIN)
    }
}

fn between(from_ms: i64, to_ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(to_ms.saturating_sub(from_ms)).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETENTION: Duration = Duration::from_millis(100);

    #[test]
    fn gaps_from_before_the_first_read_are_harmless() {
        let watch = TombstoneWatch::new(TimestampMs(0), Offset(50));
        assert!(!watch.may_have_missed(TimestampMs(500), Offset(50), RETENTION));
        assert!(!watch.may_have_missed(TimestampMs(99), Offset(51), RETENTION));
        assert!(watch.may_have_missed(TimestampMs(100), Offset(51), RETENTION));
    }

    #[test]
    fn a_reader_with_a_small_constant_lag_misses_nothing() {
        let mut watch = TombstoneWatch::new(TimestampMs(0), Offset::ZERO);
        for now in 1..1000 {
            watch.observe(TimestampMs(now), Offset(now), Offset(now + 20));
            assert!(
                !watch.may_have_missed(TimestampMs(now), Offset(now + 1), RETENTION),
                "{now}"
            );
        }
        watch.observe(TimestampMs(1100), Offset(1000), Offset(1120));
        assert!(watch.may_have_missed(TimestampMs(1100), Offset(1001), RETENTION));
    }
}
