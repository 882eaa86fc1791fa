//! Leader changes when brokers leave and return, and elections on request.
//!
//! The *home* broker leads every partition that it is in sync for. Coordinators, tasks and SQL run
//! on it. When it fails or lacks an online replica of some partition, the running broker that can
//! lead most partitions becomes the new home.

use crate::election::{Election, RecordLoss, changes};
use crate::{Decision, Error, Image, Partition, Record, Topic};
use millstream_types::{BrokerId, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Request to elect the leader of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Elect {
    pub partition: TopicPartition,
    /// Elects any running replica if no eligible one is running. Committed records can be lost.
    /// Without it, the preferred replica is elected.
    pub unclean: bool,
}

/// Adds the changes of leaders and in-sync replicas that follow from records about brokers or
/// replicas.
pub(crate) fn with_partition_changes(
    image: &Image,
    mut records: Vec<Record>,
    lost: impl Fn(&Topic) -> RecordLoss,
) -> Result<Vec<Record>, Error> {
    let mut next = image.clone();
    next.replay_all(&records)?;
    records.extend(partition_changes(&next, lost));
    Ok(records)
}

/// Changes of the home broker and of partitions that follow from the brokers' states in `image`.
pub(crate) fn partition_changes(image: &Image, lost: impl Fn(&Topic) -> RecordLoss) -> Vec<Record> {
    let home = next_home(image);
    let moved = (home != image.home()).then_some(Record::Home { broker: home });
    let partitions = image.topics().flat_map(|topic| {
        let election = Election {
            lost: lost(topic),
            ..Election::new(image, home)
        };
        topic.partitions().flat_map(move |(index, current)| {
            let replicas = election.lost.replicas(current);
            let isr = current
                .isr
                .iter()
                .copied()
                .filter(|broker| image.is_alive(*broker))
                .collect();
            changes(
                topic,
                index,
                current,
                election.next(topic, current, replicas, isr),
            )
        })
    });
    moved.into_iter().chain(partitions).collect()
}

/// Returns whether the home broker has an online replica of every partition.
pub(crate) fn has_complete_home(image: &Image) -> bool {
    let home = image.home();
    let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
    partitions.all(|one| one.replicas.contains(&home) && !one.offline.contains(&home))
}

/// Keeps a complete home broker while it is running. Otherwise returns the running broker that can
/// lead most replicated partitions, and then most partitions. Tasks and queries reach only the
/// partitions that the home broker leads.
fn next_home(image: &Image) -> BrokerId {
    let home = image.home();
    if home == BrokerId::NONE || image.is_alive(home) && has_complete_home(image) {
        return home;
    }
    let rank = |broker: &BrokerId| {
        let partitions = image.topics().flat_map(|topic| &topic.partitions);
        let usable =
            partitions.filter(|one| one.is_eligible(*broker) && !one.offline.contains(broker));
        let (replicated, all) = usable.fold((0, 0), |sum, one| {
            (sum.0 + usize::from(one.replicas.len() > 1), sum.1 + 1)
        });
        (replicated, all, *broker == home, Reverse(*broker))
    };
    image
        .brokers()
        .filter(|broker| !broker.fenced)
        .map(|broker| broker.id)
        .max_by_key(rank)
        .unwrap_or(home)
}

/// Elects the leader of a partition on request. Nothing changes if the preferred replica leads
/// already or, for an unclean election, if there is a leader.
///
/// # Errors
/// [`Error::UnknownTopicId`], [`Error::UnknownPartition`], or [`Error::InvalidRequest`] if no such
/// replica can lead now.
pub fn elect(image: &Image, request: Elect) -> Result<Decision<()>, Error> {
    let partition = request.partition;
    let topic = image.topic(partition.topic).ok_or(Error::UnknownTopicId {
        id: partition.topic,
    })?;
    let missing = || Error::UnknownPartition {
        topic: topic.name.to_string(),
        partition: partition.partition,
    };
    let current = topic.partition(partition.partition).ok_or_else(missing)?;
    let preferred = preferred(image, current);
    let is_done = if request.unclean {
        current.leader != BrokerId::NONE
    } else {
        current.leader == preferred
    };
    if is_done {
        return Ok(Decision::unchanged(()));
    }
    let election = Election {
        unclean: request.unclean,
        ..Election::new(image, preferred)
    };
    let next = election.next(
        topic,
        current,
        current.replicas.clone(),
        current.isr.clone(),
    );
    let is_elected = if request.unclean {
        next.leader != BrokerId::NONE
    } else {
        next.leader == preferred
    };
    if !is_elected {
        return Err(Error::InvalidRequest {
            reason: no_leader(topic, partition.partition, preferred, request.unclean),
        });
    }
    Ok(Decision::new(
        changes(topic, partition.partition, current, next),
        (),
    ))
}

/// Preferred leader of a partition: the home broker if it has a replica, otherwise the first
/// replica.
#[must_use]
pub fn preferred(image: &Image, partition: &Partition) -> BrokerId {
    let is_home = partition.replicas.contains(&image.home());
    if is_home {
        image.home()
    } else {
        partition
            .replicas
            .first()
            .copied()
            .unwrap_or(BrokerId::NONE)
    }
}

fn no_leader(
    topic: &Topic,
    partition: PartitionIndex,
    preferred: BrokerId,
    unclean: bool,
) -> String {
    match unclean {
        true => format!(
            "no broker with a replica of {}-{partition} is running; start one",
            topic.name
        ),
        false => format!(
            "broker {preferred} is preferred for {}-{partition} but is fenced, not in sync or has a disk fault; see `millstream cluster status`",
            topic.name
        ),
    }
}
