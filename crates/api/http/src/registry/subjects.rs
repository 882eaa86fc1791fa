//! `/subjects` and `/compatibility`: versioned schemas by subject.

use super::response::{RegistryError, RegistryJson, RegistryResult};
use super::schemas::Format;
use super::{DELETE, DESCRIBE, WRITE, may_describe, referenced, require_version};
use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::route_doc::RouteDoc;
use axum::Extension;
use axum::body::Bytes;
use axum::extract::{Path, State};
use millstream_access::{Caller, Right};
use millstream_metadata::features::LEVEL_OF_WHOLE_VALUES;
use millstream_metadata::schemas::{COMPATIBILITY_DEFAULT, Import, Register};
use millstream_metadata::{
    Error as MetadataError, Image, Schema as StoredSchema, SchemaReference, SchemaVersion, Subject,
};
use millstream_operations::SchemasError;
use millstream_schema::lineage::VERSIONS_MAX;
use millstream_schema::{Compatibility, Level, Reference, Schema, SchemaType};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

const SCHEMA: &str = "{\"type\":\"object\"}";

fn with_schema_body(doc: RouteDoc) -> RouteDoc {
    doc.untyped_request(
        "application/vnd.schemaregistry.v1+json",
        json!({"schema": SCHEMA, "schemaType": "JSON"}),
    )
}

fn with_permanent(doc: RouteDoc) -> RouteDoc {
    doc.query(
        "permanent",
        "`true` permanently removes a soft-deleted subject or version.",
    )
}

fn with_deleted(doc: RouteDoc) -> RouteDoc {
    doc.query(
        "deleted",
        "`true` includes soft-deleted subjects and versions.",
    )
}

fn version_example() -> Value {
    json!({"subject": "orders-value", "version": 1, "id": 1, "schema": SCHEMA})
}

pub fn routes() -> Api {
    subject_routes()
        .merge(version_routes())
        .merge(compatibility_routes())
}

fn compatibility_routes() -> Api {
    let check_doc = |doc: RouteDoc| {
        let verbose =
            with_schema_body(doc).query("verbose", "`true` adds the reasons for incompatibility.");
        verbose
            .needs(DESCRIBE)
            .unaudited()
            .registry_response(json!({"is_compatible": true}))
    };
    Api::default()
        .post(
            "/compatibility/subjects/{subject}/versions/{version}",
            check,
            check_doc(RouteDoc::new("Check a schema for compatibility with a version.")),
        )
        .post(
            "/compatibility/subjects/{subject}/versions",
            check_all,
            check_doc(RouteDoc::new(
                "Check a schema for compatibility with a subject, at the subject's compatibility level.",
            )),
        )
}

fn subject_routes() -> Api {
    let list_doc = RouteDoc::new("List the subjects.")
        .needs(Permission::Login)
        .query("subjectPrefix", "List only subjects with this prefix.");
    Api::default()
        .get(
            "/subjects",
            list,
            with_deleted(list_doc).registry_response(json!(["orders-value"])),
        )
        .post(
            "/subjects/{subject}",
            find,
            with_schema_body(
                RouteDoc::new("Find the version of a subject that has this schema.")
                    .needs(Permission::Login)
                    .unaudited(),
            )
            .registry_response(version_example()),
        )
        .delete(
            "/subjects/{subject}",
            delete,
            with_permanent(RouteDoc::new("Delete a subject. Returns its versions.").needs(DELETE))
                .registry_response(json!([1])),
        )
}

fn version_routes() -> Api {
    Api::default()
        .get(
            "/subjects/{subject}/versions",
            versions,
            with_deleted(RouteDoc::new("List the versions of a subject.").needs(DESCRIBE))
                .registry_response(json!([1])),
        )
        .post(
            "/subjects/{subject}/versions",
            register,
            with_schema_body(RouteDoc::new("Register a schema.").needs(WRITE))
                .query("force", "`true` imports `id` and `version` in every mode.")
                .registry_response(json!({"id": 1})),
        )
        .get(
            "/subjects/{subject}/versions/{version}",
            show,
            with_deleted(RouteDoc::new("Get a version of a subject.").needs(Permission::Login))
                .query("format", Format::DOC)
                .registry_response(version_example()),
        )
        .delete(
            "/subjects/{subject}/versions/{version}",
            delete_version,
            with_permanent(
                RouteDoc::new("Delete a version of a subject. Returns its number.").needs(DELETE),
            )
            .registry_response(json!(1)),
        )
        .get(
            "/subjects/{subject}/versions/{version}/schema",
            text,
            RouteDoc::new("Get the schema text of a version.")
                .query("format", Format::DOC)
                .needs(Permission::Login)
                .text_response("text/plain; charset=utf-8", SCHEMA),
        )
        .get(
            "/subjects/{subject}/versions/{version}/referencedby",
            referenced_by,
            RouteDoc::new("List the ids of schemas that reference a version.")
                .needs(DESCRIBE)
                .registry_response(json!([2])),
        )
}

