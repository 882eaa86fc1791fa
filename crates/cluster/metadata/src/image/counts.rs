//! Sums that replay keeps current, so that [`crate::admission`] visits no topic and no deployment.

use super::{Deployment, Image};
use crate::Map;
use millstream_types::BrokerId;
use std::sync::Arc;

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Counts {
    /// Number of replicas of each node that has any.
    replicas: Map<BrokerId, u64>,
    deployment_bytes: u64,
}

impl Counts {
    pub(super) fn replace_replicas(&mut self, old: &[BrokerId], new: &[BrokerId]) {
        for node in new {
            let count = self.replicas.get(node).copied().unwrap_or(0);
            self.replicas.insert(*node, count + 1);
        }
        for node in old {
            match self.replicas.get_mut(node) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.replicas.remove(node)),
            }
        }
    }

    pub(super) fn replace_deployment(&mut self, old: Option<&Deployment>, new_bytes: u64) {
        self.deployment_bytes += new_bytes;
        self.deployment_bytes -= old.map_or(0, |one| one.value.counted_bytes());
    }
}

impl Image {
    pub(crate) fn replica_count(&self, node: BrokerId) -> u64 {
        self.counts.replicas.get(&node).copied().unwrap_or(0)
    }

    pub(crate) const fn counted_bytes(&self) -> u64 {
        self.counts.deployment_bytes
    }

    /// Returns a copy that admits any number of replicas.
    pub(crate) fn without_file_limits(&self) -> Self {
        let mut image = self.clone();
        for id in self.brokers.keys() {
            if let Some(broker) = image.brokers.get_mut(id) {
                Arc::make_mut(broker).capacity.files = None;
            }
        }
        image
    }
}
