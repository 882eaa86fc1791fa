//! ConsumerGroupDescribe, and permission to commit, fetch and delete offsets.

use super::Consumer;
use super::member::{Current, Partitions, without_epochs};
use crate::Error;
use crate::GroupState;
use crate::cluster::Cluster;
use crate::request::{ConsumerDescription, DescribedConsumer, GroupType};
use std::sync::Arc;

const SHARE_ASSIGNOR: &str = "simple";

impl Consumer {
    /// Description for administrators.
    pub(crate) fn describe(&self) -> ConsumerDescription {
        let members = self.stored.members().map(|(id, metadata)| {
            let current = self.stored.current(id);
            DescribedConsumer {
                member: id.to_string(),
                metadata: (**metadata).clone(),
                epoch: current.epoch,
                assignment: held(&current),
                target: (*self.stored.target(id)).clone(),
            }
        });
        ConsumerDescription {
            group: self.id.to_string(),
            state: match self.kind {
                GroupType::Share if self.is_empty() => GroupState::Empty,
                GroupType::Share => GroupState::Stable,
                GroupType::Classic | GroupType::Consumer => self.stored.state(),
            },
            epoch: self.stored.epoch(),
            target_epoch: self.stored.target_epoch(),
            assignor: match self.kind {
                GroupType::Share => SHARE_ASSIGNOR,
                GroupType::Classic | GroupType::Consumer => self.assignor().name(),
            },
            members: members.collect(),
        }
    }

    /// Returns whether any member subscribes to `topic`.
    pub(crate) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.stored.subscribed_names().contains(topic)
    }

    /// Checks that a member with that epoch can commit offsets. A member with an older epoch can
    /// still commit for partitions that it has owned since then (KIP-1251), which
    /// [`Committer::check`] decides per partition.
    pub(crate) fn check_commit(
        &self,
        member: &str,
        epoch: i32,
        has_member_epoch: bool,
    ) -> Result<Committer<'_>, Error> {
        let (id, metadata) = self
            .stored
            .member(member)
            .ok_or_else(|| self.unknown(member))?;
        let current = self.stored.current(&id);
        if metadata.classic.is_none() && !has_member_epoch {
            return Err(Error::UnsupportedVersion {
                group: self.id.to_string(),
            });
        }
        let is_behind = epoch < current.epoch;
        if epoch == current.epoch || is_behind {
            let oldest = is_behind.then_some(epoch);
            return Ok(Committer {
                group: self,
                id,
                oldest,
                is_classic: metadata.classic.is_some(),
                current: current.epoch,
            });
        }
        Err(self.stale(metadata.classic.is_some(), epoch, current.epoch))
    }

    fn stale(&self, is_classic: bool, sent: i32, current: i32) -> Error {
        let group = self.id.to_string();
        if is_classic {
            Error::IllegalGeneration {
                group,
                sent,
                current,
            }
        } else {
            Error::StaleMemberEpoch {
                group,
                sent,
                current,
            }
        }
    }

    /// Checks that a member with that epoch can fetch committed offsets.
    pub(crate) fn check_fetch(&self, member: &str, epoch: i32) -> Result<(), Error> {
        let (id, metadata) = self
            .stored
            .member(member)
            .ok_or_else(|| self.unknown(member))?;
        let current = self.stored.current(&id).epoch;
        if epoch == current {
            return Ok(());
        }
        Err(self.stale(metadata.classic.is_some(), epoch, current))
    }
}

/// Partitions that the member owns or has not revoked yet.
fn held(current: &Current) -> Partitions {
    let mut held = without_epochs(&current.assigned);
    for (topic, partitions) in without_epochs(&current.revoking) {
        held.entry(topic).or_default().extend(partitions);
    }
    held
}

/// A member that commits offsets.
pub(crate) struct Committer<'a> {
    group: &'a Consumer,
    id: Arc<str>,
    /// Epoch of a member that is behind.
    oldest: Option<i32>,
    is_classic: bool,
    current: i32,
}

impl Committer<'_> {
    /// Checks that the member can commit the offset of this partition.
    pub(crate) fn check(
        &self,
        topic: &str,
        partition: i32,
        cluster: &dyn Cluster,
    ) -> Result<(), Error> {
        let Some(epoch) = self.oldest else {
            return Ok(());
        };
        let topic = cluster.topic(topic);
        let since = topic.and_then(|topic| {
            self.group
                .stored
                .current(&self.id)
                .owned_epoch(topic.id, partition)
        });
        match since {
            Some(since) if since <= epoch => Ok(()),
            _ => Err(self.group.stale(self.is_classic, epoch, self.current)),
        }
    }
}
