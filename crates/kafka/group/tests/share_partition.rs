//! A share partition: delivery and acknowledgement of records, and the state that survives a crash.

#![allow(
    clippy::single_range_in_vec_init,
    reason = "it is one batch of those offsets"
)]

use millstream_group::Error;
use millstream_group::share::{
    Acknowledgement, AcquireRequest, Acquired, Cause, DeadLetterRange, Delivery, Limits, Read,
    SharePartition, StateBatch, StateWrite,
};
use std::ops::Range;
use std::sync::Arc;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

fn acquire_request(member: &str, records_max: i64) -> AcquireRequest {
    AcquireRequest {
        member: Arc::from(member),
        records_max,
        is_limit_strict: false,
        batch_records: 1_000,
    }
}

fn limits() -> Limits {
    Limits {
        in_flight_max: 200,
        deliveries_max: 3,
        lock_ms: 1_000,
        has_dead_letter_queue: false,
        backoff_ms: 0,
        backoff_max_ms: 0,
    }
}

/// Batches of ten records, from offset 0 to 1000.
fn batches_from(offset: i64) -> Vec<Range<i64>> {
    (offset / 10..100)
        .map(|batch| batch * 10..batch * 10 + 10)
        .collect()
}

fn acquire(partition: &mut SharePartition, request: &AcquireRequest, now_ms: u64) -> Vec<Acquired> {
    let from = partition.next_fetch_offset();
    partition.acquire(
        request,
        &Read {
            from,
            batches: &batches_from(from),
            aborted: &[],
        },
        now_ms,
    )
}

fn acquired(first: i64, last: i64, count: i16) -> Acquired {
    Acquired { first, last, count }
}

fn acknowledgement(first: i64, last: i64, kind: i8) -> Vec<Acknowledgement> {
    Acknowledgement::parse(&[(first, last, vec![kind])], true).unwrap()
}

/// Acknowledges records and completes the write.
fn settle(partition: &mut SharePartition, member: &str, acks: &[Acknowledgement]) -> StateWrite {
    let write = partition.acknowledge(member, acks, 0).unwrap().unwrap();
    partition.written(write.ticket, true, 0);
    write
}

fn batch(first: i64, last: i64, delivery: Delivery, count: i16) -> StateBatch {
    StateBatch {
        first,
        last,
        delivery,
        count,
    }
}

#[test]
fn members_acquire_disjoint_whole_batches() {
    let mut partition = SharePartition::new(0, limits());
    assert_eq!(
        acquire(&mut partition, &acquire_request("a", 5), 0),
        [acquired(0, 9, 1)]
    );
    assert_eq!(
        acquire(&mut partition, &acquire_request("b", 15), 0),
        [acquired(10, 29, 1)]
    );
    assert_eq!(
        (
            partition.start(),
            partition.end(),
            partition.next_fetch_offset()
        ),
        (0, 30, 30)
    );
}

#[test]
fn a_strict_record_limit_is_enforced() {
    let mut partition = SharePartition::new(0, limits());
    let strict = AcquireRequest {
        is_limit_strict: true,
        ..acquire_request("a", 5)
    };
    assert_eq!(acquire(&mut partition, &strict, 0), [acquired(0, 4, 1)]);
    assert_eq!(acquire(&mut partition, &strict, 0), [acquired(5, 9, 1)]);
}

#[test]
fn large_acquisition_is_split_into_ranges() {
    let mut partition = SharePartition::new(0, limits());
    let pieces = AcquireRequest {
        batch_records: 15,
        ..acquire_request("a", 50)
    };
    let expected = [acquired(0, 19, 1), acquired(20, 39, 1), acquired(40, 49, 1)];
    assert_eq!(acquire(&mut partition, &pieces, 0), expected);
}

