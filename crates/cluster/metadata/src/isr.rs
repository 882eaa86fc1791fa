//! Changes of in-sync replicas that a leader asks for (Kafka's AlterPartition with KIP-841 and
//! KIP-903).

use crate::election::{Election, changes};
use crate::{Decision, Error, Image, Partition, PartitionChange, Record, brokers};
use millstream_types::{BrokerEpoch, BrokerId, LeaderEpoch, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Request of a leader to change the in-sync replicas of its partitions.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AlterIsr {
    /// Leader of the partitions.
    pub broker: BrokerId,
    /// Epoch from the leader's registration.
    pub broker_epoch: BrokerEpoch,
    pub changes: Vec<IsrChange>,
}

/// New in-sync replicas of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct IsrChange {
    pub partition: TopicPartition,
    /// Epoch in which the sender leads the partition.
    pub leader_epoch: LeaderEpoch,
    /// Partition epoch of the state that this change replaces.
    pub partition_epoch: i32,
    /// New in-sync replicas with the broker epochs that their fetches had. A replica that restarted
    /// since may have lost records (KIP-903). [`BrokerEpoch::NONE`] skips the check.
    pub isr: Vec<(BrokerId, BrokerEpoch)>,
}

/// Reason for refusing the change of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum IsrRefused {
    /// Kafka's UNKNOWN_TOPIC_ID or UNKNOWN_TOPIC_OR_PARTITION.
    #[error("the partition does not exist")]
    UnknownPartition,
    /// Kafka's FENCED_LEADER_EPOCH.
    #[error("broker {leader} leads the partition in epoch {leader_epoch}")]
    NotLeader {
        leader: BrokerId,
        leader_epoch: LeaderEpoch,
    },
    /// Kafka's INVALID_UPDATE_VERSION.
    #[error("the partition has epoch {current}")]
    StalePartitionEpoch { current: i32 },
    /// Kafka's INELIGIBLE_REPLICA: the broker is fenced, has registered again since its last fetch,
    /// or its replica is offline.
    #[error(
        "broker {broker} can't be in sync now, because it is fenced, has restarted or has a disk fault"
    )]
    Ineligible { broker: BrokerId },
    /// Kafka's INVALID_REQUEST.
    #[error("{reason}")]
    Invalid { reason: String },
}

/// Result for one partition.
pub type Outcome = (TopicPartition, Result<(), IsrRefused>);

/// Changes the in-sync replicas of several partitions. Returns one result per partition, in the
/// order of the request.
///
/// # Errors
/// [`Error::UnknownBroker`] or [`Error::StaleBrokerEpoch`] for the sender. Other errors are part of
/// the results.
pub fn alter_isr(image: &Image, request: &AlterIsr) -> Result<Decision<Vec<Outcome>>, Error> {
    brokers::check_epoch(image, request.broker, request.broker_epoch)?;
    let mut records = Vec::new();
    let mut seen = BTreeSet::new();
    let mut outcomes = Vec::with_capacity(request.changes.len());
    for change in &request.changes {
        let outcome = if seen.insert(change.partition) {
            next(image, request.broker, change)
        } else {
            Err(IsrRefused::Invalid {
                reason: format!("{} is named twice", change.partition),
            })
        };
        if matches!(outcome, Err(IsrRefused::Ineligible { .. })) {
            records.push(bump_partition_epoch(change));
        }
        outcomes.push((
            change.partition,
            outcome.map(|change| records.extend(change)),
        ));
    }
    Ok(Decision::new(records, outcomes))
}

/// Raises the partition epoch, so that a refusal is final. The leader stops waiting for a refused
/// replica, but an earlier attempt of the same request can still arrive after its time limit, when
/// the broker is not fenced any more.
fn bump_partition_epoch(change: &IsrChange) -> Record {
    Record::PartitionChange(PartitionChange {
        topic: change.partition.topic,
        partition: change.partition.partition,
        partition_epoch: change.partition_epoch + 1,
        leader: None,
        isr: None,
        replicas: None,
    })
}

fn next(image: &Image, sender: BrokerId, change: &IsrChange) -> Result<Vec<Record>, IsrRefused> {
    let topic = image
        .topic(change.partition.topic)
        .ok_or(IsrRefused::UnknownPartition)?;
    let current = topic
        .partition(change.partition.partition)
        .ok_or(IsrRefused::UnknownPartition)?;
    check(image, current, sender, change)?;
    let isr: Vec<BrokerId> = change.isr.iter().map(|(broker, _)| *broker).collect();
    let next = Election::new(image).next(topic, current, current.replicas.clone(), isr);
    Ok(changes(topic, change.partition.partition, current, next))
}

/// Checks a change in the order of Kafka's `ReplicationControlManager.validateAlterPartitionData`.
fn check(
    image: &Image,
    partition: &Partition,
    sender: BrokerId,
    change: &IsrChange,
) -> Result<(), IsrRefused> {
    if partition.leader != sender || partition.leader_epoch != change.leader_epoch {
        return Err(IsrRefused::NotLeader {
            leader: partition.leader,
            leader_epoch: partition.leader_epoch,
        });
    }
    if partition.partition_epoch != change.partition_epoch {
        return Err(IsrRefused::StalePartitionEpoch {
            current: partition.partition_epoch,
        });
    }
    let refuse = |reason: String| Err(IsrRefused::Invalid { reason });
    for (place, (broker, epoch)) in change.isr.iter().enumerate() {
        if !partition.replicas.contains(broker) {
            return refuse(format!(
                "broker {broker} has no replica of {}",
                change.partition
            ));
        }
        if change.isr[..place].iter().any(|(other, _)| other == broker) {
            return refuse(format!(
                "broker {broker} occurs twice in the in-sync replicas of {}",
                change.partition
            ));
        }
        let registered = image
            .broker(*broker)
            .filter(|registered| !registered.fenced);
        let is_current = |current: BrokerEpoch| *epoch == BrokerEpoch::NONE || *epoch == current;
        let joins_offline = partition.offline.contains(broker) && !partition.isr.contains(broker);
        if joins_offline || !registered.is_some_and(|registered| is_current(registered.epoch)) {
            return Err(IsrRefused::Ineligible { broker: *broker });
        }
    }
    if !change.isr.iter().any(|(broker, _)| *broker == sender) {
        return refuse(format!(
            "the leader {sender} of {} must be in sync",
            change.partition
        ));
    }
    Ok(())
}
