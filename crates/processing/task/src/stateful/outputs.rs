//! Output topics of a stateful task: creates them, and clears those of a view that is computed
//! again.

use super::changelog::Checkpoint;
use super::{StatefulOutput, StatefulPlan};
use crate::context::Context;
use crate::{DeploymentStatus, Error, TopicView, check_not_internal, dead_letter_options};
use millstream_types::{ErrorKind, PRIMARY_KEY, TopicId, primary_key_columns};
use std::collections::BTreeMap;

/// Size from which a new topic of late rows loses its oldest ones.
const LATE_ROWS_BYTES_MAX: u64 = 1 << 30;

/// Content of the topic of a view.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Results {
    Current,
    /// The results of an earlier state. New ones go to the changelog; see [`super::staging`].
    Old,
    /// The first results of a computation that has not caught up.
    Partial,
}

impl Results {
    /// Returns the content that the first output has after [`prepare_view`].
    pub(super) async fn of(
        context: &Context,
        plan: &StatefulPlan,
        checkpoint: Option<&Checkpoint>,
    ) -> Result<Self, Error> {
        Ok(match (checkpoint, plan.outputs.first()) {
            (Some(checkpoint), _) if checkpoint.is_staging => Self::Old,
            (Some(checkpoint), _) if checkpoint.is_partial => Self::Partial,
            (None, Some(output)) => match context.topics.topic(&output.topic) {
                Some(topic)
                    if is_kept(context, output, &topic).await?
                        && has_records(context, &topic).await? =>
                {
                    Self::Old
                }
                _ => Self::Partial,
            },
            _ => Self::Current,
        })
    }

    pub(super) fn report(self, status: &mut DeploymentStatus) {
        status.recomputing = self == Self::Old;
        status.partial = self == Self::Partial;
    }
}

/// Makes the outputs of a view match the state of `checkpoint`. Returns the id of the first.
/// `is_replacement` is set from the second generation on, whose deploy may have deleted the outputs.
pub(super) async fn prepare_view(
    context: &Context,
    plan: &StatefulPlan,
    checkpoint: Option<&Checkpoint>,
    is_replacement: bool,
) -> Result<Option<TopicId>, Error> {
    let mut ids = Vec::new();
    for output in &plan.outputs {
        check_not_internal(&output.topic)?;
        if let Some(checkpoint) = checkpoint
            && ids.is_empty()
        {
            check_results(context, output, checkpoint.output).await?;
        }
        let inputs: Option<&[TopicView]> = ids.is_empty().then(Default::default);
        ids.push(match context.topics.topic(&output.topic) {
            None if is_replacement => {
                let configs = configs(context, output, inputs)?;
                let topics = &context.topics;
                topics
                    .renew(&output.topic, output.partitions, &configs)
                    .await?
                    .id
            }
            None => create(context, output, inputs).await?,
            Some(topic) if checkpoint.is_none() => clear(context, output, &topic).await?,
            Some(topic) => topic.id,
        });
        // A new statement can rename the key's columns, and keep the topic.
        let key = output.configs.get(PRIMARY_KEY);
        let key = primary_key_columns(key.map_or("", String::as_str));
        context.topics.declare_key(&output.topic, &key).await?;
    }
    Ok(ids.first().copied())
}

/// Creates the missing outputs of a stream. Returns the id of the first.
pub(super) async fn prepare_stream(
    context: &Context,
    plan: &StatefulPlan,
    streams: &[TopicView],
) -> Result<Option<TopicId>, Error> {
    let mut ids = Vec::new();
    for output in &plan.outputs {
        check_not_internal(&output.topic)?;
        ids.push(match context.topics.topic(&output.topic) {
            None => create(context, output, ids.is_empty().then_some(streams)).await?,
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
        Some(topic) => {
            if context.topics.has_lost_start(&topic).await? {
                "has lost records through retention"
            } else {
                return Ok(());
            }
        }
        None => "was deleted",
    };
    let message = format!(
        "the topic {:?} with the results {change}: reset to earliest to compute them again",
        output.topic
    );
    Err(Error::new(ErrorKind::Invalid, message))
}

async fn create(
    context: &Context,
    output: &StatefulOutput,
    inputs: Option<&[TopicView]>,
) -> Result<TopicId, Error> {
    let configs = configs(context, output, inputs)?;
    let created = context
        .topics
        .create(&output.topic, output.partitions, &configs);
    Ok(created.await?.id)
}

/// Returns the options of a new output. The first one has the results, which get the timestamps
/// of the `inputs`. The other one has the late rows, which only a limit of bytes removes.
fn configs(
    context: &Context,
    output: &StatefulOutput,
    inputs: Option<&[TopicView]>,
) -> Result<BTreeMap<String, String>, Error> {
    let mut configs = if let Some(inputs) = inputs {
        context.output_configs(inputs)?
    } else {
        let mut late = dead_letter_options();
        late.insert(
            "retention.bytes".to_owned(),
            LATE_ROWS_BYTES_MAX.to_string(),
        );
        late
    };
    configs.extend(output.configs.clone());
    Ok(configs)
}

/// Creates a used topic again, unless [`super::staging`] can replace its results by key.
async fn clear(
    context: &Context,
    output: &StatefulOutput,
    topic: &TopicView,
) -> Result<TopicId, Error> {
    if is_kept(context, output, topic).await? {
        return Ok(topic.id);
    }
    let mut empty = topic.clone();
    empty.partitions = output.partitions;
    empty.configs.extend(output.configs.clone());
    Ok(context.topics.recreate(&empty).await?.id)
}

async fn is_kept(
    context: &Context,
    output: &StatefulOutput,
    topic: &TopicView,
) -> Result<bool, Error> {
    let is_usable =
        topic.partitions == output.partitions && !context.topics.has_lost_start(topic).await?;
    Ok(is_usable && (is_compacted(output) || !has_records(context, topic).await?))
}

fn is_compacted(output: &StatefulOutput) -> bool {
    output
        .configs
        .get("cleanup.policy")
        .is_some_and(|policy| policy == "compact")
}

async fn has_records(context: &Context, topic: &TopicView) -> Result<bool, Error> {
    // Without a checkpoint, only aborted records follow a new beginning.
    if topic.beginning.run.is_some() {
        return Ok(false);
    }
    for partition in topic.topic_partitions() {
        let bounds = context.topics.bounds(partition).await?;
        if bounds.high_watermark > bounds.beginning {
            return Ok(true);
        }
    }
    Ok(false)
}