#[test]
fn accepting_records_advances_the_start_offset() {
    let mut partition = SharePartition::new(0, limits());
    acquire(&mut partition, &acquire_request("a", 20), 0);
    let write = settle(&mut partition, "a", &acknowledgement(5, 9, ACCEPT));
    assert_eq!((write.start, write.complete), (0, 5));
    assert_eq!(write.batches, [batch(5, 9, Delivery::Acknowledged, 1)]);
    assert_eq!(partition.start(), 0, "0 to 4 are not settled");
    settle(&mut partition, "a", &acknowledgement(0, 4, ACCEPT));
    assert_eq!(partition.start(), 10);
    settle(&mut partition, "a", &acknowledgement(10, 19, ACCEPT));
    assert_eq!((partition.start(), partition.end()), (20, 20));
    assert_eq!(partition.in_flight(), []);
}

#[test]
fn released_records_are_redelivered_up_to_the_limit() {
    let mut partition = SharePartition::new(0, limits());
    for count in 1..=3 {
        let strict = AcquireRequest {
            is_limit_strict: true,
            ..acquire_request("a", 1)
        };
        assert_eq!(acquire(&mut partition, &strict, 0), [acquired(0, 0, count)]);
        let write = settle(&mut partition, "a", &acknowledgement(0, 0, RELEASE));
        let delivery = if count < 3 {
            Delivery::Available
        } else {
            Delivery::Archived
        };
        assert_eq!(write.batches, [batch(0, 0, delivery, count)]);
    }
    assert_eq!(partition.start(), 1);
}

#[test]
fn records_are_dead_lettered_before_archiving() {
    let mut partition = SharePartition::new(
        0,
        Limits {
            has_dead_letter_queue: true,
            deliveries_max: 1,
            ..limits()
        },
    );
    acquire(&mut partition, &acquire_request("a", 10), 0);
    let acks = Acknowledgement::parse(
        &[(0, 1, vec![REJECT]), (2, 4, vec![RELEASE]), (5, 6, vec![0])],
        true,
    )
    .unwrap();
    let write = partition.acknowledge("a", &acks, 0).unwrap().unwrap();
    let dead_letters = |first, last, cause| DeadLetterRange {
        first,
        last,
        count: 1,
        cause,
    };
    assert_eq!(
        write.dead_letters,
        [
            dead_letters(0, 1, Cause::Rejected),
            dead_letters(2, 4, Cause::DeliveryCountExceeded)
        ]
    );
    let expired = partition.expire(1_000).unwrap();
    assert_eq!(
        expired.dead_letters,
        [dead_letters(7, 9, Cause::DeliveryCountExceeded)]
    );
    partition.written(write.ticket, false, 1_000);
    assert_eq!(
        partition.in_flight(),
        [batch(0, 9, Delivery::Acquired, 1)],
        "archiving waits for the dead letter"
    );
    let again = partition.expire(2_000).unwrap();
    assert_eq!(
        again.dead_letters,
        [dead_letters(0, 6, Cause::DeliveryCountExceeded)]
    );
}

#[test]
fn lock_expires_unless_renewed() {
    let mut partition = SharePartition::new(0, limits());
    acquire(&mut partition, &acquire_request("a", 10), 0);
    assert_eq!(
        partition.acknowledge("a", &acknowledgement(0, 4, RENEW), 600),
        Ok(None),
        "nothing is to be written"
    );
    assert_eq!(partition.next_deadline(), 1_000);
    assert_eq!(partition.expire(999), None);
    let write = partition.expire(1_000).unwrap();
    assert_eq!(write.batches, [batch(5, 9, Delivery::Available, 1)]);
    assert_eq!(partition.next_deadline(), 1_600);
    let late = partition
        .acknowledge("a", &acknowledgement(5, 9, ACCEPT), 1_000)
        .unwrap_err();
    assert!(matches!(late, Error::InvalidRecordState { .. }), "{late}");
    assert!(
        partition.written(write.ticket, true, 1_000),
        "there is something to acquire"
    );
    assert_eq!(
        acquire(&mut partition, &acquire_request("b", 5), 1_000),
        [acquired(5, 9, 2)]
    );
}

