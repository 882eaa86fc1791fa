//! Registration, heartbeats and fencing of brokers.

use crate::admission::Capacity;
use crate::election::RecordLoss;
use crate::leaders::with_partition_changes;
use crate::record::{BrokerRecord, Listener};
use crate::{Broker, Decision, Error, Image, Record, Topic, features, log_reports, replication};
use millstream_types::{BrokerEpoch, BrokerId, ClusterId, DirectoryId, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// Registration request of a starting broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    pub broker: BrokerId,
    /// Random id of the broker's process, new at every start.
    pub incarnation: Uuid,
    /// Directory id of its data folder.
    pub directory: DirectoryId,
    /// Advertised listeners.
    pub listeners: Vec<Listener>,
    /// `broker.rack`.
    pub rack: Option<String>,
    #[serde(default)]
    pub capacity: Capacity,
    /// Set if the controller has recently received a heartbeat from the process that is registered
    /// under this id.
    pub predecessor_alive: bool,
    /// Set if the broker's machine failed, so that the newest records of its logs may be missing
    /// (KIP-966).
    pub lost_writes: bool,
    /// Topics that `lost_writes` does not apply to, because the broker has synced their records
    /// before they counted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub synced_topics: BTreeSet<TopicId>,
    /// Highest feature level that the broker supports.
    pub feature_level: i16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    pub broker: BrokerId,
    /// Epoch from the registration.
    pub epoch: BrokerEpoch,
    /// Requests that the broker leads no partitions, because it is starting or about to stop.
    pub want_fence: bool,
}

/// Request to form the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormCluster {
    pub cluster_id: ClusterId,
}

/// Request to fence a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    pub broker: BrokerId,
    /// Epoch from the registration.
    pub epoch: BrokerEpoch,
}

/// Request of a stopping broker to get no more leaders and deployments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    pub broker: BrokerId,
    /// Epoch from the registration.
    pub epoch: BrokerEpoch,
}

/// Request to remove the registration of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unregister {
    pub broker: BrokerId,
}

/// Forms the cluster. If it exists already, nothing changes. Returns the cluster id.
///
/// # Errors
/// None. The function returns a `Result` for consistency with the other decisions.
pub fn form_cluster(image: &Image, cluster_id: ClusterId) -> Result<Decision<ClusterId>, Error> {
    match image.cluster_id() {
        Some(formed) => Ok(Decision::unchanged(formed)),
        None => Ok(Decision::new(
            vec![Record::Cluster {
                cluster_id,
                feature_level: features::LEVEL_SUPPORTED,
            }],
            cluster_id,
        )),
    }
}

/// Registers a broker in the fenced state. Returns its epoch. The same incarnation gets the same
/// epoch again. A new incarnation replaces the previous one, and the previous one's partitions get
/// another leader or none. A fenced broker may return with a new data folder: its replicas are then
/// neither in sync nor eligible as leaders.
///
/// # Errors
/// [`Error::DuplicateBroker`], [`Error::DirectoryChanged`], [`Error::InvalidRequest`].
pub fn register(image: &Image, request: &Register) -> Result<Decision<BrokerEpoch>, Error> {
    check_listeners(request)?;
    features::check_supported(image, request.broker, request.feature_level)?;
    let previous = image.broker(request.broker);
    if previous.is_none() && image.is_removed(request.broker) {
        let node = request.broker;
        return Err(Error::InvalidRequest {
            reason: format!(
                "node {node} was removed from its cluster; to add it again, start it with an empty data folder and --join"
            ),
        });
    }
    if let Some(previous) = previous {
        if previous.directory != request.directory && !previous.fenced {
            return Err(Error::DirectoryChanged {
                broker: request.broker,
                stored: previous.directory,
                given: request.directory,
            });
        }
        if previous.incarnation == request.incarnation && has_same_endpoints(previous, request) {
            return Ok(Decision::unchanged(previous.epoch));
        }
        if previous.incarnation != request.incarnation && request.predecessor_alive {
            return Err(Error::DuplicateBroker {
                broker: request.broker,
            });
        }
    }
    let epoch = BrokerEpoch(image.last_broker_epoch().0.max(0)).next();
    let is_second = previous.is_none() && image.brokers().next().is_some();
    let mut records = if is_second {
        crate::join::begin_several_nodes(image)
    } else {
        Vec::new()
    };
    records.push(Record::RegisterBroker(BrokerRecord {
        broker: request.broker,
        incarnation: request.incarnation,
        directory: request.directory,
        epoch,
        listeners: request.listeners.clone(),
        rack: request.rack.clone(),
        capacity: request.capacity,
        fenced: true,
    }));
    records.extend(log_reports::forget(image, request.broker));
    let lost = |topic: &Topic| match previous {
        Some(previous) if previous.directory != request.directory => {
            RecordLoss::All(request.broker)
        }
        _ if request.lost_writes && !request.synced_topics.contains(&topic.id) => {
            RecordLoss::Newest(request.broker)
        }
        _ => RecordLoss::None,
    };
    Ok(Decision::new(
        with_partition_changes(image, records, lost)?,
        epoch,
    ))
}

