//! Output topics of a stateful task: creates them, and clears those of a view that is computed
//! again.

use super::changelog::{Checkpoint, RangeReader};
use super::{StatefulMode, StatefulOutput, StatefulPlan};
use crate::context::Context;
use crate::partitioner::{Placement, split_by_partition};
use crate::{Error, TopicView, check_not_internal};
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset, TopicId, TopicPartition};
use std::collections::BTreeSet;

/// Makes the outputs match the state of `checkpoint`. Returns the id of the first output topic.
pub(super) async fn prepare(
    context: &Context,
    plan: &StatefulPlan,
    checkpoint: Option<&Checkpoint>,
) -> Result<Option<TopicId>, Error> {
    let is_view = plan.mode == StatefulMode::View;
    let mut ids = Vec::new();
    for output in &plan.outputs {
        check_not_internal(&output.topic)?;
        if let Some(checkpoint) = checkpoint.filter(|_| is_view && ids.is_empty()) {
            check_results(context, output, checkpoint.output).await?;
        }
        ids.push(match context.topics.topic(&output.topic) {
            None => {
                context
                    .topics
                    .create(&output.topic, output.partitions, &output.configs)
                    .await?
                    .id
            }
            Some(topic) if is_view && checkpoint.is_none() => {
                clear(context, output, &topic).await?
            }
            Some(topic) => topic.id,
        });
    }
    Ok(ids.first().copied())
}

/// Checks that the topic of a view still has all results, and that every key stays in its
/// partition.
pub(super) async fn check_results(
    context: &Context,
    output: &StatefulOutput,
    id: Option<TopicId>,
) -> Result<(), Error> {
    let change = match context
        .topics
        .topic(&output.topic)
        .filter(|topic| Some(topic.id) == id)
    {
        Some(topic) if topic.partitions != output.partitions => "got more partitions",
        Some(topic) => match is_truncated(context, &topic).await? {
            true => "has lost records through retention",
            false => return Ok(()),
        },
        None => "was deleted",
    };
    let message = format!(
        "the topic {:?} with the results {change}: reset to earliest to compute them again",
        output.topic
    );
    Err(Error::new(ErrorKind::Invalid, message))
}

async fn is_truncated(context: &Context, topic: &TopicView) -> Result<bool, Error> {
    for partition in topic.topic_partitions() {
        if context.topics.bounds(partition).await?.log_start > Offset::ZERO {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes all results. Consumers of a compacted topic get tombstones; any other topic is created
/// again.
async fn clear(
    context: &Context,
    output: &StatefulOutput,
    topic: &TopicView,
) -> Result<TopicId, Error> {
    let is_compacted = output
        .configs
        .get("cleanup.policy")
        .is_some_and(|policy| policy == "compact");
    let is_unusable = topic.partitions != output.partitions || is_truncated(context, topic).await?;
    for partition in topic.topic_partitions() {
        let bounds = context.topics.bounds(partition).await?;
        if is_compacted && !is_unusable {
            let reader = RangeReader::new(
                topic.name.clone(),
                partition,
                bounds.log_start..bounds.high_watermark,
            );
            delete_keys(context, partition, reader).await?;
        } else if is_unusable || bounds.high_watermark > Offset::ZERO {
            context.topics.delete(topic).await?;
            let mut configs = topic.configs.clone();
            configs.extend(output.configs.clone());
            return Ok(context
                .topics
                .create(&topic.name, output.partitions, &configs)
                .await?
                .id);
        }
    }
    Ok(topic.id)
}

async fn delete_keys(
    context: &Context,
    partition: TopicPartition,
    mut reader: RangeReader,
) -> Result<(), Error> {
    let mut keys = BTreeSet::new();
    while let Some(records) = reader.read(context).await? {
        for (key, value) in records.keys.iter().zip(records.values.iter()) {
            let Some(key) = key else { continue };
            if value.is_some() {
                keys.insert(key.to_vec());
            } else {
                keys.remove(key);
            }
        }
    }
    let mut tombstones = Columns::default();
    let now = context.runtime.clock.now().0;
    keys.into_iter()
        .for_each(|key| tombstones.push(now, Some(&key), None, []));
    // The overhead of a record can be several times the size of a short key.
    let bytes_max = context.config.append_bytes_max / 8;
    let chunks = split_by_partition(
        &tombstones,
        &Placement {
            partitions: 1,
            keyless_partition: 0,
            bytes_max,
            timestamp: &|_| now,
        },
    );
    for chunk in chunks {
        context.topics.append(partition, &chunk.records).await?;
    }
    Ok(())
}