#[test]
fn departed_members_count_towards_the_delivery_limit() {
    let mut partition = SharePartition::new(0, limits());
    acquire(&mut partition, &acquire_request("a", 10), 0);
    acquire(&mut partition, &acquire_request("b", 10), 0);
    let write = partition.release("a").unwrap();
    assert_eq!(write.batches, [batch(0, 9, Delivery::Available, 1)]);
    partition.written(write.ticket, true, 0);
    assert_eq!(partition.release("a"), None);
    for count in 2..=limits().deliveries_max {
        assert!(
            acquire(&mut partition, &acquire_request("c", 10), 0)
                .iter()
                .all(|given| given.count == count)
        );
        let write = partition.release("c").unwrap();
        let left = if count < limits().deliveries_max {
            Delivery::Available
        } else {
            Delivery::Archived
        };
        assert!(
            write
                .batches
                .iter()
                .all(|batch| (batch.delivery, batch.count) == (left, count)),
            "{write:?}"
        );
        partition.written(write.ticket, true, 0);
    }
}

#[test]
fn acknowledging_unowned_records_fails_the_whole_request() {
    let mut partition = SharePartition::new(0, limits());
    acquire(&mut partition, &acquire_request("a", 10), 0);
    acquire(&mut partition, &acquire_request("b", 10), 0);
    let before = partition.in_flight();
    for (first, last) in [(0, 19), (5, 10)] {
        let refused = partition
            .acknowledge("a", &acknowledgement(first, last, ACCEPT), 0)
            .unwrap_err();
        assert!(
            matches!(refused, Error::InvalidRecordState { .. }),
            "{refused}"
        );
        assert_eq!(partition.in_flight(), before);
    }
    let unknown = partition
        .acknowledge("a", &acknowledgement(0, 20, ACCEPT), 0)
        .unwrap_err();
    assert!(
        matches!(unknown, Error::InvalidAcknowledgement { .. }),
        "{unknown}"
    );
    settle(&mut partition, "a", &acknowledgement(0, 9, ACCEPT));
    assert_eq!(
        partition.acknowledge("a", &acknowledgement(0, 9, ACCEPT), 0),
        Ok(None),
        "that is settled already"
    );
}

#[test]
fn a_request_that_is_refused_renews_no_lock() {
    let mut partition = SharePartition::new(0, limits());
    acquire(&mut partition, &acquire_request("a", 10), 0);
    let acks = Acknowledgement::parse(&[(0, 4, vec![RENEW]), (5, 20, vec![ACCEPT])], true).unwrap();
    assert!(partition.acknowledge("a", &acks, 500).is_err());
    let write = partition.expire(1_000).unwrap();
    assert_eq!(
        write.batches,
        [batch(0, 9, Delivery::Available, 1)],
        "all locks end when they would have"
    );
}

#[test]
fn inconsistent_acknowledgement_is_refused() {
    let wrong = [
        vec![(3, 2, vec![ACCEPT])],
        vec![(0, 4, vec![ACCEPT]), (3, 5, vec![ACCEPT])],
        vec![(0, 4, vec![])],
        vec![(0, 4, vec![ACCEPT, RELEASE])],
        vec![(0, 0, vec![5])],
        vec![(0, 0, vec![-1])],
        vec![(-2, 0, vec![ACCEPT])],
        vec![(i64::MIN, i64::MAX, vec![ACCEPT, ACCEPT])],
    ];
    for batches in wrong {
        let refused = Acknowledgement::parse(&batches, true).unwrap_err();
        assert!(
            matches!(refused, Error::InvalidAcknowledgement { .. }),
            "{batches:?}: {refused}"
        );
    }
    assert!(
        Acknowledgement::parse(&[(0, 0, vec![RENEW])], false).is_err(),
        "where renewing is not allowed"
    );
}

