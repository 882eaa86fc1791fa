//! Moves of replicas between brokers (KIP-455).
//!
//! ```text
//!   start --> new replicas copy the log --> they are in sync --> the leader hands over --> removal
//! ```
//!
//! A move is part of its partition's state, and every change of that state advances it. So no task
//! drives it, and a new controller has nothing to resume. A cancelled move is a move back to the
//! original replicas, with the same rule for removals.

use crate::election::{Election, changes};
use crate::placement::Placer;
use crate::topics::{self, TopicRef};
use crate::{AUTOMATIC, Decision, Error, Image, Partition, Record, Topic, automatic_factor};
use millstream_types::{BrokerId, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};

/// A move in progress. Meanwhile [`Partition::replicas`] has the old and the new replicas.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reassignment {
    /// Replicas before the move.
    pub original: Vec<BrokerId>,
    /// Replicas after the move, the preferred leader first.
    pub target: Vec<BrokerId>,
    pub origin: Origin,
}

/// Author of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// A client. As in Kafka, the move waits for a new replica that is down or has a disk fault.
    Manual,
    /// The balancer. Such a replica cancels the move.
    Balancer,
}

/// Request of a client to move partitions, or to cancel their moves. A move pins its topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassign {
    /// New replicas of each partition, or `None` to cancel.
    pub targets: Vec<(TopicPartition, Option<Vec<BrokerId>>)>,
    /// Allows a target with another number of replicas (KIP-860).
    pub may_change_factor: bool,
}

/// Request to set the replication factor of a topic, and to leave its placement to the balancer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetReplicas {
    pub topic: TopicRef,
    /// Number of replicas, or [`AUTOMATIC`].
    pub replicas: i16,
}

impl Reassignment {
    /// Replicas that the move adds, in sync or not.
    pub fn adding(&self) -> impl Iterator<Item = BrokerId> {
        let target = self.target.iter().copied();
        target.filter(|one| !self.original.contains(one))
    }
}

impl Partition {
    /// Replicas after the move in progress, or the current ones.
    #[must_use]
    pub fn target(&self) -> &[BrokerId] {
        self.reassignment
            .as_ref()
            .map_or(&self.replicas, |moving| &moving.target)
    }

    /// Replicas that the move in progress removes.
    pub fn removing(&self) -> impl Iterator<Item = BrokerId> {
        let replicas = self.replicas.iter().copied();
        replicas.filter(|one| !self.target().contains(one))
    }

    /// Replicas that have to be in sync before the move in progress can end: the new ones, and all
    /// that remain if a removed one has all committed records.
    pub fn awaited(&self) -> impl Iterator<Item = BrokerId> {
        let removes_eligible = self.removing().any(|one| self.is_eligible(one));
        let needed = self.reassignment.iter().flat_map(move |moving| {
            let target = moving.target.iter().copied();
            target.filter(move |one| removes_eligible || !moving.original.contains(one))
        });
        needed.filter(|one| !self.isr.contains(one) || self.offline.contains(one))
    }

    /// Returns whether a manual move waits for a replica that is down or has a disk fault, which
    /// can last until an operator cancels it.
    pub(crate) fn is_stalled(&self, image: &Image) -> bool {
        let is_faulty = |one| !image.is_alive(one) || self.offline.contains(&one);
        let moving = self.reassignment.as_ref();
        moving.is_some_and(|one| one.origin == Origin::Manual) && self.awaited().any(is_faulty)
    }

    /// Returns whether a move only waits for its leader to hand over.
    #[must_use]
    pub fn awaits_handover(&self) -> bool {
        self.removing().any(|one| one == self.leader) && self.awaited().next().is_none()
    }
}

/// Number of replicas that a partition should have. It can exceed the number of brokers.
#[must_use]
pub fn wanted_factor(image: &Image, topic: &Topic, partition: &Partition) -> usize {
    match topic.wanted_replicas {
        _ if topic.manual_assignment => partition.target().len(),
        Some(wanted) => wanted,
        None if topic.fixed_replication => partition.target().len(),
        None => automatic_factor(image),
    }
}

/// Returns the records that start a move, or give the move in progress another target. A move that
/// has nothing to wait for ends in the same records.
///
/// # Errors
/// The partition is unknown or being restored, or the target is invalid.
pub fn start(
    image: &Image,
    id: TopicPartition,
    target: Vec<BrokerId>,
    origin: Origin,
) -> Result<Vec<Record>, Error> {
    let (topic, current) = find(image, id)?;
    check_target(image, &target)?;
    if target == current.target() {
        return Ok(Vec::new());
    }
    if topic.is_restoring {
        let name = &topic.name;
        return Err(Error::InvalidRequest {
            reason: format!("topic {name:?} is being restored; move its replicas afterwards"),
        });
    }
    let earlier = current.reassignment.as_ref();
    let original = earlier.map_or(&current.replicas, |moving| &moving.original);
    let moving = Reassignment {
        original: original.clone(),
        target,
        origin,
    };
    Ok(redirect(image, topic, (id.partition, current), moving))
}

/// Returns the records that cancel the partition's move, if it has one.
#[must_use]
pub fn cancel(image: &Image, id: TopicPartition) -> Vec<Record> {
    let Ok((topic, current)) = find(image, id) else {
        return Vec::new();
    };
    let Some(moving) = current.reassignment.as_deref() else {
        return Vec::new();
    };
    let back = Reassignment {
        target: moving.original.clone(),
        ..moving.clone()
    };
    redirect(image, topic, (id.partition, current), back)
}

