//! The partition of a queue: receipts, limits, and seeded runs with crashes over the stored state.

use millstream_group::share::{
    QueuePartition, QueueWrite, Refusal, ShareKey, ShareState, ShareStates, StateBatch,
    StateChange, WriteState,
};
use millstream_testing::{Rng, seeds};
use millstream_types::{Now, TimestampMs, TopicId};
use std::collections::{BTreeMap, BTreeSet};

/// The state of one share partition. Every write passes through its stored format.
pub struct Store {
    key: ShareKey,
    states: ShareStates,
}

impl Store {
    pub fn new() -> Self {
        let key = ShareKey {
            group: "jobs".into(),
            topic: TopicId::ZERO,
            partition: 0,
        };
        let mut states = ShareStates::new(7);
        states.replay(states.initialize(&key, 0, 0, TimestampMs(0)).unwrap());
        Self { key, states }
    }

    pub fn state(&self) -> &ShareState {
        self.states.get(&self.key).unwrap()
    }

    pub fn write(&mut self, start: i64, batches: Vec<StateBatch>) {
        let write = WriteState {
            state_epoch: 0,
            leader_epoch: 0,
            start,
            complete: -1,
            batches,
        };
        let change = self.states.write(&self.key, &write, TimestampMs(0));
        let record = change.unwrap().encode().unwrap();
        let change = StateChange::decode(&record.key, record.value.as_deref(), TimestampMs(0));
        self.states.replay(change.unwrap());
    }

    fn flush(&mut self, partition: &mut QueuePartition) {
        let version = partition.version();
        if let Some(write) = partition.unstored(version) {
            self.write(write.start, write.batches);
            partition.stored(version);
        }
    }
}

fn at(ms: u64) -> Now {
    Now {
        wall: TimestampMs(1_000_000 + ms.cast_signed()),
        elapsed_ms: ms,
    }
}

/// Offset 0 is deleted, offset 1 is in its second delivery until 300, and offset 2 is unread.
fn delivered_twice() -> QueuePartition {
    let mut partition = QueuePartition::default();
    partition.deliver(0, 100, at(0)).unwrap();
    partition.deliver(1, 100, at(0)).unwrap();
    partition.delete(0, 1).unwrap();
    assert_eq!(partition.deliver(1, 200, at(99)), None);
    assert_eq!(partition.deliver(1, 200, at(100)).unwrap().count, 2);
    partition
}

#[test]
fn every_issued_receipt_deletes() {
    for (offset, count, outcome, left) in [
        (1, 2, Ok(()), 0),
        (1, 1, Ok(()), 0),
        (0, 1, Ok(()), 1),
        (1, 3, Err(Refusal::NotIssued), 1),
        (1, 0, Err(Refusal::NotIssued), 1),
        (2, 1, Err(Refusal::NotIssued), 1),
        (-1, 1, Err(Refusal::NotIssued), 1),
        (i64::MAX, 1, Err(Refusal::NotIssued), 1),
    ] {
        let mut partition = delivered_twice();
        assert_eq!(partition.delete(offset, count), outcome, "{offset} {count}");
        assert_eq!(partition.delivered(), left, "{offset} {count}");
    }
}

#[test]
fn only_the_newest_receipt_shortens_a_lock() {
    for (receipt, duration_ms, now_ms, outcome, deadline) in [
        ((1, 2), 0, 150, Ok(()), 150),
        ((1, 2), 50, 900, Ok(()), 950),
        ((1, 1), 0, 150, Ok(()), 300),
        ((1, 1), 500, 150, Ok(()), 650),
        ((0, 1), 500, 150, Err(Refusal::Gone), 300),
        ((1, 3), 500, 150, Err(Refusal::NotIssued), 300),
    ] {
        let mut partition = delivered_twice();
        assert_eq!(partition.hide(receipt, duration_ms, at(now_ms)), outcome);
        assert_eq!(partition.next_deadline(), Some(deadline), "{receipt:?}");
    }
}

#[test]
fn a_full_partition_takes_no_new_message_and_its_snapshot_fits_a_batch() {
    let mut partition = QueuePartition::default();
    let mut store = Store::new();
    for number in 0..120_000 {
        partition.deliver(number * 2, 1, at(0)).unwrap();
    }
    assert_eq!(partition.deliver(240_000, 1, at(0)), None);
    assert_eq!(partition.deliver(0, 1, at(1)).unwrap().count, 2);
    store.flush(&mut partition);
    let snapshot = StateChange::Snapshot(store.key.clone(), Some(store.state().clone()));
    assert!(snapshot.encode().unwrap().value.unwrap().len() < 8_000_000);
    assert_eq!(partition.remove_before(1), 1);
    assert!(partition.deliver(240_000, 1, at(1)).is_some());
}

