//! Scrubbing: reads closed segments to detect damage in records that no consumer reads.

use super::Log;
use crate::error::Error;
use crate::pace::Pace;
use crate::segment::{Damage, Intact, Segment};
use millstream_types::Offset;
use std::ops::Range;
use std::sync::Arc;

/// Result of a scrub.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scrubbed {
    /// Number of bytes read.
    pub bytes: u64,
    /// Damage in log order.
    pub damages: Vec<Damage>,
}

impl Log {
    /// Reads the closed segments and checks each batch. Damaged batches are no longer served.
    /// Appends and reads run concurrently; segments that are compacted or deleted meanwhile are
    /// skipped. Returns `None` if the node is stopping.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn scrub(&self, pace: &Pace) -> Result<Option<Scrubbed>, Error> {
        let mut scrubbed = Scrubbed::default();
        let mut after = None;
        while let Some(segment) = self.closed_after(after) {
            after = Some(segment.base);
            let Some(damages) = segment.scrub(pace).await? else {
                return Ok(None);
            };
            scrubbed.bytes += segment.size();
            scrubbed.damages.extend(damages);
        }
        Ok(Some(scrubbed))
    }

    /// Checks the batches near `from` after a reader found a damaged one. Returns newly found
    /// damage, which is no longer served.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn check_near(&self, from: Offset, max_bytes: usize) -> Result<Vec<Damage>, Error> {
        let found = self
            .0
            .state
            .lock()
            .segments
            .range(..=from)
            .next_back()
            .map(|(_, segment)| segment.clone());
        match found {
            Some(segment) => segment.check_near(from, max_bytes).await,
            None => Ok(Vec::new()),
        }
    }

    /// Returns the first intact batches at these offsets, for the repair of another replica.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn read_intact(&self, offsets: &Range<Offset>) -> Result<Intact, Error> {
        self.0.usable()?;
        let mut intact = Intact::read(&self.0.segments(), offsets).await?;
        intact.skips_damage |= !self.missing().is_empty();
        Ok(intact)
    }

    /// Writes the batches of another replica over known damage, if they are the damaged ones.
    /// Returns whether the damage has become smaller.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn patch(&self, damage: &Damage, copy: &Intact) -> Result<bool, Error> {
        let _writer = self.0.writer.lock().await;
        let _removal_guard = self.0.removal_lock.lock().await;
        self.0.writable()?;
        // A truncation or a compaction may have removed the damage meanwhile.
        let segment = self.0.segments().into_iter().find(|segment| {
            segment.path() == damage.path
                && (segment.damages().iter()).any(|known| known.bytes == damage.bytes)
        });
        let patch = copy.patch_for(damage, &self.epochs(), self.config().compact);
        match segment.zip(patch) {
            Some((segment, patch)) => segment.patch(damage, patch).await,
            None => Ok(false),
        }
    }

    /// Returns the known damage in log order.
    #[must_use]
    pub fn damages(&self) -> Vec<Damage> {
        let segments = self.0.segments();
        segments.iter().flat_map(|one| one.damages()).collect()
    }

    /// Returns the number of known damaged ranges.
    #[must_use]
    pub fn damage_count(&self) -> usize {
        self.0
            .segments()
            .iter()
            .map(|segment| segment.damage_count())
            .sum()
    }

    /// Returns whether the log still has records that were not checked since it was opened.
    #[must_use]
    pub fn has_unchecked(&self) -> bool {
        self.0
            .segments()
            .iter()
            .any(|segment| segment.unchecked().size > 0)
    }

    /// Returns whether the log has known damage or unchecked records.
    #[must_use]
    pub fn needs_scrub(&self) -> bool {
        self.0
            .segments()
            .iter()
            .any(|segment| segment.unchecked().size > 0 || segment.damage_count() > 0)
    }

    /// Marks all current records as unchecked, because they were copied from a log with damage or
    /// unchecked records.
    pub fn mark_unchecked(&self) {
        self.0
            .segments()
            .iter()
            .for_each(|segment| segment.set_unchecked(segment.extent()));
    }

    /// Checks the records that were not checked when the log was opened. Until then reads check
    /// them. Returns `None` if the node is stopping.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn scrub_unchecked(&self, pace: &Pace) -> Result<Option<Scrubbed>, Error> {
        let mut scrubbed = Scrubbed::default();
        for segment in self.0.segments() {
            let size = segment.unchecked().size;
            if size > 0 {
                let Some(damages) = segment.scrub_unchecked(pace).await? else {
                    return Ok(None);
                };
                scrubbed.bytes += size;
                scrubbed.damages.extend(damages);
            }
        }
        Ok(Some(scrubbed))
    }

    /// Returns the first closed segment after the one at `base`.
    fn closed_after(&self, base: Option<Offset>) -> Option<Arc<Segment>> {
        let state = self.0.state.lock();
        let from = base.map_or(Offset::ZERO, |base| base + 1);
        let mut rest = state.segments.range(from..);
        let (_, segment) = rest.next()?;
        rest.next().map(|_| segment.clone())
    }
}
