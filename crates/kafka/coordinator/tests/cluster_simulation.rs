//! Clusters of three brokers in one process, in virtual time. Logs, partitions, replication, the
//! group and transaction coordinators and the controller's decisions run the production code. Disks
//! and network are simulated. One host stands for the Raft quorum, and requests travel as values
//! instead of Kafka's frames.
//!
//! A seed decides all random draws, but not the order in which tokio wakes the receivers of one
//! notification.
mod broker;
mod clients;
mod cluster;
mod controller;
mod faults;
mod history;
mod network;
mod session;

use cluster::Cluster;
use history::History;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const CLUSTERS: u64 = 40;
/// Time with clients and faults.
const DURATION: Duration = Duration::from_secs(60);
/// Time after the last fault in which every client must have succeeded and the replicas must agree.
const RECOVERY_LIMIT: Duration = Duration::from_secs(90);

thread_local! {
    /// Set by any panic of this thread. The flag is needed because `Tasks` catches the panics of
    /// brokers.
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

async fn check(cluster: &Arc<Cluster>, history: &History, chains: bool) -> Result<(), String> {
    let finished = async {
        tokio::join!(
            faults::inject(cluster),
            clients::run(cluster, history, chains)
        );
        cluster.wait_until_settled().await;
    };
    tokio::time::timeout(DURATION + RECOVERY_LIMIT, finished)
        .await
        .map_err(|_| "the cluster did not recover")?;
    history.check(
        &cluster.committed_records().await?,
        &cluster.committed_offsets().await,
    )?;
    if HAS_PANICKED.get() {
        Err("a task has panicked".to_owned())
    } else {
        Ok(())
    }
}

/// Runs one cluster and returns the count of each kind of event.
async fn run(seed: u64) -> Vec<(&'static str, usize)> {
    let cluster = Cluster::start(seed).await;
    let history = History::default();
    if let Err(violation) = check(&cluster, &history, seed % 2 == 1).await {
        panic!("{violation}\n{}", cluster.describe());
    }
    let mut counts = history.counts();
    counts.push((
        "leader epochs",
        usize::try_from(cluster.state(cluster::DATA[0]).leader_epoch.0).unwrap(),
    ));
    counts.push(("calls", *cluster.calls.lock()));
    counts.extend(cluster.faults.lock().iter().map(|(_, kind, _)| (*kind, 1)));
    (0..cluster::BROKERS).for_each(|host_index| cluster.kill(host_index));
    counts
}

#[test]
fn histories_of_clusters_with_faults_are_clean() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        HAS_PANICKED.set(true);
        print(panic);
    }));
    let seeds = millstream_testing::seeds(CLUSTERS);
    let mut sums: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in seeds.iter() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        for (name, count) in runtime.block_on(run(seed)) {
            *sums.entry(name).or_default() += count as u64;
        }
    }
    let Some(clusters) = seeds.count() else {
        return;
    };
    println!("{clusters} clusters: {sums:?}");
    for (name, least) in [
        ("acknowledged", 40),
        ("read", 40),
        ("committed", 5),
        ("aborted", 2),
        ("offsets", 10),
        ("calls", 10),
        ("leader epochs", 3),
    ] {
        assert!(
            sums[name] >= least * clusters,
            "too little has happened: {sums:?}"
        );
    }
}
