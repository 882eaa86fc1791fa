//! Finds the start offsets of the last records of a topic, over all partitions by time. Reads
//! backwards in growing steps, so that a long log is not read completely.

use super::select::Source;
use millstream_task::Error;
use millstream_types::{Offset, TopicPartition};
use std::collections::VecDeque;

/// Number of offsets in the first step. Each further step of a partition is twice as long.
const STEP_MAX: i64 = 4096;

/// A partition that is read backwards.
struct BackwardCursor {
    partition: TopicPartition,
    start: Offset,
    /// End of the range that was not read yet.
    unread_end: Offset,
    step: i64,
    /// Timestamps and offsets of read records that are not counted yet, in order.
    found: VecDeque<(i64, Offset)>,
    /// Offset of the first counted record.
    first: Offset,
}

/// Returns the offset in each partition from which the last `count` selected records start, and the
/// number of records that were read and do not match the topic's schema. Returns `None` if nothing
/// had to be read.
///
/// # Errors
/// As [`Source::read`].
pub async fn starts(
    source: &Source,
    ranges: &[(TopicPartition, Offset, Offset)],
    count: u64,
) -> Result<(Vec<Offset>, Option<usize>), Error> {
    let total: i64 = ranges
        .iter()
        .map(|(_, start, end)| end.0.saturating_sub(start.0))
        .sum();
    if i64::try_from(count).is_ok_and(|count| count >= total) {
        return Ok((ranges.iter().map(|(_, start, _)| *start).collect(), None));
    }
    let step = i64::try_from(count).unwrap_or(STEP_MAX).clamp(1, STEP_MAX);
    let new_cursor = |(partition, start, end): &(TopicPartition, Offset, Offset)| BackwardCursor {
        partition: *partition,
        start: *start,
        unread_end: *end,
        step,
        found: VecDeque::new(),
        first: *end,
    };
    let mut partitions: Vec<BackwardCursor> = ranges.iter().map(new_cursor).collect();
    let mut quarantined = 0;
    for _ in 0..count {
        for one in &mut partitions {
            while one.found.is_empty() && one.unread_end > one.start {
                quarantined += one.step_back(source).await?;
            }
        }
        let newest = partitions
            .iter_mut()
            .filter_map(|one| Some((one.found.back()?.0, one)))
            .max_by_key(|(time, _)| *time);
        let Some((_, one)) = newest else { break };
        if let Some((_, offset)) = one.found.pop_back() {
            one.first = offset;
        }
    }
    Ok((
        partitions.iter().map(|one| one.first).collect(),
        Some(quarantined),
    ))
}

impl BackwardCursor {
    async fn step_back(&mut self, source: &Source) -> Result<usize, Error> {
        let from = self
            .start
            .max(Offset(self.unread_end.0.saturating_sub(self.step)));
        let mut next = from;
        let mut quarantined = 0;
        while next < self.unread_end {
            let chunk = source.read(self.partition, next, self.unread_end).await?;
            let records = &chunk.records;
            let indexes = chunk.selected.iter().map(|index| *index as usize);
            self.found.extend(
                indexes.map(|index| (records.timestamps[index], Offset(records.offsets[index]))),
            );
            quarantined += chunk.quarantined;
            next = chunk.next;
        }
        self.unread_end = from;
        self.step = self.step.saturating_mul(2);
        Ok(quarantined)
    }
}
