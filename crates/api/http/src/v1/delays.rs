//! Creation of delays, and their waiting records. Their other routes are those of all deployments.

use super::deployments::{Deploy, deploy, deploy_doc};
use crate::api::Api;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::Caller;
use millstream_events::{Delay, DelaySpec};
use millstream_operations::format_time;
use millstream_task::DeploymentSpec;
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let spec = json!({"dead_letter_topic": "orders.delayed.dead-letters", "state_bytes": 256 << 20, "waiting_bytes": 1 << 30});
    Api::default().post("/v1/delays", create, deploy_doc("delay", "orders", spec))
}

/// Adds the waiting records to the list entry of a delay. They are null while the log cannot be read.
pub async fn extend_row(node: &Node, row: &mut Value) {
    let name = row["name"].as_str().unwrap_or_default().to_owned();
    let waiting = Delay::waiting(node.topics.as_ref(), &name).await.ok();
    row["waiting"] = json!(waiting.map(|waiting| waiting.records));
    row["next_due"] = json!(waiting.and_then(|waiting| format_time(waiting.next_due?)));
    // The status of a delay that was paused at its node's start has no topics.
    row["inputs"] = json!([Delay::topic(&name)]);
    row["outputs"] = json!([name]);
}

async fn create(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    body: JsonBody<Deploy>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    deploy(&node, &caller, DelaySpec::KIND, body).await
}
