//! Checks the time index against the batches. A zeroed or truncated index would give wrong offsets
//! for timestamps, and retention would keep or delete the wrong segments.

use super::{MaxTimestamp, Segment};
use crate::error::Error;
use crate::index::TimeEntry;
use crate::scan::{BatchPosition, RECOVERY_CHUNK_BYTES};
use millstream_record::BATCH_HEADER_BYTES;
use millstream_types::TimestampMs;

/// Bytes between two entries of a rebuilt index: Kafka's default for `index.interval.bytes`.
const INTERVAL_BYTES: u64 = 4096;

impl Segment {
    /// Returns the largest timestamp from the end of the time index. Rebuilds the index if its last
    /// entry is not the largest timestamp.
    pub(super) async fn indexed_largest(&self) -> Result<MaxTimestamp, Error> {
        let last = self.times.last().await?;
        match self.ends_with(last).await {
            // The index of a damaged segment cannot be checked.
            Ok(true) | Err(Error::Corrupt { .. }) => Ok(self.largest_of(last)),
            Ok(false) => {
                self.rebuild_times().await?;
                Ok(self.largest_of(self.times.last().await?))
            }
            Err(error) => Err(error),
        }
    }

    fn largest_of(&self, last: Option<TimeEntry>) -> MaxTimestamp {
        last.map_or(
            MaxTimestamp {
                timestamp: -1,
                offset: self.base,
            },
            |entry| MaxTimestamp {
                timestamp: entry.timestamp,
                offset: self.base + i64::from(entry.relative),
            },
        )
    }

    /// Returns whether `last` is the largest timestamp of the segment.
    async fn ends_with(&self, last: Option<TimeEntry>) -> Result<bool, Error> {
        let mut from = 0;
        if let Some(entry) = last {
            let Some(place) = self
                .position_of(self.base + i64::from(entry.relative))
                .await?
            else {
                return Ok(false);
            };
            if !is_entry_of(&entry, &place, self) {
                return Ok(false);
            }
            from = place.end();
        }
        let largest = last.map_or(-1, |entry| entry.timestamp);
        let mut scan = self.scan(from, self.extent().size);
        while let Some(place) = scan.next().await? {
            if place.max_timestamp.0 > largest {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Rebuilds the time index from the batch headers.
    pub(super) async fn rebuild_times(&self) -> Result<(), Error> {
        tracing::warn!(file = %self.times.path().display(), "the time index does not fit its log; it is rebuilt");
        let mut entries: Vec<TimeEntry> = Vec::new();
        let mut largest = None;
        let mut bytes = 0;
        let mut scan = self
            .scan(0, self.extent().size)
            .chunks(RECOVERY_CHUNK_BYTES.min(BATCH_HEADER_BYTES));
        loop {
            let place = match scan.next().await {
                Ok(place) => place,
                // Batches after the damage are found by a scan from the last entry.
                Err(Error::Corrupt { .. }) => None,
                Err(error) => return Err(error),
            };
            bytes += place.map_or(u64::MAX / 2, |place| place.size);
            if let Some(place) = place
                && place.max_timestamp
                    > largest.map_or(TimestampMs::NONE, |entry: TimeEntry| {
                        TimestampMs(entry.timestamp)
                    })
            {
                let relative = self.relative(place.last());
                largest = Some(TimeEntry {
                    timestamp: place.max_timestamp.0,
                    relative,
                });
            }
            if bytes > INTERVAL_BYTES && largest != entries.last().copied() {
                entries.extend(largest);
                bytes = 0;
            }
            if place.is_none() {
                break;
            }
        }
        self.times.rebuild(entries).await
    }
}

/// Returns whether the entry has the timestamp of the batch at its offset.
pub(super) fn is_entry_of(entry: &TimeEntry, place: &BatchPosition, segment: &Segment) -> bool {
    let offset = segment.base + i64::from(entry.relative);
    (place.base..place.next).contains(&offset) && place.max_timestamp.0 == entry.timestamp
}