#[test]
fn duplicate_acknowledgement_leaves_the_record_acquired() {
    let mut partition = SharePartition::new(0, limits());
    acquire(&mut partition, &acquire_request("a", 10), 0);
    let twice =
        Acknowledgement::parse(&[(0, 4, vec![ACCEPT]), (4, 5, vec![RELEASE])], true).unwrap();
    let refused = partition.acknowledge("a", &twice, 0).unwrap_err();
    assert!(
        matches!(refused, Error::InvalidRecordState { .. }),
        "{refused}"
    );
    assert_eq!(partition.in_flight(), [batch(0, 9, Delivery::Acquired, 1)]);
}

#[test]
fn records_stay_acquired_after_a_failed_write() {
    let mut partition = SharePartition::new(0, limits());
    acquire(&mut partition, &acquire_request("a", 10), 0);
    let write = partition
        .acknowledge("a", &acknowledgement(0, 9, ACCEPT), 0)
        .unwrap()
        .unwrap();
    let meanwhile = partition
        .acknowledge("a", &acknowledgement(0, 9, ACCEPT), 0)
        .unwrap_err();
    assert!(
        matches!(meanwhile, Error::InvalidRecordState { .. }),
        "{meanwhile}"
    );
    assert!(!partition.written(write.ticket, false, 0));
    assert_eq!(partition.in_flight(), [batch(0, 9, Delivery::Acquired, 1)]);
    settle(&mut partition, "a", &acknowledgement(0, 9, ACCEPT));
    assert_eq!(partition.start(), 10);
}

#[test]
fn unacknowledged_records_are_available_after_a_crash() {
    let stored = [
        batch(12, 14, Delivery::Acknowledged, 1),
        batch(17, 17, Delivery::Available, 2),
    ];
    let mut partition = SharePartition::loaded(10, &stored, limits()).unwrap();
    assert_eq!(partition.next_fetch_offset(), 10);
    let given = acquire(&mut partition, &acquire_request("a", 100), 0);
    assert_eq!(
        given,
        [acquired(10, 11, 1), acquired(15, 16, 1)],
        "what was delivered often comes with less beside it"
    );
    assert_eq!(
        acquire(&mut partition, &acquire_request("a", 100), 0),
        [acquired(17, 17, 3)]
    );
    let settled =
        SharePartition::loaded(10, &[batch(10, 14, Delivery::Archived, 1)], limits()).unwrap();
    assert_eq!((settled.start(), settled.end()), (15, 15));
    let broken =
        SharePartition::loaded(10, &[batch(9, 11, Delivery::Archived, 1)], limits()).unwrap_err();
    assert!(matches!(broken, Error::CorruptRecord { .. }), "{broken}");
}

#[test]
fn compacted_records_are_archived() {
    let mut partition = SharePartition::new(0, limits());
    acquire(&mut partition, &acquire_request("a", 30), 0);
    let write = partition.release("a").unwrap();
    partition.written(write.ticket, true, 0);
    let read = Read {
        from: 0,
        batches: &[20..30, 50..60],
        aborted: &[],
    };
    // Like Kafka, new records are delivered from the end offset on. The member reports that there
    // are none in between.
    assert_eq!(
        partition.acquire(&acquire_request("a", 100), &read, 0),
        [acquired(20, 29, 2), acquired(30, 59, 1)]
    );
    assert_eq!(partition.start(), 20);
    settle(
        &mut partition,
        "a",
        &Acknowledgement::parse(&[(20, 29, vec![ACCEPT]), (30, 49, vec![0])], true).unwrap(),
    );
    assert_eq!(partition.start(), 50);
    let read = Read {
        from: 60,
        batches: &[90..100],
        aborted: &[],
    };
    assert_eq!(
        partition.acquire(&acquire_request("a", 100), &read, 0),
        [acquired(90, 99, 1)]
    );
    settle(&mut partition, "a", &acknowledgement(50, 59, ACCEPT));
    assert_eq!(
        partition.start(),
        90,
        "there is nothing before the first that was read"
    );
}

