//! Model of one share partition with a state for each offset: log, leader, holders of records, and
//! stored state.

use millstream_group::share::{
    Acknowledgement, AcquireRequest, Acquired, Delivery, Limits, Read, ShareKey, SharePartition,
    ShareState, StateBatch, StateChange, StateWrite, UNKNOWN, WriteState,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

pub const LOCK_MS: u64 = 10_000;
pub const DELIVERIES_MAX: i16 = 4;
/// Time for which a member keeps its records after a failed write.
const RETRY_MS: u64 = 1_000;

const LIMITS: Limits = Limits {
    in_flight_max: 40,
    deliveries_max: DELIVERIES_MAX,
    lock_ms: LOCK_MS,
    has_dead_letter_queue: true,
    backoff_ms: 0,
    backoff_max_ms: 0,
};

/// Records by offset. Reads return whole batches.
#[derive(Default)]
pub struct Records {
    pub start: i64,
    pub end: i64,
    pub batches: Vec<Range<i64>>,
    aborted: Vec<Range<i64>>,
}

impl Records {
    pub fn append(&mut self, count: i64, is_aborted: bool) {
        let batch = self.end..self.end + count;
        self.end = batch.end;
        if is_aborted {
            self.aborted.push(batch.clone());
        }
        self.batches.push(batch);
    }

    pub fn cut(&mut self, start: i64) {
        self.start = start.clamp(self.start, self.end);
        self.batches.retain(|batch| batch.end > self.start);
    }

    /// Returns whether there is a record to deliver at `offset`.
    pub fn has(&self, offset: i64) -> bool {
        offset >= self.start
            && self.batches.iter().any(|batch| batch.contains(&offset))
            && !self.aborted.iter().any(|batch| batch.contains(&offset))
    }
}

/// Stored state, reconstructed from the records of the state topic.
pub struct Durable {
    start: i64,
    states: BTreeMap<i64, (Delivery, i16)>,
}

impl Durable {
    pub fn delivery(&self, offset: i64) -> Option<Delivery> {
        self.states.get(&offset).map(|(delivery, _)| *delivery)
    }

    fn is_final(&self, offset: i64) -> bool {
        self.delivery(offset).is_some_and(Delivery::is_final)
    }

    fn take(&mut self, change: &StateChange, records: &Records) {
        match change {
            StateChange::Snapshot(_, Some(state)) if state.leader_epoch == 0 => {
                assert!(
                    self.states.is_empty(),
                    "the state of a partition that is in use begins anew"
                );
                self.start = state.start;
            }
            StateChange::Snapshot(_, Some(state)) => {
                let stated: Vec<i64> = state
                    .batches
                    .iter()
                    .flat_map(|batch| batch.first..=batch.last)
                    .collect();
                let missing = self
                    .states
                    .range(state.start..)
                    .find(|(offset, _)| stated.binary_search(offset).is_err());
                assert_eq!(missing, None, "a snapshot leaves out what is known");
                self.update(state.start, &state.batches, records);
            }
            StateChange::Update(_, Some(update)) => {
                self.update(update.start, &update.batches, records)
            }
            other => panic!("{other:?} is never written here"),
        }
    }

    fn update(&mut self, start: i64, batches: &[StateBatch], records: &Records) {
        for batch in batches {
            for offset in batch.first..=batch.last {
                assert!(
                    batch.count <= DELIVERIES_MAX,
                    "{offset} was delivered {} times",
                    batch.count
                );
                let before = self.states.insert(offset, (batch.delivery, batch.count));
                let is_kept = before
                    .is_none_or(|(delivery, _)| !delivery.is_final() || delivery == batch.delivery);
                assert!(
                    is_kept,
                    "{offset} was {before:?} and is {:?}",
                    batch.delivery
                );
            }
        }
        if start == UNKNOWN {
            return;
        }
        assert!(
            start >= self.start,
            "the start goes back from {} to {start}",
            self.start
        );
        for offset in self.start.max(records.start)..start {
            assert!(
                self.is_final(offset) || !records.has(offset),
                "the start passes {offset}, which is nobody's yet"
            );
        }
        self.start = start;
    }
}

/// Member that has acquired a record.
#[derive(Debug, Clone)]
struct Holder {
    member: String,
    until: u64,
    /// Set while the decision about the record is being written.
    ticket: Option<u64>,
}

/// State of one leader.
pub struct Open {
    pub partition: SharePartition,
    state_epoch: i32,
    epoch: i32,
    holders: BTreeMap<i64, Holder>,
    counts: BTreeMap<i64, i16>,
    start: i64,
    /// Decisions that are not being written yet.
    pub queue: VecDeque<StateWrite>,
}

/// A share partition: see the module documentation.
pub struct PartitionModel {
    pub key: ShareKey,
    pub records: Records,
    pub durable: Durable,
    pub leader_epoch: i32,
    pub open: Option<Open>,
    /// Offsets with a record in the dead-letter queue.
    pub dead_letters: BTreeSet<i64>,
}

impl PartitionModel {
    pub const fn new(key: ShareKey) -> Self {
        let records = Records {
            start: 0,
            end: 0,
            batches: Vec::new(),
            aborted: Vec::new(),
        };
        let durable = Durable {
            start: UNKNOWN,
            states: BTreeMap::new(),
        };
        Self {
            key,
            records,
            durable,
            leader_epoch: 1,
            open: None,
            dead_letters: BTreeSet::new(),
        }
    }

    pub fn stored(&mut self, change: &StateChange) {
        self.durable.take(change, &self.records);
    }

    /// Starts a leader with the state that it has read, which must equal the stored one.
    pub fn begin(&mut self, state: &ShareState) {
        let start = if state.start == UNKNOWN {
            self.records.start
        } else {
            state.start
        };
        let partition = SharePartition::loaded(start, &state.batches, LIMITS).unwrap();
        assert_eq!(state.start, self.durable.start, "where a leader begins");
        let mut counts = BTreeMap::new();
        for batch in partition.in_flight() {
            for offset in batch.first..=batch.last {
                let known = self
                    .durable
                    .states
                    .get(&offset)
                    .copied()
                    .unwrap_or((Delivery::Available, 0));
                assert_eq!(
                    (batch.delivery, batch.count),
                    known,
                    "{offset} as it was read"
                );
                counts.insert(offset, batch.count);
            }
        }
        let holders = BTreeMap::new();
        let queue = VecDeque::new();
        let state_epoch = state.state_epoch;
        let epoch = self.leader_epoch;
        self.open = Some(Open {
            partition,
            state_epoch,
            epoch,
            holders,
            counts,
            start,
            queue,
        });
    }

    /// Delivers records to a member. Checks that no other member has them, that they are not
    /// finished, and that the delivery limit is not exceeded.
    pub fn acquire(&mut self, request: &AcquireRequest, now_ms: u64) -> Vec<Acquired> {
        let Some(open) = &mut self.open else {
            return Vec::new();
        };
        open.partition.update_log_start(self.records.start);
        open.holders
            .retain(|offset, _| *offset >= self.records.start);
        if !open.partition.has_room() {
            return Vec::new();
        }
        let from = open.partition.next_fetch_offset();
        let read: Vec<Range<i64>> = self
            .records
            .batches
            .iter()
            .filter(|batch| batch.end > from)
            .take(4)
            .cloned()
            .collect();
        let aborted = &self.records.aborted;
        let given = open.partition.acquire(
            request,
            &Read {
                from,
                batches: &read,
                aborted,
            },
            now_ms,
        );
        let mut total = 0;
        for one in &given {
            for offset in one.first..=one.last {
                total += 1;
                let holder = Holder {
                    member: request.member.to_string(),
                    until: now_ms + LOCK_MS,
                    ticket: None,
                };
                let before = open.holders.insert(offset, holder);
                assert!(
                    before.is_none(),
                    "{offset} is {before:?}'s and given to {}",
                    request.member
                );
                assert!(
                    !self.durable.is_final(offset),
                    "{offset} is redelivered after it was acknowledged"
                );
                assert!(
                    !aborted.iter().any(|batch| batch.contains(&offset)),
                    "{offset} was aborted"
                );
                let count = open.counts.entry(offset).or_default();
                *count += 1;
                assert!(
                    *count == one.count && one.count <= DELIVERIES_MAX,
                    "{offset}: {count}, told {}",
                    one.count
                );
            }
        }
        assert!(
            !request.is_limit_strict || total <= request.records_max,
            "{total} records for {request:?}"
        );
        given
    }

    /// Handles an acknowledgement. It takes effect only if the member holds all of the records.
    /// Like Kafka, this skips offsets that the leader has never seen: they were compacted away
    /// after a previous leader delivered them.
    pub fn acknowledge(&mut self, member: &str, acks: (i64, i64, Vec<i8>), now_ms: u64) -> bool {
        let Some(open) = &mut self.open else {
            return false;
        };
        let first = acks.0;
        let last = acks.1;
        let kinds = acks.2.clone();
        let selected = first.max(open.partition.start())..=last;
        let has = |holder: &Holder| holder.member == member && holder.ticket.is_none();
        let was_seen = |offset: &i64| open.counts.contains_key(offset);
        let is_known = selected.is_empty() || was_seen(&last);
        let has_all = is_known
            && selected
                .clone()
                .filter(was_seen)
                .all(|offset| open.holders.get(&offset).is_some_and(has));
        let parsed = Acknowledgement::parse(&[acks], true).unwrap();
        let decided = open.partition.acknowledge(member, &parsed, now_ms);
        assert_eq!(
            decided.is_ok(),
            has_all,
            "{member} says {kinds:?} of {first} to {last}: {decided:?}"
        );
        let Ok(write) = decided else { return false };
        let ticket = write.as_ref().map(|write| write.ticket.0);
        for offset in selected {
            let index = usize::try_from(offset - first).unwrap();
            let Some(holder) = open.holders.get_mut(&offset) else {
                continue;
            };
            if *kinds.get(index).unwrap_or(&kinds[0]) == 4 {
                holder.until = now_ms + LOCK_MS;
            } else {
                holder.ticket = Some(ticket.unwrap());
            }
        }
        open.queue.extend(write);
        true
    }

    /// Expires locks. Returns the number of records that are taken from their members.
    pub fn expire(&mut self, now_ms: u64) -> usize {
        let Some(open) = &mut self.open else { return 0 };
        let write = open.partition.expire(now_ms);
        open.settle(write, |holder| holder.until <= now_ms)
    }

    /// Releases the records of a member after its connection was closed.
    pub fn release(&mut self, member: &str) {
        let Some(open) = &mut self.open else { return };
        let write = open.partition.release(member);
        open.settle(write, |holder| holder.member == member);
    }

    /// Handles the outcome of a leader's writes.
    pub fn written(&mut self, writes: &[StateWrite], is_stored: bool, now_ms: u64) {
        let Some(open) = &mut self.open else { return };
        for write in writes {
            open.partition.written(write.ticket, is_stored, now_ms);
            for batch in write.batches.iter().filter(|_| is_stored) {
                for offset in
                    (batch.first..=batch.last).filter(|offset| *offset >= self.durable.start)
                {
                    let known = self.durable.states.get(&offset);
                    assert_eq!(
                        known,
                        Some(&(batch.delivery, batch.count)),
                        "{offset} was answered as stored"
                    );
                }
            }
            open.holders
                .retain(|_, holder| !is_stored || holder.ticket != Some(write.ticket.0));
            for holder in open
                .holders
                .values_mut()
                .filter(|holder| holder.ticket == Some(write.ticket.0))
            {
                (holder.ticket, holder.until) = (None, holder.until.max(now_ms + RETRY_MS));
            }
        }
        assert!(
            open.partition.start() >= open.start,
            "the start goes back from {}",
            open.start
        );
        open.start = open.partition.start();
    }

    /// Writes records that are given up to the dead-letter queue.
    pub fn write_dead_letters(&mut self, write: &StateWrite) {
        for one in &write.dead_letters {
            for offset in one.first..=one.last {
                assert!(
                    !self.durable.is_final(offset),
                    "{offset} is given up, and was done with"
                );
                self.dead_letters.insert(offset);
            }
        }
    }

    /// Checks that every record was either processed or written to the dead-letter queue.
    pub fn check_nothing_is_lost(&self) {
        for offset in
            (self.records.start..self.records.end).filter(|offset| self.records.has(*offset))
        {
            match self.durable.delivery(offset) {
                Some(Delivery::Acknowledged) => {}
                Some(Delivery::Archived) => {
                    assert!(
                        self.dead_letters.contains(&offset),
                        "{offset} has no dead-letter record"
                    )
                }
                other => panic!("{offset} of {} is {other:?} in the end", self.key),
            }
        }
    }
}

impl Open {
    fn settle(
        &mut self,
        write: Option<StateWrite>,
        is_selected: impl Fn(&Holder) -> bool,
    ) -> usize {
        let ticket = write.as_ref().map(|write| write.ticket.0);
        let selected = self
            .holders
            .values_mut()
            .filter(|holder| holder.ticket.is_none() && is_selected(holder));
        let count = selected.map(|holder| holder.ticket = ticket).count();
        assert_eq!(
            count > 0,
            ticket.is_some(),
            "who has records loses them, and nobody else"
        );
        self.queue.extend(write);
        count
    }

    /// Combines `writes` into one.
    pub fn merge_writes(&self, writes: &[StateWrite]) -> Option<WriteState> {
        let last = writes.last()?;
        Some(WriteState {
            state_epoch: self.state_epoch,
            leader_epoch: self.epoch,
            start: last.start,
            complete: i32::try_from(last.complete).unwrap(),
            batches: writes
                .iter()
                .flat_map(|write| write.batches.iter().copied())
                .collect(),
        })
    }
}
