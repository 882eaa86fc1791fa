//! Owners of deployments: the node that runs each one, and the epoch that fences its predecessors.
//!
//! The controller replaces owners that are fenced. For balance, an owner first stops the tasks and
//! then sends [`Release`], so that no record is processed twice.
//!
//! Rules with the same input get the same node, which reads that input once for all of them. They
//! count as one deployment, and do not move for balance.
//!
//! A deployment with state gets an in-sync replica of its changelog, which has a standby copy of
//! state on disk.

pub mod shards;

use crate::deployments::{Content, has_tasks};
use crate::{Decision, DeploymentKey, Image, Record, balancer};
use millstream_types::BrokerId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The node that runs a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    pub node: BrokerId,
    /// Grows with each assignment in the cluster, so a deployment that is created again never gets
    /// an earlier epoch. It is 0 until the first move of a deployment that began on a single node.
    pub epoch: u64,
}

/// A node's claim to a deployment. The writes of its tasks carry it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub key: DeploymentKey,
    pub owner: Owner,
}

impl Ownership {
    /// Returns whether the deployment has this owner in `image`.
    #[must_use]
    pub fn is_current(&self, image: &Image) -> bool {
        image.owner(&self.key) == Some(self.owner)
    }
}

/// Request of an owner to give its deployment to the node that should have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release(pub Ownership);

/// Gives the deployments of fenced and removed nodes to running ones.
#[must_use]
pub fn replace_fenced(image: &Image) -> Vec<Record> {
    if !image.is_spread() {
        return Vec::new();
    }
    let mut placement = Placement::of(image);
    let is_orphan = |key| {
        image
            .owner(key)
            .is_none_or(|owner| !image.is_alive(owner.node))
    };
    with_tasks(image)
        .filter(|(key, _)| is_orphan(*key))
        .filter_map(|(key, value)| placement.assign(image, key, value))
        .collect()
}

/// Returns a deployment that `node` should release: one whose preferred node is back, or a movable
/// one if another node has at least two fewer. A node that leaves releases all.
pub fn next_release(
    image: &Image,
    node: BrokerId,
    is_movable: impl Fn(&DeploymentKey) -> bool,
) -> Option<Release> {
    let placement = Placement::of(image);
    if balancer::is_paused(image) {
        return None;
    }
    if image.is_removed(node) && !placement.counts.is_empty() {
        return with_tasks(image).find_map(|(key, _)| {
            let owner = image.owner(key).filter(|owner| owner.node == node)?;
            Some(Release(Ownership {
                key: key.clone(),
                owner,
            }))
        });
    }
    let own = *placement.counts.get(&node).filter(|_| image.is_spread())?;
    let has_surplus =
        placement.counts.values().any(|other| other + 1 < own) && balancer::is_settled(image);
    with_tasks(image).find_map(|(key, value)| {
        let owner = image.owner(key).filter(|owner| owner.node == node)?;
        let moves = match placement.preferred(value) {
            Some(preferred) => preferred != node,
            None => has_surplus && shared_input(key, value).is_none() && is_movable(key),
        };
        moves.then(|| {
            Release(Ownership {
                key: key.clone(),
                owner,
            })
        })
    })
}

/// Assigns a released deployment. A repeated or late request changes nothing.
pub(crate) fn release(image: &Image, Release(ownership): &Release) -> Decision<()> {
    let stored = image
        .deployments()
        .get(&shards::deployment_of(&ownership.key));
    let record = stored
        .filter(|_| ownership.is_current(image))
        .and_then(|stored| assign(image, &ownership.key, &stored.value));
    Decision::new(Vec::from_iter(record), ())
}

