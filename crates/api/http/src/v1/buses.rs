//! `/v1/buses`: event buses, and CloudEvents posted to them.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiError, ApiResult, JsonBody, invalid, not_found};
use crate::route_doc::RouteDoc;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::{Extension, Json};
use millstream_access::{Caller, DocumentKind, Right, Target, Transfer};
use millstream_events::{Buses, RuleSpec};
use millstream_operations::NewTopic;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

pub fn routes() -> Api {
    let row = json!({"name": "shop", "topic": "bus.shop", "events": 12, "events_estimated": false, "rules": 1});
    let event = json!({"specversion": "1.0", "id": "1", "source": "/shop", "type": "order", "data": {"amount": 500}});
    let put_doc = RouteDoc::new(
        "Send CloudEvents to a bus in structured, binary or batched mode. Events with a known id are dropped as duplicates.",
    ).needs(Permission::Login).charged(Transfer::Produce);
    let create_doc = RouteDoc::new("Create a bus.")
        .needs(Permission::Login)
        .request::<Create>(json!({"name": "shop", "partitions": 3}))
        .status(201);
    Api::default()
        .get(
            "/v1/buses",
            list,
            RouteDoc::new("List the event buses.")
                .needs(Permission::Login)
                .response_like(json!([row])),
        )
        .post("/v1/buses", create, create_doc.response_like(row.clone()))
        .get(
            "/v1/buses/{name}",
            describe,
            RouteDoc::new("Show a bus.")
                .needs(Permission::Login)
                .response_like(row),
        )
        .delete(
            "/v1/buses/{name}",
            delete,
            RouteDoc::new("Delete a bus and its events.")
                .needs(Permission::Login)
                .status(204),
        )
        .post(
            "/v1/buses/{name}/events",
            put,
            put_doc
                .untyped_request("application/cloudevents+json", event)
                .status(202)
                .response_like(json!({"accepted": 1, "duplicates": 0})),
        )
}

/// Kind of the documents with the description, tags and times of a bus, for EventBridge's API.
#[derive(Serialize, Deserialize)]
pub struct BusDescription;

impl DocumentKind for BusDescription {
    const NOUN: &'static str = "bus-description";
}

/// Checks the caller's right, and creates a bus.
pub async fn create_bus(
    node: &Node,
    caller: &Caller,
    name: &str,
    partitions: Option<i32>,
) -> ApiResult<()> {
    let topic = new_topic(name, partitions);
    let target = Target::new("bus", name).needs(Right::Create(&topic.name));
    let target = caller.owning(target, std::slice::from_ref(&topic.name));
    let cluster = node.cluster.clone();
    let work = async move { cluster.create_topic(topic).await };
    caller.perform("create", target, work).await?;
    Ok(())
}

/// Checks the caller's right, and deletes a bus with its events.
pub async fn delete_bus(node: &Node, caller: &Caller, name: &str) -> ApiResult<()> {
    let topic = Buses::topic(name);
    let target = Target::new("bus", name).needs(Right::Delete(&topic));
    let exists = require_bus(node, name);
    let cluster = node.cluster.clone();
    let work = async move {
        exists?;
        cluster.delete_topic(&topic).await
    };
    caller.perform("delete", target, work).await?;
    if let Ok(description) = node.access.document::<BusDescription>(name) {
        caller.delete_document(&description).await?;
    }
    Ok(())
}

pub fn new_topic(bus: &str, partitions: Option<i32>) -> NewTopic {
    NewTopic {
        name: Buses::topic(bus),
        partitions,
        replicas: None,
        // The node's default can be compaction, with which events of one key replace each other.
        configs: BTreeMap::from([("cleanup.policy".to_owned(), "delete".to_owned())]),
    }
}

/// Checks that a bus exists.
pub fn require_bus(node: &Node, name: &str) -> ApiResult<()> {
    let topic = node.topics.topic(&Buses::topic(name));
    topic.map(drop).ok_or_else(|| missing(name))
}

/// Returns a random UUID.
pub fn event_id(node: &Node) -> String {
    let bytes = node.runtime.random.next_u128().to_be_bytes();
    uuid::Builder::from_random_bytes(bytes)
        .into_uuid()
        .to_string()
}

/// Returns the headers of a request with events as text, with lower-case names.
pub fn header_texts(headers: &HeaderMap) -> ApiResult<Vec<(String, String)>> {
    headers.iter().filter_map(header_text).collect()
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Create {
    /// Name of the bus.
    name: String,
    /// Number of partitions of the bus's topic; by default the broker's `num.partitions`.
    #[serde(default)]
    partitions: Option<i32>,
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<Value>> {
    let is_visible = |row: &Value| {
        row["topic"]
            .as_str()
            .is_some_and(|topic| caller.may(Right::Describe(topic)))
    };
    Json(rows(&node).await.into_iter().filter(is_visible).collect())
}

async fn create(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    JsonBody(create): JsonBody<Create>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    create_bus(&node, &caller, &create.name, create.partitions).await?;
    Ok((
        StatusCode::CREATED,
        Json(find_row(&node, &create.name).await?),
    ))
}

async fn describe(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> ApiResult<Json<Value>> {
    caller.require(Right::Describe(&node.buses.topic(&name)))?;
    Ok(Json(find_row(&node, &name).await?))
}

async fn delete(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> ApiResult<StatusCode> {
    delete_bus(&node, &caller, &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn put(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> ApiResult<(StatusCode, Json<Value>)> {
    caller.require(Right::Write(&node.buses.topic(&name)))?;
    let headers = header_texts(&headers)?;
    let (accepted, duplicates) = node.buses.put(&name, &headers, body).await?;
    Ok((
        StatusCode::ACCEPTED,
        Json(json!({"accepted": accepted, "duplicates": duplicates})),
    ))
}

/// Converts a header to text. Attributes of an event must be text; other headers that are not text
/// are skipped.
fn header_text((name, value): (&HeaderName, &HeaderValue)) -> Option<ApiResult<(String, String)>> {
    match str::from_utf8(value.as_bytes()) {
        Ok(value) => Some(Ok((name.as_str().to_owned(), value.to_owned()))),
        Err(_) if name.as_str().starts_with("ce-") => Some(Err(invalid(format!(
            "the header {name} is not UTF-8; percent-encode characters that are not ASCII"
        )))),
        Err(_) => None,
    }
}

async fn find_row(node: &Node, name: &str) -> ApiResult<Value> {
    let found = rows(node).await.into_iter().find(|row| row["name"] == name);
    found.ok_or_else(|| missing(name))
}

fn missing(name: &str) -> ApiError {
    not_found(format!(
        "bus {name:?} does not exist; `millstream bus create {name}` creates it"
    ))
}

async fn rows(node: &Node) -> Vec<Value> {
    let rules: Vec<String> = node
        .host
        .watch()
        .borrow()
        .iter()
        .filter_map(|one| RuleSpec::bus_of(one).map(str::to_owned))
        .collect();
    let row = |topic: millstream_operations::TopicRow| {
        let name = node.buses.bus_of(&topic.name)?;
        let count = rules.iter().filter(|bus| **bus == name).count();
        Some(
            json!({"name": name, "topic": topic.name, "events": topic.records,
            "events_estimated": topic.records_estimated, "rules": count}),
        )
    };
    node.cluster
        .topics()
        .await
        .into_iter()
        .filter_map(row)
        .collect()
}
