//! Stored state of a group of the consumer protocol. Only [`Stored::apply`] changes it, so that
//! replaying the log gives the same state.

use super::member::{Current, MemberMetadata, Owned, Partitions};
use crate::GroupState;
use crate::cluster::Cluster;
use millstream_types::{TimestampMs, TopicId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Epoch of a new group and of its empty target assignment. A member that waits for the first
/// assignment needs a valid epoch, which 0 is not (KIP-1263).
const FIRST_EPOCH: i32 = 1;

/// Group epoch together with the topics that it was computed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupEpoch {
    /// Incremented whenever a new target assignment is needed.
    pub epoch: i32,
    /// Hash of the subscribed topics' ids and partitions, 0 without topics.
    pub metadata_hash: i64,
}

/// Epoch of the target assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TargetEpoch {
    /// Group epoch that the assignment was computed for.
    pub epoch: i32,
    /// Time of the assignment, 0 in old records.
    pub at: TimestampMs,
}

/// Topics that match a pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    pub topics: BTreeSet<String>,
    /// Version of the metadata that was used.
    pub version: i64,
    pub at: TimestampMs,
}

/// A topic with partitions that have a share state or will get one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedTopic {
    pub name: String,
    pub partitions: BTreeSet<i32>,
}

/// Share states of a group's partitions at the share coordinator.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareTopics {
    /// Partitions whose state is being initialized.
    pub initializing: BTreeMap<TopicId, SharedTopic>,
    /// Partitions with a state. Only these are assigned.
    pub initialized: BTreeMap<TopicId, SharedTopic>,
    /// Names of topics whose state is being deleted.
    pub deleting: BTreeMap<TopicId, String>,
}

/// One change of the stored state: it sets or removes the record of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsumerChange {
    /// Group epoch. Removing it removes the group.
    Group(Option<GroupEpoch>),
    /// Record of the topics' partitions that Kafka 4.0 wrote. It can only be removed.
    Topics(bool),
    /// Subscription and client data of a member.
    Member(Arc<str>, Option<Arc<MemberMetadata>>),
    TargetEpoch(Option<TargetEpoch>),
    /// Target assignment of a member.
    Target(Arc<str>, Option<Arc<Partitions>>),
    /// Current assignment of a member.
    Current(Arc<str>, Option<Arc<Current>>),
    /// Topics that match a pattern.
    Regex(Arc<str>, Option<Arc<Resolved>>),
    /// Share states of a share group.
    Shares(Option<Arc<ShareTopics>>),
}

impl ConsumerChange {
    /// Returns whether the change removes a record.
    #[must_use]
    pub const fn is_removal(&self) -> bool {
        matches!(
            self,
            Self::Group(None)
                | Self::Topics(false)
                | Self::Member(_, None)
                | Self::TargetEpoch(None)
                | Self::Target(_, None)
                | Self::Current(_, None)
                | Self::Regex(_, None)
                | Self::Shares(None)
        )
    }
}

/// Stored state of a group of the consumer protocol.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    group: Option<GroupEpoch>,
    has_topics_record: bool,
    members: BTreeMap<Arc<str>, Arc<MemberMetadata>>,
    target_epoch: Option<TargetEpoch>,
    targets: BTreeMap<Arc<str>, Arc<Partitions>>,
    currents: BTreeMap<Arc<str>, Arc<Current>>,
    regexes: BTreeMap<Arc<str>, Arc<Resolved>>,
    shares: Option<Arc<ShareTopics>>,
    // Indexes over the fields above.
    statics: BTreeMap<String, Arc<str>>,
    owners: BTreeMap<TopicId, BTreeMap<i32, Arc<str>>>,
    names: BTreeMap<String, usize>,
    patterns: BTreeMap<Arc<str>, usize>,
}

impl Stored {
    /// Applies a change and returns its inverse.
    pub(crate) fn apply(&mut self, change: ConsumerChange) -> ConsumerChange {
        match change {
            ConsumerChange::Group(group) => {
                ConsumerChange::Group(std::mem::replace(&mut self.group, group))
            }
            ConsumerChange::Topics(has) => {
                ConsumerChange::Topics(std::mem::replace(&mut self.has_topics_record, has))
            }
            ConsumerChange::Member(id, metadata) => self.set_member(id, metadata),
            ConsumerChange::TargetEpoch(epoch) => {
                ConsumerChange::TargetEpoch(std::mem::replace(&mut self.target_epoch, epoch))
            }
            ConsumerChange::Target(id, target) => {
                let before = set(&mut self.targets, &id, target);
                ConsumerChange::Target(id, before)
            }
            ConsumerChange::Current(id, current) => self.set_current(id, current),
            ConsumerChange::Regex(regex, resolved) => {
                let before = set(&mut self.regexes, &regex, resolved);
                ConsumerChange::Regex(regex, before)
            }
            ConsumerChange::Shares(shares) => {
                ConsumerChange::Shares(std::mem::replace(&mut self.shares, shares))
            }
        }
    }

