//! Acquisition: a member gets available records, each with a lock.

use super::partition::SharePartition;
use super::run::{Lock, Phase};
use std::ops::Range;
use std::sync::Arc;

/// Records that a member requests.
#[derive(Debug, Clone)]
pub struct AcquireRequest {
    pub member: Arc<str>,
    /// Maximum number of records. Whole batches may exceed it unless `keeps_limit` is set.
    pub records_max: i64,
    /// Set if the maximum is strict (KIP-1206, record-limit mode).
    pub keeps_limit: bool,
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
    /// Offset ranges of aborted transactions, in order. Empty if the group reads uncommitted records.
    pub aborted: &'a [Range<i64>],
}

impl Read<'_> {
    /// End of the batch that contains `offset`. An offset that compaction removed between two batches counts as a batch of its own.
    fn batch_end(&self, offset: i64) -> i64 {
        self.batches.iter().find(|batch| batch.contains(&offset)).map_or(offset + 1, |batch| batch.end)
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
    wish: &'a AcquireRequest,
    read: &'a Read<'a>,
    lock: Lock,
    /// Number of records that can still be acquired.
    left: i64,
    given: Vec<Acquired>,
}

impl Acquisition<'_> {
    /// Returns the offset at which the acquisition stops within `range`, rounded up to the end of a batch.
    fn stop(&self, range: &Range<i64>) -> i64 {
        if self.left >= range.end - range.start {
            return range.end;
        }
        self.read.batch_end(range.start + self.left - 1).min(range.end)
    }

    fn give(&mut self, range: &Range<i64>, count: i16) {
        self.left -= range.end - range.start;
        self.given.push(Acquired { first: range.start, last: range.end - 1, count });
    }
}

impl SharePartition {
    /// Acquires available records of `read` for a member.
    pub fn acquire(&mut self, wish: &AcquireRequest, read: &Read<'_>, now_ms: u64) -> Vec<Acquired> {
        let (Some(first), Some(last)) = (read.batches.first(), read.batches.last()) else { return Vec::new() };
        self.archive_missing(read.from..first.start);
        let Some((left, limit)) = self.bounds(wish, read.from, last.end) else { return Vec::new() };
        let lock = Lock { member: wish.member.clone(), until: now_ms.saturating_add(self.limits.lock_ms) };
        let mut giving = Acquisition { wish, read, lock, left, given: Vec::new() };
        let from = first.start.max(self.start);
        let goes_on = self.give_again(&(from..limit.min(self.end)), &mut giving);
        if goes_on && giving.left > 0 && limit > self.end {
            self.give_new(from.max(self.end)..limit, &mut giving);
        }
        let Acquisition { lock, mut given, .. } = giving;
        if !given.is_empty() {
            self.lock_ends = self.lock_ends.min(lock.until);
        }
        for aborted in read.aborted {
            given = self.take_back(given, aborted);
        }
        self.go_on();
        given
    }

