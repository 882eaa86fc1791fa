//! The watermark of a function with event time.
//!
//! It follows the slowest partition that is not idle. While all partitions are idle, event time
//! continues from the highest timestamp at the speed of the clock, so that the last timers fire.

use millstream_task::InputPartition;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Stored progress of event time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct EventTime {
    pub watermark: Option<i64>,
    /// Highest timestamp of all records.
    highest: Option<i64>,
    /// Time of the node's clock at the last record.
    last_record_at: i64,
}

#[derive(Default)]
struct Partition {
    is_idle: bool,
    highest: Option<i64>,
}

/// Progress of each partition. It is not stored: after a restart a partition holds the watermark
/// until its next record, or until it is idle.
#[derive(Default)]
pub(super) struct Partitions(BTreeMap<(usize, i32), Partition>);

impl Partitions {
    pub fn set_idle(&mut self, id: InputPartition, is_idle: bool) {
        self.partition(id).is_idle = is_idle;
    }

    /// Counts the timestamps of processed records. A producer whose clock is fast cannot move event
    /// time beyond `now`.
    pub fn observe(
        &mut self,
        time: &mut EventTime,
        id: InputPartition,
        timestamps: &[i64],
        now: i64,
    ) {
        let highest = timestamps.iter().max().map(|highest| now.min(*highest));
        let partition = self.partition(id);
        partition.highest = partition.highest.max(highest);
        time.highest = time.highest.max(highest);
        time.last_record_at = now;
    }

    pub fn advance(&self, time: &mut EventTime, delay_ms: u64, now: i64) {
        let active = self.0.values().filter(|partition| !partition.is_idle);
        let slowest = active.map(|partition| partition.highest).min();
        let idle_ms = now.saturating_sub(time.last_record_at);
        let reached =
            slowest.unwrap_or(time.highest.map(|highest| highest.saturating_add(idle_ms)));
        time.watermark = time
            .watermark
            .max(reached.map(|reached| reached.saturating_sub_unsigned(delay_ms)));
    }

    fn partition(&mut self, id: InputPartition) -> &mut Partition {
        self.0.entry((id.input, id.partition)).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watermark_follows_the_slowest_active_partition_and_then_the_clock() {
        let id = |partition| InputPartition {
            input: 0,
            partition,
        };
        let mut partitions = Partitions::default();
        let mut time = EventTime::default();
        partitions.set_idle(id(1), false);
        // A step without a timestamp makes its partition idle.
        for (partition, timestamp, now, expected) in [
            (0, Some(300), 1000, None),
            (1, Some(100), 1000, Some(90)),
            (1, None, 1050, Some(290)),
            (0, None, 1060, Some(350)),
            (1, Some(200), 1070, Some(350)),
            (1, Some(9999), 1080, Some(1070)),
        ] {
            partitions.set_idle(id(partition), timestamp.is_none());
            if let Some(timestamp) = timestamp {
                partitions.observe(&mut time, id(partition), &[timestamp], now);
            }
            partitions.advance(&mut time, 10, now);
            assert_eq!(time.watermark, expected, "at {now}");
        }
    }
}
