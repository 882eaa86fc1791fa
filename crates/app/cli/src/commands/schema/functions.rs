//! Schemas in the commands for functions.

use clap::Args;
use millstream_command::Error;
use millstream_command::http::{Client, segment};
use millstream_schema::{Registered, Schema, SchemaLookup, value_subject};
use millstream_task::function_spec::{FunctionSpec, Values};
use serde_json::json;
use std::path::Path;

/// Options of `function deploy` for decoded values.
#[derive(Args)]
pub struct ValueArgs {
    /// Pass Avro, Protobuf and JSON Schema values to the function as JSON. Outputs are encoded with
    /// the latest schema of their topic, if it has one.
    #[arg(long)]
    decode: bool,
    /// Register this schema (.avsc, .proto or .json) for one output or for all, and encode with it.
    /// Implies --decode. Can be repeated.
    #[arg(long, value_name = "[TOPIC=]FILE")]
    pub output_schema: Vec<String>,
    /// Give outputs without --output-schema the schemas of the input. Implies --decode.
    #[arg(long)]
    same_schema: bool,
}

impl ValueArgs {
    /// Adds the options to a spec that has its outputs, or keeps the outputs `kept`.
    pub fn add_to(&self, spec: &mut FunctionSpec, kept: &[String]) -> Result<(), Error> {
        if self.decode || self.same_schema || !self.output_schema.is_empty() {
            spec.values = Values::Decoded;
            spec.same_schema = self.same_schema;
        }
        for option in &self.output_schema {
            let (topics, file) = match option.split_once('=') {
                Some((topic, file)) => (vec![topic.to_owned()], file),
                None if spec.outputs.is_empty() => (kept.to_vec(), option.as_str()),
                None => (spec.outputs.clone(), option.as_str()),
            };
            if topics.is_empty() {
                return Err(Error::Usage(
                    "--output-schema needs an output: add --to TOPIC".to_owned(),
                ));
            }
            let schema = super::read_schema(Path::new(file), None)?;
            for topic in topics {
                spec.output_schemas.insert(topic, schema.clone());
            }
        }
        Ok(())
    }
}

/// Reads the latest schema of a topic's values with all that it references.
#[cfg_attr(
    not(feature = "functions"),
    allow(dead_code, reason = "only `function new` reads it")
)]
pub async fn latest_of_topic(client: &Client, topic: &str) -> Result<Schema, Error> {
    let unusable = |reason: &dyn std::fmt::Display| {
        Error::Node(format!("topic {topic:?} has no usable schema: {reason}"))
    };
    let mut fetched = Fetched(Vec::new());
    let mut waiting = vec![(value_subject(topic), -1)];
    while let Some((subject, version)) = waiting.pop() {
        if fetched.by_version(&subject, version).is_some() {
            continue;
        }
        let path = format!(
            "/subjects/{}/versions/{version}?deleted=true",
            segment(&subject)
        );
        let mut found = client.get(&path).await?;
        found["text"] = found["schema"].take();
        found["schema_type"] = json!(found["schemaType"].as_str().unwrap_or("AVRO"));
        found["references"] = json!(millstream_command::http::rows(found["references"].take()));
        let registered: Registered =
            serde_json::from_value(found).map_err(|error| unusable(&error))?;
        waiting.extend(
            registered
                .references
                .iter()
                .map(|one| (one.subject.clone(), one.version)),
        );
        fetched.0.push(registered);
    }
    Schema::of(&fetched.0[0], &fetched).map_err(|error| unusable(&error))
}

/// Versions that were read from a node, for resolving references.
struct Fetched(Vec<Registered>);

impl SchemaLookup for Fetched {
    fn latest(&self, _: &str) -> Option<Registered> {
        None
    }

    fn by_id(&self, _: i32) -> Option<Registered> {
        None
    }

    fn by_version(&self, subject: &str, version: i32) -> Option<Registered> {
        let mut all = self.0.iter();
        all.find(|one| one.subject == subject && one.version == version)
            .cloned()
    }

    fn version_ids(&self, _: &str) -> Vec<(i32, i32)> {
        Vec::new()
    }
}
