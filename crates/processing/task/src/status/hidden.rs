//! Committed outputs that readers may not see yet. An open transaction of another writer, such as a
//! dead node, hides all later records of its partition until it times out.

use millstream_types::{Offset, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of entries. Further commits are merged into the last one.
const COMMITS_MAX: usize = 64;

/// An offset for each of some partitions.
pub(crate) type Ends = BTreeMap<TopicPartition, Offset>;

/// Commits of a task that are not yet known to be readable, each with its number of records.
#[derive(Default)]
pub(crate) struct HiddenOutputs(Vec<(Ends, u64)>);

impl HiddenOutputs {
    /// Adds a commit whose records end at these offsets.
    pub fn push(&mut self, ends: &Ends, records: u64) {
        let is_full = self.0.len() >= COMMITS_MAX;
        match self.0.last_mut() {
            Some(last) if is_full => {
                last.0.extend(ends);
                last.1 += records;
            }
            _ => self.0.push((ends.clone(), records)),
        }
    }

    pub fn partitions(&self) -> BTreeSet<TopicPartition> {
        let all = self.0.iter().flat_map(|(ends, _)| ends.keys());
        all.copied().collect()
    }

    /// Forgets the commits that end within `readable`, and returns the records of the others.
    pub fn count(&mut self, readable: &Ends) -> u64 {
        self.0.retain_mut(|(ends, _)| {
            ends.retain(|partition, end| readable.get(partition) < Some(&*end));
            !ends.is_empty()
        });
        self.0.iter().map(|(_, records)| records).sum()
    }
}
