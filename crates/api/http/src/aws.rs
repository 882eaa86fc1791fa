//! The entry to the APIs of Amazon EventBridge and SQS: `POST /` in AWS's JSON protocols. The header
//! `X-Amz-Target` names the service and the operation.

pub mod arn;
pub mod error;
pub mod paging;

pub use arn::Arn;
pub use error::AwsError;

use crate::api::Api;
use crate::middleware::authentication::Peer;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::read_body;
use crate::route_doc::RouteDoc;
use crate::v1::buses::event_id;
use crate::{eventbridge, sqs};
use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use millstream_access::Caller;
use millstream_events::envelope::ACCOUNT;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Size limit of a request: 1 MiB of events or messages, with room for their escaping.
pub const BODY_BYTES_MAX: usize = 4 << 20;
pub const TARGET_HEADER: &str = "x-amz-target";
/// Attempts of an operation that meets concurrent changes. Tools add a rule's targets in parallel.
const ATTEMPTS_MAX: u64 = 20;

/// Result of an operation. Fields that are null are left out of the response.
pub type Answer<T = Value> = Result<T, AwsError>;

#[derive(Clone, Copy)]
pub enum Service {
    EventBridge,
    Sqs,
}

/// One request. The operations are its methods.
pub struct Call {
    pub node: Arc<Node>,
    pub caller: Caller,
    pub peer: Peer,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// Set by an operation whose connection must make room for others.
    pub closes_connection: AtomicBool,
}

pub fn routes() -> Api {
    let doc = RouteDoc::new("Call the operation of Amazon EventBridge or SQS that the header `X-Amz-Target` names. Responses and errors have AWS's format.")
        .needs(Permission::Login)
        .untyped_request(eventbridge::CONTENT_TYPE, json!({"Name": "shop"}));
    let queue_doc =
        RouteDoc::new("The same as `POST /`, for SDKs that send their requests to a queue's URL.")
            .needs(Permission::Login)
            .untyped_request(sqs::CONTENT_TYPE, json!({"QueueUrl": "jobs"}));
    // A path with a route never reaches the router's fallback, which serves the console.
    let console = RouteDoc::new("Get the web console.")
        .needs(Permission::Public)
        .text_response("text/html", "<!doctype html>");
    Api::default()
        .merge(sqs::declared::routes())
        .post("/", handle, doc)
        .get("/", crate::console::file_or_error, console)
        .post(format!("/{ACCOUNT}/{{name}}"), handle, queue_doc)
}

/// Returns whether a path belongs to AWS's APIs.
pub fn has_path(path: &str) -> bool {
    matches!(path.split('/').nth(1), Some(ACCOUNT)) || path == "/"
}

async fn handle(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(peer): Extension<Peer>,
    headers: HeaderMap,
    body: Body,
) -> Answer<Response> {
    let call = Call {
        node,
        caller,
        peer,
        headers,
        body: read_body(body, BODY_BYTES_MAX).await?,
        closes_connection: AtomicBool::new(false),
    };
    let target = call.header(TARGET_HEADER);
    let (service, operation) =
        Service::of(target).ok_or_else(|| AwsError::unknown_service(target))?;
    let mut response = service.response(call.run_with_retries(service, operation).await);
    let headers = response.headers_mut();
    if let Ok(id) = HeaderValue::try_from(event_id(&call.node)) {
        headers.insert("x-amzn-requestid", id);
    }
    if call.closes_connection.load(Ordering::Relaxed) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    Ok(response)
}

impl Service {
    /// Returns the service and the operation in a value of `X-Amz-Target`.
    pub fn of(target: &str) -> Option<(Self, &str)> {
        match target.split_once('.')? {
            ("AWSEvents", operation) => Some((Self::EventBridge, operation)),
            ("AmazonSQS", operation) => Some((Self::Sqs, operation)),
            _ => None,
        }
    }

    pub fn response(self, answer: Answer) -> Response {
        let (content_type, mut body) = match (self, answer) {
            (Self::EventBridge, Ok(body)) => (eventbridge::CONTENT_TYPE, body),
            (Self::EventBridge, Err(error)) => return error.into_response(),
            (Self::Sqs, Ok(body)) => (sqs::CONTENT_TYPE, body),
            (Self::Sqs, Err(error)) => return sqs::error_response(error),
        };
        remove_nulls(&mut body);
        let body = serde_json::to_vec(&body).unwrap_or_default();
        ([(header::CONTENT_TYPE, content_type)], body).into_response()
    }
}

impl Call {
    pub async fn run_with_retries(&self, service: Service, operation: &str) -> Answer {
        let runtime = &self.node.runtime;
        let mut attempts = 1;
        loop {
            let answer = match service {
                Service::EventBridge => Box::pin(self.run_eventbridge(operation)).await,
                Service::Sqs => self.run_sqs(operation).await,
            };
            match answer {
                Err(error) if error.is_conflict() && attempts < ATTEMPTS_MAX => attempts += 1,
                answer => return answer,
            }
            let delay = Duration::from_millis(runtime.random.below(10 * attempts));
            runtime.clock.sleep(delay).await;
            self.node.forwarding.catch_up().await;
        }
    }

    pub fn input<T: DeserializeOwned>(&self) -> Answer<T> {
        crate::json_size::check_containers(&self.body)?;
        serde_json::from_slice(&self.body).map_err(AwsError::from)
    }

    pub fn header(&self, name: &str) -> &str {
        header_text(&self.headers, name)
    }
}

/// Returns the value of a header, which is empty if the header is missing.
pub fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.unwrap_or_default()
}

pub fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
