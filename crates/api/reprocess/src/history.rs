//! Refuses a reprocessing that would delete results whose inputs are gone.
//!
//! A *gap* is the start of an input that neither its log nor its table has. Results keep the
//! timestamps of their inputs, so the oldest ones show whether the results of a gap have expired
//! too. State has no such times, and so allows no gap.

use super::scope::{Part, Pipeline, Scope};
use crate::Node;
use millstream_operations::format_time;
use millstream_record::{Columns, Limits, split};
use millstream_task::object::{Harm, Loss};
use millstream_task::{DeploymentKey, Error, TopicView};
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicPartition};
use std::collections::BTreeSet;

const READ_BYTES_MAX: usize = 1 << 20;

struct Gap {
    input: TopicView,
    /// Time from which all partitions have their records, unless one has none left.
    whole_since: i64,
}

/// Returns the reason to refuse a scope, if its inputs lack records.
pub async fn refusal(
    node: &Node,
    pipeline: &Pipeline<'_>,
    scope: &Scope,
) -> Result<Option<String>, Error> {
    let parts = Vec::from_iter(scope.reruns().filter_map(|it| pipeline.part(&it.id)));
    for (at, reader) in parts.iter().enumerate() {
        for input in &reader.footprint.inputs {
            if scope.replaced.contains(input) || reader.looks_up(input) {
                continue;
            }
            let Some((key, topic)) = reader.key.zip(node.topics.topic(input)) else {
                return Ok(Some(format!(
                    "the input topic/{input} of {} does not exist",
                    reader.id
                )));
            };
            if let Some(gap) = find_gap(node, key, topic).await?
                && let Some(result) = lost_result(node, &gap, &parts[at..], scope).await?
            {
                let oldest = match format_time(TimestampMs(gap.whole_since)) {
                    Some(time) => format!("its records before {time}"),
                    None => "all records of a partition".to_owned(),
                };
                return Ok(Some(format!(
                    "topic/{input} has lost {oldest}, and {result}. No option overrides this: deploy the code under another name, with new outputs"
                )));
            }
        }
    }
    Ok(None)
}

/// Returns the losses for inputs that differ from those of the old results, although they have no gap.
pub async fn losses(
    node: &Node,
    pipeline: &Pipeline<'_>,
    scope: &Scope,
) -> Result<BTreeSet<Loss>, Error> {
    let parts = Vec::from_iter(scope.reruns().filter_map(|it| pipeline.part(&it.id)));
    let mut inputs = Vec::new();
    for part in &parts {
        let read = part.footprint.inputs.iter().filter(|it| !part.looks_up(it));
        inputs.extend(read.filter(|it| !scope.replaced.contains(it)));
    }
    let mut losses = BTreeSet::new();
    for part in parts {
        let id = part.id.as_str();
        let footprint = part.footprint;
        for topic in topics_named(node, &footprint.dead_letters) {
            let sent = node.resends.sent(&node.records, &topic).await?;
            if let Some(input) = inputs.iter().find(|input| sent.has_target(input)) {
                let text = format!(
                    "its dead letters were sent again, so topic/{input} has these records twice, and both count unless the new code fails on the first"
                );
                losses.insert(Loss::new([id, id], Harm::Duplicates, text));
            }
        }
        // A function can also choose older timestamps, so this is no reason for a refusal.
        let mut read = topics_named(node, &footprint.inputs);
        read.retain(|topic| !part.looks_up(&topic.name));
        let mut written = topics_named(node, &footprint.outputs);
        written.retain(|topic| scope.replaced.contains(&topic.name));
        if footprint.timed_inputs.is_empty()
            && read.iter().all(|topic| inputs.contains(&&topic.name))
            && is_whole(node, &read).await?
            && oldest_time(node, &written).await? < oldest_time(node, &read).await?
        {
            let text = "its outputs have records that are older than all its inputs. Those that stem from a deleted topic or another producer do not come back";
            losses.insert(Loss::new([id, id], Harm::Deleted, text));
        }
    }
    Ok(losses)
}

fn topics_named(node: &Node, names: &[String]) -> Vec<TopicView> {
    Vec::from_iter(names.iter().filter_map(|name| node.topics.topic(name)))
}

