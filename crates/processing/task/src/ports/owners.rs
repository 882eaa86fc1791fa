//! Port to the cluster, in which each deployment runs on one node: its owner.

use crate::{Deployment, DeploymentKey, DeploymentStatus, Error, ReplayStep, ShardCounts, Topics};
use async_trait::async_trait;
use millstream_types::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The node that runs a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner {
    /// Id of the node.
    pub node: BrokerId,
    /// Owner epoch, which grows with each move of the deployment.
    pub epoch: u64,
}

/// Request of one host to the host of another node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum OwnerRequest {
    /// Asks for the status of those deployments that the node owns.
    Status {
        /// The deployments.
        keys: Vec<DeploymentKey>,
        /// Set if the lags are counted now, for display.
        counts_lag: bool,
    },
    /// Asks the writer of a table to commit now, and for its status.
    CommitTable {
        /// The deployment.
        key: DeploymentKey,
        /// A request with the same id has no further effect.
        id: u64,
    },
    /// Asks a source to commit everything that its input has now, and for its status.
    Barrier {
        /// The deployment.
        key: DeploymentKey,
        /// A request with the same id refers to the same barrier.
        id: u64,
        /// Set if a user waits. Otherwise the source may delay the barrier, and need not look for
        /// new input before its next poll.
        is_urgent: bool,
    },
    /// Deletes the records that a delay holds or has not read.
    Purge {
        /// The deployment.
        key: DeploymentKey,
    },
    /// Finishes the pending command of a deployment.
    Finish {
        /// The deployment.
        key: DeploymentKey,
    },
    /// Changes the part of a deployment in a run.
    Replay {
        /// The deployment.
        key: DeploymentKey,
        /// The change.
        step: ReplayStep,
    },
    /// Deletes a deployment.
    Delete {
        /// The deployment.
        key: DeploymentKey,
        /// Set to skip the cleanup in external systems.
        is_forced: bool,
    },
}

/// Port to the placement of deployments. The controller assigns each deployment to one node, its
/// *owner*. A replaced owner may still be running, so tasks must write through [`Self::topics`].
#[async_trait]
pub trait Owners: Send + Sync + 'static {
    /// Returns the id of this node.
    fn node(&self) -> BrokerId;

    /// Returns the owner of a deployment as this node knows it.
    fn owner(&self, key: &DeploymentKey) -> Option<Owner>;

    /// Returns whether this node has a replica of a partition.
    fn is_replica(&self, partition: TopicPartition) -> bool;

    /// Returns the numbers of a deployment's shards.
    fn shards(&self, key: &DeploymentKey) -> ShardCounts;

    /// Asks the controller to give the deployment `count` shards, and to assign owners to all but
    /// shard 0. A `count` of 1 retires those other shards.
    async fn set_shards(
        &self,
        deployment: &Deployment,
        owner: Owner,
        count: u32,
    ) -> Result<(), Error>;

    /// Checks that this node may run tasks.
    ///
    /// # Errors
    /// The node is fenced or cut off, so its deployments may have other owners by now.
    fn check_membership(&self) -> Result<(), Error>;

    /// Returns a port to the log whose writes fail with `Fenced` once `owner` is replaced.
    fn topics(&self, key: &DeploymentKey, owner: Owner) -> Arc<dyn Topics>;

    /// Waits briefly until this node knows the topics and deployments that other nodes have created.
    async fn catch_up(&self);

    /// Sends a request to another node, which passes it to [`Host::answer`](crate::Host::answer).
    async fn call(
        &self,
        node: BrokerId,
        request: OwnerRequest,
    ) -> Result<Vec<DeploymentStatus>, Error>;
}
