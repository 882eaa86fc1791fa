//! `/v1/export`: the stored objects in the form that a project has. No secret leaves the node.

use super::fields::{Masked, drop_nulls};
use super::objects;
use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::ApiResult;
use crate::route_doc::RouteDoc;
use axum::extract::State;
use axum::{Extension, Json};
use millstream_access::Caller;
use millstream_events::{AlertSpec, Buses, SYSTEM_BUS};
use millstream_metadata::{Image, Record, links};
use millstream_operations::{Export, ExportedObject};
use millstream_secret::SECRET_PREFIX;
use millstream_task::DeploymentSpec;
use millstream_task::function_spec::FunctionSpec;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

pub fn routes() -> Api {
    let variable = "MILLSTREAM_SECRET_WEBHOOK_STRIPE_SECRET";
    let spec =
        json!({"bus": "shop", "signature": "stripe", "secret": format!("${{env:{variable}}}")});
    let webhook = json!({"kind": "webhook", "name": "stripe", "spec": spec, "reads": ["topic/bus.shop"], "writes": []});
    let doc = RouteDoc::new(
        "Get the specs and statements of everything that a project can hold, except topics, schemas and ACLs. References to variables replace the secrets.",
    )
    .needs(Permission::Login).response::<Export>(json!({"objects": [webhook], "variables": [variable], "warnings": []}));
    Api::default().get("/v1/export", export, doc)
}

async fn export(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> ApiResult<Json<Export>> {
    let mut export = match &node.sql {
        Some(sql) => sql.export(&caller).await?,
        None => Export::default(),
    };
    let graph = node.access.graph();
    let image = node.schemas.image();
    let owned = graph.objects().map(|one| &one.footprint.owned);
    let alerts = graph.objects().filter(|one| one.id.kind == "alert");
    let of_alerts = BTreeSet::from_iter(alerts.filter_map(|one| {
        let own = Buses::topic(&AlertSpec::own_bus(&one.id.name));
        let topic = one.footprint.outputs.first();
        topic.filter(|topic| **topic == own || topic.ends_with(".system"))
    }));
    let parts = BTreeSet::from_iter(owned.flat_map(|topics| topics.iter().skip(1)));
    for one in graph.objects().filter(|one| caller.may_list(one)) {
        let kind = &one.kind.about;
        // Alerts create their bus, and the owner of a topic creates the deployment that reads it.
        let is_implied = (one.id.kind == "bus"
            && (one.id.name == SYSTEM_BUS || of_alerts.contains(&one.footprint.acl_name)))
            || (one.footprint.own_input()).is_some_and(|topic| parts.contains(topic));
        let stored = objects::stored(&node, kind, &one.id.name);
        let Some(spec) = stored.filter(|_| objects::is_declared(kind) && !is_implied) else {
            continue;
        };
        let mut object = objects::object(&node, &caller, kind, &one.id.name, spec);
        if object.kind == links::KIND {
            object.writes.extend(copied_subjects(&image, &object.name));
        }
        let shown = objects::masked(&node, kind, &object.spec);
        object.spec = with_references(&object, shown, &mut export.variables);
        drop_nulls(&mut object.spec);
        if kind.deployment == Some(FunctionSpec::KIND)
            && let Some(fields) = object.spec.as_object_mut()
        {
            // Each deploy sets them, and another cluster has other ids.
            fields.remove("schema_ids");
            fields.remove(millstream_task::function_spec::MEANING);
        }
        // The node chooses the version of meaning of an alert's query.
        if let Some(fields) = object.spec.as_object_mut() {
            fields.remove("meaning");
        }
        export.objects.push(object);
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
