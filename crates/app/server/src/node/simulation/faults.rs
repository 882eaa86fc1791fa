//! The faults that `docs/operating/failures.md` promises to survive.

use super::cluster::{Cluster, DATA_DIR};
use super::disk::SlowDisk;
use super::network::{self, Rules};
use super::process::State;
use super::workloads::NOISE;
use super::world::{self, CLIENTS, Host, eventually, one_in, pause, pick};
use millstream_runtime::{Disk, Fault as DiskFault};
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Limit for anything that the cluster does without a fault.
pub const RECOVERY_SECONDS: u64 = 60;
/// Longest wait of a fault for its moment.
const MOMENT_WAIT_MAX: Duration = Duration::from_millis(1_500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Kill,
    KillAll,
    Stop,
    Pause,
    PowerFailure,
    PowerFailureOfAll,
    /// The node reaches its clients, but no other node.
    Isolation,
    /// Other nodes can't connect to the node, but it can connect to them.
    Firewall,
    CutLink,
    OneWayCut,
    Restart,
    ResetConnections,
    SlowNetwork,
    HangingDisk,
    FullDisk,
    FailingLog,
    DeletedLog,
    EmptyDisk,
    WrongClock,
    BucketOutage,
    LostBucketResponses,
}

/// The faults that can last while the other nodes serve.
const LASTING: [Fault; 10] = [
    Fault::Kill,
    Fault::KillAll,
    Fault::Stop,
    Fault::Pause,
    Fault::PowerFailure,
    Fault::PowerFailureOfAll,
    Fault::Isolation,
    Fault::Firewall,
    Fault::CutLink,
    Fault::OneWayCut,
];
const BRIEF: [Fault; 11] = [
    Fault::Restart,
    Fault::ResetConnections,
    Fault::SlowNetwork,
    Fault::HangingDisk,
    Fault::FullDisk,
    Fault::FailingLog,
    Fault::DeletedLog,
    Fault::EmptyDisk,
    Fault::WrongClock,
    Fault::BucketOutage,
    Fault::LostBucketResponses,
];

/// Returns the names under which the faults are counted.
pub fn names() -> impl Iterator<Item = String> {
    let all = LASTING.iter().chain(&BRIEF).map(|it| format!("{it:?}"));
    all.chain(LASTING.iter().map(|it| format!("lasting {it:?}")))
}

impl Fault {
    /// Returns whether the cluster can choose which node it fences.
    pub const fn is_partial_cut(self) -> bool {
        matches!(self, Self::Firewall | Self::CutLink | Self::OneWayCut)
    }

    /// Returns whether the fault may hit only one node at a time.
    const fn damages_disk(self) -> bool {
        matches!(
            self,
            Self::PowerFailure
                | Self::FullDisk
                | Self::FailingLog
                | Self::DeletedLog
                | Self::EmptyDisk
        )
    }
}

/// The last fault of a seed, which the other nodes must outlast.
#[derive(Debug, Clone, Copy)]
pub struct Lasting {
    pub fault: Fault,
    pub host: Host,
    /// Set if replicas can still be out of sync from the earlier faults.
    pub is_amid_recovery: bool,
}

pub struct Faults {
    cluster: &'static Cluster,
    /// The faults of this seed. With only some kinds, each occurs more often.
    kinds: Vec<Fault>,
    /// The node that has not recovered from a fault of its disk.
    damaged: Option<Host>,
}

impl Faults {
    pub fn draw(cluster: &'static Cluster) -> Self {
        let mut kinds = Vec::from_iter(LASTING.into_iter().chain(BRIEF).filter(|_| one_in(3)));
        kinds.extend([Fault::Kill, Fault::Restart]);
        if one_in(2) {
            kinds.extend([Fault::PowerFailure, Fault::PowerFailureOfAll]);
        }
        Self {
            cluster,
            kinds,
            damaged: None,
        }
    }

    /// Ends the earlier faults, and begins up to three that overlap.
    pub async fn round(&mut self) {
        self.heal();
        if one_in(2) {
            self.recover().await;
        }
        for _ in 0..=world::below(3) {
            let host = self.wait_for_victim().await;
            let fault = self.pick_allowed(host);
            self.begin(fault, host).await;
            pause(pick(&[30, 300, 3_000])).await;
        }
    }

