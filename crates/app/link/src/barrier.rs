//! Decides when the copies have everything that the source had at a barrier.

use crate::state::{Presence, State};
use millstream_connect::Barrier;
use millstream_types::{Offset, TopicId};
use std::collections::BTreeMap;
use std::time::Duration;

/// A barrier that the link has not passed.
pub struct OpenBarrier {
    pub barrier: Barrier,
    since: Duration,
    /// End of each partition in the source, from a fetch that began after `since`.
    ends: BTreeMap<(TopicId, usize), Offset>,
}

impl OpenBarrier {
    pub const fn new(barrier: Barrier, since: Duration) -> Self {
        Self {
            barrier,
            since,
            ends: BTreeMap::new(),
        }
    }

    /// Takes the current state. A copy that has stopped for good does not count.
    pub fn is_reached(&mut self, state: &State) -> bool {
        let mut is_reached = state.has_topics || state.outage.is_some();
        for topic in state.topics.values().filter(|it| it.is_linked()) {
            is_reached &= topic.stop.is_some() || topic.presence != Presence::Unknown;
            let partitions = topic.partitions.iter().filter(|_| topic.is_copying());
            for (index, copy) in partitions.enumerate() {
                let key = (topic.id, index);
                if let Some(source) = copy.source.filter(|source| source.at >= self.since) {
                    self.ends.entry(key).or_insert(source.high_watermark);
                }
                is_reached &= self
                    .ends
                    .get(&key)
                    .is_some_and(|end| copy.end >= Some(*end));
            }
        }
        is_reached
    }
}
