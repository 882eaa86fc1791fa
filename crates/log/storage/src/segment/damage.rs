//! Detection and bookkeeping of damaged batches.
//!
//! A damaged range always ends at the next valid batch. The length and offsets in a damaged header
//! are only a hint for finding that batch, because they may be wrong themselves.

use super::{Extent, Segment};
use crate::error::Error;
use crate::pace::Pace;
use crate::scan::{BatchPosition, RECOVERY_CHUNK_BYTES, Scan};
use millstream_record::{BATCH_HEADER_BYTES, Batch};
use millstream_types::{LeaderEpoch, Offset};
use std::ops::Range;
use std::path::PathBuf;

/// Size of a batch with a transaction marker.
const MARKER_BYTES: u64 = 78;

/// Damaged batches of a segment. They are not served; other batches of the segment are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// Path of the `.log` file.
    pub path: PathBuf,
    /// Damaged range of the file.
    pub bytes: Range<u64>,
    /// Offsets of the damaged records.
    pub offsets: Range<Offset>,
    pub problem: String,
}

impl Damage {
    /// Returns whether the damaged bytes have the size of a transaction marker.
    #[must_use]
    pub fn may_be_marker(&self) -> bool {
        self.bytes.end - self.bytes.start == MARKER_BYTES
            && self.offsets.end - self.offsets.start == 1
    }

    /// Returns the error for a read of these batches.
    #[must_use]
    pub fn error(&self) -> Error {
        Error::Corrupt {
            path: self.path.clone(),
            position: self.bytes.start,
            offsets: Some(self.offsets.clone()),
            problem: self.problem.clone(),
        }
    }
}

/// A damaged batch. `end` is the position of the next batch if the length in the header is correct.
struct DamagedBatch {
    problem: String,
    end: Option<u64>,
}

/// Reads the next batch of a scan and checks header, offsets and CRC. Returns `None` at the end of
/// the scan.
async fn next_valid(
    scan: &mut Scan<'_>,
    segment_end: Offset,
) -> Result<Result<Option<BatchPosition>, DamagedBatch>, Error> {
    let place = match scan.next().await {
        Ok(Some(place)) => place,
        Ok(None) => return Ok(Ok(None)),
        Err(Error::Corrupt { problem, .. }) => return Ok(Err(DamagedBatch { problem, end: None })),
        Err(error) => return Err(error),
    };
    if place.next > segment_end {
        let last = place.last();
        let problem = format!(
            "a batch has offsets up to {last}; expected less than {segment_end}, where the segment ends"
        );
        return Ok(Err(DamagedBatch {
            problem,
            end: Some(place.end()),
        }));
    }
    match scan.check_crc(&place).await {
        Ok(()) => Ok(Ok(Some(place))),
        Err(Error::Corrupt { problem, .. }) => Ok(Err(DamagedBatch {
            problem,
            end: Some(place.end()),
        })),
        Err(error) => Err(error),
    }
}

impl Segment {
    /// Checks the batches in `extent` that start between `position` and `until`. Returns `None` if
    /// the node is stopping.
    pub(super) async fn find_damage(
        &self,
        (position, mut floor): (u64, Offset),
        until: u64,
        extent: Extent,
        pace: Option<&Pace>,
    ) -> Result<Option<Vec<Damage>>, Error> {
        let mut found: Vec<Damage> = Vec::new();
        let mut scan = self.scan_from(position, extent.size, floor);
        let mut epoch = LeaderEpoch::NONE;
        // Last valid batch and its lowest possible base offset.
        let mut before: Option<(BatchPosition, Offset)> = None;
        while scan.position() < until {
            let at = scan.position();
            let place = match next_valid(&mut scan, extent.next).await? {
                Ok(Some(place)) => place,
                Ok(None) => break,
                Err(DamagedBatch { problem, end }) => {
                    if let Some((misplaced, lowest)) = before.take()
                        && let Some(place) = self
                            .valid_below((at, lowest), misplaced.base, extent)
                            .await?
                    {
                        let problem = format!(
                            "a batch has base offset {}; expected {lowest}",
                            misplaced.base
                        );
                        found.push(self.damage(
                            misplaced.position..misplaced.end(),
                            lowest..place.base,
                            problem,
                        ));
                        (scan, floor) = (self.scan_from(at, extent.size, place.base), place.base);
                        continue;
                    }
                    let next = self.valid_after((at, floor), end, extent).await?;
                    let (end, next_offset) = next.map_or((extent.size, extent.next), |next| {
                        (next.position, next.base)
                    });
                    found.push(self.damage(at..end, floor..next_offset, problem));
                    scan = self.scan_from(end, extent.size, next_offset);
                    floor = next_offset;
                    continue;
                }
            };
            // The CRC does not cover the leader epoch.
            if place.epoch < epoch {
                let problem = format!(
                    "the batch at offset {} has leader epoch {}; expected {epoch} or later",
                    place.base, place.epoch
                );
                found.push(self.damage(at..place.end(), floor..place.next, problem));
            }
            before = (place.base > floor).then_some((place, floor));
            (floor, epoch) = (place.next, epoch.max(place.epoch));
            if let Some(pace) = pace {
                pace.throttle(usize::try_from(place.size).unwrap_or(usize::MAX))
                    .await;
                if pace.is_stopped() {
                    return Ok(None);
                }
            }
        }
        Ok(Some(found))
    }

