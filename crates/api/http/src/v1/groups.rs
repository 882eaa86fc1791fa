//! `/v1/groups`: consumer groups.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody, invalid};
use crate::route_doc::RouteDoc;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::{Caller, Right};
use millstream_metadata::access::DEAD_LETTER_OPTION;
use millstream_operations::{
    GroupDetail, GroupOptions, GroupRow, Reset, ResetOutcome, check_group_empty,
};
use millstream_task::Error;
use millstream_types::{ErrorKind, GROUP_CONFIGS};
use serde_json::json;
use std::sync::Arc;

pub fn routes() -> Api {
    let row = json!({"group": "billing", "state": "Stable", "protocol_type": "consumer", "group_type": "classic", "members": 2,
        "lag": 17, "lag_estimated": false, "topics": {"orders": 17}});
    let mut detail = row.clone();
    detail["member_details"] = json!([{"member_id": "billing-1-6f1c", "client_id": "billing-1", "client_host": "127.0.0.1"}]);
    detail["offsets"] = json!([{"topic": "orders", "partition": 0, "offset": 383, "high_watermark": 400, "lag": 17,
        "lag_estimated": false, "member": "billing-1-6f1c"}]);
    let moved = json!({"group": "billing", "applied": false, "partitions": [{"topic": "orders", "partition": 0, "old_offset": 383,
        "new_offset": 0, "read_again": 383, "read_again_estimated": false, "skipped": 0, "skipped_estimated": false}]});
    let reset_doc =
        RouteDoc::new("Reset the committed offsets of a group without members. With `dry_run`, only return the plan.")
            .needs(Permission::OnResource(|name| Right::ChangeGroup(name)))
            .unaudited();
    let options = json!({"configs": {"share.retry.backoff.ms": "1000"}});
    Api::default()
        .get(
            "/v1/groups",
            list,
            RouteDoc::new("List the consumer groups.")
                .needs(Permission::Login)
                .response::<Vec<GroupRow>>(json!([row])),
        )
        .get(
            "/v1/groups/{name}",
            describe,
            RouteDoc::new("Show a group.")
                .needs(Permission::OnResource(|name| Right::DescribeGroup(name)))
                .response::<GroupDetail>(detail),
        )
        .patch(
            "/v1/groups/{name}",
            alter,
            RouteDoc::new(
                "Set options of a group, which need not exist. Returns all that are set.",
            )
            .needs(Permission::OnResource(|name| {
                Right::AlterGroupConfigs(name)
            }))
            .request::<GroupOptions>(options.clone())
            .response::<GroupOptions>(options),
        )
        .delete(
            "/v1/groups/{name}",
            delete,
            RouteDoc::new("Delete a group without members.")
                .needs(Permission::OnResource(|name| Right::ChangeGroup(name)))
                .status(204),
        )
        .post(
            "/v1/groups/{name}/reset",
            reset,
            reset_doc
                .request::<Reset>(json!({"topics": ["orders"], "to": "earliest", "dry_run": true}))
                .response::<ResetOutcome>(moved),
        )
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> ApiResult<Json<Vec<GroupRow>>> {
    let mut groups = node.groups.describe_all().await?;
    groups.retain(|group| caller.may(Right::DescribeGroup(&group.row.group)));
    let row = |group| hide_topics(&caller, group).row;
    Ok(Json(groups.into_iter().map(row).collect()))
}

async fn describe(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> ApiResult<Json<GroupDetail>> {
    let group = node.groups.describe(&name).await?;
    Ok(Json(hide_topics(&caller, group)))
}

async fn alter(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(change): JsonBody<GroupOptions>,
) -> ApiResult<Json<GroupOptions>> {
    let known = Vec::from_iter(GROUP_CONFIGS.iter().map(|option| option.name));
    for option in change.configs.keys() {
        if !known.contains(&option.as_str()) {
            let known = known.join(", ");
            return Err(invalid(format!(
                "groups have no option {option:?}: expected one of {known}"
            )));
        }
    }
    if let Some(Some(topic)) = change.configs.get(DEAD_LETTER_OPTION)
        && !topic.trim().is_empty()
    {
        caller.require(Right::Write(topic.trim()))?;
    }
    Ok(Json(node.groups.alter(&name, change).await?))
}

async fn delete(State(node): State<Arc<Node>>, Path(name): Path<String>) -> ApiResult<StatusCode> {
    let deleted = node.groups.delete(&name).await;
    if deleted
        .as_ref()
        .is_err_and(|error| error.kind == ErrorKind::Conflict)
    {
        check_group_empty(&node.groups.describe(&name).await?, "it can't be deleted")?;
    }
    deleted?;
    Ok(StatusCode::NO_CONTENT)
}

async fn reset(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(group): Path<String>,
    JsonBody(request): JsonBody<Reset>,
) -> ApiResult<Json<ResetOutcome>> {
    let now = node.runtime.clock.now();
    request.validate(now)?;
    check_not_deployment_group(&node, &group)?;
    let described = node.groups.describe(&group).await;
    let names = request.select_partitions(described, |topic| {
        node.topics.topic(topic).is_some() && caller.may(Right::Describe(topic))
    })?;
    for name in &names {
        caller.require(Right::Read(
            name.split_once(':').map_or(name, |(topic, _)| topic),
        ))?;
    }
    let outcome = caller.perform_steps(|steps| async move {
        let outcome = request.apply(&*node.topics, &group, &names, now).await?;
        if outcome.applied {
            steps.done(
                &format!("reset offsets to {}", request.to),
                &format!("group:{group}"),
            );
        }
        Ok(outcome)
    });
    Ok(Json(outcome.await?))
}

fn check_not_deployment_group(node: &Node, group: &str) -> Result<(), Error> {
    let Some(owner) = node
        .host
        .deployments()
        .into_iter()
        .find(|stored| stored.key.group() == group)
    else {
        return Ok(());
    };
    let kind = owner.key.kind.as_str();
    let name = owner.key.name;
    let message = format!(
        "group {group:?} belongs to {kind} {name:?}, which has its own offsets: use `millstream {kind} reset {name}`"
    );
    Err(Error::new(ErrorKind::Conflict, message))
}

/// Removes the topics that the caller may not see, and their lag.
fn hide_topics(caller: &Caller, mut group: GroupDetail) -> GroupDetail {
    group
        .offsets
        .retain(|offset| caller.may(Right::Describe(&offset.topic)));
    group.add_up_lags();
    group
}
