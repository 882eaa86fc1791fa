//! The effective `min.insync.replicas` of a partition, for the controller and for the partition's
//! leader.
//!
//! A replica that is being added does not count until it has been in sync. Otherwise a cluster that
//! grows from one node would refuse writes until the new nodes have copied its logs.

use crate::replication::REPLICAS;
use crate::{Partition, Topic};
use millstream_types::BrokerId;

/// Default of `min.insync.replicas` for a partition with this many replicas. Two replicas stay
/// writable without one of them.
#[must_use]
pub const fn default_min_isr(replicas: usize) -> usize {
    if replicas >= REPLICAS { 2 } else { 1 }
}

impl Topic {
    /// Number of in-sync replicas that a partition needs to commit records. As in Kafka, it never
    /// exceeds the number of replicas.
    #[must_use]
    pub fn min_isr(&self, partition: &Partition) -> usize {
        let replicas = partition.replication_factor();
        self.config
            .min_insync_replicas
            .unwrap_or(default_min_isr(replicas))
            .min(replicas)
    }

    /// Replication factor of the first partition, as in Kafka's responses.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        self.partitions
            .first()
            .map_or(1, Partition::replication_factor)
    }
}

impl Partition {
    /// Number of replicas, without those that are being added. A move changes it when it ends.
    #[must_use]
    pub fn replication_factor(&self) -> usize {
        let moving = self.reassignment.as_ref();
        let replicas = moving.map_or(&self.replicas, |moving| &moving.original);
        replicas
            .iter()
            .filter(|one| !self.adding.contains(one))
            .count()
    }

    /// Returns the replicas that are being added after a change to `replicas` and `isr`. A new
    /// replica that replaces a removed one counts at once, so that the minimum does not drop while
    /// it catches up.
    pub(crate) fn adding_after(&self, replicas: &[BrokerId], isr: &[BrokerId]) -> Vec<BrokerId> {
        let removed = self
            .replicas
            .iter()
            .filter(|one| !replicas.contains(one) && !self.adding.contains(one))
            .count();
        let not_counted = replicas
            .iter()
            .filter(|one| !self.replicas.contains(one) || self.adding.contains(one));
        not_counted
            .filter(|one| !isr.contains(one))
            .skip(removed)
            .copied()
            .collect()
    }
}
