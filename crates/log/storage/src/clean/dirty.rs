//! Decides which part of a log can be compacted, and whether compaction is due. These are Kafka's
//! rules.

use millstream_types::{Offset, TimestampMs, TopicConfig};

/// Properties of a segment that the decision depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SegmentSummary {
    pub base: Offset,
    pub size: u64,
    /// Largest timestamp in the segment, or -1 if there is none.
    pub largest_timestamp: i64,
    /// Largest timestamp of the first batch, or -1 if there is none.
    pub first_timestamp: i64,
}

/// Properties of a log that the decision depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogSummary<'a> {
    /// Segments in offset order. The last one is active.
    pub segments: &'a [SegmentSummary],
    pub log_start: Offset,
    pub log_end: Offset,
    pub last_stable: Offset,
    /// End offset of the last compaction.
    pub cleaned_to: Option<Offset>,
}

/// Part of a log that can be compacted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Dirty {
    /// Records at or above this offset may have older records with the same key.
    pub first_dirty: Offset,
    /// Base offset of the first segment that cannot be compacted yet.
    pub until: Offset,
    /// Size of the segments below `first_dirty`.
    pub clean_bytes: u64,
    /// Size of the segments from `first_dirty` to `until`.
    pub cleanable_bytes: u64,
    /// Time by which the oldest dirty record exceeds `max.compaction.lag.ms`, or 0.
    pub overdue_ms: i64,
    /// Keeps tombstones and transaction markers beyond their delete horizon. The caller sets it
    /// while a replica may lack them.
    pub keeps_expired: bool,
    /// Keeps only tombstones beyond their horizon. The caller sets it if they can delete records
    /// that this compaction does not remove.
    pub keeps_tombstones: bool,
    /// Time for which tombstones and the markers of aborts stay after this compaction.
    pub tombstone_ms: i64,
    /// The same for the markers of commits without records.
    pub commit_marker_ms: i64,
}

impl Dirty {
    /// Returns the dirty share of the part that can be compacted.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "a ratio")]
    pub fn ratio(&self) -> f64 {
        let total = self.clean_bytes + self.cleanable_bytes;
        if total == 0 {
            0.0
        } else {
            self.cleanable_bytes as f64 / total as f64
        }
    }

    /// Returns whether compaction is due.
    #[must_use]
    pub fn is_due(&self, min_ratio: f64) -> bool {
        self.cleanable_bytes > 0 && (self.overdue_ms > 0 || self.ratio() > min_ratio)
    }
}

/// Computes the part of the log that can be compacted now.
pub(crate) fn assess(log: &LogSummary<'_>, config: &TopicConfig, now: TimestampMs) -> Dirty {
    let first_dirty = match log.cleaned_to {
        // A log that was truncated or reset since the last compaction is dirty from its start.
        Some(at) if at >= log.log_start && at <= log.log_end => at,
        _ => log.log_start,
    };
    let active = log
        .segments
        .last()
        .map_or(log.log_end, |segment| segment.base);
    let closed = &log.segments[..log.segments.len().saturating_sub(1)];
    let dirty = &closed[floor(closed, first_dirty)..];
    // Only a wrong clock can have written a later timestamp, which must not stop compaction.
    let latest = now
        .0
        .saturating_add(config.message_timestamp_after_max_ms.max(3_600_000));
    let lags = |segment: &&SegmentSummary| {
        segment.largest_timestamp > now.0 - config.min_compaction_lag_ms
            && segment.largest_timestamp <= latest
    };
    let too_young = if config.min_compaction_lag_ms > 0 {
        dirty.iter().find(lags)
    } else {
        None
    };
    let bound = log
        .last_stable
        .min(active)
        .min(too_young.map_or(active, |segment| segment.base))
        .max(first_dirty);
    // Only whole segments are compacted, so the segment that contains the bound stays.
    let until = if bound >= active {
        active
    } else {
        closed
            .get(floor(closed, bound))
            .map_or(active, |last| last.base)
    };
    let first_kept = closed.partition_point(|segment| segment.base < until);
    let clean_to = closed.partition_point(|segment| segment.base < first_dirty);
    let dirty_from = floor(closed, first_dirty.min(until)).min(first_kept);
    let bytes = |segments: &[SegmentSummary]| segments.iter().map(|segment| segment.size).sum();
    Dirty {
        first_dirty,
        until,
        clean_bytes: bytes(&closed[..clean_to]),
        cleanable_bytes: if first_dirty >= until {
            0
        } else {
            bytes(&closed[dirty_from..first_kept])
        },
        overdue_ms: overdue(dirty, config.max_compaction_lag_ms, now),
        keeps_expired: false,
        keeps_tombstones: false,
        tombstone_ms: config.delete_retention_ms,
        commit_marker_ms: config.delete_retention_ms,
    }
}

/// Returns the index of the segment that contains `offset`.
fn floor(segments: &[SegmentSummary], offset: Offset) -> usize {
    segments
        .partition_point(|segment| segment.base <= offset)
        .saturating_sub(1)
}

