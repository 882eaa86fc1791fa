//! `/config` and `/mode`: compatibility levels and modes.

use super::answer::{Answer, Refusal, Registry};
use super::{CONFIGURE, DESCRIBE};
use crate::about::About;
use crate::api::Api;
use crate::middleware::authorization::Need;
use crate::ports::Node;
use crate::query::Query;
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
        let takes =
            About::new(summary).takes_any("application/vnd.schemaregistry.v1+json", json!({"compatibility": "FULL"}));
        takes.registry(json!({"compatibility": "FULL"}))
    };
    let unset = |summary: &str| About::new(summary).registry(json!("BACKWARD"));
    let own_about = About::new("Get the compatibility level of a subject.")
        .needs(DESCRIBE)
        .query("defaultToGlobal", "`true` returns the global level if the subject has none of its own.");
    let mode_about = |summary: &str| About::new(summary).needs(Need::Login).registry(json!({"mode": "READWRITE"}));
    Api::default()
        .get("/config", common, About::new("Get the global compatibility level.").needs(Need::Login).registry(level()))
        .put("/config", set_common, set("Set the global compatibility level."))
        .delete(
            "/config",
            delete_common,
            unset("Restore the default global compatibility level. Returns the previous level."),
        )
        .get("/config/{subject}", own, own_about.registry(level()))
        .put("/config/{subject}", set_own, set("Set the compatibility level of a subject.").needs(CONFIGURE))
        .delete(
            "/config/{subject}",
            delete_own,
            unset("Remove the compatibility level of a subject, so that the global level applies. Returns the previous level.")
                .needs(CONFIGURE),
        )
        .get("/mode", mode, mode_about("Get the global mode, which is always READWRITE."))
        .get("/mode/{subject}", mode_of, mode_about("Get the mode of a subject, which is always READWRITE."))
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

fn wanted(body: &Bytes) -> Result<String, Refusal> {
    let wanted: Result<CompatibilityRequest, _> = serde_json::from_slice(body);
    wanted
        .map(|wanted| wanted.compatibility.to_uppercase())
        .map_err(|error| Refusal::new(42203, format!("the body is not {{\"compatibility\": LEVEL}}: {error}")))
}

async fn common(State(node): State<Arc<Node>>) -> Registry<Value> {
    Registry(json!({"compatibilityLevel": node.schemas.image().compatibility().unwrap_or(COMPATIBILITY_DEFAULT)}))
}

async fn own(State(node): State<Arc<Node>>, Path(subject): Path<String>, Query(flags): Query<Flags>) -> Answer<Value> {
    let image = node.schemas.image();
    let fallback = flags.default_to_global.then(|| image.compatibility().unwrap_or(COMPATIBILITY_DEFAULT));
    let level = image.subject_compatibility(&subject).or(fallback);
    let level = level.ok_or(MetadataError::NoSubjectCompatibility { subject })?;
    Ok(Registry(json!({"compatibilityLevel": level})))
}

async fn set_common(State(node): State<Arc<Node>>, body: Bytes) -> Answer<Value> {
    let level = wanted(&body)?;
    node.schemas.set_compatibility(None, &level).await?;
    Ok(Registry(json!({"compatibility": level})))
}

async fn set_own(State(node): State<Arc<Node>>, Path(subject): Path<String>, body: Bytes) -> Answer<Value> {
    let level = wanted(&body)?;
    node.schemas.set_compatibility(Some(&subject), &level).await?;
    Ok(Registry(json!({"compatibility": level})))
}

async fn delete_common(State(node): State<Arc<Node>>) -> Answer<Value> {
    let before = node.schemas.delete_compatibility(None).await?;
    Ok(Registry(json!(before.unwrap_or_else(|| COMPATIBILITY_DEFAULT.to_owned()))))
}

async fn delete_own(State(node): State<Arc<Node>>, Path(subject): Path<String>) -> Answer<Value> {
    Ok(Registry(json!(node.schemas.delete_compatibility(Some(&subject)).await?)))
}

/// Returns the only supported mode, which allows reads and writes.
async fn mode() -> Registry<Value> {
    Registry(json!({"mode": "READWRITE"}))
}

async fn mode_of(Path(_subject): Path<String>) -> Registry<Value> {
    mode().await
}
