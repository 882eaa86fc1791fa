//! Replicas that may be copied from an object store have their own connection to the leader.

use super::cluster::{A, B, Cluster, T, U, until};

#[tokio::test(start_paused = true)]
async fn a_slow_store_does_not_delay_replicas_in_sync() {
    let mut cluster = Cluster::start(&[A, B], &[("remote.storage.enable", "true")]).await;
    cluster.stop(B).await;
    cluster.elect(A, &[A]).await;
    cluster.run(B).await;
    let is_in_sync = async |id| cluster.state(id).isr.contains(&B);
    until("t is in sync", || is_in_sync(T)).await;
    until("u is in sync", || is_in_sync(U)).await;
    // Both replicas have changed their fetcher without a new leader epoch. Now one goes back.
    cluster.cut(B, A);
    cluster.change_leader(U, A, &[A]);
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    *cluster.world().hanging.lock() = Some(U);
    cluster.heal();
    for _ in 0..3 {
        cluster.produce(A, &["x"]).await;
    }
    assert!(is_in_sync(T).await && !is_in_sync(U).await);
    *cluster.world().hanging.lock() = None;
    until("u is in sync again", || is_in_sync(U)).await;
}
