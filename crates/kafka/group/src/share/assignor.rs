//! Assignor of share groups. Members share partitions: with more members than partitions, several
//! members read the same one.
//!
//! As in Kafka, the partitions of all topics are assigned together if all members subscribe to the
//! same topics, otherwise topic by topic. The number of readers per partition and of partitions per
//! member is the minimum that gives every member a partition and every partition a reader. Within
//! these limits, members keep their partitions.

use crate::consumer::member::Partitions;
use millstream_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Input of the assignor.
#[derive(Debug, Clone, Copy)]
pub struct ShareGroupSpec<'a> {
    /// Subscribed topics of each member.
    pub members: &'a BTreeMap<Arc<str>, BTreeSet<TopicId>>,
    /// Assignable partitions.
    pub topics: &'a Partitions,
    /// Previous assignment.
    pub before: &'a BTreeMap<Arc<str>, Arc<Partitions>>,
}

type Partition = (TopicId, i32);
/// Partitions, by topic, that are assigned together.
type PartitionPool<'a> = Vec<(TopicId, &'a BTreeSet<i32>)>;

/// Computes the partitions of each member.
#[must_use]
pub fn assign(spec: &ShareGroupSpec<'_>) -> BTreeMap<Arc<str>, Partitions> {
    let mut subscriptions = spec.members.values();
    let first = subscriptions.next();
    let topics = spec
        .topics
        .iter()
        .filter(|(_, partitions)| !partitions.is_empty());
    let pools: Vec<(BTreeSet<&Arc<str>>, PartitionPool<'_>)> = if subscriptions
        .all(|subscription| Some(subscription) == first)
    {
        let wanted = topics
            .filter(|(topic, _)| first.is_some_and(|subscription| subscription.contains(topic)));
        vec![(
            spec.members.keys().collect(),
            wanted
                .map(|(topic, partitions)| (*topic, partitions))
                .collect(),
        )]
    } else {
        let pool = |(topic, partitions): (&TopicId, _)| {
            let readers = spec
                .members
                .iter()
                .filter(|(_, subscription)| subscription.contains(topic));
            (
                readers.map(|(member, _)| member).collect(),
                vec![(*topic, partitions)],
            )
        };
        topics.map(pool).collect()
    };
    let mut assigned: BTreeMap<Arc<str>, Partitions> = spec
        .members
        .keys()
        .map(|member| (member.clone(), Partitions::new()))
        .collect();
    let mut totals: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
    for (readers, pool) in pools
        .iter()
        .filter(|(readers, pool)| !readers.is_empty() && !pool.is_empty())
    {
        for (member, (topic, partition)) in assign_pool(readers, pool, spec.before, &totals) {
            *totals.entry(member).or_default() += 1;
            assigned
                .entry(member.clone())
                .or_default()
                .entry(topic)
                .or_default()
                .insert(partition);
        }
    }
    assigned
}

/// Assigns the partitions in `pool` to `members`, who all subscribe to their topics. `totals`
/// counts each member's other partitions. Neither `pool` nor `members` is empty.
fn assign_pool<'a>(
    members: &BTreeSet<&'a Arc<str>>,
    pool: &PartitionPool<'_>,
    before: &BTreeMap<Arc<str>, Arc<Partitions>>,
    totals: &BTreeMap<&'a Arc<str>, usize>,
) -> Vec<(&'a Arc<str>, Partition)> {
    let partitions: Vec<Partition> = pool
        .iter()
        .flat_map(|(topic, of)| of.iter().map(|partition| (*topic, *partition)))
        .collect();
    let readers = members.len().div_ceil(partitions.len());
    let slots = partitions.len() * readers;
    let share = slots.div_ceil(members.len());
    // Number of members with a full share. The others have one partition less.
    let full = slots - (share - 1) * members.len();
    let mut deal = AssignmentBuilder {
        readers,
        share,
        full,
        partition_counts: BTreeMap::new(),
        read_by: BTreeMap::new(),
        assignments: Vec::new(),
    };
    for member in members {
        let partition_counts = before.get(*member);
        for (topic, of) in pool {
            let kept = partition_counts
                .and_then(|partition_counts| partition_counts.get(topic))
                .into_iter()
                .flatten();
            for partition in kept.filter(|partition| of.contains(partition)) {
                deal.try_assign(member, (*topic, *partition));
            }
        }
    }
    for round in 0..readers {
        for partition in &partitions {
            if deal.read_by.get(partition).map_or(0, BTreeSet::len) > round {
                continue;
            }
            // Prefer the member with the fewest partitions, then the first by name.
            let free = members
                .iter()
                .filter(|member| !deal.reads(member, *partition));
            let least = free
                .min_by_key(|member| (deal.partition_counts.get(**member), totals.get(*member)));
            if let Some(member) = least {
                deal.try_assign(member, *partition);
            }
        }
    }
    deal.assignments
}

/// An assignment in progress.
struct AssignmentBuilder<'a> {
    /// Maximum number of readers per partition.
    readers: usize,
    /// Maximum number of partitions per member, and the number of members that can reach it.
    share: usize,
    full: usize,
    partition_counts: BTreeMap<&'a Arc<str>, usize>,
    read_by: BTreeMap<Partition, BTreeSet<&'a Arc<str>>>,
    assignments: Vec<(&'a Arc<str>, Partition)>,
}

impl<'a> AssignmentBuilder<'a> {
    fn reads(&self, member: &Arc<str>, partition: Partition) -> bool {
        self.read_by
            .get(&partition)
            .is_some_and(|readers| readers.contains(member))
    }

    /// Assigns the partition to `member` if both limits allow it.
    fn try_assign(&mut self, member: &&'a Arc<str>, partition: Partition) {
        let has = self.partition_counts.get(*member).copied().unwrap_or(0);
        let has_room = has + 1 < self.share || (has + 1 == self.share && self.full > 0);
        let readers = self.read_by.entry(partition).or_default();
        if !has_room || readers.len() >= self.readers || !readers.insert(member) {
            return;
        }
        if has + 1 == self.share {
            self.full -= 1;
        }
        self.partition_counts.insert(member, has + 1);
        self.assignments.push((member, partition));
    }
}
