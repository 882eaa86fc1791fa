//! Answers of a cluster that waits for a restore. A sender gives up if its topic, bus or webhook is
//! not found, but tries again after 503.

use crate::aws;
use crate::ports::Node;
use crate::response::ApiError;
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use std::sync::Arc;

/// Replaces the "not found" of a POST by the reason for the wait.
pub async fn postpone(State(node): State<Arc<Node>>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let is_write = request.method() == Method::POST && !path.starts_with("/v1/tier/");
    // AWS's APIs report a missing resource with another status.
    let is_aws = aws::has_path(path);
    let Some(error) = node.tier.check_not_waiting().err().filter(|_| is_write) else {
        return next.run(request).await;
    };
    if !is_aws {
        let response = next.run(request).await;
        if response.status() != StatusCode::NOT_FOUND {
            return response;
        }
    }
    ApiError::from(error).into_response()
}
