//! Creation of schedules. Their other routes are those of all deployments.

use super::deployments::{Deploy, deploy, deploy_doc, remove};
use crate::api::Api;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::Caller;
use millstream_events::{RuleSpec, Schedule, ScheduleSpec};
use millstream_task::{
    Deployment, DeploymentKey, DeploymentSpec, DeploymentState, DeploymentStatus,
};
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let spec = json!({"bus": "shop", "expression": "0 6 * * MON-FRI", "time_zone": "Europe/Berlin", "type": "report.due", "data": {}});
    let created = json!({"name": "report", "generation": 1, "next": null, "warnings": []});
    Api::default().post(
        "/v1/schedules",
        create,
        deploy_doc("schedule", "report", spec).response_like(created),
    )
}

/// Adds the spec and the next time to the list entry of a schedule.
pub fn extend_row(
    node: &Node,
    stored: &Deployment,
    status: &DeploymentStatus,
    mut row: Value,
) -> Value {
    if stored.key.kind == ScheduleSpec::KIND {
        let schedule = Schedule::parse(&stored.key.name, &stored.spec).ok();
        let running = schedule.filter(|_| stored.state == DeploymentState::Running);
        let position = status.tasks.first().and_then(|task| task.position.as_ref());
        row["next"] =
            json!(running.and_then(|one| one.next_time(position, node.runtime.clock.now())));
        row["spec"] = stored.spec.clone();
    }
    row
}

/// Returns the schedule that EventBridge's `PutRule` has created for a rule with this spec.
pub fn of_rule(node: &Node, rule: &DeploymentKey, spec: &RuleSpec) -> Option<Deployment> {
    let arn = spec.label("arn")?;
    let stored = node.host.deployment(&ScheduleSpec::key(&rule.name))?;
    (ScheduleSpec::of(&stored)?.subject? == arn).then_some(stored)
}

/// Deletes the schedule of a rule, if it has one. Other kinds have none.
pub async fn delete_of_rule(node: &Node, caller: &Caller, rule: &DeploymentKey) -> ApiResult<()> {
    let stored = node.host.deployment(rule);
    if let Some(schedule) = stored.and_then(|stored| of_rule(node, rule, &RuleSpec::of(&stored)?)) {
        remove(node, caller, schedule.key, false).await?;
    }
    Ok(())
}

async fn create(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    body: JsonBody<Deploy>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    let stored = node.host.deployment(&ScheduleSpec::key(&body.0.name));
    let spec = super::changes::whole_spec(&node, &caller, stored.as_ref(), &body.0)?;
    let schedule = Schedule::parse(&body.0.name, &spec);
    let (status, Json(mut answer)) = deploy(&node, &caller, ScheduleSpec::KIND, body).await?;
    if let Ok(schedule) = schedule {
        let now = node.runtime.clock.now();
        answer["next"] = json!(schedule.time_after(now));
        answer["warnings"] = json!(schedule.warnings(now));
    }
    Ok((status, Json(answer)))
}
