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
    /// Wait before the second delivery (`share.retry.backoff.ms`). Above 0, only uncompleted
    /// records count as in flight.
    pub backoff_ms: u64,
    /// Limit of the doubling waits (`share.retry.backoff.max.ms`).
    pub backoff_max_ms: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            in_flight_max: 2_000,
            deliveries_max: 5,
            lock_ms: 30_000,
            has_dead_letter_queue: true,
            backoff_ms: 1_000,
            backoff_max_ms: 600_000,
        }
    }
}

impl Limits {
    /// Delivery count from which fewer records are delivered together, so that a poison record does
    /// not affect others.
    pub(super) fn throttle_threshold(&self) -> i16 {
        (self.deliveries_max / 2 + self.deliveries_max % 2).max(2)
    }

    pub(super) const fn has_backoff(&self) -> bool {
        self.backoff_ms > 0
    }

    /// End of the wait after delivery number `count`, or `None` if there is no wait.
    pub(super) fn backoff_end(&self, count: i16, now_ms: u64) -> Option<u64> {
        let doublings = u32::try_from(count).ok()?.checked_sub(1)?;
        let factor = 2_u64.saturating_pow(doublings);
        let wait_ms = self
            .backoff_ms
            .saturating_mul(factor)
            .min(self.backoff_max_ms);
        (wait_ms > 0).then(|| now_ms.saturating_add(wait_ms))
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
    /// No lock or backoff ends before this time.
    pub(super) next_lock_expiry: u64,
}

impl SharePartition {
    /// Creates a partition without records in flight that is read from `start`.
    #[must_use]
    pub fn new(start: i64, limits: Limits) -> Self {
        let mut runs = Runs::default();
        runs.merges_completed = limits.has_backoff();
        Self {
            limits,
            runs,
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
        partition.forget_completed(&(start..partition.end));
        partition.advance_start();
        Ok(partition)
    }

    /// Starts the backoff of the released records of a loaded partition, whose rest is not stored.
    pub fn restart_backoffs(&mut self, now_ms: u64) {
        for (_, run) in self.runs.cut(&(self.start..self.end)) {
            if run.phase == Phase::Available
                && let Some(until) = self.limits.backoff_end(run.count, now_ms)
            {
                run.phase = Phase::Waiting(until);
                self.next_lock_expiry = self.next_lock_expiry.min(until);
            }
        }
    }

    /// Ends the backoffs that are over, before [`Self::expire`]. Returns whether there were any.
    pub fn end_backoffs(&mut self, now_ms: u64) -> bool {
        if now_ms < self.next_lock_expiry {
            return false;
        }
        let all = self.start..self.end;
        let mut has_ended = false;
        for (first, run) in self.runs.cut(&all) {
            if matches!(run.phase, Phase::Waiting(until) if until <= now_ms) {
                run.phase = Phase::Available;
                self.search_from = self.search_from.min(first);
                has_ended = true;
            }
        }
        if has_ended {
            self.runs.join(&all);
        }
        has_ended
    }

    /// Changes the limits. Existing locks keep their duration.
    pub const fn limit(&mut self, limits: Limits) {
        self.limits = limits;
        self.runs.merges_completed = limits.has_backoff();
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
        self.occupied() < self.limits.in_flight_max || self.next_fetch_offset() < self.end
    }

    /// Returns whether no record is locked or in its backoff and no write is in progress, so that the
    /// stored state is complete.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let mut runs = self.runs.iter();
        runs.all(|(_, run)| run.phase == Phase::Available || run.phase.is_final())
    }

    /// Number of runs and delivery ranges in memory.
    #[must_use]
    pub fn entries(&self) -> usize {
        self.runs.iter().count() + self.delivery_ranges.len()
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

    /// Number of offsets that count against the limit of records in flight. Kafka counts all from
    /// the start, so that one record in its backoff would stop the partition.
    pub(super) fn occupied(&self) -> i64 {
        if !self.limits.has_backoff() {
            return self.end - self.start;
        }
        let open = self.runs.iter().filter(|(_, run)| !run.phase.is_final());
        open.map(|(first, run)| run.end - first).sum()
    }

    /// Drops the completed delivery ranges in `offsets`, whose number only Kafka's window limits.
    pub(super) fn forget_completed(&mut self, offsets: &Range<i64>) {
        if !self.limits.has_backoff() {
            return;
        }
        for range in self.delivery_ranges.overlapping(offsets) {
            if self
                .runs
                .within(&range)
                .all(|(_, run)| run.phase.is_final())
            {
                self.delivery_ranges.remove(&range);
            }
        }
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
            Phase::Available | Phase::Waiting(_) => Delivery::Available,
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
