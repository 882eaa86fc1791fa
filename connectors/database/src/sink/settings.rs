//! Settings of the database sinks, and the names of their tables.

use super::TableName;
use millstream_connect::changes::MetadataColumn;
use millstream_connect::{Error, Problem, Tls, target_name};
use millstream_secret::has_reference;
use schemars::JsonSchema;
use serde::Deserialize;

/// Table in which the sinks store their offsets.
const OFFSETS_TABLE: &str = "millstream_offsets";

/// Settings of a sink that writes topics to the tables of a database.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// URL of the database with user, host and name, such as `postgres://app@db:5432/reports` or
    /// `mysql://app@db:3306/reports`.
    pub url: String,
    /// Password, if the URL has none. Refer to a secret: `${env:MILLSTREAM_SECRET_...}`.
    #[serde(default)]
    pub password: Option<String>,
    /// Certificates, in place of those in the URL. With them the connector demands TLS and checks the
    /// host's name, unless the URL has another mode.
    #[serde(default)]
    pub tls: Tls,
    /// Table of each topic, as `TABLE` or `SCHEMA.TABLE`. For the topic `shop.public.orders`,
    /// `{topic}` is `shop_public_orders`, `{schema}` is `public` and `{table}` is `orders`.
    #[serde(default = "default_table")]
    pub table: String,
    /// Effect of a record on the table.
    #[serde(default)]
    pub mode: Mode,
    /// Fields that identify a row, as a list or separated by commas. The default is the record's
    /// key.
    #[serde(default)]
    key: Option<Names>,
    /// Adds a column for each new field, and widens the columns of tables that the sink has
    /// created. If this is false, fields without a column are left out.
    #[serde(default = "yes")]
    pub alter_table: bool,
    /// See [`MetadataColumn::SETTING`].
    #[serde(default)]
    #[schemars(description = MetadataColumn::SETTING)]
    pub metadata_columns: Option<Vec<MetadataColumn>>,
    /// Maximum number of connections, for all topics together. More let more partitions write at
    /// the same time.
    #[serde(default = "default_connections")]
    #[schemars(range(min = 1, max = 64))]
    pub connections: usize,
    /// Columns that `millstream verify` does not compare, such as those that triggers change: a list,
    /// or names separated by commas.
    #[serde(default)]
    verify_ignore: Option<Names>,
}

/// Effect of a record on the table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, serde::Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// Like "upsert" for a compacted topic, for Debezium's records, with the setting `key`, and for
    /// a table whose primary key is in the records. Otherwise like "append".
    #[default]
    Auto,
    /// A record inserts or replaces the row of its key, and a tombstone deletes it.
    Upsert,
    /// Every record is a new row, and tombstones are left out.
    Append,
}

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
enum Names {
    List(Vec<String>),
    Text(String),
}

impl Names {
    fn list(&self) -> Vec<&str> {
        let mut names: Vec<&str> = match self {
            Self::List(names) => names.iter().map(String::as_str).collect(),
            Self::Text(text) => text.split(',').map(str::trim).collect(),
        };
        names.retain(|name| !name.is_empty());
        names
    }
}

fn default_table() -> String {
    "{topic}".to_owned()
}

const fn yes() -> bool {
    true
}

const fn default_connections() -> usize {
    4
}

impl Settings {
    /// Validates the settings. `url_problem` says what was expected of a URL that is invalid.
    ///
    /// # Errors
    /// All invalid fields.
    pub fn check(&self, url_problem: Option<String>) -> Result<(), Error> {
        let mut problems = self.tls.problems(true);
        if let Some(expected) = url_problem.filter(|_| !has_reference(&self.url)) {
            problems.push(problem("url", None, &expected));
        }
        let sample = self.table_name("a.b.c");
        let is_name =
            |part: &String| !part.is_empty() && !part.contains(['.', '{', '}', '"', '`', '\0']);
        if !has_reference(&self.table) && !sample.schema.iter().chain([&sample.name]).all(is_name) {
            let expected = "TABLE or SCHEMA.TABLE without quotes, which may contain {topic}, {schema} and {table}";
            problems.push(problem("table", Some(&self.table), expected));
        }
        if self.key.is_some() && self.key().is_empty() {
            problems.push(problem("key", Some(""), "the name of at least one field"));
        }
        if self.key.is_some() && self.mode == Mode::Append {
            let expected = "auto or upsert, because `key` is set";
            problems.push(problem("mode", Some("append"), expected));
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(Error::Spec(problems))
    }

    /// Returns the error for a URL that is invalid once its secrets are resolved.
    #[must_use]
    pub fn url_error(expected: &str) -> Error {
        Error::Spec(vec![problem("url", None, expected)])
    }

    /// Returns the names in `key`.
    pub(super) fn key(&self) -> Vec<&str> {
        self.key.as_ref().map(Names::list).unwrap_or_default()
    }

    /// Returns the names in `verify_ignore`.
    pub(super) fn verify_ignore(&self) -> Vec<&str> {
        self.verify_ignore
            .as_ref()
            .map(Names::list)
            .unwrap_or_default()
    }

    /// Returns the table of a topic.
    pub(super) fn table_name(&self, topic: &str) -> TableName {
        let fill = |template: &str| target_name(template, topic);
        let (schema, name) = match self.table.split_once('.') {
            Some((schema, name)) => (Some(fill(schema)), name),
            None => (None, self.table.as_str()),
        };
        TableName {
            schema: schema.filter(|schema| !schema.is_empty()),
            name: fill(name),
        }
    }

    /// Returns a warning if two topics get the same table, although `table` depends on the topic.
    pub(super) fn collision(&self, topic: &str, other: &str) -> Option<String> {
        let table = self.table_name(topic);
        let is_harmless = topic == other || self.mode == Mode::Append || !self.table.contains('{');
        (!is_harmless && table == self.table_name(other)).then(|| format!(
            "the topics {} and {} both write to table {table}, where rows with equal keys replace and delete each other; to separate them, set `table` to {{schema}}.{{table}} or {{topic}}",
            topic.min(other), topic.max(other)
        ))
    }

    /// Returns the table of the offsets. It is beside the other tables if they have one schema,
    /// because the user may have no rights elsewhere.
    pub(super) fn offsets_table(&self) -> TableName {
        let schema = self.table.split_once('.').map(|(schema, _)| schema);
        let fixed = schema.filter(|schema| !schema.is_empty() && !schema.contains('{'));
        TableName {
            schema: fixed.map(str::to_owned),
            name: OFFSETS_TABLE.to_owned(),
        }
    }
}

fn problem(setting: &str, value: Option<&str>, expected: &str) -> Problem {
    Problem {
        field: format!("settings.{setting}"),
        value: value.map(|value| format!("{value:?}")),
        expected: expected.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn with_table(table: &str) -> Settings {
        serde_json::from_value(json!({"url": "", "table": table})).unwrap()
    }

    #[test]
    fn a_table_is_named_after_its_topic() {
        for (template, topic, expected) in [
            ("{topic}", "shop.public.orders", "shop_public_orders"),
            ("copy.{table}", "shop.public.orders", "copy.orders"),
            ("{schema}.{table}", "shop.public.orders", "public.orders"),
            ("{schema}.{table}", "revenue", "revenue"),
        ] {
            assert_eq!(with_table(template).table_name(topic).to_string(), expected);
        }
        for template in ["", "a.b.c", "{name}", "\"a\"", "a."] {
            assert!(with_table(template).check(None).is_err(), "{template}");
        }
    }
}