/// Attempts to register a schema when concurrent registrations interfere.
const REGISTER_ATTEMPTS_MAX: usize = 5;

#[derive(Deserialize, Default)]
struct Flags {
    #[serde(default)]
    deleted: bool,
    #[serde(default)]
    permanent: bool,
    #[serde(default)]
    verbose: bool,
    #[serde(default)]
    force: bool,
    #[serde(default, rename = "subjectPrefix")]
    prefix: String,
}

/// A schema in the format of serializers. The metadata of data contracts is ignored.
#[derive(Deserialize)]
struct SchemaRequest {
    schema: String,
    #[serde(default, rename = "schemaType")]
    schema_type: Option<String>,
    #[serde(default)]
    references: Option<Vec<ReferenceRequest>>,
    /// Id that an import asks for. Clients send -1 or 0 for none.
    #[serde(default)]
    id: Option<i32>,
    /// Version that an import asks for.
    #[serde(default)]
    version: Option<i32>,
    /// Set to import a soft-deleted version.
    #[serde(default)]
    deleted: Option<bool>,
    #[serde(default, rename = "ruleSet")]
    rule_set: Value,
}

impl SchemaRequest {
    /// Refuses what can't be stored and must not be dropped: fields that a rule encrypts would be
    /// written as plain text.
    fn check_storable(&self) -> Result<(), RegistryError> {
        let mut lists = self
            .rule_set
            .as_object()
            .into_iter()
            .flat_map(|set| set.values());
        if lists.any(|rules| rules.as_array().is_some_and(|rules| !rules.is_empty())) {
            let message = "the registry does not store rules (ruleSet), so clients would not apply them: register the schema without rules";
            return Err(RegistryError::new(42201, message));
        }
        Ok(())
    }
}

#[derive(Deserialize)]
struct ReferenceRequest {
    name: String,
    subject: String,
    version: i32,
}

/// Parses a posted schema. Serializers send different content types, so the content type is
/// ignored.
fn parse_schema(node: &Node, caller: &Caller, body: &Bytes) -> Result<Schema, RegistryError> {
    crate::json_size::check_containers(body)
        .map_err(|error| RegistryError::new(42201, error.message))?;
    let request: SchemaRequest = serde_json::from_slice(body).map_err(|error| {
        RegistryError::new(
            42201,
            format!("the body is not a schema to register: {error}"),
        )
    })?;
    let kind: SchemaType = request
        .schema_type
        .as_deref()
        .unwrap_or("AVRO")
        .parse()
        .map_err(|error| RegistryError::invalid_schema(&error))?;
    let references: Vec<Reference> = request
        .references
        .unwrap_or_default()
        .into_iter()
        .map(|one| Reference {
            name: one.name,
            subject: one.subject,
            version: one.version,
        })
        .collect();
    for reference in &references {
        require_version(
            &node.schemas.image(),
            caller,
            &reference.subject,
            Some(reference.version),
        )?;
    }
    let parsed = Schema::parse(kind, &request.schema, &references, &*node.lookup);
    parsed.map_err(|error| RegistryError::invalid_schema(&error))
}

fn check_defaults(schema: &Schema) -> Result<(), RegistryError> {
    (schema.check_defaults()).map_err(|error| RegistryError::invalid_schema(&error))
}

fn find_subject<'a>(image: &'a Image, name: &str) -> Result<&'a Arc<Subject>, RegistryError> {
    let found = image
        .subject(name)
        .filter(|subject| subject.latest().is_some());
    found.ok_or_else(|| {
        MetadataError::UnknownSubject {
            subject: name.to_owned(),
        }
        .into()
    })
}

