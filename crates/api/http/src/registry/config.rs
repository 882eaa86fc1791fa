//! `/config`: compatibility levels.

use super::response::{RegistryError, RegistryJson, RegistryResult};
use super::{CONFIGURE, DESCRIBE};
use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::route_doc::RouteDoc;
use axum::body::Bytes;
use axum::extract::{Path, State};
use millstream_metadata::Error as MetadataError;
use millstream_metadata::schemas::COMPATIBILITY_DEFAULT;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let level = || json!({"compatibilityLevel": "BACKWARD"});
    let set = |summary: &str| {
        let doc = RouteDoc::new(summary).untyped_request(
            "application/vnd.schemaregistry.v1+json",
            json!({"compatibility": "FULL"}),
        );
        doc.registry_response(json!({"compatibility": "FULL"}))
    };
    let unset = |summary: &str| RouteDoc::new(summary).registry_response(json!("BACKWARD"));
    let subject_doc = RouteDoc::new("Get the compatibility level of a subject.")
        .needs(DESCRIBE)
        .query(
            "defaultToGlobal",
            "`true` returns the global level if the subject has none of its own.",
        );
    Api::default()
        .get("/config", get_global, RouteDoc::new("Get the global compatibility level.").needs(Permission::Login).registry_response(level()))
        .put("/config", set_global, set("Set the global compatibility level."))
        .delete(
            "/config",
            delete_global,
            unset("Restore the default global compatibility level. Returns the previous level."),
        )
        .get("/config/{subject}", get_for_subject, subject_doc.registry_response(level()))
        .put("/config/{subject}", set_for_subject, set("Set the compatibility level of a subject.").needs(CONFIGURE))
        .delete(
            "/config/{subject}",
            delete_for_subject,
            unset("Remove the compatibility level of a subject, so that the global level applies. Returns the previous level.")
                .needs(CONFIGURE),
        )
}

#[derive(Deserialize)]
struct CompatibilityRequest {
    compatibility: String,
}

#[derive(Deserialize)]
struct Flags {
    #[serde(default, rename = "defaultToGlobal")]
    default_to_global: bool,
}

fn parse_level(body: &Bytes) -> Result<String, RegistryError> {
    let request: Result<CompatibilityRequest, _> = serde_json::from_slice(body);
    request
        .map(|request| request.compatibility.to_uppercase())
        .map_err(|error| {
            RegistryError::new(
                42203,
                format!("the body is not {{\"compatibility\": LEVEL}}: {error}"),
            )
        })
}

async fn get_global(State(node): State<Arc<Node>>) -> RegistryJson<Value> {
    RegistryJson(
        json!({"compatibilityLevel": node.schemas.image().compatibility().unwrap_or(COMPATIBILITY_DEFAULT)}),
    )
}

async fn get_for_subject(
    State(node): State<Arc<Node>>,
    Path(subject): Path<String>,
    Query(flags): Query<Flags>,
) -> RegistryResult<Value> {
    let image = node.schemas.image();
    let fallback = flags
        .default_to_global
        .then(|| image.compatibility().unwrap_or(COMPATIBILITY_DEFAULT));
    let level = image.subject_compatibility(&subject).or(fallback);
    let level = level.ok_or(MetadataError::NoSubjectCompatibility { subject })?;
    Ok(RegistryJson(json!({"compatibilityLevel": level})))
}

async fn set_global(State(node): State<Arc<Node>>, body: Bytes) -> RegistryResult<Value> {
    let level = parse_level(&body)?;
    node.schemas.set_compatibility(None, &level).await?;
    Ok(RegistryJson(json!({"compatibility": level})))
}

async fn set_for_subject(
    State(node): State<Arc<Node>>,
    Path(subject): Path<String>,
    body: Bytes,
) -> RegistryResult<Value> {
    let level = parse_level(&body)?;
    node.schemas
        .set_compatibility(Some(&subject), &level)
        .await?;
    Ok(RegistryJson(json!({"compatibility": level})))
}

async fn delete_global(State(node): State<Arc<Node>>) -> RegistryResult<Value> {
    let before = node.schemas.delete_compatibility(None).await?;
    Ok(RegistryJson(json!(
        before.unwrap_or_else(|| COMPATIBILITY_DEFAULT.to_owned())
    )))
}

async fn delete_for_subject(
    State(node): State<Arc<Node>>,
    Path(subject): Path<String>,
) -> RegistryResult<Value> {
    Ok(RegistryJson(json!(
        node.schemas.delete_compatibility(Some(&subject)).await?
    )))
}
