//! Reboots, and restored disk snapshots that nobody has marked.

use super::network::{Net, address, settings};
use super::{run_process, topic};
use crate::{Error, Handle, Service};
use millstream_runtime::{Runtime, SimDisk, Tasks};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Simulated time after which a node counts as waiting.
const WAITING: Duration = Duration::from_secs(20);

struct Machine {
    disk: Arc<SimDisk>,
    /// Tasks and quorum of the running process.
    process: Option<(Tasks, Arc<Mutex<Option<Handle>>>)>,
}

/// Three machines whose nodes start in the background.
struct Machines {
    runtime: Runtime,
    net: Arc<Net>,
    all: [Machine; 3],
    /// Further `--join` addresses of all nodes.
    seeds: Vec<String>,
    acknowledged: BTreeSet<String>,
    requests: u128,
}

fn with_machines(seed: u64, test: impl AsyncFnOnce(&mut Machines)) {
    with_new_machines(seed, async |machines| {
        machines.expect_all_changes().await;
        test(machines).await;
    });
}

fn with_new_machines(seed: u64, test: impl AsyncFnOnce(&mut Machines)) {
    run_process(seed, &Arc::new(SimDisk::new()), async |runtime| {
        let all = [(); 3].map(|()| Machine {
            disk: Arc::new(SimDisk::new()),
            process: None,
        });
        let mut machines = Machines {
            runtime,
            net: Arc::default(),
            all,
            seeds: Vec::new(),
            acknowledged: BTreeSet::new(),
            requests: 0,
        };
        test(&mut machines).await;
    });
}

impl Machines {
    fn machine(&mut self, node: i32) -> &mut Machine {
        &mut self.all[usize::try_from(node - 1).unwrap()]
    }

    fn handle(&mut self, node: i32) -> Option<Handle> {
        self.machine(node).process.as_ref()?.1.lock().clone()
    }

    fn start(&mut self, node: i32) {
        if self.machine(node).process.is_some() {
            return;
        }
        let tasks = Tasks::new();
        let slot = Arc::new(Mutex::new(None));
        let net = self.net.clone();
        let own = Runtime {
            disk: self.machine(node).disk.clone(),
            tasks: tasks.clone(),
            ..self.runtime.clone()
        };
        let mut config = settings(&net, node);
        config.seeds.extend(self.seeds.iter().cloned());
        self.machine(node).process = Some((tasks.clone(), slot.clone()));
        tasks.spawn_until_stopped("start", async move {
            let connect = |handle: Handle| {
                net.connect(node, &handle);
                *slot.lock() = Some(handle);
                std::future::ready(Ok::<_, Error>(()))
            };
            // Like a service manager, the test starts the node again after an error.
            while Service::start_with(&own, config.clone(), &connect)
                .await
                .is_err()
            {
                own.clock.sleep(Duration::from_secs(1)).await;
            }
        });
    }

    async fn kill(&mut self, node: i32) {
        let handle = self.handle(node);
        let Some((tasks, _)) = self.machine(node).process.take() else {
            return;
        };
        self.net.end(node);
        self.machine(node).disk = self.snapshot(node);
        tasks.stop();
        if let Some(handle) = handle {
            // The old process can write to the old disk only.
            let _ = handle.stop().await;
        }
    }

    fn snapshot(&mut self, node: i32) -> Arc<SimDisk> {
        Arc::new(self.machine(node).disk.after_power_cut(|len| len))
    }

    async fn restore(&mut self, node: i32, snapshot: &SimDisk) {
        self.kill(node).await;
        self.machine(node).disk = Arc::new(snapshot.after_power_cut(|len| len));
    }

    async fn reboot(&mut self, node: i32) {
        self.kill(node).await;
        self.net.reboot(node);
    }

