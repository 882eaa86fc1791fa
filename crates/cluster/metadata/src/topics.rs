//! Creation and deletion of topics.

use crate::placement::{Placement, Placer};
use crate::record::{PartitionRecord, TopicConfigRecord, TopicRecord};
use crate::replication::{AUTOMATIC, automatic_factor};
use crate::{Decision, Error, Image, Record, Topic, admission, configs};
use millstream_types::internal_topics::METADATA_TOPIC;
use millstream_types::{BrokerId, LeaderEpoch, PartitionIndex, TopicConfig, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum length of a topic name. With the partition index added, it still fits into a folder
/// name.
pub const NAME_LEN_MAX: usize = 249;
/// Maximum number of partitions that one decision may create, because they form one entry of the
/// metadata log.
pub const PARTITIONS_MAX: i32 = 10_000;

/// Request to create a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Create {
    pub name: String,
    /// Random unique id.
    pub id: TopicId,
    pub layout: Layout,
    /// Options by Kafka's names. As in Kafka, an option without a value is an error.
    pub configs: BTreeMap<String, Option<String>>,
    /// Checks the request without creating the topic.
    pub validate_only: bool,
}

/// Partitions and replicas of a new topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Layout {
    /// Counts of partitions and replicas. The controller assigns the brokers.
    Counts {
        /// Number of partitions, at least 1.
        partitions: i32,
        /// Number of replicas per partition, at least 1, or [`AUTOMATIC`].
        replication_factor: i16,
        /// Random number that selects the broker at which the placement starts.
        draw: u64,
    },
    /// Replicas by partition index.
    Assigned(BTreeMap<i32, Vec<BrokerId>>),
}

/// Result of creating a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Created {
    /// Topic id. After a request that was only validated, this is the requested id, as in Kafka.
    pub id: TopicId,
    /// Number of partitions.
    pub partitions: i32,
    /// Number of replicas of the first partition.
    pub replication_factor: i16,
}

/// Reference to a topic in a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicRef {
    Name(String),
    Id(TopicId),
}

/// Request to create a topic unless it exists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ensure(pub Create);

/// Like [`Ensure`], in the place of a topic that was deleted for it. It is never refused for room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renew(pub Create);

/// Like [`Ensure`], unless `topics_max` topics already start with one of the `prefixes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnsureWithin {
    pub create: Create,
    pub prefixes: Vec<String>,
    pub topics_max: usize,
}

/// Request to create a topic from its copy in remote storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recover {
    pub create: Create,
    /// Newest leader epoch in the copy of each partition.
    pub leader_epochs: Vec<(PartitionIndex, LeaderEpoch)>,
}

/// Request to delete a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delete {
    pub topic: TopicRef,
}

/// Result of deleting a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deleted {
    pub id: TopicId,
    pub name: String,
}

/// Checks a topic name by Kafka's rules.
///
/// # Errors
/// [`Error::InvalidTopicName`] with the violated rule.
pub fn check_name(name: &str) -> Result<(), Error> {
    let refuse = |reason: String| {
        Err(Error::InvalidTopicName {
            name: name.to_owned(),
            reason,
        })
    };
    if name.is_empty() {
        return refuse("the empty string is not allowed".into());
    }
    if name == "." || name == ".." {
        return refuse(format!("'{name}' is not allowed"));
    }
    if name.len() > NAME_LEN_MAX {
        return refuse(format!(
            "the length of {name:?} is longer than the max allowed length {NAME_LEN_MAX}"
        ));
    }
    if !name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'))
    {
        return refuse(format!(
            "{name:?} contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
        ));
    }
    Ok(())
}

/// Checks the name and options of a new topic. Returns the options that are set.
///
/// # Errors
/// The name or an option is invalid, or the topic exists.
pub fn check_new(
    image: &Image,
    name: &str,
    options: &BTreeMap<String, Option<String>>,
) -> Result<BTreeMap<String, String>, Error> {
    check_name(name)?;
    if name == METADATA_TOPIC {
        let reason =
            format!("{METADATA_TOPIC} is the name of the quorum's log: choose another one");
        return Err(Error::InvalidRequest { reason });
    }
    if let Some(existing) = image.topic_colliding(name) {
        return Err(if *existing.name == *name {
            Error::TopicExists {
                name: name.to_owned(),
            }
        } else {
            Error::TopicNameCollision {
                name: name.to_owned(),
                existing: existing.name.to_string(),
            }
        });
    }
    if millstream_os::IS_PORTABLE {
        check_case(image, name)?;
    }
    let overrides = TopicConfig::normalize(&overrides(options)?)?;
    let config = configs::check_topic(image, &overrides)?;
    crate::functions::check_topic(image, name, &config)?;
    Ok(overrides)
}

