//! `/v1/links`: the status of links, their promotion and their ACLs. A link is a connector, so
//! `/v1/connectors` creates, pauses and deletes it.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody, not_found};
use crate::route_doc::RouteDoc;
use crate::v1::permissions::add_acls;
use axum::extract::{Path, State};
use axum::{Extension, Json};
use millstream_access::{Caller, Intent};
use millstream_connect::Spec;
use millstream_operations::{AclCopy, LinkReport, LinkTopicState, Promotion, PromotionRequest};
use millstream_secret::mask_field;
use millstream_task::{Deployment, DeploymentSpec, State as RunState};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::ToSchema;

/// Number of ACLs in one request to the controller.
const ACLS_PER_REQUEST: usize = 5_000;

pub fn routes() -> Api {
    let row = json!({"name": "old", "state": "running", "url": "kafka1:9092", "topics": 1, "lag": 12, "error": null});
    let topic = json!({"topic": "orders", "state": "copying", "partitions": 3, "lag": 12, "late_offsets": 0, "reason": null,
        "options_left_out": ["min.insync.replicas"]});
    let group = json!({"group": "billing", "state": "ready", "source_members": 0, "members": 0, "reason": null});
    let described = json!({"name": "old", "state": "running", "url": "kafka1:9092", "error": null, "lag": 12,
        "topics": [topic], "groups": [group], "subjects": 4, "warnings": []});
    let promoted = json!({"name": "old", "promoted": [{"topic": "orders", "end_offsets": [120, 7, 33]}], "warnings": []});
    let acl = json!({"principal": "User:billing", "host": "*", "permission": "allow", "operation": "read", "resource_type": "topic",
        "pattern_type": "literal", "name": "orders", "state": "new", "reason": null});
    let copied =
        json!({"applied": false, "acls": [acl], "users_to_create": ["billing"], "warnings": []});
    let list_doc = RouteDoc::new("List the links, which are the connectors of the type `link`.")
        .needs(Permission::Login)
        .response_like(json!([row]));
    let describe_doc = RouteDoc::new(
        "Show the lag of each topic of a link, and the groups that are ready to move.",
    )
    .needs(Permission::Login)
    .response::<LinkDetail>(described);
    let promote_doc = RouteDoc::new("Wait for the last records of linked topics, and make the topics writable. If the time ends first, the status is 409 and nothing is promoted.")
        .request::<PromotionRequest>(json!({"topics": ["orders"], "force": false, "timeout_seconds": 60}))
        .response::<Promotion>(promoted);
    let acls_doc = RouteDoc::new(
        "Compare the ACLs of a link's source with those of this cluster, and add the new ones.",
    )
    .unaudited()
    .request::<AclRequest>(json!({"apply": false}))
    .response::<AclCopy>(copied);
    Api::default()
        .get("/v1/links", list, list_doc)
        .get("/v1/links/{name}", describe, describe_doc)
        .post("/v1/links/{name}/promote", promote, promote_doc)
        .post("/v1/links/{name}/acls", copy_acls, acls_doc)
}

/// A link with its topics and groups.
#[derive(Serialize, ToSchema)]
struct LinkDetail {
    name: String,
    /// State of the connector.
    #[schema(value_type = String)]
    state: RunState,
    /// Brokers of the source.
    url: String,
    /// Error that blocks the whole link.
    error: Option<String>,
    #[serde(flatten)]
    report: LinkReport,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AclRequest {
    /// Adds the new ACLs. Without it, nothing changes.
    #[serde(default)]
    apply: bool,
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<Value>> {
    let visible = |one: &&Deployment| is_link(one) && caller.may_see(one);
    let links: Vec<Deployment> = node
        .host
        .watch()
        .borrow()
        .iter()
        .filter(visible)
        .cloned()
        .collect();
    let mut rows = Vec::new();
    for stored in links {
        let (link, lag, warning) = detail(&node, &stored).await;
        let linked = link.report.topics.iter().filter(|topic| {
            matches!(
                topic.state,
                LinkTopicState::Copying | LinkTopicState::Stopped
            )
        });
        rows.push(json!({"name": link.name, "state": link.state, "url": link.url, "topics": linked.count(), "lag": lag, "error": link.error.or(warning)}));
    }
    Json(rows)
}

async fn describe(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> ApiResult<Json<LinkDetail>> {
    let stored = stored_link(&node, &caller, name)?;
    Ok(Json(detail(&node, &stored).await.0))
}

async fn promote(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<PromotionRequest>,
) -> ApiResult<Json<Promotion>> {
    let key = stored_link(&node, &caller, name)?.key;
    let promotion = node.links.promote(&key.name, request).await?;
    Ok(Json(promotion))
}

async fn copy_acls(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<AclRequest>,
) -> ApiResult<Json<AclCopy>> {
    let key = stored_link(&node, &caller, name)?.key;
    let (mut copy, new) = node.links.compare_acls(&key.name).await?;
    if request.apply {
        for part in new.chunks(ACLS_PER_REQUEST) {
            add_acls(&node, &caller, part).await?;
        }
        copy.applied = true;
    }
    Ok(Json(copy))
}

/// Returns a link as this node knows it, and the lag and the worst warning that its owner reports.
async fn detail(node: &Node, stored: &Deployment) -> (LinkDetail, Option<u64>, Option<String>) {
    let status = node.host.cluster_status_of(&stored.key).await;
    let progress = status.as_ref().and_then(|status| status.progress.as_ref());
    let warnings = progress.map_or(&[][..], |progress| progress.warnings.as_slice());
    let stop = warnings.iter().find(|one| one.contains("\" is stopped: "));
    let has_stop = stop.is_some();
    let warning = stop.or_else(|| warnings.first()).cloned();
    let (state, error, lag) = match status {
        Some(status) => (status.state, status.error, status.lag),
        None => (RunState::Starting, None, None),
    };
    // A link waits for its source itself, so its task goes on running.
    let state = match state {
        RunState::Running if error.is_some() => RunState::Retrying,
        state => state,
    };
    let url = Spec::of(stored).map(|spec| mask_field("url", spec.setting("url")));
    let detail = LinkDetail {
        name: stored.key.name.clone(),
        state,
        url: url
            .unwrap_or_default()
            .as_str()
            .unwrap_or_default()
            .to_owned(),
        error: error.map(|error| error.message),
        report: node.links.report(&stored.key.name),
    };
    // The lag leaves out stopped topics.
    let lag = lag.filter(|_| state == RunState::Running && !has_stop);
    (detail, lag.map(|lag| lag.amount), warning)
}

fn is_link(deployment: &Deployment) -> bool {
    Spec::of(deployment).is_some_and(|spec| spec.kind == "link")
}

fn stored_link(node: &Node, caller: &Caller, name: String) -> ApiResult<Deployment> {
    let key = Spec::key(&name);
    caller.require_for(Intent::Inspect, &key)?;
    let stored = node.host.deployment(&key);
    let stored = stored.filter(|one| is_link(one) && caller.may_see(one));
    stored.ok_or_else(|| {
        not_found(format!(
            "link {:?} does not exist; `millstream link list` shows all",
            key.name
        ))
    })
}