    fn scan_from(&self, position: u64, end: u64, floor: Offset) -> Scan<'_> {
        Scan::new(&self.log, &self.path, position, end, floor).chunks(RECOVERY_CHUNK_BYTES)
    }

    /// Returns the valid batch at a position if its offsets are below those of the previous batch.
    /// In that case the previous batch has a wrong base offset, which the CRC does not cover.
    async fn valid_below(
        &self,
        (position, lowest): (u64, Offset),
        below: Offset,
        extent: Extent,
    ) -> Result<Option<BatchPosition>, Error> {
        let place = next_valid(
            &mut self.scan_from(position, extent.size, lowest),
            extent.next,
        )
        .await?;
        Ok(place.ok().flatten().filter(|place| place.base < below))
    }

    /// Returns the first valid batch after a damaged one. Tries the position from the damaged
    /// header first, then every position.
    async fn valid_after(
        &self,
        (position, floor): (u64, Offset),
        claimed_end: Option<u64>,
        extent: Extent,
    ) -> Result<Option<BatchPosition>, Error> {
        // If no valid batch starts there, the length is wrong or the next batch is damaged too.
        if let Some(end) = claimed_end
            && let Ok(next) =
                next_valid(&mut self.scan_from(end, extent.size, floor), extent.next).await?
        {
            return Ok(next);
        }
        let mut at = position + 1;
        while at + BATCH_HEADER_BYTES as u64 <= extent.size {
            let len = usize::try_from(extent.size - at)
                .unwrap_or(usize::MAX)
                .min(RECOVERY_CHUNK_BYTES);
            let chunk = self
                .log
                .read_at(at, len)
                .await
                .map_err(Error::io("read", &self.path))?;
            let starts = chunk.len().saturating_sub(BATCH_HEADER_BYTES - 1);
            for start in (0..starts).filter(|start| Batch::is_plausible_header(&chunk[*start..])) {
                let is_plausible = Batch::header(&chunk.slice(start..)).is_ok_and(|batch| {
                    batch.base_offset() >= floor && batch.next_offset() <= extent.next
                });
                if is_plausible
                    && let Ok(Some(place)) = next_valid(
                        &mut self.scan_from(at + start as u64, extent.size, floor),
                        extent.next,
                    )
                    .await?
                {
                    return Ok(Some(place));
                }
            }
            if starts == 0 {
                break;
            }
            at += starts as u64;
        }
        Ok(None)
    }

    pub(super) fn damage(
        &self,
        bytes: Range<u64>,
        offsets: Range<Offset>,
        problem: String,
    ) -> Damage {
        Damage {
            path: self.path().to_owned(),
            bytes,
            offsets,
            problem,
        }
    }

    /// Adds damage to the known list and returns the part that is new.
    pub(super) fn add_damages(&self, mut found: Vec<Damage>) -> Vec<Damage> {
        let mut damages = self.damages.lock();
        found.retain(|damage| {
            let at = damages.partition_point(|known| known.bytes.start < damage.bytes.start);
            let is_new = damages
                .get(at)
                .is_none_or(|known| known.bytes.start != damage.bytes.start);
            if is_new {
                damages.insert(at, damage.clone());
            }
            is_new
        });
        found
    }

    /// Removes damage in bytes that were truncated.
    pub(super) fn forget_damages_from(&self, position: u64) {
        self.damages
            .lock()
            .retain(|damage| damage.bytes.start < position);
    }

    /// Returns the first damage that ends after the start of a batch.
    pub fn damage_from(&self, place: &BatchPosition) -> Option<Damage> {
        self.damages
            .lock()
            .iter()
            .find(|damage| damage.bytes.end > place.position)
            .cloned()
    }

    /// Returns the damage that contains `offset`.
    pub fn damage_at(&self, offset: Offset) -> Option<Damage> {
        self.damages
            .lock()
            .iter()
            .find(|damage| damage.offsets.contains(&offset))
            .cloned()
    }

    /// Returns the end of the last damage between a position and the batch with `offset`, where a
    /// scan for that batch can start.
    pub(super) fn past_damage(&self, position: u64, offset: Offset) -> Option<Extent> {
        let damages = self.damages.lock();
        let before = damages
            .iter()
            .rev()
            .find(|damage| damage.offsets.end <= offset)?;
        (before.bytes.end > position).then_some(Extent {
            size: before.bytes.end,
            next: before.offsets.end,
        })
    }

    /// Returns the number of known damaged ranges.
    pub fn damage_count(&self) -> usize {
        self.damages.lock().len()
    }
}
