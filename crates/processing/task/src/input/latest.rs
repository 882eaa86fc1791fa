//! Start of a deployment at the end of its inputs (`StartAt::Latest`).
//!
//! It applies once to each input name or pattern. A topic that is created later, or again, has only
//! records that are newer than the deployment, and is read from its start. The offsets cannot tell
//! these cases apart, because they are deleted with their topic. So the names are stored beside the
//! positions of sources.

use crate::context::Context;
use crate::input::pattern::Subscription;
use crate::input::start;
use crate::source::positions::Positions;
use crate::{DeploymentKey, Error, StartAt, Topics};
use millstream_types::TimestampMs;
use millstream_types::internal_topics::SOURCE_POSITIONS_TOPIC;
use serde_json::json;
use std::collections::BTreeSet;

/// Task name under which the names of the inputs are stored.
const INPUTS: &str = "inputs";

/// Commits the end offsets of the inputs that the deployment has never had. Afterwards, every
/// partition without an offset is to be read from its start.
pub(crate) async fn skip_old_records(
    (context, positions): (&Context, &Positions),
    key: &DeploymentKey,
    inputs: &Subscription,
    now: TimestampMs,
) -> Result<(), Error> {
    let topics = context.topics.as_ref();
    let owner = owner(key);
    let stored = positions.load(&owner, INPUTS).await?;
    let mut known: BTreeSet<String> = stored
        .and_then(|names| serde_json::from_value(names).ok())
        .unwrap_or_default();
    let new: Vec<&String> = inputs
        .entries()
        .filter(|name| !known.contains(*name))
        .collect();
    if new.is_empty() {
        return Ok(());
    }
    // The offsets of an open transaction would count as missing.
    topics.abort(&key.group()).await?;
    for name in new {
        for topic in inputs.topics_of(topics, name) {
            let partitions: Vec<_> = topic.topic_partitions().collect();
            start::positions(context, &key.group(), &partitions, StartAt::Latest).await?;
        }
        known.insert(name.clone());
    }
    positions
        .store(&owner, INPUTS, Some(&json!(known)), now)
        .await
}

/// Deletes the stored names of a deployment.
pub(crate) async fn forget(
    (topics, positions): (&dyn Topics, &Positions),
    key: &DeploymentKey,
    now: TimestampMs,
) -> Result<(), Error> {
    if topics.topic(SOURCE_POSITIONS_TOPIC).is_none() {
        return Ok(());
    }
    positions.forget(&owner(key), now).await
}

/// Returns a key that no source has, because the names of deployments have no colon.
fn owner(key: &DeploymentKey) -> DeploymentKey {
    DeploymentKey {
        kind: key.kind,
        name: format!("{}:{}", key.kind.as_str(), key.name),
    }
}
