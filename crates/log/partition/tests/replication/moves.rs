//! New and removed replicas.

use super::cluster::{A, B, Cluster, T};
use crate::node::batch;
use millstream_replica::Acks;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The backlog above the free MiB takes ten seconds. The producer is twice as fast as the throttle.
#[tokio::test(start_paused = true)]
async fn a_throttled_replica_catches_up_with_a_faster_producer_and_never_delays_it() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    cluster.reassign(T, &[A]);
    sleep(Duration::from_secs(1)).await;
    let value = "x".repeat(100_000);
    for _ in 0..30 {
        cluster.produce(A, &[&value]).await;
    }
    let begun = Instant::now();
    cluster.add_replica(T, B, 200_000);
    while !cluster.state(T).isr.contains(&B) {
        assert!(begun.elapsed() < Duration::from_secs(12));
        let sent = Instant::now();
        cluster.produce(A, &[&value]).await;
        assert!(sent.elapsed() < Duration::from_millis(200));
        sleep(Duration::from_millis(250)).await;
    }
    assert!(
        begun.elapsed() > Duration::from_secs(8),
        "{:?}",
        begun.elapsed()
    );
    cluster.equal(T).await;
}

#[tokio::test(start_paused = true)]
async fn a_waiting_append_succeeds_if_its_leader_begins_the_next_epoch() {
    let cluster = Cluster::start(&[A, B], &[]).await;
    cluster.cut(B, A);
    let remove = async {
        sleep(Duration::from_millis(500)).await;
        cluster.change_leader(T, A, &[A]);
    };
    let (appended, ()) = tokio::join!(cluster.append(A, batch(&["x"]), Acks::All), remove);
    appended.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_has_moved_is_deleted_at_the_next_start() {
    let mut cluster = Cluster::start(&[A, B], &[]).await;
    cluster.produce(A, &["x"]).await;
    cluster.stop(B).await;
    cluster.reassign(T, &[A]);
    cluster.run(B).await;
    let files = cluster.disk(B).files();
    assert!(
        files
            .iter()
            .all(|(path, _)| !path.to_string_lossy().starts_with("data/t-0"))
    );
}