    fn set_member(
        &mut self,
        id: Arc<str>,
        metadata: Option<Arc<MemberMetadata>>,
    ) -> ConsumerChange {
        if let Some(metadata) = &metadata {
            if let Some(instance) = &metadata.instance {
                self.statics.insert(instance.clone(), id.clone());
            }
            metadata
                .topics
                .iter()
                .for_each(|name| *self.names.entry(name.clone()).or_default() += 1);
            if let Some(regex) = metadata.pattern() {
                *self.patterns.entry(Arc::from(regex)).or_default() += 1;
            }
        }
        let stays = metadata
            .as_ref()
            .and_then(|metadata| metadata.instance.clone());
        let before = set(&mut self.members, &id, metadata);
        if let Some(before) = &before {
            if let Some(instance) = before
                .instance
                .as_ref()
                .filter(|instance| stays.as_ref() != Some(*instance))
                && self.statics.get(instance) == Some(&id)
            {
                self.statics.remove(instance);
            }
            before
                .topics
                .iter()
                .for_each(|name| decrement(&mut self.names, name));
            if let Some(regex) = before.pattern() {
                decrement(&mut self.patterns, regex);
            }
        }
        ConsumerChange::Member(id, before)
    }

    fn set_current(&mut self, id: Arc<str>, current: Option<Arc<Current>>) -> ConsumerChange {
        let after = current.clone();
        let before = set(&mut self.currents, &id, current);
        if let Some(before) = &before {
            for (topic, partition) in held(before) {
                let Some(owners) = self.owners.get_mut(&topic) else {
                    continue;
                };
                if owners.get(&partition) == Some(&id) {
                    owners.remove(&partition);
                }
                if owners.is_empty() {
                    self.owners.remove(&topic);
                }
            }
        }
        if let Some(after) = &after {
            for (topic, partition) in held(after) {
                self.owners
                    .entry(topic)
                    .or_default()
                    .insert(partition, id.clone());
            }
        }
        ConsumerChange::Current(id, before)
    }

    pub(crate) fn epoch(&self) -> i32 {
        self.group.map_or(FIRST_EPOCH, |group| group.epoch)
    }

    pub(crate) fn metadata_hash(&self) -> i64 {
        self.group.map_or(0, |group| group.metadata_hash)
    }

    pub(crate) const fn has_topics_record(&self) -> bool {
        self.has_topics_record
    }

    pub(crate) fn target_epoch(&self) -> i32 {
        self.target_epoch.map_or(FIRST_EPOCH, |target| target.epoch)
    }

    /// Time of the target assignment, 0 without one.
    pub(crate) fn assigned_at(&self) -> TimestampMs {
        self.target_epoch.map_or(TimestampMs(0), |target| target.at)
    }

    /// Share states of a share group's partitions.
    pub(crate) fn shares(&self) -> Arc<ShareTopics> {
        self.shares.clone().unwrap_or_default()
    }

    /// Returns whether the group has no records.
    pub(crate) fn is_blank(&self) -> bool {
        self.group.is_none()
            && self.members.is_empty()
            && self.target_epoch.is_none()
            && self.targets.is_empty()
            && self.currents.is_empty()
            && self.shares.is_none()
    }

    pub(crate) fn len(&self) -> usize {
        self.members.len()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<MemberMetadata>)> {
        self.members.iter()
    }

    /// Member id as a shared string, with the member's data.
    pub(crate) fn member(&self, id: &str) -> Option<(Arc<str>, Arc<MemberMetadata>)> {
        self.members
            .get_key_value(id)
            .map(|(id, metadata)| (id.clone(), metadata.clone()))
    }

    pub(crate) fn has_member(&self, id: &str) -> bool {
        self.members.contains_key(id)
    }

    /// Member that owns an instance id.
    pub(crate) fn holder(&self, instance: &str) -> Option<Arc<str>> {
        self.statics.get(instance).cloned()
    }

    pub(crate) fn current(&self, id: &str) -> Arc<Current> {
        self.currents.get(id).cloned().unwrap_or_default()
    }

    pub(crate) fn target(&self, id: &str) -> Arc<Partitions> {
        self.targets.get(id).cloned().unwrap_or_default()
    }

    pub(crate) const fn targets(&self) -> &BTreeMap<Arc<str>, Arc<Partitions>> {
        &self.targets
    }

    /// Returns whether a member other than `id` owns the partition or has not revoked it yet.
    pub(crate) fn is_owned_by_other(&self, id: &str, topic: TopicId, partition: i32) -> bool {
        let owner = self
            .owners
            .get(&topic)
            .and_then(|owners| owners.get(&partition));
        owner.is_some_and(|owner| **owner != *id)
    }

