//! Settings of the object-store sink.

use crate::bucket::Address;
use crate::template::Template;
use millstream_connect::{Error, Problem};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Settings of the object-store sink.
// Serde cannot refuse unknown fields beside a nested `flatten`.
#[derive(Clone, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct Settings {
    /// Place of the objects.
    #[serde(flatten)]
    pub address: Address,
    /// Format of the objects.
    #[serde(default)]
    pub format: Format,
    /// Folder of each object. Placeholders are `{topic}`, `{partition}` and, from the record's
    /// timestamp in UTC, `{date}`, `{year}`, `{month}`, `{day}` and `{hour}`. An object ends when
    /// the path changes, so avoid paths that alternate between records.
    #[serde(default = "by_day")]
    pub path: String,
    /// Size of keys and values in bytes at which an object is complete. A higher value creates
    /// fewer, larger objects and uses more memory.
    #[serde(default = "sixteen_mebibytes")]
    #[schemars(range(min = 1, max = 1_073_741_824))]
    pub roll_bytes: usize,
    /// Number of records at which an object is complete.
    #[serde(default = "one_million")]
    #[schemars(range(min = 1, max = 100_000_000))]
    pub roll_records: usize,
    /// Milliseconds after its first record at which an object is complete.
    #[serde(default = "one_minute")]
    #[schemars(range(min = 100, max = 86_400_000))]
    pub roll_ms: u64,
    /// Store keys, and values without a schema, as text in Parquet instead of bytes. A record that
    /// is not UTF-8 is then an error.
    #[serde(default = "yes")]
    pub text: bool,
}

/// Format of objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Format {
    /// Parquet with the columns `_partition`, `_offset`, `_timestamp`, `_key`, and those of the
    /// topic's registered schema, or `_value` without one. Headers are not stored, and a field that
    /// the schema lacks fails its record.
    #[default]
    Parquet,
    /// One value per line. Values must be JSON, or Avro or Protobuf with a registered schema.
    JsonLines,
}

impl Format {
    pub(crate) const fn suffix(self) -> &'static str {
        match self {
            Self::Parquet => "parquet",
            Self::JsonLines => "jsonl",
        }
    }
}

fn by_day() -> String {
    "{topic}/dt={date}".to_owned()
}

const fn sixteen_mebibytes() -> usize {
    16 << 20
}

const fn one_million() -> usize {
    1_000_000
}

const fn one_minute() -> u64 {
    60_000
}

const fn yes() -> bool {
    true
}

impl Settings {
    /// Checks rules that the JSON schema cannot express.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let mut problems = self.address.problems();
        if let Err(expected) = Template::parse(&self.path) {
            problems.push(Problem {
                field: "settings.path".to_owned(),
                value: Some(format!("{:?}", self.path)),
                expected,
            });
        }
        if problems.is_empty() {
            Ok(())
        } else {
            Err(Error::Spec(problems))
        }
    }
}
