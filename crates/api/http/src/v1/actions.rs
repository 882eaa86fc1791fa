//! Actions on a deployment of any kind, such as `pause`, `rollback` and `snapshot`.

use crate::ports::Node;
use crate::response::{ApiResult, invalid, not_found};
use crate::v1::deployments::author;
use crate::v1::functions::uses;
use axum::Json;
use millstream_access::{Caller, Intent};
use millstream_connect::Direction;
use millstream_task::object::{RepeatFlow, skip_notice};
use millstream_task::{DeploymentKey, DeploymentSpec};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Result of an action on a deployment.
#[derive(Default, Serialize, ToSchema)]
pub struct Acted {
    name: String,
    /// Generation after the action.
    generation: Option<u32>,
    /// After `take-over`, the new author.
    #[serde(skip_serializing_if = "Option::is_none")]
    author: Option<String>,
    /// After `restart-failed`, the tasks that have started again.
    #[serde(skip_serializing_if = "Option::is_none")]
    restarted: Option<Vec<String>>,
    /// After `reset`, the repeated results that the request has accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    losses: Option<Vec<String>>,
    /// After `snapshot`, a sentence about the readers that skip unchanged rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    notice: Option<String>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct Rollback {
    #[serde(default)]
    generation: Option<u32>,
}

#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct Tables {
    #[serde(default)]
    tables: Vec<String>,
    #[serde(default)]
    may_drop: bool,
}

pub async fn run(
    node: &Node,
    caller: &Caller,
    key: DeploymentKey,
    verb: &str,
    body: &[u8],
) -> ApiResult<Json<Acted>> {
    let mut result = Acted::default();
    let kind = node.access.kinds().named(key.kind.as_str());
    let has_verb = kind.is_some_and(|kind| kind.about.verbs.contains(&verb));
    if matches!(verb, "reset" | "accept-loss" | "snapshot" | "purge")
        && let Some(stored) = node.host.deployment(&key)
    {
        stored.check_not_member()?;
    }
    match verb {
        "pause" => drop(node.host.pause(&key).await?),
        "resume" => drop(node.host.resume(&key).await?),
        "restart" => drop(node.host.restart(&key).await?),
        "take-over" => {
            let stored = node.host.take_over(&key, caller.author()).await?;
            result.author = author(&stored).map(str::to_owned);
        }
        "restart-failed" => {
            result.restarted = Some(node.host.restart_failed(&key).await?);
        }
        "rollback" => roll_back(node, caller, &key, body).await?,
        "reset" => {
            result.losses = Some(super::reset::run(node, caller, &key, &parse(body)?).await?);
        }
        "accept-loss" => drop(node.host.accept_loss(&key).await?),
        "purge" if has_verb => node.host.purge(&key).await?,
        "snapshot" | "accept" if has_verb => {
            let request = if body.is_empty() {
                Tables::default()
            } else {
                parse(body)?
            };
            if verb == "snapshot" {
                let readers = skipping(node, caller, &key, &request.tables).await;
                result.notice = skip_notice(&readers);
            }
            snapshot_or_accept(node, &key, verb == "snapshot", request).await?;
        }
        other => {
            return Err(not_found(format!(
                "unknown action {other:?}: expected pause, resume, restart, restart-failed, rollback, reset, accept-loss or take-over"
            )));
        }
    }
    result.generation = node.host.deployment(&key).map(|stored| stored.generation);
    result.name = key.name;
    Ok(Json(result))
}

/// Restores an earlier generation, if the caller may store its spec.
async fn roll_back(
    node: &Node,
    caller: &Caller,
    key: &DeploymentKey,
    body: &[u8],
) -> ApiResult<()> {
    let rollback: Rollback = if body.is_empty() {
        Rollback::default()
    } else {
        parse(body)?
    };
    let history = node
        .host
        .deployment(key)
        .map(|stored| stored.history)
        .unwrap_or_default();
    let is_wanted = |generation: u32| {
        rollback
            .generation
            .is_none_or(|wanted| wanted == generation)
    };
    if let Some((_, spec)) = history
        .iter()
        .rfind(|(generation, _)| is_wanted(*generation))
    {
        caller.require_for(Intent::Store(spec), key)?;
        uses::check_generation(node, caller, key, spec)?;
    }
    drop(
        node.host
            .rollback(key, rollback.generation, caller.author())
            .await?,
    );
    Ok(())
}

/// Returns the visible readers that skip the repeats of these tables of a source, or of all.
pub async fn skipping(
    node: &Node,
    caller: &Caller,
    key: &DeploymentKey,
    tables: &[String],
) -> Vec<String> {
    let status = node.host.cluster_status_of(key).await;
    let mut captured = status.and_then(|it| it.progress).unwrap_or_default().tables;
    captured.retain(|one| {
        let is_named =
            |name: &String| one.table == *name || one.table.ends_with(&format!(".{name}"));
        tables.is_empty() || tables.iter().any(is_named)
    });
    let graph = caller.graph();
    let objects = graph.objects().as_slice();
    let flow = RepeatFlow {
        footprints: objects.iter().map(|one| &one.footprint).collect(),
        is_compacted: &|name| node.topics.topic(name).is_some_and(|it| it.is_compacted()),
    };
    let topics = Vec::from_iter(captured.into_iter().map(|one| one.topic));
    let found = flow.skipping(&topics).into_iter().map(|at| &objects[at]);
    let visible = found.filter(|one| caller.may_list(one));
    visible.map(|one| one.id.to_string()).collect()
}

/// Copies tables of a database connector again, or accepts its warnings about them.
async fn snapshot_or_accept(
    node: &Node,
    key: &DeploymentKey,
    is_snapshot: bool,
    Tables { tables, may_drop }: Tables,
) -> ApiResult<()> {
    let stored = node.host.deployment(key);
    let connector = stored.as_ref().and_then(millstream_connect::Spec::of);
    let spec = stored.map(|stored| stored.spec).unwrap_or_default();
    let types = &node.connector_types;
    if connector.and_then(|it| types.direction(&it.kind)) != Some(Direction::Sink) {
        let edit = |position| {
            if is_snapshot {
                Ok(types.snapshot(&spec, position, &tables)?)
            } else {
                Ok(types.accept(&spec, position, &tables)?)
            }
        };
        node.host.edit_positions(key, edit).await?;
    } else if is_snapshot {
        node.host.refill(key, &tables, may_drop).await?;
    } else if tables.is_empty() {
        node.host.accept_warnings(key).await?;
    } else {
        return Err(invalid(format!(
            "connector {:?} is a sink, whose warnings are accepted together: name no table",
            key.name
        )));
    }
    if !is_snapshot {
        node.host.accept_differences(key, &tables).await?;
    }
    Ok(())
}

fn parse<T: serde::de::DeserializeOwned>(body: &[u8]) -> ApiResult<T> {
    crate::json_size::check_containers(body)?;
    serde_json::from_slice(body)
        .map_err(|error| invalid(format!("the request body is invalid: {error}")))
}