/// Handles a heartbeat: unfences the broker, or fences it if the request says so. Returns whether
/// the broker is fenced.
///
/// # Errors
/// [`Error::UnknownBroker`] or [`Error::StaleBrokerEpoch`].
pub fn heartbeat(image: &Image, request: Heartbeat) -> Result<Decision<bool>, Error> {
    let broker = check_epoch(image, request.broker, request.epoch)?;
    match (broker.fenced, request.want_fence) {
        (true, false) => {
            let unfence = Record::UnfenceBroker {
                broker: request.broker,
                epoch: request.epoch,
            };
            Ok(Decision::new(
                with_partition_changes(image, vec![unfence], |_| RecordLoss::None)?,
                false,
            ))
        }
        (false, true) => Ok(fence(image, request.broker, request.epoch)?.map(|()| true)),
        (fenced, _) => Ok(Decision::unchanged(fenced)),
    }
}

/// Fences a broker. Its partitions get other leaders.
///
/// # Errors
/// [`Error::UnknownBroker`] or [`Error::StaleBrokerEpoch`].
pub fn fence(image: &Image, broker: BrokerId, epoch: BrokerEpoch) -> Result<Decision<()>, Error> {
    if check_epoch(image, broker, epoch)?.fenced {
        return Ok(Decision::unchanged(()));
    }
    let records = std::iter::once(Record::FenceBroker { broker, epoch })
        .chain(log_reports::forget(image, broker));
    Ok(Decision::new(
        with_partition_changes(image, records.collect(), |_| RecordLoss::None)?,
        (),
    ))
}

/// Marks a broker as draining until its next registration.
///
/// # Errors
/// [`Error::UnknownBroker`] or [`Error::StaleBrokerEpoch`].
pub fn drain(image: &Image, request: &Drain) -> Result<Decision<()>, Error> {
    let Drain { broker, epoch } = *request;
    if check_epoch(image, broker, epoch)?.draining || !image.is_spread() {
        return Ok(Decision::unchanged(()));
    }
    Ok(Decision::new(
        vec![Record::DrainBroker { broker, epoch }],
        (),
    ))
}

/// Removes the registration and all replicas of a broker. The broker must be fenced, so that it
/// does not lead a partition.
///
/// # Errors
/// [`Error::UnknownBroker`], or [`Error::InvalidRequest`] if the broker is not fenced or has the
/// only complete copy of a partition.
pub fn unregister(image: &Image, broker: BrokerId) -> Result<Decision<()>, Error> {
    let registered = image
        .broker(broker)
        .ok_or(Error::UnknownBroker { broker })?;
    if !registered.fenced {
        return Err(Error::InvalidRequest {
            reason: format!("node {broker} is running; stop it before you remove it"),
        });
    }
    let mut records = replication::remove_replicas(image, broker)?;
    records.push(Record::UnregisterBroker {
        broker,
        epoch: registered.epoch,
    });
    Ok(Decision::new(records, ()))
}

/// Returns the broker if `epoch` is its current epoch.
///
/// # Errors
/// [`Error::UnknownBroker`] or [`Error::StaleBrokerEpoch`].
pub fn check_epoch(
    image: &Image,
    broker: BrokerId,
    epoch: BrokerEpoch,
) -> Result<&Arc<Broker>, Error> {
    let registered = image
        .broker(broker)
        .ok_or(Error::UnknownBroker { broker })?;
    if registered.epoch != epoch {
        return Err(Error::StaleBrokerEpoch {
            broker,
            given: epoch,
            current: registered.epoch,
        });
    }
    Ok(registered)
}

fn has_same_endpoints(previous: &Broker, request: &Register) -> bool {
    previous.listeners == request.listeners && previous.rack == request.rack
}

fn check_listeners(request: &Register) -> Result<(), Error> {
    let broker = request.broker;
    let refuse = |reason: String| Err(Error::InvalidRequest { reason });
    if broker.0 < 0 {
        return refuse(format!("the node id is {broker}; expected 0 or more"));
    }
    if request.listeners.is_empty() {
        return refuse(format!(
            "broker {broker} has no listener; clients could not reach it"
        ));
    }
    for (place, listener) in request.listeners.iter().enumerate() {
        if request.listeners[..place]
            .iter()
            .any(|other| other.name == listener.name)
        {
            return refuse(format!(
                "broker {broker} has the listener {:?} twice",
                listener.name
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Creates an image with these registered brokers: id, rack, fenced.
    pub(crate) fn cluster(brokers: &[(i32, Option<&str>, bool)]) -> Image {
        let mut image = Image::default();
        for (id, rack, fenced) in brokers {
            let request = registration(*id, 1, rack.map(str::to_owned));
            let decision = register(&image, &request).unwrap();
            image.replay_all(&decision.records).unwrap();
            if !fenced {
                unfence(&mut image, *id);
            }
        }
        image
    }

    pub(crate) fn registration(id: i32, incarnation: u128, rack: Option<String>) -> Register {
        Register {
            broker: BrokerId(id),
            incarnation: Uuid::from_u128(incarnation),
            directory: DirectoryId(Uuid::from_u128(u128::try_from(id).unwrap() + 1000)),
            listeners: vec![Listener {
                name: "PLAINTEXT".into(),
                host: "127.0.0.1".into(),
                port: 9092,
            }],
            rack,
            capacity: Capacity::default(),
            predecessor_alive: false,
            feature_level: features::LEVEL_SUPPORTED,
            lost_writes: false,
            synced_topics: BTreeSet::new(),
        }
    }

    pub(crate) fn unfence(image: &mut Image, id: i32) {
        let epoch = image.broker(BrokerId(id)).unwrap().epoch;
        let beat = Heartbeat {
            broker: BrokerId(id),
            epoch,
            want_fence: false,
        };
        let decision = heartbeat(image, beat).unwrap();
        assert!(!decision.answer);
        image.replay_all(&decision.records).unwrap();
    }
}
