//! Smallest timestamps of the parts of a segment, with which a query skips records that are too
//! new. Kafka's batches and indexes have only the largest ones.

use crate::error::Error;
use crate::manifest::Segment;
use crate::tier::Tier;
use millstream_record::{Batch, Limits};
use millstream_types::{Offset, TimestampMs, TopicPartition};
use std::ops::Range;

/// Parts of one segment in the manifest.
const PARTS_MAX: usize = 64;

impl Tier {
    /// Returns ascending ranges of offsets below `end` whose records are all newer than `time`.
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
        let manifest = self.0.manifest(&partition).await?;
        let mut ranges: Vec<Range<Offset>> = Vec::new();
        for (part, oldest) in manifest.segments.iter().flat_map(parts) {
            // Segments may overlap.
            let start = ranges
                .last()
                .map_or(part.start, |last| last.end.max(part.start));
            let part = start..part.end.min(end);
            if oldest <= time || part.is_empty() {
                continue;
            }
            match ranges.last_mut() {
                Some(last) if last.end == part.start => last.end = part.end,
                _ => ranges.push(part),
            }
        }
        Ok(ranges)
    }
}

fn parts(segment: &Segment) -> Vec<(Range<Offset>, TimestampMs)> {
    let starts = segment.min_timestamps.iter();
    let ends = starts.clone().skip(1).map(|(start, _)| *start);
    starts
        .zip(ends.chain([segment.end]))
        .map(|((start, oldest), end)| (*start..end, *oldest))
        .collect()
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

/// Merges the first offsets and smallest timestamps of chunks into at most [`PARTS_MAX`] parts.
pub(crate) fn merge(chunks: &[(Offset, TimestampMs)]) -> Vec<(Offset, TimestampMs)> {
    chunks
        .chunks(chunks.len().div_ceil(PARTS_MAX).max(1))
        .filter_map(|part| part.iter().copied().reduce(|a, b| (a.0, a.1.min(b.1))))
        .collect()
}
