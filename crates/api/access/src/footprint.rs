//! Derives the rights needed to run or see a deployment from its spec. A spec of an unknown form
//! needs an administrator.

use crate::Right;
use millstream_bus::{Delay, RuleSpec};
use millstream_connect::{ConnectorTypes, Resources};
use millstream_secret as secret;
use millstream_task::{DeploymentKey, DeploymentKind, ErrorPolicy};
use serde::Deserialize;
use serde_json::Value;

/// Resources that a deployment uses.
#[derive(Default)]
pub struct Footprint {
    pub reads: Vec<String>,
    writes: Vec<String>,
    /// Input that is created and deleted with the deployment.
    own_input: Option<String>,
    group: String,
    /// Set if the deployment uses nothing but topics: no files, no network and no secrets of the
    /// node.
    is_contained: bool,
}

impl Footprint {
    pub fn of(key: &DeploymentKey, spec: &Value, connector_types: &ConnectorTypes) -> Self {
        let mut footprint = match key.kind {
            DeploymentKind::Function => Self::of_function(spec),
            DeploymentKind::Stream => Self::of_operator(spec),
            DeploymentKind::Connector => Self::of_connector(spec, connector_types),
            DeploymentKind::Rule => Self::of_rule(spec),
            DeploymentKind::Schedule => Self::of_schedule(spec),
            DeploymentKind::Alert => Self {
                writes: vec![millstream_bus::Buses::topic(millstream_bus::SYSTEM_BUS)],
                ..Self::default()
            },
            DeploymentKind::Delay => Self::of_delay(&key.name, spec),
            DeploymentKind::Lake => Self {
                reads: vec![key.name.clone()],
                ..Self::default()
            },
        };
        footprint.writes.extend(dead_letters(key, spec));
        Self {
            group: key.group(),
            ..footprint
        }
    }

    /// Returns the rights to deploy, change or delete the deployment. They include the right to
    /// create its missing output topics.
    pub fn to_run(&self, exists: impl Fn(&str) -> bool) -> Vec<Right<'_>> {
        let mut rights = Vec::from_iter((!self.is_contained).then_some(Right::Admin));
        rights.extend(self.reads.iter().map(|topic| Right::Read(topic)));
        rights.extend(self.writes.iter().map(|topic| Right::Write(topic)));
        rights.extend(
            self.writes
                .iter()
                .chain(&self.own_input)
                .filter(|topic| !exists(topic))
                .map(|topic| Right::Create(topic)),
        );
        rights.extend(self.own_input.as_deref().map(Right::Delete));
        // Without this, every reader could deploy and delete functions that have no output.
        rights.extend(
            (self.is_contained && self.writes.is_empty())
                .then_some(Right::ChangeGroup(&self.group)),
        );
        rights
    }

    pub fn to_see(&self) -> Vec<Right<'_>> {
        let quoted = if self.reads.is_empty() {
            &self.writes
        } else {
            &self.reads
        };
        if quoted.is_empty() {
            return vec![Right::Admin];
        }
        let described = self.writes.iter().map(|topic| Right::Describe(topic));
        quoted
            .iter()
            .map(|topic| Right::Read(topic))
            .chain(described)
            .collect()
    }

    /// A function without inputs needs an administrator: it is a source, or it gets the records of
    /// other users.
    fn of_function(spec: &Value) -> Self {
        let mut footprint = Self::of_operator(spec);
        footprint.reads.extend(names(spec, &["tables"]));
        footprint.is_contained &= !has_grants(spec);
        footprint
    }

    fn of_operator(spec: &Value) -> Self {
        let reads = names(spec, &["input", "inputs"]);
        let writes = names(spec, &["output", "outputs", "late_topic"]);
        Self {
            is_contained: !reads.is_empty(),
            reads,
            writes,
            ..Self::default()
        }
    }

    fn of_schedule(spec: &Value) -> Self {
        let topic = spec["bus"].as_str().map(millstream_bus::Buses::topic);
        Self {
            is_contained: topic.is_some(),
            writes: Vec::from_iter(topic),
            ..Self::default()
        }
    }

    fn of_delay(target: &str, spec: &Value) -> Self {
        let named = spec["dead_letter_topic"].as_str().map(str::to_owned);
        let dead_letters = named.unwrap_or_else(|| Delay::dead_letter_topic(target));
        Self {
            reads: vec![Delay::topic(target)],
            writes: vec![target.to_owned(), dead_letters],
            own_input: Some(Delay::topic(target)),
            is_contained: true,
            ..Self::default()
        }
    }

    fn of_connector(spec: &Value, types: &ConnectorTypes) -> Self {
        let Resources {
            reads,
            writes,
            needs_admin,
        } = types.resources(spec);
        Self {
            reads,
            writes,
            is_contained: !needs_admin,
            ..Self::default()
        }
    }

    fn of_rule(spec: &Value) -> Self {
        let Ok(rule) = RuleSpec::deserialize(spec) else {
            return Self::default();
        };
        let mut footprint = Self {
            reads: vec![rule.input.topic()],
            is_contained: true,
            ..Self::default()
        };
        for target in rule.all_targets() {
            // A function can have secrets and access to the network.
            footprint.is_contained &= target.function.is_none();
            for receiver in target.receivers() {
                footprint.is_contained &= receiver.topic().is_some();
                footprint.writes.extend(receiver.topic());
            }
            footprint
                .writes
                .push(rule.dead_letter_topic(&target).to_owned());
        }
        footprint
    }
}

