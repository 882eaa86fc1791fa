//! Functions as a kind of objects.

use crate::FunctionSpec;
use millstream_task::DeploymentKind;
use millstream_task::object::{About, Footprint, ObjectKind, Repeats, texts};
use millstream_types::internal_topics::COMPONENTS_TOPIC;
use serde_json::{Value, json};

/// Describes functions.
pub struct FunctionObjects;

impl ObjectKind for FunctionObjects {
    fn about(&self) -> About {
        About {
            is_referenced: true,
            internal_topics: &[COMPONENTS_TOPIC],
            ..About::of_tasks(DeploymentKind::Function, "functions", &[])
        }
    }

    fn footprint(&self, name: &str, spec: &Value) -> Footprint {
        let tables = texts(&spec["tables"]);
        let has_http = !texts(&spec["http"]).is_empty();
        let repeats = match spec["state"].is_null() && tables.is_empty() && !has_http {
            true => Repeats::Pass,
            false => Repeats::Skip,
        };
        let mut footprint = Footprint {
            inputs: [texts(&spec["inputs"]), tables.clone()].concat(),
            by_key: tables,
            repeats: repeats.unless_processed(spec),
            outputs: texts(&spec["outputs"]),
            addresses: Vec::from_iter(has_http.then(|| "/http".to_owned())),
            ..Footprint::named(name)
        };
        let starts = "--from-earliest processes all records again, and --from-latest only new ones; a project has the field `from`";
        footprint.unstated_start = spec["from"].is_null().then_some(starts);
        let flow = &mut footprint.behavior;
        flow.reads_stored = spec["from"] != "latest";
        flow.sends_stored = has_http;
        flow.is_pure = !has_http && spec["state"].is_null();
        if let Some(count @ 2..) = spec["shards"].as_u64().filter(|_| !spec["state"].is_null()) {
            let inputs = texts(&spec["inputs"]).into_iter();
            flow.shards = inputs.map(|input| (input, count as u32)).collect();
        }
        if spec["from"] == "history" {
            flow.history.clone_from(&footprint.inputs);
        }
        if spec["values"] == "decoded" {
            let topics = footprint.inputs.iter().chain(&footprint.outputs);
            flow.copies.extend(
                topics.flat_map(|topic| {
                    ["key", "value"].map(|part| format!("schema/{topic}-{part}"))
                }),
            );
        }
        footprint.add_error_policy(name, spec);
        footprint.add_references(spec, "/settings");
        footprint
    }

    fn schema(&self) -> Option<Value> {
        let mut schema = schemars::schema_for!(FunctionSpec).to_value();
        let properties = schema["properties"].as_object_mut()?;
        properties.remove("component");
        properties.remove("schema_ids");
        schema["properties"]["source"] = json!({"description": "Folder of the function's code, or a .wasm file, relative to the project.", "type": "string"});
        schema["required"] = json!(["source"]);
        Some(schema)
    }
}
