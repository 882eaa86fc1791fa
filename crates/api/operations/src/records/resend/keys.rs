//! Looks for other records with the key of a record to send.

use super::plan::Planned;
use crate::records::Records;
use millstream_task::{Error, TopicView};
use millstream_types::{Offset, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Number of offsets at the end of a partition whose keys count as recent.
const RECENT_OFFSETS: i64 = 1_000;
/// Number of partitions whose recent keys are kept.
const CACHED_PARTITIONS: usize = 1_024;

/// Hashes of the keys at the ends of partitions.
#[derive(Default)]
pub struct RecentKeys(BTreeMap<TopicPartition, BTreeSet<u64>>);

impl RecentKeys {
    pub async fn contains(
        &mut self,
        log: &Records,
        (topic, partition): (&TopicView, TopicPartition),
        key: &[u8],
    ) -> Result<bool, Error> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        if let Some(keys) = self.0.get(&partition) {
            return Ok(keys.contains(&hasher.hash_one(key)));
        }
        let bounds = log.topics.bounds(partition).await?;
        let from = Offset(bounds.high_watermark.0 - RECENT_OFFSETS).max(bounds.log_start);
        let mut keys = BTreeSet::new();
        scan(log, (topic, partition), from, |key, _| {
            keys.insert(hasher.hash_one(key));
        })
        .await?;
        let is_recent = keys.contains(&hasher.hash_one(key));
        if self.0.len() >= CACHED_PARTITIONS {
            self.0.clear();
        }
        self.0.insert(partition, keys);
        Ok(is_recent)
    }
}

/// Finds the dead letters that would replace a newer record of their key in a compacted origin.
/// Returns the offset of that record by the offset of the dead letter.
pub async fn superseded(log: &Records, planned: &[Planned]) -> Result<BTreeMap<i64, i64>, Error> {
    let mut by_partition: BTreeMap<TopicPartition, Vec<&Planned>> = BTreeMap::new();
    for one in planned {
        if one.origin.is_some() && !one.is_duplicate {
            by_partition.entry(one.to).or_default().push(one);
        }
    }
    let mut newer = BTreeMap::new();
    for (to, letters) in by_partition {
        let topic = log.topic(&letters[0].topic)?;
        let policy = topic.configs.get("cleanup.policy");
        if !policy.is_some_and(|policy| policy.contains("compact")) {
            continue;
        }
        let mut last: BTreeMap<Vec<u8>, i64> = BTreeMap::new();
        let mut from = i64::MAX;
        for one in &letters {
            last.extend(one.content.key.clone().map(|key| (key, -1)));
            from = from.min(first_newer(one));
        }
        scan(log, (&topic, to), Offset(from), |key, offset| {
            if let Some(last) = last.get_mut(key) {
                *last = offset;
            }
        })
        .await?;
        for one in letters {
            let last = one.content.key.as_ref().and_then(|key| last.get(key));
            if let Some(last) = last.filter(|last| **last >= first_newer(one)) {
                newer.insert(one.offset, *last);
            }
        }
    }
    Ok(newer)
}

/// Returns the first offset of the target partition that can be newer than the origin.
fn first_newer(letter: &Planned) -> i64 {
    let origin = letter
        .origin
        .filter(|origin| origin.partition == letter.to.partition.0);
    origin.map_or(0, |origin| origin.offset + 1)
}

/// Passes the key and the offset of each record from `next` on to `visit`.
async fn scan(
    log: &Records,
    (topic, partition): (&TopicView, TopicPartition),
    mut next: Offset,
    mut visit: impl FnMut(&[u8], i64),
) -> Result<(), Error> {
    let source = log.unfiltered(&topic.name);
    let end = log.topics.bounds(partition).await?.high_watermark;
    while next < end {
        let chunk = source.read(partition, next, end).await?;
        next = chunk.next;
        for at in chunk.selected.iter().map(|at| *at as usize) {
            if let Some(key) = chunk.records.keys.get(at) {
                visit(key, chunk.records.offsets[at]);
            }
        }
    }
    Ok(())
}
