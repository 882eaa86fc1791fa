//! `/subjects` and `/compatibility`: versioned schemas by subject.

use super::answer::{Answer, Refusal, Registry};
use super::{DELETE, DESCRIBE, WRITE, sees, topic_of};
use crate::about::About;
use crate::api::Api;
use crate::middleware::authorization::Need;
use crate::ports::Node;
use crate::query::Query;
use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Path, State};
use millstream_access::{Caller, Right};
use millstream_metadata::schemas::{COMPATIBILITY_DEFAULT, Register};
use millstream_metadata::{Error as MetadataError, Image, Schema as Content, SchemaReference, SchemaVersion, Subject};
use millstream_operations::SchemasError;
use millstream_schema::{Compatibility, Level, Reference, Schema, SchemaType};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

const SCHEMA: &str = "{\"type\":\"object\"}";

fn takes(about: About) -> About {
    about.takes_any("application/vnd.schemaregistry.v1+json", json!({"schema": SCHEMA, "schemaType": "JSON"}))
}

pub fn routes() -> Api {
    compatibility_routes(subject_routes())
}

fn compatibility_routes(api: Api) -> Api {
    let verdict = |about: About| {
        let verbose = takes(about).query("verbose", "`true` adds the reasons for incompatibility.");
        verbose.needs(DESCRIBE).unaudited().registry(json!({"is_compatible": true}))
    };
    api.post(
        "/compatibility/subjects/{subject}/versions/{version}",
        check,
        verdict(About::new("Check a schema for compatibility with a version.")),
    )
    .post(
        "/compatibility/subjects/{subject}/versions",
        check_all,
        verdict(About::new("Check a schema for compatibility with a subject, at the subject's compatibility level.")),
    )
}

fn subject_routes() -> Api {
    let shown = || json!({"subject": "orders-value", "version": 1, "id": 1, "schema": SCHEMA});
    let deleted =
        |about: About| about.query("permanent", "`true` permanently removes a soft-deleted subject or version.");
    let list_about = About::new("List the subjects.")
        .needs(Need::Login)
        .query("subjectPrefix", "List only subjects with this prefix.");
    let hidden = |about: About| about.query("deleted", "`true` includes soft-deleted subjects and versions.");
    Api::default()
        .get("/subjects", list, hidden(list_about).registry(json!(["orders-value"])))
        .post(
            "/subjects/{subject}",
            find,
            takes(About::new("Find the version of a subject that has this schema.").needs(DESCRIBE).unaudited())
                .registry(shown()),
        )
        .delete(
            "/subjects/{subject}",
            delete,
            deleted(About::new("Delete a subject. Returns its versions.").needs(DELETE)).registry(json!([1])),
        )
        .get(
            "/subjects/{subject}/versions",
            versions,
            hidden(About::new("List the versions of a subject.").needs(DESCRIBE)).registry(json!([1])),
        )
        .post(
            "/subjects/{subject}/versions",
            register,
            takes(About::new("Register a schema.").needs(WRITE)).registry(json!({"id": 1})),
        )
        .get(
            "/subjects/{subject}/versions/{version}",
            show,
            hidden(About::new("Get a version of a subject.").needs(DESCRIBE)).registry(shown()),
        )
        .delete(
            "/subjects/{subject}/versions/{version}",
            delete_version,
            deleted(About::new("Delete a version of a subject. Returns its number.").needs(DELETE)).registry(json!(1)),
        )
        .get(
            "/subjects/{subject}/versions/{version}/schema",
            text,
            About::new("Get the schema text of a version.").needs(DESCRIBE).text("text/plain; charset=utf-8", SCHEMA),
        )
        .get(
            "/subjects/{subject}/versions/{version}/referencedby",
            referenced_by,
            About::new("List the ids of schemas that reference a version.").needs(DESCRIBE).registry(json!([2])),
        )
}

/// Attempts to register a schema when concurrent registrations interfere.
const TRIES: usize = 5;

#[derive(Deserialize, Default)]
struct Flags {
    #[serde(default)]
    deleted: bool,
    #[serde(default)]
    permanent: bool,
    #[serde(default)]
    verbose: bool,
    #[serde(default, rename = "subjectPrefix")]
    prefix: String,
}