/// Parses a version: `latest`, `-1` or a number.
fn find_version(
    image: &Image,
    name: &str,
    text: &str,
    deleted: bool,
) -> Result<(i32, SchemaVersion), RegistryError> {
    let found = match image.subject(name) {
        Some(stored) if deleted || stored.latest().is_some() => stored,
        _ => {
            return Err(MetadataError::UnknownSubject {
                subject: name.to_owned(),
            }
            .into());
        }
    };
    if matches!(text, "latest" | "-1") {
        return found.latest().ok_or_else(|| {
            MetadataError::UnknownSubject {
                subject: name.to_owned(),
            }
            .into()
        });
    }
    let number = parse_version(text)?;
    let state = found
        .versions
        .get(&number)
        .filter(|state| deleted || !state.deleted);
    state.map(|state| (number, *state)).ok_or_else(|| {
        MetadataError::UnknownSchemaVersion {
            subject: name.to_owned(),
            version: number,
        }
        .into()
    })
}

fn parse_version(text: &str) -> Result<i32, RegistryError> {
    let number = text.parse::<i32>().ok().filter(|number| *number > 0);
    number.ok_or_else(|| {
        RegistryError::new(
            42202,
            format!("{text:?} is not a version: expected a number from 1, or latest"),
        )
    })
}

/// Response for one version. Like the registry, it omits the schema type `AVRO`.
pub fn version_json(
    node: &Node,
    format: &Format,
    name: &str,
    version: i32,
    id: i32,
) -> Result<Value, RegistryError> {
    let image = node.schemas.image();
    let content = image
        .schema(id)
        .ok_or(MetadataError::UnknownSchema { id })?;
    let text = format.text(node, id, content)?;
    let mut json = json!({"subject": name, "version": version, "id": id, "schema": text});
    super::schemas::add_details(&mut json, content);
    Ok(json)
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Query(flags): Query<Flags>,
) -> RegistryJson<Vec<String>> {
    let image = node.schemas.image();
    let seen = image.subjects().iter().filter(|(name, stored)| {
        name.starts_with(flags.prefix.as_str()) && (flags.deleted || stored.latest().is_some())
    });
    RegistryJson(
        seen.filter(|(name, _)| may_describe(&caller, name))
            .map(|(name, _)| name.to_string())
            .collect(),
    )
}

async fn versions(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    Query(flags): Query<Flags>,
) -> RegistryResult<Vec<i32>> {
    let image = node.schemas.image();
    if flags.deleted {
        let stored = image
            .subject(&name)
            .ok_or(MetadataError::UnknownSubject { subject: name })?;
        return Ok(RegistryJson(stored.versions.keys().copied().collect()));
    }
    Ok(RegistryJson(
        find_subject(&image, &name)?
            .live()
            .map(|(number, _)| number)
            .collect(),
    ))
}

async fn show(
    State(node): State<Arc<Node>>,
    Query(format): Query<Format>,
    Extension(caller): Extension<Caller>,
    Path((name, version_text)): Path<(String, String)>,
    Query(flags): Query<Flags>,
) -> RegistryResult<Value> {
    let image = node.schemas.image();
    let found = find_version(&image, &name, &version_text, flags.deleted);
    require_version(
        &image,
        &caller,
        &name,
        found.as_ref().ok().map(|found| found.0),
    )?;
    let (number, state) = found?;
    Ok(RegistryJson(version_json(
        &node, &format, &name, number, state.id,
    )?))
}

async fn text(
    State(node): State<Arc<Node>>,
    Query(format): Query<Format>,
    Extension(caller): Extension<Caller>,
    Path((name, version_text)): Path<(String, String)>,
) -> Result<String, RegistryError> {
    let image = node.schemas.image();
    let found = find_version(&image, &name, &version_text, false);
    require_version(
        &image,
        &caller,
        &name,
        found.as_ref().ok().map(|found| found.0),
    )?;
    let (_, state) = found?;
    let content = image
        .schema(state.id)
        .ok_or(MetadataError::UnknownSchema { id: state.id })?;
    format.text(&node, state.id, content)
}

