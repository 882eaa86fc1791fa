//! Ports of the coordinator: the logs of its internal topics, the controller, the partitions in
//! transactions, and the other nodes.

use async_trait::async_trait;
use futures::future::BoxFuture;
use millstream_peer::Transport;
use millstream_record::Batch;
use millstream_txn::{Guard, Marker, Partition, VerificationRequest, Version};
use millstream_types::{BrokerEpoch, BrokerId, ErrorKind, LeaderEpoch, Offset, PartitionIndex};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Log of an internal topic's partition that this node leads.
#[async_trait]
pub trait CoordinatorLog: Send + Sync + 'static {
    /// Appends the batches together. Returns after they are committed, which means that they are
    /// below the high watermark.
    ///
    /// # Errors
    /// The variant tells whether the batches may have been written.
    async fn append(&self, batches: Vec<Batch>) -> Result<(), LogError>;

    /// Appends a batch of a transactional producer, or the marker that ends its transaction.
    /// Returns after it is committed. A batch that may begin a transaction needs the `guard` from
    /// [`CoordinatorLog::verify`].
    ///
    /// # Errors
    /// As [`Self::append`], or `Producer`.
    async fn append_transactional(
        &self,
        batch: Batch,
        guard: Option<Guard>,
        version: Version,
    ) -> Result<(), LogError>;

    /// Creates the append guard for a batch that starts a transaction in this partition. Returns
    /// `None` if the transaction is already open here.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`.
    fn verify(&self, request: &VerificationRequest)
    -> Result<Option<Guard>, millstream_txn::Error>;

    /// Epoch in which this node leads the partition.
    fn leader_epoch(&self) -> LeaderEpoch;

    /// Log end offset.
    fn end(&self) -> Offset;

    /// Returns when all records before `end` are below the high watermark.
    ///
    /// # Errors
    /// `NotLeader`.
    async fn committed(&self, end: Offset) -> Result<(), LogError>;

    /// Deletes the records before `offset`.
    ///
    /// # Errors
    /// As [`Self::append`]. The call can be repeated.
    async fn delete_before(&self, offset: Offset) -> Result<(), LogError>;

    /// Reads whole batches from `from` on: about `max_bytes`, and at least one batch unless `from`
    /// is the log end offset. The first batch may begin before `from`. An offset below the log
    /// start offset is raised to it. At the log end offset, the call returns after all records are
    /// committed.
    ///
    /// # Errors
    /// As [`Self::append`], or `Corrupt`.
    async fn read(&self, from: Offset, max_bytes: usize) -> Result<Vec<Batch>, LogError>;
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// This node no longer leads the partition. The records may have been written.
    #[error("this node no longer leads the partition")]
    NotLeader,
    /// A record is too large. Nothing was written.
    #[error("a record is larger than the topic allows: {0}")]
    TooLarge(String),
    /// The log cannot be written now. Nothing was written.
    #[error("the log can't be written now: {0}")]
    Refused(String),
    /// The producer is not allowed to write now. Nothing was written.
    #[error(transparent)]
    Producer(millstream_txn::Error),
    /// The outcome is unknown.
    #[error("it is unknown whether the log was written: {0}")]
    Unknown(String),
    /// The stored records are damaged.
    #[error("the log is damaged: {0}")]
    Corrupt(String),
}

/// Reason why a partition did not accept a marker.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum MarkerError {
    /// A temporary error.
    #[error("{0}")]
    Retry(String),
    /// The partition has seen a newer producer epoch, so the marker is outdated.
    #[error("{0}")]
    Refused(String),
    /// The partition has a marker from a newer coordinator.
    #[error("{0}")]
    Superseded(String),
}

/// A queued marker. The future returns after the marker is committed.
pub type Marking = BoxFuture<'static, Result<(), MarkerError>>;

/// Partitions on this node that transactions write to.
pub trait Participants: Send + Sync + 'static {
    /// Queues a marker behind all earlier writes to a partition that this node leads in
    /// `leader_epoch`; `NONE` stands for any epoch. Succeeds if the partition no longer exists.
    ///
    /// # Errors
    /// The variant tells whether to retry.
    fn mark(
        &self,
        partition: &Partition,
        leader_epoch: LeaderEpoch,
        marker: &Marker,
        version: Version,
    ) -> Result<Marking, MarkerError>;
}

/// Failure of a request to the controller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the controller could not {what}: {why}")]
pub struct ControllerError {
    /// Attempted operation.
    pub what: &'static str,
    pub why: String,
    pub kind: ErrorKind,
}

/// Requests to the controller.
#[async_trait]
pub trait Controller: Send + Sync + 'static {
    /// Partition count of the internal topic `name`, or `None` if this node knows no such topic.
    fn internal_topic(&self, name: &str) -> Option<i32>;

    /// Creates the internal topic `name` with its default partitions and options if it does not
    /// exist. Returns its partition count.
    ///
    /// # Errors
    /// The request to the controller failed. The call can be repeated.
    async fn ensure_internal_topic(&self, name: &str) -> Result<i32, ControllerError>;

    /// Allocates a block of globally unique producer ids.
    ///
    /// # Errors
    /// The request to the controller failed. The call can be repeated.
    async fn allocate_producer_ids(&self) -> Result<Range<i64>, ControllerError>;
}

/// Leadership of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// `NONE` while the partition has no leader.
    pub node: BrokerId,
    pub epoch: LeaderEpoch,
}

/// The nodes of the cluster, according to the metadata on this node.
#[async_trait]
pub trait Nodes: Transport {
    /// Id of this node.
    fn local(&self) -> BrokerId;

    /// Epoch of this node's registration.
    fn local_epoch(&self) -> BrokerEpoch;

    /// Returns `None` if this node knows no such partition.
    fn leader(&self, topic: &str, index: PartitionIndex) -> Option<Leader>;

    /// Returns whether tasks on `node` may fence the producer of the transactional id `id`. A node
    /// that has lost a deployment must not fence its successor.
    fn may_fence(&self, node: BrokerId, id: &str) -> bool;

    /// Waits until this node has all metadata that were committed before the call.
    ///
    /// # Errors
    /// The controller did not answer.
    async fn catch_up(&self) -> Result<(), String>;
}
