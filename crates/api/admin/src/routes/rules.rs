//! Creation of rules, and tests of events against them.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody};
use crate::route_doc::RouteDoc;
use crate::routes::deployments::{Deploy, deploy, deploy_doc};
use axum::extract::State;
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::Caller;
use millstream_task::{DeploymentKind, secret};
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::ToSchema;

pub fn routes() -> Api {
    let spec = json!({"input": {"bus": "shop"}, "pattern": {"data": {"amount": [{"numeric": [">", 100]}]}}, "target": {"topic": "big-orders"}});
    let event = json!({"specversion": "1.0", "id": "1", "source": "/shop", "type": "order", "data": {"amount": 500}});
    let results = json!([{"rule": "big", "matches": true, "target": {"topic": "big-orders"}}]);
    let test_doc =
        RouteDoc::new("Test which rules match an event. `rule` limits the test to one rule.")
            .needs(Permission::Login);
    Api::default()
        .post("/v1/rules", create, deploy_doc("rule", "big", spec))
        .post(
            "/v1/rules/test",
            test,
            test_doc
                .request::<Test>(json!({"event": event, "rule": null}))
                .response_like(results),
        )
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Test {
    /// Event to test.
    event: Value,
    /// Name of the only rule to test; by default all rules are tested.
    #[serde(default)]
    rule: Option<String>,
    /// Spec of a rule that is not deployed, to test instead of the deployed rules.
    #[serde(default)]
    spec: Option<Value>,
}

async fn create(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    body: JsonBody<Deploy>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    deploy(&node, &caller, DeploymentKind::Rule, body).await
}

async fn test(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    JsonBody(test): JsonBody<Test>,
) -> ApiResult<Json<Vec<Value>>> {
    let wanted = |name: &str| test.rule.as_deref().is_none_or(|rule| rule == name);
    let stored = node.host.deployments().into_iter().filter(|one| {
        one.key.kind == DeploymentKind::Rule && wanted(&one.key.name) && caller.may_see(one)
    });
    let rules: Vec<(String, Value)> = match &test.spec {
        Some(spec) => vec![("draft".to_owned(), spec.clone())],
        None => stored.map(|one| (one.key.name, one.spec)).collect(),
    };
    if let (Some(rule), true) = (&test.rule, rules.is_empty()) {
        return Err(crate::response::not_found(format!(
            "rule {rule:?} does not exist"
        )));
    }
    let buses = node.buses.clone();
    let specs = rules.clone();
    let matches = node
        .runtime
        .compute
        .run(async move { buses.test(&test.event, &specs) })
        .await;
    let matches = matches
        .map_err(|error| millstream_task::Error::new(ErrorKind::Internal, error.to_string()))??;
    let row = |((name, spec), matches): ((String, Value), bool)| json!({"rule": name, "matches": matches, "target": secret::mask_spec(&spec, &[])["target"]});
    Ok(Json(rules.into_iter().zip(matches).map(row).collect()))
}