    /// Limits of the acquisition: number of records and end offset. At the limit of records in flight, a member can
    /// acquire only records that are already in flight.
    fn bounds(&self, wish: &AcquireRequest, from: i64, read_end: i64) -> Option<(i64, i64)> {
        let room = self.limits.in_flight_max - (self.end - self.start);
        let (left, limit) = if room > 0 {
            (wish.records_max.min(room), read_end)
        } else {
            (wish.records_max.min(self.end - from), read_end.min(self.end))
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
        self.go_on();
    }

    /// Acquires records that are available again or were skipped before. Returns whether new records can follow.
    fn give_again(&mut self, range: &Range<i64>, giving: &mut Acquisition<'_>) -> bool {
        let mut at = range.start;
        for together in self.together.touching(range) {
            let goes_on = self.give_passed_over(at..together.start, giving);
            if !goes_on || giving.left <= 0 || !self.give_back(&together, range, giving) {
                return false;
            }
            at = together.end;
        }
        self.give_passed_over(at..range.end, giving)
    }

    /// Acquires records that an earlier delivery skipped.
    fn give_passed_over(&mut self, range: Range<i64>, giving: &mut Acquisition<'_>) -> bool {
        for (part, _) in self.available(&range) {
            if giving.left <= 0 {
                return false;
            }
            self.give_first(part, giving);
        }
        true
    }

    /// Acquires released records of `together`, a range that was first delivered as a whole. Records with a high
    /// delivery count are delivered in smaller groups, and separately from other records.
    fn give_back(&mut self, together: &Range<i64>, range: &Range<i64>, giving: &mut Acquisition<'_>) -> bool {
        let available = self.available(&(together.start.max(range.start)..together.end.min(range.end)));
        let is_cautious = available.iter().any(|(_, count)| *count >= self.limits.cautious_from());
        if is_cautious && !giving.given.is_empty() {
            return false;
        }
        let limit = if giving.wish.keeps_limit { giving.left } else { i64::MAX };
        let mut few = None;
        let mut taken = 0;
        for (part, count) in available {
            let is_last_time = self.is_last_time(count);
            if taken >= limit || (is_last_time && taken > 0) {
                break;
            }
            if count >= self.limits.cautious_from() {
                few = few.or_else(|| Some(self.few_of(together, count)));
            }
            // The member may already have more records than the reduced number.
            let most = few.filter(|few| taken < *few).map_or(limit, |few| limit.min(few)) - taken;
            let end = part.end.min(part.start.saturating_add(if is_last_time { 1 } else { most }));
            self.lock(&(part.start..end), count.saturating_add(1), &giving.lock);
            giving.give(&(part.start..end), count.saturating_add(1));
            taken += end - part.start;
            if is_last_time || few == Some(taken) {
                break;
            }
        }
        !(is_cautious && taken > 0)
    }

    /// Available records in `range` with their delivery counts.
    fn available(&self, range: &Range<i64>) -> Vec<(Range<i64>, i16)> {
        if range.start >= range.end {
            return Vec::new();
        }
        let runs = self.runs.from(range.start).take_while(|(first, _)| *first < range.end);
        let available = runs.filter(|(_, run)| run.phase == Phase::Available && run.end > range.start);
        available.map(|(first, run)| (first.max(range.start)..run.end.min(range.end), run.count)).collect()
    }

    /// Returns whether the next delivery is the last one, so that the record must be delivered alone.
    const fn is_last_time(&self, count: i16) -> bool {
        self.limits.deliveries_max > 2 && count >= self.limits.deliveries_max - 1
    }

    /// Reduced number of records per delivery: half as many with each further delivery.
    fn few_of(&self, together: &Range<i64>, count: i16) -> i64 {
        let halvings = u32::try_from(count - self.limits.cautious_from() + 1).unwrap_or(0);
        (together.end - together.start).checked_shr(halvings).unwrap_or(0).max(1)
    }

    fn lock(&mut self, range: &Range<i64>, count: i16, lock: &Lock) {
        for (_, run) in self.runs.cut(range) {
            (run.count, run.phase) = (count, Phase::Acquired(lock.clone()));
        }
        self.runs.join(range);
    }

    /// Acquires new records. Offsets that the log does not contain are completed.
    fn give_new(&mut self, range: Range<i64>, giving: &mut Acquisition<'_>) {
        if self.runs.is_empty() {
            self.start = range.start;
        } else {
            self.runs.push(self.end..range.start, 0, Phase::Missing);
        }
        let range = range.start..giving.stop(&range);
        self.runs.push(range.clone(), 0, Phase::Available);
        self.end = range.end;
        self.give_first(range, giving);
    }

    /// Acquires new records up to the end of the last batch. With a strict limit, the records beyond the limit stay
    /// available for the next request.
    fn give_first(&mut self, range: Range<i64>, giving: &mut Acquisition<'_>) {
        let range = range.start..giving.stop(&range);
        if giving.wish.keeps_limit {
            let given = range.start..range.end.min(range.start.saturating_add(giving.left));
            self.together.add(&range);
            self.search_from = self.search_from.min(range.start);
            self.lock(&given, 1, &giving.lock);
            return giving.give(&given, 1);
        }
        self.lock(&range, 1, &giving.lock);
        let mut first = range.start;
        let batches = giving.read.batches;
        for batch in batches.iter().take_while(|batch| batch.start < range.end) {
            if batch.start - first >= giving.wish.batch_records.max(1) {
                self.together.add(&(first..batch.start));
                giving.give(&(first..batch.start), 1);
                first = batch.start;
            }
        }
        self.together.add(&(first..range.end));
        giving.give(&(first..range.end), 1);
    }

    /// Removes the records of an aborted transaction from the acquired ranges.
    fn take_back(&mut self, given: Vec<Acquired>, aborted: &Range<i64>) -> Vec<Acquired> {
        let mut kept = Vec::with_capacity(given.len());
        for one in given {
            let taken = one.first.max(aborted.start)..(one.last + 1).min(aborted.end);
            if taken.start >= taken.end {
                kept.push(one);
                continue;
            }
            self.runs.cut(&taken).for_each(|(_, run)| run.phase = Phase::Archived);
            self.runs.join(&taken);
            let sides = [Acquired { last: taken.start - 1, ..one }, Acquired { first: taken.end, ..one }];
            kept.extend(sides.into_iter().filter(|side| side.first <= side.last));
        }
        kept
    }
}
