//! Replicas that take no writes because their disk is full or has failed, as their brokers report them (compare KIP-858).
//!
//! An offline replica leads only if no other in-sync replica can. It leaves the in-sync replicas if enough others work, and can't
//! join them. Its broker stays unfenced, and keeps serving its other partitions.

use crate::election::{Lost, changes};
use crate::{Decision, Error, Image, Partition, Record, Topic, brokers, leaders};
use millstream_types::{BrokerEpoch, BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};

/// Request of a broker whose replicas have gone offline or work again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportOffline {
    pub broker: BrokerId,
    /// Epoch from the broker's registration.
    pub broker_epoch: BrokerEpoch,
    /// Partitions, each with whether the broker's replica is offline now. Other replicas keep their state.
    pub replicas: Vec<(TopicPartition, bool)>,
}

/// Marks replicas as offline or online, and moves leaders and the home broker accordingly.
///
/// # Errors
/// [`Error::UnknownBroker`] or [`Error::StaleBrokerEpoch`].
pub fn report_offline(image: &Image, request: &ReportOffline) -> Result<Decision<()>, Error> {
    let broker = brokers::check_epoch(image, request.broker, request.broker_epoch)?.id;
    let change = |(id, is_offline): &(TopicPartition, bool)| {
        let now = image.partition(*id).filter(|now| now.replicas.contains(&broker))?;
        let others = now.offline.iter().copied().filter(|one| *one != broker);
        let offline = others.chain(is_offline.then_some(broker)).collect();
        // A leader forgets its requested in-sync replicas at every new state, so the epoch must outdate that request.
        let next = Partition { offline, partition_epoch: now.partition_epoch + 1, ..now.clone() };
        let topic = image.topic(id.topic).filter(|_| now.offline.contains(&broker) != *is_offline)?;
        Some(changes(topic, id.partition, now, next))
    };
    let records = request.replicas.iter().filter_map(change).flatten().collect();
    Ok(Decision::new(leaders::settled(image, records, Lost::None)?, ()))
}

/// Records that restore the offline replicas of a topic from a snapshot.
pub(crate) fn records(topic: &Topic) -> impl Iterator<Item = Record> {
    topic.partitions().filter(|(_, state)| !state.offline.is_empty()).map(|(partition, state)| {
        Record::OfflineReplicas { topic: topic.id, partition, replicas: state.offline.clone() }
    })
}
