//! Network between the nodes of a test, in memory.

use super::config;
use crate::{Config, Error, Handle, Inbound, Peers, Service};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_metadata::{CLUSTER_LISTENER, Listener};
use millstream_peer::{Api, Error as CallError};
use millstream_runtime::{Runtime, SimDisk, Tasks};
use millstream_types::{BrokerId, ClusterId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Network between nodes. Single nodes can be isolated.
#[derive(Default)]
pub struct Net {
    nodes: Mutex<BTreeMap<String, Inbound>>,
    pub cut: Mutex<BTreeSet<String>>,
    /// Delays of the calls from one address to another. A call is lost if that exceeds its limit.
    pub delays: Mutex<BTreeMap<(String, String), Duration>>,
    /// Number of processes so far, the latest process of each address, and the killed ones.
    processes: Mutex<(u64, BTreeMap<String, u64>, BTreeSet<u64>)>,
    /// Calls whose answers get lost.
    pub lost_responses: Mutex<Option<Api>>,
    /// Number of reboots of each node's machine.
    reboots: Mutex<BTreeMap<i32, u32>>,
}

/// Connection of one process to the network.
#[derive(Clone)]
struct Endpoint {
    net: Arc<Net>,
    own: String,
    process: u64,
}

pub fn address(node: i32) -> String {
    format!("node-{node}:9093")
}

impl Net {
    pub fn isolate(&self, node: i32) {
        self.cut.lock().insert(address(node));
    }

    pub fn heal(&self) {
        self.cut.lock().clear();
    }

    /// Lets the others reach a process.
    pub fn connect(&self, node: i32, handle: &Handle) {
        self.nodes.lock().insert(address(node), handle.inbound());
    }

    fn wire(self: &Arc<Self>, own: String) -> Endpoint {
        let mut processes = self.processes.lock();
        processes.0 += 1;
        let process = processes.0;
        processes.1.insert(own.clone(), process);
        Endpoint {
            net: self.clone(),
            own,
            process,
        }
    }

    /// Changes the boot id of a machine whose node does not run.
    pub fn reboot(&self, node: i32) {
        *self.reboots.lock().entry(node).or_default() += 1;
    }

    /// Makes the latest process of a node appear dead to the other nodes.
    pub fn end(&self, node: i32) {
        let address = &address(node);
        self.nodes.lock().remove(address);
        let mut processes = self.processes.lock();
        let process = processes.1[address];
        processes.2.insert(process);
    }

    fn is_cut(&self, ends: [&str; 2]) -> bool {
        let cut = self.cut.lock();
        ends.into_iter().any(|end| cut.contains(end))
    }
}

#[async_trait]
impl Peers for Endpoint {
    async fn call(
        &self,
        to: &str,
        api: Api,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, CallError> {
        let late = async {
            tokio::time::sleep(limit).await;
            Err(CallError::Lost {
                address: to.to_owned(),
                reason: "time ran out".to_owned(),
            })
        };
        let Self { net, own, process } = self;
        if net.is_cut([own, to]) || net.processes.lock().2.contains(process) {
            return late.await;
        }
        let delay = net
            .delays
            .lock()
            .get(&(own.clone(), to.to_owned()))
            .copied();
        match delay {
            Some(delay) if delay >= limit => {
                // A real client gives up connecting after five seconds.
                tokio::time::sleep(limit.min(Duration::from_secs(5))).await;
                return Err(CallError::Unreachable {
                    address: to.to_owned(),
                    reason: "time ran out".to_owned(),
                });
            }
            Some(delay) => tokio::time::sleep(delay).await,
            None => {}
        }
        let node = net.nodes.lock().get(to).cloned();
        let node = node.ok_or_else(|| CallError::Unreachable {
            address: to.to_owned(),
            reason: "refused".to_owned(),
        })?;
        let answer = tokio::select! {
            answer = node.handle(api, body) => answer.map_err(CallError::Failed),
            late = late => late,
        };
        if net.is_cut([own, to]) || *net.lost_responses.lock() == Some(api) {
            return Err(CallError::Lost {
                address: to.to_owned(),
                reason: "the connection ended".to_owned(),
            });
        }
        answer
    }

    async fn is_dead(&self, to: &str) -> bool {
        !self.net.is_cut([&self.own, to]) && !self.net.nodes.lock().contains_key(to)
    }

    fn separate(&self) -> Arc<dyn Peers> {
        Arc::new(self.clone())
    }
}

pub fn settings(net: &Arc<Net>, node: i32) -> Config {
    let mut settings = config(super::DATA);
    settings.node_id = BrokerId(node);
    settings.listeners.push(Listener {
        name: CLUSTER_LISTENER.into(),
        host: format!("node-{node}"),
        port: 9093,
    });
    settings.form = node == 1;
    settings.seeds = if node == 1 {
        Vec::new()
    } else {
        vec![address(1)]
    };
    settings.cluster_id = Some(ClusterId(uuid::Uuid::from_u128(77)));
    settings.peers = Arc::new(net.wire(address(node)));
    settings.boot_id = Some(net.reboots.lock().entry(node).or_default().to_string());
    (
        settings.snapshot_entries,
        settings.kept_entries,
        settings.segment_bytes_max,
    ) = (40, 5, 4 << 10);
    settings
}

/// Starts a process of a node. It answers calls before it enters the cluster, like a real one.
pub async fn start_node(
    runtime: &Runtime,
    net: &Arc<Net>,
    settings: Config,
    disk: &Arc<SimDisk>,
) -> Handle {
    let own = Runtime {
        disk: disk.clone(),
        tasks: Tasks::new(),
        ..runtime.clone()
    };
    let node = settings.node_id.0;
    let connect = |handle: Handle| async move {
        net.connect(node, &handle);
        Ok::<_, Error>(())
    };
    Service::start_with(&own, settings, connect).await.unwrap()
}

/// Ends the process of a node like `kill -9`, and returns its disk.
pub async fn kill(net: &Arc<Net>, handle: Handle, disk: &SimDisk) -> Arc<SimDisk> {
    net.end(handle.node_id().0);
    let disk = Arc::new(disk.after_power_cut(|len| len));
    // The old process can write to the old disk only.
    let _ = handle.stop().await;
    disk
}
