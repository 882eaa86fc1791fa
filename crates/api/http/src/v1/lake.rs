//! `/v1/lake`: the Iceberg tables of topics.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::response::ApiResult;
use crate::route_doc::RouteDoc;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use millstream_access::{Caller, Right};
use millstream_task::LakeTable;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let table = json!({"topic": "orders", "node": 1, "state": "running", "error": null, "lag": 12, "warnings": [],
        "notices": [], "location": "s3://cold/millstream=tables/orders", "is_upsert": false, "has_schema": true,
        "metadata_location": "s3://cold/millstream=tables/orders/metadata/v7.metadata.json",
        "committed_at": 1_700_000_000_000_i64, "files": 3, "bytes": 81_200, "rows": 4000, "bad_records": 0, "kept_snapshots": []});
    let list_doc = RouteDoc::new(
        "List the Iceberg tables of topics. `lag` counts the records that are only in the log.",
    )
    .needs(Permission::Login)
    .response_like(json!([table]));
    let describe_doc = RouteDoc::new("Show the Iceberg table of a topic.")
        .needs(Permission::OnResource(|name| Right::Describe(name)))
        .response_like(table.clone());
    let commit_doc = RouteDoc::new(
        "Add all records of the log to the table now. After 50 seconds it fails with a timeout, and the work goes on.",
    )
    .needs(Permission::OnResource(|name| Right::Write(name)))
    .response_like(table);
    let rebuild_doc = RouteDoc::new(
        "Convert all rows to the latest schema, unless that would lose some. After 50 seconds it fails with a timeout, and the work goes on.",
    )
    .needs(Permission::OnResource(|name| Right::Delete(name)))
    .query("accept_loss", "With `true`, give up the rows that can't stay, and the snapshots from before a rollback.")
    .response_like(json!({"topic": "orders"}));
    let purge_doc =
        RouteDoc::new("Delete the table of a deleted topic now. The name can be `NAME/ID`.")
            .response_like(json!({"topic": "orders"}));
    Api::default()
        .get("/v1/lake", list, list_doc)
        .get("/v1/lake/{name}", describe, describe_doc)
        .post("/v1/lake/{name}/commit", commit, commit_doc)
        .post("/v1/lake/{name}/rebuild", rebuild, rebuild_doc)
        .post("/v1/lake/{name}/purge", purge, purge_doc)
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<LakeTable>> {
    let mut tables = node.host.lake_tables().await;
    tables.retain(|table| caller.may(Right::Describe(&table.topic)));
    Json(tables)
}

async fn describe(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
) -> ApiResult<Json<LakeTable>> {
    Ok(Json(node.host.lake_table(&name).await?))
}

async fn commit(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
) -> ApiResult<Json<LakeTable>> {
    Ok(Json(node.host.commit_lake_table(&name).await?))
}

async fn purge(State(node): State<Arc<Node>>, Path(name): Path<String>) -> ApiResult<Json<Value>> {
    node.tier.purge_table(&name).await?;
    Ok(Json(json!({"topic": name})))
}

#[derive(Deserialize)]
struct Rebuild {
    #[serde(default)]
    accept_loss: bool,
}

async fn rebuild(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    Query(Rebuild { accept_loss }): Query<Rebuild>,
) -> ApiResult<Json<Value>> {
    node.host.rebuild_lake_table(&name, accept_loss).await?;
    Ok(Json(json!({"topic": name})))
}
