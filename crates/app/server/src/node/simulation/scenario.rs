//! The phases of a seed.

use super::bucket::Bucket;
use super::cluster::{Cluster, Shape};
use super::faults::{Fault, Faults, Lasting, RECOVERY_SECONDS};
use super::workloads::{self, NOISE, Workload};
use super::world::{self, Host, eventually, one_in, pause, within};
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use millstream_runtime::Publish;
use serde_json::{Value, json};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::watch;

const FAULTS_DURATION: Duration = Duration::from_secs(20);
/// Time for the failover from a node that is gone. It is less than `replica.lag.time.max.ms`, whose
/// change of the metadata would wake a task that has missed its wake-up.
const FAILOVER_SECONDS: u64 = 15;
/// Time in which a connected majority promises to serve.
const SERVICE_SECONDS: u64 = 30;
/// Time for which a node that stops tries to reach the controller.
const STOP_SECONDS: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Faults,
    /// One fault lasts. The clients begin nothing, because traffic hides a missed wake-up.
    Failover,
    Service,
}

pub async fn run(seed: u64) {
    // These cycles give every few seeds all shapes.
    let shape = Shape {
        nodes: if seed % 8 == 6 { 1 } else { 3 },
        is_durable: seed % 7 != 4,
        has_backup: seed % 5 < 2,
    };
    let is_quiet = seed % 4 == 3;
    tracing::info!(seed, ?shape, is_quiet);
    let cluster = Cluster::start(shape, Bucket::default());
    let (mut workloads, bucket) = tokio::select! {
        biased;
        () = cluster.watch_deployments() => unreachable!(),
        outcome = live(cluster, seed, is_quiet) => outcome,
    };
    if shape.has_backup {
        cluster.hosts().for_each(|host| cluster.kill(host));
        let restored = Cluster::start(Shape { nodes: 1, ..shape }, bucket);
        within(
            RECOVERY_SECONDS,
            "the restore",
            restore(restored, &mut workloads),
        )
        .await;
    }
}

/// Returns the workloads, and the bucket as it was amid the faults.
async fn live(
    cluster: &'static Cluster,
    seed: u64,
    is_quiet: bool,
) -> (Vec<Box<dyn Workload>>, Bucket) {
    let mut workloads = within(RECOVERY_SECONDS, "the start", prepare(cluster, seed)).await;
    let mut faults = Faults::draw(cluster);
    let phase = watch::Sender::new(Phase::Faults);
    let clients = workloads
        .iter_mut()
        .map(|one| drive(one.as_mut(), phase.subscribe(), is_quiet));
    let (_, (bucket, has_lost_node)) = tokio::join!(
        clients.collect::<FuturesUnordered<_>>().count(),
        disturb(cluster, seed, &mut faults, &phase)
    );
    if has_lost_node {
        let waits = join_all(workloads.iter_mut().map(|one| one.wait_for_lost_node()));
        within(SERVICE_SECONDS, "the waits for a lost node", waits).await;
    }
    faults.recover().await;
    let checks = workloads.iter_mut().map(async |workload| {
        workload.step().await;
        workload.check().await;
        workload.check_history().await;
    });
    within(RECOVERY_SECONDS, "the last checks", join_all(checks)).await;
    let calm = eventually(async || cluster.has_no_problems().await);
    within(RECOVERY_SECONDS, "no problem is left", calm).await;
    tokio::task::unconstrained(cluster.compare_replicas()).await;
    (workloads, bucket)
}

async fn prepare(cluster: &'static Cluster, seed: u64) -> Vec<Box<dyn Workload>> {
    eventually(async || cluster.is_whole()).await;
    eventually(async || cluster.has_sound_disks().await).await;
    // The seed of the first set has all workloads.
    let mut workloads = workloads::create(cluster, || seed == 0 || one_in(3)).await;
    join_all(workloads.iter_mut().map(async |workload| {
        workload.step().await;
        workload.check().await;
    }))
    .await;
    if cluster.shape.has_backup {
        cluster.post("/v1/tier/backup", Value::Null).await;
    }
    workloads
}

async fn drive(workload: &mut dyn Workload, mut phase: watch::Receiver<Phase>, is_quiet: bool) {
    while !is_quiet && *phase.borrow() == Phase::Faults {
        workload.step().await;
        pause(1_000).await;
    }
    drop(phase.wait_for(|phase| *phase != Phase::Faults).await);
    // This connects the consumers to the leaders that the fault is about to depose.
    workload.check().await;
    drop(phase.wait_for(|phase| *phase == Phase::Service).await);
    workload.step().await;
    workload.check().await;
}

