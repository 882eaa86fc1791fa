//! Deletes old checkpoints, and the objects that only they need.

use crate::Backup;
use futures::{StreamExt, TryStreamExt};
use millstream_router::tier_error;
use millstream_task::Error;
use millstream_tier::{Error as TierError, Object};
use millstream_types::{ErrorKind, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Intervals between two runs. A checkpoint stays at least this long after it was the newest.
const INTERVALS_PER_RUN: u64 = 12;
/// Intervals after which the objects of unchanged partitions are checked too.
const INTERVALS_PER_FULL_CHECK: u64 = 24 * INTERVALS_PER_RUN;
/// Time for which the mark of a deleted topic stays, so that all nodes can finish the deletion.
const MARK_RETENTION_MS: i64 = 7 * 24 * 3_600_000;
/// Partitions that are swept at the same time.
const SWEEPS_MAX: usize = 16;

/// Topic name and kept copies of a partition, oldest first.
type Copies = (String, Vec<Object>);

#[derive(Default)]
pub(super) struct Expiry {
    intervals: u64,
    /// Newest checkpoint at the last run, or before the first one.
    newest_before: Option<u64>,
    /// Copies at the last run.
    swept: BTreeMap<TopicPartition, Copies>,
    /// Deleted topics whose objects are gone.
    purged: BTreeSet<TopicId>,
}

impl Expiry {
    /// Counts an interval, and deletes if that is due. No copy may be in progress. Returns the
    /// partitions whose newest copies are damaged, and `Corrupt` if the newest checkpoint is.
    pub async fn run(&mut self, node: &Backup, newest: u64) -> Result<Vec<TopicPartition>, Error> {
        let Some(oldest) = self.count_interval(newest) else {
            return Ok(Vec::new());
        };
        let mut kept = delete_checkpoints(node, oldest, newest)
            .await
            .map_err(tier_error)?;
        self.purge_topics(node, &kept).await?;
        let mut sweeps = Vec::new();
        for (id, copies) in &kept {
            if self.swept.get(id) != Some(copies) {
                sweeps.push(sweep(node, *id, copies));
            }
        }
        let sweeps = futures::stream::iter(sweeps).buffer_unordered(SWEEPS_MAX);
        let damaged: Vec<Option<TopicPartition>> = sweeps.try_collect().await?;
        kept.retain(|_, (_, copies)| !copies.is_empty());
        self.swept = kept;
        Ok(damaged.into_iter().flatten().collect())
    }

    /// Returns whether the next call of [`Self::run`] deletes.
    pub const fn is_due(&self) -> bool {
        (self.intervals + 1).is_multiple_of(INTERVALS_PER_RUN)
    }

    /// Deletes the objects of the deleted topics that no checkpoint has, and later their marks.
    async fn purge_topics(
        &mut self,
        node: &Backup,
        kept: &BTreeMap<TopicPartition, Copies>,
    ) -> Result<(), Error> {
        let marks = node.tier.deleted_topics().await.map_err(tier_error)?;
        node.confirm_controller().await?;
        self.purged.retain(|topic| marks.contains_key(topic));
        let saved = kept.iter().filter(|(_, (_, copies))| !copies.is_empty());
        let saved: BTreeSet<TopicId> = saved.map(|(id, _)| id.topic).collect();
        for (topic, time) in marks {
            let is_restored = node.quorum.image().topic(topic).is_some();
            if !is_restored && !saved.contains(&topic) && !self.purged.contains(&topic) {
                let tier = &node.tier;
                let name = tier.marked_name(topic).await.map_err(tier_error)?;
                tier.delete_topic(&name, topic).await.map_err(tier_error)?;
                if tier.kept_tables().iter().all(|table| table.id != topic) {
                    self.purged.insert(topic);
                }
            }
            let now = node.runtime.clock.trusted_now();
            let is_old = now.is_some_and(|now| now.0 - time.0 > MARK_RETENTION_MS);
            if is_restored || (is_old && self.purged.contains(&topic)) {
                node.tier.unmark_deleted(topic).await.map_err(tier_error)?;
            }
        }
        Ok(())
    }

    /// Returns the oldest checkpoint to keep, if a run is due.
    fn count_interval(&mut self, newest: u64) -> Option<u64> {
        // The second newest checkpoint stands in for a damaged one.
        let oldest = (*self.newest_before.get_or_insert(newest)).min(newest.saturating_sub(1));
        self.intervals += 1;
        if !self.intervals.is_multiple_of(INTERVALS_PER_RUN) {
            return None;
        }
        if self.intervals.is_multiple_of(INTERVALS_PER_FULL_CHECK) {
            self.swept.clear();
        }
        self.newest_before = Some(newest);
        Some(oldest)
    }
}

/// Deletes the checkpoints before `oldest`. Returns all their partitions and those of the others.
async fn delete_checkpoints(
    node: &Backup,
    oldest: u64,
    newest: u64,
) -> Result<BTreeMap<TopicPartition, Copies>, TierError> {
    let mut kept: BTreeMap<TopicPartition, Copies> = BTreeMap::new();
    let numbers = node.tier.checkpoint_numbers().await?;
    for &number in &numbers {
        let partitions = match node.tier.checkpoint(number).await {
            Err(TierError::Corrupt { .. }) if number < newest => continue,
            checkpoint => checkpoint?.partitions,
        };
        for saved in partitions {
            let (topic, copies) = kept.entry(saved.cut.partition).or_default();
            *topic = saved.topic;
            if number >= oldest && copies.last() != Some(&saved.manifest) {
                copies.push(saved.manifest);
            }
        }
    }
    for number in numbers {
        if number < oldest {
            node.tier.delete_checkpoint(number).await?;
        }
    }
    Ok(kept)
}

/// Returns the partition if its newest copy is damaged.
async fn sweep(
    node: &Backup,
    id: TopicPartition,
    (topic, copies): &Copies,
) -> Result<Option<TopicPartition>, Error> {
    if !copies.is_empty() && node.quorum.image().topic(id.topic).is_none() {
        return Ok(None);
    }
    let garbage = match node.tier.garbage(topic, id, copies).await {
        Err(error) if error.kind() == ErrorKind::Corrupt => {
            tracing::warn!(%error, "the backup of a partition is damaged; the next checkpoint copies its local records again");
            return Ok(Some(id));
        }
        garbage => garbage.map_err(tier_error)?,
    };
    // The objects were listed before this check, so no newer controller has written them.
    node.confirm_controller().await?;
    node.tier
        .delete_garbage(garbage)
        .await
        .map_err(tier_error)?;
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::PartitionIndex;
    use uuid::Uuid;

    /// Counts the intervals up to the next run. Returns the oldest checkpoint that the run keeps.
    fn next_run(expiry: &mut Expiry, newest: u64) -> u64 {
        for _ in 1..INTERVALS_PER_RUN {
            assert_eq!(expiry.count_interval(newest), None);
        }
        expiry.count_interval(newest).unwrap()
    }

    #[test]
    fn a_run_keeps_two_checkpoints_and_all_since_the_last_run() {
        let mut expiry = Expiry::default();
        for (newest, oldest) in [(0, 0), (1, 0), (13, 1), (25, 13), (25, 24), (26, 25)] {
            assert_eq!(next_run(&mut expiry, newest), oldest, "{newest}");
        }
    }

    #[test]
    fn a_full_check_includes_unchanged_partitions() {
        let mut expiry = Expiry::default();
        let id = TopicPartition::new(TopicId(Uuid::from_u128(1)), PartitionIndex(0));
        expiry.swept.insert(id, Copies::default());
        for _ in 1..INTERVALS_PER_FULL_CHECK / INTERVALS_PER_RUN {
            next_run(&mut expiry, 1);
        }
        assert!(expiry.swept.contains_key(&id));
        next_run(&mut expiry, 1);
        assert!(expiry.swept.is_empty());
    }
}
