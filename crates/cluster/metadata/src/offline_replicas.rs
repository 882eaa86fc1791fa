//! Replicas that take no writes because their disk is full or has failed, as their brokers report
//! them (compare KIP-858).
//!
//! An offline replica can't join the in-sync replicas, and leads only if no other in-sync replica
//! can. Its broker stays unfenced, and keeps serving its other partitions.

use crate::election::{Election, RecordLoss, changes};
use crate::{Decision, Error, Image, Partition, Record, Topic, brokers, leaders};
use millstream_types::{BrokerEpoch, BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};

/// State of a replica's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReplicaHealth {
    Online,
    /// The log takes no writes, but has its records. It leaves the in-sync replicas if
    /// `min.insync.replicas` others work.
    ReadOnly,
    /// The log may be unreadable, and may return without its newest records. It stays eligible only
    /// if no other replica is.
    Failed,
}

impl ReplicaHealth {
    /// Returns whether the controller has to hear that the replica of `broker` is in this state.
    #[must_use]
    pub fn changes(self, partition: &Partition, broker: BrokerId) -> bool {
        (self != Self::Online) != partition.offline.contains(&broker)
            || self.ends_eligibility(partition, broker)
    }

    fn ends_eligibility(self, partition: &Partition, broker: BrokerId) -> bool {
        self == Self::Failed
            && partition.is_eligible(broker)
            && partition.isr.len() + partition.elr.len() > 1
    }
}

/// Request of a broker whose replicas have gone offline or work again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportOffline {
    pub broker: BrokerId,
    /// Epoch from the broker's registration.
    pub broker_epoch: BrokerEpoch,
    /// New states of the broker's replicas, at most one for each partition. Other replicas keep
    /// their state.
    pub replicas: Vec<(TopicPartition, ReplicaHealth)>,
}

/// Marks replicas as offline or online, and moves leaders accordingly.
///
/// # Errors
/// [`Error::UnknownBroker`] or [`Error::StaleBrokerEpoch`].
pub fn report_offline(image: &Image, request: &ReportOffline) -> Result<Decision<()>, Error> {
    let broker = brokers::check_epoch(image, request.broker, request.broker_epoch)?.id;
    let mut records = Vec::new();
    for (id, health) in &request.replicas {
        let Some((topic, current)) = image.topic(id.topic).zip(image.partition(*id)) else {
            continue;
        };
        if current.replicas.contains(&broker) && health.changes(current, broker) {
            records.extend(changes(
                topic,
                id.partition,
                current,
                next(image, topic, current, (broker, *health)),
            ));
        }
    }
    Ok(Decision::new(
        leaders::with_partition_changes(image, records, |_| RecordLoss::None)?,
        (),
    ))
}

fn next(
    image: &Image,
    topic: &Topic,
    current: &Partition,
    (broker, health): (BrokerId, ReplicaHealth),
) -> Partition {
    let without = |list: &[BrokerId]| {
        list.iter()
            .copied()
            .filter(|one| *one != broker)
            .collect::<Vec<_>>()
    };
    let mut next = Partition {
        offline: without(&current.offline),
        ..current.clone()
    };
    next.offline
        .extend((health != ReplicaHealth::Online).then_some(broker));
    if health.ends_eligibility(current, broker) {
        let election = Election {
            lost: RecordLoss::Newest(broker),
            ..Election::new(image)
        };
        next = election.next(
            topic,
            &next,
            current.replicas.clone(),
            without(&current.isr),
        );
    }
    // A leader forgets its requested in-sync replicas at every new state, so the epoch must outdate
    // that request.
    Partition {
        partition_epoch: current.partition_epoch + 1,
        ..next
    }
}

/// Records that restore the offline replicas of a topic from a snapshot.
pub(crate) fn records(topic: &Topic) -> impl Iterator<Item = Record> {
    topic
        .partitions()
        .filter(|(_, state)| !state.offline.is_empty())
        .map(|(partition, state)| Record::OfflineReplicas {
            topic: topic.id,
            partition,
            replicas: state.offline.clone(),
        })
}