    /// Ends all faults, and begins one that leaves a majority connected.
    pub async fn begin_lasting(&mut self, seed: u64) -> Lasting {
        let kinds = LASTING.len() as u64;
        // The quotient lets each fault meet each shape of a cluster.
        let fault = match LASTING[((seed + seed / kinds) % kinds) as usize] {
            Fault::PowerFailureOfAll if !self.cluster.shape.is_durable => Fault::KillAll,
            fault => fault,
        };
        let is_amid_recovery = self.damaged.is_none() && one_in(3);
        if !is_amid_recovery {
            self.recover().await;
            // While all replicas are in sync, a failover must not need `min.insync.replicas=2`.
            let line = format!("PATCH /v1/topics/{NOISE}");
            let change = json!({"configs": {"min.insync.replicas": "1"}});
            let changed = eventually(async || self.cluster.request(&line, &change).await);
            world::within(RECOVERY_SECONDS, &line, changed).await;
            // Leaders return to the nodes that have restarted.
            pause(3_000).await;
            self.recover().await;
        }
        self.heal();
        let host = pick(&[self.wait_for_victim().await, self.cluster.controller()]);
        world::count(&format!("lasting {fault:?}"));
        tracing::warn!("the next fault lasts");
        self.begin(fault, host).await;
        Lasting {
            fault,
            host,
            is_amid_recovery,
        }
    }

    /// Ends all faults, and waits until all replicas are in sync.
    pub async fn recover(&mut self) {
        self.heal();
        let cluster = self.cluster;
        let whole = eventually(async || {
            // A node can still be stopping, or exit because its disk had failed.
            cluster.hosts().for_each(|host| cluster.run(host));
            cluster.is_whole()?;
            if self.damaged.is_some() {
                cluster.has_sound_disks().await?;
            }
            Ok(())
        });
        world::within(RECOVERY_SECONDS, "all replicas are in sync", whole).await;
        self.damaged = None;
    }

    fn heal(&self) {
        tracing::warn!("FAULTS END");
        network::change(|rules| *rules = Rules::default());
        *self.cluster.bucket.faults.lock() = Default::default();
        for host in self.cluster.hosts() {
            let mut server = self.cluster.server(host);
            server.may_fail &= server.process.is_some();
            server.clock_ahead_ms.store(0, Relaxed);
            server.disk.hangs.store(false, Relaxed);
            server.disk.files.set_fault(None);
            server.disk.files.set_fault_in(&ledger_log(0), None);
            drop(server);
            self.cluster.run(host);
        }
    }

    async fn wait_for_victim(&self) -> Host {
        if !one_in(4)
            && let Ok(host) = tokio::time::timeout(MOMENT_WAIT_MAX, world::next_moment()).await
        {
            if !one_in(4) {
                pause(pick(&[6, 12, 80])).await;
            }
            return host;
        }
        pick(&[self.cluster.controller(), self.cluster.any_host()])
    }

    fn pick_allowed(&self, host: Host) -> Fault {
        let allowed = self
            .kinds
            .iter()
            .copied()
            .filter(|it| self.allows(*it, host));
        let mut allowed = Vec::from_iter(allowed);
        // These are seldom allowed, so they get more weight.
        let rare = Vec::from_iter(
            allowed
                .iter()
                .copied()
                .filter(|it| matches!(it, Fault::DeletedLog | Fault::EmptyDisk)),
        );
        allowed.extend(rare.repeat(3));
        pick(&allowed)
    }

    fn allows(&self, fault: Fault, host: Host) -> bool {
        let cluster = self.cluster;
        let has_others = cluster.shape.nodes > 1;
        match fault {
            Fault::PowerFailureOfAll => cluster.shape.is_durable && self.damaged.is_none(),
            // The loss of the last in-sync replica needs an operator.
            Fault::DeletedLog | Fault::EmptyDisk => {
                has_others && self.damaged.is_none() && cluster.is_whole().is_ok()
            }
            Fault::PowerFailure if !has_others => cluster.shape.is_durable,
            _ if fault.damages_disk() => self.damaged.is_none_or(|damaged| damaged == host),
            // A cluster trusts the time of its majority.
            Fault::WrongClock => {
                let is_right = |host| cluster.server(host).clock_ahead_ms.load(Relaxed) == 0;
                has_others && cluster.hosts().all(is_right)
            }
            Fault::Isolation | Fault::Firewall | Fault::CutLink | Fault::OneWayCut => has_others,
            _ => true,
        }
    }