/// A schema in the format of serializers. The metadata of data contracts is ignored.
#[derive(Deserialize)]
struct Posted {
    schema: String,
    #[serde(default, rename = "schemaType")]
    schema_type: Option<String>,
    #[serde(default)]
    references: Option<Vec<PostedReference>>,
    /// Id that an import asks for. Clients send -1 or 0 for none.
    #[serde(default)]
    id: Option<i64>,
    #[serde(default, rename = "ruleSet")]
    rule_set: Value,
}

impl Posted {
    /// Refuses what can't be stored and must not be dropped: records with an imported id would be decoded with another
    /// schema, and fields that a rule encrypts would be written as plain text.
    fn check_storable(&self) -> Result<(), Refusal> {
        if let Some(id) = self.id.filter(|id| *id > 0) {
            let message =
                format!("the schema can't get the id {id}, because the registry assigns ids: register it without one");
            return Err(Refusal::new(42205, message));
        }
        let mut lists = self.rule_set.as_object().into_iter().flat_map(|set| set.values());
        if lists.any(|rules| rules.as_array().is_some_and(|rules| !rules.is_empty())) {
            let message = "the registry does not store rules (ruleSet), so clients would not apply them: register the schema without rules";
            return Err(Refusal::new(42201, message));
        }
        Ok(())
    }
}

#[derive(Deserialize)]
struct PostedReference {
    name: String,
    subject: String,
    version: i32,
}

/// Parses a posted schema. Serializers send different content types, so the content type is ignored.
fn posted(node: &Node, caller: &Caller, body: &Bytes) -> Result<Schema, Refusal> {
    let posted: Posted = serde_json::from_slice(body)
        .map_err(|error| Refusal::new(42201, format!("the body is not a schema to register: {error}")))?;
    let kind: SchemaType =
        posted.schema_type.as_deref().unwrap_or("AVRO").parse().map_err(|error| Refusal::invalid_schema(&error))?;
    let references: Vec<Reference> = posted
        .references
        .unwrap_or_default()
        .into_iter()
        .map(|one| Reference { name: one.name, subject: one.subject, version: one.version })
        .collect();
    for reference in &references {
        caller.require(Right::Describe(topic_of(&reference.subject))).map_err(SchemasError::Other)?;
    }
    let parsed = Schema::parse(kind, &posted.schema, &references, &*node.lookup);
    parsed.map_err(|error| Refusal::invalid_schema(&error))
}

fn subject<'a>(image: &'a Image, name: &str) -> Result<&'a Arc<Subject>, Refusal> {
    let found = image.subject(name).filter(|subject| subject.latest().is_some());
    found.ok_or_else(|| MetadataError::UnknownSubject { subject: name.to_owned() }.into())
}

/// Parses a version: `latest`, `-1` or a number.
fn version(image: &Image, name: &str, text: &str, deleted: bool) -> Result<(i32, SchemaVersion), Refusal> {
    let found = match image.subject(name) {
        Some(stored) if deleted || stored.latest().is_some() => stored,
        _ => return Err(MetadataError::UnknownSubject { subject: name.to_owned() }.into()),
    };
    if matches!(text, "latest" | "-1") {
        return found.latest().ok_or_else(|| MetadataError::UnknownSubject { subject: name.to_owned() }.into());
    }
    let number = number(text)?;
    let state = found.versions.get(&number).filter(|state| deleted || !state.deleted);
    state
        .map(|state| (number, *state))
        .ok_or_else(|| MetadataError::UnknownSchemaVersion { subject: name.to_owned(), version: number }.into())
}

fn number(text: &str) -> Result<i32, Refusal> {
    let number = text.parse::<i32>().ok().filter(|number| *number > 0);
    number.ok_or_else(|| Refusal::new(42202, format!("{text:?} is not a version: expected a number from 1, or latest")))
}

