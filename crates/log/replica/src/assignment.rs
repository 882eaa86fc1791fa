//! Partition assignments from the metadata quorum, and their effect on the local replica.

use millstream_types::{BrokerId, LeaderEpoch, Offset};

/// Leader and replicas of a partition, as in the metadata image.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Assignment {
    /// Leader, or `BrokerId::NONE`.
    pub leader: BrokerId,
    /// Incremented at every change of the leader.
    pub leader_epoch: LeaderEpoch,
    /// Incremented at every change of the partition.
    pub partition_epoch: i32,
    /// All replicas. The first one is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// In-sync replicas.
    pub isr: Vec<BrokerId>,
    /// Effective `min.insync.replicas`. It can change without a new partition epoch.
    pub min_isr: usize,
    /// Set while there are eligible leader replicas (KIP-966): they are out of sync, but have all
    /// committed records. The high watermark must not move then.
    pub has_eligible: bool,
    /// Replicas that take no writes because of their disks. They can't join the in-sync replicas.
    pub offline: Vec<BrokerId>,
}

/// Effect of an assignment on the local replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    None,
    /// The replica became leader. `epoch` starts at `start`, which must be in the leader-epoch
    /// checkpoint before the first append.
    Leads {
        epoch: LeaderEpoch,
        /// Log end offset at the moment of the change.
        start: Offset,
    },
    /// The replica follows `leader` (`BrokerId::NONE` if the partition has no leader).
    Follows {
        leader: BrokerId,
        epoch: LeaderEpoch,
    },
    /// The leader is unchanged; the replicas or the in-sync replicas changed.
    Members,
}
