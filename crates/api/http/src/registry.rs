//! REST API of the schema registry, at the paths that serializers expect.

mod config;
mod modes;
mod response;
mod schemas;
mod subjects;

use crate::api::Api;
use crate::middleware::authorization::Permission;
use axum::response::{IntoResponse, Response};
use millstream_access::{Caller, Right};
use millstream_metadata::{Image, SchemaType};
use millstream_operations::SchemasError;
use millstream_task::Error;
use serde_json::Value;
use std::collections::BTreeMap;

const DESCRIBE: Permission = Permission::OnResource(|subject| Right::Describe(topic_of(subject)));
const WRITE: Permission = Permission::OnResource(|subject| Right::Write(topic_of(subject)));
const DELETE: Permission = Permission::OnResource(|subject| Right::Delete(topic_of(subject)));
const CONFIGURE: Permission =
    Permission::OnResource(|subject| Right::AlterConfigs(topic_of(subject)));

pub fn routes() -> Api {
    Api::default()
        .merge(subjects::routes())
        .merge(schemas::routes())
        .merge(config::routes())
        .merge(modes::routes())
}

/// Converts an error to the registry's error format.
pub fn error_response(error: Error) -> Response {
    response::RegistryError::from(SchemasError::Other(error)).into_response()
}

/// Converts a failed authentication to the registry's error format.
pub fn challenge(error: Error) -> Response {
    response::RegistryError::new(401, error.message).into_response()
}

/// Returns the topic whose rights apply to a subject. A subject without a known suffix counts as a
/// topic of its name.
pub fn topic_of(subject: &str) -> &str {
    subject
        .strip_suffix("-value")
        .or_else(|| subject.strip_suffix("-key"))
        .unwrap_or(subject)
}

fn may_describe(caller: &Caller, subject: &str) -> bool {
    caller.may(Right::Describe(topic_of(subject)))
}

/// Returns whether a schema defines a record or message of this full name.
fn defines(image: &Image, id: i32, name: &str) -> bool {
    match image.schema(id) {
        Some(schema) if schema.schema_type == SchemaType::Protobuf => {
            let is_separator = |one: char| one.is_whitespace() || "{};".contains(one);
            let words = Vec::from_iter(
                schema
                    .text
                    .split(is_separator)
                    .filter(|word| !word.is_empty()),
            );
            let declares =
                |keyword: &str, name: &str| words.windows(2).any(|pair| pair == [keyword, name]);
            match name.rsplit_once('.') {
                Some((package, message)) => {
                    declares("package", package) && declares("message", message)
                }
                None => declares("message", name),
            }
        }
        _ => record_name(image, id).as_deref() == Some(name),
    }
}

/// Returns the full name of an Avro record, or the title of a JSON schema.
fn record_name(image: &Image, id: i32) -> Option<String> {
    let schema: Value = serde_json::from_str(&image.schema(id)?.text).ok()?;
    let name = schema["name"].as_str().or(schema["title"].as_str())?;
    Some(match schema["namespace"].as_str() {
        Some(space) if !space.is_empty() && !name.contains('.') => format!("{space}.{name}"),
        _ => name.to_owned(),
    })
}

/// Returns the schema ids of the versions that `TopicRecordNameStrategy` has registered for the
/// caller's topics.
fn of_record_subjects<'a>(image: &'a Image, caller: &Caller) -> BTreeMap<(&'a str, i32), i32> {
    let mut ids = BTreeMap::new();
    for (name, subject) in image.subjects() {
        let name: &str = name;
        if topic_of(name) == name
            && image.topic_named(name).is_none()
            && let Some((topic, record)) = name.rsplit_once('-')
            && caller.may(Right::Describe(topic))
        {
            for (number, version) in &subject.versions {
                if defines(image, version.id, record) {
                    ids.insert((name, *number), version.id);
                }
            }
        }
    }
    ids
}

/// Returns the schema ids of the versions that a reader needs beside its own subjects: those of
/// [`of_record_subjects`], and all that its schemas reference, directly or through others. Deleted
/// versions count, because records still use them.
fn referenced<'a>(image: &'a Image, caller: &Caller) -> BTreeMap<(&'a str, i32), i32> {
    let mut waiting: Vec<i32> = image
        .subjects()
        .iter()
        .filter(|(name, _)| may_describe(caller, name))
        .flat_map(|(_, subject)| subject.versions.values().map(|version| version.id))
        .collect();
    let mut ids = of_record_subjects(image, caller);
    waiting.extend(ids.values());
    while let Some(id) = waiting.pop() {
        for reference in image
            .schema(id)
            .iter()
            .flat_map(|schema| &schema.references)
        {
            let subject = image.subject(&reference.subject);
            if let Some(version) =
                subject.and_then(|subject| subject.versions.get(&reference.version))
                && ids
                    .insert((reference.subject.as_str(), reference.version), version.id)
                    .is_none()
            {
                waiting.push(version.id);
            }
        }
    }
    ids
}

/// Checks the right to read one version of a subject. `version` is `None` if it does not exist.
fn require_version(
    image: &Image,
    caller: &Caller,
    subject: &str,
    version: Option<i32>,
) -> Result<(), SchemasError> {
    let is_referenced = |version| referenced(image, caller).contains_key(&(subject, version));
    if may_describe(caller, subject) || version.is_some_and(is_referenced) {
        return Ok(());
    }
    caller
        .require(Right::Describe(topic_of(subject)))
        .map_err(SchemasError::Other)
}
