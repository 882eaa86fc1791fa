//! Checks batches of a segment: all of them periodically, and those that were not checked at
//! opening before their first read.

use super::{Damage, Extent, Segment};
use crate::error::Error;
use crate::log::add_range;
use crate::pace::Pace;
use crate::scan::{BatchPosition, RECOVERY_CHUNK_BYTES};
use millstream_types::Offset;

impl Segment {
    /// Checks every batch. Besides the CRC this covers the base offset and leader epoch, which must
    /// continue those of the previous batch. The result replaces the known damage. Returns `None`
    /// if the node is stopping.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn scrub(&self, pace: &Pace) -> Result<Option<Vec<Damage>>, Error> {
        let extent = self.extent();
        let Some(found) = self
            .find_damage((0, self.base), extent.size, extent, Some(pace))
            .await?
        else {
            return Ok(None);
        };
        self.damages.lock().clone_from(&found);
        self.set_unchecked(Extent {
            size: 0,
            next: self.base,
        });
        Ok(Some(found))
    }

    /// Checks every batch of a segment that no node has open, up to the end of its file.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn all_damages(&self) -> Result<Vec<Damage>, Error> {
        let extent = self.extent();
        Ok(self
            .find_damage((0, self.base), extent.size, extent, None)
            .await?
            .unwrap_or_default())
    }

    /// Checks the batches that were not checked when the segment was opened. Until then reads check
    /// them.
    pub async fn scrub_unchecked(&self, pace: &Pace) -> Result<Option<Vec<Damage>>, Error> {
        let unchecked = self.unchecked();
        let Some(found) = self
            .find_damage((0, self.base), unchecked.size, unchecked, Some(pace))
            .await?
        else {
            return Ok(None);
        };
        self.add_damages(found.clone());
        self.set_unchecked(Extent {
            size: 0,
            next: self.base,
        });
        Ok(Some(found))
    }

    /// Checks unchecked batches from `start` on before a read. Returns the maximum size of the
    /// read, which is lower if batches must be checked, because the reader waits for the check.
    pub async fn check_before_read(
        &self,
        start: &BatchPosition,
        max_bytes: usize,
    ) -> Result<usize, Error> {
        let unchecked = self.unchecked();
        if start.position >= unchecked.size {
            return Ok(max_bytes);
        }
        let end = |bytes: usize| {
            start
                .position
                .saturating_add(bytes as u64)
                .max(start.end())
                .min(unchecked.size)
        };
        if self
            .verified
            .lock()
            .iter()
            .any(|range| range.start <= start.position && end(max_bytes) <= range.end)
        {
            return Ok(max_bytes);
        }
        let known = self
            .damage_from(start)
            .map_or(u64::MAX, |known| known.bytes.start);
        let until = known.min(end(RECOVERY_CHUNK_BYTES));
        if start.position < until
            && let Some(found) = self
                .find_damage((start.position, start.base), until, unchecked, None)
                .await?
        {
            self.add_damages(found);
            add_range(&mut self.verified.lock(), start.position..until);
        }
        Ok(if until == unchecked.size {
            max_bytes
        } else {
            max_bytes.min(RECOVERY_CHUNK_BYTES)
        })
    }

    /// Checks about `max_bytes` of batches from the one that contains `from`. Returns newly found
    /// damage and adds it to the known damage.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn check_near(&self, from: Offset, max_bytes: usize) -> Result<Vec<Damage>, Error> {
        let extent = self.extent();
        let (start, until) = match self.position_of(from).await {
            Ok(None) => return Ok(Vec::new()),
            Ok(Some(place)) => (
                (place.position, place.base),
                place.end().max(place.position + max_bytes as u64),
            ),
            // A header before the batch is damaged.
            Err(Error::Corrupt { .. }) => ((0, self.base), extent.size),
            Err(error) => return Err(error),
        };
        let found = self
            .find_damage(start, until.min(extent.size), extent, None)
            .await?
            .unwrap_or_default();
        Ok(self.add_damages(found))
    }

    /// Returns the prefix of the segment that is still unchecked.
    pub fn unchecked(&self) -> Extent {
        *self.unchecked.lock()
    }

    pub fn set_unchecked(&self, extent: Extent) {
        self.verified.lock().clear();
        *self.unchecked.lock() = extent;
    }
}
