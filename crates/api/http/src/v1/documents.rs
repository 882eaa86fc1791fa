//! Routes common to connections, destinations and webhooks: list, describe, create and delete.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody, invalid};
use crate::route_doc::RouteDoc;
use crate::v1::changes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::{Caller, Document, DocumentKind, Intent, Right};
use millstream_secret as secret;
use millstream_task::Error;
use millstream_task::object::{ObjectId, parse_spec};
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::ToSchema;

/// Limit of EventBridge's names.
const NAME_BYTES_MAX: usize = 64;
/// Maximum number of a document's users that a refused deletion names.
const USERS_SHOWN_MAX: usize = 10;

/// A kind of documents that users manage.
pub trait Resource: DocumentKind {
    /// Validates a spec whose references to secrets are resolved.
    fn validate(&self, node: &Node) -> ApiResult<()>;

    /// Returns the fields of its list entry, without secrets.
    fn row(&self) -> Value;
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Create {
    /// Name, unique within the kind.
    pub name: String,
    /// Settings. A secret can be `${env:MILLSTREAM_SECRET_NAME}`.
    pub spec: Value,
    /// `true` replaces the settings if the name exists.
    #[serde(default)]
    pub replace: bool,
    /// JSON pointers, such as `/url`. If the name exists, only these fields change, and
    /// those that the request lacks are removed. Without `only`, the whole spec is replaced.
    #[serde(default)]
    pub only: Option<Vec<String>>,
}

/// Routes of one kind, described with the example `spec`.
pub fn routes<T: Resource>(spec: Value) -> Api {
    let noun = T::NOUN;
    let path = format!("/v1/{noun}s");
    let doc = |summary: String| RouteDoc::new(summary).needs(Permission::Login);
    let example = T::deserialize(&spec)
        .ok()
        .map(|spec| row(&Document::new("billing", spec)));
    let list_doc =
        doc(format!("List the {noun}s, without their secrets.")).response_like(json!([example]));
    let create_doc = doc(format!("Create or replace a {noun}."))
        .request::<Create>(json!({"name": "billing", "spec": spec}))
        .status(201)
        .response_like(json!(example));
    let one_doc = doc(format!("Show a {noun}, without its secrets.")).response_like(json!(example));
    Api::default()
        .get(format!("{path}/{{name}}"), describe::<T>, one_doc)
        .get(path.as_str(), list::<T>, list_doc)
        .post(path.as_str(), create::<T>, create_doc)
        .delete(
            format!("{path}/{{name}}"),
            delete::<T>,
            doc(format!(
                "Delete a {noun}. Status 409 names anything that still uses it."
            ))
            .status(204),
        )
}

/// Checks the caller's right and the spec, and stores the document.
pub async fn store<T: Resource>(
    node: &Node,
    caller: &Caller,
    document: &mut Document<T>,
) -> ApiResult<()> {
    require::<T>(caller, Intent::Store(&json!(document.spec)), &document.name)?;
    check_name(T::NOUN, &document.name)?;
    resolved(node, &document.spec)?.validate(node)?;
    Ok(caller.store_document(document).await?)
}

/// Checks that a document can be deleted.
pub fn require_unused<T: Resource>(caller: &Caller, document: &Document<T>) -> Result<(), Error> {
    let graph = caller.graph();
    let users = graph.users(&ObjectId::new(T::NOUN, &document.name));
    let mut users = Vec::from_iter(users.into_iter().map(|one| caller.mention(one)));
    if users.is_empty() {
        return Ok(());
    }
    if users.len() > USERS_SHOWN_MAX {
        let more = users.split_off(USERS_SHOWN_MAX).len();
        users.push(format!("{more} more"));
    }
    let message = format!(
        "{} {:?} is in use by {}: change or delete each of them first",
        T::NOUN,
        document.name,
        users.join(", ")
    );
    Err(Error::new(ErrorKind::Conflict, message))
}

/// Checks the URLs of a spec, and returns it with the value of each `${env:...}`.
pub fn resolved<T: Resource>(node: &Node, spec: &T) -> ApiResult<T> {
    secret::check_new_urls(&json!(spec)).map_err(Error::from)?;
    let resolved = secret::resolve(&json!(spec), &[], &node.connectors.environment);
    parse(&resolved.map_err(Error::from)?.0)
}

/// Checks a name by EventBridge's rules.
pub fn check_name(noun: &str, name: &str) -> ApiResult<()> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.len() <= NAME_BYTES_MAX && name.bytes().all(fits) && !matches!(name, "" | "." | "..") {
        return Ok(());
    }
    Err(invalid(format!(
        "{name:?} is not a valid name of a {noun}: expected 1 to {NAME_BYTES_MAX} letters, digits, '.', '_' or '-'"
    )))
}

async fn list<T: Resource>(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<Value>> {
    let mut all = node.access.documents::<T>();
    all.retain(|one| caller.may(Right::Describe(&one.name)));
    Json(all.iter().map(row).collect())
}

async fn describe<T: Resource>(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> ApiResult<Json<Value>> {
    require::<T>(&caller, Intent::List, &name)?;
    let document = node.access.document::<T>(&name)?;
    Ok(Json(row(&document)))
}

async fn create<T: Resource>(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    JsonBody(create): JsonBody<Create>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    if create.only.is_some() {
        require::<T>(&caller, Intent::List, &create.name)?;
    }
    let mut old = None;
    let mut document = match node.access.document::<T>(&create.name) {
        Err(_) => Document::new(&create.name, parse::<T>(&create.spec)?),
        Ok(mut stored) => {
            let old = old.insert(json!(stored.spec));
            let spec = match &create.only {
                Some(only) => changes::merge(old.clone(), &create.spec, only)?,
                None => create.spec,
            };
            stored.spec = parse(&spec)?;
            require::<T>(&caller, Intent::Store(&spec), &create.name)?;
            if !create.replace {
                let message = format!(
                    "{} {:?} already exists: choose another name, or change it with --replace (\"replace\": true)",
                    T::NOUN,
                    create.name
                );
                return Err(Error::new(ErrorKind::Conflict, message).into());
            }
            stored.labels = Value::Null;
            stored
        }
    };
    store(&node, &caller, &mut document).await?;
    let mut answer = row(&document);
    if let Some(old) = &old {
        answer["changes"] = changes::between(&node, T::NOUN, [old, &json!(document.spec)]);
    }
    Ok((StatusCode::CREATED, Json(answer)))
}

async fn delete<T: Resource>(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> ApiResult<StatusCode> {
    require::<T>(&caller, Intent::Delete, &name)?;
    let document = node.access.document::<T>(&name)?;
    require_unused(&caller, &document)?;
    caller.delete_document(&document).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Parses the spec of a request.
pub fn parse<T: Resource>(spec: &Value) -> ApiResult<T> {
    parse_spec(spec)
        .map_err(|error| invalid(format!("the spec of the {} is invalid: {error}", T::NOUN)))
}

fn require<T: Resource>(caller: &Caller, intent: Intent<'_>, name: &str) -> Result<(), Error> {
    caller.check(&caller.target(intent, T::NOUN, name))
}

fn row<T: Resource>(document: &Document<T>) -> Value {
    let mut row = document.spec.row();
    row["name"] = json!(document.name);
    row["author"] = json!(document.author.as_ref().map(|author| &author.user));
    row
}
