//! Spec of a connector deployment: type, topics, error policy, and settings of the type.

use millstream_task::object::RepeatPolicy;
use millstream_task::{DeploymentKind, DeploymentSpec, ErrorPolicy, StartAt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::sync::LazyLock;

/// Spec of a connector deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Spec {
    /// Connector type, such as "file".
    #[serde(rename = "type")]
    pub kind: String,
    /// Output topics of a source, or input topics of a sink. For a sink, "*" in a name stands for
    /// any text, and topics that match later are read too. A source that reads a database names its
    /// topics itself.
    #[serde(default)]
    pub topics: Vec<String>,
    /// Partition count of a source's output topics that must be created.
    #[serde(default = "one")]
    #[schemars(range(min = 1, max = 10_000))]
    pub partitions: i32,
    /// Handling of records that cannot be processed: "fail" stops the connector, "skip" counts and
    /// skips the record, "dead-letter" writes it to the dead-letter topic with its cause.
    #[serde(default)]
    pub on_error: ErrorPolicy,
    /// Topic for dead letters. The default is the connector's name followed by "-dead-letters".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_letter_topic: Option<String>,
    /// Deployed function that changes, drops or splits each record between the connector and its
    /// topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transform: Option<String>,
    /// Initial position of a sink.
    #[serde(default)]
    pub from: StartAt,
    /// With "process", a sink also gets the unchanged rows that a snapshot of a captured table repeats.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats: Option<RepeatPolicy>,
    /// Time between two runs of `millstream verify`, such as "6h", or "off". The default is a day for
    /// sinks that keep rows by key in PostgreSQL or MySQL, and "off" for the others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_every: Option<String>,
    /// Settings of the connector type.
    #[serde(default)]
    pub settings: Map<String, Value>,
}

const fn one() -> i32 {
    1
}

impl DeploymentSpec for Spec {
    const KIND: DeploymentKind = DeploymentKind::Connector;
}

impl Spec {
    /// Creates the spec of a connector of the type `kind`, with the defaults of all other fields.
    #[must_use]
    pub fn new(kind: &str) -> Self {
        Self {
            kind: kind.to_owned(),
            topics: Vec::new(),
            partitions: one(),
            on_error: ErrorPolicy::default(),
            dead_letter_topic: None,
            transform: None,
            from: StartAt::default(),
            repeats: None,
            verify_every: None,
            settings: Map::new(),
        }
    }

    /// Returns a setting of the type, or null if it is not set.
    #[must_use]
    pub fn setting(&self, name: &str) -> &Value {
        self.settings.get(name).unwrap_or(&Value::Null)
    }

    /// Returns the start of the topic names of a source that names its topics itself.
    pub(crate) fn prefix<'a>(&'a self, connector: &'a str) -> &'a str {
        self.setting("prefix").as_str().unwrap_or(connector)
    }

    /// Returns the JSON Schema of a spec, without the settings of its type.
    #[must_use]
    pub fn schema() -> &'static Value {
        static SCHEMA: LazyLock<Value> = LazyLock::new(|| schemars::schema_for!(Spec).to_value());
        &SCHEMA
    }

    /// Returns the dead-letter topic if the error policy needs one.
    #[must_use]
    pub fn dead_letters(&self, connector: &str) -> Option<String> {
        (self.on_error == ErrorPolicy::DeadLetter).then(|| {
            self.dead_letter_topic
                .clone()
                .unwrap_or_else(|| format!("{connector}-dead-letters"))
        })
    }
}
