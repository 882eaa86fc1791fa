//! The parts of a dry run that depend on its caller.

use super::objects::is_listed;
use crate::ports::Node;
use millstream_access::{Caller, Intent, Right};
use millstream_connect::Spec as ConnectorSpec;
use millstream_metadata::access::PatternType;
use millstream_operations::{Action, Change};
use millstream_task::function_spec::FunctionSpec;
use millstream_task::{Deployment, DeploymentSpec};
use serde_json::{Value, json};

/// Hides the names of others, checks a deletion, and takes over an object whose author is gone.
pub fn finish(node: &Node, caller: &Caller, change: &mut Change) {
    for blocker in change
        .blockers
        .iter_mut()
        .filter(|id| !is_listed(caller, id))
    {
        "an object of another user".clone_into(blocker);
    }
    let Change { kind, name, .. } = &*change;
    if change.action == Action::Delete || change.recreate {
        let refusal = caller
            .check(&caller.target(Intent::Delete, kind, name))
            .err();
        change.refusal = change.refusal.take().or(refusal.map(|error| error.message));
    } else if change.action == Action::None
        && let Some(object) = node.access.graph().find(kind, name)
        && let Some(reason) = node.access.lost_right(object)
        && caller.allows(&caller.target(Intent::Control, kind, name))
    {
        change.take_over = Some(match &object.key {
            Some(key) => format!("/v1/{}s/{name}/take-over", key.kind.as_str()),
            None => format!("/v1/objects/{kind}/{name}/take-over"),
        });
        change.action = Action::Update;
        change
            .effects
            .push(format!("apply takes it over, because {reason}"));
    }
    let is_stored = matches!(change.action, Action::Create | Action::Update);
    if is_stored
        && change.kind == "alert"
        && caller.may(Right::Admin)
        && has_team(node, &change.name)
    {
        let warning = "warning: it reads with your rights, so its team can get the names and errors of other teams; let a member apply it or take it over";
        change.effects.push(warning.to_owned());
    }
    // Nobody else could make the change either.
    if change.error.is_none() && caller.may(Right::Admin) {
        change.error = change.refusal.take();
    }
}

/// Returns whether a connector may be probed, or a function started, before `next` is deployed.
/// Nobody may have reviewed that spec yet, so the node's credentials go only where they go today.
pub fn may_probe(node: &Node, current: Option<&Deployment>, next: &Deployment) -> bool {
    let access = &node.access;
    let kind = next.key.kind;
    let footprint = access
        .kinds()
        .footprint(kind.as_str(), &next.key.name, &next.spec);
    let has_users = access.needs_login() || access.is_enforced();
    let runs_code = [ConnectorSpec::KIND, FunctionSpec::KIND].contains(&kind);
    !(has_users && runs_code && footprint.needs_admin())
        || current
            .and_then(recipient)
            .is_some_and(|known| Some(known) == recipient(next))
}

/// Returns whether the ACLs have a prefix of this name.
fn has_team(node: &Node, name: &str) -> bool {
    let image = node.access.image();
    let mut acls = image.access().acls();
    acls.any(|acl| acl.pattern_type == PatternType::Prefixed && name.starts_with(&acl.name))
}

/// Almost any setting can redirect a secret, such as one for a proxy or for TLS.
fn recipient(deployment: &Deployment) -> Option<Value> {
    if let Some(spec) = FunctionSpec::of(deployment) {
        return Some(json!([spec.component, spec.http, spec.settings]));
    }
    let mut spec = ConnectorSpec::of(deployment)?;
    spec.settings.remove("tables");
    Some(json!([spec.kind, spec.settings]))
}