/// Returns the record that gives a deployment its next owner, if a node can take it.
pub(crate) fn assign(image: &Image, key: &DeploymentKey, value: &Content) -> Option<Record> {
    if !image.is_spread() || !has_tasks(&key.kind) {
        return None;
    }
    // The search for one sibling avoids a pass over thousands of rules.
    let sibling = shared_input(key, value).and_then(|input| {
        let siblings =
            with_tasks(image).filter(|(key, value)| shared_input(key, value) == Some(input));
        siblings
            .filter_map(|(key, _)| image.owner(key))
            .find(|owner| image.takes_work(owner.node))
    });
    if let Some(Owner { node, .. }) = sibling {
        let epoch = image.owner_epoch() + 1;
        return Some(Record::Owner {
            key: key.clone(),
            owner: Owner { node, epoch },
        });
    }
    Placement::of(image).assign(image, key, value)
}

/// Returns records that keep all deployments on their node when a second one joins.
pub(crate) fn keep_current(image: &Image) -> impl Iterator<Item = Record> {
    with_tasks(image).filter_map(|(key, _)| {
        Some(Record::Owner {
            key: key.clone(),
            owner: image.owner(key)?,
        })
    })
}

/// Returns the deployments with tasks, and then their shards from 1 on.
fn with_tasks(image: &Image) -> impl Iterator<Item = (&DeploymentKey, &Content)> {
    let all = image.deployments().iter();
    let shards = image.owners().iter().filter_map(move |(key, owner)| {
        let is_shard = key.name.contains('#') && owner.node != BrokerId::NONE;
        let deployment = is_shard.then(|| shards::deployment_of(key))?;
        Some((key, image.deployments().get(&deployment)?))
    });
    all.filter(|(key, _)| has_tasks(&key.kind))
        .chain(shards)
        .map(|(key, stored)| (key, &stored.value))
}

/// Returns the name of the bus or topic that a rule reads.
fn shared_input<'a>(key: &DeploymentKey, deployment: &'a Content) -> Option<&'a str> {
    deployment.input().filter(|_| key.kind == "rule")
}

/// State of a series of assignments.
struct Placement {
    /// Node of the rules of each input.
    readers: BTreeMap<String, BrokerId>,
    /// Number of deployments of each node that takes work.
    counts: BTreeMap<BrokerId, usize>,
    last_epoch: u64,
}

impl Placement {
    fn of(image: &Image) -> Self {
        let nodes = image.brokers().filter(|broker| image.takes_work(broker.id));
        let mut counts: BTreeMap<_, usize> = nodes.map(|broker| (broker.id, 0)).collect();
        let mut readers: BTreeMap<String, BrokerId> = BTreeMap::new();
        for (key, value) in with_tasks(image) {
            let input = shared_input(key, value);
            if input.is_none_or(|input| !readers.contains_key(input))
                && let Some(owner) = image.owner(key)
                && let Some(count) = counts.get_mut(&owner.node)
            {
                *count += 1;
                readers.extend(input.map(|input| (input.to_owned(), owner.node)));
            }
        }
        Self {
            readers,
            counts,
            last_epoch: image.owner_epoch(),
        }
    }

    /// Returns the node whose files or ports a deployment uses, if that node takes work.
    fn preferred(&self, deployment: &Content) -> Option<BrokerId> {
        let node = deployment.preferred_node()?;
        self.counts.contains_key(&node).then_some(node)
    }

    fn assign(
        &mut self,
        image: &Image,
        key: &DeploymentKey,
        deployment: &Content,
    ) -> Option<Record> {
        let nodes = self.counts.iter();
        let (least_loaded, _) =
            nodes.min_by_key(|(node, count)| (shards::lacks_state(image, key, **node), **count))?;
        let input = shared_input(key, deployment);
        let reader = input.and_then(|input| self.readers.get(input).copied());
        let node = reader
            .or(self.preferred(deployment))
            .unwrap_or(*least_loaded);
        *self.counts.entry(node).or_default() += usize::from(reader.is_none());
        self.readers
            .extend(input.map(|input| (input.to_owned(), node)));
        self.last_epoch += 1;
        Some(Record::Owner {
            key: key.clone(),
            owner: Owner {
                node,
                epoch: self.last_epoch,
            },
        })
    }
}
