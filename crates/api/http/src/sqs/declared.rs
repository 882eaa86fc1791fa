//! The creation and deletion of queues below `/v1`, as projects need them. Each request becomes an
//! operation of SQS, so that both APIs have the same rules.

use super::attributes::{self, RETENTION};
use super::management::check_name;
use super::{Call, Service, retention};
use crate::api::Api;
use crate::aws::Arn;
use crate::middleware::authentication::Peer;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody, invalid};
use crate::route_doc::RouteDoc;
use crate::v1::documents::Create;
use crate::v1::queues::Queue;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use millstream_access::Caller;
use millstream_events::{QueueSpec, WorkQueue};
use millstream_task::object::parse_spec;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

pub fn routes() -> Api {
    let doc = |summary: &str| RouteDoc::new(summary).needs(Permission::Login);
    let spec =
        json!({"visibility_seconds": 300, "dead_letter_queue": "jobs-dead", "max_receives": 5});
    let create_doc = doc("Create a work queue, or replace its settings and keep its messages.")
        .request::<Create>(json!({"name": "jobs", "spec": spec}))
        .status(201)
        .response_like(json!({"name": "jobs"}));
    let delete_doc = doc("Delete a work queue with its messages.").status(204);
    Api::default()
        .post("/v1/queues", create, create_doc)
        .delete("/v1/queues/{name}", delete, delete_doc)
}

/// Checks the name and the spec of a queue, and returns the spec with all defaults.
pub fn complete(node: &Node, name: &str, spec: &Value) -> ApiResult<QueueSpec> {
    check_name(name)?;
    let spec: QueueSpec = parse_spec(spec)
        .map_err(|error| invalid(format!("the spec of the queue is invalid: {error}")))?;
    if spec.max_receives.is_some() && spec.dead_letter_queue.is_none() {
        return Err(invalid(format!(
            "queue {name:?} has max_receives, so it needs a dead_letter_queue"
        )));
    }
    let mut defaults = WorkQueue::new(0, "");
    defaults.retention_seconds = retention::default_seconds(node, name);
    let queue = attributes::apply(defaults, &attributes_of(&spec))?;
    Ok(QueueSpec::from(&queue))
}

async fn create(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(peer): Extension<Peer>,
    JsonBody(request): JsonBody<Create>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    if request.only.is_some() {
        return Err(invalid(
            "a queue takes no `only`: send its whole spec, or use `millstream queue alter`",
        ));
    }
    let name = request.name;
    let spec = complete(&node, &name, &request.spec)?;
    let mut attributes = attributes_of(&spec);
    if spec.topic.is_none() && request.spec["retention_seconds"].is_null() {
        attributes.insert(RETENTION.to_owned(), String::new());
    }
    let operation = if request.replace && Queue::find(&node, &name).is_some() {
        "SetQueueAttributes"
    } else {
        "CreateQueue"
    };
    let input = json!({"QueueName": name, "QueueUrl": name, "Attributes": attributes});
    let call = call(node, caller, peer, &input);
    call.run_with_retries(Service::Sqs, operation).await?;
    Ok((StatusCode::CREATED, Json(json!({"name": name}))))
}

async fn delete(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Extension(peer): Extension<Peer>,
    Path(name): Path<String>,
) -> ApiResult<StatusCode> {
    check_name(&name)?;
    let call = call(node, caller, peer, &json!({"QueueUrl": name}));
    call.run_with_retries(Service::Sqs, "DeleteQueue").await?;
    Ok(StatusCode::NO_CONTENT)
}

fn call(node: Arc<Node>, caller: Caller, peer: Peer, input: &Value) -> Call {
    Call {
        node,
        caller,
        peer,
        headers: HeaderMap::new(),
        body: input.to_string().into(),
        closes_connection: false.into(),
    }
}

fn attributes_of(spec: &QueueSpec) -> BTreeMap<String, String> {
    let policy = spec.dead_letter_queue.as_ref().map(|target| {
        let count = spec.max_receives.unwrap_or(attributes::RECEIVES_DEFAULT);
        json!({"deadLetterTargetArn": Arn::Queue(target).format(), "maxReceiveCount": count})
    });
    let all = [
        (
            "From",
            spec.from.map_or_else(|| json!(""), |from| json!(from)),
        ),
        ("Topic", json!(spec.topic)),
        ("VisibilityTimeout", json!(spec.visibility_seconds)),
        ("DelaySeconds", json!(spec.delay_seconds)),
        ("ReceiveMessageWaitTimeSeconds", json!(spec.wait_seconds)),
        ("MaximumMessageSize", json!(spec.message_bytes_max)),
        (RETENTION, json!(spec.retention_seconds)),
        ("RedrivePolicy", policy.unwrap_or_else(|| json!(""))),
    ];
    let given = all.into_iter().filter(|(_, value)| !value.is_null());
    given
        .map(|(name, value)| (name.to_owned(), attributes::text_of(&value)))
        .collect()
}
