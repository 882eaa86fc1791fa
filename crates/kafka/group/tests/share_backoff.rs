//! Share partitions with a retry backoff: the waits, and a window that counts unfinished records.

use crate::share_queue::Store;
use millstream_group::share::{
    Acknowledgement, AcquireRequest, Acquired, Limits, Read, SharePartition, StateWrite,
};
use std::ops::Range;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const LIMITS: Limits = Limits {
    in_flight_max: 200,
    deliveries_max: 10,
    lock_ms: 1_000,
    has_dead_letter_queue: false,
    backoff_ms: 100,
    backoff_max_ms: 300,
};

fn acquire(partition: &mut SharePartition, read: &Read<'_>, now_ms: u64) -> Vec<Acquired> {
    let request = AcquireRequest {
        member: "a".into(),
        records_max: 100,
        is_limit_strict: false,
        batch_records: 10,
    };
    partition.end_backoffs(now_ms);
    partition.acquire(&request, read, now_ms)
}

/// Returns the delivery count with which offset 0 is acquired, if it is available.
fn acquire_first(partition: &mut SharePartition, now_ms: u64) -> Option<i16> {
    let read = Read {
        from: 0,
        batches: std::slice::from_ref(&(0..1)),
        aborted: &[],
    };
    acquire(partition, &read, now_ms).pop().map(|one| one.count)
}

fn settle(partition: &mut SharePartition, of: Range<i64>, kind: i8, now_ms: u64) -> StateWrite {
    let acks = Acknowledgement::parse(&[(of.start, of.end - 1, vec![kind])], true).unwrap();
    let write = partition.acknowledge("a", &acks, now_ms).unwrap().unwrap();
    partition.written(write.ticket, true, now_ms);
    write
}

#[test]
fn the_wait_doubles_up_to_its_maximum() {
    let mut partition = SharePartition::new(0, LIMITS);
    let mut now_ms = 0;
    assert_eq!(acquire_first(&mut partition, now_ms), Some(1));
    for (wait_ms, count) in [(100, 2), (200, 3), (300, 4), (300, 5)] {
        settle(&mut partition, 0..1, RELEASE, now_ms);
        assert!(!partition.is_idle());
        now_ms += wait_ms;
        assert_eq!(acquire_first(&mut partition, now_ms - 1), None);
        assert_eq!(partition.expire(now_ms - 1), None);
        assert_eq!(partition.next_deadline(), now_ms);
        assert_eq!(acquire_first(&mut partition, now_ms), Some(count));
    }
}

#[test]
fn an_expired_lock_waits() {
    let mut partition = SharePartition::new(0, LIMITS);
    acquire_first(&mut partition, 0);
    let write = partition.expire(1_000).unwrap();
    assert!(!partition.written(write.ticket, true, 1_000));
    assert_eq!(acquire_first(&mut partition, 1_099), None);
    assert_eq!(acquire_first(&mut partition, 1_100), Some(2));
}

#[test]
fn a_closed_session_causes_a_wait_from_the_second_delivery_on() {
    let mut partition = SharePartition::new(0, LIMITS);
    acquire_first(&mut partition, 0);
    let write = partition.release("a").unwrap();
    assert!(partition.written(write.ticket, true, 0));
    assert_eq!(acquire_first(&mut partition, 0), Some(2));
    let write = partition.release("a").unwrap();
    assert!(!partition.written(write.ticket, true, 0));
    assert_eq!(acquire_first(&mut partition, 199), None);
    assert_eq!(acquire_first(&mut partition, 200), Some(3));
}

#[test]
fn a_loaded_record_waits_again_in_full() {
    let mut partition = SharePartition::new(0, LIMITS);
    acquire_first(&mut partition, 0);
    let write = settle(&mut partition, 0..1, RELEASE, 0);
    let mut loaded = SharePartition::loaded(0, &write.batches, LIMITS).unwrap();
    loaded.restart_backoffs(5_000);
    assert_eq!(acquire_first(&mut loaded, 5_099), None);
    assert_eq!(acquire_first(&mut loaded, 5_100), Some(2));
}

#[test]
fn a_million_records_pass_a_held_one_with_little_state() {
    let mut partition = SharePartition::new(0, LIMITS);
    let mut store = Store::new();
    acquire_first(&mut partition, 0);
    let mut passed = 0;
    let mut from = 1;
    while passed < 1_000_000 {
        // Committed records, their marker, aborted records, their marker, and a gap.
        let batches = [0..60, 60..61, 61..70, 70..71].map(|at| from + at.start..from + at.end);
        let read = Read {
            from: partition.next_fetch_offset(),
            batches: &batches,
            aborted: &batches[2..3],
        };
        assert!(partition.has_room(), "stopped at {from}");
        let acquired = acquire(&mut partition, &read, 0);
        assert_eq!(acquired.len(), 3, "{acquired:?}");
        for (one, kind) in acquired.iter().rev().zip([0, REJECT, ACCEPT]) {
            let write = settle(&mut partition, one.first..one.last + 1, kind, 0);
            store.write(write.start, write.batches);
        }
        passed += 60;
        from += 73;
        assert!(partition.entries() < 10, "{partition:?}");
        assert_eq!(store.state().batches.len(), 1, "{:?}", store.state());
    }
    let state = store.state();
    let mut loaded = SharePartition::loaded(state.start, &state.batches, LIMITS).unwrap();
    assert_eq!(acquire_first(&mut loaded, 0), Some(1));
    assert_eq!(loaded.next_fetch_offset(), partition.end());
}
