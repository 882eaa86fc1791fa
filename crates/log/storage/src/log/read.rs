//! Reads return ranges of files, never bytes in memory.

use super::Log;
use crate::error::Error;
use crate::segment::{Extent, Segment};
use millstream_runtime::FileRange;
use millstream_types::Offset;
use std::sync::Arc;

/// Whole batches of one segment.
#[derive(Debug, Clone)]
pub struct Slice {
    /// Location of the batches, or `None` if there is nothing to read yet or nothing that fits.
    pub records: Option<FileRange>,
    /// Offset of the first record in `records`. It can be lower than the requested offset, which
    /// may be inside the batch.
    pub first_offset: Offset,
    /// Offset after the last record in `records`, where the next read continues.
    pub next_offset: Offset,
}

/// Range of records that a read may return.
#[derive(Clone, Copy)]
enum ReadScope {
    /// Records at or after the log start offset.
    Log,
    /// All records in the segments, including deleted ones.
    Files,
}

impl Slice {
    const fn empty(at: Offset) -> Self {
        Self {
            records: None,
            first_offset: at,
            next_offset: at,
        }
    }

    /// Returns the size of the batches.
    #[must_use]
    pub fn len(&self) -> usize {
        self.records.as_ref().map_or(0, |range| range.len)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl Log {
    /// Returns whole batches from the one that contains `from`, up to `below` (the high watermark
    /// or the last stable offset) and `max_bytes`. With `at_least_one` the first batch is returned
    /// even if it is larger than `max_bytes`. A slice ends at the end of its segment; continue from
    /// [`Slice::next_offset`].
    ///
    /// # Errors
    /// [`Error::OutOfRange`] outside the log, [`Error::NotLocal`] for records that are only in
    /// remote storage, [`Error::Corrupt`], and I/O errors.
    pub async fn read(
        &self,
        from: Offset,
        below: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Slice, Error> {
        self.read_of(ReadScope::Log, (from, below), max_bytes, at_least_one)
            .await
    }

    /// Reads like [`Self::read`], but also returns records below the log start offset that still
    /// exist in the first segment. The first readable offset is the first one of
    /// [`Log::segment_bases`].
    ///
    /// # Errors
    /// The errors of [`Self::read`].
    pub async fn read_with_deleted(
        &self,
        from: Offset,
        below: Offset,
        max_bytes: usize,
    ) -> Result<Slice, Error> {
        self.read_of(ReadScope::Files, (from, below), max_bytes, true)
            .await
    }

    async fn read_of(
        &self,
        reach: ReadScope,
        (from, below): (Offset, Offset),
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Slice, Error> {
        let mut from = from;
        let end = below;
        loop {
            let Some((segment, extent)) = self.segment_for(reach, from, end)? else {
                return Ok(Slice::empty(from));
            };
            let below = match (self.missing_from(from), reach) {
                (Some(missing), ReadScope::Log) if missing.contains(&from) => {
                    return Err(self.0.missing_error(missing));
                }
                (Some(missing), ReadScope::Files) if missing.contains(&from) => {
                    from = missing.end;
                    continue;
                }
                (Some(missing), _) => end.min(missing.start),
                (None, _) => end,
            };
            match slice_of(&segment, extent, (from, below), max_bytes, at_least_one).await? {
                Some(slice) => return Ok(slice),
                // Compaction may have removed all records from `from` to the end of the segment.
                // Continue with the next segment.
                None if extent.next > from => from = extent.next,
                None => return Ok(Slice::empty(from)),
            }
        }
    }

    /// Returns the segment that contains `from`, or `None` if there is no record below `below`.
    fn segment_for(
        &self,
        reach: ReadScope,
        from: Offset,
        below: Offset,
    ) -> Result<Option<(Arc<Segment>, Extent)>, Error> {
        self.0.usable()?;
        let state = self.0.state.lock();
        let start = state.log_start;
        let end = state.log_end();
        let (start, local_start) = match reach {
            ReadScope::Log => (start, state.local_start()),
            ReadScope::Files => state
                .segments
                .first_key_value()
                .map_or((start, start), |(base, _)| (*base, *base)),
        };
        if from < start || from > end {
            return Err(Error::OutOfRange {
                offset: from,
                start,
                end,
            });
        }
        if from < local_start {
            return Err(Error::NotLocal {
                offset: from,
                local_start,
            });
        }
        if from >= below.min(end) {
            return Ok(None);
        }
        let found = state
            .segments
            .range(..=from)
            .next_back()
            .map(|(_, segment)| (segment.clone(), segment.extent()));
        Ok(found)
    }
}

async fn slice_of(
    segment: &Arc<Segment>,
    extent: Extent,
    (from, below): (Offset, Offset),
    max_bytes: usize,
    at_least_one: bool,
) -> Result<Option<Slice>, Error> {
    let start = match segment.position_of(from).await {
        Ok(Some(start)) if start.base <= from => start,
        // Compaction leaves gaps between batches, and so does a damaged header.
        Ok(start) => match (segment.damage_at(from), start) {
            (Some(damage), _) => return Err(damage.error()),
            (None, Some(start)) => start,
            (None, None) => return Ok(None),
        },
        Err(error @ Error::Corrupt { .. }) => {
            return Err(segment
                .damage_at(from)
                .map_or(error, |damage| damage.error()));
        }
        Err(error) => return Err(error),
    };
    let visible = if below >= extent.next {
        extent
    } else {
        match segment.position_of(below).await? {
            Some(hidden) => Extent {
                size: hidden.position,
                next: hidden.base.min(below),
            },
            None => Extent {
                size: extent.size,
                next: below,
            },
        }
    };
    if start.end() > visible.size || (!at_least_one && start.size > max_bytes as u64) {
        return Ok(Some(Slice::empty(from)));
    }
    let max_bytes = segment.check_before_read(&start, max_bytes).await?;
    let visible = match segment.damage_from(&start) {
        Some(damage) if damage.bytes.start <= start.position => return Err(damage.error()),
        Some(damage) if damage.bytes.start < visible.size => Extent {
            size: damage.bytes.start,
            next: damage.offsets.start,
        },
        _ => visible,
    };
    let limit = start
        .position
        .saturating_add((max_bytes as u64).max(start.size));
    let (end, next_offset) = segment.boundary(&start, limit, visible).await?;
    let len = usize::try_from(end - start.position).unwrap_or(usize::MAX);
    let records = FileRange {
        file: segment.log().clone(),
        position: start.position,
        len,
    };
    Ok(Some(Slice {
        records: Some(records),
        first_offset: start.base,
        next_offset,
    }))
}
