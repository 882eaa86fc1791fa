//! Settings of the generator.

use millstream_connect::{Error, Problem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// Maximum number of letters in all text fields of an event.
const LETTERS_MAX: usize = 4_000_000;

/// Settings of the generator.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Fields of each event, by name.
    #[schemars(length(min = 1))]
    pub fields: BTreeMap<String, Field>,
    /// Events per second. Without a rate, events are produced as fast as the log accepts them.
    #[serde(default)]
    #[schemars(range(min = 0.001, max = 10_000_000.0))]
    pub rate: Option<f64>,
    /// Total number of events. Without a count, the generator never finishes.
    #[serde(default)]
    pub count: Option<u64>,
    /// Seed for all random values. The same seed produces the same events.
    #[serde(default)]
    pub seed: u64,
    /// Field whose value is the record key.
    #[serde(default)]
    pub key: Option<String>,
    /// Timestamp of the first event, in milliseconds since the Unix epoch. Without it, each event
    /// has the time of its creation.
    #[serde(default)]
    #[schemars(range(min = 0))]
    pub start_ms: Option<i64>,
    /// Milliseconds between the timestamps of two events if `start_ms` is set.
    #[serde(default = "one_second")]
    #[schemars(range(min = 0))]
    pub interval_ms: i64,
    /// Maximum number of events per write.
    #[serde(default = "one_thousand")]
    #[schemars(range(min = 1, max = 100_000))]
    pub batch_max: u64,
}

/// Content of a field.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Field {
    /// A number that increases with each event.
    Sequence {
        /// Value in the first event.
        #[serde(default)]
        start: i64,
        /// Increment per event.
        #[serde(default = "one")]
        step: i64,
    },
    /// A random integer with uniform distribution.
    Integer {
        /// Minimum value, inclusive.
        min: i64,
        /// Maximum value, inclusive.
        max: i64,
    },
    /// A random decimal number with uniform distribution.
    Number {
        /// Minimum value.
        min: f64,
        /// Maximum value.
        max: f64,
        /// Number of decimal places.
        #[serde(default = "two")]
        #[schemars(range(max = 15))]
        decimals: usize,
    },
    /// A random value from a list.
    Choice {
        /// Possible values.
        #[schemars(length(min = 1))]
        values: Vec<Value>,
        /// Relative frequency of each value. Without weights, all values are equally frequent.
        #[serde(default)]
        weights: Vec<u32>,
    },
    /// A random boolean.
    Boolean {
        /// Probability of `true`.
        #[serde(default = "half")]
        #[schemars(range(min = 0.0, max = 1.0))]
        probability: f64,
    },
    /// A UUID of version 4, determined by the seed.
    Uuid {},
    /// Timestamp of the event.
    Timestamp {
        /// Format of the timestamp.
        #[serde(default)]
        format: TimeFormat,
    },
    /// Random lower-case letters.
    Text {
        /// Number of letters.
        #[schemars(range(max = 1_000_000))]
        length: usize,
    },
    /// The same value in every event.
    Constant {
        /// The value.
        value: Value,
    },
}

/// Format of a timestamp.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum TimeFormat {
    /// RFC 3339 text: "2013-01-01T10:00:00.000Z".
    #[default]
    Rfc3339,
    /// Milliseconds since the Unix epoch.
    Milliseconds,
}

const fn one() -> i64 {
    1
}

const fn two() -> usize {
    2
}

const fn half() -> f64 {
    0.5
}

const fn one_second() -> i64 {
    1000
}

const fn one_thousand() -> u64 {
    1000
}

impl Settings {
    /// Checks rules that the JSON schema cannot express.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let mut problems: Vec<Problem> = self
            .fields
            .iter()
            .filter_map(|(name, field)| field.problem(name))
            .collect();
        if let Some(key) = self
            .key
            .as_ref()
            .filter(|key| !self.fields.contains_key(*key))
        {
            let names: Vec<&str> = self.fields.keys().map(String::as_str).collect();
            problems.push(Problem {
                field: "settings.key".to_owned(),
                value: Some(format!("{key:?}")),
                expected: format!("one of the fields: {}", names.join(", ")),
            });
        }
        let length = |field: &Field| {
            if let Field::Text { length } = field {
                *length
            } else {
                0
            }
        };
        let letters = self
            .fields
            .values()
            .map(length)
            .fold(0, usize::saturating_add);
        if letters > LETTERS_MAX {
            problems.push(Problem {
                field: "settings.fields".to_owned(),
                value: Some(format!("{letters} letters")),
                expected: format!("at most {LETTERS_MAX} letters in all text fields together"),
            });
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(Error::Spec(problems))
        }
    }
}

impl Field {
    fn problem(&self, name: &str) -> Option<Problem> {
        let wrong = |part: &str, value: String, expected: &str| {
            Some(Problem {
                field: format!("settings.fields.{name}.{part}"),
                value: Some(value),
                expected: expected.to_owned(),
            })
        };
        match self {
            Self::Integer { min, max } if min > max => {
                wrong("min", min.to_string(), "no more than max")
            }
            Self::Number { min, max, .. } if !(min <= max && (max - min).is_finite()) => {
                wrong("min", min.to_string(), "no more than max")
            }
            Self::Choice { values, weights }
                if !weights.is_empty() && weights.len() != values.len() =>
            {
                wrong(
                    "weights",
                    format!("{} weights", weights.len()),
                    "one weight for each value",
                )
            }
            Self::Choice { weights, .. }
                if !weights.is_empty() && weights.iter().all(|weight| *weight == 0) =>
            {
                wrong("weights", "all 0".to_owned(), "at least one weight above 0")
            }
            _ => None,
        }
    }
}