/// Refuses a name that differs from that of a topic only in case. File names ignore case on macOS,
/// so the new topic would take the folders of the existing one.
pub(crate) fn check_case(image: &Image, name: &str) -> Result<(), Error> {
    let mut names = image.topics().map(|topic| &topic.name);
    match names.find(|existing| existing.eq_ignore_ascii_case(name)) {
        None => Ok(()),
        Some(existing) => Err(Error::InvalidTopicName {
            name: name.to_owned(),
            reason: format!(
                "{name:?} differs from the topic {existing:?} only in case, which file names on this system can ignore; choose another name"
            ),
        }),
    }
}

/// Creates a topic. If it exists already, returns its current state.
///
/// # Errors
/// Those of [`create`].
pub fn ensure(image: &Image, request: &Create) -> Result<Decision<Created>, Error> {
    let Some(topic) = image.topic_named(&request.name) else {
        return create(image, request);
    };
    let replication_factor = topic
        .partitions
        .first()
        .map_or(0, |partition| partition.target().len());
    Ok(Decision::unchanged(Created {
        id: topic.id,
        partitions: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(replication_factor).unwrap_or(i16::MAX),
    }))
}

/// Like [`ensure`], within a limit on the topics with some prefixes.
///
/// # Errors
/// The limit is reached, or those of [`create`].
pub fn ensure_within(image: &Image, request: &EnsureWithin) -> Result<Decision<Created>, Error> {
    let prefixes = &request.prefixes;
    let names = image.topics().map(|topic| &*topic.name);
    let count = names
        .filter(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
        .count();
    if count >= request.topics_max && image.topic_named(&request.create.name).is_none() {
        return Err(Error::InvalidRequest {
            reason: format!("{count} topics already start with one of {prefixes:?}"),
        });
    }
    ensure(image, &request.create)
}

/// Creates a topic.
///
/// # Errors
/// The name, the counts, the assignment or an option is invalid, the topic exists, or a node has
/// no room.
pub fn create(image: &Image, request: &Create) -> Result<Decision<Created>, Error> {
    let overrides = check_new(image, &request.name, &request.configs)?;
    if image.topic(request.id).is_some() || request.id == TopicId::ZERO {
        return Err(Error::InvalidRequest {
            reason: format!("the topic id {} is taken or reserved", request.id),
        });
    }
    let placements = place(image, request)?;
    admission::check_placements(image, &request.name, &placements)?;
    let replication_factor = placements
        .first()
        .map_or(0, |placement| placement.replicas.len());
    let created = Created {
        id: request.id,
        partitions: i32::try_from(placements.len()).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(replication_factor).unwrap_or(i16::MAX),
    };
    if request.validate_only {
        return Ok(Decision::unchanged(created));
    }
    let topic = Record::Topic(TopicRecord {
        id: request.id,
        name: request.name.clone(),
    });
    let is_automatic = matches!(
        request.layout,
        Layout::Counts {
            replication_factor: AUTOMATIC,
            ..
        }
    );
    // The topics of a single node grow with the cluster.
    let is_fixed = !is_automatic && image.is_spread();
    let is_manual = image.is_spread() && matches!(request.layout, Layout::Assigned(_));
    let manual = is_manual.then_some(Record::ManualAssignment { topic: request.id });
    let wanted = is_fixed.then_some(Record::WantedReplicas {
        topic: request.id,
        replicas: Some(replication_factor),
    });
    let configs = overrides.into_iter().map(|(name, value)| {
        Record::TopicConfig(TopicConfigRecord {
            topic: request.id,
            name,
            value: Some(value),
        })
    });
    let partitions = partition_records(request.id, 0, placements);
    Ok(Decision::new(
        std::iter::once(topic)
            .chain(wanted)
            .chain(manual)
            .chain(configs)
            .chain(partitions)
            .collect(),
        created,
    ))
}

/// Creates a topic from its copy in remote storage. Each partition starts with a leader epoch that
/// is at least the newest one in its copy, because remote storage refuses uploads with an older
/// epoch.
///
/// # Errors
/// Those of [`create`].
pub fn recover(image: &Image, request: &Recover) -> Result<Decision<Created>, Error> {
    let mut decision = create(&image.without_file_limits(), &request.create)?;
    for record in &mut decision.records {
        if let Record::Partition(partition) = record {
            let copied = request
                .leader_epochs
                .iter()
                .filter(|(index, _)| *index == partition.partition);
            let newest = copied.map(|(_, epoch)| *epoch).max();
            partition.leader_epoch = newest.map_or(partition.leader_epoch, |epoch| {
                epoch.max(partition.leader_epoch)
            });
        }
    }
    Ok(decision)
}

/// Deletes a topic and returns it.
///
/// # Errors
/// [`Error::UnknownTopic`] or [`Error::UnknownTopicId`].
pub fn delete(image: &Image, topic: &TopicRef) -> Result<Decision<Arc<Topic>>, Error> {
    let topic = find(image, topic)?;
    Ok(Decision::new(
        vec![Record::RemoveTopic { topic: topic.id }],
        topic.clone(),
    ))
}

/// Looks up the topic of a request.
///
/// # Errors
/// [`Error::UnknownTopic`] or [`Error::UnknownTopicId`].
pub fn find<'a>(image: &'a Image, topic: &TopicRef) -> Result<&'a Arc<Topic>, Error> {
    match topic {
        TopicRef::Name(name) => image
            .topic_named(name)
            .ok_or_else(|| Error::UnknownTopic { name: name.clone() }),
        TopicRef::Id(id) => image.topic(*id).ok_or(Error::UnknownTopicId { id: *id }),
    }
}

