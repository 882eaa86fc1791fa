//! The ways in which a source can differ from its copy. The link never truncates, so each of them
//! stops the topic.

use millstream_types::Offset;
use serde::{Deserialize, Serialize};

/// A difference in one partition, whose copy ends at `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    pub partition: i32,
    pub end: Offset,
    pub cause: Cause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The source has lost its records from this offset on.
    Truncated(Offset),
    /// The source has deleted its records before this offset.
    Overtaken(Offset),
    /// Compaction can have removed tombstones before this offset.
    Compacted(Offset),
    /// The source has another record at this offset.
    Replaced(Offset),
}

impl Stop {
    /// Completes "the topic is stopped:".
    pub fn describe(self) -> String {
        let Self { partition, end, .. } = self;
        match self.cause {
            Cause::Truncated(at) => format!(
                "the source has truncated partition {partition} at offset {at}, and the copy ends at {end}, so the same offsets can hold other records"
            ),
            Cause::Replaced(at) => format!(
                "the source has another record than the copy at offset {at} of partition {partition}, so its topic was created again or has lost records"
            ),
            Cause::Overtaken(start) => format!(
                "partition {partition} starts at offset {start} in the source, and the copy ends at {end}, so the records between were deleted before they were copied"
            ),
            Cause::Compacted(to) => format!(
                "the source has compacted the offsets {end} to {to} of partition {partition} while they stayed unread for longer than its delete.retention.ms, so the copy can keep deleted keys"
            ),
        }
    }
}
