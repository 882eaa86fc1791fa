//! Options in `WITH (...)` of views, and of streams with a join.

use crate::Error;
use millstream_dataflow::{ColumnTimes, Emit, Options};
use millstream_task::duration_ms;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Names of the options of a view.
pub(crate) const VIEW_OPTIONS: [&str; 16] = [
    "key",
    "lateness",
    "emit",
    "retention",
    "idle_timeout",
    "follow_clock",
    "state_bytes",
    "format",
    "partitions",
    "on_error",
    "commit_interval_ms",
    "allow_history_loss",
    "inline",
    "repeats",
    "verify_every",
    "live",
];

/// Format of the keys and values of a view's topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum RecordFormat {
    #[default]
    Json,
    Avro,
}

/// Stored with the deployment: fields are only ever added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StateOptions {
    pub(crate) lateness_ms: Option<i64>,
    pub(crate) emits_final: bool,
    pub(crate) retention_ms: Option<i64>,
    pub(crate) idle_timeout_ms: i64,
    pub(crate) follows_clock: bool,
    pub(crate) state_bytes: usize,
    /// Columns of the declared key of a view.
    pub(crate) key: Vec<String>,
    /// Set if a view may be computed again from inputs that have lost records, or a stream may
    /// lose the versions of its ASOF JOIN.
    pub(crate) allows_history_loss: bool,
    /// Set if a view may copy the queries of its input views to stay consistent.
    pub(crate) inlines: bool,
}

impl Default for StateOptions {
    fn default() -> Self {
        Self {
            lateness_ms: None,
            emits_final: false,
            retention_ms: None,
            idle_timeout_ms: 5000,
            follows_clock: false,
            key: Vec::new(),
            allows_history_loss: false,
            inlines: true,
            state_bytes: Options::default().state_bytes_max,
        }
    }
}

impl StateOptions {
    /// Sets an option. Returns false if it is not one of these.
    pub(crate) fn set(&mut self, option: &str, value: &str) -> Result<bool, Error> {
        let invalid = |expected: &str| Error::Invalid {
            reason: format!("the option {option} = {value:?} is not {expected}"),
        };
        let duration = || {
            duration_ms(value)
                .ok_or_else(|| invalid("a duration such as '500 ms', '10 seconds' or '1 day'"))
        };
        match option {
            "lateness" => self.lateness_ms = Some(duration()?),
            "retention" => self.retention_ms = Some(duration()?),
            "idle_timeout" => self.idle_timeout_ms = duration()?,
            "emit" if matches!(value, "changes" | "final") => self.emits_final = value == "final",
            "emit" => return Err(invalid("'changes' or 'final'")),
            "follow_clock" => {
                self.follows_clock = value.parse().map_err(|_| invalid("true or false"))?
            }
            "state_bytes" => {
                self.state_bytes = value.parse().map_err(|_| invalid("a number of bytes"))?
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub(crate) fn dataflow_options(
        &self,
        name: &str,
        input_times: &BTreeMap<String, ColumnTimes>,
    ) -> Options {
        Options {
            name: name.to_owned(),
            emit: if self.emits_final {
                Emit::Final
            } else {
                Emit::Changes
            },
            lateness_ms: self.lateness_ms,
            retention_ms: self.retention_ms,
            state_bytes_max: self.state_bytes,
            key: self.key.clone(),
            input_times: input_times.clone(),
            ..Options::default()
        }
    }
}
