//! Admission: refuses deployments and replicas for which the nodes have no room.
//!
//! Each node registers its *capacity*. Each deployment states the bytes that it *counts*, and a
//! replica counts one file. The decisions use only these counts, so they do not depend on the load.
//!
//! Only growth that a user asks for is refused. A failover, a repair, a restore or an internal topic
//! can therefore take a node above its limit, and so can a restart with a smaller capacity.

use crate::placement::Placement;
use crate::replication::{AUTOMATIC, automatic_factor};
use crate::{Broker, Error, Image, Topic, owners};
use millstream_types::BrokerId;
use millstream_types::internal_topics::is_internal;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const MIB: f64 = 1_048_576.0;

/// Resources of a node. `None` stands for no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Capacity {
    /// Size of the memory pool, half of which is for the counted bytes of deployments.
    pub pool_bytes: Option<u64>,
    /// Limit of open files, a quarter of which is for replicas.
    pub files: Option<u64>,
}

impl Capacity {
    pub(crate) const fn is_unlimited(&self) -> bool {
        self.pool_bytes.is_none() && self.files.is_none()
    }

    fn deployment_bytes_max(self) -> Option<u64> {
        self.pool_bytes.map(|bytes| bytes / 2)
    }

    fn replicas_max(self) -> Option<u64> {
        self.files.map(|files| files / 4)
    }
}

/// A count with its limit, which it can exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    pub used: u64,
    pub max: Option<u64>,
}

impl Room {
    fn free(self) -> u64 {
        self.max
            .map_or(u64::MAX, |max| max.saturating_sub(self.used))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeRoom {
    /// Counted bytes of the deployments and shards that the node owns.
    pub deployment_bytes: Room,
    pub replicas: Room,
}

/// Growth that takes several steps, such as a deployment with its topics. Its check comes before the
/// first step, so that a refusal leaves nothing behind. The controller still checks each step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Demand {
    pub deployment_bytes: u64,
    /// Numbers of new partitions, each with its replication factor or [`AUTOMATIC`].
    pub partitions: Vec<(u32, i16)>,
}

impl Demand {
    /// Checks that the growth fits, with the most favorable placement. `subject` names it.
    ///
    /// # Errors
    /// [`Error::NoRoom`].
    pub fn check(&self, image: &Image, subject: &str) -> Result<(), Error> {
        check_deployment(image, subject, self.deployment_bytes)?;
        let nodes = members(image).map(|node| (node.id, image.replica_room(node).free()));
        check_spread(image, subject, nodes.collect(), &self.partitions)
    }
}

impl Image {
    /// Returns the counted bytes of all deployments, and their limit. From three nodes on, the limit
    /// leaves one node out, so that the others can take over from it.
    #[must_use]
    pub fn deployment_room(&self) -> Room {
        let nodes = members(self).count() as u64;
        let takers = if nodes >= 3 { nodes - 1 } else { nodes };
        let smallest = members(self)
            .filter_map(|node| node.capacity.deployment_bytes_max())
            .min();
        Room {
            used: self.counted_bytes(),
            max: smallest.map(|bytes| bytes.saturating_mul(takers)),
        }
    }

    /// Returns the room of each registered node. It visits all deployments.
    #[must_use]
    pub fn rooms(&self) -> BTreeMap<BrokerId, NodeRoom> {
        let mut owned: BTreeMap<BrokerId, u64> = BTreeMap::new();
        for (key, stored) in self.deployments() {
            let shards = owners::shards::active(self, key).map(|shard| shard.owner);
            let all = Vec::from_iter(self.owner(key).into_iter().chain(shards));
            for owner in &all {
                *owned.entry(owner.node).or_default() +=
                    stored.value.counted_bytes() / all.len() as u64;
            }
        }
        let room = |node: &Broker| NodeRoom {
            deployment_bytes: Room {
                used: owned.get(&node.id).copied().unwrap_or(0),
                max: node.capacity.deployment_bytes_max(),
            },
            replicas: self.replica_room(node),
        };
        self.brokers().map(|node| (node.id, room(node))).collect()
    }