async fn is_whole(node: &Node, topics: &[TopicView]) -> Result<bool, Error> {
    for topic in topics {
        if topic.is_compacted() || node.topics.has_lost_start(topic).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the lowest timestamp at the starts of the logs, or `i64::MAX` if they are empty.
async fn oldest_time(node: &Node, topics: &[TopicView]) -> Result<i64, Error> {
    let mut oldest = i64::MAX;
    for partition in Vec::from_iter(topics.iter().flat_map(TopicView::topic_partitions)) {
        let start = node.topics.bounds(partition).await?.log_start;
        let times = times_from(node, partition, start).await?;
        oldest = times.into_iter().fold(oldest, i64::min);
    }
    Ok(oldest)
}

async fn find_gap(
    node: &Node,
    reader: &DeploymentKey,
    input: TopicView,
) -> Result<Option<Gap>, Error> {
    let mut starts = node.host.starts(reader);
    starts.inputs.entry(input.name.clone()).or_insert(false);
    let backfill = node.host.backfill(starts);
    let mut whole_since = None;
    for partition in input.topic_partitions() {
        let bounds = node.topics.bounds(partition).await?;
        let needed = backfill.starts.offset(partition, bounds.beginning);
        if bounds.is_truncated() && backfill.earliest(partition).await? > needed {
            let times = times_from(node, partition, bounds.log_start).await?;
            whole_since = whole_since.max(Some(times.first().copied().unwrap_or(i64::MAX)));
        }
    }
    Ok(whole_since.map(|whole_since| Gap { input, whole_since }))
}

/// Describes a result of a gap. `parts` begin with its reader, and are in the order of their stages.
async fn lost_result(
    node: &Node,
    gap: &Gap,
    parts: &[&Part<'_>],
    scope: &Scope,
) -> Result<Option<String>, Error> {
    let mut reached: Vec<&String> = Vec::new();
    for (at, part) in parts.iter().enumerate() {
        if at > 0 && !reached.iter().any(|topic| part.footprint.reads(topic)) {
            continue;
        }
        if part.has_state() || part.footprint.behavior.replaces {
            return Ok(Some(format!(
                "{} can still have results of them in its state or its rows",
                part.id
            )));
        }
        for output in part
            .footprint
            .writes()
            .filter(|it| scope.replaced.contains(it))
        {
            reached.push(output);
            if let Some(topic) = node.topics.topic(output)
                && let Some(result) = oldest_result(node, gap, &topic).await?
            {
                return Ok(Some(format!("topic/{output} {result}")));
            }
        }
    }
    Ok(None)
}

/// Describes the oldest record of an output, unless that stems from a record that the input has.
async fn oldest_result(
    node: &Node,
    gap: &Gap,
    output: &TopicView,
) -> Result<Option<String>, Error> {
    let is_truncated = node.topics.has_lost_start(output).await?;
    if is_truncated && has_table(output) {
        return Ok(Some("can still have their results in its table".to_owned()));
    }
    let oldest = oldest_time(node, std::slice::from_ref(output)).await?;
    if oldest == i64::MAX {
        return Ok(None);
    }
    let time = format_time(TimestampMs(oldest)).unwrap_or_default();
    // A lost record can have the same millisecond as the first one that is left.
    if oldest < gap.whole_since || oldest == gap.whole_since && !is_truncated {
        return Ok(Some(format!("still has a result of {time}")));
    }
    for partition in gap.input.topic_partitions() {
        let found = node.topics.offset_for_time(partition, TimestampMs(oldest));
        if let Some(offset) = found.await?
            && times_from(node, partition, offset).await?.contains(&oldest)
        {
            return Ok(None);
        }
    }
    Ok(Some(format!(
        "can still have their results: its oldest one, of {time}, has the time of no input"
    )))
}

pub fn has_table(topic: &TopicView) -> bool {
    let option = topic.configs.get("lake.enable");
    option.is_some_and(|on| on.eq_ignore_ascii_case("true"))
}

/// Returns the timestamps of the first committed records from an offset on.
async fn times_from(
    node: &Node,
    partition: TopicPartition,
    from: Offset,
) -> Result<Vec<i64>, Error> {
    let unreadable =
        |error: millstream_record::Error| Error::new(ErrorKind::Corrupt, error.to_string());
    let mut records = Columns::default();
    let mut next = from;
    loop {
        let before = next;
        for bytes in node
            .topics
            .read(partition, next, READ_BYTES_MAX)
            .await?
            .batches
        {
            for batch in &split(bytes).map_err(unreadable)? {
                if !batch.is_control() {
                    let appended = records.append_batch(batch, from, &Limits::default());
                    appended.map_err(unreadable)?;
                }
                next = next.max(batch.next_offset());
            }
        }
        if next == before || !records.is_empty() {
            return Ok(records.timestamps);
        }
    }
}
