//! Ports to the other nodes of the cluster: the controller, and the brokers that lead the
//! partitions which this broker follows.

use async_trait::async_trait;
use bytes::Bytes;
pub use millstream_metadata::{IsrChange, IsrRefused};
use millstream_metadata::{ReportLogs, ReportOffline};
use millstream_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Ports of a node that can be part of a cluster.
#[derive(Clone)]
pub struct ClusterPorts {
    pub controller: Arc<dyn Controller>,
    pub leaders: Arc<dyn Leaders>,
}

/// The controller, on this node or another one.
#[async_trait]
pub trait Controller: Send + Sync {
    /// Requests changes of in-sync replicas. Returns one result per change, after the image of this
    /// node has the accepted ones.
    ///
    /// # Errors
    /// The controller did not answer. Some or all changes may have been applied.
    async fn alter_isr(
        &self,
        changes: Vec<IsrChange>,
    ) -> Result<Vec<(TopicPartition, Result<(), IsrRefused>)>, String>;

    /// Describes logs of this broker. Returns whether all reports were of the current leader
    /// epochs, after the image of this node has their effects.
    ///
    /// # Errors
    /// The controller did not answer.
    async fn report_logs(&self, request: ReportLogs) -> Result<bool, String>;

    /// Marks replicas of this broker as offline or online. Returns after the image of this node has
    /// the effects.
    ///
    /// # Errors
    /// The controller did not answer.
    async fn report_offline(&self, request: ReportOffline) -> Result<(), String>;

    /// Returns the topics that this broker names as synced if it registers after a power failure.
    async fn synced_topics(&self) -> BTreeSet<TopicId>;

    /// Replaces [`Controller::synced_topics`] durably, on this node.
    ///
    /// # Errors
    /// The disk has failed.
    async fn store_synced_topics(&self, topics: BTreeSet<TopicId>) -> Result<(), String>;

    /// Epoch of this broker's registration.
    fn broker_epoch(&self) -> BrokerEpoch;
}

/// Connections to the leaders of partitions that this broker follows.
#[async_trait]
pub trait Leaders: Send + Sync {
    /// Opens a session with a broker.
    ///
    /// # Errors
    /// The broker is unknown or cannot be reached.
    async fn connect(&self, leader: BrokerId) -> Result<Box<dyn LeaderSession>, String>;
}

/// Session of a follower with one leader.
#[async_trait]
pub trait LeaderSession: Send {
    /// Fetches records. Returns the partitions that have something new.
    ///
    /// # Errors
    /// The connection failed. The session is unusable afterwards.
    async fn fetch(&mut self, request: ReplicaFetch) -> Result<Vec<ReplicaFetched>, String>;
}

#[derive(Debug, Clone)]
pub struct ReplicaFetch {
    /// All partitions that are followed now. The session sends only what has changed since the last
    /// fetch.
    pub partitions: Vec<FetchPosition>,
    /// Time that the leader may wait for records.
    pub max_wait: Duration,
    /// Limit of the returned records. The first partition with records returns at least one batch.
    pub max_bytes: usize,
}

/// Position of a follower in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPosition {
    pub partition: TopicPartition,
    /// Log end offset of the follower.
    pub offset: Offset,
    /// Log start offset of the follower.
    pub log_start: Offset,
    /// Epoch that the follower considers current.
    pub leader_epoch: LeaderEpoch,
    /// Epoch of the last record in the follower's log, or `NONE` if the log is empty.
    pub last_fetched_epoch: LeaderEpoch,
    /// Set if the follower could not act on [`ReplicaRefused::Tiered`], and wants these records.
    pub copies_tiered: bool,
}

#[derive(Debug, Clone)]
pub struct ReplicaFetched {
    pub partition: TopicPartition,
    pub result: Result<ReplicaRecords, ReplicaRefused>,
}

#[derive(Debug, Clone)]
pub struct ReplicaRecords {
    /// Consecutive batches from the position on. They are not checked yet. Empty if only the
    /// offsets below have changed.
    pub records: Bytes,
    /// High watermark of the leader.
    pub high_watermark: Offset,
    /// Log start offset of the leader.
    pub log_start: Offset,
    /// First offset on the leader's disk. Earlier records are only in the object store.
    pub local_start: Offset,
}

/// Reason why a follower gets no records.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaRefused {
    /// The logs differ. The follower has to truncate its log to `end_offset`, or to the end of
    /// `epoch` in its own log if that is lower (KIP-595).
    #[error("the logs differ after offset {end_offset}, which ends epoch {epoch}")]
    Diverged {
        epoch: LeaderEpoch,
        end_offset: Offset,
    },
    /// The leader's log does not contain the position. It begins at `log_start`.
    #[error("the position is outside of the leader's log, which begins at {log_start}")]
    OutOfRange { log_start: Offset },
    /// The follower should skip the records that it finds in the object store (KIP-405).
    #[error("the records from {log_start} to {tiered_to} are in the object store")]
    Tiered {
        log_start: Offset,
        tiered_to: Offset,
    },
    #[error("the broker does not lead the partition")]
    NotLeader,
    /// The follower's leader epoch is older than the current one.
    #[error("the leader epoch is not current any more")]
    Fenced,
    /// The leader does not know the follower's leader epoch yet.
    #[error("the leader does not know the leader epoch yet")]
    UnknownEpoch,
    #[error("{0}")]
    Other(String),
}
