//! `/v1/connector-types` and the creation of connectors.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody, not_found};
use crate::route_doc::RouteDoc;
use crate::routes::deployments::{Deploy, deploy, require_stored};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::Caller;
use millstream_connect::ConnectorType;
use millstream_task::{DeploymentKey, DeploymentKind};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use utoipa::ToSchema;

pub fn routes() -> Api {
    let file = json!({"type": "file", "topics": ["people"], "settings": {"path": "/data/people.csv", "key": "name"}});
    let mut named = file.clone();
    named["name"] = json!("people");
    named["replace"] = json!(true);
    let types_doc = RouteDoc::new("List the connector types.").needs(Permission::Login);
    let kind = json!({"name": "file", "direction": "source", "version": "0.1.0", "description": "Reads a file on the node into a topic.", "needs_admin": true});
    let schema =
        json!({"type": "object", "properties": {"path": {"type": "string"}}, "required": ["path"]});
    let settings_doc = RouteDoc::new("Get the JSON Schema of a connector type's settings.")
        .needs(Permission::Login);
    let create_doc = RouteDoc::new("Create a connector, or change its settings.")
        .needs(Permission::Login)
        .request::<Connector>(named.clone());
    let validate_doc = RouteDoc::new("Check a connector's settings without creating anything.")
        .needs(Permission::Login)
        .request::<Connector>(named);
    Api::default()
        .get(
            "/v1/connector-types",
            types,
            types_doc.response_like(json!([kind])),
        )
        .get(
            "/v1/connector-types/{name}",
            settings,
            settings_doc.response::<Value>(schema),
        )
        .post(
            "/v1/connectors",
            create,
            create_doc
                .status(201)
                .response_like(json!({"name": "people", "generation": 1})),
        )
        .post(
            "/v1/connectors/validate",
            validate,
            validate_doc.response_like(json!({"name": "people", "valid": true})),
        )
}

/// A connector as users write it: its name next to the fields of its spec (`type`, `topics`,
/// `settings` and so on).
#[derive(Deserialize, ToSchema)]
struct Connector {
    /// Name of the connector.
    name: String,
    /// `false` refuses the request with status 409 if the name exists with another spec. The
    /// default is `true`.
    #[serde(default)]
    replace: Option<bool>,
    /// Spec: the connector's type, topics, settings and other fields.
    #[serde(flatten)]
    #[schema(value_type = Object)]
    spec: Map<String, Value>,
}

async fn types(State(node): State<Arc<Node>>) -> Json<Value> {
    let row = |kind: ConnectorType| {
        json!({"name": kind.name, "direction": kind.direction, "version": kind.version, "description": kind.summary,
            "needs_admin": kind.needs_admin})
    };
    Json(node.connector_types.list().into_iter().map(row).collect())
}

async fn settings(
    State(node): State<Arc<Node>>,
    Path(name): Path<String>,
) -> ApiResult<Json<Value>> {
    let schema = node
        .connector_types
        .describe(&name)
        .map(|kind| kind.settings);
    schema.map(Json).ok_or_else(|| {
        not_found(format!(
            "connector type {name:?} does not exist; `millstream connector types` lists them"
        ))
    })
}

async fn create(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    JsonBody(connector): JsonBody<Connector>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    let Connector {
        name,
        replace,
        spec,
    } = connector;
    deploy(
        &node,
        &caller,
        DeploymentKind::Connector,
        JsonBody(Deploy {
            name,
            spec: Value::Object(spec),
            replace,
        }),
    )
    .await
}

async fn validate(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    JsonBody(connector): JsonBody<Connector>,
) -> ApiResult<Json<Value>> {
    let key = DeploymentKey {
        kind: DeploymentKind::Connector,
        name: connector.name.clone(),
    };
    let spec = Value::Object(connector.spec);
    require_stored(&node, &caller, &key)?;
    caller.require_deployment(&key, &spec)?;
    node.host.validate(&key, spec).await?;
    Ok(Json(json!({"name": connector.name, "valid": true})))
}
