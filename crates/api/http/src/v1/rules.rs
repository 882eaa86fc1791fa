//! Creation and tests of rules, traces of events, and repeated deliveries.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::query::Query;
use crate::response::{ApiResult, JsonBody, invalid, not_found};
use crate::route_doc::RouteDoc;
use crate::v1::deployments::{Deploy, deploy, deploy_doc};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::{Caller, Intent, Right};
use millstream_events::{Repeat, RuleSpec};
use millstream_task::{Deployment, DeploymentSpec, Error};
use millstream_types::{ErrorKind, TimestampMs};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use utoipa::ToSchema;

pub fn routes() -> Api {
    let spec = json!({"input": {"bus": "shop"}, "pattern": {"data": {"amount": [{"numeric": [">", 100]}]}}, "target": {"topic": "big-orders"}});
    let event = json!({"specversion": "1.0", "id": "1", "source": "/shop", "type": "order", "data": {"amount": 500}});
    let results = json!([{"rule": "big", "matches": true, "reasons": []}]);
    let attempt = json!({"time": "2026-01-31T12:00:00.100Z", "rule": "big", "target": "default", "status": 503,
        "error": "https://example.com responded with 503"});
    let traced = json!({"event": event, "time": "2026-01-31T12:00:00.000Z", "partition": 0, "offset": 7, "deliveries": [
        {"rule": "big", "target": "default", "state": "delivered", "detail": "", "attempts": [attempt]}]});
    let started = json!({"name": "big", "generation": 1, "targets": ["default"]});
    let trace_doc = RouteDoc::new(
        "Show which rules match an event of a bus, the state of each delivery, and the failed attempts of the last 7 days.",
    );
    let replay_doc = RouteDoc::new(
        "Send the matching events of a time span, or one event, to the targets of a rule again.",
    );
    let redelivered = json!({"name": "big", "generation": 1, "targets": ["default"], "dead_letters": 3, "unsendable": 0});
    let redeliver_doc =
        RouteDoc::new("Send the dead letters of a rule again, each to its own target.");
    let test_doc =
        RouteDoc::new("Test which rules match an event, and why the others do not. `rule` limits the test to one rule.")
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
        .get(
            "/v1/buses/{name}/events/{id}",
            trace,
            trace_doc
                .needs(Permission::Login)
                .query("rule", "Only this rule, even if it does not match.")
                .response_like(traced),
        )
        .post(
            "/v1/rules/{name}/replay",
            replay,
            replay_doc
                .needs(Permission::Login)
                .request::<Replay>(json!({"from": "2026-01-31T12:00:00Z"}))
                .response_like(started),
        )
        .post(
            "/v1/rules/{name}/redeliver",
            redeliver,
            redeliver_doc
                .needs(Permission::Login)
                .request::<Redeliver>(json!({}))
                .response_like(redelivered),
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

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Replay {
    /// Start of the span, as in RFC 3339. Times are those at which the bus accepted the events.
    from: Option<String>,
    /// End of the span, which it does not include; now by default.
    to: Option<String>,
    /// Id of one event, instead of a span.
    event: Option<String>,
    /// Id of the only target; all by default.
    target: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Redeliver {
    /// Id of the only target; all by default.
    target: Option<String>,
    /// Also sends the dead letters whose events the rule's input no longer has.
    #[serde(default)]
    unchecked: bool,
}

#[derive(Deserialize)]
struct Trace {
    rule: Option<String>,
}

async fn create(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    body: JsonBody<Deploy>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    deploy(&node, &caller, RuleSpec::KIND, body).await
}

async fn test(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    JsonBody(test): JsonBody<Test>,
) -> ApiResult<Json<Vec<Value>>> {
    let is_visible = |one: &&Deployment| one.key.kind == RuleSpec::KIND && caller.may_see(one);
    let keys: Vec<_> = match (&test.spec, &test.rule) {
        (Some(_), _) => Vec::new(),
        (None, Some(rule)) => vec![visible(&node, &caller, rule)?.key],
        (None, None) => node
            .host
            .watch()
            .borrow()
            .iter()
            .filter(is_visible)
            .map(|one| one.key.clone())
            .collect(),
    };
    let host = node.host.clone();
    let rows = node.runtime.compute.run(async move {
        let event = test.event.to_string();
        let row = |name: &str, spec: &Value| {
            let reasons = millstream_events::test(name, spec, event.as_bytes())?;
            Ok::<_, Error>(json!({"rule": name, "matches": reasons.is_empty(), "reasons": reasons}))
        };
        let mut rows = Vec::from_iter(test.spec.map(|spec| row("draft", &spec)).transpose()?);
        for key in keys {
            if let Some(stored) = host.deployment(&key) {
                rows.push(row(&key.name, &stored.spec)?);
            }
            tokio::task::yield_now().await;
        }
        Ok::<_, Error>(rows)
    });
    let rows = rows
        .await
        .map_err(|lost| Error::new(ErrorKind::Internal, lost.to_string()))?;
    Ok(Json(rows?))
}

async fn trace(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path((bus, id)): Path<(String, String)>,
    Query(Trace { rule }): Query<Trace>,
) -> ApiResult<Json<Value>> {
    caller.require(Right::Read(&node.buses.topic(&bus)))?;
    if let Some(rule) = &rule
        && RuleSpec::bus_of(&visible(&node, &caller, rule)?) != Some(bus.as_str())
    {
        return Err(invalid(format!(
            "rule {rule:?} does not read the bus {bus:?}"
        )));
    }
    let mut traced = node
        .rules
        .trace(&node.host, &bus, &id, rule.as_deref())
        .await?;
    if let Some(deliveries) = traced["deliveries"].as_array_mut() {
        deliveries.retain(|one| {
            caller.allows(&caller.target(
                Intent::Inspect,
                "rule",
                one["rule"].as_str().unwrap_or_default(),
            ))
        });
    }
    Ok(Json(traced))
}

async fn replay(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(replay): JsonBody<Replay>,
) -> ApiResult<Json<Value>> {
    let time = |text: String| match chrono::DateTime::parse_from_rfc3339(&text) {
        Ok(time) => Ok(TimestampMs(time.timestamp_millis().max(0))),
        Err(_) => Err(invalid(format!(
            "{text:?} is not a time: expected one such as 2026-01-31T12:00:00Z"
        ))),
    };
    let what = match (
        replay.event,
        replay.from.map(time).transpose()?,
        replay.to.map(time).transpose()?,
    ) {
        (Some(id), None, None) => Repeat::Event(id),
        (None, Some(from), to) if to.is_none_or(|to| from < to) => Repeat::Times(from, to),
        _ => {
            return Err(invalid(
                "a replay needs either `event`, or `from` and optionally a later `to`",
            ));
        }
    };
    repeat(&node, &caller, &name, replay.target, what).await
}

async fn redeliver(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<Redeliver>,
) -> ApiResult<Json<Value>> {
    let is_unchecked = request.unchecked;
    let what = Repeat::DeadLetters { is_unchecked };
    repeat(&node, &caller, &name, request.target, what).await
}

async fn repeat(
    node: &Node,
    caller: &Caller,
    name: &str,
    target: Option<String>,
    what: Repeat,
) -> ApiResult<Json<Value>> {
    let stored = visible(node, caller, name)?;
    let is_redelivery = matches!(what, Repeat::DeadLetters { .. });
    let action = if is_redelivery { "redeliver" } else { "replay" };
    let rule = caller.target_of(Intent::Control, &stored.key);
    let generation = stored.generation;
    let rules = node.rules.clone();
    let host = node.host.clone();
    let work = async move { rules.repeat(&host, &stored, target.as_deref(), &what).await };
    let (targets, counts) = caller.perform(action, rule, work).await?;
    let mut answer = json!({"name": name, "generation": generation, "targets": targets});
    if is_redelivery {
        answer["dead_letters"] = json!(counts.sendable);
        answer["unsendable"] = json!(counts.unsendable);
    }
    Ok(Json(answer))
}

fn visible(node: &Node, caller: &Caller, name: &str) -> ApiResult<Deployment> {
    let key = RuleSpec::key(name);
    caller.require_for(Intent::Inspect, &key)?;
    let stored = node.host.deployment(&key);
    stored.ok_or_else(|| not_found(format!("rule {name:?} does not exist")))
}
