//! Subscriptions by topic pattern.

use super::{assignment_of, harness, join_heartbeat, owns, partitions_of, unchanged};
use millstream_group::{ConsumerHeartbeatRequest, Error, Partitions};

#[test]
fn a_pattern_is_matched_by_the_server() {
    let mut harness = harness();
    let first = harness.test_cluster.create_topic("orders-1", 1);
    let _ = harness.test_cluster.create_topic("other", 1);
    let pattern = |request| ConsumerHeartbeatRequest {
        regex: Some("orders-.*".into()),
        topics: None,
        ..request
    };
    let joined = harness
        .consumer_heartbeat(pattern(join_heartbeat("a", &[])))
        .unwrap();
    assert_eq!(
        (joined.epoch, assignment_of(&joined)),
        (1, &Partitions::new()),
        "not matched yet"
    );
    harness.match_patterns();
    let response = harness
        .consumer_heartbeat(unchanged("a", joined.epoch))
        .unwrap();
    assert_eq!(assignment_of(&response), &partitions_of(first, &[0]));
    // The next periodic match of the patterns finds a new topic.
    let second = harness.test_cluster.create_topic("orders-2", 1);
    harness.advance(11_000);
    harness
        .consumer_heartbeat(unchanged("a", response.epoch))
        .unwrap();
    harness.match_patterns();
    assert_eq!(
        assignment_of(
            &harness
                .consumer_heartbeat(unchanged("a", response.epoch))
                .unwrap()
        )
        .get(&second),
        Some(&[0].into())
    );
    let bad = ConsumerHeartbeatRequest {
        regex: Some("(".into()),
        topics: None,
        ..join_heartbeat("b", &[])
    };
    assert!(matches!(
        harness.consumer_heartbeat(bad),
        Err(Error::InvalidRegularExpression { .. })
    ));
}

#[test]
fn unused_pattern_is_removed() {
    let mut harness = harness();
    harness.test_cluster.create_topic("orders-1", 1);
    let joined = harness
        .consumer_heartbeat(ConsumerHeartbeatRequest {
            regex: Some("o.*".into()),
            topics: None,
            ..join_heartbeat("a", &[])
        })
        .unwrap();
    harness.match_patterns();
    let response = harness
        .consumer_heartbeat(unchanged("a", joined.epoch))
        .unwrap();
    let none = ConsumerHeartbeatRequest {
        regex: Some(String::new()),
        ..unchanged("a", response.epoch)
    };
    let after = harness.consumer_heartbeat(none).unwrap();
    assert_eq!(assignment_of(&after), &Partitions::new());
    let last = harness
        .log
        .iter()
        .rev()
        .find(|record| record.key.starts_with(&[0, 16]))
        .unwrap();
    assert_eq!(last.value, None);
    // A new pattern is matched immediately, without waiting for the next periodic match.
    let gave_back = harness
        .consumer_heartbeat(owns("a", after.epoch, &Partitions::new()))
        .unwrap();
    let next = ConsumerHeartbeatRequest {
        regex: Some("orders.*".into()),
        ..unchanged("a", gave_back.epoch)
    };
    let next = harness.consumer_heartbeat(next).unwrap();
    harness.match_patterns();
    assert_eq!(
        assignment_of(
            &harness
                .consumer_heartbeat(unchanged("a", next.epoch))
                .unwrap()
        )
        .len(),
        1
    );
}
