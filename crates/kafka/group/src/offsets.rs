//! Committed offsets of one group, including those that are being written.

use crate::layout::{Change, Committed};
use crate::request::{ByTopic, FetchedOffset};
use millstream_types::{LeaderEpoch, Offset, ProducerId, TimestampMs, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Debug, Default)]
struct Slot {
    committed: Option<Committed>,
    /// Sequence number of the last stored commit among all writes of this offset.
    sequence: u64,
    /// Number of writes in progress that commit or remove the offset.
    pending: u32,
    /// Commits of open transactions by producer, each with its sequence number.
    open: BTreeMap<ProducerId, (u64, Committed)>,
}

impl Slot {
    /// Sequence number of the next write.
    fn next_sequence(&self) -> u64 {
        self.open
            .values()
            .map(|(sequence, _)| *sequence)
            .fold(self.sequence, u64::max)
            + 1
    }

    fn is_unused(&self) -> bool {
        self.committed.is_none() && self.pending == 0 && self.open.is_empty()
    }
}

/// Offsets by topic and partition. Fetches do not see unwritten commits, but deletion and expiry
/// take them into account.
#[derive(Debug, Default)]
pub(crate) struct Offsets(BTreeMap<String, BTreeMap<i32, Slot>>);

impl Offsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records the start of a write.
    pub(crate) fn begin(&mut self, topic: &str, partition: i32) {
        if !self.0.contains_key(topic) {
            self.0.insert(topic.to_owned(), BTreeMap::new());
        }
        if let Some(partitions) = self.0.get_mut(topic) {
            partitions.entry(partition).or_default().pending += 1;
        }
    }

    /// Records the end of a write, successful or not.
    pub(crate) fn end(&mut self, topic: &str, partition: i32) {
        if let Some(slot) = self
            .0
            .get_mut(topic)
            .and_then(|partitions| partitions.get_mut(&partition))
        {
            slot.pending = slot.pending.saturating_sub(1);
        }
        self.prune(topic, partition);
    }

    /// Applies a stored commit or tombstone.
    pub(crate) fn replay(&mut self, topic: &str, partition: i32, committed: Option<Committed>) {
        if committed.is_some() && !self.0.contains_key(topic) {
            self.0.insert(topic.to_owned(), BTreeMap::new());
        }
        if let Some(partitions) = self.0.get_mut(topic) {
            let slot = partitions.entry(partition).or_default();
            slot.sequence = slot.next_sequence();
            if committed.is_none() {
                slot.open.clear();
            }
            slot.committed = committed;
        }
        self.prune(topic, partition);
    }

    /// Applies a stored commit of an open transaction.
    pub(crate) fn hold(
        &mut self,
        producer: ProducerId,
        topic: &str,
        partition: i32,
        committed: Committed,
    ) {
        let partitions = self.0.entry(topic.to_owned()).or_default();
        let slot = partitions.entry(partition).or_default();
        slot.open
            .insert(producer, (slot.next_sequence(), committed));
    }

    /// Ends the producer's transaction for this offset. The transaction's offset does not overwrite
    /// an offset that was written after it.
    pub(crate) fn end_transaction(
        &mut self,
        producer: ProducerId,
        topic: &str,
        partition: i32,
        commits: bool,
    ) {
        if let Some(slot) = self
            .0
            .get_mut(topic)
            .and_then(|partitions| partitions.get_mut(&partition))
            && let Some((sequence, held)) = slot.open.remove(&producer)
            && commits
            && sequence > slot.sequence
        {
            (slot.sequence, slot.committed) = (sequence, Some(held));
        }
        self.prune(topic, partition);
    }

    fn prune(&mut self, topic: &str, partition: i32) {
        let Some(partitions) = self.0.get_mut(topic) else {
            return;
        };
        if partitions.get(&partition).is_some_and(Slot::is_unused) {
            partitions.remove(&partition);
        }
        if partitions.is_empty() {
            self.0.remove(topic);
        }
    }

    /// Returns whether the offset is stored or being written.
    pub(crate) fn contains(&self, topic: &str, partition: i32) -> bool {
        self.0
            .get(topic)
            .is_some_and(|partitions| partitions.contains_key(&partition))
    }

    /// Tombstones of `group` for each of `topics`, including offsets that are being written.
    pub(crate) fn tombstones_of(
        &self,
        group: &str,
        topics: &BTreeSet<Arc<str>>,
    ) -> Vec<Vec<Change>> {
        self.0
            .iter()
            .filter(|(topic, _)| topics.contains(topic.as_str()))
            .map(|(topic, partitions)| {
                partitions
                    .keys()
                    .map(|partition| tombstone(group, topic, *partition))
                    .collect()
            })
            .collect()
    }

    /// Offset as a client sees it. With `requires_stable`, an offset that an open transaction may
    /// change is marked as unstable.
    pub(crate) fn fetch(
        &self,
        topic: &str,
        partition: i32,
        requires_stable: bool,
    ) -> FetchedOffset {
        let slot = self
            .0
            .get(topic)
            .and_then(|partitions| partitions.get(&partition));
        fetched(partition, slot, requires_stable)
    }

    /// All committed offsets as a client sees them.
    pub(crate) fn fetch_all(&self, requires_stable: bool) -> Vec<ByTopic<FetchedOffset>> {
        self.0
            .iter()
            .map(|(topic, partitions)| ByTopic {
                topic: topic.clone(),
                partitions: partitions
                    .iter()
                    .filter(|(_, slot)| slot.committed.is_some())
                    .map(|(partition, slot)| fetched(*partition, Some(slot), requires_stable))
                    .collect(),
            })
            .filter(|topic| !topic.partitions.is_empty())
            .collect()
    }

    /// Hides the offsets that belong to an earlier topic with the same name. They remain if the
    /// node dies between the deletion of a topic and its tombstones, and the group would skip
    /// records of the new topic. Partitions that the request names stay in the response, without an
    /// offset.
    pub(crate) fn hide_inherited(
        &self,
        found: &mut ByTopic<FetchedOffset>,
        current: TopicId,
        are_named: bool,
    ) {
        let Some(slots) = self.0.get(&found.topic) else {
            return;
        };
        found.partitions.retain_mut(|one| {
            let committed = slots
                .get(&one.partition)
                .and_then(|slot| slot.committed.as_ref());
            if one.is_unstable
                || committed.is_none_or(|some| [TopicId::ZERO, current].contains(&some.topic_id))
            {
                return true;
            }
            *one = fetched(one.partition, None, false);
            are_named
        });
    }

    /// Tombstones for every offset of `group`, including those that are being written.
    pub(crate) fn tombstones(&self, group: &str) -> Vec<Change> {
        self.0
            .iter()
            .flat_map(|(topic, partitions)| {
                partitions
                    .keys()
                    .map(|partition| tombstone(group, topic, *partition))
            })
            .collect()
    }

    /// Offsets for which `is_expired` returns true, except those that are being committed.
    pub(crate) fn expired(
        &self,
        is_expired: impl Fn(&str, &Committed) -> bool,
    ) -> Vec<(String, i32)> {
        let mut expired = Vec::new();
        for (topic, partitions) in &self.0 {
            for (partition, slot) in partitions {
                if slot.pending == 0
                    && slot.open.is_empty()
                    && slot
                        .committed
                        .as_ref()
                        .is_some_and(|committed| is_expired(topic, committed))
                {
                    expired.push((topic.clone(), *partition));
                }
            }
        }
        expired
    }

    /// Time of the newest commit. Returns `None` without offsets, and while one can still change.
    pub(crate) fn last_commit(&self) -> Option<TimestampMs> {
        let mut last = None;
        for slot in self.0.values().flat_map(BTreeMap::values) {
            if slot.pending > 0 || !slot.open.is_empty() {
                return None;
            }
            last = last.max(slot.committed.as_ref().map(|one| one.committed_at));
        }
        last
    }

    /// Number of offsets, stored or being written.
    pub(crate) fn len(&self) -> usize {
        self.0.values().map(BTreeMap::len).sum()
    }
}