    /// Asks a node for a new topic. Returns whether the change was acknowledged within `limit`.
    async fn change(&mut self, node: i32, limit: Duration) -> bool {
        self.requests += 1;
        let name = format!("topic-{}", self.requests);
        let id = self.requests;
        let deadline = self.runtime.clock.elapsed() + limit;
        while self.runtime.clock.elapsed() < deadline {
            if let Some(handle) = self
                .handle(node)
                .filter(|handle| handle.broker_epoch().is_some())
            {
                let created = tokio::time::timeout(limit, handle.ask(topic(&name, id))).await;
                return matches!(created, Ok(Ok(_))) && self.acknowledged.insert(name);
            }
            self.pause(100).await;
        }
        false
    }

    /// Heals the network, starts all nodes, and waits until each is a voter with all acknowledged
    /// changes.
    async fn expect_all_changes(&mut self) {
        self.net.heal();
        (1..=3).for_each(|node| self.start(node));
        for _ in 0..120 {
            self.pause(1_000).await;
            let handles = [1, 2, 3].map(|node| self.handle(node));
            let is_complete = |handle: &Handle| {
                let image = handle.image();
                let state = handle.state();
                let is_settled =
                    state.voters.len() == 3 && state.learners.is_empty() && !state.is_changing;
                let is_running =
                    handle.broker_epoch().is_some() && image.brokers().all(|broker| !broker.fenced);
                is_settled
                    && is_running
                    && self
                        .acknowledged
                        .iter()
                        .all(|name| image.topic_named(name).is_some())
            };
            if handles
                .iter()
                .all(|handle| handle.as_ref().is_some_and(is_complete))
            {
                return;
            }
        }
        let states = [1, 2, 3].map(|node| self.handle(node).map(|one| (one.state(), one.health())));
        panic!(
            "the nodes do not run with {:?}: {states:#?}",
            self.acknowledged
        );
    }

    async fn pause(&self, ms: u64) {
        self.runtime.clock.sleep(Duration::from_millis(ms)).await;
    }
}

#[test]
fn two_restarted_processes_continue_without_the_third_node() {
    with_machines(1, async |machines| {
        for node in 1..=3 {
            machines.kill(node).await;
        }
        (2..=3).for_each(|node| machines.start(node));
        assert!(machines.change(2, WAITING).await);
    });
}

#[test]
fn two_rebooted_nodes_continue_without_the_third_node() {
    with_machines(1, async |machines| {
        for node in 1..=3 {
            machines.reboot(node).await;
        }
        (2..=3).for_each(|node| machines.start(node));
        assert!(machines.change(2, WAITING).await);
    });
}

#[test]
fn a_killed_node_reports_lost_writes_only_after_a_reboot() {
    with_machines(1, async |machines| {
        for reboots in [false, true] {
            machines.kill(3).await;
            if reboots {
                machines.net.reboot(3);
            }
            machines.expect_all_changes().await;
            assert_eq!(machines.handle(3).unwrap().shared().lost_writes, reboots);
        }
    });
}

#[test]
fn rebooted_nodes_do_not_wait_for_a_node_that_waits_on_a_copy() {
    with_machines(1, async |machines| {
        let copy = machines.machine(3).disk.copied();
        assert!(machines.change(1, WAITING).await);
        machines.restore(3, &copy).await;
        for node in 1..=2 {
            machines.reboot(node).await;
        }
        machines.expect_all_changes().await;
    });
}

#[test]
fn rebooted_nodes_do_not_wait_for_a_node_that_returns_under_a_new_directory_id() {
    with_machines(1, async |machines| {
        let copy = machines.machine(3).disk.copied();
        let old = machines.handle(3).unwrap().replica_id();
        machines.restore(3, &copy).await;
        machines.pause(5_000).await;
        let own = Runtime {
            disk: machines.machine(3).disk.clone(),
            tasks: Tasks::new(),
            ..machines.runtime.clone()
        };
        let renewed = Service::open(&own, settings(&machines.net, 3))
            .await
            .unwrap();
        assert_ne!(renewed.replica_id(), old);
        renewed.stop().await.unwrap();
        for node in 1..=2 {
            machines.reboot(node).await;
        }
        machines.expect_all_changes().await;
    });
}

