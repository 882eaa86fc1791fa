//! Spec of a function deployment, stored as JSON in the metadata log.

use crate::Error;
use millstream_task::object::RepeatPolicy;
use millstream_task::{Deployment, ErrorPolicy, Guarantee, SHARDS_MAX, StartAt};
use millstream_wasm::{ComponentHash, EngineLimits, Limits};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of input topics, of output topics, and of tables.
const TOPICS_MAX: usize = 64;
/// Maximum duration in a spec: ten years.
const DURATION_MS_MAX: u64 = 3650 * 86_400_000;

/// Initial position of a function in its inputs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Start {
    /// Start of the log.
    #[default]
    Earliest,
    /// End of the log.
    Latest,
    /// Start of the topic's Iceberg table.
    History,
}

impl From<Start> for StartAt {
    fn from(start: Start) -> Self {
        match start {
            Start::Earliest | Start::History => Self::Earliest,
            Start::Latest => Self::Latest,
        }
    }
}

/// Spec of a function deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FunctionSpec {
    /// Hash of the component (SHA-256, hexadecimal), as returned by its upload.
    pub component: String,
    /// Input topics. A function with outputs and without inputs is a polling source. One with
    /// neither runs no task, and only serves SQL, connectors, rules and checks on produce.
    #[serde(default)]
    pub inputs: Vec<String>,
    /// Output topics, which the function addresses by name or index. Missing topics are created.
    #[serde(default)]
    pub outputs: Vec<String>,
    /// Settings for the function's `configure`, a JSON object. Strings may contain
    /// `${env:MILLSTREAM_SECRET_NAME}`.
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
    pub from: Start,
    /// With "process", it also gets the unchanged rows that a snapshot of a captured table repeats.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<RepeatPolicy>,
    /// Processing guarantee for the outputs.
    #[serde(default)]
    pub processing_guarantee: Guarantee,
    /// Interval between commits of outputs and progress, in milliseconds. The default is the node's
    /// `task.commit.interval.ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_interval_ms: Option<u64>,
    /// Number of shards, which divide the input partitions and run on several cores and nodes. The
    /// default is 1. With state, it must divide the partition count of each input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
    /// Resource limits.
    #[serde(default)]
    pub limits: LimitsSpec,
    /// Validate input values against their topic's schema. Invalid values are handled by `on_error`
    /// and never reach the function.
    #[serde(default)]
    pub check_input_schema: bool,
    /// Keyed state and timers. A polling source always has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<StateSpec>,
    /// Topics and materialized views in which the function may look up the latest value of a key.
    #[serde(default)]
    pub tables: Vec<String>,
    /// Look up the newest rows of the tables, instead of those at each record's timestamp.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub current_tables: bool,
    /// Origins to which the function may send HTTP requests, such as `https://api.example.com`.
    #[serde(default)]
    pub http: Vec<String>,
    /// Form in which the function gets and returns values.
    #[serde(default)]
    pub values: Values,
    /// Schemas of the values of output topics, by topic. They need decoded values.
    #[serde(default)]
    pub output_schemas: BTreeMap<String, OutputSchema>,
    /// Give the other outputs the schemas of the inputs, instead of their topic's latest schema.
    #[serde(default)]
    pub same_schema: bool,
    /// Ids of the topics' latest schemas at the deploy, by topic. The node sets them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub schema_ids: BTreeMap<String, i32>,
}

/// Form of the values that a function gets and returns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Values {
    /// The bytes in the topic.
    #[default]
    Raw,
    /// JSON, which the node converts from and to the schemas of the topics.
    Decoded,
}

/// Schema of the values of an output topic, which a deploy registers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OutputSchema {
    /// `AVRO`, `JSON` or `PROTOBUF`.
    pub schema_type: String,
    /// Text of the schema.
    pub schema: String,
}

/// Keyed state of a function: one value, one timer and one expiry for each key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct StateSpec {
    /// Field of the JSON value that is the key, such as `user.id`. The default is the record key.
    pub key_by: Option<String>,
    /// Clock of timers and expiries.
    pub time: Time,
    /// Distance of the watermark from the highest record timestamp, in milliseconds.
    pub watermark_delay_ms: u64,
    /// Time after its last change at which a state expires, in milliseconds, unless the function
    /// sets an expiry.
    pub ttl_ms: Option<u64>,
}

impl Default for StateSpec {
    fn default() -> Self {
        Self {
            key_by: None,
            time: Time::default(),
            watermark_delay_ms: 5_000,
            ttl_ms: None,
        }
    }
}

/// Clock of timers and expiries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Time {
    /// The node's clock.
    #[default]
    WallClock,
    /// The watermark of the record timestamps.
    Event,
}

/// Resource limits of a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsSpec {
    /// Maximum linear memory of one instance in bytes.
    pub memory_bytes: u64,
    /// Maximum CPU time per batch in milliseconds.
    pub cpu_ms: u64,
    /// Maximum number of log bytes per batch.
    pub batch_bytes: u64,
    /// Maximum memory of a shard's state and tables, in bytes. Beyond it they move to disk.
    pub state_bytes: u64,
}

