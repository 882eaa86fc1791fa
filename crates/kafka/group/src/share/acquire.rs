//! Acquisition: a member gets available records, each with a lock.

use super::partition::SharePartition;
use super::run::{Lock, Phase};
use std::ops::Range;
use std::sync::Arc;

/// Records that a member requests.
#[derive(Debug, Clone)]
pub struct AcquireRequest {
    pub member: Arc<str>,
    /// Maximum number of records. Whole batches may exceed it unless `is_limit_strict` is set.
    pub records_max: i64,
    /// Set if the maximum is strict (KIP-1206, record-limit mode).
    pub is_limit_strict: bool,
    /// Preferred number of records per acquired range.
    pub batch_records: i64,
}

/// Result of reading the log for a member.
#[derive(Debug, Clone, Copy)]
pub struct Read<'a> {
    /// Start offset of the read.
    pub from: i64,
    /// Offset ranges of the record batches, in order.
    pub batches: &'a [Range<i64>],
    /// Offset ranges of aborted transactions, in order. Empty if the group reads uncommitted
    /// records.
    pub aborted: &'a [Range<i64>],
}

impl Read<'_> {
    /// End of the batch that contains `offset`. An offset that compaction removed between two
    /// batches counts as a batch of its own.
    fn batch_end(&self, offset: i64) -> i64 {
        self.batches
            .iter()
            .find(|batch| batch.contains(&offset))
            .map_or(offset + 1, |batch| batch.end)
    }
}

/// Range of acquired records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acquired {
    /// First offset.
    pub first: i64,
    /// Last offset, inclusive.
    pub last: i64,
    /// Delivery count, including this delivery.
    pub count: i16,
}

/// An acquisition in progress.
struct Acquisition<'a> {
    request: &'a AcquireRequest,
    read: &'a Read<'a>,
    lock: Lock,
    /// Number of records that can still be acquired.
    left: i64,
    acquired: Vec<Acquired>,
}

impl Acquisition<'_> {
    /// Returns the offset at which the acquisition stops within `range`, rounded up to the end of a
    /// batch.
    fn end_within(&self, range: &Range<i64>) -> i64 {
        if self.left >= range.end - range.start {
            return range.end;
        }
        self.read
            .batch_end(range.start + self.left - 1)
            .min(range.end)
    }

    fn record(&mut self, range: &Range<i64>, count: i16) {
        self.left -= range.end - range.start;
        self.acquired.push(Acquired {
            first: range.start,
            last: range.end - 1,
            count,
        });
    }
}

impl SharePartition {
    /// Acquires available records of `read` for a member.
    pub fn acquire(
        &mut self,
        request: &AcquireRequest,
        read: &Read<'_>,
        now_ms: u64,
    ) -> Vec<Acquired> {
        let (Some(first), Some(last)) = (read.batches.first(), read.batches.last()) else {
            return Vec::new();
        };
        self.archive_missing(read.from..first.start);
        let Some((left, limit)) = self.bounds(request, read.from, last.end) else {
            return Vec::new();
        };
        let lock = Lock {
            member: request.member.clone(),
            until: now_ms.saturating_add(self.limits.lock_ms),
        };
        let mut acquisition = Acquisition {
            request,
            read,
            lock,
            left,
            acquired: Vec::new(),
        };
        let from = first.start.max(self.start);
        let can_continue = self.acquire_in_flight(&(from..limit.min(self.end)), &mut acquisition);
        if can_continue && acquisition.left > 0 && limit > self.end {
            self.acquire_new(from.max(self.end)..limit, &mut acquisition);
        }
        let Acquisition {
            lock, mut acquired, ..
        } = acquisition;
        if !acquired.is_empty() {
            self.next_lock_expiry = self.next_lock_expiry.min(lock.until);
        }
        for aborted in read.aborted {
            acquired = self.archive_aborted(acquired, aborted);
        }
        self.forget_completed(&(read.from..limit));
        self.advance_start();
        acquired
    }

    /// Limits of the acquisition: number of records and end offset. At the limit of records in
    /// flight, a member can acquire only records that are already in flight.
    fn bounds(&self, request: &AcquireRequest, from: i64, read_end: i64) -> Option<(i64, i64)> {
        let room = self.limits.in_flight_max - self.occupied();
        let (left, limit) = if room > 0 {
            (request.records_max.min(room), read_end)
        } else {
            (
                request.records_max.min(self.end - from),
                read_end.min(self.end),
            )
        };
        (left > 0).then_some((left, limit))
    }

    /// Archives available records in `range` that compaction has removed from the log.
    fn archive_missing(&mut self, range: Range<i64>) {
        for (_, run) in self.runs.cut(&range) {
            if run.phase == Phase::Available {
                run.phase = Phase::Archived;
            }
        }
        self.runs.join(&range);
        self.advance_start();
    }

    /// Acquires records that are available again or were skipped before. Returns whether new
    /// records can follow.
    fn acquire_in_flight(&mut self, range: &Range<i64>, acquisition: &mut Acquisition<'_>) -> bool {
        let mut at = range.start;
        for delivery_range in self.delivery_ranges.overlapping(range) {
            let can_continue = self.acquire_skipped(at..delivery_range.start, acquisition);
            if !can_continue
                || acquisition.left <= 0
                || !self.reacquire(&delivery_range, range, acquisition)
            {
                return false;
            }
            at = delivery_range.end;
        }
        self.acquire_skipped(at..range.end, acquisition)
    }

    /// Acquires records that an earlier delivery skipped.
    fn acquire_skipped(&mut self, range: Range<i64>, acquisition: &mut Acquisition<'_>) -> bool {
        for (part, _) in self.available(&range) {
            if acquisition.left <= 0 {
                return false;
            }
            self.acquire_new_batches(part, acquisition);
        }
        true
    }

