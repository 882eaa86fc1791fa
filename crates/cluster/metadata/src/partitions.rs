//! Adds partitions to a topic.

use crate::placement::Placer;
use crate::topics::{PARTITIONS_MAX, TopicRef, check_replicas, find, partition_records};
use crate::{Decision, Error, Image, Record, admission};
use millstream_types::BrokerId;
use serde::{Deserialize, Serialize};

/// Request to add partitions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grow {
    pub topic: TopicRef,
    /// New total number of partitions.
    pub count: i32,
    /// Replicas of each new partition, if the caller assigns them.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
    /// Random number that selects the broker at which the placement starts.
    pub draw: u64,
    /// Checks the request without adding partitions.
    pub validate_only: bool,
}

/// Number of partitions that the request adds.
///
/// # Errors
/// The topic is unknown, the count is invalid, or the count does not match the assignment.
pub fn added(image: &Image, request: &Grow) -> Result<i32, Error> {
    let topic = find(image, &request.topic)?;
    let refuse = |reason: String| {
        Err(Error::InvalidPartitions {
            topic: topic.name.to_string(),
            reason,
        })
    };
    let current = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    let added = request.count.saturating_sub(current);
    if request.count == current {
        return refuse(format!("topic already has {current} partition(s)"));
    }
    if added < 0 {
        return refuse(format!(
            "the topic {} currently has {current} partition(s); {} would not be an increase",
            topic.name, request.count
        ));
    }
    if added > PARTITIONS_MAX {
        return refuse(format!(
            "{added} partitions at once are too many; add at most {PARTITIONS_MAX}"
        ));
    }
    match &request.assignments {
        Some(assignments) if i32::try_from(assignments.len()) != Ok(added) => {
            let reason = format!(
                "{added} partitions are added to {:?}, but {} are assigned",
                topic.name,
                assignments.len()
            );
            Err(Error::InvalidReplicaAssignment { reason })
        }
        _ => Ok(added),
    }
}

/// Adds partitions. Returns the new total.
///
/// # Errors
/// As [`added`], the assignment is invalid, or a node has no room.
pub fn create_partitions(image: &Image, request: &Grow) -> Result<Decision<i32>, Error> {
    let added = added(image, request)?;
    let topic = find(image, &request.topic)?;
    let current = request.count - added;
    let factor = topic
        .partitions
        .first()
        .map_or(1, |partition| partition.target().len());
    let placements: Vec<_> = match &request.assignments {
        None => Placer::new(image, i16::try_from(factor).unwrap_or(i16::MAX))?.place(
            current,
            added,
            request.draw,
        )?,
        Some(assignments) => assignments
            .iter()
            .map(|replicas| check_replicas(image, &topic.name, replicas, factor))
            .collect::<Result<_, _>>()?,
    };
    admission::check_placements(image, &topic.name, &placements)?;
    if request.validate_only {
        return Ok(Decision::unchanged(request.count));
    }
    let is_manual = image.is_spread() && request.assignments.is_some();
    let manual = is_manual.then_some(Record::ManualAssignment { topic: topic.id });
    Ok(Decision::new(
        partition_records(topic.id, current, placements)
            .chain(manual)
            .chain([Record::Grown { topic: topic.id }])
            .collect(),
        request.count,
    ))
}
