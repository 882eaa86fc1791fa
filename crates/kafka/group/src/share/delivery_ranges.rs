//! Ranges of records that were first delivered together. While a range has records in flight, its
//! released records are redelivered together. After repeated failures, the size of the range
//! determines how many records are delivered at once.

use std::collections::BTreeMap;
use std::ops::Range;

/// First offset to end offset (exclusive) of each range.
#[derive(Debug, Clone, Default)]
pub(super) struct DeliveryRanges(BTreeMap<i64, i64>);

impl DeliveryRanges {
    /// Adds a delivered or restored range, which does not overlap others.
    pub(super) fn add(&mut self, range: &Range<i64>) {
        self.0.insert(range.start, range.end);
    }

    /// Complete ranges that overlap `range`, in order.
    pub(super) fn overlapping(&self, range: &Range<i64>) -> Vec<Range<i64>> {
        if range.start >= range.end {
            return Vec::new();
        }
        let before = self
            .0
            .range(..=range.start)
            .next_back()
            .filter(|(_, end)| **end > range.start);
        let from = before.map_or(range.start, |(first, _)| *first);
        self.0
            .range(from..range.end)
            .map(|(first, end)| *first..*end)
            .collect()
    }

    pub(super) fn remove(&mut self, range: &Range<i64>) {
        self.0.remove(&range.start);
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Removes ranges below `start`.
    pub(super) fn forget_below(&mut self, start: i64) {
        while let Some(entry) = self.0.first_entry()
            && *entry.get() <= start
        {
            entry.remove();
        }
    }
}
