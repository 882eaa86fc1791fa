//! `/v1/tier`: tiered storage.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody};
use crate::route_doc::RouteDoc;
use axum::extract::State;
use axum::{Extension, Json};
use millstream_access::{Caller, Right};
use millstream_operations::TierRow;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::ToSchema;

pub fn routes() -> Api {
    let row = json!({"topic": "orders", "partition": 0, "log_start": 0, "local_start": 300, "high_watermark": 400,
        "bytes_hot": 4100, "bytes_cold": 12300, "segments_cold": 3, "error": null});
    let copied = json!({"topic": "orders", "segments": 3, "bytes": 12300, "dropped_bytes": 12300, "lost_offsets": 0});
    let offload_doc = RouteDoc::new(
        "Roll the active segments of a topic and copy all closed segments to the object store immediately.",
    );
    let recover_doc = RouteDoc::new("Recreate a topic from the object store.");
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
        .post(
            "/v1/tier/recover",
            recover,
            recover_doc
                .request::<Recover>(json!({"topic": "orders"}))
                .response_like(json!({"topic": "orders", "partitions": 3})),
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

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Recover {
    /// Topic name.
    topic: String,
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

async fn recover(
    State(node): State<Arc<Node>>,
    JsonBody(recover): JsonBody<Recover>,
) -> ApiResult<Json<Value>> {
    let partitions = node.tier.recover(&recover.topic).await?;
    Ok(Json(
        json!({"topic": recover.topic, "partitions": partitions}),
    ))
}