async fn referenced_by(
    State(node): State<Arc<Node>>,
    Path((name, version_text)): Path<(String, String)>,
) -> RegistryResult<Vec<i32>> {
    let image = node.schemas.image();
    let (number, _) = find_version(&image, &name, &version_text, false)?;
    let refers = |id: i32| {
        image.schema(id).is_some_and(|content| {
            content
                .references
                .iter()
                .any(|one| one.subject == name && one.version == number)
        })
    };
    let mut ids: Vec<i32> = image
        .subjects()
        .iter()
        .flat_map(|(_, stored)| stored.live().map(|(_, state)| state.id).collect::<Vec<_>>())
        .collect();
    ids.sort_unstable();
    ids.dedup();
    Ok(RegistryJson(
        ids.into_iter().filter(|id| refers(*id)).collect(),
    ))
}

fn is_equivalent(node: &Node, id: i32, schema: &Schema) -> bool {
    let registered = node.lookup.by_id(id);
    registered
        .and_then(|registered| Schema::of(&registered, &*node.lookup).ok())
        .is_some_and(|other| other.fingerprint() == schema.fingerprint())
}

async fn find(
    State(node): State<Arc<Node>>,
    Query(format): Query<Format>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    body: Bytes,
) -> RegistryResult<Value> {
    let image = node.schemas.image();
    if !may_describe(&caller, &name) {
        let mut readable = referenced(&image, &caller).into_keys();
        let any = readable.find_map(|(subject, number)| (subject == name).then_some(number));
        require_version(&image, &caller, &name, any)?;
    }
    find_subject(&image, &name)?;
    let schema = parse_schema(&node, &caller, &body)?;
    let found = schema.versions_in(&name, &*node.lookup).next();
    require_version(&image, &caller, &name, found.map(|(number, _)| number))?;
    let (number, id) = found.ok_or_else(|| {
        RegistryError::new(40403, format!("schema not found in subject {name:?}"))
    })?;
    Ok(RegistryJson(version_json(
        &node, &format, &name, number, id,
    )?))
}

fn level(image: &Image, name: &str) -> Level {
    let word = image
        .subject_compatibility(name)
        .or_else(|| image.compatibility())
        .unwrap_or(COMPATIBILITY_DEFAULT);
    word.parse().unwrap_or_default()
}

/// Refuses a further version of a full subject. Imports and deployments can exceed the limit, so
/// that none of them stops.
fn check_room(image: &Image, name: &str) -> Result<(), RegistryError> {
    let count = image
        .subject(name)
        .map_or(0, |stored| stored.live().count());
    if count < VERSIONS_MAX {
        return Ok(());
    }
    let message = format!(
        "subject {name:?} has {count} versions, and the limit is {VERSIONS_MAX}: delete old ones with DELETE /subjects/{name}/versions/NUMBER; their records stay readable"
    );
    Err(RegistryError::new(42201, message))
}

fn identifiers(node: &Node, id: i32) -> RegistryResult<Value> {
    let image = node.schemas.image();
    let content = image
        .schema(id)
        .ok_or(MetadataError::UnknownSchema { id })?;
    Ok(RegistryJson(
        json!({"id": id, "guid": content.guid().to_string()}),
    ))
}

