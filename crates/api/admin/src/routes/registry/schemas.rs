//! `/schemas`: schemas by id.

use super::answer::{Answer, Refusal, Registry};
use super::sees;
use crate::about::About;
use crate::api::Api;
use crate::middleware::authorization::Need;
use crate::ports::Node;
use axum::Extension;
use axum::extract::{Path, State};
use millstream_access::{Caller, Right};
use millstream_metadata::{Error as MetadataError, Image, Schema, SchemaType};
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let schema = "{\"type\":\"object\"}";
    let versions_about = About::new("List the subjects and versions that use a schema.").needs(Need::Login);
    Api::default()
        .get(
            "/schemas/types",
            types,
            About::new("List the supported schema types.").needs(Need::Login).registry(json!(["JSON", "AVRO"])),
        )
        .get(
            "/schemas/ids/{id}",
            by_id,
            About::new("Get a schema by id.").needs(Need::Login).registry(json!({"schema": schema})),
        )
        .get(
            "/schemas/ids/{id}/schema",
            text,
            About::new("Get the text of a schema by id.").needs(Need::Login).text("text/plain; charset=utf-8", schema),
        )
        .get(
            "/schemas/ids/{id}/subjects",
            subjects,
            About::new("List the subjects that use a schema.").needs(Need::Login).registry(json!(["orders-value"])),
        )
        .get(
            "/schemas/ids/{id}/versions",
            versions,
            versions_about.registry(json!([{"subject": "orders-value", "version": 1}])),
        )
}

/// Adds the schema type and references. Like the registry, it omits the type `AVRO` and an empty list of references.
pub fn add_type(shown: &mut Value, content: &Schema) {
    match content.schema_type {
        SchemaType::Avro => {}
        SchemaType::Json => shown["schemaType"] = json!("JSON"),
        SchemaType::Protobuf => shown["schemaType"] = json!("PROTOBUF"),
    }
    if !content.references.is_empty() {
        shown["references"] = json!(content.references);
    }
}

/// Finds a schema that the caller may see through one of its subjects. Deleted versions count: records still use them.
fn content<'a>(image: &'a Image, caller: &Caller, id: i32) -> Result<&'a Arc<Schema>, Refusal> {
    let mut subjects = image.subjects().iter().filter(|(_, stored)| stored.versions.values().any(|one| one.id == id));
    let is_visible = caller.may(Right::Admin) || subjects.any(|(name, _)| sees(caller, name));
    image.schema(id).filter(|_| is_visible).ok_or_else(|| MetadataError::UnknownSchema { id }.into())
}

async fn types() -> Registry<[&'static str; 2]> {
    Registry(["JSON", "AVRO"])
}

async fn by_id(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<i32>,
) -> Answer<Value> {
    let image = node.schemas.image();
    let content = content(&image, &caller, id)?;
    let mut shown = json!({"schema": content.text});
    add_type(&mut shown, content);
    Ok(Registry(shown))
}

async fn text(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<i32>,
) -> Result<String, Refusal> {
    let image = node.schemas.image();
    Ok(content(&image, &caller, id)?.text.clone())
}

/// Finds the subjects and versions that use a schema id.
fn uses(image: &Image, caller: &Caller, id: i32) -> Vec<(String, i32)> {
    let of = |(name, stored): (&Arc<str>, &Arc<millstream_metadata::Subject>)| {
        let name = name.to_string();
        stored
            .live()
            .filter(|(_, state)| state.id == id)
            .map(move |(number, _)| (name.clone(), number))
            .collect::<Vec<_>>()
    };
    image.subjects().iter().flat_map(of).filter(|(subject, _)| sees(caller, subject)).collect()
}

async fn subjects(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<i32>,
) -> Answer<Vec<String>> {
    let image = node.schemas.image();
    content(&image, &caller, id)?;
    Ok(Registry(uses(&image, &caller, id).into_iter().map(|(subject, _)| subject).collect()))
}

async fn versions(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<i32>,
) -> Answer<Vec<Value>> {
    let image = node.schemas.image();
    content(&image, &caller, id)?;
    Ok(Registry(
        uses(&image, &caller, id)
            .into_iter()
            .map(|(subject, version)| json!({"subject": subject, "version": version}))
            .collect(),
    ))
}
