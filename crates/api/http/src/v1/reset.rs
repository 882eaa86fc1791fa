//! The action `reset` of a deployment.

use crate::ports::Node;
use crate::response::{ApiResult, invalid};
use millstream_access::Caller;
use millstream_operations::TopicPosition;
use millstream_task::{DeploymentKey, Error};
use millstream_types::ErrorKind;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Reset {
    to: String,
    #[serde(default)]
    partition: Option<String>,
    #[serde(default)]
    accept_duplicates: bool,
}

/// Resets a deployment, and returns the harm that the request has accepted. The message of a
/// refusal starts with that harm, by which clients recognize it.
pub(super) async fn run(
    node: &Node,
    caller: &Caller,
    key: &DeploymentKey,
    reset: &Reset,
) -> ApiResult<Vec<String>> {
    let position = (reset.to != "skip").then(|| TopicPosition::parse(&reset.to));
    let to = position.transpose()?.map(TopicPosition::to_reset_target);
    // A delay has an input of its own. The reset of that partition keeps the waiting records.
    let graph = node.access.graph();
    let object = graph.find(key.kind.as_str(), &key.name);
    let own = object.and_then(|one| Some(format!("{}:0", one.footprint.own_input()?)));
    let partition = reset.partition.as_deref().or(own.as_deref());
    let partition = partition.map(parse_partition).transpose()?;
    if to.is_some() || partition.is_some() {
        node.host.check_table_reset(key, partition, to).await?;
    }
    let harms = match to {
        Some(to) if node.host.goes_back(key, partition, to).await? => {
            caller.harm_of_repeat(&node.host, key).await
        }
        _ => Vec::new(),
    };
    if !harms.is_empty() && !reset.accept_duplicates {
        let is_step = ["function", "stream"].contains(&key.kind.as_str());
        let name = if is_step { key.name.as_str() } else { "NAME" };
        let message = format!(
            "{}\nA reset adds results to the earlier ones, and `millstream reprocess {name}` replaces those of a function or stream. To reset all the same, add --yes (\"accept_duplicates\": true)",
            harms.join("\n")
        );
        return Err(Error::new(ErrorKind::Conflict, message).into());
    }
    match (partition, to) {
        (Some(partition), _) => node.host.reset_partition(key, partition, to).await?,
        (None, Some(to)) => node.host.reset(key, to).await?,
        (None, None) => return Err(invalid(PARTITION_ADVICE)),
    };
    Ok(harms)
}

const PARTITION_ADVICE: &str =
    "name one partition with its topic, as in --partition orders:2 (\"partition\": \"orders:2\")";

fn parse_partition(text: &str) -> ApiResult<(&str, i32)> {
    let parts = text.split_once(':');
    let parsed = parts.and_then(|(topic, index)| Some((topic, index.parse().ok()?)));
    parsed.ok_or_else(|| invalid(PARTITION_ADVICE))
}