/// Tombstone of one offset.
pub(crate) fn tombstone(group: &str, topic: &str, partition: i32) -> Change {
    Change::Offset {
        group: group.to_owned(),
        topic: topic.to_owned(),
        partition,
        committed: None,
    }
}

/// Returns whether `committed` has expired: at its own expiry time if it has one, otherwise
/// `retention_ms` after `base`, or never.
pub(crate) fn is_expired(
    committed: &Committed,
    base: TimestampMs,
    retention_ms: Option<i64>,
    now: TimestampMs,
) -> bool {
    match committed.expires_at {
        Some(at) => now >= at,
        None => retention_ms.is_some_and(|ms| now.0.saturating_sub(base.0) >= ms),
    }
}

fn fetched(partition: i32, slot: Option<&Slot>, requires_stable: bool) -> FetchedOffset {
    let is_unstable = requires_stable && slot.is_some_and(|slot| !slot.open.is_empty());
    let committed = slot
        .and_then(|slot| slot.committed.as_ref())
        .filter(|_| !is_unstable);
    FetchedOffset {
        partition,
        offset: committed.map_or(Offset::NONE, |some| some.offset),
        leader_epoch: committed.map_or(LeaderEpoch::NONE, |some| some.leader_epoch),
        metadata: committed
            .map(|some| some.metadata.clone())
            .unwrap_or_default(),
        is_unstable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::TopicId;

    const NOW: TimestampMs = TimestampMs(0);

    fn offset(offset: i64) -> Committed {
        Committed {
            offset: Offset(offset),
            leader_epoch: LeaderEpoch::NONE,
            metadata: String::new(),
            committed_at: NOW,
            expires_at: None,
            topic_id: TopicId::ZERO,
        }
    }

    #[test]
    fn last_written_offset_wins() {
        let one = ProducerId(1);
        let other = ProducerId(2);
        let mut offsets = Offsets::default();
        offsets.hold(one, "t", 0, offset(1));
        offsets.replay("t", 0, Some(offset(2)));
        offsets.hold(other, "t", 0, offset(3));
        assert!(offsets.fetch("t", 0, true).is_unstable);
        offsets.end_transaction(one, "t", 0, true);
        assert_eq!(
            offsets.fetch("t", 0, false).offset,
            Offset(2),
            "committed after the transaction wrote its own"
        );
        offsets.end_transaction(other, "t", 0, true);
        assert_eq!(offsets.fetch("t", 0, true).offset, Offset(3));
    }
}
