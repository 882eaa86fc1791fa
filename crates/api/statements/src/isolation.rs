//! Isolation levels. Above `READ COMMITTED`, a transaction *pins* the bounds of each topic at its
//! first query of it, and reads up to these offsets until it ends.

use millstream_task::Bounds;
use millstream_types::{Offset, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Isolation {
    #[default]
    ReadCommitted,
    /// A row that another writer has changed since its pin conflicts with a change of that row.
    RepeatableRead,
    /// Any record after a pin conflicts with the commit.
    Serializable,
}

/// The pins of one transaction. A rollback to a savepoint keeps them.
#[derive(Default)]
pub(crate) struct Pins(Mutex<BTreeMap<TopicPartition, Bounds>>);

impl Pins {
    /// Pins the partitions that have no pin, and returns the pins of all of them.
    pub(crate) fn pin(
        &self,
        present: Vec<(TopicPartition, Bounds)>,
    ) -> Vec<(TopicPartition, Bounds)> {
        let mut pins = self.0.lock();
        let pinned = |(partition, bounds)| (partition, *pins.entry(partition).or_insert(bounds));
        present.into_iter().map(pinned).collect()
    }

    pub(crate) fn end(&self, partition: TopicPartition) -> Option<Offset> {
        Some(self.0.lock().get(&partition)?.high_watermark)
    }

    pub(crate) fn ends(&self) -> BTreeMap<TopicPartition, Offset> {
        let pins = self.0.lock();
        let ends = pins.iter().map(|(at, bounds)| (*at, bounds.high_watermark));
        ends.collect()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.lock().len()
    }
}
