//! `/schemas`: all schemas, and schemas by id.

use super::response::{RegistryError, RegistryJson, RegistryResult};
use super::subjects::version_json;
use super::{may_describe, referenced};
use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::route_doc::RouteDoc;
use axum::Extension;
use axum::extract::{Path, State};
use millstream_access::{Caller, Right};
use millstream_metadata::{Error as MetadataError, Image, Schema, SchemaType};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

/// Maximum number of versions in one response, as in Confluent's registry.
const LISTED_MAX: usize = 1_000;

/// The form in which a client wants a schema.
#[derive(Deserialize, Default)]
pub struct Format {
    #[serde(default)]
    format: String,
}

impl Format {
    pub const DOC: &'static str =
        "`serialized` returns a Protobuf schema as its descriptor in base64.";

    /// Returns the text of a schema.
    pub fn text(&self, node: &Node, id: i32, content: &Schema) -> Result<String, RegistryError> {
        if content.schema_type != SchemaType::Protobuf || self.format != "serialized" {
            return Ok(content.text.clone());
        }
        let registered = node
            .lookup
            .by_id(id)
            .ok_or(MetadataError::UnknownSchema { id })?;
        let schema = millstream_schema::Schema::of(&registered, &*node.lookup)
            .map_err(|error| RegistryError::invalid_schema(&error))?;
        Ok(schema.serialized().unwrap_or(registered.text))
    }
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct Selection {
    subject_prefix: String,
    deleted: bool,
    latest_only: bool,
    offset: usize,
    limit: i64,
}

pub fn routes() -> Api {
    let schema = "{\"type\":\"object\"}";
    let versions_doc =
        RouteDoc::new("List the subjects and versions that use a schema.").needs(Permission::Login);
    let list_doc = RouteDoc::new("List the versions of all subjects with their schemas.")
        .needs(Permission::Login)
        .query("subjectPrefix", "List only subjects with this prefix.")
        .query("deleted", "`true` includes soft-deleted versions.")
        .query("latestOnly", "`true` lists only the latest versions.")
        .query("offset", "Number of versions to skip.")
        .query("limit", "Number of versions to list, at most 1,000.")
        .registry_response(
            json!([{"subject": "orders-value", "version": 1, "id": 1, "schema": schema}]),
        );
    Api::default()
        .get("/schemas", list, list_doc)
        .get(
            "/schemas/types",
            types,
            RouteDoc::new("List the supported schema types.")
                .needs(Permission::Login)
                .registry_response(json!(["JSON", "PROTOBUF", "AVRO"])),
        )
        .get(
            "/schemas/guids/{guid}",
            by_guid,
            RouteDoc::new("Get a schema by GUID.")
                .query("format", Format::DOC)
                .needs(Permission::Login)
                .registry_response(json!({"schema": schema})),
        )
        .get(
            "/schemas/ids/{id}",
            by_id,
            RouteDoc::new("Get a schema by id.")
                .query("format", Format::DOC)
                .needs(Permission::Login)
                .registry_response(json!({"schema": schema})),
        )
        .get(
            "/schemas/ids/{id}/schema",
            text,
            RouteDoc::new("Get the text of a schema by id.")
                .query("format", Format::DOC)
                .needs(Permission::Login)
                .text_response("text/plain; charset=utf-8", schema),
        )
        .get(
            "/schemas/ids/{id}/subjects",
            subjects,
            RouteDoc::new("List the subjects that use a schema.")
                .needs(Permission::Login)
                .registry_response(json!(["orders-value"])),
        )
        .get(
            "/schemas/ids/{id}/versions",
            versions,
            versions_doc.registry_response(json!([{"subject": "orders-value", "version": 1}])),
        )
}

/// Adds the GUID, type and references. Like the registry, it omits the type `AVRO` and an empty
/// list of references.
pub fn add_details(json: &mut Value, content: &Schema) {
    json["guid"] = json!(content.guid().to_string());
    match content.schema_type {
        SchemaType::Avro => {}
        SchemaType::Json => json["schemaType"] = json!("JSON"),
        SchemaType::Protobuf => json["schemaType"] = json!("PROTOBUF"),
    }
    if !content.references.is_empty() {
        json["references"] = json!(content.references);
    }
}

/// Finds a schema that the caller may see through one of its subjects or through a reference.
/// Deleted versions count: records still use them.
fn visible_schema<'a>(
    image: &'a Image,
    caller: &Caller,
    id: i32,
) -> Result<&'a Arc<Schema>, RegistryError> {
    let mut subjects = image
        .subjects()
        .iter()
        .filter(|(_, stored)| stored.versions.values().any(|one| one.id == id));
    let is_visible = caller.may(Right::Admin)
        || subjects.any(|(name, _)| may_describe(caller, name))
        || referenced(image, caller).values().any(|one| *one == id);
    image
        .schema(id)
        .filter(|_| is_visible)
        .ok_or_else(|| MetadataError::UnknownSchema { id }.into())
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Query(selection): Query<Selection>,
) -> RegistryResult<Vec<Value>> {
    let image = node.schemas.image();
    let mut selected: Vec<(&str, i32, i32)> = Vec::new();
    for (name, subject) in image.subjects() {
        let name: &str = name;
        if name.starts_with(&selection.subject_prefix) && may_describe(&caller, name) {
            let all = subject.versions.iter();
            let mut shown = all
                .filter(|(_, state)| selection.deleted || !state.deleted)
                .map(|(number, state)| (name, *number, state.id));
            if selection.latest_only {
                selected.extend(shown.next_back())
            } else {
                selected.extend(shown)
            }
        }
    }
    let limit = usize::try_from(selection.limit)
        .ok()
        .filter(|limit| (1..LISTED_MAX).contains(limit));
    let page = selected
        .into_iter()
        .skip(selection.offset)
        .take(limit.unwrap_or(LISTED_MAX));
    page.map(|(name, number, id)| version_json(&node, &Format::default(), name, number, id))
        .collect::<Result<_, _>>()
        .map(RegistryJson)
}

