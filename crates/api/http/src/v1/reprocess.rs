//! `/v1/reprocess`: plans, starts, shows and abandons the correction of past results.

use crate::api::Api;
use crate::middleware::authorization::Permission;
use crate::ports::Node;
use crate::response::{ApiResult, JsonBody, invalid, not_found};
use crate::route_doc::RouteDoc;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Extension, Json};
use millstream_access::{Caller, Intent, Right, Target};
use millstream_metadata::deployments::Delete;
use millstream_reprocess::plan::{self, Plan, Request};
use millstream_reprocess::run::{KIND, Left, Phase, Run};
use millstream_task::Error;
use millstream_task::object::Object;
use millstream_types::ErrorKind;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use utoipa::ToSchema;

/// Time after its end from which the start of another run removes a run from the list.
const LISTED_MS_MIN: i64 = 3_600_000;
/// Kinds of the objects that can run again.
const STEPS: [&str; 3] = ["function", "stream", "view"];

/// Request to correct the past results of a function, stream or view.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Reprocess {
    /// The step whose code has changed, as NAME or KIND/NAME.
    name: String,
    /// Topics that get nothing of the replay, and groups that skip it: `topic/NAME` or `group/NAME`.
    #[serde(default)]
    keep: Vec<String>,
    /// The `losses` of the plan.
    #[serde(default)]
    accept_loss: Vec<String>,
    /// Returns the plan, and changes nothing.
    #[serde(default)]
    dry_run: bool,
}

pub fn routes() -> Api {
    let step = json!({"object": "topic/events", "changes": true, "effect": "", "losses": ["it has 2932 records, which the replay replaces"]});
    let start_doc = RouteDoc::new(
        "Run a function, stream or view again over all its input, and replace its results and those downstream. Returns the plan. A loss that is not in `accept_loss` gives status 409. So does a run that exists, unless it is blocked in its replay, which then starts again.",
    )
    .needs(Permission::Login)
    .request::<Reprocess>(json!({"name": "large", "dry_run": true}))
    .response_like(json!({"name": "function/large", "steps": [step], "losses": ["topic/events"], "warnings": []}));
    let list_doc = RouteDoc::new(
        "List the runs of `reprocess`, also those of the last hour. The phase is drain, cut, replay, release, resume, done or abandoned. A run that `is_blocked` waits for a user.",
    )
    .needs(Permission::Login)
    .response_like(json!([{"name": "function/large", "phase": "replay", "members": ["function/large"], "left": "function/large has up to 12 records left", "is_blocked": false}]));
    let abandon_doc = RouteDoc::new(
        "Abandon a run. After its cut, the results stay incomplete, and the members that could fire effects again stay paused.",
    )
    .needs(Permission::Login)
    .status(202)
    .response_like(json!({"name": "function/large"}));
    Api::default()
        .post("/v1/reprocess", start, start_doc)
        .get("/v1/reprocess", list, list_doc)
        .delete("/v1/reprocess/{name}", abandon, abandon_doc)
}

