//! `/v1/functions/{name}/state`: the committed state of one key.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::response::{ApiResult, not_found};
use crate::route_doc::RouteDoc;
use crate::v1::functions::components;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use base64::prelude::{BASE64_STANDARD, Engine};
use millstream_access::{Caller, Intent};
use millstream_operations::format_time;
use millstream_task::DeploymentSpec;
use millstream_task::function_spec::FunctionSpec;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let doc = RouteDoc::new(
        "Get the committed state of one key of a function: its value, timer and expiry. A value that is not JSON comes in Base64, which `encoding` says.",
    )
    .needs(Permission::Login)
    .query("key", "The key. That of a polling source is `source`.")
    .response_like(json!({"key": "ada", "value": {"orders": 3}, "encoding": "json", "timer": "2026-01-31T12:00:00.000Z", "expiry": null}));
    Api::default().get("/v1/functions/{name}/state", state, doc)
}

#[derive(Deserialize)]
struct Lookup {
    key: String,
}

async fn state(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(Lookup { key }): Query<Lookup>,
) -> ApiResult<Json<Value>> {
    // State can have more than the topics show, such as the token of an API.
    caller.check(&caller.target(Intent::Control, "function", &name))?;
    let stored = node.host.deployment(&FunctionSpec::key(&name));
    let function = stored
        .filter(|stored| caller.may_see(stored))
        .ok_or_else(|| {
            not_found(format!(
                "function {name:?} does not exist; `millstream function list` shows all"
            ))
        })?;
    let state = components(&node)?.state(&function, key.as_bytes()).await?;
    let state = state.ok_or_else(|| {
        not_found(format!(
            "function {name:?} has no state for the key {key:?}"
        ))
    })?;
    let bytes = state.value.as_deref().unwrap_or(b"null");
    let (value, encoding) = match serde_json::from_slice::<Value>(bytes) {
        Ok(value) => (value, "json"),
        Err(_) => (json!(BASE64_STANDARD.encode(bytes)), "base64"),
    };
    Ok(Json(json!({
        "key": key, "value": value, "encoding": encoding,
        "timer": state.timer.and_then(format_time), "expiry": state.expiry.and_then(format_time),
    })))
}
