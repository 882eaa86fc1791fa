//! Topics that a link copies from another cluster, from their creation to their promotion.

use crate::configs::{Alter, Operation, Resource, incremental_alter};
use crate::partitions::{Grow, create_partitions};
use crate::topics::{self, Create, Layout, TopicRef};
use crate::{AUTOMATIC, Decision, Error, Image, Record, Topic};
use millstream_types::{BrokerEpoch, Offset, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Kind of the deployment that runs a link.
pub const KIND: &str = "connector";
/// First id of the schemas that are registered here while the source still assigns ids.
pub const LOCAL_SCHEMA_IDS: i32 = 1_000_000_000;
/// Distance to the ids of a source that has had a link itself.
const SCHEMA_ID_STEP: i32 = 100_000_000;

/// Origin of a topic in another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    /// Empty after the deletion of the link. The topic still counts as a copy.
    pub name: String,
    /// Id of the topic in the source, or zero if the source has no ids.
    pub source: TopicId,
    /// End of each partition at the promotion. Until then, only the link writes to the topic.
    pub promoted_at: Option<Vec<Offset>>,
}

impl Link {
    #[must_use]
    pub const fn is_copying(&self) -> bool {
        self.promoted_at.is_none()
    }
}

/// A topic as the source describes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceTopic {
    pub name: String,
    pub id: TopicId,
    pub partitions: i32,
    /// Options that the copy must have.
    pub configs: BTreeMap<String, String>,
}

/// Request to create the copy of a topic, or to give it the source's partitions and options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follow {
    pub link: String,
    pub source: SourceTopic,
    /// Random id for a new copy.
    pub id: TopicId,
    /// Random number that selects the broker at which the placement starts.
    pub draw: u64,
}

/// Request to make topics writable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Promote {
    pub link: String,
    /// Topics with the ends of their partitions.
    pub topics: Vec<(TopicId, Vec<Offset>)>,
}

/// Returns the topics of a link by name, including promoted ones.
pub fn topics<'a>(
    image: &'a Image,
    link: &str,
) -> impl Iterator<Item = (&'a Arc<Topic>, &'a Link)> {
    let linked = image
        .topics()
        .filter_map(|topic| Some((topic, topic.link.as_ref()?)));
    linked.filter(move |(_, own)| own.name == link)
}

/// Returns the reason why only a link may write to a topic, if that is so.
#[must_use]
pub fn refusal(topic: &Topic) -> Option<String> {
    let link = &topic.link.as_ref().filter(|link| link.is_copying())?.name;
    let name = &topic.name;
    Some(format!(
        "topic {name:?} is a read-only copy that the link {link:?} writes; change it in the source, or end the move with `millstream link promote {link} {name}`"
    ))
}

/// Returns the link of a topic that `link` still copies.
///
/// # Errors
/// [`Error::Linked`] for every other topic.
pub fn copying<'a>(topic: &'a Topic, link: &str) -> Result<&'a Link, Error> {
    let own = own_link(topic, link)?;
    if own.is_copying() {
        return Ok(own);
    }
    Err(Error::Linked {
        reason: format!(
            "topic {:?} was promoted, so the link {link:?} does not change it any more",
            topic.name
        ),
    })
}

/// Refuses the deletion of a deployment that is a link with topics to copy.
///
/// # Errors
/// [`Error::Linked`].
pub fn check_deletable(image: &Image, kind: &str, name: &str) -> Result<(), Error> {
    let mut copies = topics(image, name).filter(|(_, link)| kind == KIND && link.is_copying());
    let Some((first, _)) = copies.next() else {
        return Ok(());
    };
    let others = match copies.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Err(Error::Linked {
        reason: format!(
            "the link {name:?} still copies the topic {:?}{others}: keep the copies with `millstream link promote {name}`, or pause the link and delete them",
            first.name
        ),
    })
}

/// Returns the records that free the topics and subjects of a deleted link.
pub(crate) fn release(image: &Image, link: &str) -> Vec<Record> {
    let topics = topics(image, link).map(|(topic, own)| Record::Link {
        topic: topic.id,
        link: Some(Link {
            name: String::new(),
            ..own.clone()
        }),
    });
    let subjects = image.linked_subjects().iter();
    let subjects = subjects
        .filter(|(_, owner)| *owner == link)
        .map(|(subject, _)| Record::LinkedSubject {
            subject: subject.to_string(),
            link: None,
        });
    topics.chain(subjects).collect()
}

/// Returns the id of the copy.
pub(crate) fn follow(image: &Image, request: &Follow) -> Result<Decision<TopicId>, Error> {
    let Follow { link, source, .. } = request;
    let Some(topic) = image.topic_named(&source.name) else {
        return create(image, request);
    };
    let known = copying(topic, link)?.source;
    // A source gets topic ids by an upgrade.
    if known != source.id && known != TopicId::ZERO {
        return Err(Error::Linked {
            reason: format!(
                "topic {:?} is a copy of the topic with the id {known}, but the source now has the id {}; promote it with --force, or delete the copy to start again",
                source.name, source.id
            ),
        });
    }
    let set = |(name, value): (&String, &String)| Alter {
        name: name.clone(),
        operation: Operation::Set(value.clone()),
    };
    let changes: Vec<Alter> = source.configs.iter().map(set).collect();
    let resource = Resource::Topic(TopicRef::Id(topic.id));
    let mut records = incremental_alter(image, &resource, &changes, false)?.records;
    if usize::try_from(source.partitions).is_ok_and(|count| count > topic.partitions.len()) {
        let grow = Grow {
            topic: TopicRef::Id(topic.id),
            count: source.partitions,
            assignments: None,
            draw: request.draw,
            validate_only: false,
        };
        records.extend(create_partitions(image, &grow)?.records);
    }
    records.extend((known != source.id).then(|| link_record(topic.id, request)));
    Ok(Decision::new(records, topic.id))
}

