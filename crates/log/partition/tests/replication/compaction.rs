//! Replicas that return after the leader's tombstones and transaction markers have expired.

use crate::replication::cluster::{A, B, Cluster, T, content, until};
use crate::replication::{committed, end};
use millstream_record::{BatchBuilder, Codec, Limits, split};
use millstream_replica::Acks;
use millstream_runtime::{Clock, SimClock};
use millstream_txn::Outcome;
use millstream_types::{BrokerId, LeaderEpoch, Offset, TimestampMs};
use std::time::Duration;

const OPTIONS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "500"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "1000"),
];

async fn put(cluster: &Cluster, key: &str, value: Option<&str>) {
    let mut builder = BatchBuilder::new(Codec::None);
    // The producer's clock is ten minutes ahead.
    builder.push(
        TimestampMs(SimClock::new().now().0 + 600_000),
        Some(key.as_bytes()),
        value.map(str::as_bytes),
        [],
    );
    cluster
        .append(
            A,
            builder.build(Offset(0), LeaderEpoch(0)).unwrap(),
            Acks::All,
        )
        .await
        .unwrap();
}

/// Compacts the leader's log until everything that it had before has passed its delete horizon.
async fn expire(cluster: &Cluster) {
    for _ in 0..3 {
        for _ in 0..10 {
            put(cluster, "filler", Some("filler")).await;
        }
        cluster.partitions(A).clean_now().await;
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
}

/// Returns whether the last record of the key has a value, or `None` if the log has no record of
/// it.
async fn has_value(cluster: &Cluster, broker: BrokerId, key: &str) -> Option<bool> {
    let mut found = None;
    for batch in split(content(&cluster.on(broker, T)).await).unwrap() {
        let read = batch.for_each_record(&Limits::default(), |record| {
            if record.key == Some(key.as_bytes()) {
                found = Some(record.value.is_some());
            }
        });
        read.unwrap();
    }
    found
}

async fn catch_up(cluster: &mut Cluster) {
    cluster.run(B).await;
    let end = |broker| cluster.on(broker, T).bounds().log_end;
    until("the follower has caught up", || async { end(B) == end(A) }).await;
    cluster.elect(A, &[A, B]).await;
}

#[tokio::test(start_paused = true)]
async fn tombstones_and_markers_wait_for_a_replica_that_is_out_of_sync() {
    let mut cluster = Cluster::start(&[A, B], &OPTIONS).await;
    put(&cluster, "deleted", Some("old")).await;
    crate::replication::write(&cluster, A, 1, 0, "aborted").await;
    cluster.stop(B).await;
    cluster.elect(A, &[A]).await;
    put(&cluster, "deleted", None).await;
    end(&cluster, A, 1, 1, Outcome::Abort).await;
    expire(&cluster).await;
    catch_up(&mut cluster).await;
    assert_eq!(has_value(&cluster, B, "deleted").await, Some(false));
    expire(&cluster).await;
    assert_eq!(
        has_value(&cluster, A, "deleted").await,
        None,
        "all replicas have the tombstone"
    );
    cluster.elect(B, &[A, B]).await;
    let bounds = cluster.on(B, T).bounds();
    assert_eq!(bounds.last_stable, bounds.log_end);
    assert!(
        !committed(&cluster, B)
            .await
            .0
            .contains(&"aborted".to_owned())
    );
}

#[tokio::test(start_paused = true)]
async fn a_restored_replica_does_not_bring_back_a_deleted_key() {
    let mut cluster = Cluster::start(&[A, B], &OPTIONS).await;
    put(&cluster, "kept", Some("old")).await;
    put(&cluster, "deleted", Some("old")).await;
    cluster.on(B, T).log().flush().await.unwrap();
    let snapshot = cluster.disk(B).after_power_cut(|len| len);
    put(&cluster, "deleted", None).await;
    expire(&cluster).await;
    assert_eq!(has_value(&cluster, A, "deleted").await, None);
    cluster.stop(B).await;
    cluster.elect(A, &[A]).await;
    cluster.replace_disk(B, snapshot);
    catch_up(&mut cluster).await;
    assert_eq!(has_value(&cluster, B, "deleted").await, None);
    assert_eq!(has_value(&cluster, B, "kept").await, Some(true));
}
