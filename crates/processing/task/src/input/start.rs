//! Preparation of a deployment before its tasks start: creates its topics, and commits an initial
//! offset for each partition.

use super::Input;
use crate::context::Context;
use crate::{CommittedOffset, Error, Plan, StartAt, TopicView, Topics};
use millstream_record::{Columns, Limits, split};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs, TopicPartition};
use std::collections::BTreeMap;

/// New position of a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResetTo {
    /// Start of the log, or of the history that the deployment reads.
    Earliest,
    /// End of the log.
    Latest,
    /// This offset in every partition.
    Offset(Offset),
    /// First record with this timestamp or a later one.
    Time(TimestampMs),
}

/// Refuses a plan that reads its own output.
pub(crate) fn check_topics<'a>(
    inputs: &[String],
    mut written: impl Iterator<Item = &'a String>,
) -> Result<(), Error> {
    if inputs.is_empty() {
        return Err(Error::new(
            ErrorKind::Invalid,
            "it has no input topic: name at least one",
        ));
    }
    match written.find(|output| inputs.contains(output)) {
        Some(both) => {
            let message = format!(
                "topic {both:?} is both its input and its output, which is an endless loop: write to another topic"
            );
            Err(Error::new(ErrorKind::Invalid, message))
        }
        None => Ok(()),
    }
}

/// Returns the input topics. A missing topic is a retriable error, because it may still be created.
pub(crate) fn inputs(topics: &dyn Topics, names: &[String]) -> Result<Vec<TopicView>, Error> {
    let find = |name: &String| {
        let missing = || {
            Error::new(
                ErrorKind::Unavailable,
                format!(
                    "the input topic {name:?} does not exist: create it, and this starts automatically"
                ),
            )
        };
        topics.topic(name).ok_or_else(missing)
    };
    names.iter().map(find).collect()
}

/// Returns the current state of these topics. A topic that was deleted or recreated is returned
/// unchanged; its tasks detect the change.
pub(crate) fn refresh_topics(topics: &dyn Topics, inputs: &[TopicView]) -> Vec<TopicView> {
    let now = |topic: &TopicView| {
        topics
            .topic(&topic.name)
            .filter(|now| now.id == topic.id)
            .unwrap_or_else(|| topic.clone())
    };
    inputs.iter().map(now).collect()
}

/// Creates any missing topics that a deployment writes to. Refuses internal topics and those of
/// materialized views. The topics keep records at least as long as the `inputs`, whose timestamps
/// they get.
pub(crate) async fn create_topics(
    context: &Context,
    names: &[String],
    partitions: i32,
    inputs: &[TopicView],
) -> Result<(), Error> {
    let topics = context.topics.as_ref();
    // A function creates the topics of a prefix when it names them.
    let names = Vec::from_iter(names.iter().filter(|name| !crate::is_pattern(name)));
    names
        .iter()
        .try_for_each(|name| topics.check_writable(name))?;
    for name in names.iter().filter(|name| topics.topic(name).is_none()) {
        create_topic(topics, name, partitions, &context.output_configs(inputs)?).await?;
    }
    Ok(())
}

/// Creates the missing outputs of a source with options that keep every record.
pub(crate) async fn create_complete(
    topics: &dyn Topics,
    names: &[String],
    partitions: i32,
) -> Result<(), Error> {
    let configs: BTreeMap<String, String> = crate::object::TopicNeed::COMPLETE_OPTIONS
        .iter()
        .map(|&(name, value)| (name.to_owned(), value.to_owned()))
        .collect();
    for name in names {
        topics.check_writable(name)?;
        create_topic(topics, name, partitions, &configs).await?;
    }
    Ok(())
}

/// Creates an output topic unless it exists.
pub(crate) async fn create_topic(
    topics: &dyn Topics,
    name: &str,
    partitions: i32,
    configs: &BTreeMap<String, String>,
) -> Result<(), Error> {
    if topics.topic(name).is_some() {
        return Ok(());
    }
    match topics.create(name, partitions, configs).await {
        Ok(_) => Ok(()),
        Err(error) if error.kind == ErrorKind::Conflict => Ok(()),
        Err(error) => Err(Error::new(
            error.kind,
            format!("could not create the output topic {name:?}: {error}"),
        )),
    }
}

/// Returns the initial offset of each partition. Partitions without a committed offset get one now,
/// so that no later record is missed.
pub(crate) async fn positions(
    context: &Context,
    group: &str,
    partitions: &[TopicPartition],
    start_at: StartAt,
) -> Result<Vec<Offset>, Error> {
    let topics = &context.topics;
    let committed = topics.committed(group, partitions).await?;
    // If the group has any committed offset, it has seen every partition that existed. A partition
    // without one was added later and is read from its start.
    let begun = committed.iter().any(Option::is_some);
    let mut positions = Vec::with_capacity(partitions.len());
    let mut new = Vec::new();
    for (partition, committed) in partitions.iter().zip(committed) {
        let position = match committed {
            Some(offset) => offset,
            None => {
                let bounds = topics.bounds(*partition).await?;
                let offset = if start_at == StartAt::Earliest || begun {
                    context.backfill.earliest(*partition).await?
                } else {
                    bounds.high_watermark
                };
                new.push(progress(*partition, offset, bounds.leader_epoch));
                offset
            }
        };
        positions.push(position);
    }
    if !new.is_empty() {
        topics.commit(group, &new).await?;
    }
    Ok(positions)
}

