//! Waits for the changed objects that can run.

use super::{DEFAULT_TIMEOUT, Options};
use crate::error::Error;
use crate::http::{Client, rows};
use crate::project::plan::{Plan, meet};
use crate::project::survey::typed;
use crate::project::{Id, Kind};
use millstream_operations::{Export, ExportedObject};
use serde_json::Value;
use std::collections::BTreeSet;

const KINDS: [Kind; 6] = [
    Kind::Function,
    Kind::Stream,
    Kind::Connector,
    Kind::Rule,
    Kind::Schedule,
    Kind::Delay,
];

/// Waits until the deployments among `objects` have processed their inputs. Leaves out those that
/// are paused, or follow one that is.
pub async fn until_passed(client: &Client, objects: &[Id], options: &Options) -> Result<(), Error> {
    let all = deployments(client).await?;
    let held = held_by_pauses(client, &all).await?;
    let can_run = objects
        .iter()
        .filter(|id| find(&all, id).is_some() && !held.contains(id));
    let names = Vec::from_iter(BTreeSet::from_iter(can_run.map(ToString::to_string)));
    if names.is_empty() {
        return Ok(());
    }
    let timeout = options.timeout.unwrap_or(DEFAULT_TIMEOUT);
    crate::commands::wait::until_passed(client, &names, timeout)
        .await
        .map(drop)
}

/// Names the project's deployments that have failed. An apply that is repeated after such a failure
/// has no changes, and would say nothing of it.
pub async fn warn_of_failures(client: &Client, plan: &Plan) -> Result<(), Error> {
    let all = deployments(client).await?;
    for id in plan.steps.iter().map(|step| &step.id) {
        if let Some(row) = find(&all, id).filter(|row| row["state"] == "failed") {
            let error = row["error"].as_str().unwrap_or_default();
            eprintln!("warning: {id} has failed: {error}");
        }
    }
    Ok(())
}

async fn deployments(client: &Client) -> Result<Vec<(Kind, Value)>, Error> {
    let mut all = Vec::new();
    for kind in KINDS {
        let listed = rows(client.get(&format!("/v1/{}s", kind.as_str())).await?);
        all.extend(listed.into_iter().map(|row| (kind, row)));
    }
    Ok(all)
}

fn find<'a>(deployments: &'a [(Kind, Value)], id: &Id) -> Option<&'a Value> {
    let kind = match id.kind {
        Kind::View => Kind::Stream,
        other => other,
    };
    let mut all = deployments.iter();
    let (_, row) = all.find(|(one, row)| *one == kind && row["name"] == id.name)?;
    Some(row)
}

/// Returns the paused objects and their readers. A paused one has no outputs in its status.
async fn held_by_pauses(client: &Client, all: &[(Kind, Value)]) -> Result<Vec<Id>, Error> {
    let mut held = Vec::new();
    if all.iter().all(|(_, row)| row["state"] != "paused") {
        return Ok(held);
    }
    let stored: Export = typed(client.get("/v1/export").await?)?;
    let with_id = |one: ExportedObject| Some((Id::new(Kind::named(&one.kind)?, &one.name), one));
    let mut others = Vec::from_iter(stored.objects.into_iter().filter_map(with_id));
    let mut topics: Vec<String> = Vec::new();
    while let Some(at) = others.iter().position(|(id, one)| {
        find(all, id).is_some_and(|row| row["state"] == "paused") || meet(&one.reads, &topics)
    }) {
        let (id, one) = others.swap_remove(at);
        topics.extend(
            one.writes
                .into_iter()
                .filter(|name| name.starts_with("topic/")),
        );
        held.push(id);
    }
    Ok(held)
}
