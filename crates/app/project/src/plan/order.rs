//! Orders the steps of a plan, and finds its cycles.

use super::{Plan, Step, is_same, meet};
use crate::Kind;
use millstream_operations::Action;
use std::collections::BTreeMap;

/// The reason why a step follows another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    /// The step fails without the other.
    Required,
    /// The other can change the step's input, which exists without it.
    Preferred,
}

/// Position of a step among those that could be next.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// The old copy of a renamed object stops before the new one writes.
    Deletion,
    Storage,
    /// A database source creates topics and schemas.
    Database,
    Processing,
    /// A new rule can start at the end of its input, and must not miss the first events.
    Source,
    /// Records and permissions stay until nothing else can fail.
    Cleanup,
}

/// Moves the steps to the plan, each after those that it needs.
pub fn arrange(steps: Vec<Step>, plan: &mut Plan) {
    let mut needs: Vec<BTreeMap<usize, Need>> = Vec::new();
    for (at, step) in steps.iter().enumerate() {
        let others = steps.iter().enumerate().filter(|(other, _)| *other != at);
        let needed = others.filter_map(|(index, other)| Some((index, need(step, other, &steps)?)));
        needs.push(needed.collect());
    }
    let mut left = Vec::from_iter(0..steps.len());
    left.sort_by_key(|at| (phase(&steps[*at]), &steps[*at].id));
    let mut waits = needs.clone();
    let mut order = Vec::new();
    while let Some(first) = left.first() {
        match left.iter().position(|at| waits[*at].is_empty()) {
            Some(ready) => {
                let at = left.remove(ready);
                for wait in &mut waits {
                    wait.remove(&at);
                }
                order.push(at);
            }
            None => break_cycle(*first, &steps, &mut waits, plan),
        }
    }
    let mut steps = Vec::from_iter(steps.into_iter().map(Some));
    let mut placed: BTreeMap<usize, usize> = BTreeMap::new();
    for at in order {
        let Some(mut step) = steps[at].take() else {
            continue;
        };
        for other in needs[at].keys() {
            match (placed.get(other), &steps[*other]) {
                (Some(index), _) => follow(&mut step, &plan.steps[*index]),
                (None, Some(later)) => follow(&mut step, later),
                (None, None) => {}
            }
        }
        placed.insert(at, plan.steps.len());
        plan.steps.push(step);
    }
}

/// Records the influence of `other` on a step that needs it.
fn follow(step: &mut Step, other: &Step) {
    let is_active = other.is_change() || other.change.error.is_some();
    if !is_active && other.follows.is_empty() {
        return;
    }
    step.follows.push(other.id.clone());
    let change = &step.change;
    let is_unknown = if change.error.is_some() {
        // An unchanged query passes on the new columns of its input.
        other.is_deletion()
            || change.may_resolve
                && (other.id.kind.is_sql() || is_active && can_resolve(other, step))
    } else {
        is_active
            && change.action == Action::None
            && change.flow.copies.contains(&other.id.to_string())
    };
    if is_unknown {
        step.pending.push(other.id.clone());
        step.expect_replacement();
    }
}

/// Returns whether a change can end the error of a step that needs it.
fn can_resolve(other: &Step, step: &Step) -> bool {
    let mut fields = other.change.fields.iter();
    match other.id.kind {
        _ if meet(&step.change.missing, &other.change.writes) => true,
        Kind::Topic if other.change.action == Action::Update => {
            fields.any(|field| !field.path.starts_with("retention."))
        }
        // A function that copies schemas also registers them.
        Kind::Function => {
            !other.change.flow.copies.is_empty()
                || step.change.reads.contains(&other.id.to_string())
        }
        _ => true,
    }
}

