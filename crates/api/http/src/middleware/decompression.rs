//! Decodes request bodies that have a `Content-Encoding`. This layer comes after authentication,
//! because AWS signs the encoded bytes, and before the quotas, which count the decoded bytes.

use crate::middleware::authorization::{Permission, Policies};
use crate::ports::Node;
use crate::response::{error_response, invalid, large_body, read_body};
use crate::v1::{functions, session, webhooks};
use axum::body::Bytes;
use axum::extract::{MatchedPath, Request, State};
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use millstream_connect::content_encoding::{self, EncodingError};
use std::sync::Arc;

/// Extension of a decoded request: the body as it was sent.
#[derive(Clone)]
pub struct EncodedBody(pub Bytes);

pub async fn decode(
    State((node, policies)): State<(Arc<Node>, Arc<Policies>)>,
    request: Request,
    next: Next,
) -> Response {
    if !request.headers().contains_key(CONTENT_ENCODING) {
        let uri = request.uri().clone();
        let mut response = next.run(request).await;
        // The refusal of axum's own extractor is plain text, and lacks the limit.
        if response.status() == StatusCode::PAYLOAD_TOO_LARGE {
            response = error_response(uri.path(), large_body().0);
            *response.status_mut() = StatusCode::PAYLOAD_TOO_LARGE;
        }
        return response;
    }
    let (mut parts, body) = request.into_parts();
    let is_public = matches!(policies.of(&parts).permission, Permission::Public);
    let limit = match parts
        .extensions
        .get::<MatchedPath>()
        .map(MatchedPath::as_str)
    {
        Some(functions::COMPONENTS_PATH) => node.component_bytes_max,
        Some(webhooks::EVENTS_PATH) => millstream_events::EVENT_BYTES_MAX,
        _ if is_public => session::BODY_BYTES_MAX,
        _ => crate::JSON_BYTES_MAX,
    };
    let encoded = match read_body(body, limit).await {
        Ok(encoded) => encoded,
        Err(error) => return error_response(parts.uri.path(), error.0),
    };
    let body =
        match content_encoding::decode(parts.headers.get_all(CONTENT_ENCODING), &encoded, limit) {
            Ok(body) => body,
            Err(error) => return refusal(parts.uri.path(), &error),
        };
    parts.headers.remove(CONTENT_ENCODING);
    parts.headers.insert(CONTENT_LENGTH, body.len().into());
    parts.extensions.insert(EncodedBody(encoded));
    next.run(Request::from_parts(parts, body.into())).await
}

fn refusal(path: &str, error: &EncodingError) -> Response {
    let mut response = error_response(path, invalid(error.to_string()).0);
    *response.status_mut() =
        StatusCode::from_u16(error.status()).unwrap_or(StatusCode::BAD_REQUEST);
    let accepted = HeaderValue::from_static(content_encoding::ACCEPTED);
    response.headers_mut().insert(ACCEPT_ENCODING, accepted);
    response
}
