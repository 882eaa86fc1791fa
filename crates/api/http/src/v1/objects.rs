//! `/v1/objects`: the kinds of this node, and the graph of all objects with their health.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::response::ApiResult;
use crate::route_doc::RouteDoc;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::{Caller, Right};
use millstream_operations::ObjectHealth;
use millstream_task::object::{About, Graph, Object};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Deserialize)]
struct Options {
    #[serde(default)]
    health: Option<bool>,
}

pub fn routes() -> Api {
    let kind = json!({"kind": "rule", "path": "/v1/rules", "verbs": ["create", "list"], "has_progress": true});
    let object = json!({"kind": "rule", "name": "big", "path": "/v1/rules/big", "generation": 1, "author": "ann", "project": "shop",
        "has_progress": true, "has_tasks": true, "paused": false, "inputs": ["bus.shop"], "by_key": [], "outputs": ["big"],
        "dead_letters": ["rules.bus.shop.dead-letters"], "owned": [], "uses": ["function/enrich"],
        "health": {"state": "running", "backlog": 12, "oldest_seconds": 3, "problems": []}});
    let in_sql = json!({"kind": "sql-function", "path": null, "verbs": [], "has_progress": false});
    let mut hidden = object.clone();
    hide(&mut hidden);
    let doc = RouteDoc::new(
        "List the kinds of objects, and all objects with their topics, authors, projects and health. An object that the caller may not list has no name, and only the topics that the caller may describe.",
    )
    .needs(Permission::Login)
    .query("health", "`false` measures nothing, and asks no other node.")
    .response_like(json!({"kinds": [kind, in_sql], "objects": [object, hidden]}));
    let take_doc = RouteDoc::new(
        "Become the author of a plain view, a queue, a webhook or another object without tasks.",
    )
    .needs(Permission::Login)
    .status(204);
    Api::default().get("/v1/objects", list, doc).post(
        "/v1/objects/{kind}/{name}/take-over",
        take_over,
        take_doc,
    )
}

/// Returns the graph with the names that the queries of plain views and alerts read.
pub async fn graph_with_queries(node: &Node) -> ApiResult<Arc<Graph>> {
    let graph = node.access.graph();
    if let Some(sql) = &node.sql {
        sql.find_query_names(&graph).await?;
    }
    Ok(graph)
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Query(options): Query<Options>,
) -> ApiResult<Json<Value>> {
    let graph = graph_with_queries(&node).await?;
    let health = match options.health {
        Some(false) => Arc::default(),
        _ => node.problems.health().await,
    };
    let kind = |about: &About| json!({"kind": about.noun, "path": path(about), "verbs": about.verbs, "has_progress": about.has_progress});
    let kinds = Value::from_iter(node.access.kinds().all().iter().map(|one| kind(&one.about)));
    let rows = (graph.objects()).filter_map(|one| row(&caller, &graph, one, health.get(&one.id)));
    Ok(Json(
        json!({"kinds": kinds, "objects": Value::from_iter(rows)}),
    ))
}

async fn take_over(
    Extension(caller): Extension<Caller>,
    Path((kind, name)): Path<(String, String)>,
) -> ApiResult<StatusCode> {
    caller.take_over(&kind, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn path(about: &About) -> Option<String> {
    (!about.path.is_empty()).then(|| format!("/v1/{}", about.path))
}

/// Empties the fields that need the permission to list an object.
fn hide(row: &mut Value) {
    for field in ["name", "path", "generation", "author", "project", "health"] {
        row[field] = Value::Null;
    }
    row["uses"] = json!([]);
}

fn row(
    caller: &Caller,
    graph: &Graph,
    object: &Object,
    health: Option<&ObjectHealth>,
) -> Option<Value> {
    let Object { id, footprint, .. } = object;
    let about = &object.kind.about;
    let is_listed = caller.may_list(object);
    let mut row = json!({"kind": id.kind, "has_progress": about.has_progress,
        "has_tasks": object.key.is_some(), "paused": object.is_paused});
    let mut has_topics = false;
    for (field, mut topics) in [
        ("inputs", object.inputs()),
        ("by_key", footprint.by_key.clone()),
        ("outputs", footprint.all_outputs()),
        ("dead_letters", footprint.dead_letters.clone()),
        ("owned", footprint.owned.clone()),
    ] {
        topics.retain(|topic| is_listed || caller.may(Right::Describe(topic)));
        has_topics |= !topics.is_empty();
        row[field] = json!(topics);
    }
    if !is_listed {
        hide(&mut row);
        return has_topics.then_some(row);
    }
    let queried = object.query_names.get().into_iter().flatten();
    let called = queried.filter(|id| graph.get(id).is_some());
    let uses = footprint.uses.iter().chain(called).map(ToString::to_string);
    row["uses"] = json!(BTreeSet::from_iter(uses));
    row["name"] = json!(id.name);
    row["path"] = json!(path(about).map(|all| format!("{all}/{}", id.name)));
    row["generation"] = json!(object.generation);
    row["author"] = json!(object.author.as_ref().map(|author| &author.user));
    row["project"] = json!(graph.project_of(id));
    let mut health = health.cloned();
    for problem in health.iter_mut().flat_map(|one| &mut one.problems) {
        let message = std::mem::take(&mut problem.message);
        problem.message = if caller.may_see_errors(object) {
            millstream_task::Held::hide_writer(message, |it| caller.may_list_id(it))
        } else {
            "the details need the permission to read its inputs".to_owned()
        };
    }
    row["health"] = json!(health);
    Some(row)
}
