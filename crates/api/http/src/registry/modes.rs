//! `/mode`: read-only subjects and imports. Only administrators change modes.

use super::DESCRIBE;
use super::response::{RegistryError, RegistryJson, RegistryResult};
use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::route_doc::RouteDoc;
use axum::body::Bytes;
use axum::extract::{Path, State};
use millstream_metadata::schemas::{self, SetMode};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let example = || json!({"mode": "READWRITE"});
    let doc = |summary: &str| RouteDoc::new(summary).registry_response(example());
    let set_doc = |summary: &str| {
        doc(summary)
            .untyped_request("application/vnd.schemaregistry.v1+json", example())
            .query("force", "`true` sets IMPORT although schemas exist.")
    };
    Api::default()
        .get(
            "/mode",
            get,
            doc("Get the global mode.").needs(Permission::Login),
        )
        .put(
            "/mode",
            set,
            set_doc("Set the global mode: READWRITE, READONLY or IMPORT."),
        )
        .get(
            "/mode/{subject}",
            get,
            doc("Get the mode that applies to a subject.").needs(DESCRIBE),
        )
        .put(
            "/mode/{subject}",
            set,
            set_doc("Set the mode of a subject."),
        )
        .delete(
            "/mode/{subject}",
            delete,
            doc("Remove the mode of a subject. Returns the previous mode."),
        )
}

#[derive(Deserialize)]
struct Flags {
    #[serde(default)]
    force: bool,
}

async fn get(State(node): State<Arc<Node>>, subject: Option<Path<String>>) -> RegistryJson<Value> {
    let subject = subject.map(|Path(subject)| subject);
    RegistryJson(json!({"mode": schemas::mode(&node.schemas.image(), subject.as_deref())}))
}

async fn set(
    State(node): State<Arc<Node>>,
    subject: Option<Path<String>>,
    Query(Flags { force }): Query<Flags>,
    body: Bytes,
) -> RegistryResult<Value> {
    #[derive(Deserialize, Default)]
    struct ModeRequest {
        mode: String,
    }
    let request: ModeRequest = serde_json::from_slice(&body).unwrap_or_default();
    let word = request.mode.to_uppercase();
    let mode = serde_json::from_value(json!(word)).map_err(|_| {
        RegistryError::new(
            42204,
            format!("the mode is {word:?}: expected READWRITE, READONLY or IMPORT"),
        )
    })?;
    let request = SetMode {
        subject: subject.map(|Path(subject)| subject),
        mode: Some(mode),
        force,
    };
    node.schemas.set_mode(request).await?;
    Ok(RegistryJson(json!({"mode": word})))
}

async fn delete(
    State(node): State<Arc<Node>>,
    Path(subject): Path<String>,
) -> RegistryResult<Value> {
    let before = schemas::mode(&node.schemas.image(), Some(&subject));
    let request = SetMode {
        subject: Some(subject),
        mode: None,
        force: false,
    };
    node.schemas.set_mode(request).await?;
    Ok(RegistryJson(json!({"mode": before})))
}
