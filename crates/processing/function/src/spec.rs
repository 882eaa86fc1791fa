//! Spec of a function deployment, stored as JSON in the metadata log.

use crate::Error;
use millstream_task::{Deployment, ErrorPolicy, Guarantee, StartAt, secret};
use millstream_wasm::{ComponentHash, EngineLimits, Limits};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Maximum number of input topics, and of output topics.
const TOPICS_MAX: usize = 64;

/// Spec of a function deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FunctionSpec {
    /// Hash of the component (SHA-256, hexadecimal), as returned by its upload.
    pub component: String,
    /// Input topics. Each partition of each topic gets one task.
    pub inputs: Vec<String>,
    /// Output topics, in the order of the indexes that the function uses. Missing topics are
    /// created.
    #[serde(default)]
    pub outputs: Vec<String>,
    /// Settings for the function's `configure`, a JSON object.
    #[serde(default = "no_settings")]
    pub settings: serde_json::Value,
    /// Handling of records that the function cannot process.
    #[serde(default)]
    pub on_error: ErrorPolicy,
    /// Topic for such records if `on_error` is `dead-letter`.
    #[serde(default)]
    pub dead_letter_topic: Option<String>,
    /// Initial position of a task without a committed offset.
    #[serde(default)]
    pub from: StartAt,
    /// Processing guarantee for the outputs.
    #[serde(default)]
    pub processing_guarantee: Guarantee,
    /// Interval between commits of outputs and progress, in milliseconds. The default is the node's
    /// `task.commit.interval.ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_interval_ms: Option<u64>,
    /// Resource limits of each instance.
    #[serde(default)]
    pub limits: LimitsSpec,
    /// Validate input values against their topic's schema. Invalid values are handled by `on_error`
    /// and never reach the function.
    #[serde(default)]
    pub check_input_schema: bool,
}

/// Resource limits of one instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsSpec {
    /// Maximum linear memory in bytes.
    pub memory_bytes: u64,
    /// Maximum CPU time per batch in milliseconds.
    pub cpu_ms: u64,
    /// Maximum number of log bytes per batch.
    pub batch_bytes: u64,
}

impl Default for LimitsSpec {
    fn default() -> Self {
        Self {
            memory_bytes: 64 << 20,
            cpu_ms: 2_000,
            batch_bytes: 1 << 20,
        }
    }
}

fn no_settings() -> serde_json::Value {
    serde_json::Value::Object(serde_json::Map::new())
}

impl FunctionSpec {
    /// Parses and validates the spec of a deployment, as far as possible without the log and the
    /// component.
    ///
    /// # Errors
    /// `Invalid` with the field, its value and the expected value.
    pub fn of(deployment: &Deployment, engine: EngineLimits) -> Result<Self, Error> {
        let function = &deployment.key.name;
        let spec: Self =
            serde_json::from_value(deployment.spec.clone()).map_err(|error| Error::Spec {
                function: function.clone(),
                reason: error.to_string(),
            })?;
        spec.check(function, engine)?;
        Ok(spec)
    }

    fn check(&self, function: &str, engine: EngineLimits) -> Result<(), Error> {
        let field = |field, found: String, expected: &str| Error::Field {
            function: function.to_owned(),
            field,
            found,
            expected: expected.to_owned(),
        };
        self.hash(function)?;
        for (name, topics, least) in [("inputs", &self.inputs, 1), ("outputs", &self.outputs, 0)] {
            if topics.len() < least || topics.len() > TOPICS_MAX {
                return Err(field(
                    name,
                    format!("{} topics", topics.len()),
                    &format!("{least} to {TOPICS_MAX}"),
                ));
            }
            if let Some(topic) = topics.iter().find(|topic| !is_valid_topic_name(topic)) {
                return Err(field(
                    name,
                    format!("\"{topic}\""),
                    "a topic name: 1 to 249 letters, digits, '.', '_' and '-'",
                ));
            }
        }
        if let Some(topic) = self
            .inputs
            .iter()
            .enumerate()
            .find_map(|(at, topic)| self.inputs[..at].contains(topic).then_some(topic))
        {
            return Err(field(
                "inputs",
                format!("\"{topic}\" twice"),
                "each topic once",
            ));
        }
        if !self.settings.is_object() {
            return Err(field(
                "settings",
                self.settings.to_string(),
                "a JSON object",
            ));
        }
        if secret::has_reference(&self.settings.to_string()) {
            let expected = "the value itself: a function cannot read the node's environment, and would get this text";
            return Err(field(
                "settings",
                "a reference to a variable (${env:...})".into(),
                expected,
            ));
        }
        self.check_topics(function)?;
        self.check_ranges(function, engine)
    }

