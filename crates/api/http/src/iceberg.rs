//! `/iceberg`: the reading half of Apache Iceberg's REST catalog, over the tables of topics.
//! Responses never contain credentials for the object store; readers bring their own.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::response::status;
use crate::route_doc::RouteDoc;
use axum::extract::{Path, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use millstream_access::{Caller, Right};
use millstream_task::Error;
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;

/// The only namespace. It has the name of the schema in SQL.
const NAMESPACE: &str = "public";
/// Calls that the catalog announces. Clients refuse the others themselves.
const ENDPOINTS: [&str; 6] = [
    "GET /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "HEAD /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "HEAD /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];

pub fn routes() -> Api {
    let doc = |summary: &str, example: Value| {
        RouteDoc::new(summary)
            .needs(Permission::Login)
            .response_like(example)
    };
    let tables = json!({"identifiers": [{"namespace": [NAMESPACE], "name": "orders"}]});
    let table = json!({"metadata-location": "s3://bucket/metadata/v7.metadata.json", "metadata": {"format-version": 2}});
    Api::default()
        .get(
            "/iceberg/v1/config",
            || async { Json(config()) },
            doc("Get the settings of the Iceberg catalog.", config()),
        )
        .get(
            "/iceberg/v1/namespaces",
            list_namespaces,
            doc("List the namespaces.", json!({"namespaces": [[NAMESPACE]]}))
                .query("parent", "Namespace whose children are listed."),
        )
        .get(
            "/iceberg/v1/namespaces/{namespace}",
            load_namespace,
            doc("Get a namespace.", namespace()),
        )
        .get(
            "/iceberg/v1/namespaces/{namespace}/tables",
            list_tables,
            doc("List the tables of the topics that you may read.", tables),
        )
        .get(
            "/iceberg/v1/namespaces/{namespace}/tables/{name}",
            load_table,
            doc("Get the current metadata of a topic's table.", table),
        )
}

/// Returns whether a path belongs to the catalog.
pub fn is_catalog(path: &str) -> bool {
    path.starts_with("/iceberg/")
}

/// Refuses every request to the catalog that does not read, for all users alike.
pub async fn refuse_writes(request: Request, next: Next) -> Response {
    let path = request.uri().path();
    if request.method().is_safe() || !is_catalog(path) {
        return next.run(request).await;
    }
    let message = if path.ends_with("/oauth/tokens") {
        "this catalog issues no OAuth tokens: give the client a token from `millstream token create`, or no credentials if the node has no users"
    } else {
        "this catalog is read-only, because each table is a copy of a topic: produce to the topic, or change its option lake.enable"
    };
    CatalogError::from(Error::new(ErrorKind::Unauthorized, message)).into_response()
}

/// An error in Iceberg's format. Clients choose their exception by its status and type.
pub struct CatalogError {
    status: StatusCode,
    exception: &'static str,
    message: String,
}

impl CatalogError {
    /// Creates the error for a missing or wrong login.
    pub fn challenge(error: Error) -> Self {
        Self {
            status: StatusCode::UNAUTHORIZED,
            exception: "NotAuthorizedException",
            message: error.message,
        }
    }

    const fn missing(exception: &'static str, message: String) -> Self {
        Self {
            status: StatusCode::NOT_FOUND,
            exception,
            message,
        }
    }
}

impl From<Error> for CatalogError {
    fn from(error: Error) -> Self {
        let status = status(error.kind);
        let exception = match status {
            StatusCode::BAD_REQUEST => "BadRequestException",
            StatusCode::FORBIDDEN => "ForbiddenException",
            StatusCode::NOT_FOUND => "NotFoundException",
            StatusCode::SERVICE_UNAVAILABLE => "ServiceUnavailableException",
            _ => "ServiceFailureException",
        };
        Self {
            status,
            exception,
            message: error.message,
        }
    }
}

impl IntoResponse for CatalogError {
    fn into_response(self) -> Response {
        let code = self.status.as_u16();
        let error = json!({"message": self.message, "type": self.exception, "code": code});
        (self.status, Json(json!({"error": error}))).into_response()
    }
}

fn config() -> Value {
    json!({"defaults": {}, "overrides": {}, "endpoints": ENDPOINTS})
}

fn namespace() -> Value {
    json!({"namespace": [NAMESPACE], "properties": {}})
}

#[derive(Deserialize)]
struct Listing {
    #[serde(default)]
    parent: String,
}

async fn list_namespaces(Query(listing): Query<Listing>) -> Result<Json<Value>, CatalogError> {
    if listing.parent.is_empty() {
        return Ok(Json(json!({"namespaces": [[NAMESPACE]]})));
    }
    require_namespace(&listing.parent)?;
    Ok(Json(json!({"namespaces": []})))
}

async fn load_namespace(
    method: Method,
    Path(name): Path<String>,
) -> Result<Response, CatalogError> {
    require_namespace(&name)?;
    Ok(found(&method, namespace()))
}

async fn list_tables(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(namespace): Path<String>,
) -> Result<Json<Value>, CatalogError> {
    require_namespace(&namespace)?;
    let identifiers: Vec<Value> = (node.catalog.iter().flat_map(|catalog| catalog.topics()))
        .filter(|topic| caller.may(Right::Read(topic)))
        .map(|topic| json!({"namespace": [NAMESPACE], "name": topic}))
        .collect();
    Ok(Json(json!({"identifiers": identifiers})))
}

async fn load_table(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    method: Method,
    Path((namespace, topic)): Path<(String, String)>,
) -> Result<Response, CatalogError> {
    // Spark first asks for `orders.snapshots` as a table of the namespace `orders`, and goes on
    // only after this type of error.
    let no_table = |message| CatalogError::missing("NoSuchTableException", message);
    require_namespace(&namespace).map_err(|error| no_table(error.message))?;
    caller.require(Right::Read(&topic))?;
    let table = match &node.catalog {
        Some(catalog) => catalog.load(&topic).await?,
        None => None,
    };
    let table = table.ok_or_else(|| {
        no_table(format!(
            "topic {topic:?} has no table: set its option lake.enable=true, or see `millstream lake status`"
        ))
    })?;
    let body =
        json!({"metadata-location": table.location, "metadata": table.metadata, "config": {}});
    Ok(found(&method, body))
}

/// Returns the body, or the status that the specification gives a successful HEAD.
fn found(method: &Method, body: Value) -> Response {
    if method == Method::HEAD {
        return StatusCode::NO_CONTENT.into_response();
    }
    Json(body).into_response()
}

fn require_namespace(name: &str) -> Result<(), CatalogError> {
    if name == NAMESPACE {
        return Ok(());
    }
    let message = format!("namespace {name:?} does not exist: all tables are in {NAMESPACE:?}");
    Err(CatalogError::missing("NoSuchNamespaceException", message))
}