#[test]
fn a_million_offsets_pass_a_held_message_with_little_state() {
    let mut partition = QueuePartition::default();
    let mut store = Store::new();
    partition.deliver(0, u32::MAX, at(0)).unwrap();
    for offset in (1..1_000_000).step_by(100) {
        partition.deliver(offset, 1, at(0)).unwrap();
        partition.skip_to(offset + 50);
        store.flush(&mut partition);
        assert!(store.state().batches.len() <= 4);
        partition.delete(offset, 1).unwrap();
    }
}

#[test]
fn a_clock_that_is_behind_extends_a_lock_by_at_most_its_duration() {
    let mut store = Store::new();
    store.flush(&mut delivered_twice());
    let behind = Now {
        wall: TimestampMs(0),
        elapsed_ms: 7,
    };
    let loaded = QueuePartition::loaded(store.state(), behind);
    assert_eq!(loaded.next_deadline(), Some(207));
}

#[test]
fn offsets_that_the_log_has_lost_are_read_again() {
    for (end, delivered) in [(0, 0), (1, 0), (2, 1)] {
        let mut store = Store::new();
        store.flush(&mut delivered_twice());
        let write = QueueWrite::truncation(store.state().start, end);
        store.write(write.start, write.batches);
        let loaded = QueuePartition::loaded(store.state(), at(0));
        assert_eq!((loaded.end(), loaded.delivered()), (end, delivered));
    }
}

/// Facts that workers were told.
#[derive(Default)]
struct Workers {
    /// Delivery count and end of the lock, by offset.
    held: BTreeMap<i64, (i16, u64)>,
    deleted: BTreeSet<i64>,
    /// Offsets for which a deletion was requested.
    finished: BTreeSet<i64>,
}

struct Run {
    rng: Rng,
    now_ms: u64,
    /// Offsets of the messages. The others are markers and aborted records.
    log: BTreeSet<i64>,
    store: Store,
    partition: QueuePartition,
    workers: Workers,
}

impl Run {
    /// Stores the changes, and returns whether the worker gets its answer.
    fn answer(&mut self) -> bool {
        let fate = self.rng.below(20);
        // 0: the request is dropped. 1: a crash before the write. 2: a crash after it.
        if fate >= 2 {
            self.store.flush(&mut self.partition);
        }
        if fate == 1 || fate == 2 {
            self.partition = QueuePartition::loaded(self.store.state(), at(self.now_ms));
        }
        fate > 2
    }

    fn receive(&mut self) {
        let now = at(self.now_ms);
        let new = self.log.range(self.partition.end()..).next().copied();
        let Some(offset) = self.partition.visible(now).next().or(new) else {
            return;
        };
        let duration_ms = self.rng.below(200);
        let duration = u32::try_from(duration_ms).unwrap();
        let count = self.partition.deliver(offset, duration, now).unwrap().count;
        if self.answer() {
            assert!(!self.workers.deleted.contains(&offset), "{offset} is back");
            let held = (count, self.now_ms + duration_ms);
            let (before, until) = self.workers.held.insert(offset, held).unwrap_or_default();
            assert!(count > before && self.now_ms >= until, "{offset} is held");
        }
    }

    fn settle(&mut self) {
        let index = self.rng.index(self.workers.held.len() + 1);
        let Some((&offset, &(count, until))) = self.workers.held.iter().nth(index) else {
            return;
        };
        if self.rng.below(3) > 0 {
            self.workers.finished.insert(offset);
            self.partition.delete(offset, count).unwrap();
            if self.answer() {
                self.workers.held.remove(&offset);
                self.workers.deleted.insert(offset);
            }
            return;
        }
        let duration_ms = self.rng.below(200);
        let duration = u32::try_from(duration_ms).unwrap();
        let outcome = self
            .partition
            .hide((offset, count), duration, at(self.now_ms));
        assert_ne!(outcome, Err(Refusal::NotIssued));
        let wanted = self.now_ms + duration_ms;
        let until = if self.answer() {
            wanted
        } else {
            until.min(wanted)
        };
        self.workers.held.insert(offset, (count, until));
    }
}

#[test]
fn no_message_is_lost_or_delivered_within_its_lock() {
    for seed in seeds(200).iter() {
        let mut rng = Rng(seed);
        let mut run = Run {
            log: (0..60).filter(|_| rng.below(4) > 0).collect(),
            rng,
            now_ms: 0,
            store: Store::new(),
            partition: QueuePartition::default(),
            workers: Workers::default(),
        };
        for _ in 0..2_000 {
            run.now_ms += run.rng.below(20);
            if run.rng.below(2) == 0 {
                run.receive();
            } else {
                run.settle();
            }
        }
        assert_eq!(run.workers.finished, run.log);
    }
}