    /// Number of members that subscribe to a pattern.
    pub(crate) fn subscribers_of(&self, regex: &str) -> usize {
        self.patterns.get(regex).copied().unwrap_or(0)
    }

    pub(crate) fn patterns(&self) -> impl Iterator<Item = &Arc<str>> {
        self.patterns.keys()
    }

    pub(crate) fn resolved(&self, regex: &str) -> Option<&Arc<Resolved>> {
        self.regexes.get(regex)
    }

    /// Time and metadata version of the last pattern match.
    pub(crate) fn last_resolved(&self) -> Option<(TimestampMs, u64)> {
        let all = self
            .regexes
            .values()
            .map(|resolved| (resolved.at, u64::try_from(resolved.version).unwrap_or(0)));
        all.max()
    }

    /// Names of all topics with at least one subscriber.
    pub(crate) fn subscribed_names(&self) -> BTreeSet<&str> {
        let resolved = self
            .patterns
            .keys()
            .filter_map(|regex| self.regexes.get(regex));
        let resolved = resolved.flat_map(|resolved| resolved.topics.iter().map(String::as_str));
        self.names
            .keys()
            .map(String::as_str)
            .chain(resolved)
            .collect()
    }

    /// Existing topics that one member subscribes to.
    pub(crate) fn topics_of(
        &self,
        metadata: &MemberMetadata,
        cluster: &dyn Cluster,
    ) -> BTreeSet<TopicId> {
        let resolved = metadata.pattern().and_then(|regex| self.regexes.get(regex));
        let names = metadata
            .topics
            .iter()
            .chain(resolved.into_iter().flat_map(|resolved| &resolved.topics));
        names
            .filter_map(|name| cluster.topic(name))
            .map(|topic| topic.id)
            .collect()
    }

    /// FNV-1a hash of the subscribed topics. It changes when one is created, deleted or gets
    /// partitions.
    pub(crate) fn hash_of_topics(&self, cluster: &dyn Cluster) -> i64 {
        const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
        const PRIME: u64 = 0x0000_0100_0000_01b3;
        let mut hash = OFFSET_BASIS;
        let mut is_any = false;
        for name in self.subscribed_names() {
            let Some(topic) = cluster.topic(name) else {
                continue;
            };
            is_any = true;
            let parts = [
                name.as_bytes(),
                topic.id.0.as_bytes(),
                &topic.partitions.to_be_bytes(),
            ];
            for byte in parts.into_iter().flatten() {
                hash = (hash ^ u64::from(*byte)).wrapping_mul(PRIME);
            }
        }
        if is_any {
            i64::from_be_bytes(hash.to_be_bytes())
        } else {
            0
        }
    }

    pub(crate) fn state(&self) -> GroupState {
        if self.members.is_empty() {
            GroupState::Empty
        } else if self.epoch() > self.target_epoch() {
            GroupState::Assigning
        } else if self
            .members
            .keys()
            .any(|id| !self.current(id).is_reconciled_to(self.target_epoch()))
        {
            GroupState::Reconciling
        } else {
            GroupState::Stable
        }
    }

    /// Changes that remove all records, members first.
    pub(crate) fn removals(&self) -> Vec<ConsumerChange> {
        let mut changes = Vec::new();
        changes.extend(
            self.currents
                .keys()
                .map(|id| ConsumerChange::Current(id.clone(), None)),
        );
        changes.extend(
            self.targets
                .keys()
                .map(|id| ConsumerChange::Target(id.clone(), None)),
        );
        if self.target_epoch.is_some() {
            changes.push(ConsumerChange::TargetEpoch(None));
        }
        changes.extend(
            self.members
                .keys()
                .map(|id| ConsumerChange::Member(id.clone(), None)),
        );
        if self.has_topics_record {
            changes.push(ConsumerChange::Topics(false));
        }
        changes.extend(
            self.regexes
                .keys()
                .map(|regex| ConsumerChange::Regex(regex.clone(), None)),
        );
        if self.shares.is_some() {
            changes.push(ConsumerChange::Shares(None));
        }
        if self.group.is_some() {
            changes.push(ConsumerChange::Group(None));
        }
        changes
    }
}

fn set<T>(map: &mut BTreeMap<Arc<str>, T>, key: &Arc<str>, value: Option<T>) -> Option<T> {
    match value {
        Some(value) => map.insert(key.clone(), value),
        None => map.remove(key),
    }
}

fn held(current: &Current) -> impl Iterator<Item = (TopicId, i32)> {
    let all = |owned: &Owned| -> Vec<(TopicId, i32)> {
        owned
            .iter()
            .flat_map(|(topic, partitions)| partitions.keys().map(|one| (*topic, *one)))
            .collect()
    };
    all(&current.assigned)
        .into_iter()
        .chain(all(&current.revoking))
}

fn decrement<K: Ord + std::borrow::Borrow<str>>(counts: &mut BTreeMap<K, usize>, key: &str) {
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}
