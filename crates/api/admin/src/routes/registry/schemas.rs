//! `/schemas`: schemas by id.

use super::response::{RegistryError, RegistryJson, RegistryResult};
use super::{may_describe, referenced};
use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::route_doc::RouteDoc;
use axum::Extension;
use axum::extract::{Path, State};
use millstream_access::{Caller, Right};
use millstream_metadata::{Error as MetadataError, Image, Schema, SchemaType};
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let schema = "{\"type\":\"object\"}";
    let versions_doc =
        RouteDoc::new("List the subjects and versions that use a schema.").needs(Permission::Login);
    Api::default()
        .get(
            "/schemas/types",
            types,
            RouteDoc::new("List the supported schema types.")
                .needs(Permission::Login)
                .registry_response(json!(["JSON", "AVRO"])),
        )
        .get(
            "/schemas/ids/{id}",
            by_id,
            RouteDoc::new("Get a schema by id.")
                .needs(Permission::Login)
                .registry_response(json!({"schema": schema})),
        )
        .get(
            "/schemas/ids/{id}/schema",
            text,
            RouteDoc::new("Get the text of a schema by id.")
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

/// Adds the schema type and references. Like the registry, it omits the type `AVRO` and an empty
/// list of references.
pub fn add_type(json: &mut Value, content: &Schema) {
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

async fn types() -> RegistryJson<[&'static str; 2]> {
    RegistryJson(["JSON", "AVRO"])
}

async fn by_id(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<i32>,
) -> RegistryResult<Value> {
    let image = node.schemas.image();
    let content = visible_schema(&image, &caller, id)?;
    let mut json = json!({"schema": content.text});
    add_type(&mut json, content);
    Ok(RegistryJson(json))
}

async fn text(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<i32>,
) -> Result<String, RegistryError> {
    let image = node.schemas.image();
    Ok(visible_schema(&image, &caller, id)?.text.clone())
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
