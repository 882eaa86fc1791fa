//! Catches up with the controller before a request gets "not found", because its client may have
//! just created the resource through another node.

use crate::ports::Node;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use std::sync::Arc;

/// Repeats a GET that has found nothing. Other requests run only once, so a topic in their path is
/// looked up first.
pub async fn refresh(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    if request.method() != Method::GET {
        let below = request.uri().path().strip_prefix("/v1/topics/");
        let topic = below.and_then(|below| below.split('/').next());
        if topic.is_some_and(|name| node.topics.topic(name).is_none()) {
            node.cluster.refresh().await;
        }
        return next.run(request).await;
    }
    let (head, body) = request.into_parts();
    let first = Request::from_parts(head.clone(), body);
    let response = next.clone().run(first).await;
    if response.status() != StatusCode::NOT_FOUND || !node.cluster.refresh().await {
        return response;
    }
    next.run(Request::from_parts(head, Body::empty())).await
}
