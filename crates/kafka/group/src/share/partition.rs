//! A partition as one share group sees it: the records in flight and the next offset to read.
//!
//! ```text
//!   offsets:  completed ...     |  in flight: runs without a gap   |  not read yet ...
//!                               ^ start                            ^ end
//! ```

use super::batch::{Delivery, StateBatch};
use super::delivery_ranges::DeliveryRanges;
use super::run::{Phase, Runs};
use crate::Error;
use millstream_types::{Ticket, TimestampMs};
use std::collections::BTreeMap;
use std::ops::Range;

/// Limits of deliveries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Approximate maximum of offsets in flight (`share.partition.max.record.locks`).
    pub in_flight_max: i64,
    /// Delivery count limit (`share.delivery.count.limit`).
    pub deliveries_max: i16,
    /// Duration of a lock (`share.record.lock.duration.ms`).
    pub lock_ms: u64,
    /// Set if the group has a dead-letter topic.
    pub has_dead_letter_queue: bool,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            in_flight_max: 2_000,
            deliveries_max: 5,
            lock_ms: 30_000,
            has_dead_letter_queue: false,
        }
    }
}

impl Limits {
    /// Delivery count from which fewer records are delivered together, so that a poison record does
    /// not affect others.
    pub(super) fn throttle_threshold(&self) -> i16 {
        (self.deliveries_max / 2 + self.deliveries_max % 2).max(2)
    }
}

/// Records of one partition that are in flight for one share group.
#[derive(Debug, Clone)]
pub struct SharePartition {
    pub(super) limits: Limits,
    pub(super) runs: Runs,
    pub(super) delivery_ranges: DeliveryRanges,
    pub(super) start: i64,
    pub(super) end: i64,
    /// Offset ranges of the writes in progress.
    pub(super) pending: BTreeMap<Ticket, Vec<Range<i64>>>,
    pub(super) tickets: u64,
    /// No run below this offset is available.
    pub(super) search_from: i64,
    /// No lock expires before this time.
    pub(super) next_lock_expiry: u64,
}

impl SharePartition {
    /// Creates a partition without records in flight that is read from `start`.
    #[must_use]
    pub fn new(start: i64, limits: Limits) -> Self {
        Self {
            limits,
            runs: Runs::default(),
            delivery_ranges: DeliveryRanges::default(),
            start,
            end: start,
            pending: BTreeMap::new(),
            tickets: 0,
            search_from: start,
            next_lock_expiry: u64::MAX,
        }
    }

    /// Restores a stored partition. Offsets between the stored batches are available.
    ///
    /// # Errors
    /// `CorruptRecord` if the batches are unsorted or begin below `start`.
    pub fn loaded(start: i64, batches: &[StateBatch], limits: Limits) -> Result<Self, Error> {
        let mut partition = Self::new(start, limits);
        for batch in batches {
            if batch.first < partition.end || batch.last < batch.first || batch.last == i64::MAX {
                let field = "state batch";
                let why = "its offsets are not in order";
                return Err(Error::CorruptRecord {
                    field,
                    timestamp: TimestampMs(-1),
                    why,
                });
            }
            let end = batch.last + 1;
            partition
                .runs
                .push(partition.end..batch.first, 0, Phase::Available);
            partition.runs.push(
                batch.first..end,
                batch.count,
                Phase::settled(batch.delivery),
            );
            partition.delivery_ranges.add(&(batch.first..end));
            partition.end = end;
        }
        partition.advance_start();
        Ok(partition)
    }

    /// Changes the limits. Existing locks keep their duration.
    pub const fn limit(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// First offset that is not completed.
    #[must_use]
    pub const fn start(&self) -> i64 {
        self.start
    }

    /// Offset after the last delivered record.
    #[must_use]
    pub const fn end(&self) -> i64 {
        self.end
    }

    /// Next offset to read: the first record that is available again, or the first unread one.
    pub fn next_fetch_offset(&mut self) -> i64 {
        let mut runs = self.runs.from(self.search_from);
        let available = runs
            .find(|(_, run)| run.phase == Phase::Available)
            .map(|(first, _)| first);
        self.search_from = available.unwrap_or(self.end).max(self.start);
        self.search_from
    }

    /// Returns whether a record can be acquired now.
    pub fn has_room(&mut self) -> bool {
        self.end - self.start < self.limits.in_flight_max || self.next_fetch_offset() < self.end
    }

    /// Returns whether no record is locked and no write is in progress, so that the stored state is
    /// complete.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        !self
            .runs
            .iter()
            .any(|(_, run)| matches!(run.phase, Phase::Acquired(_) | Phase::Settling { .. }))
    }

    /// Time of the next [`Self::expire`], in elapsed milliseconds.
    #[must_use]
    pub const fn next_deadline(&self) -> u64 {
        self.next_lock_expiry
    }

    /// Moves the start to the new log start offset.
    pub fn update_log_start(&mut self, offset: i64) {
        if offset <= self.start {
            return;
        }
        // Splits the run at the offset.
        let _ = self.runs.cut(&(offset..offset)).count();
        while self.runs.pop_first_if(|first, _| first < offset).is_some() {}
        (self.start, self.end) = (offset, self.end.max(offset));
        self.advance_start();
    }

    /// Number of completed offsets from the start on, including those that are being written. Like
    /// Kafka, do not count missing records.
    pub(super) fn complete(&self) -> i64 {
        let settled = self.runs.iter().filter(|(_, run)| match &run.phase {
            Phase::Settling { to, .. } => to.is_final(),
            Phase::Missing => false,
            phase => phase.is_final(),
        });
        settled.map(|(first, run)| run.end - first).sum()
    }

    /// Moves the start past completed records.
    pub(super) fn advance_start(&mut self) {
        while let Some(run) = self.runs.pop_first_if(|_, run| run.phase.is_final()) {
            self.start = run.end;
        }
        if self.runs.is_empty() {
            self.start = self.end;
        }
        self.delivery_ranges.forget_below(self.start);
        self.search_from = self.search_from.max(self.start);
    }

    /// All records in flight, in order.
    #[must_use]
    pub fn in_flight(&self) -> Vec<StateBatch> {
        let delivery = |phase: &Phase| match phase {
            Phase::Available => Delivery::Available,
            Phase::Acquired(_) | Phase::Settling { .. } => Delivery::Acquired,
            Phase::Acknowledged => Delivery::Acknowledged,
            Phase::Archived | Phase::Missing => Delivery::Archived,
        };
        let runs = self.runs.iter();
        let batch = |(first, run): (i64, &super::run::Run)| StateBatch {
            first,
            last: run.end - 1,
            delivery: delivery(&run.phase),
            count: run.count,
        };
        super::batch::merge_adjacent(runs.map(batch))
    }
}
