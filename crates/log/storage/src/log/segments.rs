//! Describes the local segments, including the active one, for administration tools.

use super::Log;
use crate::error::Error;
use millstream_types::{Offset, TimestampMs};

/// Segment on the local disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalSegment {
    /// Base offset.
    pub base: Offset,
    /// Offset after the last record.
    pub next: Offset,
    /// Size of the `.log` file.
    pub size: u64,
    /// Largest timestamp in the segment, or -1 if no record has one.
    pub max_timestamp: TimestampMs,
}

impl Log {
    /// Returns the segments, oldest first. The last one is active.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn local_segments(&self) -> Result<Vec<LocalSegment>, Error> {
        let mut found = Vec::new();
        for segment in self.0.segments() {
            let extent = segment.extent();
            let largest = segment.largest().await?;
            found.push(LocalSegment {
                base: segment.base,
                next: extent.next,
                size: extent.size,
                max_timestamp: TimestampMs(largest.timestamp),
            });
        }
        Ok(found)
    }
}
