//! Elections that compare the logs of the replicas.

use super::*;

/// Reports a log whose records up to `end` are committed.
fn report(image: &mut Image, id: i32, end: i64, has_lost_records: bool) {
    let broker = BrokerId(id);
    let log_end = Offset(end);
    let last_epoch = LeaderEpoch(0);
    let epochs = Vec::new();
    send(
        image,
        &LogReport {
            broker,
            last_epoch,
            log_end,
            high_watermark: log_end,
            has_lost_records,
            epochs,
        },
    );
}

/// First offsets of the epochs 0, 1, … of a log, its end and its high watermark.
type Intact = (&'static [i64], i64, i64);

fn report_intact(image: &mut Image, id: i32, (starts, end, committed): Intact) {
    let epochs: Vec<_> = (0..)
        .map(LeaderEpoch)
        .zip(starts.iter().copied().map(Offset))
        .collect();
    let last_epoch = epochs.last().map_or(LeaderEpoch::NONE, |(epoch, _)| *epoch);
    let broker = BrokerId(id);
    let log_end = Offset(end);
    let high_watermark = Offset(committed);
    send(
        image,
        &LogReport {
            broker,
            last_epoch,
            log_end,
            high_watermark,
            has_lost_records: false,
            epochs,
        },
    );
}

fn send(image: &mut Image, log: &LogReport) {
    let broker = log.broker;
    let broker_epoch = epoch(image, log.broker.0);
    let of = |leader_epoch| ReportLogs {
        broker,
        broker_epoch,
        logs: vec![(first(), leader_epoch, log.clone())],
    };
    let stale = of(LeaderEpoch::NONE).decide(image).unwrap();
    assert!(!stale.answer && stale.records.is_empty());
    let decided = of(state(image).leader_epoch).decide(image);
    assert!(commit(image, decided));
}

#[test]
fn only_a_complete_log_follows_the_last_in_sync_replica() {
    for (ends, leader) in [([5, 7], 3), ([8, 7], 2), ([5, 6], -1)] {
        let mut image = cluster(3);
        topic(&mut image, assigned(&[&[1, 2, 3]]), MINIMUM_OF_ONE);
        let alone = request(&image, &[1]);
        alter_isr(&mut image, &alone).unwrap();
        report(&mut image, 1, 7, true);
        report(&mut image, 2, ends[0], false);
        assert_eq!(
            leadership(&image),
            (-1, vec![], vec![]),
            "broker 3 may have more"
        );
        let mut restored = Image::default();
        restored
            .replay_all(&image.records().collect::<Vec<_>>())
            .unwrap();
        assert_eq!(restored, image, "a snapshot keeps the reports");
        report(&mut image, 3, ends[1], false);
        assert_eq!(leadership(&image).0, leader, "{ends:?}");
        report(&mut image, 1, 7, false);
        assert_eq!(
            leadership(&image).0,
            leader.max(1),
            "restored files count if nobody leads"
        );
        assert_eq!(state(&image).log_reports, []);
    }
}

/// Cluster whose brokers have stopped in the order 3, 2, 1. The partition is in leader epoch 1.
fn stopped_in_turn(min_isr: &str) -> Image {
    let mut image = cluster(3);
    topic(
        &mut image,
        assigned(&[&[1, 2, 3]]),
        &[("min.insync.replicas", min_isr)],
    );
    [3, 2, 1].into_iter().for_each(|id| stop(&mut image, id));
    image
}

#[test]
fn a_log_that_continues_the_last_in_sync_replica_takes_its_place() {
    let cases: [(Intact, Intact, i32); 9] = [
        ((&[0], 5, 5), (&[0], 6, 0), 2),
        ((&[0], 5, 5), (&[0], 5, 5), 1),
        ((&[0], 5, 0), (&[0, 5], 9, 0), 2),
        ((&[], 0, 0), (&[0], 9, 0), 2),
        ((&[], 5, 5), (&[5], 9, 5), 2),
        // The logs differ from offset 4 on.
        ((&[0], 5, 2), (&[0, 4], 9, 6), 2),
        ((&[0], 5, 2), (&[0, 4], 9, 4), 1),
        ((&[0, 3], 5, 5), (&[0], 9, 9), 1),
        ((&[0], 5, 5), (&[0, 5, 6], 9, 9), 1),
    ];
    for (own, other, candidate) in cases {
        for order in [[(1, own), (2, other)], [(2, other), (1, own)]] {
            let mut image = stopped_in_turn("1");
            order
                .into_iter()
                .for_each(|(id, log)| report_intact(&mut image, id, log));
            assert_eq!(
                leadership(&image),
                (-1, vec![candidate], vec![]),
                "{order:?}"
            );
            [1, 2].into_iter().for_each(|id| unfence(&mut image, id));
            assert_eq!(
                (leadership(&image).0, state(&image).log_reports.len()),
                (candidate, 0)
            );
        }
    }
}

#[test]
fn an_absent_eligible_replica_is_awaited_if_committed_records_are_missing() {
    for (committed, expected) in [(5, (-1, vec![3], vec![2])), (6, (-1, vec![2], vec![]))] {
        let mut image = stopped_in_turn("2");
        report_intact(&mut image, 1, (&[0], 5, 5));
        report_intact(&mut image, 3, (&[0], 7, committed));
        assert_eq!(leadership(&image), expected);
    }
}

#[test]
fn a_starting_candidate_waits_for_reports_of_the_current_processes() {
    let mut image = stopped_in_turn("1");
    let awaited = |image: &Image, id| {
        AwaitedBrokers::of(image, BrokerId(id))
            .reporters
            .iter()
            .map(|id| id.0)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        (awaited(&image, 1), awaited(&image, 2)),
        (vec![1, 2, 3], vec![])
    );
    report_intact(&mut image, 2, (&[0], 9, 9));
    assert_eq!(awaited(&image, 1), [1, 3]);
    restart(&mut image, 2, |request| request.lost_writes = true);
    assert_eq!(awaited(&image, 1), [1, 2, 3]);
}

#[test]
fn reports_do_not_replace_a_last_in_sync_replica_with_a_new_disk() {
    let mut image = stopped_in_turn("1");
    (1..=3).for_each(|id| report_intact(&mut image, id, (&[0], 10 - i64::from(id), 0)));
    restart(&mut image, 1, |request| {
        request.directory = DirectoryId(Uuid::from_u128(77))
    });
    (1..=3).for_each(|id| report_intact(&mut image, id, (&[0], i64::from(id), 0)));
    [2, 3].into_iter().for_each(|id| unfence(&mut image, id));
    assert_eq!(leadership(&image), (-1, vec![], vec![]));
    let elected = elect(
        &image,
        Elect {
            partition: first(),
            unclean: true,
        },
    );
    commit(&mut image, elected);
    assert_eq!(
        leadership(&image),
        (3, vec![3], vec![]),
        "an unclean election takes the longest log"
    );
}
