//! `/v1/wait`: returns when everything that was written before has passed the pipeline.

use super::objects::graph_with_queries;
use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody, invalid, not_found};
use crate::route_doc::RouteDoc;
use axum::extract::State;
use axum::{Extension, Json};
use millstream_access::{Caller, Right};
use millstream_metadata::deployments::SAVED_VIEW;
use millstream_reprocess::run::Run;
use millstream_task::object::Object;
use millstream_task::{DeploymentKind, Error, Step, Wait, matches_pattern};
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use utoipa::ToSchema;

const TIMEOUT_MS_DEFAULT: u64 = 60_000;
const TIMEOUT_MS_MAX: u64 = 24 * 3_600_000;
/// Maximum wait for deployments that write to a topic, before the topic is read to its end.
const READ_WAIT_MAX: Duration = Duration::from_secs(1);
const RUN_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Request to wait for a part of the pipeline.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct WaitRequest {
    /// Deployments and topics, each as NAME or KIND/NAME, such as `view/revenue`.
    /// Without names, all deployments that the caller may see.
    #[serde(default)]
    names: Vec<String>,
    /// Longest wait: 60000 by default, and at most one day.
    #[serde(default)]
    timeout_ms: Option<u64>,
}

pub fn routes() -> Api {
    let doc = RouteDoc::new(
        "Wait until every record and database commit that was acknowledged before has passed the named objects and all deployments upstream. A paused or failed one gives status 409, and the timeout gives 504 with the step that is not done.",
    )
    .needs(Permission::Login)
    .request::<WaitRequest>(json!({"names": ["view/revenue"], "timeout_ms": TIMEOUT_MS_DEFAULT}))
    .response_like(json!({"passed": ["connector/shop", "view/revenue"], "elapsed_ms": 240}));
    Api::default().post("/v1/wait", wait, doc)
}

/// Waits briefly for the running deployments that feed a topic, so that a client that has produced
/// a record finds its results there.
pub async fn before_read(node: &Node, topic: &str) {
    let wait = Wait {
        steps: steps(node, |_| None),
        keys: BTreeSet::new(),
        topics: vec![topic.to_owned()],
        timeout: READ_WAIT_MAX,
        is_lenient: true,
    };
    // The reader gets the records that the topic has.
    drop(node.host.wait(&wait).await);
}

async fn wait(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    JsonBody(request): JsonBody<WaitRequest>,
) -> ApiResult<Json<Value>> {
    let timeout_ms = request.timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT);
    if !(1..=TIMEOUT_MS_MAX).contains(&timeout_ms) {
        return Err(invalid(format!(
            "timeout_ms is {timeout_ms}, expected 1 to {TIMEOUT_MS_MAX}"
        )));
    }
    let began = node.runtime.clock.elapsed();
    let name = |one: &Object| caller.may_see_errors(one).then(|| one.id.to_string());
    let mut wait = Wait {
        steps: steps(&node, name),
        keys: BTreeSet::new(),
        topics: Vec::new(),
        timeout: Duration::from_millis(timeout_ms),
        is_lenient: false,
    };
    for name in without_plain_views(&node, &caller, &request.names).await? {
        select(&node, &caller, &name, &mut wait)?;
    }
    if request.names.is_empty() {
        let visible = wait.steps.iter().filter(|step| step.name.is_some());
        wait.keys = visible.map(|step| step.key.clone()).collect();
    }
    let passed = pass(&node, wait).await?;
    let elapsed = node.runtime.clock.elapsed().saturating_sub(began);
    let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
    Ok(Json(json!({"passed": passed, "elapsed_ms": elapsed_ms})))
}