#[test]
fn offsets_compacted_between_reads_are_not_acquired() {
    let mut partition = SharePartition::new(0, limits());
    for read in [
        Read {
            from: 0,
            batches: &[0..10],
            aborted: &[],
        },
        Read {
            from: 10,
            batches: &[40..50],
            aborted: &[],
        },
    ] {
        partition.acquire(&acquire_request("a", 10), &read, 0);
    }
    for (first, last) in [(5, 15), (20, 30)] {
        let refused = partition.acknowledge("a", &acknowledgement(first, last, ACCEPT), 0);
        assert!(
            matches!(refused, Err(Error::InvalidAcknowledgement { .. })),
            "{first} to {last}: {refused:?}"
        );
    }
    let write = settle(&mut partition, "a", &acknowledgement(5, 44, ACCEPT));
    let accepted = |first, last| batch(first, last, Delivery::Acknowledged, 1);
    assert_eq!(
        (write.batches, write.complete),
        (vec![accepted(5, 9), accepted(40, 44)], 10)
    );
}

#[test]
fn limit_between_batches_adds_no_batch() {
    let mut partition = SharePartition::new(0, limits());
    let read = Read {
        from: 0,
        batches: &[2..3, 12..13],
        aborted: &[],
    };
    assert_eq!(
        partition.acquire(&acquire_request("a", 2), &read, 0),
        [acquired(2, 3, 1)],
        "as in Kafka"
    );
    assert_eq!(
        partition.acquire(
            &acquire_request("a", 1),
            &Read {
                from: 4,
                batches: &[12..13],
                aborted: &[]
            },
            0
        ),
        [acquired(12, 12, 1)]
    );
}

#[test]
fn aborted_records_are_not_delivered() {
    let mut partition = SharePartition::new(0, limits());
    let read = Read {
        from: 0,
        batches: &[0..10, 10..20, 20..30],
        aborted: &[10..20],
    };
    assert_eq!(
        partition.acquire(&acquire_request("a", 100), &read, 0),
        [acquired(0, 9, 1), acquired(20, 29, 1)]
    );
    settle(&mut partition, "a", &acknowledgement(0, 9, ACCEPT));
    assert_eq!(partition.start(), 20);
}

#[test]
fn in_flight_limit_holds_and_released_records_come_first() {
    let mut partition = SharePartition::new(
        0,
        Limits {
            in_flight_max: 30,
            ..limits()
        },
    );
    acquire(&mut partition, &acquire_request("a", 100), 0);
    assert_eq!(partition.end(), 30);
    assert!(!partition.has_room());
    assert_eq!(acquire(&mut partition, &acquire_request("b", 100), 0), []);
    settle(&mut partition, "a", &acknowledgement(10, 12, RELEASE));
    assert!(partition.has_room());
    assert_eq!(
        acquire(&mut partition, &acquire_request("b", 100), 0),
        [acquired(10, 12, 2)]
    );
    settle(&mut partition, "a", &acknowledgement(0, 9, ACCEPT));
    assert_eq!(
        acquire(&mut partition, &acquire_request("b", 100), 0),
        [acquired(30, 39, 1)]
    );
}

#[test]
fn redelivery_is_throttled_and_the_last_is_single() {
    let mut partition = SharePartition::new(
        0,
        Limits {
            deliveries_max: 5,
            ..limits()
        },
    );
    let mut give_and_take = |expected: &[Acquired]| {
        let given = acquire(&mut partition, &acquire_request("a", 20), 0);
        assert_eq!(given, expected);
        let acks: Vec<(i64, i64, Vec<i8>)> = given
            .iter()
            .map(|one| (one.first, one.last, vec![RELEASE]))
            .collect();
        settle(
            &mut partition,
            "a",
            &Acknowledgement::parse(&acks, true).unwrap(),
        );
    };
    for count in 1..=3 {
        give_and_take(&[acquired(0, 19, count)]);
    }
    give_and_take(&[acquired(0, 9, 4)]);
    for offset in 0..10 {
        give_and_take(&[acquired(offset, offset, 5)]);
    }
    // The delivery has half the size of the original range, although half of that range is already
    // completed.
    give_and_take(&[acquired(10, 19, 4)]);
}

