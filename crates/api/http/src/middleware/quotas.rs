//! Slows bodies with records down to the caller's byte quota.

use crate::middleware::authorization::Policies;
use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use futures::TryStreamExt;
use http_body_util::{BodyStream, StreamBody};
use millstream_access::{Caller, Transfer};
use std::sync::Arc;

/// Charges the request's body to the produce quota, or the response's body to the fetch quota, as
/// the route declares. Records are written only after their whole body has passed.
pub async fn pace(
    State(policies): State<Arc<Policies>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let (parts, body) = request.into_parts();
    let transfer = policies.of(&parts).transfer;
    let request = Request::from_parts(parts, body);
    match transfer {
        None => next.run(request).await,
        Some(Transfer::Produce) => {
            next.run(request.map(|body| paced(body, caller, Transfer::Produce)))
                .await
        }
        Some(Transfer::Fetch) => next
            .run(request)
            .await
            .map(|body| paced(body, caller, Transfer::Fetch)),
    }
}

fn paced(body: Body, caller: Caller, transfer: Transfer) -> Body {
    let frames = BodyStream::new(body).and_then(move |frame| {
        let caller = caller.clone();
        async move {
            caller
                .pace(transfer, frame.data_ref().map_or(0, Bytes::len))
                .await;
            Ok(frame)
        }
    });
    Body::new(StreamBody::new(frames))
}
