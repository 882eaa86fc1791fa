//! The metadata in a checkpoint, and its restore into another cluster.

use crate::topics::{self, Recover};
use crate::{Decision, Error, Image, Record, deployments, features, owners, tables};
use millstream_types::internal_topics::is_internal;
use millstream_types::{BrokerEpoch, BrokerId, Offset, ProducerId, TimestampMs, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Producer ids that a restored cluster skips. Clients and newer records may have ids that were
/// assigned after the checkpoint.
pub const PRODUCER_ID_GAP: i64 = 1 << 32;
/// Schema ids that a restored cluster skips, for the same reason.
pub const SCHEMA_ID_GAP: i32 = 100_000;

/// The last restore into this cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restore {
    /// Number of the checkpoint, or `None` for a bucket without one.
    pub checkpoint: Option<u64>,
    /// Set if it included groups, users and deployments.
    pub is_whole: bool,
    /// Set if this cluster never writes to the bucket.
    pub is_rehearsal: bool,
}

/// A restore of a topic. The offsets from `ends` on may have had other records before it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fork {
    /// Time of the restore, which identifies it.
    pub time: TimestampMs,
    /// End of the restored records of each partition.
    pub ends: Vec<Offset>,
}

/// Request to restore metadata. The topics have no leaders until their [`Finish`].
#[derive(Clone, Serialize, Deserialize)]
pub struct Begin {
    pub restore: Restore,
    /// The [`saved_records`] of the checkpoint, and a new [`Record::Fork`] for each topic.
    pub records: Vec<Record>,
    pub topics: Vec<Recover>,
    /// All topics of the bucket. An earlier restore may have created some of them.
    pub known: BTreeSet<TopicId>,
}

/// Request to serve a topic whose replicas all have their records.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Finish(pub TopicId);

/// Returns the records for a checkpoint. Without `is_whole` these are only the schemas and the last
/// ids, which contain no secret.
#[must_use]
pub fn saved_records(image: &Image, is_whole: bool) -> Vec<Record> {
    let mut records: Vec<Record> = image
        .records()
        .filter(|record| belongs_to_records(record) || (is_whole && !belongs_to_nodes(record)))
        .collect();
    for record in &mut records {
        if let Record::Counters { broker_epoch, .. } = record {
            *broker_epoch = BrokerEpoch(0);
        }
    }
    records
}

pub(crate) fn begin(image: &Image, request: &Begin) -> Result<Decision<()>, Error> {
    let Restore {
        is_whole,
        is_rehearsal,
        ..
    } = request.restore;
    if is_whole || (is_rehearsal && !image.is_rehearsal()) {
        check_empty(image, &request.known)?;
    }
    let mut records = vec![Record::Restore(request.restore)];
    records.extend(crate::bucket::after_restore(image, request.restore));
    records.extend(id_gaps(&request.records));
    for record in &request.records {
        let is_wanted = belongs_to_records(record) || (is_whole && !belongs_to_topic(record));
        if is_wanted && !has_schema(image, record)? {
            records.push(paused(converted(image, record)));
        }
    }
    let mut next = image.clone();
    next.replay_all(&records)?;
    for recover in &request.topics {
        // Empty nodes create internal topics for their audit log and for clients that reconnect.
        let name = &recover.create.name;
        if let Some(topic) = next
            .topic_id(name)
            .filter(|_| is_whole && is_internal(name))
        {
            let removal = Record::RemoveTopic { topic };
            next.replay(&removal)?;
            records.push(removal);
        }
        let mut created = topics::recover(&next, recover)?.records;
        created.push(Record::Restoring {
            topic: recover.create.id,
            is_restoring: true,
        });
        let history = request.records.iter().filter(|record| match record {
            Record::Fork { topic, .. }
            | Record::PolicyChanges { topic, .. }
            | Record::Beginning { topic, .. }
            | Record::Grown { topic } => *topic == recover.create.id,
            // Without its link, a topic could never be promoted.
            Record::Link { topic, .. } => is_whole && *topic == recover.create.id,
            _ => false,
        });
        created.extend(history.cloned());
        next.replay_all(&created)?;
        records.extend(created);
    }
    if image.feature_level() >= features::LEVEL_OF_TABLES {
        let restored = request.topics.iter();
        let restored = restored.filter_map(|it| next.topic(it.create.id));
        records.extend(tables::declare_earlier(&next, restored));
    }
    records.extend(owners::replace_fenced(&next));
    Ok(Decision::new(records, ()))
}

pub(crate) fn finish(image: &Image, &Finish(id): &Finish) -> Result<Decision<()>, Error> {
    image.topic(id).ok_or(Error::UnknownTopicId { id })?;
    let record = Record::Restoring {
        topic: id,
        is_restoring: false,
    };
    Ok(Decision::new(vec![record], ()))
}

