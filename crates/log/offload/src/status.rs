//! The parts of the status that `tier` does not know: the local segments that wait, and failed
//! deletions of partitions that it has forgotten.

use crate::Error;
use millstream_partition::PartitionHandle;
use millstream_tier::Tier;
use millstream_types::{Offset, PartitionIndex, TopicId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A deleted topic, or one partition of a topic whose remote storage was turned off.
pub(crate) type Target = (TopicId, Option<PartitionIndex>);

/// Objects that should be gone, but are still in the store.
#[derive(Clone)]
pub struct FailedDeletion {
    pub topic: String,
    /// `None` if the topic was deleted.
    pub partition: Option<PartitionIndex>,
    pub message: String,
}

/// The deletions whose last attempt on this node has failed. Clones share them.
#[derive(Clone, Default)]
pub struct FailedDeletions(Arc<Mutex<BTreeMap<Target, FailedDeletion>>>);

impl FailedDeletions {
    #[must_use]
    pub fn all(&self) -> Vec<FailedDeletion> {
        self.0.lock().values().cloned().collect()
    }

    /// Records a failure, and logs the first one of its target.
    pub(crate) fn record(&self, target: Target, topic: &str, error: &Error) {
        let failed = FailedDeletion {
            topic: topic.to_owned(),
            partition: target.1,
            message: error.to_string(),
        };
        if self.0.lock().insert(target, failed).is_none() {
            tracing::warn!(topic, %error, "could not delete the objects of a topic; retrying");
        }
    }

    pub(crate) fn clear(&self, target: Target) {
        self.0.lock().remove(&target);
    }
}

/// Returns the size of the closed segments that wait for their upload.
#[must_use]
pub fn waiting_bytes(tier: &Tier, handle: &PartitionHandle) -> u64 {
    if handle.config().remote_log_copy_disable {
        return 0;
    }
    let log = handle.log();
    let from = tier.log_end(handle.id()).unwrap_or_default();
    log.size_from(from)
        .saturating_sub(log.size_from(active_base(handle)))
}

pub(crate) fn active_base(handle: &PartitionHandle) -> Offset {
    let bases = handle.log().segment_bases(Offset::ZERO);
    bases.last().copied().unwrap_or_default()
}
