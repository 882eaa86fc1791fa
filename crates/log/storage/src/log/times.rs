//! Offset lookups by timestamp for ListOffsets.

use super::{Log, Shared};
use crate::error::Error;
use crate::scan::BatchPosition;
use crate::segment::Segment;
use millstream_record::split;
use millstream_types::{Offset, TimestampMs};

impl Log {
    /// Returns offset and timestamp of the first local record with a timestamp of at least
    /// `timestamp`.
    ///
    /// # Errors
    /// I/O errors and [`Error::Corrupt`].
    pub async fn offset_for_time(
        &self,
        timestamp: TimestampMs,
    ) -> Result<Option<(Offset, TimestampMs)>, Error> {
        self.0.usable()?;
        let mut from = self.local_start();
        for segment in self.0.segments() {
            if segment.extent().next <= from || segment.largest().await?.timestamp < timestamp.0 {
                continue;
            }
            while let Some(place) = segment.position_of_time(timestamp.0, from).await? {
                let found = self
                    .0
                    .find_record(&segment, &place, (from, timestamp))
                    .await?;
                if found.is_some() {
                    return Ok(found);
                }
                from = place.next;
            }
        }
        Ok(None)
    }

    /// Returns offset and timestamp of the local record with the largest timestamp, which is -1 if
    /// no record has one. Returns `None` for an empty log.
    ///
    /// # Errors
    /// I/O errors and [`Error::Corrupt`].
    pub async fn offset_of_max_timestamp(&self) -> Result<Option<(Offset, TimestampMs)>, Error> {
        self.0.usable()?;
        let start = self.local_start();
        let mut best: Option<(std::sync::Arc<Segment>, crate::segment::MaxTimestamp)> = None;
        for segment in self.0.segments() {
            let largest = segment.largest().await?;
            let is_later = best
                .as_ref()
                .is_none_or(|(_, best)| largest.timestamp > best.timestamp);
            if segment.extent().next > start && is_later {
                best = Some((segment, largest));
            }
        }
        let Some((segment, largest)) = best else {
            return Ok(None);
        };
        let Some(place) = segment.position_of(largest.offset).await? else {
            return Ok(None);
        };
        self.0
            .find_record(
                &segment,
                &place,
                (Offset(0), TimestampMs(largest.timestamp)),
            )
            .await
    }
}

impl Shared {
    /// Returns the first record in the batch at `place` with at least this offset and timestamp.
    async fn find_record(
        &self,
        segment: &Segment,
        place: &BatchPosition,
        (start, time): (Offset, TimestampMs),
    ) -> Result<Option<(Offset, TimestampMs)>, Error> {
        let len = usize::try_from(place.size).unwrap_or(usize::MAX);
        let bytes = segment
            .log()
            .read_at(place.position, len)
            .await
            .map_err(Error::io("read", segment.path()))?;
        let corrupt = |error: millstream_record::Error| {
            Error::corrupt(segment.path(), place.position, error.to_string())
        };
        for batch in split(bytes).map_err(corrupt)? {
            if batch.check_crc().is_err() {
                // Return the damaged batch. A read from there reports the damage.
                return Ok(Some((place.base.max(start), place.max_timestamp)));
            }
            if let Some(found) = batch.find_by_timestamp(start, time) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}
