//! Seeded simulation of one share partition. Members read, acknowledge, release and renew records,
//! are slow or crash; writes are slow or fail; the leader crashes; the log is compacted and
//! truncated; transactions are aborted. After every step the partition is compared with a model
//! that has a state for each offset.

use millstream_group::share::{
    Acknowledgement, AcquireRequest, Cause, Delivery, Limits, Read, ShareKey, SharePartition,
    ShareStates, StateWrite, WriteState,
};
use millstream_testing::Rng;
use millstream_types::{TimestampMs, TopicId};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

const MEMBERS: [&str; 4] = ["a", "b", "c", "d"];
const START: i64 = 100;
const END: i64 = 500;
const LOCK_MS: u64 = 1_000;
const DELIVERIES_MAX: i16 = 4;

/// State of an offset in the model.
#[derive(Debug, Clone, PartialEq)]
struct ModelState {
    delivery: Delivery,
    count: i16,
    holder: Option<(&'static str, u64)>,
    /// Write in progress: its number, the new state and the new delivery count.
    pending: Option<(u64, Delivery, i16)>,
}

#[derive(Debug, Default)]
struct Coverage {
    acquired: usize,
    again: usize,
    accepted: usize,
    released: usize,
    dead_letters: usize,
    refused: usize,
    expired: usize,
    deaths: usize,
    crashes: usize,
    failed_writes: usize,
}

struct Simulation {
    rng: Rng,
    now_ms: u64,
    log_start: i64,
    batches: Vec<Range<i64>>,
    aborted: Vec<Range<i64>>,
    partition: SharePartition,
    model: BTreeMap<i64, ModelState>,
    /// Stored part of the model.
    stored: BTreeMap<i64, (Delivery, i16)>,
    states: ShareStates,
    writes: VecDeque<StateWrite>,
    /// Offsets that were given up and written to the dead-letter queue.
    dead_letters: BTreeMap<i64, Cause>,
    seen: Coverage,
}

fn key() -> ShareKey {
    ShareKey {
        group: Arc::from("g"),
        topic: TopicId::ZERO,
        partition: 0,
    }
}

fn limits() -> Limits {
    Limits {
        in_flight_max: 60,
        deliveries_max: DELIVERIES_MAX,
        lock_ms: LOCK_MS,
        has_dead_letter_queue: true,
        backoff_ms: 0,
        backoff_max_ms: 0,
    }
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut rng = Rng(seed);
        let mut batches = Vec::new();
        let mut aborted = Vec::new();
        let mut at = START;
        while at < END {
            let end = (at + 1 + i64::try_from(rng.below(12)).unwrap()).min(END);
            if rng.below(8) == 0 {
                aborted.push(at..end);
            }
            batches.push(at..end);
            at = end;
        }
        let mut states = ShareStates::new(500);
        let change = states.initialize(&key(), 0, START, TimestampMs(0)).unwrap();
        states.replay(change);
        Self {
            rng,
            now_ms: 0,
            log_start: START,
            batches,
            aborted,
            partition: SharePartition::new(START, limits()),
            model: BTreeMap::new(),
            stored: BTreeMap::new(),
            states,
            writes: VecDeque::new(),
            dead_letters: BTreeMap::new(),
            seen: Coverage::default(),
        }
    }

    fn step(&mut self) {
        let member = MEMBERS[usize::try_from(self.rng.below(4)).unwrap()];
        match self.rng.below(100) {
            0..=29 => self.acquire(member),
            30..=59 => self.acknowledge(member),
            60..=62 => self.acknowledge_wrongly(member),
            63..=67 => {
                self.now_ms += self.rng.below(LOCK_MS);
                self.expire();
            }
            68..=69 => self.die(member),
            70 => self.crash(),
            71 => self.compact(),
            72 if self.rng.below(8) == 0 => self.cut_log(),
            73..=77 => self.settle(false),
            _ => self.settle(true),
        }
        self.check();
    }

