//! Requests from administrators: describe, list and delete groups, and delete offsets. Also removes
//! the offsets of deleted topics.

use crate::error::Error;
use crate::handle::Handle;
use crate::reserved;
use millstream_group::{
    ByTopic, ConsumerDescription, Description, ListFilter, Listed, OffsetDeleteRequest,
    PartitionResult, Reply,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Handle {
    /// DescribeGroups, for one group.
    ///
    /// # Errors
    /// `GroupIdNotFound` (requests before version 6 show it as a dead group), or an error that the
    /// group is not served here.
    pub fn describe(&self, group: &str) -> Result<Description, Error> {
        Ok(self
            .inner
            .groups
            .slot_of(group)?
            .query(group, |shard, _| shard.describe(group))??)
    }

    /// ConsumerGroupDescribe, for one group.
    ///
    /// # Errors
    /// `GroupIdNotFound`, also for a classic group, or an error that the group is not served here.
    pub fn describe_consumer(&self, group: &str) -> Result<ConsumerDescription, Error> {
        Ok(self
            .inner
            .groups
            .slot_of(group)?
            .query(group, |shard, _| shard.describe_consumer(group))??)
    }

    /// ListGroups: groups that this node coordinates, by id. Groups in damaged partitions are left
    /// out.
    ///
    /// # Errors
    /// `LoadInProgress` while any partition is loading, because clients would take a partial list
    /// for the complete one.
    pub fn list(&self, filter: &ListFilter) -> Result<Vec<Listed>, Error> {
        let mut listed = Vec::new();
        for slot in self.inner.groups.slots() {
            listed.extend(
                slot.query_unless_damaged(|shard, _| shard.list(filter))?
                    .unwrap_or_default(),
            );
        }
        listed.sort_unstable_by(|one, other| one.group.cmp(&other.group));
        Ok(listed)
    }

    /// Updates the metric of groups by state. Call it before metrics are read. Groups of partitions
    /// that are still loading are not counted.
    pub fn refresh_metrics(&self) {
        let mut counts = BTreeMap::new();
        for slot in self.inner.groups.slots() {
            let listed = slot
                .query("", |shard, _| shard.list(&ListFilter::default()))
                .unwrap_or_default();
            for group in listed {
                *counts.entry(group.state).or_insert(0i64) += 1;
            }
        }
        for (state, gauge) in &self.inner.states {
            gauge.set(counts.get(state).copied().unwrap_or(0));
        }
    }

    /// DeleteGroups. Returns one result per group, in the requested order, after the deletions are
    /// stored.
    pub async fn delete(&self, groups: &[String]) -> Vec<(String, Result<(), Error>)> {
        let mut kept = BTreeMap::new();
        for group in groups {
            if let Err(error) = self.delete_shares_of(group).await {
                kept.insert(group.as_str(), error);
            }
        }
        // All deletions begin before the first is awaited, so that they share one write.
        let receiver: Vec<_> = groups
            .iter()
            .map(|group| {
                if let Some(error) = kept.remove(group.as_str()) {
                    return Err(error);
                }
                reserved::check_group(group)?;
                let one = std::slice::from_ref(group);
                self.inner
                    .groups
                    .slot_of(group)?
                    .begin(group, |shard, waiter, now| shard.delete(one, waiter, now))
            })
            .collect();
        let mut answers = Vec::with_capacity(groups.len());
        for (group, receiver) in groups.iter().zip(receiver) {
            let answer = match receiver {
                Ok(receiver) => self.await_deletion(group, receiver).await,
                Err(error) => Err(error),
            };
            answers.push((group.clone(), answer));
        }
        answers
    }

    /// Deletes the group of a deployment of this node.
    ///
    /// # Errors
    /// As [`Self::delete`].
    pub async fn delete_as_admin(&self, group: &str) -> Result<(), Error> {
        let slot = self.inner.groups.slot_of(group)?;
        let receiver = slot.begin(group, |shard, waiter, now| {
            shard.delete(&[group.to_owned()], waiter, now)
        })?;
        self.await_deletion(group, receiver).await
    }

    async fn await_deletion(
        &self,
        group: &str,
        receiver: tokio::sync::oneshot::Receiver<Reply>,
    ) -> Result<(), Error> {
        match self.await_reply(group, receiver).await? {
            Reply::Deleted(results) => {
                Ok(results.into_iter().try_for_each(|(_, result)| result)?)
            }
            _ => Err(Error::WrongReply {
                expected: "a deletion",
            }),
        }
    }

    /// OffsetDelete. Returns after the deletion is stored.
    ///
    /// # Errors
    /// The same as in Kafka. Each partition also has its own result.
    pub async fn delete_offsets(
        &self,
        request: OffsetDeleteRequest,
    ) -> Result<Vec<ByTopic<PartitionResult>>, Error> {
        reserved::check_group(&request.group)?;
        let group = request.group.as_str();
        let receiver = self
            .inner
            .groups
            .slot_of(group)?
            .begin(group, |shard, waiter, now| {
                shard.delete_offsets(&request, waiter, now)
            })?;
        self.offsets_reply(group, receiver).await
    }

    /// Removes the offsets of deleted topics from every group that this node coordinates.
    /// Otherwise, a new topic with the same name would be read from the old offsets. Returns after
    /// the change is stored.
    ///
    /// # Errors
    /// The first error of any partition. The other partitions are processed anyway, and the call
    /// can be repeated.
    pub async fn topics_deleted(&self, topics: &Arc<BTreeSet<Arc<str>>>) -> Result<(), Error> {
        let receiver: Vec<_> = self
            .inner
            .groups
            .slots()
            .iter()
            .map(|slot| {
                slot.begin("", |shard, waiter, now| {
                    shard.topics_deleted(topics, waiter, now)
                })
            })
            .collect();
        let mut outcome = Ok(());
        for receiver in receiver {
            let done = match receiver {
                Ok(receiver) => self.await_deletion("", receiver).await,
                Err(error) => Err(error),
            };
            outcome = outcome.and(done);
        }
        outcome
    }
}
