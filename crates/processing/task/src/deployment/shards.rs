//! Shards of a deployment. Of `n` shards, shard `i` reads the partitions whose index
//! is `i` modulo `n`. Each has its own owner and transactional id, and all commit to one group.
//!
//! Shard 0 has the key of the deployment. It prepares the topics and offsets, fences the ids of
//! earlier shards, and only then has the controller assign the others.

use crate::context::Context;
use crate::{Deployment, DeploymentKey, Error, Owner, Owners};
use millstream_types::{ErrorKind, TopicPartition};
use std::sync::Arc;
use tokio::sync::Notify;

/// Maximum number of shards of a deployment.
pub const SHARDS_MAX: u32 = 64;

/// Numbers of the shards of a deployment, each including shard 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShardCounts {
    /// Shards that have an owner.
    pub active: u32,
    /// Shards that have ever had one.
    pub known: u32,
}

/// Checks that each key of an input belongs to one of `shards` shards with state.
///
/// # Errors
/// `Invalid` unless the partition count is a multiple of `shards`.
pub fn check_partitions(topic: &str, partitions: i32, shards: u32) -> Result<(), Error> {
    let next = partitions.unsigned_abs().next_multiple_of(shards.max(1));
    if next == partitions.unsigned_abs() {
        return Ok(());
    }
    let message = format!(
        "topic {topic:?} has {partitions} partitions, but {shards} shards with state need a multiple of {shards}, so that each key has one shard: choose a number of shards that divides {partitions}, or use an input with {next} partitions, such as a new stream WITH (partitions = {next})"
    );
    Err(Error::new(ErrorKind::Invalid, message))
}

impl DeploymentKey {
    /// Returns the key of the deployment, if this is the key of one of its shards.
    #[must_use]
    pub fn deployment(&self) -> Self {
        Self {
            kind: self.kind,
            name: self.name.split('#').next().unwrap_or_default().to_owned(),
        }
    }

    /// Returns the key of a shard of this deployment.
    #[must_use]
    pub fn shard(&self, index: u32) -> Self {
        let name = match index {
            0 => self.name.clone(),
            _ => format!("{}#{index}", self.name),
        };
        Self {
            kind: self.kind,
            name,
        }
    }

    pub(crate) fn shard_index(&self) -> u32 {
        let index = self
            .name
            .split_once('#')
            .and_then(|(_, index)| index.parse().ok());
        index.unwrap_or(0)
    }
}

impl Deployment {
    /// Returns the number of shards that the spec asks for.
    pub(crate) fn shards(&self) -> u32 {
        // The type of a stream's spec is in a crate above this one.
        self.spec["shards"]
            .as_u64()
            .filter(|_| self.key.kind.has_shards())
            .and_then(|count| u32::try_from(count).ok())
            .unwrap_or(1)
            .clamp(1, SHARDS_MAX)
    }
}

/// One shard on its owner. A deployment without shards is its own shard 0.
#[derive(Clone)]
pub(crate) struct Shard {
    pub key: DeploymentKey,
    pub owner: Owner,
    pub owners: Option<Arc<dyn Owners>>,
    pub context: Arc<Context>,
    pub reconcile_needed: Arc<Notify>,
}

impl Shard {
    pub fn is_first(&self) -> bool {
        self.key.shard_index() == 0
    }

    pub fn transactional_id(&self) -> String {
        self.key.group()
    }

    /// Returns whether this shard, as one of `count`, reads a partition.
    pub fn reads(&self, partition: TopicPartition, count: u32) -> bool {
        partition.partition.0.unsigned_abs() % count == self.key.shard_index()
    }

    /// Returns the number of shards to run. A host without owners runs one.
    pub fn count(&self, deployment: &Deployment) -> u32 {
        match self.counts() {
            None => 1,
            Some(_) if self.is_first() => deployment.shards(),
            // The stored deployment can be older than the owners.
            Some(counts) => counts.active,
        }
    }

    /// Has shard 0 start the others, and returns the number of shards. The caller has taken over
    /// its own transactional id, and reads no offset before this returns.
    pub async fn start_others(&self, deployment: &Deployment) -> Result<u32, Error> {
        let count = self.count(deployment);
        if self.is_first() && self.counts().is_some_and(|now| now.known.max(count) > 1) {
            self.fence_retired().await?;
            self.set_count(deployment, count).await?;
        }
        Ok(count)
    }

    /// Has shard 0 retire and fence the others, so that it can change their offsets.
    pub async fn stop_others(&self, deployment: &Deployment) -> Result<(), Error> {
        if self.counts().is_some_and(|now| now.active > 1) {
            self.set_count(deployment, 1).await?;
        }
        self.fence_retired().await
    }

    pub fn counts(&self) -> Option<ShardCounts> {
        Some(self.owners.as_ref()?.shards(&self.key.deployment()))
    }

    /// Aborts the open transactions of retired shards.
    pub async fn fence_retired(&self) -> Result<(), Error> {
        let Some(counts) = self.counts().filter(|counts| counts.active == 1) else {
            return Ok(());
        };
        let timeout = self.context.config.transaction_timeout;
        for index in 1..counts.known {
            let id = self.key.shard(index).group();
            if let Err(error) = self.context.topics.producer(&id, timeout).await {
                let message = format!("could not fence the transactional id {id:?}: {error}");
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
        }
        Ok(())
    }

    async fn set_count(&self, deployment: &Deployment, count: u32) -> Result<(), Error> {
        if let Some(owners) = &self.owners {
            owners.set_shards(deployment, self.owner, count).await?;
            self.reconcile_needed.notify_one();
        }
        Ok(())
    }
}
