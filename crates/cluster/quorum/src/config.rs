//! Settings of the quorum.

use crate::EarlyCalls;
use crate::rpc::network::{NoPeers, Peers};
use millstream_metadata::Listener;
use millstream_metadata::admission::Capacity;
use millstream_types::{BrokerId, ClusterId, DirectoryId};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Time at which the broker may lead partitions after its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unfence {
    /// Within `Service::start`.
    AtStart,
    /// After the first `Handle::heartbeat` that requests it, for a broker that has to prepare
    /// something first.
    OnRequest,
}

/// Settings of a quorum node.
#[derive(Clone)]
pub struct Config {
    /// Data folder of the node. The quorum uses the folder `metadata` in it.
    pub data_dir: PathBuf,
    /// Kafka's `node.id`.
    pub node_id: BrokerId,
    /// Addresses at which clients reach the broker.
    pub listeners: Vec<Listener>,
    /// Kafka's `broker.rack`.
    pub rack: Option<String>,
    /// Resources of the node, from which the controller admits deployments and replicas.
    pub capacity: Capacity,
    /// Id of the cluster that the node forms or belongs to. Without one, a new cluster gets a
    /// random id. An existing data folder keeps its id.
    pub cluster_id: Option<ClusterId>,
    /// Directory id of a new data folder, if the node has already announced one to its cluster.
    /// Otherwise the folder gets a random id. An existing data folder keeps its id.
    pub directory: Option<DirectoryId>,
    /// Boot id of the machine. After a power failure it has changed, and the newest writes may be
    /// missing.
    pub boot_id: Option<String>,
    /// Addresses of cluster listeners. The node contacts them to find the controller while it knows
    /// no controller.
    pub seeds: Vec<String>,
    /// Forms a cluster of one node at the first start. Otherwise the node waits until a cluster
    /// adds it.
    pub form: bool,
    /// Set if the cluster listener has a fixed address.
    pub may_have_members: bool,
    /// Calls that have arrived while the quorum starts.
    pub early_calls: EarlyCalls,
    pub unfence: Unfence,
    /// Validated options of this broker. Topic defaults among them apply to topics that do not set
    /// their own value.
    pub static_configs: BTreeMap<String, String>,
    /// Calls to the other members.
    pub peers: Arc<dyn Peers>,
    /// Number of log entries between two snapshots. A higher value makes fewer snapshots and a
    /// longer replay at startup.
    pub snapshot_entries: u64,
    /// Number of entries to keep in the log after a snapshot, for followers that lag slightly.
    pub kept_entries: u64,
    /// Maximum size of a log file. A higher value makes fewer files, which are deleted later.
    pub segment_bytes_max: u64,
    /// Time that a decision waits for the election of a controller.
    pub leader_wait: Duration,
    /// Time without heartbeats after which the controller fences a broker. If the broker's process
    /// has ended, the controller notices that earlier.
    pub session_timeout: Duration,
}

impl Config {
    /// Creates the settings of a node that forms its own cluster.
    #[must_use]
    pub fn new(data_dir: PathBuf, node_id: BrokerId, listeners: Vec<Listener>) -> Self {
        Self {
            data_dir,
            node_id,
            listeners,
            rack: None,
            capacity: Capacity::default(),
            cluster_id: None,
            directory: None,
            boot_id: None,
            seeds: Vec::new(),
            form: true,
            may_have_members: false,
            early_calls: EarlyCalls::default(),
            unfence: Unfence::AtStart,
            static_configs: BTreeMap::new(),
            peers: Arc::new(NoPeers),
            snapshot_entries: 5_000,
            kept_entries: 1_000,
            segment_bytes_max: 16 << 20,
            leader_wait: Duration::from_secs(30),
            session_timeout: Duration::from_secs(2),
        }
    }

    /// Returns whether anything outside the data folder suggests other nodes. A folder that knows
    /// no other node may then be from before they joined.
    pub(crate) fn expects_members(&self) -> bool {
        self.may_have_members || !self.seeds.is_empty()
    }
}