async fn start(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    JsonBody(body): JsonBody<Reprocess>,
) -> ApiResult<Json<Value>> {
    let is_known = |id: &&String| id.starts_with("topic/") || id.starts_with("group/");
    if let Some(id) = body.keep.iter().find(|id| !is_known(id)) {
        return Err(invalid(format!(
            "can't keep {id:?}: expected topic/NAME or group/NAME"
        )));
    }
    let root = find(&caller, &body.name)?;
    let services = node.reprocessing();
    let all = Run::all(&services);
    let last = all.iter().find(|run| run.name == root);
    let running = last.filter(|run| run.is_active());
    let request = Request {
        root: &root,
        keep: &body.keep,
        is_cut: running.is_some_and(|run| run.cut > 0),
    };
    if let Some(run) = running {
        plan::check_rights(&caller, &run.scope, &run.request())?;
        let left = run.left(&services).await?;
        let is_blocked = left.is_some_and(|left| left.is_blocked);
        if !is_blocked || run.phase != Phase::Replay {
            return Err(conflict(&root, "it is being reprocessed already").into());
        }
    }
    let plan = plan::make(&services, Some(&caller), &request).await?;
    let is_shared = |run: &&Run| {
        let mut members = run.scope.members.iter();
        members.any(|one| plan.scope.members.iter().any(|it| it.key == one.key))
    };
    if let Some(other) = all
        .iter()
        .filter(is_shared)
        .find(|run| run.is_active() && run.name != root)
    {
        return Err(conflict(&other.name, "it is being reprocessed with the same members").into());
    }
    if running.is_some_and(|run| run.scope != plan.scope || run.keep != body.keep) {
        return Err(conflict(&root, "its run has another plan, or other values of --keep").into());
    }
    let losses = BTreeSet::from_iter(plan.losses.iter().map(|loss| loss.cause.as_str()));
    let answer = describe(&root, &plan, &losses);
    if body.dry_run {
        return Ok(Json(answer));
    }
    if !losses
        .iter()
        .all(|id| body.accept_loss.iter().any(|it| it == id))
    {
        let losses = Vec::from_iter(losses).join(",");
        let message = format!("nothing was changed: the plan needs --accept-loss {losses}");
        return Err(Error::new(ErrorKind::Conflict, message).into());
    }
    let mut run = running.cloned().unwrap_or_else(|| Run {
        name: root.clone(),
        keep: body.keep,
        scope: plan.scope,
        stopped: plan.stopped,
        generation: last.map_or(0, |run| run.generation),
        ..Run::default()
    });
    run.paused.extend(plan.paused);
    if running.is_some() {
        run.begin_cut(&services);
    }
    caller
        .command("reprocess", target(&root), run.put(&services))
        .await?;
    forget_old(&node).await;
    Ok(Json(answer))
}

async fn list(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
) -> Json<Vec<Value>> {
    let mut rows = Vec::new();
    for run in Run::all(&node.reprocessing()) {
        if !caller.may_list_id(&run.name) {
            continue;
        }
        let retrying = |error: String| Left {
            text: format!("retries: {error}"),
            is_blocked: false,
        };
        let left = run
            .left(&node.reprocessing())
            .await
            .unwrap_or_else(|error| Some(retrying(error.message)));
        let mut left = left.filter(|left| left.is_blocked || run.error.is_none());
        left = left.or(run.error.clone().map(retrying));
        let members = &run.scope.members;
        // The errors of members can quote their records.
        let may_see = members
            .iter()
            .all(|it| caller.allows(&caller.target_of(Intent::Inspect, &it.key)));
        let visible = members
            .iter()
            .map(|it| &it.id)
            .filter(|id| caller.may_list_id(id));
        rows.push(json!({
            "name": run.name, "phase": run.phase, "members": Vec::from_iter(visible),
            "is_blocked": left.as_ref().is_some_and(|left| left.is_blocked),
            "left": left.filter(|_| may_see).map(|left| left.text).unwrap_or_default(),
        }));
    }
    Json(rows)
}

