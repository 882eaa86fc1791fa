//! Waits for the changed objects that can run.

use super::{DEFAULT_TIMEOUT, Options};
use crate::error::Error;
use crate::http::{Client, rows};
use crate::project::{Id, Kind};
use serde_json::Value;
use std::collections::BTreeSet;

/// Waits until the deployments among `objects` have processed their inputs. Leaves out those that
/// are paused, or follow one that is.
pub async fn until_passed(client: &Client, objects: &[Id], options: &Options) -> Result<(), Error> {
    let mut running = Vec::new();
    for kind in [
        Kind::Function,
        Kind::Stream,
        Kind::Connector,
        Kind::Rule,
        Kind::Schedule,
    ] {
        let listed = rows(client.get(&format!("/v1/{}s", kind.as_str())).await?);
        running.extend(listed.into_iter().map(|row| (kind, row)));
    }
    let mut held: Vec<Value> = Vec::new();
    while let Some(at) = running.iter().position(|(_, row)| is_held(row, &held)) {
        let (_, row) = running.swap_remove(at);
        held.extend(rows(row["outputs"].clone()));
        held.push(row["dead_letter_topic"].clone());
    }
    let can_run = |id: &&Id| {
        let kind = if id.kind == Kind::View {
            Kind::Stream
        } else {
            id.kind
        };
        running
            .iter()
            .any(|(one, row)| *one == kind && row["name"] == id.name)
    };
    let names = BTreeSet::from_iter(objects.iter().filter(can_run).map(ToString::to_string));
    let names = Vec::from_iter(names);
    if names.is_empty() {
        return Ok(());
    }
    let timeout = options.timeout.unwrap_or(DEFAULT_TIMEOUT);
    crate::commands::wait::until_passed(client, &names, timeout)
        .await
        .map(drop)
}

fn is_held(deployment: &Value, held_topics: &[Value]) -> bool {
    let mut inputs = deployment["inputs"].as_array().into_iter().flatten();
    deployment["state"] == "paused" || inputs.any(|topic| held_topics.contains(topic))
}