/// Returns the names of the passed steps. They can pass in the first and the last moment of their
/// reprocessing, when only its run knows that they are members.
async fn pass(node: &Node, mut wait: Wait) -> ApiResult<Vec<String>> {
    let clock = &node.runtime.clock;
    let deadline = clock.elapsed() + wait.timeout;
    loop {
        let passed = node.host.wait(&wait).await?;
        let has_step = |run: &Run| {
            let mut members = run.scope.members.iter();
            members.any(|member| passed.iter().any(|step| step.key == member.key))
        };
        if !Run::all(&node.reprocessing())
            .iter()
            .any(|run| run.is_active() && has_step(run))
        {
            return Ok(passed.iter().filter_map(|step| step.name.clone()).collect());
        }
        clock.sleep(RUN_POLL_INTERVAL).await;
        wait.timeout = deadline.saturating_sub(clock.elapsed());
        if wait.timeout.is_zero() {
            let message = "not done in time: a step is being reprocessed";
            return Err(Error::new(ErrorKind::Timeout, message).into());
        }
    }
}

/// Replaces each plain view by the topics that it reads.
async fn without_plain_views(
    node: &Node,
    caller: &Caller,
    names: &[String],
) -> ApiResult<BTreeSet<String>> {
    let is_plain = |view: &str| node.access.image().deployment(SAVED_VIEW, view).is_some();
    let mut left = names.to_vec();
    let mut expanded = BTreeSet::new();
    let mut found = BTreeSet::new();
    while let Some(name) = left.pop() {
        let view = name.strip_prefix("view/").unwrap_or_default().to_owned();
        if !is_plain(&view) || !caller.may(Right::Describe(&view)) {
            found.insert(name);
        } else if expanded.insert(name) {
            let graph = graph_with_queries(node).await?;
            let inputs = graph.find("view", &view).map(|one| one.inputs());
            for input in inputs.unwrap_or_default() {
                if is_plain(&input) {
                    left.push(format!("view/{input}"));
                } else if node.topics.topic(&input).is_some() {
                    left.push(format!("topic/{input}"));
                }
            }
        }
    }
    Ok(found)
}

/// Returns all deployments except the writers of Iceberg tables, on which no other depends.
fn steps(node: &Node, name: impl Fn(&Object) -> Option<String>) -> Vec<Step> {
    let step = |one: &Arc<Object>| {
        let key = (one.key.clone()).filter(|key| !key.kind.is_part_of_topic())?;
        Some(Step {
            name: name(one),
            ..Step::new(key, &one.footprint)
        })
    };
    node.access.graph().objects().filter_map(step).collect()
}

/// Adds the deployments and the topic that a name stands for.
fn select(node: &Node, caller: &Caller, name: &str, wait: &mut Wait) -> ApiResult<()> {
    let is_named = |step: &&Step| {
        let of_kind =
            name.split_once('/') == Some((step.key.kind.as_str(), step.key.name.as_str()));
        let shown = step.name.as_deref();
        shown.is_some_and(|shown| shown == name || of_kind || step.key.name == name)
    };
    let named = wait.steps.iter().filter(is_named);
    let keys = Vec::from_iter(named.map(|step| step.key.clone()));
    let topic = name.strip_prefix("topic/").unwrap_or(name);
    // A deployment creates its outputs only when it starts, and those of a prefix even later.
    let is_output = |step: &Step| {
        let is_function = step.key.kind == DeploymentKind::Function;
        let mut writes = step.writes.iter();
        writes.any(|written| written == topic || is_function && matches_pattern(written, topic))
    };
    let is_topic = (node.topics.topic(topic).is_some() || wait.steps.iter().any(is_output))
        && caller.may(Right::Describe(topic));
    if keys.is_empty() && !is_topic {
        // This audits a hidden name.
        let _ = caller.require(Right::Describe(name.rsplit('/').next().unwrap_or(name)));
        return Err(not_found(format!(
            "there is no deployment or topic {name:?} that you may see: expected NAME or KIND/NAME, such as topic/orders or view/revenue"
        )));
    }
    wait.keys.extend(keys);
    wait.topics.extend(is_topic.then(|| topic.to_owned()));
    Ok(())
}
