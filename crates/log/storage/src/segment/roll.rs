//! Decides whether a segment is full. These are Kafka's rules, and one for late records.

use super::Segment;
use crate::error::Error;
use crate::index::{Entry, OffsetEntry, TimeEntry};
use millstream_types::{Offset, TimestampMs, TopicConfig};

/// Batch that is about to be appended.
#[derive(Debug, Clone, Copy)]
pub struct NextBatch {
    /// Bytes that the same append writes to the segment before this batch.
    pub pending: u64,
    /// Largest timestamp of the first batch in that append.
    pub pending_timestamp: Option<i64>,
    /// Size of this batch.
    pub bytes: u64,
    pub max_timestamp: TimestampMs,
    pub last_offset: Offset,
}

impl Segment {
    /// Returns whether this segment must be closed before `next` is appended.
    pub fn is_full_for(&self, next: &NextBatch, config: &TopicConfig, now: TimestampMs) -> bool {
        let tail = self.tail.lock();
        let size = tail.size + next.pending;
        let waited = match tail.first_timestamp.or(next.pending_timestamp) {
            Some(first) if first >= 0 => next.max_timestamp.0.saturating_sub(first),
            _ => now.0.saturating_sub(tail.created.0),
        };
        let bytes_max = u64::try_from(config.segment_bytes).unwrap_or(0);
        // Only closed segments are compacted, so the segment must be closed before
        // `max.compaction.lag.ms` ends.
        let segment_ms = if config.compact {
            config.segment_ms.min(config.max_compaction_lag_ms)
        } else {
            config.segment_ms
        };
        // Records that keep arriving with the same old timestamp would keep the segment young.
        let late_ms = now.0.saturating_sub(tail.created.max(next.max_timestamp).0);
        let expires = config.delete && config.retention_from_arrival && config.retention_ms >= 0;
        let is_old = waited > segment_ms - self.jitter_ms
            || expires && late_ms > config.retention_ms.max(segment_ms);
        size > 0 && (size.saturating_add(next.bytes) > bytes_max || is_old)
            || self.indexes_are_full(config)
            || next.last_offset - self.base > i64::from(i32::MAX)
    }

    /// Returns whether compaction or an upload has waited too long for this segment to close.
    pub fn is_overdue(&self, config: &TopicConfig, now: TimestampMs) -> bool {
        let tail = self.tail.lock();
        let first = tail.first_timestamp.filter(|first| *first >= 0);
        let open_ms = now.0.saturating_sub(tail.created.0);
        let age_ms = first.map_or(open_ms, |first| now.0.saturating_sub(first));
        let is_uploaded = config.remote_storage_enable && !config.remote_log_copy_disable;
        // With `open_ms`, an import of old records does not upload a small segment at each check.
        tail.size > 0
            && (config.compact && age_ms > config.max_compaction_lag_ms
                || is_uploaded && age_ms.min(open_ms) > config.segment_ms)
    }

    /// Preallocates disk space for a whole segment if the topic has `preallocate`.
    pub async fn preallocate(&self, config: &TopicConfig) -> Result<(), Error> {
        match u64::try_from(config.segment_bytes) {
            Ok(bytes) if config.preallocate => self
                .log
                .reserve(bytes)
                .await
                .map_err(Error::io("preallocate space for", &self.path)),
            _ => Ok(()),
        }
    }

    /// Releases unused preallocated space.
    pub async fn release_preallocation(&self, config: &TopicConfig) {
        if config.preallocate
            && let Err(error) = self.log.reserve(0).await
        {
            tracing::warn!(file = %self.path.display(), %error, "could not release disk space that was preallocated for a segment");
        }
    }

    fn indexes_are_full(&self, config: &TopicConfig) -> bool {
        let bytes = usize::try_from(config.segment_index_bytes).unwrap_or(0);
        let offsets_max = bytes / OffsetEntry::BYTES;
        let times_max = bytes / TimeEntry::BYTES;
        let offsets = self.offsets.active_len();
        let times = self.times.active_len();
        // Closing the segment needs one more entry in the time index.
        offsets > 0 && (offsets >= offsets_max || times + 1 >= times_max)
    }
}
