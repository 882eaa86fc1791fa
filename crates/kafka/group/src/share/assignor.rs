//! Assignor of share groups. Members share partitions: with more members than partitions, several members read the same one.
//!
//! As in Kafka, the partitions of all topics are assigned together if all members subscribe to the same topics, otherwise topic by topic. The
//! number of readers per partition and of partitions per member is the minimum that gives every member a partition and every partition a
//! reader. Within these limits, members keep their partitions.

use crate::consumer::member::Partitions;
use millstream_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Input of the assignor.
#[derive(Debug, Clone, Copy)]
pub struct Sharing<'a> {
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
pub fn assign(sharing: &Sharing<'_>) -> BTreeMap<Arc<str>, Partitions> {
    let mut wishes = sharing.members.values();
    let first = wishes.next();
    let topics = sharing.topics.iter().filter(|(_, partitions)| !partitions.is_empty());
    let decks: Vec<(BTreeSet<&Arc<str>>, PartitionPool<'_>)> = if wishes.all(|wish| Some(wish) == first) {
        let wanted = topics.filter(|(topic, _)| first.is_some_and(|wish| wish.contains(topic)));
        vec![(sharing.members.keys().collect(), wanted.map(|(topic, partitions)| (*topic, partitions)).collect())]
    } else {
        let deck = |(topic, partitions): (&TopicId, _)| {
            let readers = sharing.members.iter().filter(|(_, wish)| wish.contains(topic));
            (readers.map(|(member, _)| member).collect(), vec![(*topic, partitions)])
        };
        topics.map(deck).collect()
    };
    let mut assigned: BTreeMap<Arc<str>, Partitions> =
        sharing.members.keys().map(|member| (member.clone(), Partitions::new())).collect();
    let mut totals: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
    for (readers, deck) in decks.iter().filter(|(readers, deck)| !readers.is_empty() && !deck.is_empty()) {
        for (member, (topic, partition)) in deal(readers, deck, sharing.before, &totals) {
            *totals.entry(member).or_default() += 1;
            assigned.entry(member.clone()).or_default().entry(topic).or_default().insert(partition);
        }
    }
    assigned
}

/// Assigns the partitions in `deck` to `members`, who all subscribe to their topics. `totals` counts each member's
/// other partitions. Neither `deck` nor `members` is empty.
fn deal<'a>(
    members: &BTreeSet<&'a Arc<str>>,
    deck: &PartitionPool<'_>,
    before: &BTreeMap<Arc<str>, Arc<Partitions>>,
    totals: &BTreeMap<&'a Arc<str>, usize>,
) -> Vec<(&'a Arc<str>, Partition)> {
    let partitions: Vec<Partition> =
        deck.iter().flat_map(|(topic, of)| of.iter().map(|partition| (*topic, *partition))).collect();
    let readers = members.len().div_ceil(partitions.len());
    let slots = partitions.len() * readers;
    let share = slots.div_ceil(members.len());
    // Number of members with a full share. The others have one partition less.
    let full = slots - (share - 1) * members.len();
    let mut deal =
        AssignmentBuilder { readers, share, full, had: BTreeMap::new(), read_by: BTreeMap::new(), dealt: Vec::new() };
    for member in members {
        let had = before.get(*member);
        for (topic, of) in deck {
            let kept = had.and_then(|had| had.get(topic)).into_iter().flatten();
            for partition in kept.filter(|partition| of.contains(partition)) {
                deal.give(member, (*topic, *partition));
            }
        }
    }
    for round in 0..readers {
        for partition in &partitions {
            if deal.read_by.get(partition).map_or(0, BTreeSet::len) > round {
                continue;
            }
            // Prefer the member with the fewest partitions, then the first by name.
            let free = members.iter().filter(|member| !deal.reads(member, *partition));
            let least = free.min_by_key(|member| (deal.had.get(**member), totals.get(*member)));
            if let Some(member) = least {
                deal.give(member, *partition);
            }
        }
    }
    deal.dealt
}

/// An assignment in progress.
struct AssignmentBuilder<'a> {
    /// Maximum number of readers per partition.
    readers: usize,
    /// Maximum number of partitions per member, and the number of members that can reach it.
    share: usize,
    full: usize,
    had: BTreeMap<&'a Arc<str>, usize>,
    read_by: BTreeMap<Partition, BTreeSet<&'a Arc<str>>>,
    dealt: Vec<(&'a Arc<str>, Partition)>,
}

impl<'a> AssignmentBuilder<'a> {
    fn reads(&self, member: &Arc<str>, partition: Partition) -> bool {
        self.read_by.get(&partition).is_some_and(|readers| readers.contains(member))
    }

    /// Assigns the partition to `member` if both limits allow it.
    fn give(&mut self, member: &&'a Arc<str>, partition: Partition) {
        let has = self.had.get(*member).copied().unwrap_or(0);
        let has_room = has + 1 < self.share || (has + 1 == self.share && self.full > 0);
        let readers = self.read_by.entry(partition).or_default();
        if !has_room || readers.len() >= self.readers || !readers.insert(member) {
            return;
        }
        if has + 1 == self.share {
            self.full -= 1;
        }
        self.had.insert(member, has + 1);
        self.dealt.push((member, partition));
    }
}
