//! Creation of alerts. Their other routes are those of all deployments.

use super::buses::create_bus;
use super::changes::whole_spec;
use super::deployments::{Deploy, add_defaults, deploy, deploy_doc};
use crate::api::Api;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::{Caller, Intent};
use millstream_events::{AlertSpec, Alerts, Buses};
use millstream_operations::Format;
use millstream_task::{Deployment, DeploymentSpec, DeploymentStatus, Error};
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let spec = json!({"sql": "SELECT sku, n FROM stock WHERE n < 5", "to": "https://hooks.example.com/secret",
        "heartbeat": null, "every_seconds": 30, "for_seconds": 60, "resolve_after_seconds": 300});
    Api::default().post(
        "/v1/alerts",
        create,
        deploy_doc("alert", "low", spec)
            .response_like(json!({"name": "low", "generation": 1, "bus": "system.low"})),
    )
}

/// Adds the masked spec and the firing keys to the list entry of an alert.
pub fn extend_row(node: &Node, stored: &Deployment, status: &DeploymentStatus, row: &mut Value) {
    if stored.key.kind == AlertSpec::KIND {
        let position = status.tasks.first().and_then(|task| task.position.as_ref());
        row["firing"] = json!(Alerts::firing(position));
        row["spec"] = node.host.masked_spec(stored.key.kind, &stored.spec);
    }
}

async fn create(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    body: JsonBody<Deploy>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    let key = AlertSpec::key(&body.0.name);
    let mut spec = whole_spec(&node, &caller, node.host.deployment(&key).as_ref(), &body.0)?;
    add_defaults(&node, &key, &key.name, &mut spec);
    caller.require_for(Intent::Store(&spec), &key)?;
    node.host.validate(&key, spec.clone()).await?;
    let spec = AlertSpec::parse(&key.name, &spec).map_err(Error::from)?;
    if let Some(sql) = &node.sql {
        // Planning finds unknown tables and columns. The rows are not read.
        let planned = sql.query(&caller, spec.query(), Vec::new(), Format::Json);
        drop(planned.await?);
    }
    let has_bus = || node.topics.topic(&Buses::topic(spec.bus())).is_some();
    if !has_bus() {
        let created = create_bus(&node, &caller, spec.bus(), Some(1)).await;
        // Another request may have created it meanwhile.
        created.or_else(|error| has_bus().then_some(()).ok_or(error))?;
    }
    let (status, Json(mut answer)) = deploy(&node, &caller, key.kind, body).await?;
    answer["bus"] = json!(spec.bus());
    Ok((status, Json(answer)))
}