    fn acquire(&mut self, member: &'static str) {
        let from = self.partition.next_fetch_offset();
        let batches: Vec<Range<i64>> = self
            .batches
            .iter()
            .filter(|batch| batch.end > from)
            .take(4)
            .cloned()
            .collect();
        let request = AcquireRequest {
            member: Arc::from(member),
            records_max: 1 + i64::try_from(self.rng.below(20)).unwrap(),
            is_limit_strict: self.rng.below(2) == 0,
            batch_records: 1 + i64::try_from(self.rng.below(9)).unwrap(),
        };
        let read = Read {
            from,
            batches: &batches,
            aborted: &self.aborted,
        };
        let end_before = self.partition.end();
        let given = self.partition.acquire(&request, &read, self.now_ms);
        if let Some(first) = batches.first() {
            // Offsets that are no longer in the log are finished.
            self.archive(from..first.start);
        }
        let until = self.now_ms + LOCK_MS;
        let mut count = 0;
        for one in &given {
            for offset in one.first..=one.last {
                count += 1;
                let known = self.model.entry(offset).or_insert_with(ModelState::fresh);
                assert_eq!(
                    (known.delivery, known.pending.is_some()),
                    (Delivery::Available, false),
                    "{offset} is given twice"
                );
                known.count += 1;
                assert_eq!(known.count, one.count, "how often {offset} was delivered");
                assert!(
                    one.count <= DELIVERIES_MAX,
                    "{offset} is delivered too often"
                );
                self.seen.again += usize::from(one.count > 1);
                (known.delivery, known.holder) = (Delivery::Acquired, Some((member, until)));
                assert!(
                    !self.aborted.iter().any(|range| range.contains(&offset)),
                    "{offset} was aborted"
                );
            }
        }
        assert!(
            !request.is_limit_strict || count <= request.records_max,
            "{count} records for {request:?}"
        );
        self.seen.acquired += given.len();
        // New records that were read but not delivered are beyond a limit that the partition
        // enforces.
        for offset in end_before.max(self.partition.start())..self.partition.end() {
            self.model.entry(offset).or_insert_with(ModelState::fresh);
        }
        for range in self.aborted.clone() {
            self.archive_reached(&range);
        }
    }

    /// Finishes the offsets in `range` that are known or in flight and not acquired by a member.
    fn archive(&mut self, range: Range<i64>) {
        let in_flight = self.partition.start()..self.partition.end();
        for offset in range {
            if in_flight.contains(&offset) {
                self.model.entry(offset).or_insert_with(ModelState::fresh);
            }
            let known = self.model.get_mut(&offset);
            if let Some(known) = known
                .filter(|known| known.delivery == Delivery::Available && known.pending.is_none())
            {
                known.delivery = Delivery::Archived;
            }
        }
    }

    /// Aborted records are finished when the delivery reaches them.
    fn archive_reached(&mut self, range: &Range<i64>) {
        self.archive(range.start..range.end.min(self.partition.start()));
        for batch in self
            .partition
            .in_flight()
            .iter()
            .filter(|batch| batch.delivery == Delivery::Archived)
        {
            for offset in batch.first.max(range.start)..(batch.last + 1).min(range.end) {
                let known = self.model.entry(offset).or_insert_with(ModelState::fresh);
                assert!(known.holder.is_none(), "an aborted record has a holder");
                (known.delivery, known.count) = (Delivery::Archived, batch.count);
            }
        }
    }

    fn held_by(&self, member: &str) -> Vec<i64> {
        let held = self.model.iter().filter(|(offset, known)| {
            **offset >= self.partition.start()
                && known.pending.is_none()
                && known.holder.is_some_and(|(holder, _)| holder == member)
        });
        held.map(|(offset, _)| *offset).collect()
    }

    /// Acknowledges some adjacent records that the member has acquired.
    fn acknowledge(&mut self, member: &'static str) {
        let held = self.held_by(member);
        if held.is_empty() {
            return;
        }
        let at = usize::try_from(self.rng.below(held.len() as u64)).unwrap();
        let longest = held[at..]
            .windows(2)
            .take_while(|pair| pair[0] + 1 == pair[1])
            .count();
        let length = usize::try_from(self.rng.below(longest as u64 + 1)).unwrap();
        let first = held[at];
        let last = held[at + length];
        let kinds: Vec<i8> = if self.rng.below(3) == 0 {
            (first..=last)
                .map(|_| i8::try_from(self.rng.below(5)).unwrap())
                .collect()
        } else {
            vec![[1, 1, 1, 2, 3, 4][usize::try_from(self.rng.below(6)).unwrap()]]
        };
        let acks = Acknowledgement::parse(&[(first, last, kinds.clone())], true).unwrap();
        let write = self
            .partition
            .acknowledge(member, &acks, self.now_ms)
            .unwrap();
        let ticket = write.as_ref().map_or(0, |write| write.ticket.0);
        for (index, offset) in (first..=last).enumerate() {
            let known = self.model.get_mut(&offset).unwrap();
            let to = match kinds.get(index).unwrap_or(&kinds[0]) {
                1 => Delivery::Acknowledged,
                0 | 3 => Delivery::Archived,
                4 => {
                    known.holder = Some((member, self.now_ms + LOCK_MS));
                    continue;
                }
                _ => state_after_release(known.count),
            };
            self.seen.released += usize::from(to == Delivery::Available);
            known.pending = Some((ticket, to, known.count));
        }
        self.writes.extend(write);
    }

