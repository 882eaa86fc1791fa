//! One process of a broker, started in the same order as by the server.

use crate::cluster_simulation::cluster::{Cluster, OFFSETS, TRANSACTIONS, broker_id};
use crate::cluster_simulation::controller::HEARTBEAT_INTERVAL;
use crate::cluster_simulation::network::{CALL_LIMIT, Host, text};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_coordinator::{self as coordinator, group};
use millstream_metadata::brokers::{Heartbeat, Register};
use millstream_metadata::{
    AlterIsr, Command, Image, IsrChange, IsrRefused, Listener, ReportLogs, ReportOffline,
};
use millstream_partition::{ClusterPorts, Config, Controller, Deps, Folders, Layout, Partitions};
use millstream_peer::{Error as CallError, Handlers, Request, Transport};
use millstream_runtime::{Clock, Publish, Random, Runtime};
use millstream_telemetry::Metrics;
use millstream_types::{
    BrokerEpoch, BrokerId, DirectoryId, PartitionIndex, TopicId, TopicPartition,
};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A broker that serves requests.
pub struct Broker {
    pub host: Arc<Host>,
    pub partitions: Partitions,
    pub coordinator: coordinator::Handle,
}

/// Ports of a process to the controller and the other brokers.
pub struct Process {
    pub cluster: Arc<Cluster>,
    pub host: Arc<Host>,
    image: watch::Sender<Arc<Image>>,
    /// Number of commits in `image`.
    applied: watch::Sender<u64>,
    epoch: OnceLock<BrokerEpoch>,
}

pub async fn run(cluster: Arc<Cluster>, host: Arc<Host>) {
    let (image, applied, epoch) = Default::default();
    let process = Arc::new(Process {
        cluster: cluster.clone(),
        host: host.clone(),
        image,
        applied,
        epoch,
    });
    host.tasks
        .spawn_until_stopped("metadata", process.clone().follow_metadata());
    process.register().await;
    let broker = Arc::new(Box::pin(process.open()).await);
    host.tasks
        .spawn_until_stopped("elections", broker.clone().elect_coordinators());
    cluster.machines[host.host_index].lock().broker = Some(broker);
    let heartbeat = Heartbeat {
        broker: broker_id(host.host_index),
        epoch: process.broker_epoch(),
        want_fence: false,
    };
    loop {
        if cluster
            .network
            .deliver(&host, &cluster.controller.host)
            .await
        {
            cluster.controller.heartbeat(&host, heartbeat);
        }
        host.sleep(HEARTBEAT_INTERVAL).await;
    }
}

impl Process {
    async fn follow_metadata(self: Arc<Self>) {
        let mut log = self.cluster.controller.log.subscribe();
        loop {
            let (commits, image) = log.borrow_and_update().clone();
            if !self
                .cluster
                .network
                .deliver(&self.cluster.controller.host, &self.host)
                .await
            {
                self.host.sleep(RETRY_PAUSE).await;
                continue;
            }
            self.image.publish(image);
            self.applied.publish(commits);
            log.changed().await.unwrap();
        }
    }

    async fn register(&self) {
        let machine = &self.cluster.machines[self.host.host_index];
        let request = Register {
            broker: broker_id(self.host.host_index),
            incarnation: Uuid::from_u128(self.cluster.random.next_u128()),
            directory: DirectoryId(Uuid::from_u128(100 + self.host.host_index as u128)),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "simulated".into(),
                port: 9092,
            }],
            rack: None,
            predecessor_alive: false,
            feature_level: millstream_metadata::features::LEVEL_SUPPORTED,
            lost_writes: machine.lock().lost_writes,
            synced_topics: BTreeSet::new(),
        };
        // Unlike other requests, a registration does not outlive its process.
        while !self
            .cluster
            .network
            .deliver(&self.host, &self.cluster.controller.host)
            .await
        {
            self.host.sleep(RETRY_PAUSE).await;
        }
        self.epoch
            .set(self.cluster.controller.decide(&request).unwrap().0)
            .unwrap();
        machine.lock().lost_writes = false;
        self.host.running().await;
    }

    async fn open(self: &Arc<Self>) -> Broker {
        let host = self.host.clone();
        let machine = &self.cluster.machines[self.host.host_index];
        let simulated =
            Runtime::simulated(self.cluster.random.next_u64(), machine.lock().disk.clone());
        let runtime = Runtime {
            clock: host.clone(),
            tasks: host.tasks.clone(),
            ..simulated
        };
        let boot = machine.lock().boots.to_string();
        let metrics = Metrics::new();
        let folders = Folders::open(&runtime, &Layout::one(Path::new("data")), Some(&boot))
            .await
            .unwrap();
        let deps = Deps {
            runtime: runtime.clone(),
            metrics: metrics.clone(),
            image: self.image.subscribe(),
            cold: None,
            cluster: Some(ClusterPorts {
                controller: self.clone(),
                leaders: self.clone(),
            }),
        };
        let replica_lag_max = Duration::from_secs(2);
        let checkpoint_interval = Duration::from_secs(12);
        let config = Config {
            replica_lag_max,
            checkpoint_interval,
            ..Config::new(broker_id(host.host_index))
        };
        let partitions = Partitions::start(config, folders, deps).await.unwrap();
        let ports = coordinator::Ports {
            controller: Arc::new(self.cluster.producer_ids.clone()),
            participants: Arc::new(partitions.clone()),
            cluster: Arc::new(NoSubscriptions),
            nodes: self.clone(),
        };
        let coordinator =
            coordinator::Service::start(runtime, coordinator::Config::default(), ports, &metrics);
        Broker {
            host,
            partitions,
            coordinator,
        }
    }

    /// Returns the controller's answer after this process has applied the decision.
    async fn ask<C: Command>(&self, command: C) -> Result<C::Answer, String> {
        let controller = self.cluster.controller.clone();
        let mut applied = self.applied.subscribe();
        let hosts = (&self.host, &self.cluster.controller.host);
        let (answer, commits) = self
            .cluster
            .network
            .call(hosts, async move { controller.decide(&command) })
            .await?;
        let waited =
            tokio::time::timeout(CALL_LIMIT, applied.wait_for(|applied| *applied >= commits))
                .await
                .map(drop);
        self.host.running().await;
        waited.map(|()| answer).map_err(text)
    }
}

