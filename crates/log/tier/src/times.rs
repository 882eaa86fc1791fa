//! Searches by timestamp. Entries and chunks have both time bounds, while Kafka's batches and
//! indexes have only the largest timestamp; so a query can also skip records that are too new.

use crate::entry::Entry;
use crate::error::Error;
use crate::meta::chunks_from;
use crate::read::Reader;
use crate::tier::Tier;
use futures::future::join_all;
use millstream_record::{Batch, Limits};
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};
use std::cmp::Reverse;
use std::ops::Range;

/// Pages and segments that [`Tier::offsets_after`] looks into.
const OPENED_MAX: usize = 256;

/// Result of a search by timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampMatch {
    pub offset: Offset,
    pub timestamp: TimestampMs,
    pub leader_epoch: LeaderEpoch,
}

/// Order of records in which the first one with the largest timestamp is the maximum.
type Lateness = (TimestampMs, Reverse<Offset>);

impl Tier {
    /// Finds the first cold record at or after `start` with a timestamp of at least `time`.
    ///
    /// # Errors
    /// See [`Tier::read`].
    pub async fn offset_for_time(
        &self,
        partition: TopicPartition,
        start: Offset,
        time: TimestampMs,
    ) -> Result<Option<TimestampMatch>, Error> {
        self.reading(partition, |reader| reader.first_at(start, time))
            .await
    }

    /// Finds the first cold record at or after `start` with the largest timestamp.
    ///
    /// # Errors
    /// See [`Tier::read`].
    pub async fn max_timestamp(
        &self,
        partition: TopicPartition,
        start: Offset,
    ) -> Result<Option<TimestampMatch>, Error> {
        self.reading(partition, |reader| reader.latest(start)).await
    }

    /// Returns ascending ranges of offsets below `end` whose records are all newer than `time`.
    /// Other offsets may have such records too.
    ///
    /// # Errors
    /// The manifest cannot be read.
    pub async fn offsets_after(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
        end: Offset,
    ) -> Result<Vec<Range<Offset>>, Error> {
        let Some(partition) = self.0.partition(partition) else {
            return Ok(Vec::new());
        };
        let reader = self.reader(&partition, &self.0.manifest(&partition).await?);
        let mut parts = reader.parts_after(time, end).await;
        parts.sort_by_key(|part| part.start);
        let mut ranges: Vec<Range<Offset>> = Vec::new();
        for part in parts.into_iter().filter(|part| part.start < end) {
            match ranges.last_mut() {
                Some(last) if last.end == part.start => last.end = part.end.min(end),
                _ => ranges.push(part.start..part.end.min(end)),
            }
        }
        Ok(ranges)
    }
}

impl Reader {
    async fn first_at(
        self,
        start: Offset,
        time: TimestampMs,
    ) -> Result<Option<TimestampMatch>, Error> {
        let start = start.max(self.manifest.log_start);
        let mut walk = self.walk_from(start);
        while let Some(segment) = walk.find(|entry| entry.max_timestamp >= time).await? {
            let chunks = self.chunks(&segment).await?;
            let chunks = chunks_from(&chunks, start);
            for (index, chunk) in chunks.iter().enumerate() {
                if chunk.max_timestamp < time {
                    continue;
                }
                let batches = self.batches(&segment, &chunks[index..]).await?;
                let mut late = batches.iter().filter(|batch| batch.max_timestamp() >= time);
                if let Some((offset, found)) =
                    late.find_map(|one| one.find_by_timestamp(start, time))
                {
                    return Ok(Some(self.found(offset, found)));
                }
            }
        }
        Ok(None)
    }

    /// A bound can come from a deleted or truncated record, so the search continues until no other
    /// bound exceeds the best record.
    async fn latest(self, start: Offset) -> Result<Option<TimestampMatch>, Error> {
        let start = start.max(self.manifest.log_start);
        let bound = |entry: &Entry| (entry.max_timestamp, Reverse(entry.base));
        let none = (TimestampMs::NONE, Reverse(Offset::NONE));
        let mut best = none;
        let mut walk = self.walk_from(start);
        while let Some(entry) = walk.pop_max(bound).filter(|entry| bound(entry) > best) {
            if entry.is_page() {
                walk.open(&entry).await?;
                continue;
            }
            let chunks = self.chunks(&entry).await?;
            let chunks = chunks_from(&chunks, start);
            let bound = |index: usize| (chunks[index].max_timestamp, Reverse(chunks[index].first));
            let mut order = Vec::from_iter(0..chunks.len());
            order.sort_by_key(|index| bound(*index));
            while let Some(index) = order.pop().filter(|index| bound(*index) > best) {
                best = latest_of(&self.batches(&entry, &chunks[index..]).await?, start, best);
            }
        }
        let (timestamp, Reverse(offset)) = best;
        Ok((best > none).then(|| self.found(offset, timestamp)))
    }

    /// Ignores an object that can't be read: the query then skips less, and fails only if it needs
    /// those records.
    async fn parts_after(&self, time: TimestampMs, end: Offset) -> Vec<Range<Offset>> {
        let mut parts = Vec::new();
        let mut mixed = Vec::new();
        let mut opened = 0;
        let mut walk = self.walk_from(Offset::ZERO);
        while let Some(entry) = walk.pop().filter(|entry| entry.base < end) {
            if entry.min_timestamp > time {
                parts.push(entry.offsets());
            } else if entry.max_timestamp > time && opened < OPENED_MAX {
                opened += 1;
                if !entry.is_page() {
                    mixed.push(self.chunks_after(entry, time));
                } else if walk.open(&entry).await.is_err() {
                    opened = OPENED_MAX;
                }
            }
        }
        parts.extend(join_all(mixed).await.concat());
        parts
    }

    async fn chunks_after(&self, segment: Entry, time: TimestampMs) -> Vec<Range<Offset>> {
        let chunks = self.chunks(&segment).await.unwrap_or_default();
        let ends = chunks.iter().skip(1).map(|chunk| chunk.first);
        let all = chunks.iter().zip(ends.chain([segment.end]));
        all.filter(|(chunk, _)| chunk.min_timestamp > time)
            .map(|(chunk, end)| chunk.first.max(segment.base)..end)
            .collect()
    }

    fn found(&self, offset: Offset, timestamp: TimestampMs) -> TimestampMatch {
        TimestampMatch {
            offset,
            timestamp,
            leader_epoch: self.manifest.epoch_at(offset).unwrap_or(LeaderEpoch::NONE),
        }
    }
}

/// Returns the maximum of `best` and the records from `start` on.
fn latest_of(batches: &[Batch], start: Offset, mut best: Lateness) -> Lateness {
    for batch in batches.iter().rev() {
        let bound = (
            batch.max_timestamp(),
            Reverse(batch.base_offset().max(start)),
        );
        if bound > best && batch.next_offset() > start {
            let read = batch.for_each_record(&Limits::default(), |record| {
                if record.offset >= start {
                    best = best.max((record.timestamp, Reverse(record.offset)));
                }
            });
            if read.is_err() {
                best = bound;
            }
        }
    }
    best
}

/// Returns the smallest timestamp of the records. It decompresses them.
pub(crate) fn min_timestamp(batches: &[Batch]) -> TimestampMs {
    let mut oldest = TimestampMs(i64::MAX);
    for batch in batches {
        let read = batch.for_each_record(&Limits::default(), |record| {
            oldest = oldest.min(record.timestamp);
        });
        if read.is_err() {
            return TimestampMs(i64::MIN);
        }
    }
    oldest
}