/// Injects faults, and keeps the last one until all workloads have been served. Returns the
/// bucket as it was amid the faults, and whether the last fault keeps a node fenced.
async fn disturb(
    cluster: &'static Cluster,
    seed: u64,
    faults: &mut Faults,
    phase: &watch::Sender<Phase>,
) -> (Bucket, bool) {
    let end = world::elapsed() + FAULTS_DURATION;
    cluster.takes_faults.store(true, Relaxed);
    while world::elapsed() < end {
        faults.round().await;
    }
    cluster.takes_faults.store(false, Relaxed);
    let bucket = cluster.bucket.copy();
    let lasting = if cluster.shape.nodes > 1 {
        Some(faults.begin_lasting(seed).await)
    } else {
        faults.recover().await;
        None
    };
    let lasts = outlast(cluster, faults, lasting, phase).await;
    let has_lost_node = lasts && lasting.is_some_and(|it| !it.fault.is_partial_cut());
    (bucket, has_lost_node)
}

/// Waits until all workloads have been served, and ends the fault only if the fault model asks an
/// operator to. Returns whether the fault still lasts.
pub async fn outlast(
    cluster: &'static Cluster,
    faults: &mut Faults,
    lasting: Option<Lasting>,
    phase: &watch::Sender<Phase>,
) -> bool {
    phase.publish(Phase::Failover);
    tokio::select! {
        biased;
        () = serve(cluster, lasting, phase) => return true,
        () = until_operator_is_needed(cluster, lasting) => {}
    }
    tracing::warn!("the last in-sync replica is missing, so the operator starts it");
    faults.recover().await;
    serve(cluster, None, phase).await;
    false
}

/// Returns if the fault has taken the only replica that is known to be complete. After a restart,
/// the longest log is that replica until the others have caught up. The cluster promises no service
/// then, because a shorter log may have lost acknowledged records.
async fn until_operator_is_needed(cluster: &Cluster, lasting: Option<Lasting>) {
    let Some(Lasting { fault, host, .. }) = lasting.filter(|it| it.is_amid_recovery) else {
        return std::future::pending().await;
    };
    let is_victim = |missing| missing == host || fault.is_partial_cut();
    while !cluster.missing_last_replica().is_some_and(is_victim) {
        pause(1_000).await;
    }
}

async fn serve(cluster: &'static Cluster, lasting: Option<Lasting>, phase: &watch::Sender<Phase>) {
    let served = async {
        let isolated = lasting.filter(|it| it.fault == Fault::Isolation);
        let log_starts = || isolated.and_then(|it| cluster.log_starts(it.host, NOISE));
        if isolated.is_some() {
            // A deletion that a majority has confirmed can still be on its way.
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        let before = log_starts();
        if let Some(Lasting { fault, host, .. }) = lasting {
            fail_over(cluster, fault, host).await;
        }
        phase.publish(Phase::Service);
        phase.closed().await;
        if let Some((before, after)) = before.zip(log_starts()) {
            assert_eq!(
                before, after,
                "a node without a majority has expired cold records"
            );
        }
    };
    // The promise is for one faulty node. A second one that is still stopping must start first.
    let is_stopping = |host| {
        let server = cluster.server(host);
        server.was_stopped && server.process.is_some()
    };
    let is_cut = lasting.is_some_and(|it| it.fault.is_partial_cut());
    let mut seconds = SERVICE_SECONDS;
    if is_cut && cluster.hosts().any(is_stopping) {
        seconds += STOP_SECONDS;
    }
    within(seconds, &format!("service during {lasting:?}"), served).await;
}

async fn fail_over(cluster: &'static Cluster, fault: Fault, host: Host) {
    let others = cluster.others(host);
    if fault.is_partial_cut() {
        let is_served = |fenced| cluster.is_served_by(&cluster.others(fenced)).is_ok();
        let fenced = eventually(async || {
            cluster.hosts().for_each(|host| cluster.run(host));
            cluster
                .hosts()
                .find(|host| is_served(*host))
                .ok_or("no two nodes have all partitions".to_owned())
        });
        // The promise is the service, so the clients go on even if no node is fenced.
        let _ = tokio::time::timeout(Duration::from_secs(SERVICE_SECONDS * 2 / 3), fenced).await;
        return;
    }
    let fenced = eventually(async || {
        others.iter().for_each(|other| cluster.run(*other));
        cluster.is_served_by(&others)
    });
    within(
        FAILOVER_SECONDS,
        &format!("failover after {fault:?}"),
        fenced,
    )
    .await;
}

async fn restore(cluster: &'static Cluster, workloads: &mut [Box<dyn Workload>]) {
    let plan = cluster.post("/v1/tier/restore/plan", json!({})).await;
    let lines = cluster.post("/v1/tier/restore", json!({})).await;
    assert!(!lines.to_string().contains("error"), "{lines}");
    tracing::info!(%plan, "restored");
    // A checkpoint with an old copy of an offline partition promises no consistency.
    if plan["warnings"] == json!([]) {
        world::count("restore");
        join_all(workloads.iter_mut().map(|one| one.check_restored(cluster))).await;
    }
}
