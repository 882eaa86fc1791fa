//! Looks for a split key: one with records in two partitions, which a sink applies in any order.
//! Only the records show it if the topic grew in another cluster before a link copied it, or if its
//! producers have different partitioners.
//!
//! A pass reads the whole topic, and compares the keys with the lowest hashes. Further passes take
//! the other keys, unless every key was in the partition that Kafka's partitioner gives it.

use millstream_record::{Limits, split};
use millstream_task::{TopicView, Topics, partition_of};
use millstream_types::{Offset, PartitionIndex, TopicPartition};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

/// Number of keys that a pass compares. They take about 20 MB.
const KEYS_MAX: usize = if cfg!(test) { 8 } else { 1 << 20 };
/// Number of bytes after which the sink goes on with its own work.
const STEP_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct SplitKeys {
    hasher: RandomState,
    /// Earlier passes have compared the hashes below this one.
    lowest: u64,
    /// Partitions by the hashes of their keys.
    seen: BTreeMap<u64, i32>,
    has_other_partitioner: bool,
    is_found: bool,
    partition: i32,
    next: i64,
}

impl SplitKeys {
    /// Reads on, and returns at the end whether a key is split. The next call repeats a failed read,
    /// whose error the task of that partition reports.
    pub async fn step(&mut self, topics: &dyn Topics, topic: &TopicView) -> Option<bool> {
        let mut size = 0;
        while self.partition < topic.partitions && !self.is_found {
            let room = STEP_BYTES.checked_sub(size)?;
            let partition = TopicPartition::new(topic.id, PartitionIndex(self.partition));
            let fetched = topics.read(partition, Offset(self.next), room).await.ok()?;
            let is_empty = fetched.batches.is_empty();
            for bytes in fetched.batches {
                size += bytes.len();
                for batch in split(bytes).ok()? {
                    // The sink applies no record of a batch that it cannot decode.
                    let _ = batch.for_each_record(&Limits::default(), |record| {
                        if let Some(key) = record.key.filter(|_| !batch.is_control()) {
                            self.add(key, topic.partitions);
                        }
                    });
                    self.next = batch.next_offset().0;
                }
            }
            if is_empty || self.next >= fetched.bounds.high_watermark.0 {
                self.partition += 1;
                self.next = 0;
            }
        }
        if self.is_found || self.seen.len() < KEYS_MAX || !self.has_other_partitioner {
            return Some(self.is_found);
        }
        self.lowest = std::mem::take(&mut self.seen).pop_last()?.0;
        self.partition = 0;
        None
    }

    fn add(&mut self, key: &[u8], partitions: i32) {
        self.has_other_partitioner |= partition_of(key, partitions) != self.partition;
        let hash = self.hasher.hash_one(key);
        if hash >= self.lowest {
            self.is_found |= *self.seen.entry(hash).or_insert(self.partition) != self.partition;
        }
        if self.seen.len() > KEYS_MAX {
            self.seen.pop_last();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConnectorTypes;
    use crate::testing::TestNode;

    #[tokio::test]
    async fn one_split_key_is_found_among_more_than_a_pass_compares() {
        let node = TestNode::new(ConnectorTypes::default());
        node.create_topic("keys", 2, true).await;
        let topic = node.topics.topic("keys").unwrap();
        for (partition, keys, is_split) in
            [(0, 0..100_u8, false), (1, 100..200, false), (1, 7..8, true)]
        {
            for key in keys {
                node.produce_to("keys", partition, &[(Some(&[key][..]), None); 2])
                    .await;
            }
            let mut search = SplitKeys::default();
            let mut found = None;
            while found.is_none() {
                found = search.step(node.topics.as_ref(), &topic).await;
            }
            assert_eq!(found, Some(is_split));
        }
    }
}