    /// Acknowledges records that the member has not acquired. This must fail and change nothing.
    fn acknowledge_wrongly(&mut self, member: &'static str) {
        let start = self.partition.start();
        let end = self.partition.end();
        let offset = start + i64::try_from(self.rng.below(80)).unwrap();
        if self.held_by(member).contains(&offset) {
            return;
        }
        let acks = Acknowledgement::parse(&[(offset, offset, vec![1])], true).unwrap();
        assert!(
            self.partition
                .acknowledge(member, &acks, self.now_ms)
                .is_err(),
            "{offset} of {start}..{end} for {member}"
        );
        self.seen.refused += 1;
    }

    fn expire(&mut self) {
        let now = self.now_ms;
        let write = self.partition.expire(now);
        let ticket = write.as_ref().map_or(0, |write| write.ticket.0);
        for known in self
            .model
            .values_mut()
            .filter(|known| known.pending.is_none())
        {
            if known.holder.is_some_and(|(_, until)| until <= now) {
                self.seen.expired += 1;
                known.pending = Some((ticket, state_after_release(known.count), known.count));
            }
        }
        self.writes.extend(write);
    }

    fn die(&mut self, member: &'static str) {
        self.seen.deaths += 1;
        let held = self.held_by(member);
        let write = self.partition.release(member);
        let ticket = write.as_ref().map_or(0, |write| write.ticket.0);
        for offset in held {
            let known = self.model.get_mut(&offset).unwrap();
            known.pending = Some((ticket, state_after_release(known.count), known.count));
        }
        self.writes.extend(write);
    }

    /// Completes the oldest write.
    fn settle(&mut self, is_stored: bool) {
        let Some(write) = self.writes.pop_front() else {
            return;
        };
        self.seen.failed_writes += usize::from(!is_stored);
        if is_stored {
            self.store(&write);
        }
        self.partition.written(write.ticket, is_stored, self.now_ms);
        for (offset, known) in &mut self.model {
            let Some((ticket, to, count)) = known.pending else {
                continue;
            };
            if ticket != write.ticket.0 {
                continue;
            }
            known.pending = None;
            if is_stored {
                self.seen.accepted += usize::from(to == Delivery::Acknowledged);
                (known.delivery, known.count, known.holder) = (to, count, None);
                self.stored.insert(*offset, (to, count));
            } else if let Some((_, until)) = &mut known.holder {
                *until = (*until).max(self.now_ms + 1_000);
            }
        }
    }

    fn store(&mut self, write: &StateWrite) {
        for one in &write.dead_letters {
            for offset in one.first..=one.last {
                assert_eq!(
                    self.dead_letters.insert(offset, one.cause),
                    None,
                    "{offset}: two dead letters"
                );
                self.seen.dead_letters += 1;
            }
        }
        let complete = i32::try_from(write.complete).unwrap();
        let batches = write.batches.clone();
        let request = WriteState {
            state_epoch: 0,
            leader_epoch: 0,
            start: write.start,
            complete,
            batches,
        };
        let change = self.states.write(&key(), &request, TimestampMs(0)).unwrap();
        let record = change.encode().unwrap();
        let read = millstream_group::share::StateChange::decode(
            &record.key,
            record.value.as_deref(),
            TimestampMs(0),
        );
        self.states.replay(read.unwrap());
    }

    /// Starts another leader with the stored state.
    fn crash(&mut self) {
        self.seen.crashes += 1;
        self.writes.clear();
        let state = self.states.get(&key()).unwrap();
        let mut partition = SharePartition::loaded(state.start, &state.batches, limits()).unwrap();
        partition.update_log_start(self.log_start);
        assert!(
            partition.start() <= self.partition.start(),
            "the start went ahead of what is settled"
        );
        self.partition = partition;
        // Stored offsets that were available and compacted away since are finished, because the
        // start offset has passed them.
        let start = self.partition.start();
        let stored = self
            .stored
            .iter()
            .filter(|(offset, (delivery, _))| **offset >= start || delivery.is_final());
        let known = stored.map(|(offset, (delivery, count))| {
            (
                *offset,
                ModelState {
                    delivery: *delivery,
                    count: *count,
                    ..ModelState::fresh()
                },
            )
        });
        self.model = known.collect();
        for offset in self.partition.start()..self.partition.end() {
            self.model.entry(offset).or_insert_with(ModelState::fresh);
        }
    }

    /// Removes a batch without acquired records from the log.
    fn compact(&mut self) {
        let at = usize::try_from(self.rng.below(self.batches.len() as u64 - 1)).unwrap();
        let batch = &self.batches[at];
        let is_held = batch.clone().any(|offset| {
            self.model
                .get(&offset)
                .is_some_and(|known| known.holder.is_some())
        });
        if !is_held && !self.aborted.contains(batch) {
            self.batches.remove(at);
        }
    }

