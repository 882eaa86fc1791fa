//! Sets of changed partitions, one per session of a follower, so that the cost of a fetch follows
//! the number of changes and not the number of partitions.
//!
//! ```text
//!   append, high watermark, log start, role --> each ChangedPartitions that observes the partition --> fetch of a follower
//! ```

use crate::PartitionHandle;
use millstream_types::TopicPartition;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::Notify;

/// Partitions that have changed since the last call of [`ChangedPartitions::take`]. Cheap to clone.
#[derive(Clone, Default)]
pub struct ChangedPartitions(Arc<Changes>);

#[derive(Default)]
struct Changes {
    changed: Mutex<Vec<Arc<Observed>>>,
    /// Notified when there may be new records.
    wake: Notify,
}

/// One partition in one set.
struct Observed {
    partition: TopicPartition,
    changes: Weak<Changes>,
    is_changed: AtomicBool,
}

impl ChangedPartitions {
    /// Returns the changed partitions in the order of their first change.
    #[must_use]
    pub fn take(&self) -> Vec<TopicPartition> {
        let changed = std::mem::take(&mut *self.0.changed.lock());
        let reset = |observed: Arc<Observed>| {
            // Later changes are noted again. The caller reads the partition after this.
            observed.is_changed.store(false, Ordering::SeqCst);
            observed.partition
        };
        changed.into_iter().map(reset).collect()
    }

    /// Waits until a partition may have new records or another leader. A move of the high watermark
    /// alone does not end the wait.
    pub async fn woken(&self) {
        self.0.wake.notified().await;
    }
}

/// Observers of one partition.
#[derive(Default)]
pub(crate) struct Observers {
    /// Set if there may be observers. Without other replicas there are none, and the lock is never
    /// taken.
    any: AtomicBool,
    all: Mutex<Vec<Arc<Observed>>>,
}

impl Observers {
    fn add(&self, partition: TopicPartition, changes: &ChangedPartitions) {
        let mut all = self.all.lock();
        all.retain(|observed| observed.changes.strong_count() > 0);
        let weak = Arc::downgrade(&changes.0);
        if !all.iter().any(|observed| observed.changes.ptr_eq(&weak)) {
            all.push(Arc::new(Observed {
                partition,
                changes: weak,
                is_changed: AtomicBool::new(false),
            }));
        }
        self.any.store(true, Ordering::SeqCst);
    }

    /// Adds the partition to the sets. `wakes` ends the wait of followers.
    pub(crate) fn note(&self, wakes: bool) {
        if !self.any.load(Ordering::SeqCst) {
            return;
        }
        for observed in self.all.lock().iter() {
            let Some(changes) = observed.changes.upgrade() else {
                continue;
            };
            if !observed.is_changed.swap(true, Ordering::SeqCst) {
                changes.changed.lock().push(observed.clone());
            }
            if wakes {
                changes.wake.notify_one();
            }
        }
    }
}

impl PartitionHandle {
    /// Adds later changes of this partition to `changes`.
    pub fn observe(&self, changes: &ChangedPartitions) {
        self.0.observers.add(self.id(), changes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use millstream_types::{PartitionIndex, TopicId};

    #[test]
    fn a_set_has_each_changed_partition_once() {
        let changes = ChangedPartitions::default();
        let observers = [Observers::default(), Observers::default()];
        let ids = [0, 1].map(|index| TopicPartition::new(TopicId::ZERO, PartitionIndex(index)));
        for (observers, id) in observers.iter().zip(ids) {
            observers.add(id, &changes);
            observers.add(id, &changes);
        }
        [1, 0, 1]
            .into_iter()
            .for_each(|index: usize| observers[index].note(false));
        assert!(changes.woken().now_or_never().is_none());
        assert_eq!(changes.take(), [ids[1], ids[0]]);
        assert_eq!(changes.take(), []);
        observers[0].note(true);
        assert!(changes.woken().now_or_never().is_some());
        assert_eq!(changes.take(), [ids[0]]);
    }

    #[test]
    fn a_dropped_set_is_forgotten() {
        let first = ChangedPartitions::default();
        let second = ChangedPartitions::default();
        let observers = Observers::default();
        let id = TopicPartition::new(TopicId::ZERO, PartitionIndex(0));
        observers.add(id, &first);
        drop(first);
        observers.note(true);
        observers.add(id, &second);
        assert_eq!(observers.all.lock().len(), 1);
    }
}
