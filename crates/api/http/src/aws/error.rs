//! Errors of AWS's APIs. They have EventBridge's names and statuses, which `sqs` translates.

use crate::eventbridge::CONTENT_TYPE;
use crate::response::ApiError;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use millstream_access::SignatureError;
use millstream_task::Error;
use millstream_types::ErrorKind;
use serde_json::json;

pub const CONFLICT: &str = "ConcurrentModificationException";
pub const DENIED: &str = "AccessDeniedException";
pub const INTERNAL: &str = "InternalException";
pub const NOT_FOUND: &str = "ResourceNotFoundException";
pub const THROTTLED: &str = "ThrottlingException";
pub const VALIDATION: &str = "ValidationException";
const UNKNOWN_OPERATION: &str = "UnknownOperationException";
const SUPPORTED: &str = "it has those that put events, test patterns, and manage buses, rules, targets, tags, connections and API destinations";
/// Advice for the missing operations, by a part of their names.
const REPLACEMENTS: [(&str, &str); 7] = [
    (
        "Archive",
        "a bus keeps all its events in the topic bus.NAME; `millstream topic alter` sets their retention, and `millstream rule replay` sends them again",
    ),
    (
        "Replay",
        "`millstream rule replay RULE --from TIME` sends the events of a bus to a rule's targets again",
    ),
    (
        "Permission",
        "`millstream acl create` lets a user write to the topic bus.NAME, and `millstream token create --aws` makes its access key",
    ),
    ("Partner", WEBHOOKS),
    ("EventSource", WEBHOOKS),
    (
        "Endpoint",
        "every node of a cluster takes the events of every bus, so put a load balancer in front of the nodes",
    ),
    (
        "Deauthorize",
        "replace the credentials with UpdateConnection, or remove them with DeleteConnection",
    ),
];
const WEBHOOKS: &str = "`millstream webhook create` receives the events of another service";

/// An error as AWS's SDKs read it.
#[derive(Debug)]
pub struct AwsError {
    status: StatusCode,
    pub code: &'static str,
    pub message: String,
}

impl AwsError {
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self {
            status: StatusCode::BAD_REQUEST,
            code,
            message: message.into(),
        }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(VALIDATION, message)
    }

    pub fn exists(noun: &str, name: &str) -> Self {
        Self::new(
            "ResourceAlreadyExistsException",
            format!("{noun} {name:?} already exists"),
        )
    }

    pub fn unknown_operation(operation: &str) -> Self {
        let replacement = REPLACEMENTS
            .iter()
            .find(|(part, _)| operation.contains(part))
            .map_or(SUPPORTED, |(_, replacement)| replacement);
        let message =
            format!("Millstream does not support the operation {operation}: {replacement}");
        Self::new(UNKNOWN_OPERATION, message)
    }

    pub fn unknown_service(target: &str) -> Self {
        let message = format!(
            "the header X-Amz-Target is {target:?}: expected an operation of EventBridge or SQS, such as AWSEvents.PutEvents or AmazonSQS.SendMessage"
        );
        Self {
            status: StatusCode::NOT_FOUND,
            ..Self::new(UNKNOWN_OPERATION, message)
        }
    }

    pub fn is_conflict(&self) -> bool {
        self.code == CONFLICT
    }
}

impl From<Error> for AwsError {
    fn from(error: Error) -> Self {
        let (status, code) = match error.kind {
            ErrorKind::Invalid | ErrorKind::Guest => (StatusCode::BAD_REQUEST, VALIDATION),
            ErrorKind::Unauthorized => (StatusCode::FORBIDDEN, DENIED),
            ErrorKind::NotFound => (StatusCode::BAD_REQUEST, NOT_FOUND),
            ErrorKind::Conflict | ErrorKind::Fenced => (StatusCode::BAD_REQUEST, CONFLICT),
            ErrorKind::Throttled => (StatusCode::BAD_REQUEST, THROTTLED),
            ErrorKind::NotLeader
            | ErrorKind::Exhausted
            | ErrorKind::Unavailable
            | ErrorKind::Timeout
            | ErrorKind::Corrupt
            | ErrorKind::Internal => (StatusCode::INTERNAL_SERVER_ERROR, INTERNAL),
        };
        Self {
            status,
            code,
            message: error.message,
        }
    }
}

impl From<ApiError> for AwsError {
    fn from(error: ApiError) -> Self {
        error.0.into()
    }
}

impl From<AwsError> for ApiError {
    fn from(error: AwsError) -> Self {
        let kind = match error.code {
            DENIED => ErrorKind::Unauthorized,
            NOT_FOUND | "QueueDoesNotExist" => ErrorKind::NotFound,
            CONFLICT | "QueueNameExists" | "QueueDeletedRecently" => ErrorKind::Conflict,
            THROTTLED => ErrorKind::Throttled,
            INTERNAL => ErrorKind::Unavailable,
            _ => ErrorKind::Invalid,
        };
        Self(Error::new(kind, error.message))
    }
}

impl From<serde_json::Error> for AwsError {
    fn from(error: serde_json::Error) -> Self {
        Self::invalid(format!("a parameter is invalid or not supported: {error}"))
    }
}

impl From<SignatureError> for AwsError {
    fn from(error: SignatureError) -> Self {
        let code = match error {
            SignatureError::Incomplete => "IncompleteSignatureException",
            SignatureError::UnknownKey => "UnrecognizedClientException",
            SignatureError::Expired { .. } | SignatureError::Mismatch => {
                "InvalidSignatureException"
            }
        };
        Self::new(code, error.to_string())
    }
}

impl IntoResponse for AwsError {
    fn into_response(self) -> Response {
        let body = json!({"__type": self.code, "message": self.message});
        (
            self.status,
            [(header::CONTENT_TYPE, CONTENT_TYPE)],
            body.to_string(),
        )
            .into_response()
    }
}