async fn register(
    State(node): State<Arc<Node>>,
    Query(flags): Query<Flags>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    body: Bytes,
) -> RegistryResult<Value> {
    let schema = parse_schema(&node, &caller, &body)?;
    let body: SchemaRequest = serde_json::from_slice(&body)
        .map_err(|error| RegistryError::new(42201, error.to_string()))?;
    body.check_storable()?;
    if let Some(id) = body.id.filter(|id| *id > 0) {
        // Ids are shared by all subjects.
        caller.require(Right::Admin).map_err(SchemasError::Other)?;
        if node.schemas.image().feature_level() < LEVEL_OF_WHOLE_VALUES {
            check_defaults(&schema)?;
        }
        let known = node.schemas.image().schema(id).cloned();
        let request = Import {
            subject: name,
            schema: match known.filter(|_| is_equivalent(&node, id, &schema)) {
                Some(known) => StoredSchema::clone(&known),
                None => to_stored(&schema, &body),
            },
            id,
            version: body.version.filter(|version| *version > 0),
            deleted: body.deleted == Some(true),
            force: flags.force,
            link: None,
        };
        node.schemas.import(request).await?;
        return identifiers(&node, id);
    }
    for _ in 0..REGISTER_ATTEMPTS_MAX {
        let image = node.schemas.image();
        if let Some((_, id)) = schema.versions_in(&name, &*node.lookup).next() {
            return identifiers(&node, id);
        }
        check_defaults(&schema)?;
        check_room(&image, &name)?;
        let compatibility =
            Compatibility::check_in(level(&image, &name), &schema, &name, &*node.lookup);
        if !compatibility.is_compatible() {
            let message = format!(
                "schema being registered is incompatible with an earlier schema for subject {name:?}: {}",
                compatibility.conflicts.join("; ")
            );
            return Err(RegistryError::new(409, message));
        }
        let latest = image
            .subject(&name)
            .and_then(|stored| stored.latest())
            .map(|(number, _)| number);
        let request = Register {
            subject: name.clone(),
            schema: to_stored(&schema, &body),
            checked_against: Some(latest),
        };
        match node.schemas.register(request).await {
            Ok(registered) => return identifiers(&node, registered.id),
            Err(SchemasError::Metadata(MetadataError::SubjectChanged { .. })) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(RegistryError::new(
        409,
        format!("the subject {name:?} keeps changing; try again"),
    ))
}

fn to_stored(schema: &Schema, request: &SchemaRequest) -> StoredSchema {
    let references = request.references.iter().flatten();
    StoredSchema {
        schema_type: match schema.schema_type() {
            SchemaType::Avro => millstream_metadata::SchemaType::Avro,
            SchemaType::Json => millstream_metadata::SchemaType::Json,
            SchemaType::Protobuf => millstream_metadata::SchemaType::Protobuf,
        },
        text: schema.text().to_owned(),
        references: references
            .map(|one| SchemaReference {
                name: one.name.clone(),
                subject: one.subject.clone(),
                version: one.version,
            })
            .collect(),
    }
}

async fn delete(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
    Query(flags): Query<Flags>,
) -> RegistryResult<Vec<i32>> {
    Ok(RegistryJson(
        node.schemas.delete_subject(&name, flags.permanent).await?,
    ))
}

async fn delete_version(
    State(node): State<Arc<Node>>,
    Path((name, version_text)): Path<(String, String)>,
    Query(flags): Query<Flags>,
) -> RegistryResult<i32> {
    let number = if matches!(version_text.as_str(), "latest" | "-1") {
        None
    } else {
        Some(parse_version(&version_text)?)
    };
    Ok(RegistryJson(
        node.schemas
            .delete_version(&name, number, flags.permanent)
            .await?,
    ))
}

async fn check(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path((name, version_text)): Path<(String, String)>,
    Query(flags): Query<Flags>,
    body: Bytes,
) -> RegistryResult<Value> {
    let image = node.schemas.image();
    let schema = parse_schema(&node, &caller, &body)?;
    check_defaults(&schema)?;
    let (_, state) = find_version(&image, &name, &version_text, false)?;
    let before = node
        .lookup
        .by_id(state.id)
        .and_then(|registered| Schema::of(&registered, &*node.lookup).ok());
    Ok(compatibility_json(
        &Compatibility::check(level(&image, &name), &schema, before.as_slice()),
        flags.verbose,
    ))
}

async fn check_all(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    Query(flags): Query<Flags>,
    body: Bytes,
) -> RegistryResult<Value> {
    let image = node.schemas.image();
    let schema = parse_schema(&node, &caller, &body)?;
    check_defaults(&schema)?;
    find_subject(&image, &name)?;
    Ok(compatibility_json(
        &Compatibility::check_in(level(&image, &name), &schema, &name, &*node.lookup),
        flags.verbose,
    ))
}

fn compatibility_json(compatibility: &Compatibility, verbose: bool) -> RegistryJson<Value> {
    let mut body = json!({"is_compatible": compatibility.is_compatible()});
    if verbose {
        body["messages"] = json!(compatibility.conflicts);
    }
    RegistryJson(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_with_data_rules_is_refused() {
        let is_storable = |mut request: Value| {
            request["schema"] = json!("{}");
            serde_json::from_value::<SchemaRequest>(request)
                .unwrap()
                .check_storable()
                .is_ok()
        };
        assert!(is_storable(
            json!({"id": -1, "ruleSet": {"domainRules": [], "migrationRules": null}})
        ));
        assert!(!is_storable(
            json!({"ruleSet": {"domainRules": [{"type": "ENCRYPT"}]}})
        ));
    }
}
