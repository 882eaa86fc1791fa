//! Dead-letter queues (KIP-1191): records that a share group archives are written to the group's
//! dead-letter topic before their new state is stored.
//!
//! If a write fails, it is retried later and the records keep their state. That includes a topic
//! that was deleted or takes no dead letters any more: the records wait until it is repaired.

use crate::codes::Failure;
use crate::shares::dead_letters::DeadLetterWriter;
use crate::shares::open_partition::{OpenPartition, Outcome};
use crate::shares::registry::Registry;
use millstream_group::share::DeadLetterRange;
use millstream_metadata::configs::{Alter, IncrementalAlter, Operation, Resource};
use millstream_metadata::dead_letter_topics::{self, ALLOWED, DEFAULT_OPTIONS};
use millstream_metadata::topics::{Create, Ensure, Layout, TopicRef};
use millstream_metadata::{AUTOMATIC, Topic};
use millstream_partition::{Isolation, PartitionHandle, ReadRequest};
use millstream_protocol::ResponseError;
use millstream_record::{Batch, Limits};
use millstream_types::{LeaderEpoch, Offset, TopicId};
use std::ops::Range;
use std::sync::Arc;

/// Maximum size of one read in bytes.
const READ_BYTES: usize = 1 << 20;

/// Writes dead letters for the archived records in `dead_letters`. Returns after they are stored.
pub(super) async fn write_dead_letters(
    registry: &Registry,
    opened: &OpenPartition,
    dead_letters: &[DeadLetterRange],
) -> Outcome {
    if dead_letters.is_empty() {
        return Ok(());
    }
    let group = &opened.key.group;
    let Some(letters) = registry.options(group).dead_letters else {
        return Ok(());
    };
    let target = match &letters.topic {
        Some(name) => named_topic(registry, name).await?,
        None => default_topic(registry, opened.log.topic()).await?,
    };
    for one in dead_letters {
        let mut on_their_way = DeadLetterWriter::new(registry, opened, &target);
        write(&mut on_their_way, &opened.log, one, letters.copies).await?;
    }
    Ok(())
}

async fn named_topic(registry: &Registry, name: &str) -> Result<Arc<Topic>, Failure> {
    let found = dead_letter_topics::find(&registry.quorum.image(), name);
    match found {
        Ok(Some(topic)) => Ok(topic),
        Ok(None) => create_topic(registry, name, &[(ALLOWED, "true")]).await,
        Err(mistake) => Err(Failure::new(ResponseError::UnknownServerError, mistake)),
    }
}

/// Returns the default dead-letter topic of `origin`, and creates it if necessary.
async fn default_topic(registry: &Registry, origin: &str) -> Result<Arc<Topic>, Failure> {
    let name = dead_letter_topics::default_of(origin);
    let found = registry.quorum.image().topic_named(&name).cloned();
    let topic = match found {
        Some(topic) => topic,
        None => create_topic(registry, &name, DEFAULT_OPTIONS).await?,
    };
    // A consumer that waits for dead letters may have created the topic, with the node's retention.
    let changes: Vec<Alter> = DEFAULT_OPTIONS
        .iter()
        .filter(|(option, _)| !topic.overrides.contains_key(*option))
        .map(|(option, value)| Alter {
            name: (*option).to_owned(),
            operation: Operation::Set((*value).to_owned()),
        })
        .collect();
    if !changes.is_empty() {
        let alter = IncrementalAlter {
            resource: Resource::Topic(TopicRef::Id(topic.id)),
            changes,
            validate_only: false,
        };
        registry.quorum.ask(alter).await?;
    }
    Ok(topic)
}

async fn create_topic(
    registry: &Registry,
    name: &str,
    options: &[(&str, &str)],
) -> Result<Arc<Topic>, Failure> {
    let random = &registry.runtime.random;
    let create_it = Create {
        name: name.to_owned(),
        id: TopicId(uuid::Builder::from_random_bytes(random.next_u128().to_be_bytes()).into_uuid()),
        layout: Layout::Counts {
            partitions: 1,
            replication_factor: AUTOMATIC,
            draw: random.next_u64(),
        },
        configs: options
            .iter()
            .map(|(option, value)| ((*option).to_owned(), Some((*value).to_owned())))
            .collect(),
        validate_only: false,
    };
    registry.quorum.ask(Ensure(create_it)).await?;
    let gone = || {
        Failure::new(
            ResponseError::UnknownTopicOrPartition,
            format!("the topic {name:?} was deleted"),
        )
    };
    registry
        .quorum
        .image()
        .topic_named(name)
        .cloned()
        .ok_or_else(gone)
}

/// Writes a dead letter for each record of `archived` that still exists. The dead letter of an
/// unreadable record contains only its position.
async fn write(
    letters: &mut DeadLetterWriter<'_>,
    log: &PartitionHandle,
    archived: &DeadLetterRange,
    copies: bool,
) -> Outcome {
    let mut next = Offset(archived.first).max(log.bounds().log_start);
    while next.0 <= archived.last {
        let batches = match read(log, next).await {
            Ok(batches) => batches,
            Err(failure) if failure.code == ResponseError::CorruptMessage => {
                without_records(letters, next..Offset(archived.last + 1), archived).await?;
                break;
            }
            Err(failure) => return Err(failure),
        };
        if batches.is_empty() {
            break;
        }
        for batch in &batches {
            next = batch.next_offset();
            if batch.is_control() {
                continue;
            }
            let Ok(records) = batch.records(&Limits::default()) else {
                without_records(letters, batch.base_offset()..next, archived).await?;
                continue;
            };
            for (at, offset) in records.offsets.iter().enumerate() {
                if (archived.first..=archived.last).contains(offset) {
                    letters
                        .add(*offset, copies.then_some((&records, at)), archived)
                        .await?;
                }
            }
        }
    }
    letters.flush().await
}

/// Writes dead letters for the unreadable records in `range`.
async fn without_records(
    letters: &mut DeadLetterWriter<'_>,
    range: Range<Offset>,
    archived: &DeadLetterRange,
) -> Outcome {
    for offset in range.start.0.max(archived.first)..range.end.0.min(archived.last + 1) {
        letters.add(offset, None, archived).await?;
    }
    Ok(())
}

async fn read(log: &PartitionHandle, from: Offset) -> Result<Vec<Batch>, Failure> {
    let leader_epoch = LeaderEpoch::NONE;
    let isolation = Isolation::ReadUncommitted;
    let request = ReadRequest {
        from,
        max_bytes: READ_BYTES,
        at_least_one: true,
        leader_epoch,
        isolation,
    };
    let (batches, _) = log.read_batches(request).await?;
    Ok(batches)
}