fn check_empty(image: &Image, known: &BTreeSet<TopicId>) -> Result<(), Error> {
    let topic = image
        .topics()
        .find(|topic| !is_internal(&topic.name) && !known.contains(&topic.id));
    let found = match (topic, image.deployments().keys().next()) {
        (Some(topic), _) => format!("topic {:?}", topic.name),
        (None, Some(key)) => format!("{} {:?}", key.kind, key.name),
        (None, None) => return Ok(()),
    };
    Err(Error::InvalidRequest {
        reason: format!(
            "this cluster has the {found}, but a rehearsal and the restore of a whole cluster need empty nodes; delete it, or start nodes with empty data folders"
        ),
    })
}

/// Returns whether the record is a schema version that the cluster has. Refuses a conflicting one.
fn has_schema(image: &Image, record: &Record) -> Result<bool, Error> {
    let Record::Schema(saved) = record else {
        return Ok(false);
    };
    let subject = image.subject(&saved.subject);
    let version = subject.and_then(|subject| subject.versions.get(&saved.version));
    let schema = image.schema(saved.id);
    if version.is_some_and(|version| version.id != saved.id)
        || schema.is_some_and(|schema| schema.text != saved.text)
    {
        return Err(Error::InvalidRequest {
            reason: format!(
                "the bucket has version {} of subject {:?} with schema id {}, but this cluster has another schema under that version or id; restore on empty nodes",
                saved.version, saved.subject, saved.id
            ),
        });
    }
    Ok(version.is_some())
}

fn id_gaps(saved: &[Record]) -> [Record; 2] {
    let mut last_schema: i32 = 0;
    let mut next_producer: i64 = 0;
    for record in saved {
        match record {
            Record::Counters { schema_id, .. } => last_schema = *schema_id,
            Record::ProducerIdBlock { next, .. } => next_producer = next.0,
            _ => {}
        }
    }
    [
        Record::Counters {
            broker_epoch: BrokerEpoch(0),
            schema_id: last_schema.saturating_add(SCHEMA_ID_GAP),
        },
        Record::ProducerIdBlock {
            broker: BrokerId::NONE,
            next: ProducerId(next_producer.saturating_add(PRODUCER_ID_GAP)),
        },
    ]
}

/// Returns a saved record in its present form, unless the cluster may have nodes of an older release.
fn converted(image: &Image, saved: &Record) -> Record {
    if image.feature_level() >= features::LEVEL_SUPPORTED
        && let Record::Deployment(stored) = saved
        && let Some(next) = deployments::converted(stored)
    {
        return Record::Deployment(next);
    }
    saved.clone()
}

fn paused(mut record: Record) -> Record {
    if let Record::Deployment(deployment) = &mut record
        && let mut value = deployment.value.to_value()
        && value["state"] == "running"
    {
        value["state"] = "paused".into();
        deployment.value = value.into();
    }
    record
}

/// Returns whether the records of any topic depend on this metadata.
const fn belongs_to_records(record: &Record) -> bool {
    matches!(
        record,
        Record::Counters { .. }
            | Record::ProducerIdBlock { .. }
            | Record::Schema(_)
            | Record::SchemaDeleted { .. }
    )
}

const fn belongs_to_topic(record: &Record) -> bool {
    matches!(
        record,
        Record::Topic(_)
            | Record::Partition(_)
            | Record::TopicConfig(_)
            | Record::Fork { .. }
            | Record::Link { .. }
            | Record::PolicyChanges { .. }
            | Record::Grown { .. }
            | Record::Beginning { .. }
            | Record::FixedReplication { .. }
            | Record::WantedReplicas { .. }
            | Record::Reassignment { .. }
    )
}

/// Returns whether a record of a snapshot has no meaning on other nodes.
const fn belongs_to_nodes(record: &Record) -> bool {
    match record {
        Record::BrokerConfig(option) => option.broker.is_some(),
        Record::Cluster { .. }
        | Record::Controller { .. }
        | Record::RegisterBroker(_)
        | Record::DrainBroker { .. }
        | Record::InitialUsers { .. }
        | Record::RemoveNode { .. }
        | Record::Spread {}
        | Record::Node { .. }
        | Record::EligibleLeaders(_)
        | Record::LogReports { .. }
        | Record::OfflineReplicas { .. }
        | Record::AddingReplicas { .. }
        | Record::ManualAssignment { .. }
        | Record::Owner { .. }
        | Record::OwnerEpoch { .. }
        | Record::Bucket(_)
        | Record::Restore(_)
        | Record::Restoring { .. } => true,
        _ => false,
    }
}
