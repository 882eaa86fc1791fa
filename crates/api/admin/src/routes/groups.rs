//! `/v1/groups`: consumer groups.

use crate::about::About;
use crate::access::{Caller, Right};
use crate::answer::{Answer, Body};
use crate::api::Api;
use crate::authorization::Need;
use crate::ports::{GroupDetail, GroupRow, Node};
use crate::reset::{self, Done, Reset};
use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use millstream_types::ErrorKind;
use serde_json::json;
use std::sync::Arc;

pub fn routes() -> Api {
    let row = json!({"group": "billing", "state": "Stable", "protocol_type": "consumer", "group_type": "classic", "members": 2,
        "lag": 17, "topics": {"orders": 17}});
    let mut detail = row.clone();
    detail["member_details"] =
        json!([{"member_id": "billing-1-6f1c", "client_id": "billing-1", "client_host": "127.0.0.1"}]);
    detail["offsets"] = json!([{"topic": "orders", "partition": 0, "offset": 383, "high_watermark": 400, "lag": 17,
        "member": "billing-1-6f1c"}]);
    let moved = json!({"group": "billing", "applied": false, "partitions": [{"topic": "orders", "partition": 0, "old_offset": 383,
        "new_offset": 0, "read_again": 383, "skipped": 0}]});
    let reset_about =
        About::new("Reset the committed offsets of a group without members. With `dry_run`, only return the plan.")
            .needs(Need::Named(|name| Right::ChangeGroup(name)))
            .unaudited();
    Api::default()
        .get(
            "/v1/groups",
            list,
            About::new("List the consumer groups.").needs(Need::Login).gives::<Vec<GroupRow>>(json!([row])),
        )
        .get(
            "/v1/groups/{name}",
            describe,
            About::new("Show a group.")
                .needs(Need::Named(|name| Right::DescribeGroup(name)))
                .gives::<GroupDetail>(detail),
        )
        .delete(
            "/v1/groups/{name}",
            delete,
            About::new("Delete a group without members.")
                .needs(Need::Named(|name| Right::ChangeGroup(name)))
                .status(204),
        )
        .post(
            "/v1/groups/{name}/reset",
            reset,
            reset_about
                .takes::<Reset>(json!({"topics": ["orders"], "to": "earliest", "dry_run": true}))
                .gives::<Done>(moved),
        )
}

async fn list(State(node): State<Arc<Node>>, caller: Caller) -> Answer<Json<Vec<GroupRow>>> {
    let mut rows = node.groups.list().await?;
    rows.retain(|row| caller.may(Right::DescribeGroup(&row.group)));
    rows.iter_mut().for_each(|row| hide_topics(&caller, row));
    Ok(Json(rows))
}

async fn describe(
    State(node): State<Arc<Node>>,
    caller: Caller,
    Path(name): Path<String>,
) -> Answer<Json<GroupDetail>> {
    let mut group = node.groups.describe(&name).await?;
    hide_topics(&caller, &mut group.row);
    group.offsets.retain(|offset| group.row.topics.contains_key(&offset.topic));
    Ok(Json(group))
}

async fn delete(State(node): State<Arc<Node>>, Path(name): Path<String>) -> Answer<StatusCode> {
    let deleted = node.groups.delete(&name).await;
    if deleted.as_ref().is_err_and(|error| error.kind == ErrorKind::Conflict) {
        reset::refuse_members(&node.groups.describe(&name).await?, "it can't be deleted")?;
    }
    deleted?;
    Ok(StatusCode::NO_CONTENT)
}

async fn reset(
    State(node): State<Arc<Node>>,
    caller: Caller,
    Path(name): Path<String>,
    Body(request): Body<Reset>,
) -> Answer<Json<Done>> {
    Ok(Json(reset::reset(&node, &caller, &name, &request).await?))
}

/// Removes the topics that the caller may not see, and their lag.
fn hide_topics(caller: &Caller, row: &mut GroupRow) {
    row.topics.retain(|topic, _| caller.may(Right::Describe(topic)));
    row.lag = row.topics.values().sum();
}
