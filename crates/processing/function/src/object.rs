//! Functions as a kind of objects.

use crate::{FunctionSpec, Start, Time, Values};
use millstream_task::object::{About, Footprint, ObjectKind, Repeats};
use millstream_task::{DeploymentSpec, is_pattern};
use millstream_types::internal_topics::COMPONENTS_TOPIC;
use serde_json::{Value, json};

/// Describes functions.
pub struct FunctionObjects;

impl ObjectKind for FunctionObjects {
    type Spec = FunctionSpec;

    fn about(&self) -> About {
        About {
            is_referenced: true,
            internal_topics: &[COMPONENTS_TOPIC],
            ..About::of_tasks(FunctionSpec::KIND, "functions", &[])
        }
    }

    fn footprint(&self, name: &str, spec: &FunctionSpec) -> Footprint {
        let has_http = !spec.http.is_empty();
        // The readers that need repeats are known only for the names of topics.
        let has_prefix = spec.outputs.iter().any(|output| is_pattern(output));
        let repeats = if spec.state.is_none() && spec.tables.is_empty() && !has_http && !has_prefix
        {
            Repeats::Pass
        } else {
            Repeats::Skip
        };
        let mut footprint = Footprint {
            inputs: [spec.inputs.as_slice(), &spec.tables].concat(),
            by_key: spec.tables.clone(),
            origin_inputs: spec.inputs.clone(),
            sets_timestamps: true,
            keys: spec.keys(),
            repeats: repeats.unless_processed(spec.repeats),
            outputs: spec.outputs.clone(),
            addresses: Vec::from_iter(has_http.then(|| "/http".to_owned())),
            ..Footprint::named(name)
        };
        if spec.state.is_some() {
            footprint.state_inputs.clone_from(&spec.inputs);
        }
        if let Some((_, Time::Event)) = spec.keying() {
            footprint.timed_inputs.clone_from(&spec.inputs);
        }
        let starts = "--from-earliest processes all records again, and --from-latest only new ones; a project has the field `from`";
        footprint.unstated_start = spec.from.is_none().then_some(starts);
        let flow = &mut footprint.behavior;
        flow.reads_stored = spec.from != Some(Start::Latest);
        flow.sends_stored = has_http;
        flow.is_pure = !has_http && spec.state.is_none();
        if let Some(count @ 2..) = spec.shards.filter(|_| spec.state.is_some()) {
            let inputs = spec.inputs.iter();
            flow.shards = inputs.map(|input| (input.clone(), count)).collect();
        }
        if spec.from == Some(Start::History) {
            flow.history.clone_from(&footprint.inputs);
        }
        if spec.values == Values::Decoded {
            let topics = footprint.inputs.iter().chain(&footprint.outputs);
            flow.copies.extend(
                topics.flat_map(|topic| {
                    ["key", "value"].map(|part| format!("schema/{topic}-{part}"))
                }),
            );
        }
        footprint.add_error_policy(name, spec.on_error, spec.dead_letter_topic.as_deref());
        footprint.add_references(&spec.settings, "/settings");
        footprint
    }

    fn schema(&self) -> Option<Value> {
        let mut schema = schemars::schema_for!(FunctionSpec).to_value();
        let properties = schema["properties"].as_object_mut()?;
        properties.remove("component");
        properties.remove("schema_ids");
        schema["properties"]["source"] = json!({"description": "A .js, .ts or .wasm file, or a folder to build, relative to the project.", "type": "string"});
        schema["required"] = json!(["source"]);
        Some(schema)
    }
}