/// Commits the offsets that a stopped sink has in its target to its group, whose own offsets lag
/// after a crash. Does nothing for other deployments.
pub(crate) async fn adopt_target_offsets(
    topics: &dyn Topics,
    group: &str,
    plan: &Plan,
    inputs: &[TopicView],
) -> Result<(), Error> {
    let partitions = Vec::from_iter(inputs.iter().flat_map(TopicView::topic_partitions));
    let committed = topics.committed(group, &partitions).await?;
    for (partition, committed) in partitions.into_iter().zip(committed) {
        let Some(committed) = committed else { continue };
        let Ok(mut operator) = (plan.operator)(partition) else {
            break;
        };
        let Some(stored) = operator.start_at(committed).await? else {
            break;
        };
        let offset = progress(partition, stored, LeaderEpoch::NONE);
        topics.commit(group, &[offset]).await?;
    }
    Ok(())
}

/// Returns the offsets for a reset of all partitions. If one of them is out of range, the error
/// contains the valid range.
pub(crate) async fn reset(
    context: &Context,
    inputs: &[TopicView],
    to: ResetTo,
) -> Result<Vec<CommittedOffset>, Error> {
    let mut offsets = Vec::new();
    for topic in inputs {
        for partition in topic.topic_partitions() {
            let offset = resolve(context, (&topic.name, partition), to).await?;
            let epoch = context.topics.bounds(partition).await?.leader_epoch;
            offsets.push(progress(partition, offset, epoch));
        }
    }
    Ok(offsets)
}

/// Returns the new offset of one partition: `to`, or without it the offset after the next record.
pub(crate) async fn moved(
    context: &Context,
    (name, partition): (&str, TopicPartition),
    mut committed: Option<Offset>,
    to: Option<ResetTo>,
) -> Result<Offset, Error> {
    if let Some(to) = to {
        return resolve(context, (name, partition), to).await;
    }
    let input = Input {
        topic: name.to_owned(),
        partition,
        bytes_max: 1,
    };
    if let Some(from) = committed
        && let Some(batch) = context.backfill.read(&input, from).await?
    {
        if let Some(first) = batch.records.offsets.first() {
            return Ok(Offset(first + 1));
        }
        committed = Some(batch.next);
    }
    after_next_record(context.topics.as_ref(), (name, partition), committed).await
}

/// Returns the offset of a position in a partition of the topic `name`.
pub(crate) async fn resolve(
    context: &Context,
    (name, partition): (&str, TopicPartition),
    to: ResetTo,
) -> Result<Offset, Error> {
    let bounds = context.topics.bounds(partition).await?;
    let start = context.backfill.earliest(partition).await?;
    Ok(match to {
        ResetTo::Earliest => start,
        ResetTo::Latest => bounds.high_watermark,
        ResetTo::Offset(offset) if offset < start || offset > bounds.high_watermark => {
            let message = format!(
                "offset {offset} is not in {}-{}: it has {} to {}",
                name, partition.partition, start, bounds.high_watermark
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        ResetTo::Offset(offset) => offset,
        ResetTo::Time(time) => {
            let found = context.topics.offset_for_time(partition, time).await?;
            let offset = found.unwrap_or(bounds.high_watermark);
            let before = bounds.log_start..offset;
            if start < bounds.log_start
                && context.topics.count(partition, before).await?.records == 0
            {
                let message = format!(
                    "the log of {name}-{} has no record before that time, and its table is not searched by time: reset to earliest, or to an _offset of \"{name}$history\"",
                    partition.partition
                );
                return Err(Error::new(ErrorKind::Invalid, message));
            }
            offset
        }
    })
}

/// Returns the offset after the first record that a reader of committed records gets from
/// `committed` on, or from the start of the log. `name` is the topic of the partition.
///
/// # Errors
/// `Invalid` if there is no such record, and errors of the log.
pub async fn after_next_record(
    topics: &dyn Topics,
    (name, partition): (&str, TopicPartition),
    committed: Option<Offset>,
) -> Result<Offset, Error> {
    let unreadable =
        |error: millstream_record::Error| Error::new(ErrorKind::Corrupt, error.to_string());
    let start = topics.bounds(partition).await?.log_start;
    let from = committed.map_or(start, |committed| committed.max(start));
    let mut next = from;
    loop {
        let before = next;
        for bytes in topics.read(partition, next, 1).await?.batches {
            for batch in &split(bytes).map_err(unreadable)? {
                let mut records = Columns::default();
                if !batch.is_control() {
                    records
                        .append_batch(batch, from, &Limits::default())
                        .map_err(unreadable)?;
                }
                if let Some(first) = records.offsets.first() {
                    return Ok(Offset(first + 1));
                }
                next = next.max(batch.next_offset());
            }
        }
        if next == before {
            let message = format!(
                "{name}-{} has no record at or after offset {from}, so there is nothing to skip",
                partition.partition
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
    }
}

pub(crate) fn progress(
    partition: TopicPartition,
    offset: Offset,
    leader_epoch: LeaderEpoch,
) -> CommittedOffset {
    CommittedOffset {
        partition,
        offset,
        leader_epoch,
        metadata: String::new(),
    }
}