fn overrides(
    options: &BTreeMap<String, Option<String>>,
) -> Result<BTreeMap<String, String>, Error> {
    let present = |(name, value): (&String, &Option<String>)| match value {
        Some(value) => Ok((name.clone(), value.clone())),
        None => Err(Error::ConfigRefused {
            reason: format!("{name} has no value; set one or omit the option"),
        }),
    };
    options.iter().map(present).collect()
}

fn place(image: &Image, request: &Create) -> Result<Vec<Placement>, Error> {
    match &request.layout {
        Layout::Counts {
            partitions,
            replication_factor,
            draw,
        } => {
            let replication_factor = match *replication_factor {
                AUTOMATIC => i16::try_from(automatic_factor(image)).unwrap_or(i16::MAX),
                factor => factor,
            };
            // Like Kafka, report an invalid replication factor first, and one that needs more
            // brokers last.
            if replication_factor > 0 && !(1..=PARTITIONS_MAX).contains(partitions) {
                let reason = match partitions {
                    ..=0 => format!(
                        "number of partitions was set to an invalid non-positive value: {partitions}, expected 1 to {PARTITIONS_MAX}"
                    ),
                    _ => format!(
                        "{partitions} partitions are too many; expected 1 to {PARTITIONS_MAX}"
                    ),
                };
                return Err(Error::InvalidPartitions {
                    topic: request.name.clone(),
                    reason,
                });
            }
            Placer::new(image, replication_factor)?.place(0, *partitions, *draw)
        }
        Layout::Assigned(assignment) => assigned(image, &request.name, assignment),
    }
}

fn assigned(
    image: &Image,
    topic: &str,
    assignment: &BTreeMap<i32, Vec<BrokerId>>,
) -> Result<Vec<Placement>, Error> {
    let count = i32::try_from(assignment.len()).unwrap_or(i32::MAX);
    if !(1..=PARTITIONS_MAX).contains(&count) {
        let reason = format!("{count} partitions are assigned; expected 1 to {PARTITIONS_MAX}");
        return Err(Error::InvalidPartitions {
            topic: topic.to_owned(),
            reason,
        });
    }
    if !assignment.keys().copied().eq(0..count) {
        let reason = format!(
            "partitions should be a consecutive 0-based integer sequence, and those of {topic:?} are not"
        );
        return Err(Error::InvalidReplicaAssignment { reason });
    }
    let factor = assignment.values().next().map_or(0, Vec::len);
    assignment
        .values()
        .map(|replicas| check_replicas(image, topic, replicas, factor))
        .collect()
}

/// Checks the assigned replicas of a partition. There must be `factor` of them.
pub(crate) fn check_replicas(
    image: &Image,
    topic: &str,
    replicas: &[BrokerId],
    factor: usize,
) -> Result<Placement, Error> {
    let refuse = |reason: String| Err(Error::InvalidReplicaAssignment { reason });
    if replicas.is_empty() || replicas.len() != factor {
        return refuse(format!(
            "a partition of {topic:?} is assigned {} replicas; expected {}",
            replicas.len(),
            factor.max(1)
        ));
    }
    let distinct: BTreeSet<BrokerId> = replicas.iter().copied().collect();
    if distinct.len() != replicas.len() {
        return refuse(format!(
            "the manual partition assignment includes the same broker more than once (topic {topic:?})"
        ));
    }
    if let Some(unknown) = distinct
        .iter()
        .find(|broker| image.broker(**broker).is_none())
    {
        return refuse(format!(
            "the manual partition assignment includes broker {unknown}, but no such broker is registered (topic {topic:?})"
        ));
    }
    let isr: Vec<BrokerId> = replicas
        .iter()
        .copied()
        .filter(|broker| image.is_alive(*broker))
        .collect();
    if isr.is_empty() {
        return refuse(format!(
            "a partition of {topic:?} is assigned to fenced brokers only"
        ));
    }
    Ok(Placement {
        replicas: replicas.to_vec(),
        isr,
    })
}

/// Records of new partitions, starting at index `first`. The first in-sync replica is the leader.
pub(crate) fn partition_records(
    topic: TopicId,
    first: i32,
    placements: Vec<Placement>,
) -> impl Iterator<Item = Record> {
    (first..)
        .zip(placements)
        .map(move |(partition, placement)| {
            Record::Partition(PartitionRecord {
                topic,
                partition: PartitionIndex(partition),
                leader: placement.isr.first().copied().unwrap_or(BrokerId::NONE),
                leader_epoch: LeaderEpoch::FIRST,
                partition_epoch: 0,
                replicas: placement.replicas,
                isr: placement.isr,
            })
        })
}
