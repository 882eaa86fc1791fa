//! `/healthz`, `/readyz` and `/metrics`.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::route_doc::RouteDoc;
use axum::Extension;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use millstream_access::{Caller, Right};
use std::sync::Arc;

pub fn routes() -> Api {
    let prometheus = "# TYPE kafka_server_replicamanager_leadercount gauge\nkafka_server_replicamanager_leadercount 12\n";
    Api::default()
        .get(
            "/healthz",
            liveness,
            RouteDoc::new("Check that the process responds.").needs(Permission::Public).text_response("text/plain; charset=utf-8", "ok\n"),
        )
        .get(
            "/readyz",
            readiness,
            RouteDoc::new("Check that the node serves clients; otherwise 503 and the reason. Lists partitions with damaged or missing records.").needs(Permission::Public)
                .text_response("text/plain; charset=utf-8", "ready\n"),
        )
        .get(
            "/metrics",
            metrics,
            RouteDoc::new("Get all metrics in Prometheus text format.").needs(Permission::Right(Right::DescribeCluster))
                .text_response("text/plain; version=0.0.4; charset=utf-8", prometheus),
        )
}

/// Returns success while the process can respond.
async fn liveness() -> &'static str {
    "ok\n"
}

/// Returns success if the node serves clients, otherwise 503 and the reason. Details name topics
/// and folders, so they need a right. The probe listener has no caller and shows them.
async fn readiness(State(node): State<Arc<Node>>, caller: Option<Extension<Caller>>) -> Response {
    let is_brief = caller.is_some_and(|caller| !caller.may(Right::DescribeCluster));
    match node.cluster.ready() {
        Ok(()) if is_brief => "ready\n".into_response(),
        Err(_) if is_brief => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n").into_response(),
        // Everything else on the node works, so it stays in service.
        Ok(()) => {
            let problems = node.cluster.damage().into_iter();
            problems
                .fold("ready\n".to_owned(), |text, problem| {
                    format!("{text}{problem}\n")
                })
                .into_response()
        }
        Err(reason) => (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("not ready: {reason}\n"),
        )
            .into_response(),
    }
}

/// Returns all metrics in Prometheus text format.
async fn metrics(State(node): State<Arc<Node>>) -> Response {
    node.gauges.refresh().await;
    (
        [(
            header::CONTENT_TYPE,
            "text/plain; version=0.0.4; charset=utf-8",
        )],
        node.metrics.export(),
    )
        .into_response()
}
