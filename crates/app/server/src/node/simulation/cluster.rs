//! The machines of a cluster, and the start and end of their nodes.

use super::bucket::Bucket;
use super::clock::ProcessClock;
use super::disk::SlowDisk;
use super::functions::NativeFunctions;
use super::network::{CLUSTER_PORT, HTTP_PORT, KAFKA_PORT, address};
use super::process::{Process, State};
use super::world::{self, Host};
use crate::node::{Core, Machine};
use crate::{Error, Node, Settings, Sources};
use millstream_metadata::Image;
use millstream_router::Router;
use millstream_runtime::Runtime;
use millstream_tier::TierStore;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// No real file can have this path, so code that bypasses the simulated disk fails.
pub const DATA_DIR: &str = "/dev/null/data";
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const OPTIONS: [&str; 7] = [
    "postgres.listener=off",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    "share.coordinator.state.topic.num.partitions=1",
    "log.retention.check.interval.ms=2000",
    "tier.interval.ms=2000",
    "tier.backup.interval.ms=6000",
];

#[derive(Debug, Clone, Copy)]
pub struct Shape {
    pub nodes: Host,
    /// Set for the default, with which all topics sync each write and any machines may lose power.
    pub is_durable: bool,
    pub has_backup: bool,
}

pub struct Cluster {
    pub shape: Shape,
    pub bucket: Bucket,
    pub had_fault: AtomicBool,
    pub had_wrong_clock: AtomicBool,
    /// Set while faults overlap, so that a workload may restart a node.
    pub takes_faults: AtomicBool,
    servers: Vec<Mutex<Server>>,
}

/// A machine, with the process that it runs.
#[derive(Default)]
pub struct Server {
    pub disk: SlowDisk,
    pub boots: u32,
    pub clock_ahead_ms: Arc<AtomicI64>,
    pub process: Option<Arc<Process>>,
    /// Stands for SIGTERM.
    pub stop: Arc<Notify>,
    /// Set if the disk has failed under the process, which may then exit with an error.
    pub may_fail: bool,
    /// Set from the request to stop until the next start.
    pub was_stopped: bool,
    /// The parts of the node, once it has started.
    pub parts: Option<(Core, millstream_task::Host)>,
}

