//! `/v1/export`: the stored objects in the form that a project has. No secret leaves the node.

use super::fields::{Masked, drop_nulls};
use super::objects::{ObjectKind, inventory};
use crate::api::Api;
use crate::ports::Node;
use crate::response::ApiResult;
use crate::route_doc::RouteDoc;
use axum::Json;
use axum::extract::State;
use millstream_bus::{SYSTEM_BUS, WorkQueue};
use millstream_metadata::{Image, Record, links};
use millstream_operations::{Export, ExportedObject};
use millstream_secret::SECRET_PREFIX;
use millstream_task::DeploymentKind;
use serde_json::{Value, json};
use std::sync::Arc;

pub fn routes() -> Api {
    let variable = "MILLSTREAM_SECRET_WEBHOOK_STRIPE_SECRET";
    let spec =
        json!({"bus": "shop", "signature": "stripe", "secret": format!("${{env:{variable}}}")});
    let webhook = json!({"kind": "webhook", "name": "stripe", "spec": spec, "reads": ["topic/bus.shop"], "writes": []});
    let doc = RouteDoc::new(
        "Get the specs and statements of everything that a project can hold, except topics, schemas and ACLs. References to variables replace the secrets.",
    )
    .response::<Export>(json!({"objects": [webhook], "variables": [variable], "warnings": []}));
    Api::default().get("/v1/export", export, doc)
}

async fn export(State(node): State<Arc<Node>>) -> ApiResult<Json<Export>> {
    let mut export = inventory(&node).await?;
    let objects = &mut export.objects;
    // Alerts create this bus by themselves.
    objects.retain(|one| one.kind != ObjectKind::Bus.noun() || one.name != SYSTEM_BUS);
    // Projects have no queues, and a queue creates its delay.
    let queues = node.access.document_names::<WorkQueue>();
    let topics = Vec::from_iter(queues.iter().map(|name| WorkQueue::own_topic(name)));
    objects.retain(|one| one.kind != DeploymentKind::Delay.as_str() || !topics.contains(&one.name));
    let image = node.schemas.image();
    for object in objects {
        if object.kind == links::KIND {
            object.writes.extend(copied_subjects(&image, &object.name));
        }
        let Some(kind) = ObjectKind::parse(&object.kind) else {
            continue;
        };
        let shown = kind.masked(&node, &object.spec);
        object.spec = with_references(object, shown, &mut export.variables);
        drop_nulls(&mut object.spec);
        if kind == ObjectKind::Deployment(DeploymentKind::Function)
            && let Some(fields) = object.spec.as_object_mut()
        {
            // Each deploy sets them, and another cluster has other ids.
            fields.remove("schema_ids");
        }
    }
    Ok(Json(export))
}

/// Returns the subjects that a link brings, as long as it copies a topic.
fn copied_subjects(image: &Image, name: &str) -> Vec<String> {
    if !links::topics(image, name).any(|(_, link)| link.is_copying()) {
        return Vec::new();
    }
    let subjects = image.records().filter_map(|record| match record {
        Record::LinkedSubject { subject, link } if link.as_deref() == Some(name) => {
            Some(format!("schema/{subject}"))
        }
        _ => None,
    });
    subjects.collect()
}

/// Returns the masked spec `shown` with a new variable for each text that has a mask.
fn with_references(object: &ExportedObject, shown: Value, variables: &mut Vec<String>) -> Value {
    let mut exported = shown.clone();
    let masked = Masked {
        spec: &object.spec,
        shown: &shown,
    };
    for hidden in masked.hidden() {
        let words = format!("{}_{}_{}", object.kind, object.name, hidden.path.join("_"));
        let words = words.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
        let mut variable = format!("{SECRET_PREFIX}{}", words.to_ascii_uppercase());
        while variables.contains(&variable) {
            variable.push('_');
        }
        if let Some(field) = exported.pointer_mut(&hidden.pointer()) {
            *field = format!("${{env:{variable}}}").into();
        }
        variables.push(variable);
    }
    exported
}
