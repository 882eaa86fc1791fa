//! The `uniform` assignor: partition counts differ as little as subscriptions allow, and members
//! keep partitions where possible.

use super::{GroupSpec, assign_partition};
use crate::consumer::member::Partitions;
use millstream_types::TopicId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

type TopicPartition = (TopicId, i32);

pub(super) fn assign(spec: &GroupSpec<'_>, assigned: &mut BTreeMap<Arc<str>, Partitions>) {
    let mut subscriptions = spec.members.values().map(|member| &member.topics);
    let Some(first) = subscriptions.next() else {
        return;
    };
    if subscriptions.all(|topics| topics == first) {
        assign_homogeneous(spec, first, assigned);
    } else {
        Heterogeneous::new(spec).assign(assigned);
    }
}

/// Assigns for members with identical subscriptions: each gets an equal share, and the first
/// members get the remainder.
fn assign_homogeneous(
    spec: &GroupSpec<'_>,
    topics: &BTreeSet<TopicId>,
    assigned: &mut BTreeMap<Arc<str>, Partitions>,
) {
    let mut free: BTreeSet<TopicPartition> = spec
        .topics
        .iter()
        .filter(|(topic, _)| topics.contains(topic))
        .flat_map(|(topic, partitions)| (0..*partitions).map(|partition| (*topic, partition)))
        .collect();
    let members = spec.members.len();
    let each = free.len() / members;
    let mut more = free.len() % members;
    let mut kept: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
    for member in spec.members.keys() {
        let before: Vec<TopicPartition> =
            topic_partitions(spec.before.get(member).map(Arc::as_ref))
                .filter(|one| free.contains(one))
                .collect();
        let mut quota = each;
        if before.len() > each && more > 0 {
            more -= 1;
            quota += 1;
        }
        let keeps = before.len().min(quota);
        for one in before.into_iter().take(keeps) {
            free.remove(&one);
            assign_partition(assigned, member, one);
        }
        kept.insert(member, keeps);
    }
    let mut free = free.into_iter();
    for (member, count) in &mut kept {
        while *count < each {
            let Some(one) = free.next() else { return };
            assign_partition(assigned, member, one);
            *count += 1;
        }
    }
    // Members that kept exactly their share can get one more.
    for (member, count) in kept {
        if count == each
            && let Some(one) = free.next()
        {
            assign_partition(assigned, member, one);
        }
    }
}

fn topic_partitions(partitions: Option<&Partitions>) -> impl Iterator<Item = TopicPartition> {
    partitions
        .into_iter()
        .flatten()
        .flat_map(|(topic, partitions)| partitions.iter().map(|one| (*topic, *one)))
}

/// Members subscribe to different topics.
struct Heterogeneous<'a> {
    /// Possible owners of each topic's partitions.
    subscribers: BTreeMap<TopicId, Vec<&'a Arc<str>>>,
    spec: &'a GroupSpec<'a>,
    owners: BTreeMap<TopicPartition, &'a Arc<str>>,
    loads: BTreeMap<&'a Arc<str>, usize>,
}

/// Maximum number of passes over all partitions. Every move balances the load, so the search ends
/// by itself; the limit bounds the duration of a request.
const PASSES_MAX: usize = 50;

impl<'a> Heterogeneous<'a> {
    fn new(spec: &'a GroupSpec<'a>) -> Self {
        let mut subscribers: BTreeMap<TopicId, Vec<&Arc<str>>> = BTreeMap::new();
        for (id, member) in spec.members {
            for topic in member
                .topics
                .iter()
                .filter(|topic| spec.topics.contains_key(topic))
            {
                subscribers.entry(*topic).or_default().push(id);
            }
        }
        let loads = spec.members.keys().map(|member| (member, 0)).collect();
        Self {
            subscribers,
            spec,
            owners: BTreeMap::new(),
            loads,
        }
    }

    fn assign(mut self, assigned: &mut BTreeMap<Arc<str>, Partitions>) {
        for (member, subscriber) in &self.spec.members.iter().collect::<Vec<_>>() {
            for one in topic_partitions(self.spec.before.get(*member).map(Arc::as_ref)) {
                let exists = self
                    .spec
                    .topics
                    .get(&one.0)
                    .is_some_and(|partitions| one.1 < *partitions);
                if exists && subscriber.topics.contains(&one.0) && !self.owners.contains_key(&one) {
                    self.put(one, member);
                }
            }
        }
        // Assign topics with few subscribers first: the others can balance the load.
        let mut topics: Vec<TopicId> = self.subscribers.keys().copied().collect();
        topics.sort_by_key(|topic| (self.subscribers.get(topic).map_or(0, Vec::len), *topic));
        for topic in topics {
            for partition in 0..self.spec.topics.get(&topic).copied().unwrap_or(0) {
                if !self.owners.contains_key(&(topic, partition))
                    && let Some((member, _)) = self.least_loaded(topic)
                {
                    self.put((topic, partition), member);
                }
            }
        }
        for _ in 0..PASSES_MAX {
            if !self.balance() {
                break;
            }
        }
        for (one, member) in self.owners {
            assign_partition(assigned, member, one);
        }
    }

    fn put(&mut self, one: TopicPartition, member: &'a Arc<str>) {
        if let Some(before) = self.owners.insert(one, member) {
            self.loads.entry(before).and_modify(|load| *load -= 1);
        }
        *self.loads.entry(member).or_default() += 1;
    }

    fn least_loaded(&self, topic: TopicId) -> Option<(&'a Arc<str>, usize)> {
        let load = |member: &'a Arc<str>| self.loads.get(member).copied().unwrap_or(0);
        let members = self
            .subscribers
            .get(&topic)?
            .iter()
            .map(|member| (*member, load(member)));
        members.min_by_key(|(member, load)| (*load, *member))
    }

    /// Moves partitions to members that have at least two partitions fewer than the current owner.
    /// Returns whether any was moved.
    fn balance(&mut self) -> bool {
        let mut moved = false;
        for one in self.owners.keys().copied().collect::<Vec<_>>() {
            let Some(owner) = self.owners.get(&one).copied() else {
                continue;
            };
            let load = self.loads.get(owner).copied().unwrap_or(0);
            if let Some((member, least)) = self.least_loaded(one.0)
                && load >= least + 2
            {
                self.put(one, member);
                moved = true;
            }
        }
        moved
    }
}
