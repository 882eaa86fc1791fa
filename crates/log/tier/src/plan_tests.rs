//! Table tests of the decisions.

use super::*;
use std::path::PathBuf;

/// A local segment of 100 bytes whose largest timestamp equals its end offset.
fn local(base: i64, next: i64) -> ClosedSegment {
    ClosedSegment {
        base: Offset(base),
        next: Offset(next),
        size: 100,
        max_timestamp: TimestampMs(next),
        arrived: TimestampMs(next),
        log: PathBuf::new(),
        producer_snapshot: PathBuf::new(),
    }
}

/// The same three segments in the store.
fn cold() -> [Entry; 3] {
    [10, 20, 30].map(|end| Entry {
        end: Offset(end),
        bytes: 100,
        max_timestamp: TimestampMs(end),
        ..Entry::default()
    })
}

fn remote_start(
    cold: &[Entry],
    local_only: u64,
    (config, now): (&TopicConfig, TimestampMs),
) -> Option<Offset> {
    let mut expiry = Expiry::of_log(config, now);
    expiry.set_size(300 + local_only);
    expiry.take_all(cold.iter().map(Span::from));
    (expiry.end > Offset::ZERO).then_some(expiry.end)
}

fn config(options: &[(&str, &str)]) -> TopicConfig {
    TopicConfig::parse(
        &options
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect(),
    )
    .unwrap()
}

#[test]
fn only_new_stable_segments_are_uploaded() {
    let closed = [local(0, 10), local(10, 20), local(20, 30)];
    let planned = |from: i64, stable_end: i64| -> Vec<i64> {
        let planned = uploads(&closed, Offset(from)..Offset(stable_end));
        planned.iter().map(|segment| segment.base.0).collect()
    };
    assert_eq!(planned(0, 30), [0, 10, 20]);
    assert_eq!(planned(0, 29), [0, 10]);
    assert_eq!(planned(10, 30), [10, 20]);
    assert_eq!(planned(30, 30), [] as [i64; 0]);
    // Another leader closed its segments at other offsets, or the log starts within a segment.
    assert_eq!(planned(19, 30), [10, 20]);
}

#[test]
fn local_retention_drops_only_uploaded_segments() {
    let closed = [local(0, 10), local(10, 20), local(20, 30)];
    let end = |options: &[(&str, &str)], cold_end: i64, now: i64| {
        local_end(
            &closed,
            Offset(cold_end),
            350,
            (&config(options), TimestampMs(now)),
        )
        .map(|end| end.0)
    };
    let forever = ("retention.ms", "-1");
    assert_eq!(end(&[forever], 30, 1_000), None);
    assert_eq!(
        end(&[forever, ("local.retention.ms", "5")], 30, 26),
        Some(20)
    );
    assert_eq!(
        end(&[forever, ("local.retention.ms", "5")], 10, 26),
        Some(10)
    );
    assert_eq!(
        end(&[forever, ("local.retention.ms", "0")], 30, 1_000),
        Some(30)
    );
    assert_eq!(
        end(&[forever, ("local.retention.bytes", "250")], 30, 0),
        Some(10)
    );
    assert_eq!(
        end(&[forever, ("local.retention.bytes", "0")], 30, 0),
        Some(30)
    );
    assert_eq!(
        end(&[forever, ("local.retention.bytes", "-1")], 30, 0),
        None
    );
    // -2 means "same as retention.*".
    assert_eq!(end(&[("retention.ms", "5")], 30, 26), Some(20));
    assert_eq!(end(&[forever, ("retention.bytes", "150")], 30, 0), Some(20));
    assert_eq!(
        end(
            &[("retention.ms", "5"), ("local.retention.ms", "-1")],
            30,
            26
        ),
        None
    );
}

#[test]
fn remote_retention_counts_the_whole_log() {
    let cold = cold();
    let start = |options: &[(&str, &str)], local_only: u64, now: i64| {
        remote_start(&cold, local_only, (&config(options), TimestampMs(now))).map(|start| start.0)
    };
    let forever = ("retention.ms", "-1");
    assert_eq!(start(&[forever], 100, 1_000), None);
    assert_eq!(start(&[("retention.ms", "5")], 100, 26), Some(20));
    assert_eq!(
        start(&[forever, ("retention.bytes", "300")], 100, 0),
        Some(10)
    );
    assert_eq!(start(&[forever, ("retention.bytes", "300")], 99, 0), None);
    assert_eq!(
        start(
            &[("cleanup.policy", "compact"), ("retention.ms", "5")],
            100,
            26
        ),
        None
    );
}

#[test]
fn a_segment_without_timestamps_does_not_stop_retention() {
    let config = config(&[("retention.ms", "100"), ("retention.from.arrival", "false")]);
    let mut closed = [local(0, 10), local(10, 20), local(20, 30)];
    closed[1].max_timestamp = TimestampMs::NONE;
    let mut cold = cold();
    cold[1].max_timestamp = TimestampMs::NONE;
    cold[1].uploaded = TimestampMs(50);
    for (now, records, local_to, remote_to) in [
        (125, 0, 10, 10),
        (131, 0, 30, 30),
        (131, 1, 30, 10),
        (151, 1, 30, 30),
    ] {
        let at = (&config, TimestampMs(now));
        cold[1].is_undated = records > 0;
        assert_eq!(
            local_end(&closed, Offset(30), 300, at),
            Some(Offset(local_to))
        );
        assert_eq!(remote_start(&cold, 0, at), Some(Offset(remote_to)));
    }
}

#[test]
fn cold_records_count_their_age_from_their_arrival() {
    let config = config(&[("retention.ms", "100")]);
    let entry = |arrived: Option<i64>| Entry {
        arrived: arrived.map(TimestampMs),
        uploaded: TimestampMs(80),
        ..cold()[0]
    };
    // Without a stored arrival, the upload stands for it.
    for (entry, time) in [
        (entry(Some(5)), 10),
        (entry(Some(50)), 50),
        (entry(None), 80),
        (entry(Some(50)).followed_by(entry(Some(60))), 60),
        (entry(None).followed_by(entry(Some(60))), 80),
    ] {
        let start = |now| remote_start(&[entry], 0, (&config, TimestampMs(now)));
        assert_eq!(start(time + 100), None, "{entry:?}");
        assert_eq!(start(time + 101), Some(Offset(10)), "{entry:?}");
    }
}