#[test]
fn a_snapshot_of_the_only_voter_returns_to_its_grown_cluster() {
    with_new_machines(1, async |machines| {
        (1..=2).for_each(|node| machines.start(node));
        machines.pause(10_000).await;
        let snapshot = machines.snapshot(1);
        machines.expect_all_changes().await;
        machines.restore(1, &snapshot).await;
        assert!(machines.change(2, WAITING).await);
        machines.start(1);
        assert!(machines.change(1, WAITING).await);
        machines.expect_all_changes().await;
    });
}

#[test]
fn a_snapshot_of_the_only_voter_does_not_overwrite_the_second_node() {
    with_new_machines(1, async |machines| {
        (1..=2).for_each(|node| machines.start(node));
        machines.pause(10_000).await;
        let snapshot = machines.snapshot(1);
        assert!(machines.change(2, WAITING).await);
        machines.restore(1, &snapshot).await;
        machines.net.reboot(1);
        machines.start(1);
        assert!(!machines.change(1, WAITING).await);
        machines.handle(2).unwrap().health().unwrap();
    });
}

#[test]
fn a_snapshot_that_serves_alone_stops_when_the_members_start() {
    with_new_machines(1, async |machines| {
        machines.start(1);
        machines.pause(1_000).await;
        let snapshot = machines.snapshot(1);
        machines.expect_all_changes().await;
        machines.restore(1, &snapshot).await;
        machines.net.reboot(1);
        for node in 2..=3 {
            machines.kill(node).await;
        }
        machines.start(1);
        assert!(
            machines.change(1, WAITING).await,
            "a node without cluster settings does not wait"
        );
        (2..=3).for_each(|node| machines.start(node));
        assert!(machines.change(2, WAITING).await);
        assert!(matches!(
            machines.handle(1).unwrap().health(),
            Err(Error::OldCopy { .. })
        ));
    });
}

#[test]
fn a_rebooted_only_voter_continues_without_the_second_node() {
    with_new_machines(1, async |machines| {
        (1..=2).for_each(|node| machines.start(node));
        assert!(machines.change(2, WAITING).await);
        for node in 1..=2 {
            machines.reboot(node).await;
        }
        machines.seeds = (1..=3).map(address).collect();
        machines.start(1);
        assert!(machines.change(1, WAITING).await);
    });
}

#[test]
fn acknowledged_changes_survive_random_reboots_and_restores() {
    let seeds = millstream_testing::seeds(6);
    let mut total = 0;
    for seed in seeds.iter() {
        with_machines(seed, async |machines| {
            let random = machines.runtime.random.clone();
            let restored = i32::try_from(seed % 3).unwrap() + 1;
            let mut snapshot = machines.snapshot(restored);
            for _ in 0..30 {
                let node = i32::try_from(random.below(3)).unwrap() + 1;
                match random.below(13) {
                    0 => machines.kill(node).await,
                    12 => machines.reboot(node).await,
                    1 | 2 => {
                        // An unmarked snapshot is safe only if it starts while the others run.
                        machines.expect_all_changes().await;
                        machines.restore(restored, &snapshot).await;
                        if random.below(2) == 0 {
                            machines.net.reboot(restored);
                        }
                        machines.expect_all_changes().await;
                    }
                    3 => snapshot = machines.snapshot(restored),
                    4 | 5 => machines.net.isolate(node),
                    6 | 7 => machines.net.heal(),
                    _ => (1..=3)
                        .filter(|other| *other != node)
                        .for_each(|other| machines.start(other)),
                }
                machines.change(node, Duration::from_secs(4)).await;
            }
            machines.expect_all_changes().await;
            total += machines.acknowledged.len();
        });
    }
    let Some(seeds) = seeds.count() else { return };
    assert!(
        total as u64 > seeds * 2,
        "only {total} changes were acknowledged"
    );
}
