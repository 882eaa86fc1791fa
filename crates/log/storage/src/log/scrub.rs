//! Scrubbing: reads closed segments to detect damage in records that no consumer reads.

use super::Log;
use crate::error::Error;
use crate::pace::Pace;
use crate::segment::{Damage, Segment};
use millstream_types::Offset;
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
