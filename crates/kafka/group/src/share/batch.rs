//! Adjacent records with the same delivery state, as stored and sent.

use serde::{Deserialize, Serialize};

/// Delivery state of a record. Stored and sent: never renumber.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Delivery {
    /// Any member can acquire the record.
    Available,
    /// A member holds the record. Never stored.
    Acquired,
    /// The record was processed.
    Acknowledged,
    /// The record was rejected, reached the delivery count limit, or does not exist.
    Archived,
}

impl Delivery {
    /// Stored number.
    #[must_use]
    pub const fn id(self) -> i8 {
        match self {
            Self::Available => 0,
            Self::Acquired => 1,
            Self::Acknowledged => 2,
            Self::Archived => 4,
        }
    }

    /// State for a stored number.
    #[must_use]
    pub const fn of_id(id: i8) -> Option<Self> {
        match id {
            0 => Some(Self::Available),
            1 => Some(Self::Acquired),
            2 => Some(Self::Acknowledged),
            4 => Some(Self::Archived),
            _ => None,
        }
    }

    /// Returns whether the record is never delivered again.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// Adjacent records with the same delivery state and count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateBatch {
    /// First offset.
    pub first: i64,
    /// Last offset, inclusive.
    pub last: i64,
    pub delivery: Delivery,
    /// Delivery count.
    pub count: i16,
}

impl StateBatch {
    /// Returns whether `next` continues this batch with the same state.
    fn continues_with(&self, next: &Self) -> bool {
        self.last + 1 == next.first && (self.delivery, self.count) == (next.delivery, next.count)
    }
}

/// Merges adjacent batches with the same state. The input is sorted by offset.
pub(super) fn merge_adjacent(batches: impl IntoIterator<Item = StateBatch>) -> Vec<StateBatch> {
    let mut joined: Vec<StateBatch> = Vec::new();
    for batch in batches {
        match joined.last_mut() {
            Some(before) if before.continues_with(&batch) => before.last = batch.last,
            _ => joined.push(batch),
        }
    }
    joined
}

/// Replaces parts of `batches` by `newer` and drops everything below `start`. Each list is sorted
/// and has no overlapping batches.
pub(super) fn overlay(batches: &[StateBatch], newer: &[StateBatch], start: i64) -> Vec<StateBatch> {
    let mut kept: Vec<StateBatch> = batches.to_vec();
    for new in newer {
        let cut = kept.into_iter().flat_map(|old| {
            let before = StateBatch {
                last: old.last.min(new.first - 1),
                ..old
            };
            let after = StateBatch {
                first: old.first.max(new.last + 1),
                ..old
            };
            [before, after]
                .into_iter()
                .filter(|part| part.first <= part.last)
        });
        kept = cut.collect();
        let at = kept.partition_point(|old| old.first < new.first);
        kept.insert(at, *new);
    }
    let above = kept.into_iter().filter(|batch| batch.last >= start);
    merge_adjacent(above.map(|batch| StateBatch {
        first: batch.first.max(start),
        ..batch
    }))
}