impl Default for LimitsSpec {
    fn default() -> Self {
        Self {
            memory_bytes: 64 << 20,
            cpu_ms: 2_000,
            batch_bytes: 1 << 20,
            state_bytes: 256 << 20,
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

    /// Returns whether timers, and no input topic, drive the function.
    #[must_use]
    pub fn is_source(&self) -> bool {
        self.inputs.is_empty() && !self.outputs.is_empty()
    }

    /// Returns whether the function has keyed state and timers.
    #[must_use]
    pub fn has_state(&self) -> bool {
        self.state.is_some() || self.is_source()
    }

    /// Returns whether the function keeps state or tables in a changelog.
    pub(crate) fn is_stateful(&self) -> bool {
        self.has_state() || !self.tables.is_empty()
    }

    /// Returns the key field and the time of the state, if the function has one.
    pub(crate) fn keying(&self) -> Option<(Option<String>, Time)> {
        let state = self.state.clone().unwrap_or_default();
        self.has_state().then_some((state.key_by, state.time))
    }

    /// Returns whether the function runs by itself, and not only when another feature calls it.
    #[must_use]
    pub fn has_task(&self) -> bool {
        !self.inputs.is_empty() || self.is_source()
    }

    fn check(&self, function: &str, engine: EngineLimits) -> Result<(), Error> {
        let field = |field, found: String, expected: &str| Error::Field {
            function: function.to_owned(),
            field,
            found,
            expected: expected.to_owned(),
        };
        self.hash(function)?;
        for (name, topics) in [
            ("inputs", &self.inputs),
            ("outputs", &self.outputs),
            ("tables", &self.tables),
        ] {
            if topics.len() > TOPICS_MAX {
                return Err(field(
                    name,
                    format!("{} topics", topics.len()),
                    &format!("at most {TOPICS_MAX}"),
                ));
            }
            if let Some(topic) = topics.iter().find(|topic| !is_valid_topic_name(topic)) {
                return Err(field(
                    name,
                    format!("\"{topic}\""),
                    "a topic name: 1 to 249 letters, digits, '.', '_' and '-'",
                ));
            }
            let repeated = (0..topics.len()).find(|at| topics[..*at].contains(&topics[*at]));
            if let Some(at) = repeated.filter(|_| name != "outputs") {
                return Err(field(
                    name,
                    format!("\"{}\" twice", topics[at]),
                    "each topic once",
                ));
            }
        }
        if !self.settings.is_object() {
            return Err(field(
                "settings",
                self.settings.to_string(),
                "a JSON object",
            ));
        }
        self.check_combinations(function)?;
        self.check_topics(function)?;
        self.check_ranges(function, engine)
    }

    fn check_combinations(&self, function: &str) -> Result<(), Error> {
        let state = self.state.clone().unwrap_or_default();
        let is_stateful = self.is_stateful();
        let (field, found, expected) = if is_stateful && !self.has_task() {
            (
                "inputs",
                "empty",
                "an input or output topic, because only a task has state and tables",
            )
        } else if is_stateful && self.processing_guarantee == Guarantee::AtLeastOnce {
            (
                "processing_guarantee",
                "at-least-once",
                "exactly-once, because state and tables are committed in transactions",
            )
        } else if self.shards > Some(1) && self.inputs.is_empty() {
            (
                "shards",
                "more than 1",
                "1, because only a function with inputs can have shards",
            )
        } else if self.is_source() && (state.time == Time::Event || state.key_by.is_some()) {
            (
                "inputs",
                "empty",
                "an input topic, because event time and key_by come from its records",
            )
        } else if state
            .key_by
            .is_some_and(|path| path.split('.').any(str::is_empty))
        {
            (
                "state.key_by",
                "malformed",
                "a field, such as user or user.id",
            )
        } else {
            return Ok(());
        };
        Err(Error::Field {
            function: function.to_owned(),
            field,
            found: found.to_owned(),
            expected: expected.to_owned(),
        })
    }

    fn check_ranges(&self, function: &str, engine: EngineLimits) -> Result<(), Error> {
        let LimitsSpec {
            memory_bytes,
            cpu_ms,
            batch_bytes,
            state_bytes,
        } = self.limits;
        let state = self.state.clone().unwrap_or_default();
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
            (
                "shards",
                u64::from(self.shards.unwrap_or(1)),
                1,
                u64::from(SHARDS_MAX),
            ),
            ("limits.cpu_ms", cpu_ms, 1, 600_000),
            ("limits.batch_bytes", batch_bytes, 1 << 10, 64 << 20),
            ("limits.state_bytes", state_bytes, 1 << 10, 1 << 40),
            (
                "state.ttl_ms",
                state.ttl_ms.unwrap_or(1),
                1,
                DURATION_MS_MAX,
            ),
            (
                "state.watermark_delay_ms",
                state.watermark_delay_ms,
                0,
                DURATION_MS_MAX,
            ),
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
            .find(|(topic, _)| self.inputs.contains(topic) || self.tables.contains(topic))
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
