//! Errors with SQS's names and statuses.

use super::{AwsError, CONTENT_TYPE, header_text};
use crate::aws::error::{CONFLICT, DENIED, INTERNAL, NOT_FOUND, THROTTLED, VALIDATION};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

pub const INVALID_RECEIPT: &str = "ReceiptHandleIsInvalid";
/// Stands for SQS's `ResourceNotFoundException`, because [`NOT_FOUND`] means a missing queue.
pub const NO_RESOURCE: &str = "NoResource";
pub const NO_QUEUE: &str = "QueueDoesNotExist";
const NO_FIFO: &str = "Millstream has no FIFO queues. For an order per key, write records with keys to a topic and read them with a consumer group; otherwise use a standard queue, whose name does not end in .fifo";
const SUPPORTED: &str = "it has those that create, list, configure, tag, purge and delete standard queues, and those that send, receive, delete, hide and move messages";
const NO_PERMISSIONS: &str = "`millstream acl create` lets a user read or write the topic queue.NAME, and `millstream token create --aws` makes its access key";

pub fn no_queue() -> AwsError {
    AwsError::new(NO_QUEUE, "The specified queue does not exist.")
}

pub fn no_fifo() -> AwsError {
    AwsError::invalid(NO_FIFO)
}

pub fn missing(parameter: &str) -> AwsError {
    let message = format!("The request must contain the parameter {parameter}.");
    AwsError::new("MissingParameter", message)
}

pub fn unsupported(message: impl Into<String>) -> AwsError {
    AwsError::new("UnsupportedOperation", message)
}

pub fn unknown_operation(operation: &str) -> AwsError {
    let replacement = if operation.contains("Permission") {
        NO_PERMISSIONS
    } else {
        SUPPORTED
    };
    unsupported(format!(
        "Millstream does not support the operation {operation}: {replacement}"
    ))
}

/// SDKs take the code of an error from the header `x-amzn-query-error`, and its class from the
/// body.
pub fn error_response(error: AwsError) -> Response {
    let (status, name) = status_and_name(error.code);
    let fault = if status.is_server_error() {
        "Receiver"
    } else {
        "Sender"
    };
    let code = [("x-amzn-query-error", format!("{};{fault}", old_code(name)))];
    let body = json!({"__type": format!("com.amazonaws.sqs#{name}"), "message": error.message});
    let content_type = [(header::CONTENT_TYPE, CONTENT_TYPE)];
    (status, content_type, code, body.to_string()).into_response()
}

/// Returns the entry of a batch's list `Failed`.
pub fn failed_entry(id: &str, error: &AwsError) -> Value {
    let (status, name) = status_and_name(error.code);
    json!({"Id": id, "SenderFault": status.is_client_error(), "Code": old_code(name), "Message": error.message})
}

/// Returns the refusal of a request in AWS's query protocol, in the XML that its client reads.
pub fn refuse_xml_protocol(headers: &HeaderMap) -> Option<Response> {
    let is_form =
        header_text(headers, "content-type").starts_with("application/x-www-form-urlencoded");
    let body = "<ErrorResponse><Error><Type>Sender</Type><Code>AWS.SimpleQueueService.UnsupportedOperation</Code>\
        <Message>Millstream serves SQS only in the JSON protocol, and this client uses the older XML protocol: upgrade its AWS SDK to a release of 2024 or later</Message>\
        </Error></ErrorResponse>";
    let content_type = [(header::CONTENT_TYPE, "text/xml")];
    (is_form && headers.contains_key("x-amz-date"))
        .then(|| (StatusCode::BAD_REQUEST, content_type, body).into_response())
}

fn status_and_name(code: &'static str) -> (StatusCode, &'static str) {
    match code {
        VALIDATION => (StatusCode::BAD_REQUEST, "InvalidParameterValue"),
        NOT_FOUND => (StatusCode::BAD_REQUEST, NO_QUEUE),
        // Celery's workers end at every error that is not the server's.
        THROTTLED => (StatusCode::SERVICE_UNAVAILABLE, "RequestThrottled"),
        DENIED => (StatusCode::FORBIDDEN, "AccessDenied"),
        CONFLICT | INTERNAL => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
        NO_RESOURCE => (StatusCode::NOT_FOUND, NOT_FOUND),
        INVALID_RECEIPT => (StatusCode::NOT_FOUND, code),
        "OverLimit" => (StatusCode::FORBIDDEN, code),
        _ => (StatusCode::BAD_REQUEST, code),
    }
}

/// Returns the code of an error in the XML protocol, which applications still compare.
fn old_code(name: &str) -> String {
    match name {
        NO_QUEUE => "AWS.SimpleQueueService.NonExistentQueue".to_owned(),
        "QueueNameExists" => "QueueAlreadyExists".to_owned(),
        "BatchEntryIdsNotDistinct"
        | "BatchRequestTooLong"
        | "EmptyBatchRequest"
        | "InvalidBatchEntryId"
        | "QueueDeletedRecently"
        | "TooManyEntriesInBatchRequest"
        | "UnsupportedOperation" => format!("AWS.SimpleQueueService.{name}"),
        _ => name.to_owned(),
    }
}
