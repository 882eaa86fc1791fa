//! Request metrics, labelled by route and not by path: the number of routes is bounded, that of
//! paths is not.

use crate::ports::Node;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use millstream_telemetry::catalogue::{HTTP_REQUESTS, HTTP_TIME};
use std::sync::Arc;

/// Route label for unknown paths.
const UNKNOWN_ROUTE: &str = "none";

/// Counts the request and measures the time until the response headers are ready.
pub async fn measure(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    let route = request
        .extensions()
        .get::<MatchedPath>()
        .map_or_else(|| UNKNOWN_ROUTE.to_owned(), |path| path.as_str().to_owned());
    let start = node.runtime.clock.elapsed();
    let response = next.run(request).await;
    let duration = node.runtime.clock.elapsed().saturating_sub(start);
    node.metrics
        .histogram(&HTTP_TIME, &[&route])
        .observe(duration);
    node.metrics
        .counter(&HTTP_REQUESTS, &[&route, response.status().as_str()])
        .inc();
    response
}
