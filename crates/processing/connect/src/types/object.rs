//! Connectors as a kind of objects.

use crate::{ConnectorTypes, Direction, Spec};
use millstream_task::object::{About, Finding, FindingKind, Footprint, ObjectKind, Repeats};
use millstream_task::{DeploymentSpec, DeploymentStatus, StartAt, State};
use millstream_types::internal_topics::SOURCE_POSITIONS_TOPIC;
use serde_json::{Value, json};

impl ObjectKind for ConnectorTypes {
    type Spec = Spec;

    fn about(&self) -> About {
        let verbs = ["snapshot", "accept"];
        About {
            internal_topics: &[SOURCE_POSITIONS_TOPIC],
            ..About::of_tasks(Spec::KIND, "connectors", &verbs)
        }
    }

    /// A spec of an unknown type cannot run, and counts as a source.
    fn footprint(&self, name: &str, spec: &Spec) -> Footprint {
        let known = self.get(&spec.kind).ok();
        let settings = &Value::Object(spec.settings.clone());
        let topics = spec.topics.clone();
        let mut footprint = Footprint::named(name);
        footprint.is_unknown = known.is_none();
        if known.is_some_and(|known| known.direction() == Direction::Sink) {
            let target = known.and_then(|known| known.target(settings, ""));
            // Only its records and its table tell whether such a sink upserts another topic too.
            footprint.by_key_if_compacted = target.as_ref().is_some_and(|it| !it.appends);
            footprint.repeats = if footprint.by_key_if_compacted {
                Repeats::Apply
            } else {
                Repeats::Skip.unless_processed(spec.repeats)
            };
            if target.is_some_and(|it| it.upserts) {
                footprint.by_key.clone_from(&topics);
            }
            footprint.inputs = topics;
        } else if topics.is_empty() {
            let prefix = spec.prefix(name);
            footprint.chosen.push(format!("{prefix}.*"));
        } else {
            footprint.outputs = topics;
        }
        let flow = &mut footprint.behavior;
        flow.reads_stored = spec.from != StartAt::Latest;
        flow.sends_stored = !footprint.inputs.is_empty();
        flow.keeps_rows = known.is_some_and(|known| known.keeps_rows(settings));
        flow.options = known
            .map(|known| known.topic_options(settings))
            .unwrap_or_default();
        for input in &footprint.inputs {
            if let Some(target) = known.and_then(|known| known.target(settings, input)) {
                flow.appends = target.appends;
                flow.targets.insert(input.clone(), target.full_name());
            }
        }
        if known.is_some_and(|known| known.about().needs_admin) {
            footprint.addresses.push("/settings".to_owned());
        }
        if let Some(function) = &spec.transform {
            footprint.add_function(function, None);
        }
        footprint.add_error_policy(name, spec.on_error, spec.dead_letter_topic.as_deref());
        footprint.add_references(settings, "/settings");
        footprint.add_connection(settings["connection"].as_str(), "/settings/connection");
        footprint
    }

    fn schema(&self) -> Option<Value> {
        let types = self.list();
        let mut schema = Spec::schema().clone();
        let names = types.iter().map(|kind| kind.name.as_str());
        schema["properties"]["type"]["enum"] = names.collect();
        schema["allOf"] = Value::from_iter(types.iter().map(|kind| {
            json!({
                "if": {"properties": {"type": {"const": kind.name}}, "required": ["type"]},
                "then": {"properties": {"settings": kind.settings}},
            })
        }));
        Some(schema)
    }

    fn findings(&self, status: &DeploymentStatus) -> Vec<Finding> {
        let of_tasks = Finding::blocked(status).or_else(|| difference(status));
        of_tasks.into_iter().chain(retained_log(status)).collect()
    }
}

/// A source that holds a table back or has missed a change still runs, and so does a sink whose
/// table lacks rows.
fn difference(status: &DeploymentStatus) -> Option<Finding> {
    let source = status.progress.as_ref();
    let warning = match source.filter(|progress| progress.differences > 0) {
        Some(progress) => progress.warnings.first()?.as_str(),
        None => status.task_warnings().pop_first()?,
    };
    (status.state == State::Running).then(|| FindingKind::CopyDiffers.with(format!(": {warning}")))
}

/// A paused source counts too, because the disk of its database fills up.
fn retained_log(status: &DeploymentStatus) -> Option<Finding> {
    let progress = status.progress.as_ref()?;
    let size = progress.retained_bytes? >> 20;
    let text =
        format!(": the database keeps {size} MiB of its log for it, which exceeds its limit");
    (progress.retains_too_much).then(|| FindingKind::LogRetained.with(text))
}