/// Response for one version. Like the registry, it omits the schema type `AVRO`.
fn shown(image: &Image, name: &str, version: i32, id: i32) -> Result<Value, Refusal> {
    let content = image.schema(id).ok_or(MetadataError::UnknownSchema { id })?;
    let mut shown = json!({"subject": name, "version": version, "id": id, "schema": content.text});
    super::schemas::add_type(&mut shown, content);
    Ok(shown)
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Query(flags): Query<Flags>,
) -> Registry<Vec<String>> {
    let image = node.schemas.image();
    let seen = image.subjects().iter().filter(|(name, stored)| {
        name.starts_with(flags.prefix.as_str()) && (flags.deleted || stored.latest().is_some())
    });
    Registry(seen.filter(|(name, _)| sees(&caller, name)).map(|(name, _)| name.to_string()).collect())
}

async fn versions(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    Query(flags): Query<Flags>,
) -> Answer<Vec<i32>> {
    let image = node.schemas.image();
    if flags.deleted {
        let stored = image.subject(&name).ok_or(MetadataError::UnknownSubject { subject: name })?;
        return Ok(Registry(stored.versions.keys().copied().collect()));
    }
    Ok(Registry(subject(&image, &name)?.live().map(|(number, _)| number).collect()))
}

async fn show(
    State(node): State<Arc<Node>>,
    Path((name, wanted)): Path<(String, String)>,
    Query(flags): Query<Flags>,
) -> Answer<Value> {
    let image = node.schemas.image();
    let (number, state) = version(&image, &name, &wanted, flags.deleted)?;
    Ok(Registry(shown(&image, &name, number, state.id)?))
}

async fn text(State(node): State<Arc<Node>>, Path((name, wanted)): Path<(String, String)>) -> Result<String, Refusal> {
    let image = node.schemas.image();
    let (_, state) = version(&image, &name, &wanted, false)?;
    let content = image.schema(state.id).ok_or(MetadataError::UnknownSchema { id: state.id })?;
    Ok(content.text.clone())
}

async fn referenced_by(
    State(node): State<Arc<Node>>,
    Path((name, wanted)): Path<(String, String)>,
) -> Answer<Vec<i32>> {
    let image = node.schemas.image();
    let (number, _) = version(&image, &name, &wanted, false)?;
    let refers = |id: i32| {
        image
            .schema(id)
            .is_some_and(|content| content.references.iter().any(|one| one.subject == name && one.version == number))
    };
    let mut ids: Vec<i32> = image
        .subjects()
        .iter()
        .flat_map(|(_, stored)| stored.live().map(|(_, state)| state.id).collect::<Vec<_>>())
        .collect();
    ids.sort_unstable();
    ids.dedup();
    Ok(Registry(ids.into_iter().filter(|id| refers(*id)).collect()))
}

/// Finds the version of the subject with an equivalent schema, regardless of formatting.
fn known(node: &Node, image: &Image, name: &str, schema: &Schema) -> Option<(i32, i32)> {
    let stored = image.subject(name)?;
    stored
        .live()
        .find(|(_, state)| {
            let registered = node.lookup.by_id(state.id);
            registered
                .and_then(|registered| Schema::of(&registered, &*node.lookup).ok())
                .is_some_and(|other| other.fingerprint() == schema.fingerprint())
        })
        .map(|(number, state)| (number, state.id))
}

async fn find(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    body: Bytes,
) -> Answer<Value> {
    let image = node.schemas.image();
    subject(&image, &name)?;
    let schema = posted(&node, &caller, &body)?;
    let (number, id) = known(&node, &image, &name, &schema)
        .ok_or_else(|| Refusal::new(40403, format!("schema not found in subject {name:?}")))?;
    Ok(Registry(shown(&image, &name, number, id)?))
}

fn level(image: &Image, name: &str) -> Level {
    let word = image.subject_compatibility(name).or_else(|| image.compatibility()).unwrap_or(COMPATIBILITY_DEFAULT);
    word.parse().unwrap_or_default()
}

/// Existing versions of the subject, oldest first.
fn earlier(node: &Node, image: &Image, name: &str) -> Vec<Schema> {
    let stored = image.subject(name);
    let ids = stored.iter().flat_map(|stored| stored.live()).map(|(_, state)| state.id);
    ids.filter_map(|id| node.lookup.by_id(id))
        .filter_map(|registered| Schema::of(&registered, &*node.lookup).ok())
        .collect()
}