fn overdue(dirty: &[SegmentSummary], max_lag_ms: i64, now: TimestampMs) -> i64 {
    let earliest = dirty
        .iter()
        .map(|segment| match segment.first_timestamp {
            // The segment begins with a placeholder.
            -1 => segment.largest_timestamp,
            first => first,
        })
        .filter(|first| *first > 0)
        .min();
    earliest.map_or(0, |earliest| {
        now.0
            .saturating_sub(max_lag_ms)
            .saturating_sub(earliest)
            .max(0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates segments of 100 offsets and 100 bytes, one second apart. The last one is active.
    fn segments(count: i64) -> Vec<SegmentSummary> {
        let one = |index: i64| SegmentSummary {
            base: Offset(index * 100),
            size: 100,
            largest_timestamp: 1000 * (index + 1),
            first_timestamp: 1000 * index + 1,
        };
        (0..count).map(one).collect()
    }

    struct Case {
        what: &'static str,
        cleaned_to: Option<i64>,
        last_stable: i64,
        lags: (i64, i64),
        now: i64,
        /// first dirty, until, clean bytes, cleanable bytes, overdue
        expected: (i64, i64, u64, u64, i64),
    }

    const NEVER: (i64, i64) = (0, i64::MAX);

    const CASES: [Case; 12] = [
        Case {
            what: "new",
            cleaned_to: None,
            last_stable: 480,
            lags: NEVER,
            now: 9000,
            expected: (0, 400, 0, 400, 0),
        },
        Case {
            what: "half clean",
            cleaned_to: Some(200),
            last_stable: 480,
            lags: NEVER,
            now: 9000,
            expected: (200, 400, 200, 200, 0),
        },
        Case {
            what: "all clean",
            cleaned_to: Some(400),
            last_stable: 480,
            lags: NEVER,
            now: 9000,
            expected: (400, 400, 400, 0, 0),
        },
        Case {
            what: "past the end",
            cleaned_to: Some(481),
            last_stable: 480,
            lags: NEVER,
            now: 9000,
            expected: (0, 400, 0, 400, 0),
        },
        Case {
            what: "an open transaction",
            cleaned_to: None,
            last_stable: 250,
            lags: NEVER,
            now: 9000,
            expected: (0, 200, 0, 200, 0),
        },
        Case {
            what: "one from the start",
            cleaned_to: None,
            last_stable: 0,
            lags: NEVER,
            now: 9000,
            expected: (0, 0, 0, 0, 0),
        },
        Case {
            what: "one below the clean part",
            cleaned_to: Some(300),
            last_stable: 250,
            lags: NEVER,
            now: 9000,
            expected: (300, 300, 300, 0, 0),
        },
        Case {
            what: "stable to a segment's end",
            cleaned_to: None,
            last_stable: 300,
            lags: NEVER,
            now: 9000,
            expected: (0, 300, 0, 300, 0),
        },
        Case {
            what: "too young",
            cleaned_to: None,
            last_stable: 480,
            lags: (2000, i64::MAX),
            now: 4500,
            expected: (0, 200, 0, 200, 0),
        },
        Case {
            what: "old enough",
            cleaned_to: None,
            last_stable: 480,
            lags: (500, i64::MAX),
            now: 4500,
            expected: (0, 400, 0, 400, 0),
        },
        Case {
            what: "overdue",
            cleaned_to: Some(100),
            last_stable: 480,
            lags: (0, 3000),
            now: 5000,
            expected: (100, 400, 100, 300, 999),
        },
        Case {
            what: "within a segment",
            cleaned_to: Some(250),
            last_stable: 480,
            lags: NEVER,
            now: 9000,
            expected: (250, 400, 300, 200, 0),
        },
    ];

    #[test]
    fn the_cleanable_range_follows_kafkas_rules() {
        for case in CASES {
            let (min_compaction_lag_ms, max_compaction_lag_ms) = case.lags;
            let config = TopicConfig {
                min_compaction_lag_ms,
                max_compaction_lag_ms,
                ..TopicConfig::default()
            };
            let all = segments(5);
            let facts = LogSummary {
                segments: &all,
                log_start: Offset(0),
                log_end: Offset(480),
                last_stable: Offset(case.last_stable),
                cleaned_to: case.cleaned_to.map(Offset),
            };
            let Dirty {
                first_dirty,
                until,
                clean_bytes,
                cleanable_bytes,
                overdue_ms,
                ..
            } = assess(&facts, &config, TimestampMs(case.now));
            assert_eq!(
                (
                    first_dirty.0,
                    until.0,
                    clean_bytes,
                    cleanable_bytes,
                    overdue_ms
                ),
                case.expected,
                "{}",
                case.what
            );
        }
    }

    #[test]
    fn a_log_is_due_by_its_ratio_or_by_its_age() {
        let dirty = |clean_bytes, cleanable_bytes, overdue_ms| Dirty {
            first_dirty: Offset(0),
            until: Offset(1),
            clean_bytes,
            cleanable_bytes,
            overdue_ms,
            keeps_expired: false,
            keeps_tombstones: false,
            tombstone_ms: 0,
            commit_marker_ms: 0,
        };
        assert!(!dirty(50, 50, 0).is_due(0.5) && dirty(50, 51, 0).is_due(0.5));
        assert!(dirty(99, 1, 1).is_due(0.5) && !dirty(99, 0, 1).is_due(0.5));
        assert!(!dirty(0, 0, 0).is_due(0.0) && dirty(9, 1, 0).is_due(0.0));
    }

    #[test]
    fn a_log_of_its_active_segment_alone_is_never_dirty() {
        let all = segments(1);
        let facts = LogSummary {
            segments: &all,
            log_start: Offset(0),
            log_end: Offset(80),
            last_stable: Offset(80),
            cleaned_to: None,
        };
        let dirty = assess(&facts, &TopicConfig::default(), TimestampMs(9000));
        assert_eq!((dirty.until, dirty.cleanable_bytes), (Offset(0), 0));
    }
}
