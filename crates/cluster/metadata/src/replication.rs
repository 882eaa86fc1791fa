//! The automatic replication factor, and the replicas of a broker that is unregistered.

use crate::election::{Election, changes};
use crate::reassignment::Reassignment;
use crate::{Error, Image, Partition, Record, Topic};
use millstream_types::{BrokerId, PartitionIndex};
use std::collections::BTreeMap;

/// Replication factor in requests that leave the number of replicas to the cluster:
/// [`automatic_factor`].
pub const AUTOMATIC: i16 = -1;
/// Replicas per partition if there are enough brokers.
pub(crate) const REPLICAS: usize = 3;

/// Number of replicas of topics with an automatic replication factor.
#[must_use]
pub fn automatic_factor(image: &Image) -> usize {
    let staying = image
        .brokers()
        .filter(|broker| !image.is_removed(broker.id));
    staying.take(REPLICAS).count().max(1)
}

/// Removes a fenced broker from all partitions. Another running broker takes over each of its
/// replicas, if there is one.
///
/// # Errors
/// [`Error::InvalidRequest`] if only this broker has all committed records of a partition.
pub(crate) fn remove_replicas(image: &Image, broker: BrokerId) -> Result<Vec<Record>, Error> {
    let mut load = Load::new(image);
    let mut records = Vec::new();
    let election = Election::new(image);
    for (topic, index, current) in image.topics().flat_map(|topic| partitions_of(topic)) {
        if !current.replicas.contains(&broker) {
            continue;
        }
        let mut eligible = current.isr.iter().chain(&current.elr);
        if eligible.clone().any(|one| *one == broker) && eligible.all(|one| *one == broker) {
            let reason = format!(
                "broker {broker} has the only complete copy of {}-{index}; start it until another replica is in sync, or delete the topic",
                topic.name
            );
            return Err(Error::InvalidRequest { reason });
        }
        let without = |list: &[BrokerId]| {
            list.iter()
                .copied()
                .filter(|one| *one != broker)
                .collect::<Vec<_>>()
        };
        let mut replicas = without(&current.replicas);
        let mut add_spare = || load.add_replica(&mut replicas);
        let mut before = current.clone();
        if let Some(moving) = &mut before.reassignment {
            let kept = current
                .removing()
                .min_by_key(|one| !current.isr.contains(one));
            replace_in_move(moving, broker, || add_spare().or(kept));
        } else {
            add_spare();
        }
        records.extend(changes(
            topic,
            index,
            current,
            election.next(topic, &before, replicas, without(&current.isr)),
        ));
    }
    Ok(records)
}

/// Adds successors of `broker` to a move, so that the partition keeps its number of replicas whether
/// the move ends or is cancelled. The election then drops `broker`, and cancels a move that adds it.
fn replace_in_move(
    moving: &mut Reassignment,
    broker: BrokerId,
    successor: impl FnOnce() -> Option<BrokerId>,
) {
    if !moving.original.contains(&broker) {
        return;
    }
    if moving.target.contains(&broker) {
        moving.target.extend(successor());
    }
    // A new replica counts at once, so that `min.insync.replicas` does not drop.
    let new = moving.adding().next();
    moving.original.extend(new);
}

fn partitions_of(topic: &Topic) -> impl Iterator<Item = (&Topic, PartitionIndex, &Partition)> {
    topic
        .partitions()
        .map(move |(index, partition)| (topic, index, partition))
}

/// Number of replicas on each running broker.
struct Load<'a> {
    image: &'a Image,
    replicas: BTreeMap<BrokerId, usize>,
}

impl<'a> Load<'a> {
    fn new(image: &'a Image) -> Self {
        let running = image.brokers().filter(|broker| image.takes_work(broker.id));
        let mut replicas: BTreeMap<BrokerId, usize> =
            running.map(|broker| (broker.id, 0)).collect();
        for broker in image
            .topics()
            .flat_map(|topic| &topic.partitions)
            .flat_map(|partition| &partition.replicas)
        {
            if let Some(count) = replicas.get_mut(broker) {
                *count += 1;
            }
        }
        Self { image, replicas }
    }

    /// Adds a running broker to the replicas of a partition: one in a new rack if possible, and then
    /// the one with the fewest replicas. Returns that broker.
    fn add_replica(&mut self, replicas: &mut Vec<BrokerId>) -> Option<BrokerId> {
        let rack = |broker: BrokerId| {
            self.image
                .broker(broker)
                .and_then(|broker| broker.rack.as_deref())
        };
        let is_new_rack =
            |broker: BrokerId| replicas.iter().all(|other| rack(*other) != rack(broker));
        let spare = self
            .replicas
            .iter()
            .filter(|(broker, _)| !replicas.contains(broker));
        let next = spare.min_by_key(|(broker, count)| (!is_new_rack(**broker), **count));
        let next = *next?.0;
        replicas.push(next);
        *self.replicas.entry(next).or_default() += 1;
        Some(next)
    }
}
