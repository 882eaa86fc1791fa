//! Amazon EventBridge's API: `POST /` in AWS's JSON 1.1 protocol. The operations translate to
//! buses, rules, schedules, connections and destinations, and need the same rights as those.

mod arn;
mod buses;
mod connections;
mod destinations;
mod error;
mod events;
mod paging;
mod rules;
mod tags;
mod targets;

pub use error::AwsError;

use super::buses::event_id;
use super::documents::{Resource, require_unused};
use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::read_body;
use crate::route_doc::RouteDoc;
use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use millstream_access::{Caller, Document, DocumentKind, Right};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

pub const PATH: &str = "/";
/// Size limit of a request: EventBridge's 1 MB of events, with room for their escaping.
pub const BODY_BYTES_MAX: usize = 4 << 20;
const CONTENT_TYPE: &str = "application/x-amz-json-1.1";
/// Attempts of an operation that meets concurrent changes. Tools add a rule's targets in parallel.
const ATTEMPTS_MAX: u64 = 20;

/// Result of an operation. Fields that are null are left out of the response.
type Answer<T = Value> = Result<T, AwsError>;

/// One request. The operations are its methods.
struct Call {
    node: Arc<Node>,
    caller: Caller,
    body: Bytes,
    /// Set for Terraform's provider. Its updates state the whole resource and leave out what the
    /// user has removed. In those of other clients, a missing field keeps its value.
    is_declarative: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Named {
    name: String,
}

pub fn routes() -> Api {
    let doc = RouteDoc::new("Call the operation of Amazon EventBridge that the header `X-Amz-Target` names. Responses and errors have AWS's format.")
        .needs(Permission::Login)
        .untyped_request(CONTENT_TYPE, json!({"Name": "shop"}));
    // A path with a route never reaches the router's fallback, which serves the console.
    let console = RouteDoc::new("Get the web console.")
        .needs(Permission::Public)
        .text_response("text/html", "<!doctype html>");
    Api::default()
        .post(PATH, handle, doc)
        .get(PATH, crate::console::file_or_error, console)
}

async fn handle(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    body: Body,
) -> Answer<Response> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let target = text("x-amz-target").unwrap_or_default();
    let is_declarative =
        text("user-agent").is_some_and(|agent| agent.contains("terraform-provider-aws"));
    let operation = target
        .strip_prefix("AWSEvents.")
        .ok_or_else(|| AwsError::unknown_service(target))?;
    let body = read_body(body, BODY_BYTES_MAX).await?;
    let call = Call {
        node,
        caller,
        body,
        is_declarative,
    };
    let mut answer = call.run_with_retries(operation).await?;
    remove_nulls(&mut answer);
    let request_id = [("x-amzn-requestid", event_id(&call.node))];
    Ok((
        [(header::CONTENT_TYPE, CONTENT_TYPE)],
        request_id,
        answer.to_string(),
    )
        .into_response())
}

impl Call {
    async fn run_with_retries(&self, operation: &str) -> Answer {
        let runtime = &self.node.runtime;
        let mut attempts = 1;
        loop {
            match self.run(operation).await {
                Err(error) if error.is_conflict() && attempts < ATTEMPTS_MAX => attempts += 1,
                answer => return answer,
            }
            let delay = Duration::from_millis(runtime.random.below(10 * attempts));
            runtime.clock.sleep(delay).await;
            self.node.forwarding.catch_up().await;
        }
    }

    async fn run(&self, operation: &str) -> Answer {
        match operation {
            "PutEvents" => self.put_events().await,
            "TestEventPattern" => self.test_event_pattern().await,
            "CreateEventBus" => self.create_bus().await,
            "DescribeEventBus" => self.describe_bus(),
            "ListEventBuses" => self.list_buses(),
            "UpdateEventBus" => self.update_bus().await,
            "DeleteEventBus" => self.delete_bus().await,
            "PutRule" => self.put_rule().await,
            "DescribeRule" => self.describe_rule(),
            "ListRules" => self.list_rules(),
            "EnableRule" => self.set_rule_disabled(false).await,
            "DisableRule" => self.set_rule_disabled(true).await,
            "DeleteRule" => self.delete_rule().await,
            "PutTargets" => self.put_targets().await,
            "ListTargetsByRule" => self.list_targets(),
            "ListRuleNamesByTarget" => self.list_rules_of_target(),
            "RemoveTargets" => self.remove_targets().await,
            "ListTagsForResource" => self.list_tags(),
            "TagResource" | "UntagResource" => self.change_tags().await,
            "CreateConnection" => self.create_connection().await,
            "DescribeConnection" => self.describe_connection(),
            "ListConnections" => self.list_connections(),
            "UpdateConnection" => self.update_connection().await,
            "DeleteConnection" => self.delete_connection().await,
            "CreateApiDestination" => self.create_destination().await,
            "DescribeApiDestination" => self.describe_destination(),
            "ListApiDestinations" => self.list_destinations(),
            "UpdateApiDestination" => self.update_destination().await,
            "DeleteApiDestination" => self.delete_destination().await,
            other => Err(AwsError::unknown_operation(other)),
        }
    }

    fn input<T: DeserializeOwned>(&self) -> Answer<T> {
        serde_json::from_slice(&self.body).map_err(AwsError::from)
    }

    /// Returns the connection or destination in the field `Name`, to an administrator.
    fn named_document<T: DocumentKind>(&self) -> Answer<Document<T>> {
        self.caller.require(Right::Admin)?;
        Ok(self.node.access.document(&self.input::<Named>()?.name)?)
    }

    /// Returns the connection or destination that an update starts from.
    fn document_to_update<T: DocumentKind>(&self) -> Answer<Document<T>> {
        let mut document = self.named_document()?;
        if self.is_declarative {
            document.description = None;
            document.labels = Value::Null;
        }
        Ok(document)
    }

    /// Deletes the connection or destination in the field `Name`, unless it is in use.
    async fn delete_document<T: Resource>(&self) -> Answer<Document<T>> {
        let document = self.named_document()?;
        require_unused(&self.node, &document).map_err(|error| {
            // AWS's SDKs would retry a conflict.
            let mut message = error.message;
            if self.is_declarative {
                message += ". To replace it, give it `lifecycle { create_before_destroy = true }`";
            }
            AwsError::invalid(message)
        })?;
        self.caller.delete_document(&document).await?;
        Ok(document)
    }

    /// Returns a connection or destination to store, unless its name is taken.
    fn new_document<T: DocumentKind>(&self, name: &str, spec: T) -> Answer<Document<T>> {
        self.caller.require(Right::Admin)?;
        match self.node.access.document::<T>(name) {
            Ok(_) => Err(AwsError::exists(T::NOUN, name)),
            Err(_) => Ok(Document::new(name, spec)),
        }
    }
}

/// Returns the times of a document, in seconds.
fn times<T>(document: &Document<T>) -> Value {
    json!({"CreationTime": document.created_ms / 1_000, "LastModifiedTime": document.modified_ms / 1_000})
}

/// Returns `base` with the fields of `changes`, at all levels of objects. A null changes nothing.
fn merged(base: Value, changes: Value) -> Value {
    match (base, changes) {
        (Value::Object(mut fields), Value::Object(changes)) => {
            for (name, change) in changes {
                let field = fields.entry(name).or_insert(Value::Null);
                *field = merged(field.take(), change);
            }
            Value::Object(fields)
        }
        (base, Value::Null) => base,
        (_, change) => change,
    }
}

fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

/// Returns the items of an array, and none for any other value.
fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
