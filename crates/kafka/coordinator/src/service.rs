//! The coordinator of one node. It tracks the partitions of each internal topic that the node
//! leads.

use crate::config::Config;
use crate::handle::Handle;
use crate::led_partitions::{LedPartitions, ShardPorts};
use crate::markers::Markers;
use crate::port::{Controller, Nodes, Participants};
use crate::producers::ProducerIdSource;
use crate::remote::Remote;
use crate::shard::{GroupContext, GroupJobRunner, Pruner};
use millstream_group::{ClusterWatch, GroupState};
use millstream_runtime::Runtime;
use millstream_telemetry::{Counter, Gauge, Metrics, catalogue};
use std::sync::Arc;
use tokio::sync::watch;

pub struct Service;

impl Service {
    /// Starts a coordinator without partitions. [`Handle::elected`] adds them. Its tasks stop
    /// together with those of `runtime`.
    #[must_use]
    pub fn start(runtime: Runtime, config: Config, ports: Ports, metrics: &Metrics) -> Handle {
        let Ports {
            controller,
            participants,
            cluster,
            nodes,
        } = ports;
        let remote = Arc::new(Remote::new(nodes, runtime.clock.clone()));
        let shard_ports = ShardPorts {
            remote: remote.clone(),
            runtime: runtime.clone(),
            controller: controller.clone(),
            changes: Arc::new(watch::channel(0).0),
        };
        let rebalances = metrics.counter(&catalogue::GROUP_REBALANCES, &[]);
        let shares = Arc::new(LedPartitions::new(
            shard_ports.clone(),
            config.shares,
            Arc::new(Pruner),
        ));
        let jobs = GroupJobRunner {
            rebalances,
            cluster: cluster.clone(),
            shares: shares.clone(),
        };
        let decided_by = GroupContext {
            config: config.group,
            cluster,
        };
        let groups = Arc::new(LedPartitions::new(
            shard_ports.clone(),
            decided_by,
            Arc::new(jobs),
        ));
        let markers = Markers {
            groups: groups.clone(),
            participants,
            remote: remote.clone(),
        };
        let transactions =
            LedPartitions::new(shard_ports, config.transactions, Arc::new(markers.clone()));
        Handle::new(Arc::new(Inner {
            groups,
            transactions,
            shares,
            markers,
            remote,
            endings: Arc::default(),
            producer_ids: ProducerIdSource::new(controller.clone()),
            controller,
            commits: metrics.counter(&catalogue::OFFSET_COMMITS, &[]),
            states: GroupState::ALL
                .map(|state| (state, metrics.gauge(&catalogue::GROUPS, &[state.name()]))),
            runtime,
        }))
    }
}

/// Connections to the rest of the node.
pub struct Ports {
    /// Creates internal topics and allocates producer ids.
    pub controller: Arc<dyn Controller>,
    /// Partitions that transactions write to.
    pub participants: Arc<dyn Participants>,
    /// Topics for the subscriptions of groups, and settings of individual groups.
    pub cluster: Arc<dyn ClusterWatch>,
    /// Leaders and coordinators on other nodes.
    pub nodes: Arc<dyn Nodes>,
}

/// State that all handles share.
pub(crate) struct Inner {
    pub(crate) groups: Arc<LedPartitions<millstream_group::Shard>>,
    pub(crate) transactions: LedPartitions<millstream_txn::Shard>,
    pub(crate) shares: Arc<LedPartitions<millstream_group::share::StateShard>>,
    pub(crate) markers: Markers,
    pub(crate) remote: Arc<Remote>,
    /// Read-locked while the end of a transaction is decided, and write-locked for a checkpoint.
    pub(crate) endings: Arc<tokio::sync::RwLock<()>>,
    pub(crate) producer_ids: ProducerIdSource,
    pub(crate) controller: Arc<dyn Controller>,
    /// Number of committed offsets.
    pub(crate) commits: Counter,
    /// Number of groups in each state.
    pub(crate) states: [(GroupState, Gauge); GroupState::ALL.len()],
    pub(crate) runtime: Runtime,
}
