//! Pure decisions: segments to upload, local copies to drop, records that have expired.

use crate::entry::Entry;
use millstream_storage::ClosedSegment;
use millstream_types::{Offset, TimestampMs, TopicConfig};
use std::ops::Range;

/// Value of `local.retention.*` that means "same as `retention.*`".
const AS_RETENTION: i64 = -2;
const NO_LIMIT: i64 = -1;

/// Segments to upload, oldest first: those with batches whose last offset is within `offsets`.
pub fn uploads(closed: &[ClosedSegment], offsets: Range<Offset>) -> Vec<&ClosedSegment> {
    let is_wanted = |one: &&ClosedSegment| one.size > 0 && offsets.contains(&(one.next + -1));
    closed.iter().filter(is_wanted).collect()
}

/// End of the last segment that is in the store and past local retention. Local copies below it can
/// be dropped.
pub fn local_end(
    closed: &[ClosedSegment],
    cold_end: Offset,
    local_bytes: u64,
    (config, now): (&TopicConfig, TimestampMs),
) -> Option<Offset> {
    let or_retention = |local: i64, all: i64| if local == AS_RETENTION { all } else { local };
    let mut expiry = Expiry {
        ms: or_retention(config.local_retention_ms, config.retention_ms),
        bytes: or_retention(config.local_retention_bytes, config.retention_bytes),
        ..Expiry::of_log(config, now)
    };
    expiry.set_size(local_bytes);
    let segments = closed.iter().take_while(|segment| segment.next <= cold_end);
    expiry.take_all(segments.map(Span::from));
    (expiry.end > Offset::ZERO).then_some(expiry.end)
}

/// Records that expire together.
#[derive(Clone, Copy)]
pub struct Span {
    pub end: Offset,
    pub bytes: u64,
    /// Time from which their age counts by Kafka's rule, or -1.
    pub time: TimestampMs,
    pub arrived: TimestampMs,
}

impl From<&ClosedSegment> for Span {
    fn from(segment: &ClosedSegment) -> Self {
        Self {
            end: segment.next,
            bytes: segment.size,
            time: segment.max_timestamp,
            arrived: segment.arrived,
        }
    }
}

impl From<&Entry> for Span {
    fn from(entry: &Entry) -> Self {
        Self {
            end: entry.end,
            bytes: entry.bytes,
            time: entry.retention_time(),
            arrived: entry.arrival(),
        }
    }
}

/// Applies limits of age and size to the spans of a log, oldest first.
#[derive(Clone)]
pub struct Expiry {
    ms: i64,
    bytes: i64,
    counts_from_arrival: bool,
    now: TimestampMs,
    /// Bytes by which the remaining spans exceed the limit.
    excess: u64,
    /// End of the expired records.
    pub end: Offset,
}

impl Expiry {
    pub fn of_log(config: &TopicConfig, now: TimestampMs) -> Self {
        let limit = |value| if config.delete { value } else { NO_LIMIT };
        Self {
            ms: limit(config.retention_ms),
            bytes: limit(config.retention_bytes),
            counts_from_arrival: config.retention_from_arrival,
            now,
            excess: 0,
            end: Offset::ZERO,
        }
    }

    pub const fn limits_size(&self) -> bool {
        self.bytes >= 0
    }

    /// Sets the size of the whole log.
    pub fn set_size(&mut self, total: u64) {
        self.excess = u64::try_from(self.bytes).map_or(0, |limit| total.saturating_sub(limit));
    }

    /// Returns the time from which the age of a span counts, or -1.
    const fn time_of(&self, span: Span) -> i64 {
        if self.counts_from_arrival && span.arrived.0 > span.time.0 {
            span.arrived.0
        } else {
            span.time.0
        }
    }

    pub const fn is_old(&self, span: Span) -> bool {
        let time = self.time_of(span);
        self.ms >= 0 && time >= 0 && self.now.0.saturating_sub(time) > self.ms
    }

    pub const fn is_excess(&self, span: Span) -> bool {
        span.bytes > 0 && self.excess >= span.bytes
    }

    /// Returns false if the span stays, and with it all later ones. A span without a time, such as
    /// one with only placeholders, goes with the next one.
    pub const fn take(&mut self, span: Span) -> bool {
        if self.is_old(span) || self.is_excess(span) {
            self.end = span.end;
        } else if span.bytes > 0 && (self.time_of(span) >= 0 || self.ms < 0) {
            return false;
        }
        self.excess = self.excess.saturating_sub(span.bytes);
        true
    }

    pub fn take_all(&mut self, spans: impl Iterator<Item = Span>) {
        for span in spans {
            if !self.take(span) {
                break;
            }
        }
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