async fn abandon(
    State(node): State<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> ApiResult<(StatusCode, Json<Value>)> {
    let root = find(&caller, &name)?;
    let answer = (StatusCode::ACCEPTED, Json(json!({"name": root})));
    loop {
        let found = Run::all(&node.reprocessing())
            .into_iter()
            .find(|run| run.name == root && run.is_active());
        let mut run = found.ok_or_else(|| not_found(no_run(&node, &caller, &root)))?;
        plan::check_rights(&caller, &run.scope, &run.request())?;
        if run.is_abandoned {
            return Ok(answer);
        }
        if matches!(run.phase, Phase::Release | Phase::Resume) {
            let message = format!("the replay of {root} is complete, and its run ends by itself");
            return Err(Error::new(ErrorKind::Conflict, message).into());
        }
        run.is_abandoned = true;
        match caller
            .command(
                "abandon reprocess",
                target(&root),
                run.put(&node.reprocessing()),
            )
            .await
        {
            // The run has stored its next stage meanwhile.
            Err(error) if error.kind == ErrorKind::Conflict => node.forwarding.catch_up().await,
            result => return Ok(result.map(|()| answer)?),
        }
    }
}

/// Explains why no run has the name `id`.
fn no_run(node: &Node, caller: &Caller, id: &str) -> String {
    let has_it = |run: &Run| run.is_active() && run.scope.members.iter().any(|it| it.id == id);
    match Run::all(&node.reprocessing()).into_iter().find(has_it) {
        Some(Run { name, .. }) if caller.may_list_id(&name) => {
            format!(
                "{id} is a member of another run: `millstream reprocess {name} --abandon` ends that"
            )
        }
        _ => format!("{id} is not being reprocessed"),
    }
}

/// Returns the id of the visible deployment with a name. A stream can have the name of its sink.
fn find(caller: &Caller, name: &str) -> ApiResult<String> {
    let graph = caller.graph();
    let is_named = |one: &&Arc<Object>| {
        one.key.as_ref().is_some_and(|key| {
            let names = [
                key.name.clone(),
                one.id.to_string(),
                format!("{}/{}", key.kind.as_str(), key.name),
            ];
            names.iter().any(|it| it == name)
                && !key.kind.is_part_of_topic()
                && caller.may_list(one)
        })
    };
    let mut found = Vec::from_iter(graph.objects().filter(is_named).map(|one| &one.id));
    if found.len() > 1 {
        found.retain(|id| STEPS.contains(&id.kind));
    }
    match found[..] {
        [id] => Ok(id.to_string()),
        [first, second, ..] => Err(invalid(format!(
            "{name:?} is ambiguous: name {first} or {second}"
        ))),
        [] => {
            // This audits a hidden name.
            let _ = caller.require(Right::Describe(name.rsplit('/').next().unwrap_or(name)));
            let topic = name.strip_prefix("topic/").unwrap_or(name);
            let writer = graph.objects().find(|one| {
                STEPS.contains(&one.id.kind)
                    && caller.may_list(one)
                    && caller.may(Right::Describe(topic))
                    && one.footprint.writes_to(topic)
            });
            let next = writer.map_or_else(
                || "`millstream function list` and `stream list` show the names".to_owned(),
                |one| format!("that is a topic, which {} writes", one.id),
            );
            Err(not_found(format!(
                "there is no function, stream or view {name:?} that you may see; {next}"
            )))
        }
    }
}

fn describe(root: &str, plan: &Plan, losses: &BTreeSet<&str>) -> Value {
    let steps = plan.lines.iter().map(|line| {
        let own = plan.losses.iter().filter(|loss| loss.object == line.object);
        json!({"object": line.object, "changes": line.changes, "effect": line.effect,
            "losses": Vec::from_iter(own.map(ToString::to_string))})
    });
    json!({"name": root, "steps": Vec::from_iter(steps), "losses": losses, "warnings": plan.warnings})
}

async fn forget_old(node: &Node) {
    for run in Run::all(&node.reprocessing()) {
        if !run.is_active() && node.access.now_ms() - run.modified_ms > LISTED_MS_MIN {
            let kind = KIND.to_owned();
            // The next start tries again.
            drop(
                node.access
                    .ask(Delete {
                        kind,
                        name: run.name,
                    })
                    .await,
            );
        }
    }
}

fn target(root: &str) -> Target {
    let (kind, name) = root.split_once('/').unwrap_or_default();
    Target::new(kind, name)
}

fn conflict(run: &str, reason: &str) -> Error {
    let message = format!(
        "nothing was changed for {run}: {reason}. Wait for the end with `millstream wait`, or run `millstream reprocess {run} --abandon`"
    );
    Error::new(ErrorKind::Conflict, message)
}