impl Cluster {
    /// Starts nodes on empty disks. The cluster lives as long as the process of its seed.
    pub fn start(shape: Shape, bucket: Bucket) -> &'static Self {
        let cluster: &Self = Box::leak(Box::new(Self {
            shape,
            bucket,
            had_fault: AtomicBool::new(false),
            takes_faults: AtomicBool::new(false),
            had_wrong_clock: AtomicBool::new(false),
            servers: (0..shape.nodes).map(|_| Mutex::default()).collect(),
        }));
        cluster.hosts().for_each(|host| cluster.run(host));
        cluster
    }

    pub fn hosts(&self) -> std::ops::RangeInclusive<Host> {
        1..=self.shape.nodes
    }

    pub fn others(&self, host: Host) -> Vec<Host> {
        self.hosts().filter(|other| *other != host).collect()
    }

    pub fn any_host(&self) -> Host {
        world::pick(&Vec::from_iter(self.hosts()))
    }

    /// Draws a node that is not fenced, as a load balancer would, or any node if all are.
    pub fn ready_host(&self) -> Host {
        let image = self.image();
        let is_ready = |host: &Host| image.is_alive(node_id(*host));
        match &Vec::from_iter(self.hosts().filter(is_ready))[..] {
            [] => self.any_host(),
            ready => world::pick(ready),
        }
    }

    pub fn server(&self, host: Host) -> MutexGuard<'_, Server> {
        self.servers[usize::from(host) - 1].lock()
    }

    pub fn core(&self, host: Host) -> Option<Core> {
        Some(self.server(host).parts.as_ref()?.0.clone())
    }

    /// Returns the newest metadata of any started node.
    pub fn image(&self) -> Arc<Image> {
        self.newest()
            .map(|core| core.quorum.image())
            .unwrap_or_default()
    }

    /// Returns the controller, or any node if there is none.
    pub fn controller(&self) -> Host {
        let controller = self.newest().and_then(|core| core.quorum.controller());
        controller.map_or_else(|| self.any_host(), |node| node.0 as Host)
    }

    /// Runs `call` in the process of a node. Returns `None` if it fails, or the node does not answer.
    pub async fn on_node<T, F>(&self, host: Host, call: impl FnOnce(Router) -> F) -> Option<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, millstream_task::Error>> + Send + 'static,
    {
        let call = call(self.core(host)?.router);
        let process = self.server(host).process.clone()?;
        let (sender, answer) = oneshot::channel();
        process.spawn(async { drop(sender.send(call.await)) });
        tokio::time::timeout(CALL_TIMEOUT, answer)
            .await
            .ok()?
            .ok()?
            .ok()
    }

    pub fn kill(&self, host: Host) {
        let mut server = self.server(host);
        server.parts = None;
        if let Some(process) = server.process.take() {
            process.set_state(State::Dead);
        }
    }

    /// Resumes the process of a machine, or starts one.
    pub fn run(&'static self, host: Host) {
        let mut server = self.server(host);
        if let Some(process) = &server.process {
            return process.set_state(State::Running);
        }
        server.stop = Arc::default();
        server.was_stopped = false;
        server.process.insert(Process::new(host)).spawn(async move {
            tracing::info!("the process starts");
            if let Err(error) = self.serve(host).await {
                assert!(self.server(host).may_fail, "node {host} failed: {error}");
                tracing::info!(%error, "the process exits");
            }
            self.kill(host);
        });
    }

    fn newest(&self) -> Option<Core> {
        let cores = self.hosts().filter_map(|host| self.core(host));
        cores.max_by_key(|core| core.quorum.applied_index())
    }

    /// Does the work of `millstream serve`.
    async fn serve(&'static self, host: Host) -> Result<(), Error> {
        let (runtime, machine) = self.surroundings(host);
        let settings = self.settings(host);
        let start = Node::start_on(runtime, machine, settings);
        let node = Box::pin(start).await?;
        tracing::info!("the node is ready");
        self.server(host).parts = Some((node.core.clone(), node.host().clone()));
        let stop = self.server(host).stop.clone();
        let failure = tokio::select! {
            () = stop.notified() => None,
            failure = node.failure() => failure,
        };
        self.server(host).parts = None;
        let stopped = Box::pin(node.stop()).await;
        failure.map_or(stopped, Err)
    }

    fn surroundings(&'static self, host: Host) -> (Runtime, Machine) {
        let server = self.server(host);
        let runtime = Runtime {
            clock: Arc::new(ProcessClock::new(server.clock_ahead_ms.clone())),
            disk: Arc::new(server.disk.clone()),
            ..Runtime::simulated(world::below(u64::MAX), Arc::default())
        };
        let bucket = Arc::new(self.bucket.clone());
        let machine = Machine {
            environment: Arc::new(|_| None),
            testing: None,
            files: None,
            boot_id: Some(format!("boot-{}", server.boots)),
            bucket: Some(TierStore::new(bucket, "bucket", "cluster".into())),
            stand_ins: Some(Arc::new(move |tasks: &millstream_task::Host| {
                tasks.register(Arc::new(NativeFunctions));
                world::announce("start of a node", self.controller());
                world::announce("own start", host);
            })),
        };
        (runtime, machine)
    }

    fn settings(&self, host: Host) -> Settings {
        let member = |host| address(host, CLUSTER_PORT).to_string();
        let members = Vec::from_iter(self.hosts().map(member));
        let mut set = vec![
            format!("node.id={host}"),
            format!("data.dir={DATA_DIR}"),
            "tier.url=/dev/null/bucket".to_owned(),
            format!("http.listener={}", address(host, HTTP_PORT)),
            format!("cluster.listener={}", member(host)),
            format!("cluster.advertised.listener={}", member(host)),
            format!("cluster.join={}", members.join(",")),
            format!("tier.backup.enable={}", self.shape.has_backup),
        ];
        set.extend(OPTIONS.map(str::to_owned));
        if !self.shape.is_durable {
            set.push(format!("log.flush.interval.messages={}", i64::MAX));
        }
        let kafka = Some(address(host, KAFKA_PORT).to_string());
        Settings::load(&Sources {
            set,
            kafka,
            ..Sources::default()
        })
        .unwrap()
    }
}

pub fn node_id(host: Host) -> millstream_types::BrokerId {
    millstream_types::BrokerId(host.into())
}