    fn cut_log(&mut self) {
        self.log_start += i64::try_from(self.rng.below(30)).unwrap();
        let start = self.log_start;
        self.batches.retain(|batch| batch.end > start);
        self.partition.update_log_start(start);
    }

    /// Checks that the partition and the model agree about every offset in flight.
    fn check(&mut self) {
        let start = self.partition.start();
        let end = self.partition.end();
        let batches = self.partition.in_flight();
        let covered: i64 = batches
            .iter()
            .map(|batch| batch.last - batch.first + 1)
            .sum();
        assert_eq!(covered, end - start, "what is in flight has no hole");
        for batch in batches {
            for offset in batch.first..=batch.last {
                let known = &self.model[&offset];
                assert_eq!(
                    (batch.delivery, batch.count),
                    (known.delivery, known.count),
                    "offset {offset}"
                );
            }
        }
        for (offset, known) in self
            .model
            .range(..start)
            .filter(|(offset, _)| **offset >= self.log_start)
        {
            assert!(
                known.delivery.is_final(),
                "the start passed {offset}, which is {known:?}"
            );
        }
    }

    /// Stops all faults and lets one member accept everything. No records may be left.
    fn drain(&mut self) {
        for member in MEMBERS {
            self.die(member);
        }
        for _ in 0..2_000 {
            while !self.writes.is_empty() {
                self.settle(true);
            }
            self.acquire("a");
            let held = self.held_by("a");
            for offset in &held {
                let acks = Acknowledgement::parse(&[(*offset, *offset, vec![1])], true).unwrap();
                let write = self
                    .partition
                    .acknowledge("a", &acks, self.now_ms)
                    .unwrap()
                    .unwrap();
                let known = self.model.get_mut(offset).unwrap();
                known.pending = Some((write.ticket.0, Delivery::Acknowledged, known.count));
                self.writes.push_back(write);
            }
            if held.is_empty()
                && self.partition.next_fetch_offset() >= self.batches.last().unwrap().end
            {
                break;
            }
        }
        self.check();
        assert_eq!(self.partition.in_flight(), [], "everything is settled");
        for batch in self.batches.clone() {
            for offset in batch.filter(|offset| *offset >= self.log_start) {
                let is_dead_letter = self.dead_letters.contains_key(&offset);
                let is_aborted = self.aborted.iter().any(|range| range.contains(&offset));
                let Some(known) = self.model.get(&offset) else {
                    assert!(is_aborted, "nobody was given {offset}");
                    continue;
                };
                assert!(known.delivery.is_final(), "{offset} is {known:?}");
                if is_dead_letter {
                    assert_eq!(
                        known.delivery,
                        Delivery::Archived,
                        "{offset} is a dead letter and {known:?}"
                    );
                }
                if is_aborted {
                    assert!(
                        !is_dead_letter && known.delivery == Delivery::Archived,
                        "{offset} was aborted"
                    );
                }
            }
        }
    }
}

impl ModelState {
    const fn fresh() -> Self {
        Self {
            delivery: Delivery::Available,
            count: 0,
            holder: None,
            pending: None,
        }
    }
}

const fn state_after_release(count: i16) -> Delivery {
    if count >= DELIVERIES_MAX {
        Delivery::Archived
    } else {
        Delivery::Available
    }
}

fn run(seed: u64) -> Coverage {
    let mut simulation = Simulation::new(seed);
    for _ in 0..600 {
        simulation.step();
    }
    simulation.drain();
    simulation.seen
}

#[test]
fn invariants_hold_for_many_seeds() {
    let seeds = millstream_testing::seeds(150);
    let mut total = Coverage::default();
    for seed in seeds.iter() {
        let seen = run(seed);
        total.acquired += seen.acquired;
        total.again += seen.again;
        total.accepted += seen.accepted;
        total.released += seen.released;
        total.dead_letters += seen.dead_letters;
        total.refused += seen.refused;
        total.expired += seen.expired;
        total.deaths += seen.deaths;
        total.crashes += seen.crashes;
        total.failed_writes += seen.failed_writes;
    }
    let Some(seeds) = seeds.count() else { return };
    // A simulation in which little happens proves little, so each event has a minimum count.
    let by_seed = |count: usize, floor: usize| count >= floor * usize::try_from(seeds).unwrap();
    let deliveries =
        by_seed(total.acquired, 50) && by_seed(total.again, 20) && by_seed(total.accepted, 100);
    let ends =
        by_seed(total.released, 10) && by_seed(total.dead_letters, 5) && by_seed(total.expired, 10);
    let faults = by_seed(total.refused, 5) && by_seed(total.deaths, 5) && by_seed(total.crashes, 2);
    assert!(
        deliveries && ends && faults && by_seed(total.failed_writes, 5),
        "{total:?}"
    );
}
