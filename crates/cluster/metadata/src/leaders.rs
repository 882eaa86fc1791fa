//! Leader changes when brokers leave and return, and elections on request.
//!
//! An election keeps a running leader. Planned moves are in `balancer.rs`.

use crate::election::{Election, RecordLoss, changes};
use crate::{Decision, Error, Image, Partition, Record, Topic};
use millstream_types::{BrokerId, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};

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

/// Changes of partitions that follow from the brokers' states in `image`.
pub(crate) fn partition_changes(image: &Image, lost: impl Fn(&Topic) -> RecordLoss) -> Vec<Record> {
    let partitions = image.topics().flat_map(|topic| {
        let election = Election {
            lost: lost(topic),
            ..Election::new(image)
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
    partitions.collect()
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
    let preferred = preferred(current);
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
        candidate: Some(preferred).filter(|one| image.takes_work(*one)),
        ..Election::new(image)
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

/// Preferred leader of a partition: its first replica.
#[must_use]
pub fn preferred(partition: &Partition) -> BrokerId {
    let first = partition.replicas.first();
    first.copied().unwrap_or(BrokerId::NONE)
}

fn no_leader(
    topic: &Topic,
    partition: PartitionIndex,
    preferred: BrokerId,
    unclean: bool,
) -> String {
    if unclean {
        format!(
            "no broker with a replica of {}-{partition} is running; start one",
            topic.name
        )
    } else {
        format!(
            "broker {preferred} is preferred for {}-{partition} but is fenced, stopping, not in sync or has a disk fault; see `millstream cluster status`",
            topic.name
        )
    }
}
