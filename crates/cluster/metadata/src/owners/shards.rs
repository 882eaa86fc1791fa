//! Owners of the shards of a deployment. Shard 0 has the key of the deployment, and shard 2 the
//! name `NAME#2`.
//!
//! Each deploy and restart retires the other shards, which ends their owner epochs. The owner of
//! shard 0 then fences their transactional ids and sends [`SetShards`]. A retired shard keeps an
//! owner without a node, so that a later owner of shard 0 knows which ids to fence.

use super::{Owner, Ownership, Placement};
use crate::{Decision, DeploymentKey, Image, Record};
use millstream_types::internal_topics::changelog_topic;
use millstream_types::{BrokerId, PartitionIndex};
use serde::{Deserialize, Serialize};

/// Request of a deployment's owner to run `count` shards, including its own.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetShards {
    pub sender: Ownership,
    pub generation: u32,
    pub restarts: u32,
    pub count: u32,
}

/// Returns the key of the deployment that a shard belongs to.
#[must_use]
pub fn deployment_of(shard: &DeploymentKey) -> DeploymentKey {
    DeploymentKey {
        kind: shard.kind.clone(),
        name: shard.name.split('#').next().unwrap_or_default().to_owned(),
    }
}

/// Returns the shards from 1 on that a deployment has ever had.
pub fn known<'a>(image: &'a Image, key: &'a DeploymentKey) -> impl Iterator<Item = Ownership> + 'a {
    let can_have_shards = matches!(key.kind.as_str(), "function" | "stream");
    (1..).map_while(move |index| {
        let key = can_have_shards.then(|| shard(key, index))?;
        let owner = image.owner(&key)?;
        Some(Ownership { key, owner })
    })
}

/// Returns the shards from 1 on that are not retired.
pub fn active<'a>(
    image: &'a Image,
    key: &'a DeploymentKey,
) -> impl Iterator<Item = Ownership> + 'a {
    known(image, key).filter(|shard| shard.owner.node != BrokerId::NONE)
}

/// Returns the records that retire the shards from 1 on.
pub(crate) fn retire(image: &Image, key: &DeploymentKey) -> Vec<Record> {
    let owner = Owner {
        node: BrokerId::NONE,
        epoch: image.owner_epoch() + 1,
    };
    active(image, key)
        .map(|Ownership { key, .. }| Record::Owner { key, owner })
        .collect()
}

/// Retires the shards for a count of 1, and otherwise assigns them. Returns whether the deployment
/// has that many shards afterwards; an outdated request changes nothing.
pub(crate) fn set(image: &Image, request: &SetShards) -> Decision<bool> {
    let Ownership { key, owner } = &request.sender;
    let is_current = image.deployments().get(key).is_some_and(|stored| {
        stored.generation == request.generation && stored.value["restarts"] == request.restarts
    });
    if !is_current || !request.sender.is_current(image) {
        return Decision::unchanged(false);
    }
    if request.count <= 1 {
        return Decision::new(retire(image, key), true);
    }
    let running = active(image, key).count() + 1;
    if running > 1 {
        return Decision::unchanged(running == request.count as usize);
    }
    let loads = Placement::of(image).counts;
    let mut used = vec![owner.node];
    let mut records = Vec::new();
    for index in 1..request.count {
        let key = shard(key, index);
        let best = loads.keys().copied().min_by_key(|node| {
            let siblings = used.iter().filter(|other| *other == node).count();
            (lacks_state(image, &key, *node), siblings, loads[node])
        });
        let Some(node) = best else {
            return Decision::unchanged(false);
        };
        used.push(node);
        let epoch = image.owner_epoch() + u64::from(index);
        let owner = Owner { node, epoch };
        records.push(Record::Owner { key, owner });
    }
    Decision::new(records, true)
}

/// Returns whether a node has no in-sync replica of a shard's partition of the changelog.
pub(super) fn lacks_state(image: &Image, shard: &DeploymentKey, node: BrokerId) -> bool {
    let name = shard.name.as_str();
    let (name, index) = name.split_once('#').unwrap_or((name, "0"));
    image
        .topic_named(&changelog_topic(&shard.kind, name))
        .and_then(|topic| topic.partition(PartitionIndex(index.parse().ok()?)))
        .is_none_or(|partition| !partition.isr.contains(&node))
}

fn shard(key: &DeploymentKey, index: u32) -> DeploymentKey {
    DeploymentKey {
        kind: key.kind.clone(),
        name: format!("{}#{index}", key.name),
    }
}
