//! Scopes and plans of small pipelines.

use super::plan::{Facts, Plan, Request};
use super::scope::{Part, Pipeline};
use millstream_task::object::{Footprint, TopicNeed};
use millstream_task::{DeploymentKey, DeploymentKind, RecordCount};

/// Parses `KIND:NAME:INPUTS:OUTPUTS`. An input with `?` is a lookup table, and with `@` has windows.
fn object(text: &str) -> (String, Option<DeploymentKey>, Footprint) {
    let fields = Vec::from_iter(text.split(':'));
    let (kind, name) = (fields[0], fields[1]);
    let mut footprint = Footprint::named(name);
    for input in fields[2].split_terminator(',') {
        let topic = input.trim_start_matches(['?', '@']).to_owned();
        footprint
            .by_key
            .extend(input.starts_with('?').then(|| topic.clone()));
        footprint
            .timed_inputs
            .extend(input.starts_with('@').then(|| topic.clone()));
        footprint.inputs.push(topic);
    }
    footprint.outputs = fields[3].split_terminator(',').map(String::from).collect();
    let flow = &mut footprint.behavior;
    flow.reads_stored = true;
    flow.is_pure = kind == "function";
    flow.replaces = matches!(kind, "view" | "keyless");
    flow.sends_stored = matches!(kind, "http" | "sink" | "table" | "queue");
    if kind == "table" {
        flow.targets
            .insert(footprint.inputs[0].clone(), "t".to_owned());
        footprint.by_key_if_compacted = true;
    }
    if kind == "view" {
        footprint
            .needs
            .push((footprint.outputs[0].clone(), &[TopicNeed::Compacted]));
    }
    let kind = match kind {
        "function" | "http" => Some(DeploymentKind::Function),
        "view" | "keyless" => Some(DeploymentKind::Stream),
        "rule" => Some(DeploymentKind::Rule),
        "queue" => None,
        _ => Some(DeploymentKind::Connector),
    };
    let key = kind.map(|kind| DeploymentKey {
        kind,
        name: name.to_owned(),
    });
    (name.to_owned(), key, footprint)
}

/// Returns the refusal or the plan for the object `f`. Topics that begin with `v` are compacted,
/// and objects that end with `!` are paused.
fn plan(objects: &str) -> Result<Plan, String> {
    let objects = Vec::from_iter(objects.split(' ').map(object));
    let parts = objects.iter().map(|(id, key, footprint)| Part {
        id: id.clone(),
        key: key.as_ref(),
        footprint,
    });
    let pipeline = Pipeline {
        parts: parts.collect(),
        kept: Vec::new(),
        keeps_groups: false,
        is_compacted: &|topic| topic.starts_with('v'),
    };
    let scope = pipeline.scope("f");
    if let Some(refusal) = pipeline.refusal(&scope) {
        return Err(refusal);
    }
    let ids = objects.iter().map(|object| object.0.clone());
    let facts = Facts {
        records: scope
            .replaced
            .iter()
            .map(|it| (it.clone(), RecordCount::exact(1)))
            .collect(),
        stopped: ids.clone().filter(|id| id.ends_with('!')).collect(),
        clocked: ids.filter(|id| id == "timer").collect(),
        ..Facts::default()
    };
    let request = Request {
        root: "f",
        keep: &[],
        is_cut: false,
    };
    Ok(Plan::describe(&pipeline, scope, &facts, &request))
}

/// Each member is its name and stage, with `=` for skipped, `+` for refilled and `/` for kept topics.
#[test]
fn members_are_those_that_the_replay_reaches() {
    for (others, members, replaced) in [
        ("function:up:x:in function:beside:in:y", "f0", "a"),
        ("function:g:a:b keyless:k:a,b:c", "f0 g1 k2", "a b c"),
        ("function:w:x:a,y function:g:y:z", "f0 w0 g1", "a y z"),
        ("function:g:x,?a:b", "f0 g1", "a b"),
        ("rule:r:a:b function:behind:b:c", "f0 r1=a", "a"),
        ("sink:s:a*: table:t:a: http:h:a:", "f0 s1=a t1+a h1=a", "a"),
        ("queue:q:a: function:g:a:b", "f0/a", ""),
        ("source:s::a", "f0/a", ""),
        ("rule:r:x:a", "f0/a", ""),
        // Readers follow the difference of a view, unless it would reach an effect or a member.
        (
            "view:v:a:v table:t:v: view:w:v:vv function:g:vv:b",
            "f0 v1",
            "a",
        ),
        ("view:v:a:v function:g:x,?v:b rule:r:b:", "f0 v1", "a"),
        ("view:v:a:v rule:r:v:", "f0 v1 r2=v", "a"),
        (
            "view:v:a:v function:g:v:b rule:r:b:",
            "f0 v1 g2 r3=b",
            "a b",
        ),
        ("view:v:a:v function:g:v:b queue:q:b:", "f0 v1 g2/b", "a"),
        ("view:v:a:v view:w:@v:vv", "f0 v1 w2", "a"),
        ("view:v:a:v view:w:v:vv view:j:a,vv:vj", "f0 v1 w2 j3", "a"),
    ] {
        let scope = plan(&format!("function:f:in:a {others}")).unwrap().scope;
        let found = Vec::from_iter(scope.members.iter().map(|it| {
            let topics = [("=", &it.skipped), ("+", &it.refilled), ("/", &it.kept)];
            let topics =
                topics.map(|(sign, all)| String::from_iter(all.iter().flat_map(|it| [sign, it])));
            format!("{}{}{}", it.id, it.stage, topics.concat())
        }));
        assert_eq!(
            [found.join(" "), scope.replaced.join(" ")],
            [members, replaced],
            "{others}"
        );
    }
}

#[test]
fn each_loss_has_the_name_of_its_object() {
    for (others, expected) in [
        ("rule:r:a: view:v:a:v", "topic/a"),
        ("table:t:a:", "t topic/a"),
        ("http:h:a:b", "h topic/a topic/b"),
        ("rule:r!:a:", "r! topic/a"),
        ("function:g!:a:b", "topic/a topic/b"),
        ("function:g!:a:b rule:r:b:", "g! topic/a topic/b"),
        ("function:g!:a:b queue:q:b:", "g! topic/a"),
        ("function:w!:x:a rule:r:a:", "topic/a"),
        ("function:timer:a:b", "topic/a topic/b"),
        ("function:timer:a:b sink:s:b:", "timer topic/a topic/b"),
    ] {
        let losses = plan(&format!("function:f:in:a {others}")).unwrap().losses;
        let found = Vec::from_iter(losses.into_iter().map(|loss| loss.cause));
        assert_eq!(found.join(" "), expected, "{others}");
    }
}

#[test]
fn a_replay_that_cannot_be_right_is_refused() {
    for (others, expected) in [
        ("function:g:a:in", "cycle"),
        ("function:g:a:b function:h:b:c,a", "cycle"),
        ("rule:r:a:in", "cycle"),
        (
            "view:v:a:v function:g:v:b function:h:b:c function:i:c:b",
            "cycle",
        ),
        (
            "view:v:a:v queue:q:v:",
            "topic/v must have the rows of its view",
        ),
        ("function:called:?a:", "called looks up rows in topic/a"),
    ] {
        let refusal = plan(&format!("function:f:in:a {others}"))
            .err()
            .unwrap_or_default();
        assert!(refusal.contains(expected), "{others}: {refusal}");
    }
}