    fn check_ranges(&self, function: &str, engine: EngineLimits) -> Result<(), Error> {
        let LimitsSpec {
            memory_bytes,
            cpu_ms,
            batch_bytes,
        } = self.limits;
        let ranges = [
            (
                "commit_interval_ms",
                self.commit_interval_ms.unwrap_or(1),
                1,
                60_000,
            ),
            (
                "limits.memory_bytes",
                memory_bytes,
                1 << 20,
                engine.memory_bytes_max as u64,
            ),
            ("limits.cpu_ms", cpu_ms, 1, 600_000),
            ("limits.batch_bytes", batch_bytes, 1 << 10, 64 << 20),
        ];
        match ranges
            .into_iter()
            .find(|(_, found, least, most)| !(least..=most).contains(&found))
        {
            Some((name, found, least, most)) => Err(Error::Field {
                function: function.to_owned(),
                field: name,
                found: found.to_string(),
                expected: format!("{least} to {most}"),
            }),
            None => Ok(()),
        }
    }

    fn check_topics(&self, function: &str) -> Result<(), Error> {
        let field = |found: String, expected: &str| Error::Field {
            function: function.to_owned(),
            field: "dead_letter_topic",
            found,
            expected: expected.to_owned(),
        };
        match (&self.dead_letter_topic, self.on_error) {
            (None, ErrorPolicy::DeadLetter) => {
                return Err(field(
                    "missing".into(),
                    "a topic, because on_error is dead-letter",
                ));
            }
            (Some(topic), ErrorPolicy::DeadLetter) if !is_valid_topic_name(topic) => {
                return Err(field(format!("\"{topic}\""), "a topic's name"));
            }
            (Some(topic), ErrorPolicy::Fail | ErrorPolicy::Skip) => {
                return Err(field(
                    format!("\"{topic}\""),
                    "nothing, unless on_error is dead-letter",
                ));
            }
            _ => {}
        }
        let written = self.outputs.iter().map(|topic| (topic, "output")).chain(
            self.dead_letter_topic
                .iter()
                .map(|topic| (topic, "dead-letter topic")),
        );
        match written
            .into_iter()
            .find(|(topic, _)| self.inputs.contains(topic))
        {
            Some((topic, role)) => Err(Error::Loop {
                function: function.to_owned(),
                topic: topic.clone(),
                role,
            }),
            None => Ok(()),
        }
    }

    /// Parses the component's hash.
    ///
    /// # Errors
    /// `Invalid` if it is malformed.
    pub fn hash(&self, function: &str) -> Result<ComponentHash, Error> {
        self.component.parse().map_err(|_| Error::Field {
            function: function.to_owned(),
            field: "component",
            found: format!("\"{}\"", self.component),
            expected: "a component's hash: the 64 hexadecimal digits that its upload returns"
                .into(),
        })
    }

    /// Returns the resource limits of one instance.
    #[must_use]
    pub fn limits(&self) -> Limits {
        Limits {
            memory_bytes: usize::try_from(self.limits.memory_bytes).unwrap_or(usize::MAX),
            cpu: Duration::from_millis(self.limits.cpu_ms),
            ..Limits::default()
        }
    }
}

/// Returns whether Kafka accepts this topic name.
fn is_valid_topic_name(topic: &str) -> bool {
    let characters = topic
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    characters && (1..=249).contains(&topic.len()) && topic != "." && topic != ".."
}
