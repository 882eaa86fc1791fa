//! Conversion of results to HTTP responses. Only this file maps error kinds to the statuses of
//! Millstream's own API.

use crate::aws::{self, AwsError};
use crate::iceberg::{self, CatalogError};
use crate::json_size::check_containers;
use axum::Json;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::rejection::JsonRejection;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use millstream_schema::with_depth_limit;
use millstream_task::Error;
use millstream_task::object::with_nearest_field;
use millstream_types::ErrorKind;
use serde::de::DeserializeOwned;
use serde_json::json;

/// Result of a route handler.
pub type ApiResult<T> = Result<T, ApiError>;

/// An error as a response: `{"error": {"kind": ..., "message": ...}}`.
#[derive(Debug)]
pub struct ApiError(pub Error);

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl From<ApiError> for Error {
    fn from(error: ApiError) -> Self {
        error.0
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let body = json!({"error": {"kind": self.0.kind, "message": self.0.message}});
        (status(self.0.kind), Json(body)).into_response()
    }
}

/// Maps an error kind to its HTTP status.
#[must_use]
pub const fn status(kind: ErrorKind) -> StatusCode {
    match kind {
        ErrorKind::Invalid => StatusCode::BAD_REQUEST,
        ErrorKind::Unauthorized => StatusCode::FORBIDDEN,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Conflict | ErrorKind::Fenced => StatusCode::CONFLICT,
        ErrorKind::Throttled => StatusCode::TOO_MANY_REQUESTS,
        ErrorKind::NotLeader | ErrorKind::Exhausted | ErrorKind::Unavailable => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        ErrorKind::Timeout => StatusCode::GATEWAY_TIMEOUT,
        ErrorKind::Guest => StatusCode::UNPROCESSABLE_ENTITY,
        ErrorKind::Corrupt | ErrorKind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Response to a request that is rejected before it reaches its route, in the error format of the
/// path's API.
pub fn error_response(path: &str, error: Error) -> Response {
    if crate::openapi::is_registry(path) {
        return crate::registry::error_response(error);
    }
    if aws::has_path(path) {
        return AwsError::from(error).into_response();
    }
    if iceberg::is_catalog(path) {
        return CatalogError::from(error).into_response();
    }
    ApiError(error).into_response()
}

/// Reads a body of at most `limit` bytes.
pub async fn read_body(body: Body, limit: usize) -> ApiResult<Bytes> {
    to_bytes(body, limit).await.map_err(|error| {
        invalid(format!(
            "the body can't be read ({error}); the limit is {limit} bytes"
        ))
    })
}

/// Creates the error for a body above the general limit.
pub fn large_body() -> ApiError {
    invalid(format!(
        "the body is too large; the limit is {} bytes: send less at once",
        crate::JSON_BYTES_MAX
    ))
}

/// Creates an error for an invalid request.
#[must_use]
pub fn invalid(message: impl Into<String>) -> ApiError {
    ApiError(Error::new(ErrorKind::Invalid, message))
}

/// Creates an error for something that does not exist.
#[must_use]
pub fn not_found(message: impl Into<String>) -> ApiError {
    ApiError(Error::new(ErrorKind::NotFound, message))
}

/// Handles requests for unknown paths.
pub fn no_such_path(path: &str) -> Response {
    let error = not_found(format!(
        "{path} does not exist; the API is under /v1, the schema registry under /subjects and /schemas, the Iceberg catalog under /iceberg, and live rows at the address of the option live.listener"
    ));
    if iceberg::is_catalog(path) {
        return CatalogError::from(error.0).into_response();
    }
    error.into_response()
}

/// Extractor for a JSON body. Unlike `Json`, it returns errors in the format of this API.
/// A body that `HAS_RECORDS` keeps their JSON as text, so it can have any number of objects.
pub struct JsonBody<T, const HAS_RECORDS: bool = false>(pub T);

impl<S: Send + Sync, T: DeserializeOwned, const HAS_RECORDS: bool> FromRequest<S>
    for JsonBody<T, HAS_RECORDS>
{
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let (parts, body) = request.into_parts();
        let parsed =
            match Bytes::from_request(Request::from_parts(parts.clone(), body), state).await {
                Ok(bytes) => {
                    if !HAS_RECORDS {
                        check_containers(&bytes)?;
                    }
                    Json::<T>::from_request(Request::from_parts(parts, bytes.into()), state).await
                }
                Err(error) => Err(error.into()),
            };
        match parsed {
            Ok(Json(body)) => Ok(Self(body)),
            Err(JsonRejection::MissingJsonContentType(_)) => Err(invalid(
                "the body must be JSON: set content-type: application/json",
            )),
            Err(JsonRejection::BytesRejection(error))
                if error.status() == StatusCode::PAYLOAD_TOO_LARGE =>
            {
                Err(large_body())
            }
            Err(other) => Err(invalid(format!(
                "the request body is invalid: {}",
                with_nearest_field(with_depth_limit(other.body_text()))
            ))),
        }
    }
}
