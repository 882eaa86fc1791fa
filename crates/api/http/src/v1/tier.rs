//! `/v1/tier`: tiered storage, backup and restore.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody};
use crate::route_doc::RouteDoc;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use futures::StreamExt;
use millstream_access::{Caller, Right};
use millstream_operations::{BackupStatus, RestorePlan, RestoreRequest, TierRow};
use serde::Deserialize;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;
use utoipa::ToSchema;

const JSON_LINES: &str = "application/x-ndjson";

pub fn routes() -> Api {
    let row = json!({"topic": "orders", "partition": 0, "log_start": 0, "local_start": 300, "high_watermark": 400,
        "bytes_hot": 4100, "bytes_waiting": 0, "bytes_cold": 12300, "segments_cold": 3, "failures": [], "error": null});
    let copied = json!({"topic": "orders", "segments": 3, "bytes": 12300, "dropped_bytes": 12300, "lost_offsets": 0});
    let offload_doc = RouteDoc::new(
        "Roll the active segments of a topic and copy all closed segments to the object store immediately.",
    );
    let backup = json!({"enabled": true, "rehearsal": false, "waiting": false, "problem": null,
        "checkpoint": 7, "age_seconds": 42, "old": [], "error": null});
    let plan = json!({"checkpoint": 7, "age_seconds": 42, "whole": true, "subjects": 1, "users": 2, "paused": ["function clean"],
        "topics": [{"topic": "orders", "partitions": 3, "bytes": 12300, "download_bytes": 0}], "warnings": []});
    Api::default()
        .get(
            "/v1/tier",
            status,
            RouteDoc::new("Show the local and remote storage of each partition.")
                .needs(Permission::Login)
                .response::<Vec<TierRow>>(json!([row])),
        )
        .post(
            "/v1/tier/offload",
            offload,
            offload_doc
                .request::<Offload>(json!({"topic": "orders", "drop_local": true}))
                .response_like(copied),
        )
        .get(
            "/v1/tier/backup",
            backup_status,
            RouteDoc::new("Show the age of the backup.")
                .needs(Permission::Login)
                .response::<BackupStatus>(backup.clone()),
        )
        .post(
            "/v1/tier/backup",
            back_up,
            RouteDoc::new("Write a checkpoint of the cluster immediately.")
                .response::<BackupStatus>(backup.clone()),
        )
        .post(
            "/v1/tier/backup/start",
            start_backup,
            RouteDoc::new("Start the backup of the cluster.")
                .response::<BackupStatus>(backup.clone()),
        )
        .post(
            "/v1/tier/backup/end",
            end_backup,
            RouteDoc::new("End the backup of the cluster.")
                .response::<BackupStatus>(backup.clone()),
        )
        .post(
            "/v1/tier/new-cluster",
            new_cluster,
            RouteDoc::new("Take writes without a restore. The bucket stays with its owner.")
                .response::<BackupStatus>(backup),
        )
        .post(
            "/v1/tier/restore/plan",
            plan_restore,
            RouteDoc::new("Check and list what a restore would bring back.")
                .request::<RestoreRequest>(json!({"rehearsal": true}))
                .response::<RestorePlan>(plan),
        )
        .post(
            "/v1/tier/restore",
            restore,
            RouteDoc::new("Restore from the object store. Each line has a topic or an error.")
                .request::<RestoreRequest>(json!({"rehearsal": true}))
                .text_response(JSON_LINES, "{\"topic\":\"orders\"}\n"),
        )
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Offload {
    /// Topic name.
    topic: String,
    /// Deletes the local copies of the segments that are in the object store.
    #[serde(default)]
    drop_local: bool,
    /// First gives up the records that are neither local nor in the object store. Readers skip them
    /// from then on.
    #[serde(default)]
    accept_loss: bool,
}

async fn status(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<TierRow>> {
    Json(
        node.tier
            .status()
            .await
            .into_iter()
            .filter(|row| caller.may(Right::Describe(&row.topic)))
            .collect(),
    )
}

async fn offload(
    State(node): State<Arc<Node>>,
    JsonBody(offload): JsonBody<Offload>,
) -> ApiResult<Json<Value>> {
    let lost_offsets = if offload.accept_loss {
        node.tier.accept_loss(&offload.topic).await?
    } else {
        0
    };
    let (segments, bytes, dropped_bytes) = node
        .tier
        .offload(&offload.topic, offload.drop_local)
        .await?;
    Ok(Json(
        json!({"topic": offload.topic, "segments": segments, "bytes": bytes, "dropped_bytes": dropped_bytes,
        "lost_offsets": lost_offsets}),
    ))
}

async fn backup_status(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<BackupStatus> {
    let mut status = node.tier.backup_status().await;
    status
        .old
        .retain(|old| caller.may(Right::Describe(&old.topic)));
    // The error can name any topic.
    if status.error.is_some() && !caller.may(Right::Admin) {
        status.error = Some("an administrator can see the reason".to_owned());
    }
    Json(status)
}

async fn back_up(State(node): State<Arc<Node>>) -> ApiResult<Json<BackupStatus>> {
    Ok(Json(node.tier.back_up().await?))
}

async fn start_backup(State(node): State<Arc<Node>>) -> ApiResult<Json<BackupStatus>> {
    Ok(Json(node.tier.set_backup(true).await?))
}

async fn end_backup(State(node): State<Arc<Node>>) -> ApiResult<Json<BackupStatus>> {
    Ok(Json(node.tier.set_backup(false).await?))
}

async fn new_cluster(State(node): State<Arc<Node>>) -> ApiResult<Json<BackupStatus>> {
    Ok(Json(node.tier.declare_new_cluster().await?))
}

async fn plan_restore(
    State(node): State<Arc<Node>>,
    JsonBody(request): JsonBody<RestoreRequest>,
) -> ApiResult<Json<RestorePlan>> {
    Ok(Json(node.tier.plan_restore(&request).await?))
}

async fn restore(
    State(node): State<Arc<Node>>,
    JsonBody(request): JsonBody<RestoreRequest>,
) -> ApiResult<Response> {
    let lines = node.tier.restore(&request).await?.map(|outcome| {
        let line = match outcome {
            Ok(topic) => json!({"topic": topic}),
            Err(error) => json!({"error": {"kind": error.kind, "message": error.message}}),
        };
        Ok::<String, Infallible>(format!("{line}\n"))
    });
    Ok(([(CONTENT_TYPE, JSON_LINES)], Body::from_stream(lines)).into_response())
}