#[test]
fn released_range_is_redelivered_together() {
    let mut partition = SharePartition::new(0, limits());
    acquire(
        &mut partition,
        &AcquireRequest {
            batch_records: 30,
            ..acquire_request("a", 40)
        },
        0,
    );
    for piece in [
        acknowledgement(0, 29, RELEASE),
        acknowledgement(30, 39, RELEASE),
    ] {
        settle(&mut partition, "a", &piece);
    }
    assert_eq!(
        acquire(&mut partition, &acquire_request("b", 1), 0),
        [acquired(0, 29, 2)],
        "though one was asked for"
    );
    assert_eq!(
        acquire(&mut partition, &acquire_request("b", 1), 0),
        [acquired(30, 39, 2)]
    );
}

#[test]
fn throttled_redelivery_stays_within_its_range() {
    let mut partition = SharePartition::new(
        0,
        Limits {
            deliveries_max: 5,
            ..limits()
        },
    );
    let strict = AcquireRequest {
        is_limit_strict: true,
        ..acquire_request("a", 1)
    };
    // Offset 0 is delivered alone several times. Offsets 1 to 9 were read with it, but have a lower
    // delivery count.
    for count in 1..=3 {
        assert_eq!(acquire(&mut partition, &strict, 0), [acquired(0, 0, count)]);
        settle(&mut partition, "a", &acknowledgement(0, 0, RELEASE));
    }
    assert_eq!(
        acquire(&mut partition, &acquire_request("a", 12), 0),
        [acquired(0, 0, 4), acquired(1, 4, 1)],
        "five of ten"
    );
    assert_eq!(
        acquire(&mut partition, &acquire_request("a", 12), 0),
        [acquired(5, 9, 1), acquired(10, 19, 1)]
    );
}

#[test]
fn records_beyond_a_strict_limit_stay_available() {
    let mut partition = SharePartition::new(0, limits());
    let strict = AcquireRequest {
        is_limit_strict: true,
        ..acquire_request("a", 5)
    };
    assert_eq!(acquire(&mut partition, &strict, 0), [acquired(0, 4, 1)]);
    assert_eq!((partition.end(), partition.next_fetch_offset()), (10, 5));
    let refused = partition
        .acknowledge("a", &acknowledgement(0, 5, ACCEPT), 0)
        .unwrap_err();
    assert!(
        matches!(refused, Error::InvalidRecordState { .. }),
        "{refused}"
    );
}

#[test]
fn deleted_records_are_not_delivered() {
    let mut partition = SharePartition::new(0, limits());
    acquire(&mut partition, &acquire_request("a", 30), 0);
    let write = partition
        .acknowledge("a", &acknowledgement(10, 19, RELEASE), 0)
        .unwrap()
        .unwrap();
    partition.update_log_start(15);
    partition.written(write.ticket, true, 0);
    let left = [
        batch(15, 19, Delivery::Available, 1),
        batch(20, 29, Delivery::Acquired, 1),
    ];
    assert_eq!(
        (partition.start(), partition.in_flight()),
        (15, left.to_vec())
    );
    assert_eq!(
        partition.acknowledge("a", &acknowledgement(0, 9, ACCEPT), 0),
        Ok(None),
        "that does not matter any more"
    );
    settle(&mut partition, "a", &acknowledgement(20, 29, ACCEPT));
    partition.update_log_start(500);
    assert_eq!(
        (
            partition.start(),
            partition.end(),
            partition.next_fetch_offset()
        ),
        (500, 500, 500)
    );
}
