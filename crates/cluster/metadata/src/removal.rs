//! Nodes that leave for good: one by `cluster remove`, or all but one by `cluster recover-quorum`.

use crate::election::changes;
use crate::{Broker, BrokerRecord, Decision, Error, Image, Partition, Record, brokers, owners};
use millstream_types::BrokerId;
use serde::{Deserialize, Serialize};

/// Request to remove a node. A stopped one is unregistered at once. The balancer first empties a
/// running one, and then calls [`finish`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveNode(pub BrokerId);

/// Effects of [`keep_only`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Recovery {
    pub removed_nodes: Vec<BrokerId>,
    /// Partitions whose surviving replica was not in sync, as `TOPIC-INDEX`.
    pub incomplete_partitions: Vec<String>,
    /// Partitions without a surviving replica, which start empty.
    pub lost_partitions: Vec<String>,
}

pub(crate) fn remove(image: &Image, &RemoveNode(node): &RemoveNode) -> Result<Decision<()>, Error> {
    let broker = image
        .broker(node)
        .ok_or(Error::UnknownBroker { broker: node })?;
    if !image
        .brokers()
        .any(|other| other.id != node && image.takes_work(other.id))
    {
        return Err(Error::InvalidRequest {
            reason: format!(
                "no running node could take over from node {node}; start or add one first"
            ),
        });
    }
    let mut records = mark(broker);
    if broker.fenced {
        records.extend(brokers::unregister(image, node)?.records);
    }
    Ok(Decision::new(records, ()))
}

/// Unregisters the leaving nodes that have no replica, no deployment and no vote any more.
#[must_use]
pub fn finish(image: &Image, voters: &[BrokerId]) -> Decision<()> {
    let has_replica = |node| {
        let mut partitions = image.topics().flat_map(|topic| &topic.partitions);
        partitions.any(|one| one.replicas.contains(&node))
    };
    let is_needed = |node| voters.contains(&node) || has_replica(node) || image.is_owner(node);
    let empty = image
        .brokers()
        .filter(|broker| image.is_removed(broker.id) && !is_needed(broker.id));
    Decision::new(empty.map(|broker| unregistration(broker)).collect(), ())
}

/// Makes the stopped node `survivor` the only node, the only replica of every partition and the
/// owner of every deployment.
///
/// # Errors
/// [`Error::UnknownBroker`] if the survivor is not registered.
pub fn keep_only(image: &Image, survivor: BrokerId) -> Result<Decision<Recovery>, Error> {
    let own = image
        .broker(survivor)
        .ok_or(Error::UnknownBroker { broker: survivor })?;
    let mut recovery = Recovery::default();
    // These two records end a removal and a drain of the survivor.
    let mut records = vec![
        Record::Node {
            node: survivor,
            directory: own.directory,
        },
        Record::RegisterBroker(BrokerRecord {
            fenced: false,
            ..crate::image::broker_record(own)
        }),
    ];
    for topic in image.topics() {
        for (index, current) in topic.partitions() {
            let name = format!("{}-{index}", topic.name);
            if !current.replicas.contains(&survivor) {
                recovery.lost_partitions.push(name);
            } else if !current.is_eligible(survivor) {
                recovery.incomplete_partitions.push(name);
            }
            records.extend(changes(topic, index, current, led_alone(current, survivor)));
        }
    }
    for other in image.brokers().filter(|other| other.id != survivor) {
        recovery.removed_nodes.push(other.id);
        records.extend(mark(other));
        records.push(unregistration(other));
    }
    let mut next = image.clone();
    next.replay_all(&records)?;
    records.extend(owners::replace_fenced(&next));
    Ok(Decision::new(records, recovery))
}

fn led_alone(current: &Partition, leader: BrokerId) -> Partition {
    Partition {
        leader,
        leader_epoch: current.leader_epoch.next(),
        partition_epoch: current.partition_epoch + 1,
        replicas: vec![leader],
        isr: vec![leader],
        elr: Vec::new(),
        log_reports: Vec::new(),
        offline: Vec::new(),
        adding: Vec::new(),
        reassignment: None,
    }
}

/// Returns the records that remember a removed node. The first node has no [`Record::Node`] yet,
/// and a call from an unknown node would make a single node take its own folder for an old copy.
fn mark(broker: &Broker) -> Vec<Record> {
    let node = broker.id;
    let directory = broker.directory;
    vec![
        Record::Node { node, directory },
        Record::RemoveNode { node },
    ]
}

fn unregistration(broker: &Broker) -> Record {
    Record::UnregisterBroker {
        broker: broker.id,
        epoch: broker.epoch,
    }
}
