//! Waits for the changed objects that can run.

use super::{DEFAULT_TIMEOUT, Options};
use crate::error::Error;
use crate::http::{Client, rows, segment};
use crate::project::plan::{Plan, meet};
use crate::project::{Id, Kind};
use millstream_task::object::texts;
use serde_json::Value;
use std::collections::BTreeSet;

/// Waits until the deployments among `objects` have processed their inputs. Leaves out those that
/// are paused, or follow one that is.
pub async fn until_passed(client: &Client, objects: &[Id], options: &Options) -> Result<(), Error> {
    let mut all = rows(client.get("/v1/objects?health=false").await?["objects"].take());
    all.retain(|row| row["has_tasks"] == true && row["kind"] != "alert");
    let mut held = Vec::new();
    let is_held =
        |row: &Value, held: &[String]| row["paused"] == true || meet(&texts(&row["inputs"]), held);
    while let Some(at) = all.iter().position(|row| is_held(row, &held)) {
        let row = all.swap_remove(at);
        held.extend([texts(&row["outputs"]), texts(&row["dead_letters"])].concat());
    }
    let can_run = objects.iter().filter(|id| find(&all, id).is_some());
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
    let all = rows(client.get("/v1/objects").await?["objects"].take());
    for id in plan.steps.iter().map(|step| &step.id) {
        if let Some(row) = find(&all, id).filter(|row| row["health"]["state"] == "failed") {
            let text = row["health"]["problems"][0]["message"].as_str();
            let parts = text.and_then(|text| text.split_once(": "));
            let (_, error) = parts.unwrap_or(("", "see its log"));
            eprintln!("warning: {id} has failed: {error}");
        }
    }
    Ok(())
}

/// Prints the warnings that a deploy of these functions and rules would print.
pub async fn print_warnings(client: &Client, changed: &[Id]) {
    for id in changed {
        let path = format!("/v1/{}s/{}", id.kind.as_str(), segment(&id.name));
        // The request fails for an object that the apply has deleted.
        if matches!(id.kind, Kind::Function | Kind::Rule)
            && let Ok(described) = client.get(&path).await
            && let Some(warning) = described["warning"].as_str()
        {
            eprintln!("warning: {id}: {warning}");
        }
    }
}

fn find<'a>(objects: &'a [Value], id: &Id) -> Option<&'a Value> {
    let mut all = objects.iter();
    all.find(|row| row["kind"] == id.kind.as_str() && row["name"] == id.name)
}
