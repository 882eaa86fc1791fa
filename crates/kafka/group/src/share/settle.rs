//! Completion of acquired records by acknowledgement, release or an expired lock. It takes effect
//! after it is written.

use super::acknowledgement::{Acknowledgement, Kind};
use super::batch::{Delivery, StateBatch, merge_adjacent};
use super::partition::{Limits, SharePartition};
use super::run::{Lock, Phase};
use crate::Error;
use millstream_types::Ticket;
use std::ops::Range;
use std::sync::Arc;

/// Delay before a failed write is retried. The member keeps the records until then.
const RETRY_MS: u64 = 1_000;

/// Reason why a record becomes a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A member rejected it.
    Rejected,
    /// It reached the delivery count limit.
    DeliveryCountExceeded,
}

/// Records to copy to the dead-letter topic before they are archived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeadLetterRange {
    /// First offset.
    pub first: i64,
    /// Last offset, inclusive.
    pub last: i64,
    /// Delivery count.
    pub count: i16,
    pub cause: Cause,
}

/// A write of dead letters and then of the state. [`SharePartition::written`] takes the outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateWrite {
    /// Identifies the write.
    pub ticket: Ticket,
    /// First offset that is not completed.
    pub start: i64,
    /// Number of completed offsets from `start` on, after this write.
    pub complete: i64,
    /// Changed records, in order.
    pub batches: Vec<StateBatch>,
    /// Dead letters; empty without a dead-letter topic.
    pub dead_letters: Vec<DeadLetterRange>,
}

/// Result of a delivery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Accepted,
    Rejected,
    Missing,
    /// Deliver again, up to the limit.
    Released,
    /// Like `Released`: the session has ended.
    Returned,
}

impl Verdict {
    /// Next state, delivery count, and the reason if the record becomes a dead letter.
    fn of(self, count: i16, limits: &Limits) -> (Delivery, i16, Option<Cause>) {
        match self {
            Self::Accepted => (Delivery::Acknowledged, count, None),
            Self::Rejected => (Delivery::Archived, count, Some(Cause::Rejected)),
            Self::Missing => (Delivery::Archived, count, None),
            Self::Released | Self::Returned if count >= limits.deliveries_max => (
                Delivery::Archived,
                count,
                Some(Cause::DeliveryCountExceeded),
            ),
            Self::Released | Self::Returned => (Delivery::Available, count, None),
        }
    }
}

/// A decision in progress.
struct Settling {
    ticket: Ticket,
    ranges: Vec<Range<i64>>,
    dead_letters: Vec<DeadLetterRange>,
    renewed: Vec<Range<i64>>,
}

impl SharePartition {
    /// Acknowledges records of `member`, all or none. Returns `None` if only locks are renewed.
    ///
    /// # Errors
    /// `InvalidAcknowledgement` for offsets that were never delivered, `InvalidRecordState` for
    /// records that the member does not hold (any more).
    pub fn acknowledge(
        &mut self,
        member: &str,
        acknowledgement: &[Acknowledgement],
        now_ms: u64,
    ) -> Result<Option<StateWrite>, Error> {
        let mut settling = self.begin();
        for one in acknowledgement {
            if let Err(refused) = self.apply_acknowledgement(member, one, &mut settling) {
                self.complete_write(settling.ticket, &settling.ranges, false, now_ms);
                return Err(refused);
            }
        }
        for range in &settling.renewed {
            self.renew(range, now_ms);
        }
        Ok(self.write(settling))
    }

    /// Releases all records of a member whose session ended. As in Kafka, the records keep their
    /// increased delivery count, so that a record that crashes its consumers is archived
    /// eventually.
    pub fn release(&mut self, member: &str) -> Option<StateWrite> {
        self.release_matching(Verdict::Returned, |lock| &*lock.member == member)
    }

    /// Releases records with expired locks.
    pub fn expire(&mut self, now_ms: u64) -> Option<StateWrite> {
        if now_ms < self.next_lock_expiry {
            return None;
        }
        let write = self.release_matching(Verdict::Released, |lock| lock.until <= now_ms);
        let locks = self.runs.iter().filter_map(|(_, run)| match &run.phase {
            Phase::Acquired(lock) => Some(lock.until),
            Phase::Waiting(until) => Some(*until),
            _ => None,
        });
        self.next_lock_expiry = locks.min().unwrap_or(u64::MAX);
        write
    }

