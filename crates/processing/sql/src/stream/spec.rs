//! Spec of a deployed continuous query.

use crate::{Error, SqlFunction, StateSpec, ViewSpec};
use millstream_schema::Forms;
use millstream_sql_dialect::Semantics;
use millstream_task::{ErrorPolicy, Guarantee, StartAt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Content of a `CREATE STREAM` or `CREATE MATERIALIZED VIEW` statement. Stored as the spec of its
/// deployment: fields are only ever added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamSpec {
    /// Name of the stream.
    pub name: String,
    /// Whole statement, for display.
    pub sql: String,
    /// Query after `AS`.
    pub query: String,
    /// Topic to read.
    pub input: String,
    /// Topic to write to. It has the name of the stream unless the option `topic` is set.
    pub output: String,
    /// JSON Schema of the output, to register under `<output>-value` before the deployment.
    pub schema: String,
    /// Number of partitions for a new output topic, by default that of the input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<i32>,
    /// Handling of records that do not match the input's schema or on which an expression fails.
    #[serde(default)]
    pub on_error: ErrorPolicy,
    /// Initial position in the input.
    #[serde(default)]
    pub start_at: StartAt,
    /// Delivery guarantee.
    #[serde(default)]
    pub guarantee: Guarantee,
    /// True if the topic existed before and others may write to it too. The stream then does not
    /// register a schema.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shares_topic: bool,
    /// Commit interval in milliseconds, by default the node's `task.commit.interval.ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit_interval_ms: Option<u64>,
    /// Number of shards, which divide the input partitions and run on several nodes. The default is
    /// 1, and more are only possible without state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
    /// All topics that a query with state reads, including `input`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<String>,
    /// Columns of the new record key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partition_by: Vec<String>,
    /// Topic for rows that arrive after the allowed lateness.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_topic: Option<String>,
    /// Set for views, and for streams with a join.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<StateSpec>,
    /// Set for materialized views.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub view: Option<ViewSpec>,
    /// Functions of `CREATE FUNCTION` that the query calls, as they were when the statement ran.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub functions: Vec<SqlFunction>,
    /// Columns of a database source's table that a stream without state reads, with the kinds of
    /// their types when the statement ran.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub source_columns: BTreeMap<String, String>,
    /// Time zone when the statement ran.
    #[serde(default)]
    pub semantics: Semantics,
    /// Spelling of the values in the output topic, which a replacement keeps.
    #[serde(default)]
    pub forms: Forms,
}

impl StreamSpec {
    /// Returns the subject of the output schema.
    #[must_use]
    pub fn subject(&self) -> String {
        millstream_schema::value_subject(&self.output)
    }

    /// Returns the dead-letter topic, if the error policy uses one.
    #[must_use]
    pub fn dead_letter_topic(&self) -> Option<String> {
        (self.on_error == ErrorPolicy::DeadLetter).then(|| format!("{}-dead-letters", self.name))
    }

    /// Refuses shards for a query with state.
    pub(crate) fn check_shards(&self) -> Result<(), Error> {
        let Some(shards) = self
            .shards
            .filter(|count| *count > 1 && self.state.is_some())
        else {
            return Ok(());
        };
        let reason = format!(
            "{:?} has state, so it can't run as {shards} shards: remove the option shards",
            self.name
        );
        Err(Error::Invalid { reason })
    }

    /// Parses the spec of a deployment.
    ///
    /// # Errors
    /// The value is not a valid spec.
    pub fn from_value(value: &serde_json::Value) -> Result<Self, Error> {
        serde_json::from_value(value.clone()).map_err(|error| Error::Invalid {
            reason: format!("invalid stream spec: {error}"),
        })
    }
}