/// Returns the names and patterns of the topics that a deployment reads or writes.
#[must_use]
pub fn topics_of_deployment(key: &DeploymentKey, spec: &Value) -> Vec<String> {
    let (reads, writes) = reads_and_writes(key, spec, &ConnectorTypes::default());
    [reads, writes].concat()
}

/// Returns the names and patterns of a deployment's inputs, and those of its outputs.
#[must_use]
pub fn reads_and_writes(
    key: &DeploymentKey,
    spec: &Value,
    connector_types: &ConnectorTypes,
) -> (Vec<String>, Vec<String>) {
    let Footprint {
        reads, mut writes, ..
    } = Footprint::of(key, spec, connector_types);
    // A source without `topics` names them itself.
    if key.kind == DeploymentKind::Connector && names(spec, &["topics"]).is_empty() {
        let prefix = spec["settings"]["prefix"].as_str().unwrap_or(&key.name);
        writes.push(format!("{prefix}.*"));
    }
    (reads, writes)
}

/// Returns whether a function can reach the network or the node's secrets.
fn has_grants(spec: &Value) -> bool {
    !names(spec, &["http"]).is_empty() || secret::has_reference(&spec["settings"].to_string())
}

/// Collects the topic names in `fields`, each of which is a name or a list of names.
fn names(spec: &Value, fields: &[&str]) -> Vec<String> {
    let values = fields.iter().map(|field| &spec[*field]);
    let values = values.flat_map(|value| {
        value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice)
    });
    values
        .filter_map(Value::as_str)
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