    /// Handles the outcome of a write. Returns whether records may have become available.
    pub fn written(&mut self, ticket: Ticket, is_stored: bool, now_ms: u64) -> bool {
        let Some(ranges) = self.pending.remove(&ticket) else {
            return false;
        };
        let start_before = self.start;
        let was_full = self.occupied() >= self.limits.in_flight_max;
        let from_ms = if is_stored {
            now_ms
        } else {
            now_ms.saturating_add(RETRY_MS)
        };
        let is_available = self.complete_write(ticket, &ranges, is_stored, from_ms);
        let has_new_room = was_full && self.occupied() < self.limits.in_flight_max;
        is_available || has_new_room || self.start > start_before
    }

    fn begin(&mut self) -> Settling {
        self.tickets += 1;
        Settling {
            ticket: Ticket(self.tickets),
            ranges: Vec::new(),
            dead_letters: Vec::new(),
            renewed: Vec::new(),
        }
    }

    fn release_matching(
        &mut self,
        verdict: Verdict,
        is_selected: impl Fn(&Lock) -> bool,
    ) -> Option<StateWrite> {
        let selected = self
            .runs
            .iter()
            .filter(|(_, run)| matches!(&run.phase, Phase::Acquired(lock) if is_selected(lock)));
        let selected: Vec<Range<i64>> = selected.map(|(first, run)| first..run.end).collect();
        let mut settling = self.begin();
        for range in selected {
            self.settle(range, verdict, &mut settling);
        }
        self.write(settling)
    }

    /// Applies an acknowledgement of adjacent records. Offsets below the start are already
    /// completed.
    fn apply_acknowledgement(
        &mut self,
        member: &str,
        acknowledgement: &Acknowledgement,
        settling: &mut Settling,
    ) -> Result<(), Error> {
        if acknowledgement.last < self.start {
            return Ok(());
        }
        self.check_known(acknowledgement)?;
        let mut at = acknowledgement.first.max(self.start);
        while at <= acknowledgement.last {
            let run_end = self.check_holder(member, at)?;
            let part = at..run_end
                .min(acknowledgement.kind_until(at))
                .min(acknowledgement.last + 1);
            at = part.end;
            let verdict = match acknowledgement.kind_at(part.start) {
                Kind::Renew => {
                    settling.renewed.push(part);
                    continue;
                }
                Kind::Gap => Verdict::Missing,
                Kind::Accept => Verdict::Accepted,
                Kind::Release => Verdict::Released,
                Kind::Reject => Verdict::Rejected,
            };
            self.settle(part, verdict, settling);
        }
        Ok(())
    }

    fn check_known(&self, acknowledgement: &Acknowledgement) -> Result<(), Error> {
        let first = acknowledgement.first;
        let last = acknowledgement.last;
        if self.runs.is_empty() {
            return Err(invalid_state(format!(
                "records {first} to {last} are not in flight"
            )));
        }
        if self
            .runs
            .at(last)
            .is_some_and(|(_, run)| run.phase != Phase::Missing)
        {
            return Ok(());
        }
        Err(Error::InvalidAcknowledgement {
            why: format!(
                "records {first} to {last} are acknowledged, but record {last} was not delivered"
            ),
        })
    }

    /// Checks that `member` holds the record at `offset`, if it exists. Returns the end of its run.
    fn check_holder(&self, member: &str, offset: i64) -> Result<i64, Error> {
        let (_, run) = self
            .runs
            .at(offset)
            .ok_or_else(|| invalid_state(format!("record {offset} is not in flight")))?;
        match &run.phase {
            Phase::Missing => Ok(run.end),
            Phase::Acquired(lock) if *lock.member == *member => Ok(run.end),
            Phase::Acquired(lock) => Err(invalid_state(format!(
                "record {offset} is locked by member {:?}, not by {member:?}",
                lock.member
            ))),
            Phase::Settling { .. } => Err(invalid_state(format!(
                "an earlier acknowledgement of record {offset} is still being written"
            ))),
            Phase::Available | Phase::Waiting(_) | Phase::Acknowledged | Phase::Archived => {
                Err(invalid_state(format!(
                    "the lock of member {member:?} on record {offset} has expired"
                )))
            }
        }
    }

    fn renew(&mut self, range: &Range<i64>, now_ms: u64) {
        let until = now_ms.saturating_add(self.limits.lock_ms);
        for (_, run) in self.runs.cut(range) {
            if let Phase::Acquired(lock) = &mut run.phase {
                lock.until = until;
            }
        }
        self.runs.join(range);
        self.next_lock_expiry = self.next_lock_expiry.min(until);
    }

