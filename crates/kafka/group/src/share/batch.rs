//! Adjacent records with the same delivery state, as stored and sent.

use millstream_types::TimestampMs;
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
    /// A queue has delivered the record. It is stored as `Acquired` with a tagged field.
    Locked(StoredLock),
}

/// Lock on a message of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoredLock {
    pub first_received_at: TimestampMs,
    pub until: TimestampMs,
    /// Whole duration. It limits the lock on a node whose clock is behind.
    pub duration_ms: u32,
}

impl Delivery {
    /// Stored number.
    #[must_use]
    pub const fn id(self) -> i8 {
        match self {
            Self::Available => 0,
            Self::Acquired | Self::Locked(_) => 1,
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

/// Replaces parts of `kept` by `newer` and drops everything below `start`. Each list is sorted
/// and has no overlapping batches. It works in place, because a queue can have 240,000 batches.
pub(super) fn overlay(kept: &mut Vec<StateBatch>, newer: &[StateBatch], start: i64) {
    for new in newer {
        let from = kept.partition_point(|old| old.last < new.first);
        let to = from + kept[from..].partition_point(|old| old.first <= new.last);
        let before = kept[from..to].first().filter(|old| old.first < new.first);
        let before = before.map(|old| StateBatch {
            last: new.first - 1,
            ..*old
        });
        let after = kept[from..to].last().filter(|old| old.last > new.last);
        let after = after.map(|old| StateBatch {
            first: new.last + 1,
            ..*old
        });
        let around = from.saturating_sub(1)..kept.len().min(to + 1);
        let left = kept[around.start..from].first().copied();
        let right = kept[to..around.end].first().copied();
        let parts = [left, before, Some(*new), after, right];
        kept.splice(around, merge_adjacent(parts.into_iter().flatten()));
    }
    let below = kept.partition_point(|batch| batch.last < start);
    kept.drain(..below);
    if let Some(batch) = kept.first_mut() {
        batch.first = batch.first.max(start);
    }
}