fn dead_letters(key: &DeploymentKey, spec: &Value) -> Option<String> {
    let policy = ErrorPolicy::deserialize(&spec["on_error"]);
    let named = spec["dead_letter_topic"].as_str().map(str::to_owned);
    matches!(policy, Ok(ErrorPolicy::DeadLetter))
        .then(|| named.unwrap_or_else(|| format!("{}-dead-letters", key.name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use DeploymentKind::{Connector, Function, Rule, Stream};
    use Right::{Admin, ChangeGroup, Create, Read, Write};
    use millstream_connect::About;
    use millstream_connect::testing::FakeSource;
    use serde_json::json;

    fn source(name: &'static str, needs_admin: bool) -> FakeSource {
        FakeSource(About {
            name,
            version: "",
            summary: "",
            one_topic: true,
            needs_admin,
            secret_fields: &[],
        })
    }

    #[test]
    fn grants_of_a_function_need_rights() {
        let key = DeploymentKey {
            kind: Function,
            name: "x".into(),
        };
        let of = |spec: &Value| Footprint::of(&key, spec, &ConnectorTypes::default());
        for (field, value, right) in [
            ("tables", json!(["t"]), Read("t")),
            ("http", json!(["https://a.example"]), Admin),
            (
                "settings",
                json!({"a": ["${env:MILLSTREAM_SECRET_A}"]}),
                Admin,
            ),
        ] {
            let spec = json!({"inputs": ["a"], "outputs": ["b"], field: value});
            assert!(of(&spec).to_run(|_| true).contains(&right), "{spec}");
            assert_eq!(of(&json!({field: value})).to_see(), [right]);
        }
        assert_eq!(of(&json!({})).to_run(|_| true), [Admin]);
    }

    #[test]
    fn a_delay_needs_the_rights_to_create_and_delete_its_topic() {
        let spec = json!({"dead_letter_topic": "d"});
        let footprint = Footprint::of(&Delay::key("x"), &spec, &ConnectorTypes::default());
        let own = "x.delayed";
        let expected = [
            Read(own),
            Write("x"),
            Write("d"),
            Create(own),
            Right::Delete(own),
        ];
        assert_eq!(footprint.to_run(|topic| topic != own), expected);
    }

    #[test]
    fn every_topic_and_every_way_out_needs_a_right() {
        let types = ConnectorTypes::default()
            .with_source(source("generator", false))
            .with_source(source("file", true));
        let rule = |target| json!({"input": {"bus": "b"}, "pattern": {}, "target": target, "dead_letter_topic": "d"});
        let generator =
            |settings| json!({"type": "generator", "topics": ["b"], "settings": settings});
        let dead_letters = json!({"input": "a", "output": "b", "on_error": {"dead-letter": null}});
        for (kind, spec, expected) in [
            (
                Function,
                json!({"inputs": ["a"], "outputs": ["new"]}),
                vec![Read("a"), Write("new"), Create("new")],
            ),
            (
                Function,
                json!({"inputs": ["a"]}),
                vec![Read("a"), ChangeGroup("millstream-function-x")],
            ),
            // Serde also reads a struct from an array.
            (Function, json!(["hash", ["a"], ["b"]]), vec![Admin]),
            (
                Stream,
                dead_letters,
                vec![Read("a"), Write("b"), Write("x-dead-letters")],
            ),
            (
                Rule,
                rule(json!({"topic": "t"})),
                vec![Read("bus.b"), Write("t"), Write("d")],
            ),
            (
                Rule,
                rule(json!({"http": {"url": "http://a"}})),
                vec![Admin, Read("bus.b"), Write("d")],
            ),
            (
                Rule,
                json!({"input": {"bus": "b"}, "pattern": {}, "dead_letter_topic": "d", "targets": [
                    {"id": "1", "bus": "c", "dead_letter_topic": "e"}, {"id": "2", "topic": "t", "function": "f"}]}),
                vec![
                    Admin,
                    Read("bus.b"),
                    Write("bus.c"),
                    Write("e"),
                    Write("t"),
                    Write("d"),
                ],
            ),
            (Connector, generator(json!({})), vec![Write("b")]),
            (
                Connector,
                generator(json!({"key": "${env:MILLSTREAM_SECRET_A}"})),
                vec![Admin, Write("b")],
            ),
            (
                Connector,
                json!({"type": "file", "topics": ["b"]}),
                vec![Admin, Write("b")],
            ),
        ] {
            let footprint = Footprint::of(
                &DeploymentKey {
                    kind,
                    name: "x".into(),
                },
                &spec,
                &types,
            );
            assert_eq!(footprint.to_run(|topic| topic != "new"), expected, "{spec}");
        }
    }
}