/// Reports the cycle that the step `at` waits for, and removes one of its needs.
fn break_cycle(
    mut at: usize,
    steps: &[Step],
    waits: &mut [BTreeMap<usize, Need>],
    plan: &mut Plan,
) {
    let mut path: Vec<(usize, usize, Need)> = Vec::new();
    while path.iter().all(|(from, ..)| *from != at) {
        let Some((next, need)) = waits[at].iter().min_by_key(|(_, need)| **need) else {
            break;
        };
        path.push((at, *next, *need));
        at = *next;
    }
    let cycle = Vec::from_iter(path.into_iter().skip_while(|(from, ..)| *from != at));
    let names = cycle.iter().map(|(from, ..)| *from).chain([at]);
    let names = Vec::from_iter(names.map(|one| steps[one].id.to_string())).join(" -> ");
    let Some((from, to, need)) = cycle.into_iter().max_by_key(|(.., need)| *need) else {
        return;
    };
    waits[from].remove(&to);
    match need {
        Need::Required => plan.problems.push(steps[at].problem(&format!(
            "it is in a cycle, in which each needs the next: {names}; if records are meant to loop, declare their topics"
        ))),
        Need::Preferred if steps[at].is_deletion() => {}
        Need::Preferred => plan.warnings.push(format!(
            "each of {names} reads the output of the next, so records loop forever unless one drops them"
        )),
    }
}

fn need(step: &Step, other: &Step, all: &[Step]) -> Option<Need> {
    if step.is_blocked_by(other) && (other.is_deletion() || !other.reads_output_of(step)) {
        return Some(Need::Required);
    }
    let shares_output = meet(&step.change.writes, &other.change.writes);
    match (step.is_deletion(), other.is_deletion()) {
        (true, true) => other.reads_output_of(step).then_some(Need::Preferred),
        (true, false) => None,
        (false, true) => {
            // A deleted view or stream can take a topic and its schemas with it.
            let kinds = [step.id.kind, other.id.kind];
            let is_query = |kind: &Kind| matches!(kind, Kind::View | Kind::Stream);
            let is_successor = match kinds {
                [Kind::View, Kind::Topic | Kind::Schema] => true,
                [Kind::Topic | Kind::Schema, deleted] => is_query(&deleted),
                _ => kinds.iter().all(is_query),
            };
            (step.id == other.id || is_successor && shares_output).then_some(Need::Required)
        }
        // A deployment would create its output with other options.
        (false, false) if other.id.kind.is_storage() => {
            let is_user =
                !step.id.kind.is_storage() && (shares_output || step.reads_output_of(other));
            is_user.then_some(Need::Required)
        }
        // The step would create the topic with other options.
        (false, false) if writes_topic_of(step, other) => Some(Need::Required),
        (false, false) => {
            let is_written =
                |name: &&String| other.change.writes.iter().any(|one| is_same(one, name));
            let inputs = step.change.reads.iter().filter(is_written);
            inputs
                .filter_map(|name| need_of_input(name, step, other, all))
                .min()
        }
    }
}

fn writes_topic_of(step: &Step, owner: &Step) -> bool {
    let is_written = |topic| step.change.writes.contains(topic);
    step.id != owner.id && !step.id.kind.is_storage() && owner.change.owns.iter().any(is_written)
}

/// Decides whether a step follows the writer of one of its inputs.
fn need_of_input(name: &String, step: &Step, writer: &Step, all: &[Step]) -> Option<Need> {
    let declares = |one: &Step| {
        matches!(one.id.kind, Kind::Topic | Kind::Bus)
            && !one.is_deletion()
            && one.change.writes.contains(name)
    };
    let is_created = step.change.missing.contains(name) && !all.iter().any(declares);
    if is_created || writer.id.kind == Kind::View || !name.starts_with("topic/") {
        return Some(Need::Required);
    }
    // Rules may forward between buses in both directions.
    let forwards = writer.id.kind == Kind::Rule && name.starts_with("topic/bus.");
    (!forwards && phase(writer) != Phase::Source).then_some(Need::Preferred)
}

fn phase(step: &Step) -> Phase {
    let flow = &step.change.flow;
    let is_source = flow.inputs.is_empty() && !flow.outputs.is_empty();
    let is_storage = step.id.kind.is_storage() || step.id.kind == Kind::Acl;
    let has_pattern = step.change.writes.iter().any(|name| name.ends_with('*'));
    match step.object {
        None if is_storage => Phase::Cleanup,
        None => Phase::Deletion,
        _ if is_storage => Phase::Storage,
        _ if step.id.kind == Kind::Connector && has_pattern => Phase::Database,
        _ if is_source => Phase::Source,
        _ => Phase::Processing,
    }
}