    pub async fn begin(&mut self, fault: Fault, host: Host) {
        tracing::warn!("FAULT {fault:?} of node {host}");
        world::count(&format!("{fault:?}"));
        let cluster = self.cluster;
        cluster.had_fault.store(true, Relaxed);
        let is_harmless = fault == Fault::PowerFailure && cluster.shape.is_durable;
        if fault.damages_disk() && !is_harmless {
            self.damaged = Some(host);
        }
        let disk = cluster.server(host).disk.clone();
        cluster.server(host).may_fail |= matches!(
            fault,
            Fault::FullDisk | Fault::FailingLog | Fault::HangingDisk
        );
        match fault {
            Fault::Kill => cluster.kill(host),
            Fault::KillAll => cluster.hosts().for_each(|host| cluster.kill(host)),
            Fault::Restart => {
                cluster.kill(host);
                pause(100).await;
                cluster.run(host);
            }
            Fault::Stop => {
                let mut server = cluster.server(host);
                server.parts = None;
                server.stop.notify_one();
                server.was_stopped = true;
            }
            Fault::Pause => cluster
                .server(host)
                .process
                .iter()
                .for_each(|it| it.set_state(State::Paused)),
            Fault::PowerFailure => {
                self.cut_power(host);
                network::change(|rules| self.cut(rules, fault, host));
            }
            Fault::PowerFailureOfAll => cluster.hosts().for_each(|host| self.cut_power(host)),
            Fault::Isolation
            | Fault::Firewall
            | Fault::CutLink
            | Fault::OneWayCut
            | Fault::SlowNetwork => network::change(|rules| self.cut(rules, fault, host)),
            Fault::ResetConnections => network::reset(host),
            Fault::HangingDisk => disk.hangs.store(true, Relaxed),
            Fault::FullDisk => disk.files.set_fault(Some(DiskFault::Full)),
            Fault::FailingLog => disk
                .files
                .set_fault_in(&ledger_log(0), Some(DiskFault::WriteError)),
            Fault::DeletedLog => self.delete_logs(host).await,
            Fault::EmptyDisk => {
                cluster.kill(host);
                cluster.server(host).disk = SlowDisk::default();
            }
            Fault::WrongClock => {
                cluster.had_wrong_clock.store(true, Relaxed);
                let ahead_ms = pick(&[-360_000, -5_000, 5_000, 360_000]);
                cluster.server(host).clock_ahead_ms.store(ahead_ms, Relaxed);
            }
            Fault::BucketOutage => cluster.bucket.faults.lock().is_down = true,
            Fault::LostBucketResponses => cluster.bucket.faults.lock().loses_responses = true,
        }
    }

    fn cut(&self, rules: &mut Rules, fault: Fault, host: Host) {
        let others = self.cluster.others(host);
        match fault {
            Fault::Firewall => rules
                .firewalled
                .extend(others.iter().map(|other| (*other, host))),
            Fault::CutLink => rules.cut(host, pick(&others)),
            Fault::OneWayCut => rules.dropped.extend([(host, pick(&others))]),
            Fault::SlowNetwork => rules.slow.extend([host]),
            _ => others.iter().for_each(|other| rules.cut(host, *other)),
        }
        if fault == Fault::PowerFailure {
            rules.cut(host, CLIENTS);
        }
        tracing::warn!("{rules:?}");
    }

    async fn delete_logs(&self, host: Host) {
        let cluster = self.cluster;
        cluster.kill(host);
        if !one_in(4) {
            // The others then can't take over before the node returns.
            cluster.hosts().for_each(|host| cluster.kill(host));
        }
        let disk = cluster.server(host).disk.clone();
        for partition in 0..3 {
            disk.remove_dir_all(&ledger_log(partition)).await.unwrap();
        }
    }

    fn cut_power(&self, host: Host) {
        self.cluster.kill(host);
        let mut server = self.cluster.server(host);
        server.boots += 1;
        server.disk.files = Arc::new(
            server
                .disk
                .files
                .after_power_cut(|most| world::below(most + 1)),
        );
    }
}

fn ledger_log(partition: i32) -> PathBuf {
    format!("{DATA_DIR}/ledger-{partition}").into()
}
