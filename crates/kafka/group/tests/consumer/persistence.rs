//! Writes of a group of the consumer protocol: batching, failures and restarts.

use super::{assignment_of, harness, join_heartbeat, owns, pair, partitions_of, unchanged};
use crate::harness::GROUP;
use millstream_group::{Error, WriteError};

#[test]
fn responses_wait_for_batched_writes() {
    let mut harness = harness();
    harness.test_cluster.create_topic("t", 3);
    harness.writes_at_once = false;
    let first = harness.begin_heartbeat(join_heartbeat("a", &["t"]));
    let others = [
        harness.begin_heartbeat(join_heartbeat("b", &["t"])),
        harness.begin_heartbeat(join_heartbeat("c", &["t"])),
    ];
    assert!(harness.is_waiting(first));
    harness.settle(Ok(()));
    assert_eq!(harness.heartbeat_response(first).unwrap().epoch, 2);
    assert!(others.iter().all(|waiter| harness.is_waiting(*waiter)));
    assert_eq!(harness.held.len(), 1, "one write for both");
    harness.settle(Ok(()));
    assert_eq!(
        others.map(|waiter| harness.heartbeat_response(waiter).unwrap().epoch),
        [3, 4]
    );
}

#[test]
fn failed_write_is_undone() {
    let mut harness = harness();
    let topic = pair(&mut harness);
    let before = harness.shard.describe_consumer(GROUP).unwrap();
    harness.writes_at_once = false;
    let leave = harness.begin_heartbeat(unchanged("b", -1));
    let join = harness.begin_heartbeat(join_heartbeat("c", &["t"]));
    harness.settle(Err(WriteError::NotAvailable));
    assert_eq!(
        harness.heartbeat_response(leave).unwrap_err(),
        Error::CoordinatorNotAvailable {
            group: GROUP.into()
        }
    );
    harness.settle(Err(WriteError::NotAvailable));
    assert!(harness.heartbeat_response(join).is_err());
    assert_eq!(harness.shard.describe_consumer(GROUP).unwrap(), before);
    harness.writes_at_once = true;
    assert_eq!(
        assignment_of(
            &harness
                .consumer_heartbeat(join_heartbeat("b", &["t"]))
                .unwrap()
        ),
        &partitions_of(topic, &[2, 3])
    );
}

#[test]
fn state_survives_a_restart() {
    let mut harness = harness();
    let topic = harness.test_cluster.create_topic("t", 4);
    harness
        .consumer_heartbeat(join_heartbeat("a", &["t"]))
        .unwrap();
    harness
        .consumer_heartbeat(join_heartbeat("b", &["t"]))
        .unwrap();
    harness.consumer_heartbeat(unchanged("a", 2)).unwrap();
    let before = harness.shard.describe_consumer(GROUP).unwrap();
    harness.reload();
    assert_eq!(harness.shard.describe_consumer(GROUP).unwrap(), before);
    let done = harness
        .consumer_heartbeat(owns("a", 2, &partitions_of(topic, &[0, 1])))
        .unwrap();
    assert_eq!(done.epoch, 3);
    assert_eq!(
        assignment_of(&harness.consumer_heartbeat(unchanged("b", 3)).unwrap()),
        &partitions_of(topic, &[2, 3])
    );
}