    fn replica_room(&self, node: &Broker) -> Room {
        Room {
            used: self.replica_count(node.id),
            max: node.capacity.replicas_max(),
        }
    }
}

/// Refuses `added` more counted bytes.
pub(crate) fn check_deployment(image: &Image, subject: &str, added: u64) -> Result<(), Error> {
    let room = image.deployment_room();
    if added <= room.free() {
        return Ok(());
    }
    let smallest = members(image).min_by_key(|node| node.capacity.pool_bytes.unwrap_or(u64::MAX));
    let node = smallest.map_or(BrokerId::NONE, |node| node.id);
    let [added, used, max] = [added, room.used, room.max.unwrap_or(0)]
        .map(|bytes| (bytes as f64 / MIB * 1_000.0).round() / 1_000.0);
    Err(Error::NoRoom {
        subject: subject.to_owned(),
        reason: format!(
            "it counts {added} MiB more, and deployments already count {used} of at most {max} MiB; raise node.memory.bytes on node {node}, which has the least, or delete deployments, because paused ones count too"
        ),
    })
}

/// Refuses new partitions of a topic.
pub(crate) fn check_placements(
    image: &Image,
    topic: &str,
    placements: &[Placement],
) -> Result<(), Error> {
    let nodes = placements.iter().flat_map(|one| &one.replicas);
    check_replicas(image, topic, nodes.copied())
}

/// Refuses new replicas of a topic. `nodes` has an entry for each.
pub(crate) fn check_replicas(
    image: &Image,
    topic: &str,
    nodes: impl Iterator<Item = BrokerId>,
) -> Result<(), Error> {
    if is_internal(topic) {
        return Ok(());
    }
    let mut added: BTreeMap<BrokerId, u64> = BTreeMap::new();
    nodes.for_each(|node| *added.entry(node).or_default() += 1);
    let subject = format!("topic {topic:?}");
    added
        .into_iter()
        .try_for_each(|(node, count)| check_node(image, &subject, node, count))
}

/// Refuses a higher replication factor, whose replicas the balancer adds later.
pub(crate) fn check_factor(image: &Image, topic: &Topic, factor: i16) -> Result<(), Error> {
    let wanted = resolved(image, factor);
    let is_higher = topic
        .partitions()
        .any(|(_, one)| one.target().len() < wanted);
    if !is_higher || is_internal(&topic.name) {
        return Ok(());
    }
    let free = |node: &Broker| {
        let own = topic.partitions();
        let own = own.filter(|(_, one)| one.replicas.contains(&node.id));
        let free = image.replica_room(node).free();
        (node.id, free.saturating_add(own.count() as u64))
    };
    let partitions = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
    let subject = format!("{wanted} replicas of topic {:?}", topic.name);
    let nodes = members(image).map(free).collect();
    check_spread(image, &subject, nodes, &[(partitions, factor)])
}

/// Refuses several changes together, unless they delete at least as many replicas as they create.
pub(crate) fn check_batch(before: &Image, after: &Image) -> Result<(), Error> {
    let total = |image: &Image| -> u64 {
        let nodes = image.brokers();
        nodes.map(|node| image.replica_count(node.id)).sum()
    };
    if total(after) <= total(before) {
        return Ok(());
    }
    before.brokers().try_for_each(|node| {
        let [old, new] = [before, after].map(|image| image.replica_count(node.id));
        check_node(before, "the new topic", node.id, new.saturating_sub(old))
    })
}

/// Checks that `nodes`, each with its number of free replicas, can take the partitions.
fn check_spread(
    image: &Image,
    subject: &str,
    mut nodes: Vec<(BrokerId, u64)>,
    partitions: &[(u32, i16)],
) -> Result<(), Error> {
    let total = |&(count, factor): &(u32, i16)| u64::from(count) * resolved(image, factor) as u64;
    for one in partitions {
        nodes.sort_by_key(|(_, free)| std::cmp::Reverse(*free));
        let mut left = total(one);
        let mut fullest = None;
        for (node, free) in &mut nodes {
            // A node has at most one replica of each partition.
            let taken = left.min(u64::from(one.0)).min(*free);
            left -= taken;
            *free -= taken;
            fullest = Some(*node);
        }
        if let Some(node) = fullest.and_then(|node| image.broker(node))
            && left > 0
        {
            let needed = format!("{} in all", partitions.iter().map(total).sum::<u64>());
            return Err(too_many_replicas(image, subject, node, &needed));
        }
    }
    Ok(())
}

fn check_node(image: &Image, subject: &str, node: BrokerId, added: u64) -> Result<(), Error> {
    match image.broker(node) {
        Some(node) if added > image.replica_room(node).free() => {
            let needed = format!("{added} more");
            Err(too_many_replicas(image, subject, node, &needed))
        }
        _ => Ok(()),
    }
}

fn too_many_replicas(image: &Image, subject: &str, node: &Broker, needed: &str) -> Error {
    let Room { used, max } = image.replica_room(node);
    Error::NoRoom {
        subject: subject.to_owned(),
        reason: format!(
            "node {} has {used} of at most {} replicas, and it needs {needed}; replicas get a quarter of its {} open files, so raise the hard limit (`ulimit -Hn`, LimitNOFILE=) and restart the node, or delete topics",
            node.id,
            max.unwrap_or(0),
            node.capacity.files.unwrap_or(0),
        ),
    }
}

/// Returns a replication factor that the nodes can reach. A higher one has an error of its own.
fn resolved(image: &Image, factor: i16) -> usize {
    let factor = match factor {
        AUTOMATIC => automatic_factor(image),
        factor => usize::try_from(factor).unwrap_or(0),
    };
    factor.min(members(image).count())
}

/// Returns the nodes that stay in the cluster. Fenced ones count, so that an outage changes no limit.
fn members(image: &Image) -> impl Iterator<Item = &Broker> {
    let nodes = image.brokers().map(|node| &**node);
    nodes.filter(|node| !image.is_removed(node.id))
}