#[async_trait]
impl Controller for Process {
    async fn alter_isr(
        &self,
        changes: Vec<IsrChange>,
    ) -> Result<Vec<(TopicPartition, Result<(), IsrRefused>)>, String> {
        self.ask(AlterIsr {
            broker: broker_id(self.host.host_index),
            broker_epoch: self.broker_epoch(),
            changes,
        })
        .await
    }

    async fn report_logs(&self, request: ReportLogs) -> Result<bool, String> {
        self.ask(request).await
    }

    async fn report_offline(&self, request: ReportOffline) -> Result<(), String> {
        self.ask(request).await
    }

    async fn synced_topics(&self) -> BTreeSet<TopicId> {
        BTreeSet::new()
    }

    async fn store_synced_topics(&self, _: BTreeSet<TopicId>) -> Result<(), String> {
        Ok(())
    }

    fn broker_epoch(&self) -> BrokerEpoch {
        *self.epoch.get().unwrap()
    }
}

#[async_trait]
impl coordinator::Nodes for Process {
    fn local(&self) -> BrokerId {
        broker_id(self.host.host_index)
    }

    fn local_epoch(&self) -> BrokerEpoch {
        self.broker_epoch()
    }

    fn leader(&self, topic: &str, index: PartitionIndex) -> Option<coordinator::Leader> {
        let image = self.image.borrow();
        let state = image.topic_named(topic)?.partition(index)?;
        Some(coordinator::Leader {
            node: state.leader,
            epoch: state.leader_epoch,
        })
    }

    fn may_fence(&self, _: BrokerId, _: &str) -> bool {
        true
    }

    async fn catch_up(&self) -> Result<(), String> {
        let commits = self.cluster.controller.log.borrow().0;
        let mut applied = self.applied.subscribe();
        let waited = applied.wait_for(|applied| *applied >= commits).await;
        waited.map(drop).map_err(text)
    }
}

#[async_trait]
impl Transport for Process {
    /// Every call arrives a second time, up to three seconds later.
    async fn send(&self, node: BrokerId, request: Request) -> Result<Bytes, CallError> {
        let lost = |reason| CallError::Lost {
            address: node.to_string(),
            reason,
        };
        let broker = self.cluster.broker(node).map_err(lost)?;
        let handlers = Handlers::default();
        broker.coordinator.serve(&handlers);
        *self.cluster.calls.lock() += 1;
        let serve = |delay_ms| {
            let broker = broker.clone();
            let answer = handlers.answer(request.api, request.body.clone());
            async move {
                broker.host.sleep(Duration::from_millis(delay_ms)).await;
                answer.await
            }
        };
        let copy = serve(self.cluster.random.below(3_000));
        broker
            .host
            .tasks
            .spawn_until_stopped("late copy", async move { drop(copy.await) });
        let hosts = (&self.host, &broker.host);
        let answer = self.cluster.network.call(hosts, serve(0)).await;
        answer.map_err(lost)
    }
}

impl Broker {
    async fn elect_coordinators(self: Arc<Self>) {
        let mut changes = self.partitions.changes();
        let mut epochs = [None; 2];
        loop {
            for (id, known) in [OFFSETS, TRANSACTIONS].into_iter().zip(&mut epochs) {
                let log = self
                    .partitions
                    .get(id)
                    .ok()
                    .filter(|log| log.bounds().is_leader)
                    .map(Arc::new);
                let epoch = log.as_ref().map(|log| log.bounds().leader_epoch);
                if std::mem::replace(known, epoch) == epoch {
                    continue;
                }
                if id == OFFSETS {
                    self.coordinator.resigned(id.partition);
                    log.into_iter()
                        .for_each(|log| self.coordinator.elected(id.partition, log));
                } else {
                    self.coordinator.txn_resigned(id.partition);
                    log.into_iter()
                        .for_each(|log| self.coordinator.txn_elected(id.partition, log));
                }
            }
            changes.changed().await.unwrap();
        }
    }
}

/// Topics as the group coordinator knows them. The group of the simulation has offsets, but no
/// members.
#[derive(Clone)]
struct NoSubscriptions;

impl group::Cluster for NoSubscriptions {
    fn version(&self) -> u64 {
        1
    }

    fn topic(&self, _: &str) -> Option<group::Topic> {
        None
    }

    fn name_of(&self, _: TopicId) -> Option<String> {
        None
    }

    fn names(&self) -> Vec<String> {
        Vec::new()
    }

    fn overrides_of(&self, _: &str) -> group::GroupOverrides {
        group::GroupOverrides::default()
    }
}