async fn register(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    body: Bytes,
) -> Answer<Value> {
    let schema = posted(&node, &caller, &body)?;
    let references: Posted = serde_json::from_slice(&body).map_err(|error| Refusal::new(42201, error.to_string()))?;
    references.check_storable()?;
    for _ in 0..TRIES {
        let image = node.schemas.image();
        if let Some((_, id)) = known(&node, &image, &name, &schema) {
            return Ok(Registry(json!({"id": id})));
        }
        let compatibility = Compatibility::check(level(&image, &name), &schema, &earlier(&node, &image, &name));
        if !compatibility.is_compatible() {
            let message = format!(
                "schema being registered is incompatible with an earlier schema for subject {name:?}: {}",
                compatibility.conflicts.join("; ")
            );
            return Err(Refusal::new(409, message));
        }
        let latest = image.subject(&name).and_then(|stored| stored.latest()).map(|(number, _)| number);
        let request =
            Register { subject: name.clone(), schema: content(&schema, &references), checked_against: Some(latest) };
        match node.schemas.register(request).await {
            Ok(registered) => return Ok(Registry(json!({"id": registered.id}))),
            Err(SchemasError::Metadata(MetadataError::SubjectChanged { .. })) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(Refusal::new(409, format!("the subject {name:?} keeps changing; try again")))
}

fn content(schema: &Schema, posted: &Posted) -> Content {
    let references = posted.references.iter().flatten();
    Content {
        schema_type: match schema.schema_type() {
            SchemaType::Avro => millstream_metadata::SchemaType::Avro,
            SchemaType::Json => millstream_metadata::SchemaType::Json,
            SchemaType::Protobuf => millstream_metadata::SchemaType::Protobuf,
        },
        text: schema.text().to_owned(),
        references: references
            .map(|one| SchemaReference { name: one.name.clone(), subject: one.subject.clone(), version: one.version })
            .collect(),
    }
}

async fn delete(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    Query(flags): Query<Flags>,
) -> Answer<Vec<i32>> {
    Ok(Registry(node.schemas.delete_subject(&name, flags.permanent).await?))
}

async fn delete_version(
    State(node): State<Arc<Node>>,
    Path((name, wanted)): Path<(String, String)>,
    Query(flags): Query<Flags>,
) -> Answer<i32> {
    let number = if matches!(wanted.as_str(), "latest" | "-1") { None } else { Some(number(&wanted)?) };
    Ok(Registry(node.schemas.delete_version(&name, number, flags.permanent).await?))
}

async fn check(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path((name, wanted)): Path<(String, String)>,
    Query(flags): Query<Flags>,
    body: Bytes,
) -> Answer<Value> {
    let image = node.schemas.image();
    let schema = posted(&node, &caller, &body)?;
    let (_, state) = version(&image, &name, &wanted, false)?;
    let before = node.lookup.by_id(state.id).and_then(|registered| Schema::of(&registered, &*node.lookup).ok());
    Ok(verdict(&Compatibility::check(level(&image, &name), &schema, before.as_slice()), flags.verbose))
}

async fn check_all(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(flags): Query<Flags>,
    body: Bytes,
) -> Answer<Value> {
    let image = node.schemas.image();
    let schema = posted(&node, &caller, &body)?;
    subject(&image, &name)?;
    Ok(verdict(&Compatibility::check(level(&image, &name), &schema, &earlier(&node, &image, &name)), flags.verbose))
}

fn verdict(compatibility: &Compatibility, verbose: bool) -> Registry<Value> {
    let mut verdict = json!({"is_compatible": compatibility.is_compatible()});
    if verbose {
        verdict["messages"] = json!(compatibility.conflicts);
    }
    Registry(verdict)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_or_rules_are_not_dropped() {
        let is_storable = |mut posted: Value| {
            posted["schema"] = json!("{}");
            serde_json::from_value::<Posted>(posted).unwrap().check_storable().is_ok()
        };
        assert!(is_storable(json!({"id": -1, "ruleSet": {"domainRules": [], "migrationRules": null}})));
        assert!(!is_storable(json!({"id": 100})));
        assert!(!is_storable(json!({"ruleSet": {"domainRules": [{"type": "ENCRYPT"}]}})));
    }
}