/// Returns one result for each target of the request.
pub(crate) fn reassign(image: &Image, request: &Reassign) -> Decision<Vec<Result<(), Error>>> {
    let mut image = image.clone();
    let mut records = Vec::new();
    let results = request.targets.iter().map(|(id, target)| {
        let own = match target {
            Some(target) => start_manual(&image, *id, target, request.may_change_factor)?,
            None => cancel(&image, *id),
        };
        image.replay_all(&own)?;
        records.extend(own);
        Ok(())
    });
    let results = results.collect();
    Decision::new(records, results)
}

pub(crate) fn set_replicas(image: &Image, request: &SetReplicas) -> Result<Decision<()>, Error> {
    let topic = topics::find(image, &request.topic)?;
    if request.replicas != AUTOMATIC {
        Placer::new(image, request.replicas)?;
    }
    // The topics of a single node grow with the cluster.
    if !image.is_spread() {
        return Ok(Decision::unchanged(()));
    }
    crate::admission::check_factor(image, topic, request.replicas)?;
    let record = Record::WantedReplicas {
        topic: topic.id,
        replicas: usize::try_from(request.replicas).ok(),
    };
    Ok(Decision::new(vec![record], ()))
}

/// Cancels or ends the move of a partition if its new state calls for that. Returns whether
/// replicas were removed.
pub(crate) fn advance(image: &Image, next: &mut Partition) -> bool {
    let Some(mut moving) = next.reassignment.take() else {
        return false;
    };
    let has_failed = |one: BrokerId| {
        let is_faulty = !image.is_alive(one) || next.offline.contains(&one);
        !next.replicas.contains(&one) || is_faulty && moving.origin == Origin::Balancer
    };
    if moving.adding().any(has_failed) {
        moving.target = moving.original.clone();
    }
    // An unregistered broker has lost its replica.
    moving.original.retain(|one| next.replicas.contains(one));
    moving.target.retain(|one| next.replicas.contains(one));
    if moving.original.is_empty() || moving.target.is_empty() {
        return false;
    }
    let before = next.replicas.len();
    // A replica of an earlier target that was never in sync is of no use.
    next.replicas.retain(|one| {
        moving.target.contains(one) || moving.original.contains(one) || !next.adding.contains(one)
    });
    next.reassignment = Some(moving);
    let keeps_leader = next.target().contains(&next.leader) || next.removing().next().is_none();
    if keeps_leader && next.awaited().next().is_none() {
        next.replicas = next.target().to_vec();
        next.reassignment = None;
    }
    for list in [
        &mut next.isr,
        &mut next.elr,
        &mut next.offline,
        &mut next.adding,
    ] {
        list.retain(|one| next.replicas.contains(one));
    }
    next.replicas.len() < before
}

/// Records that restore the moves of a topic from a snapshot.
pub(crate) fn records(topic: &Topic) -> impl Iterator<Item = Record> {
    let moving = topic
        .partitions()
        .filter(|(_, state)| state.reassignment.is_some());
    moving.map(|(partition, state)| Record::Reassignment {
        topic: topic.id,
        partition,
        reassignment: state.reassignment.clone(),
    })
}

fn start_manual(
    image: &Image,
    id: TopicPartition,
    target: &[BrokerId],
    may_change_factor: bool,
) -> Result<Vec<Record>, Error> {
    let (topic, current) = find(image, id)?;
    let mut records = start(image, id, target.to_vec(), Origin::Manual)?;
    let factor = current.target().len();
    if !may_change_factor && target.len() != factor {
        return Err(Error::InvalidReplicationFactor {
            reason: format!(
                "the replication factor is changed from {factor} to {}, which the request does not allow",
                target.len()
            ),
        });
    }
    let added = target.iter().filter(|one| !current.replicas.contains(one));
    crate::admission::check_replicas(image, &topic.name, added.copied())?;
    if image.is_spread() && !topic.manual_assignment {
        records.push(Record::FixedReplication { topic: topic.id });
        records.push(Record::ManualAssignment { topic: topic.id });
    }
    Ok(records)
}

fn redirect(
    image: &Image,
    topic: &Topic,
    (index, current): (PartitionIndex, &Partition),
    moving: Reassignment,
) -> Vec<Record> {
    let mut replicas = moving.target.clone();
    let others = current.replicas.iter();
    replicas.extend(others.filter(|one| !moving.target.contains(one)));
    let redirected = Partition {
        reassignment: Some(Box::new(moving)),
        ..current.clone()
    };
    let mut next = Election::new(image).next(topic, &redirected, replicas, current.isr.clone());
    next.partition_epoch = current.partition_epoch;
    next.partition_epoch += i32::from(next != *current);
    changes(topic, index, current, next)
}

fn find(image: &Image, id: TopicPartition) -> Result<(&Topic, &Partition), Error> {
    let topic: &Topic = topics::find(image, &TopicRef::Id(id.topic))?;
    let missing = || Error::UnknownPartition {
        topic: topic.name.to_string(),
        partition: id.partition,
    };
    Ok((topic, topic.partition(id.partition).ok_or_else(missing)?))
}

/// Checks a target, with Kafka's messages.
fn check_target(image: &Image, target: &[BrokerId]) -> Result<(), Error> {
    let refuse = |found: String| {
        Err(Error::InvalidReplicaAssignment {
            reason: format!("the manual partition assignment includes {found}"),
        })
    };
    if target.is_empty() {
        return refuse("an empty replica list".to_owned());
    }
    for (place, broker) in target.iter().enumerate() {
        if image.broker(*broker).is_none() {
            return refuse(format!("broker {broker}, but no such broker is registered"));
        }
        if target[..place].contains(broker) {
            return refuse(format!("the broker {broker} more than once"));
        }
    }
    Ok(())
}
