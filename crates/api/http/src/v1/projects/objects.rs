//! The objects that a project declares as tables: their stored specs, their secrets, and their
//! footprints as the names by which a plan is ordered.

use crate::ports::Node;
use crate::v1::connections;
use crate::v1::queues::Queue;
use millstream_access::{Caller, Intent, Right};
use millstream_connect::Spec as ConnectorSpec;
use millstream_events::{BusSpec, Buses, QueueSpec};
use millstream_operations::ExportedObject;
use millstream_secret::mask_field;
use millstream_task::object::{About, Footprint, ObjectId, parse_spec};
use millstream_task::{DeploymentKey, DeploymentKind, is_pattern, matches_pattern};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Kinds that statements create.
pub const SQL_KINDS: [&str; 4] = ["stream", "view", "sql-function", "index"];

/// Returns whether `project.toml` has a kind. Statements and options of topics create the others.
pub fn is_declared(kind: &About) -> bool {
    !kind.path.is_empty() && !SQL_KINDS.contains(&kind.noun)
}

/// Returns the spec of an object as its route takes it, with its secrets.
pub fn stored(node: &Node, kind: &About, name: &str) -> Option<Value> {
    let image = node.access.image();
    Some(match kind.noun {
        "bus" => {
            let partitions = Some(node.topics.topic(&Buses::topic(name))?.partitions);
            json!(BusSpec { partitions })
        }
        "queue" => json!(QueueSpec::from(&Queue::find(node, name)?.document.spec)),
        _ => image.deployment(kind.stored_as, name)?.value.to_value()["spec"].take(),
    })
}

pub fn masked(node: &Node, kind: &About, spec: &Value) -> Value {
    match kind.deployment {
        Some(kind) => node.host.masked_spec(kind, spec),
        None if kind.noun == "connection" => connections::masked(spec),
        None => mask_field(kind.noun, spec),
    }
}

/// Returns an object with the names in its spec. A spec that does not parse has none.
pub fn object(
    node: &Node,
    caller: &Caller,
    kind: &About,
    name: &str,
    spec: Value,
) -> ExportedObject {
    let footprint = node.access.kinds().footprint(kind.stored_as, name, &spec);
    let used = Vec::from_iter(footprint.uses.iter().map(name_in_plan));
    let topics = footprint.writes().chain(&footprint.chosen);
    let mut writes = Vec::from_iter(topics.chain(&footprint.owned).map(topic_id));
    writes.retain(|topic| !used.contains(topic));
    writes.extend(kind.is_referenced.then(|| format!("{}/{name}", kind.noun)));
    let mut flow = footprint.flow();
    // The harm of a change differs between the topics that the pattern of a sink matches.
    if flow.inputs.iter().any(|it| is_pattern(it))
        && let Ok(mut sink) = parse_spec::<ConnectorSpec>(&spec)
    {
        let mut all = Vec::from_iter(node.topics.topics().into_iter().map(|topic| topic.name));
        all.retain(|it| caller.may(Right::Describe(it)) && !footprint.dead_letters.contains(it));
        let topics = BTreeSet::from_iter(flow.inputs.iter().flat_map(|input| {
            let found = Vec::from_iter(all.iter().filter(|it| matches_pattern(input, it)));
            if found.is_empty() { vec![input] } else { found }
        }));
        sink.topics = topics.into_iter().cloned().collect();
        flow = node
            .access
            .kinds()
            .footprint(kind.stored_as, name, &json!(sink))
            .flow();
    }
    ExportedObject {
        kind: kind.noun.to_owned(),
        name: name.to_owned(),
        spec,
        reads: reads(&footprint),
        flow,
        writes,
        owns: footprint.owned.iter().map(topic_id).collect(),
    }
}

/// Returns the names that must exist before an object.
pub fn reads(footprint: &Footprint) -> Vec<String> {
    let inputs = footprint.inputs.iter();
    let foreign = inputs.filter(|topic| !footprint.owned.contains(topic));
    let used = footprint.uses.iter().map(name_in_plan);
    foreign.map(topic_id).chain(used).collect()
}

/// Returns whether an entry of `reads` exists and the caller may list it. A pattern needs no match.
pub fn exists(node: &Node, caller: &Caller, id: &str) -> bool {
    if !is_listed(caller, id) {
        return false;
    }
    let is_stored = |kind, name| node.access.graph().find(kind, name).is_some();
    match id.split_once('/').unwrap_or_default() {
        ("topic", name) => {
            is_pattern(name) || node.topics.topic(name).is_some() || is_stored("view", name)
        }
        (kind, name) => is_stored(kind, name),
    }
}

/// Returns whether the caller may list the object or topic `KIND/NAME`.
pub fn is_listed(caller: &Caller, id: &str) -> bool {
    let (kind, name) = id.split_once('/').unwrap_or_default();
    caller.allows(&caller.target(Intent::List, kind, name))
}

pub fn key(kind: DeploymentKind, name: &str) -> DeploymentKey {
    let name = name.to_owned();
    DeploymentKey { kind, name }
}

pub fn topic_id(topic: impl AsRef<str>) -> String {
    format!("topic/{}", topic.as_ref())
}

/// A plan knows buses and views as topics, because specs can read them as such.
pub fn name_in_plan(id: &ObjectId) -> String {
    match id.kind {
        "bus" => topic_id(Buses::topic(&id.name)),
        "view" => topic_id(&id.name),
        _ => id.to_string(),
    }
}
