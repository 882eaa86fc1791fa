//! Pure decisions: segments to upload, local copies to drop, segments to delete from the store.

use crate::manifest::Manifest;
use millstream_storage::ClosedSegment;
use millstream_types::{Offset, TimestampMs, TopicConfig};

/// Value of `local.retention.*` that means "same as `retention.*`".
const AS_RETENTION: i64 = -2;

/// Segments to upload now, oldest first: closed, stable, above the log start and adjacent to the
/// data in the store.
pub fn uploads<'a>(
    closed: &'a [ClosedSegment],
    manifest: &Manifest,
    (log_start, stable_end): (Offset, Offset),
) -> Vec<&'a ClosedSegment> {
    // Data below the log start is about to be deleted, so new segments need not be adjacent to it.
    let cold_end = manifest.end().unwrap_or(Offset::ZERO).max(log_start);
    let wanted = closed
        .iter()
        .skip_while(|segment| segment.next <= cold_end || segment.size == 0);
    wanted
        .take_while(|segment| segment.next <= stable_end && segment.size > 0)
        .collect()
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
    let limits = Limits {
        ms: or_retention(config.local_retention_ms, config.retention_ms),
        bytes: or_retention(config.local_retention_bytes, config.retention_bytes),
    };
    let segments = closed.iter().take_while(|segment| segment.next <= cold_end);
    limits.end_beyond_limits(
        segments.map(|segment| (segment.next, segment.size, segment.max_timestamp)),
        local_bytes,
        now,
    )
}

/// New log start after retention, or `None` if nothing expires. `local_only` is the number of bytes
/// that are only on local disk.
pub fn remote_start(
    manifest: &Manifest,
    local_only: u64,
    (config, now): (&TopicConfig, TimestampMs),
) -> Option<Offset> {
    if !config.delete {
        return None;
    }
    let limits = Limits {
        ms: config.retention_ms,
        bytes: config.retention_bytes,
    };
    let segments = manifest.segments.iter().map(|segment| {
        // As on the local disk, records without timestamps expire by the time of their write.
        let is_undated = segment.max_timestamp.0 < 0 && segment.records > 0;
        let time = if is_undated {
            segment.uploaded
        } else {
            segment.max_timestamp
        };
        (segment.end, segment.bytes(), time)
    });
    limits.end_beyond_limits(segments, manifest.bytes().saturating_add(local_only), now)
}

/// Manifest without the segments below `start`. Returns `None` if nothing changes.
pub fn started_at(manifest: &Manifest, start: Offset) -> Option<Manifest> {
    let mut next = manifest.clone();
    next.log_start = next.log_start.max(start);
    next.segments.retain(|segment| segment.end > next.log_start);
    (next.log_start != manifest.log_start || next.segments.len() != manifest.segments.len())
        .then_some(next)
}

/// Bytes of closed local segments that are not in the store.
pub fn local_only(closed: &[ClosedSegment], cold_end: Offset, local_bytes: u64) -> u64 {
    let cold: u64 = closed
        .iter()
        .filter(|segment| segment.next <= cold_end)
        .map(|segment| segment.size)
        .sum();
    local_bytes.saturating_sub(cold)
}

/// Limits of age and size; -1 means no limit.
struct Limits {
    ms: i64,
    bytes: i64,
}

impl Limits {
    /// End of the last segment that exceeds a limit. `segments` are (end, bytes, largest
    /// timestamp), oldest first. One without a timestamp, such as one with only placeholders,
    /// goes with the next one.
    fn end_beyond_limits(
        &self,
        segments: impl Iterator<Item = (Offset, u64, TimestampMs)>,
        total: u64,
        now: TimestampMs,
    ) -> Option<Offset> {
        let mut excess = u64::try_from(self.bytes).map_or(0, |limit| total.saturating_sub(limit));
        let mut end = None;
        for (segment_end, bytes, max_timestamp) in segments {
            let is_old = self.ms >= 0
                && max_timestamp.0 >= 0
                && now.0.saturating_sub(max_timestamp.0) > self.ms;
            let is_excess = bytes > 0 && excess >= bytes;
            if is_old || is_excess {
                end = Some(segment_end);
            } else if max_timestamp.0 >= 0 || self.ms < 0 {
                break;
            }
            excess = excess.saturating_sub(bytes);
        }
        end
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
