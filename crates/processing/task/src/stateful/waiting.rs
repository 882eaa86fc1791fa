//! Operators that hold records back until they are due: the number of these records.

use super::changelog::{Checkpoint, search_checkpoint, settled_checkpoint};
use crate::{DeploymentKey, Error, RecordCount, Topics};
use millstream_types::{Offset, TimestampMs, TopicPartition};
use serde::{Deserialize, Serialize};

/// The records that an operator holds back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// Number of records.
    pub records: u64,
    /// Time at which the first of them is due.
    pub next_due: Option<TimestampMs>,
}

/// Returns the waiting records at the last commit of a deployment, together with those that it has
/// not read from `input`. It works on every node, and also while the deployment is paused or failed.
///
/// # Errors
/// Errors of the log.
pub async fn committed_waiting(
    topics: &dyn Topics,
    deployment: &DeploymentKey,
    input: Option<TopicPartition>,
) -> Result<Waiting, Error> {
    let held = |last: Option<Checkpoint>| last.and_then(|last| last.waiting).unwrap_or_default();
    let mut last = search_checkpoint(topics, deployment).await?;
    let Some(input) = input else {
        return Ok(held(last));
    };
    let mut position = position_in(last.as_ref(), input);
    if position.is_none() {
        let mut offsets = topics.committed(&deployment.group(), &[input]).await?;
        position = offsets.pop().flatten();
        if position.is_some() {
            // The offset of the first commit can become readable before its checkpoint does.
            last = settled_checkpoint(topics, deployment).await?;
            position = position_in(last.as_ref(), input).or(position);
        }
    }
    let mut waiting = held(last);
    let end = topics.log_end(input).await?;
    let bounds = topics.bounds(input).await?;
    let unread = position.unwrap_or(bounds.log_start)..bounds.high_watermark;
    if !unread.is_empty() {
        waiting.records += topics.count(input, unread).await?.records;
    }
    // An open transaction also hides the committed records after it.
    waiting.records += RecordCount::of_offsets(bounds.high_watermark..end).records;
    Ok(waiting)
}

fn position_in(checkpoint: Option<&Checkpoint>, input: TopicPartition) -> Option<Offset> {
    let (topic, offsets) = checkpoint?.inputs.first()?;
    offsets.first().copied().filter(|_| *topic == input.topic)
}