async fn types() -> RegistryJson<[&'static str; 3]> {
    RegistryJson(["JSON", "PROTOBUF", "AVRO"])
}

async fn by_id(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<i32>,
    Query(format): Query<Format>,
) -> RegistryResult<Value> {
    let image = node.schemas.image();
    let content = visible_schema(&image, &caller, id)?;
    let mut json = json!({"schema": format.text(&node, id, content)?});
    add_details(&mut json, content);
    Ok(RegistryJson(json))
}

async fn by_guid(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(guid): Path<String>,
    format: Query<Format>,
) -> RegistryResult<Value> {
    let image = node.schemas.image();
    let id = uuid::Uuid::try_parse(&guid)
        .ok()
        .and_then(|guid| image.schema_id_of_guid(guid.into_bytes()))
        .filter(|id| visible_schema(&image, &caller, *id).is_ok())
        .ok_or_else(|| RegistryError::new(40403, format!("no schema has the GUID {guid:?}")))?;
    by_id(State(node), Extension(caller), Path(id), format).await
}

async fn text(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<i32>,
    Query(format): Query<Format>,
) -> Result<String, RegistryError> {
    let image = node.schemas.image();
    format.text(&node, id, visible_schema(&image, &caller, id)?)
}

/// Finds the subjects and versions that use a schema id.
fn subject_versions(image: &Image, caller: &Caller, id: i32) -> Vec<(String, i32)> {
    let of = |(name, stored): (&Arc<str>, &Arc<millstream_metadata::Subject>)| {
        let name = name.to_string();
        stored
            .live()
            .filter(|(_, state)| state.id == id)
            .map(move |(number, _)| (name.clone(), number))
            .collect::<Vec<_>>()
    };
    image
        .subjects()
        .iter()
        .flat_map(of)
        .filter(|(subject, _)| may_describe(caller, subject))
        .collect()
}

async fn subjects(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<i32>,
) -> RegistryResult<Vec<String>> {
    let image = node.schemas.image();
    visible_schema(&image, &caller, id)?;
    Ok(RegistryJson(
        subject_versions(&image, &caller, id)
            .into_iter()
            .map(|(subject, _)| subject)
            .collect(),
    ))
}

async fn versions(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<i32>,
) -> RegistryResult<Vec<Value>> {
    let image = node.schemas.image();
    visible_schema(&image, &caller, id)?;
    Ok(RegistryJson(
        subject_versions(&image, &caller, id)
            .into_iter()
            .map(|(subject, version)| json!({"subject": subject, "version": version}))
            .collect(),
    ))
}