/// Returns the ends of each topic at its promotion, which may be an earlier one.
pub(crate) fn promote(
    image: &Image,
    request: &Promote,
) -> Result<Decision<Vec<Vec<Offset>>>, Error> {
    let mut decision = Decision::unchanged(Vec::new());
    for (id, ends) in &request.topics {
        let topic = topics::find(image, &TopicRef::Id(*id))?;
        let mut link = own_link(topic, &request.link)?.clone();
        if link.is_copying() {
            // The link may have added partitions since the ends were read.
            let mut ends = ends.clone();
            ends.resize(topic.partitions.len(), Offset::ZERO);
            link.promoted_at = Some(ends);
            decision.records.push(Record::Link {
                topic: *id,
                link: Some(link.clone()),
            });
        }
        decision.answer.extend(link.promoted_at);
    }
    Ok(decision)
}

/// Returns the records that give a subject to a link which imports the schema `id`.
pub(crate) fn claim_subject(
    image: &Image,
    link: &str,
    subject: &str,
    id: i32,
) -> Result<Vec<Record>, Error> {
    check_exists(image, link)?;
    let owner = image.linked_subjects().get(subject);
    let claim = owner.is_none().then(|| Record::LinkedSubject {
        subject: subject.to_owned(),
        link: Some(link.to_owned()),
    });
    Ok(reserve_ids(image, id).into_iter().chain(claim).collect())
}

/// Refuses to change a subject of a link that still copies a topic. While the link is paused, a
/// version that conflicts with the source can be deleted.
pub(crate) fn check_subject(image: &Image, subject: &str, is_deletion: bool) -> Result<(), Error> {
    let Some(link) = image.linked_subjects().get(subject) else {
        return Ok(());
    };
    let deployment = image.deployment(KIND, link);
    let is_paused = deployment.is_some_and(|one| one.value["state"] == "paused");
    if (is_deletion && is_paused) || !topics(image, link).any(|(_, own)| own.is_copying()) {
        return Ok(());
    }
    let other = if is_deletion {
        "pause the link"
    } else {
        "register the schema in the source's registry"
    };
    Err(Error::SchemaNotPermitted {
        reason: format!(
            "the subject {subject:?} is a read-only copy until all topics of the link {link:?} are promoted; {other}, or end the move with `millstream link promote {link}`"
        ),
    })
}

fn create(image: &Image, request: &Follow) -> Result<Decision<TopicId>, Error> {
    check_exists(image, &request.link)?;
    let source = &request.source;
    let configs = source.configs.clone().into_iter();
    let create = Create {
        name: source.name.clone(),
        id: request.id,
        layout: Layout::Counts {
            partitions: source.partitions,
            replication_factor: AUTOMATIC,
            draw: request.draw,
        },
        configs: configs.map(|(name, value)| (name, Some(value))).collect(),
        validate_only: false,
    };
    let mut records = topics::create(image, &create)?.records;
    records.push(link_record(request.id, request));
    // The copied records may have ids of schemas that are imported later.
    records.extend(reserve_ids(image, 0));
    Ok(Decision::new(records, request.id))
}

fn link_record(topic: TopicId, request: &Follow) -> Record {
    let link = Some(Link {
        name: request.link.clone(),
        source: request.source.id,
        promoted_at: None,
    });
    Record::Link { topic, link }
}

/// Moves the next local schema id far above `source_id`.
fn reserve_ids(image: &Image, source_id: i32) -> Option<Record> {
    let first = (source_id / SCHEMA_ID_STEP + 1).saturating_mul(SCHEMA_ID_STEP);
    let schema_id = first.max(LOCAL_SCHEMA_IDS) - 1;
    (image.last_schema_id() < schema_id).then_some(Record::Counters {
        broker_epoch: BrokerEpoch(0),
        schema_id,
    })
}

fn own_link<'a>(topic: &'a Topic, link: &str) -> Result<&'a Link, Error> {
    let own = topic.link.as_ref().filter(|own| own.name == link);
    own.ok_or_else(|| Error::Linked {
        reason: format!(
            "topic {:?} exists here and is no copy of the link {link:?}; delete it, or leave it out of the link's topics",
            topic.name
        ),
    })
}

fn check_exists(image: &Image, link: &str) -> Result<(), Error> {
    let found = image.deployment(KIND, link).map(drop);
    found.ok_or_else(|| Error::UnknownDeployment {
        kind: KIND.to_owned(),
        name: link.to_owned(),
    })
}