    fn settle(&mut self, range: Range<i64>, verdict: Verdict, settling: &mut Settling) {
        let limits = self.limits;
        for (first, run) in self.runs.cut(&range) {
            let Phase::Acquired(lock) = &run.phase else {
                continue;
            };
            let (to, count, cause) = verdict.of(run.count, &limits);
            if let Some(cause) = cause.filter(|_| limits.has_dead_letter_queue) {
                settling.dead_letters.push(DeadLetterRange {
                    first,
                    last: run.end - 1,
                    count: run.count,
                    cause,
                });
            }
            // A member that closes returns records that it has only prefetched. One that crashes
            // again and again must not use up their deliveries without a wait.
            let has_failed = verdict == Verdict::Released || count > 1;
            run.phase = Phase::Settling {
                ticket: settling.ticket,
                to,
                count,
                lock: lock.clone(),
                backs_off: has_failed && !to.is_final() && limits.has_backoff(),
            };
        }
        self.runs.join(&range);
        settling.ranges.push(range);
    }

    fn write(&mut self, settling: Settling) -> Option<StateWrite> {
        let Settling {
            ticket,
            mut ranges,
            dead_letters,
            ..
        } = settling;
        if ranges.is_empty() {
            return None;
        }
        ranges.sort_unstable_by_key(|range| range.start);
        let parts = ranges.iter().flat_map(|range| {
            self.runs.within(range).filter_map(|(first, run)| {
                let Phase::Settling { to, count, .. } = run.phase else {
                    return None;
                };
                let first = first.max(range.start);
                let last = run.end.min(range.end) - 1;
                Some(StateBatch {
                    first,
                    last,
                    delivery: to,
                    count,
                })
            })
        });
        let mut batches = merge_adjacent(parts);
        if self.limits.has_backoff() {
            batches = self.with_completed_neighbours(batches);
        }
        let start = self.start;
        let complete = self.complete();
        self.pending.insert(ticket, ranges);
        Some(StateWrite {
            ticket,
            start,
            complete,
            batches,
            dead_letters,
        })
    }

    /// Extends completed batches over their completed neighbours, and gives all the same state. The
    /// stored state then has no gaps for aborted records, and merges like the runs.
    fn with_completed_neighbours(&self, batches: Vec<StateBatch>) -> Vec<StateBatch> {
        let completed = |offset| self.runs.at(offset).filter(|(_, run)| run.phase.is_final());
        let mut end = self.start;
        merge_adjacent(batches.into_iter().map(|mut batch| {
            if batch.delivery.is_final() {
                let before = completed(batch.first - 1);
                let after = completed(batch.last + 1);
                batch = StateBatch {
                    first: before.map_or(batch.first, |(first, _)| first.max(end)),
                    last: after.map_or(batch.last, |(_, run)| run.end - 1),
                    delivery: Delivery::Archived,
                    count: 0,
                };
            }
            end = batch.last + 1;
            batch
        }))
    }

    /// Ends a write. Backoffs start at `from_ms`; after a failure the member holds the records at
    /// least until then. Returns whether a record is available.
    fn complete_write(
        &mut self,
        ticket: Ticket,
        ranges: &[Range<i64>],
        is_stored: bool,
        from_ms: u64,
    ) -> bool {
        let mut is_available = false;
        for range in ranges {
            for (first, run) in self.runs.cut(range) {
                let Phase::Settling {
                    ticket: of,
                    to,
                    count,
                    lock,
                    backs_off,
                } = &run.phase
                else {
                    continue;
                };
                if *of != ticket {
                    continue;
                }
                let to = *to;
                let count = *count;
                let backoff_end = self.limits.backoff_end(count, from_ms);
                if let Some(until) = backoff_end.filter(|_| is_stored && *backs_off) {
                    self.next_lock_expiry = self.next_lock_expiry.min(until);
                    run.phase = Phase::Waiting(until);
                } else if is_stored {
                    if !to.is_final() {
                        is_available = true;
                        self.search_from = self.search_from.min(first);
                    }
                    (run.count, run.phase) = (count, Phase::settled(to));
                } else {
                    let until = lock.until.max(from_ms);
                    self.next_lock_expiry = self.next_lock_expiry.min(until);
                    run.phase = Phase::Acquired(Lock {
                        member: Arc::clone(&lock.member),
                        until,
                    });
                }
            }
            self.runs.join(range);
            self.forget_completed(range);
        }
        self.advance_start();
        is_available
    }
}

const fn invalid_state(why: String) -> Error {
    Error::InvalidRecordState { why }
}