    /// Acquires released records of `delivery_range`, a range that was first delivered as a whole.
    /// Records with a high delivery count are delivered in smaller groups, and separately from
    /// other records.
    fn reacquire(
        &mut self,
        delivery_range: &Range<i64>,
        range: &Range<i64>,
        acquisition: &mut Acquisition<'_>,
    ) -> bool {
        let available = self
            .available(&(delivery_range.start.max(range.start)..delivery_range.end.min(range.end)));
        let is_throttled = available
            .iter()
            .any(|(_, count)| *count >= self.limits.throttle_threshold());
        if is_throttled && !acquisition.acquired.is_empty() {
            return false;
        }
        let limit = if acquisition.request.is_limit_strict {
            acquisition.left
        } else {
            i64::MAX
        };
        let mut throttled = None;
        let mut taken = 0;
        for (part, count) in available {
            let is_last_delivery = self.is_last_delivery(count);
            if taken >= limit || (is_last_delivery && taken > 0) {
                break;
            }
            if count >= self.limits.throttle_threshold() {
                throttled = throttled.or_else(|| Some(self.throttled_count(delivery_range, count)));
            }
            // The member may already have more records than the reduced number.
            let most = throttled
                .filter(|throttled| taken < *throttled)
                .map_or(limit, |throttled| limit.min(throttled))
                - taken;
            let end =
                part.end.min(
                    part.start
                        .saturating_add(if is_last_delivery { 1 } else { most }),
                );
            self.lock(
                &(part.start..end),
                count.saturating_add(1),
                &acquisition.lock,
            );
            acquisition.record(&(part.start..end), count.saturating_add(1));
            taken += end - part.start;
            if is_last_delivery || throttled == Some(taken) {
                break;
            }
        }
        !(is_throttled && taken > 0)
    }

    /// Available records in `range` with their delivery counts.
    fn available(&self, range: &Range<i64>) -> Vec<(Range<i64>, i16)> {
        if range.start >= range.end {
            return Vec::new();
        }
        let runs = self.runs.within(range);
        let available =
            runs.filter(|(_, run)| run.phase == Phase::Available && run.end > range.start);
        available
            .map(|(first, run)| (first.max(range.start)..run.end.min(range.end), run.count))
            .collect()
    }

    /// Returns whether the next delivery is the last one, so that the record must be delivered
    /// alone.
    const fn is_last_delivery(&self, count: i16) -> bool {
        self.limits.deliveries_max > 2 && count >= self.limits.deliveries_max - 1
    }

    /// Reduced number of records per delivery: half as many with each further delivery.
    fn throttled_count(&self, delivery_range: &Range<i64>, count: i16) -> i64 {
        let halvings = u32::try_from(count - self.limits.throttle_threshold() + 1).unwrap_or(0);
        (delivery_range.end - delivery_range.start)
            .checked_shr(halvings)
            .unwrap_or(0)
            .max(1)
    }

    fn lock(&mut self, range: &Range<i64>, count: i16, lock: &Lock) {
        for (_, run) in self.runs.cut(range) {
            (run.count, run.phase) = (count, Phase::Acquired(lock.clone()));
        }
        self.runs.join(range);
    }

    /// Acquires new records. Offsets that the log does not contain are completed.
    fn acquire_new(&mut self, range: Range<i64>, acquisition: &mut Acquisition<'_>) {
        if self.runs.is_empty() {
            self.start = range.start;
        } else {
            self.runs.push(self.end..range.start, 0, Phase::Missing);
        }
        let range = range.start..acquisition.end_within(&range);
        self.runs.push(range.clone(), 0, Phase::Available);
        self.end = range.end;
        self.acquire_new_batches(range, acquisition);
    }

    /// Acquires new records up to the end of the last batch. With a strict limit, the records
    /// beyond the limit stay available for the next request.
    fn acquire_new_batches(&mut self, range: Range<i64>, acquisition: &mut Acquisition<'_>) {
        let range = range.start..acquisition.end_within(&range);
        if acquisition.request.is_limit_strict {
            let acquired = range.start..range.end.min(range.start.saturating_add(acquisition.left));
            self.delivery_ranges.add(&range);
            self.search_from = self.search_from.min(range.start);
            self.lock(&acquired, 1, &acquisition.lock);
            return acquisition.record(&acquired, 1);
        }
        self.lock(&range, 1, &acquisition.lock);
        let mut first = range.start;
        let batches = acquisition.read.batches;
        for batch in batches.iter().take_while(|batch| batch.start < range.end) {
            if batch.start - first >= acquisition.request.batch_records.max(1) {
                self.delivery_ranges.add(&(first..batch.start));
                acquisition.record(&(first..batch.start), 1);
                first = batch.start;
            }
        }
        self.delivery_ranges.add(&(first..range.end));
        acquisition.record(&(first..range.end), 1);
    }

    /// Removes the records of an aborted transaction from the acquired ranges.
    fn archive_aborted(&mut self, acquired: Vec<Acquired>, aborted: &Range<i64>) -> Vec<Acquired> {
        let mut kept = Vec::with_capacity(acquired.len());
        for one in acquired {
            let taken = one.first.max(aborted.start)..(one.last + 1).min(aborted.end);
            if taken.start >= taken.end {
                kept.push(one);
                continue;
            }
            self.runs
                .cut(&taken)
                .for_each(|(_, run)| run.phase = Phase::Archived);
            self.runs.join(&taken);
            let sides = [
                Acquired {
                    last: taken.start - 1,
                    ..one
                },
                Acquired {
                    first: taken.end,
                    ..one
                },
            ];
            kept.extend(sides.into_iter().filter(|side| side.first <= side.last));
        }
        kept
    }
}
