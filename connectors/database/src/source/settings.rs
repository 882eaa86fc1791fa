//! Settings of the database sources.

use super::TableName;
use super::table::split_unquoted;
use millstream_connect::{Error, Problem};
use millstream_secret::has_reference;
use millstream_types::internal_topics::is_hidden;
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::HashMap;

/// Settings of a source that captures the changes of a database.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// URL of the database with user, host and name, such as `postgres://app@db:5432/shop` or
    /// `mysql://app@db:3306/shop`.
    pub url: String,
    /// Password, if the URL has none. Refer to a secret: `${env:MILLSTREAM_SECRET_...}`.
    #[serde(default)]
    pub password: Option<String>,
    /// Tables to capture, as a list or separated by commas: `orders,sales.customers`. Each needs a
    /// primary key, and gets the topic `PREFIX.schema.table`.
    #[serde(default)]
    pub tables: Tables,
    /// Format of the records.
    #[serde(default)]
    pub format: Format,
    /// First part of the topic names. The default is the connector's name.
    #[serde(default)]
    pub prefix: Option<String>,
}

/// Names of tables.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Tables {
    List(Vec<String>),
    Text(String),
}

impl Default for Tables {
    fn default() -> Self {
        Self::List(Vec::new())
    }
}

/// Format of the records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, serde::Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Format {
    /// The whole row, or a tombstone for a deleted one, in a compacted topic.
    #[default]
    Row,
    /// Debezium's envelope with `before`, `after`, `source` and `op`.
    Debezium,
}

impl Format {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Row => "row",
            Self::Debezium => "debezium",
        }
    }
}

impl Settings {
    /// Returns the selected tables in order, each once.
    #[must_use]
    pub fn table_names(&self, default_schema: &str) -> Vec<TableName> {
        let mut names = Vec::new();
        for text in self.table_texts() {
            let name = TableName::parse(text, default_schema);
            names.extend(name.filter(|name| !names.contains(name)));
        }
        names
    }

    /// Returns whether the URL refers to a secret, so that it cannot be parsed yet.
    #[must_use]
    pub fn has_url_reference(&self) -> bool {
        has_reference(&self.url)
    }

    /// Validates the settings. `url_problem` says what was expected of a URL that is invalid.
    ///
    /// # Errors
    /// All invalid fields.
    pub fn check(&self, url_problem: Option<String>) -> Result<(), Error> {
        let url_problem = url_problem.filter(|_| !self.has_url_reference());
        let mut problems = Vec::from_iter(url_problem.map(|text| problem("url", None, text)));
        if self.table_texts().is_empty() {
            let expected = "at least one table, such as orders,customers";
            problems.push(problem("tables", None, expected.to_owned()));
        }
        let mut topics = HashMap::new();
        for text in self.table_texts() {
            let Some(name) = TableName::parse(text, "") else {
                let expected = "the name of one table, as TABLE or SCHEMA.TABLE";
                problems.push(problem("tables", Some(text), expected.to_owned()));
                continue;
            };
            let other = topics.insert(name.topic(""), (name.clone(), text));
            if let Some((_, other)) = other.filter(|(other, _)| *other != name) {
                let expected = format!(
                    "a topic of its own, but table {other} gets the same one; capture one of them with a second connector"
                );
                problems.push(problem("tables", Some(text), expected));
            }
        }
        let is_legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
        if let Some(prefix) = &self.prefix
            && (prefix.is_empty() || is_hidden(prefix) || !prefix.chars().all(is_legal))
        {
            let expected = "letters, digits, '.', '_' and '-', without \"__\" at the start";
            problems.push(problem("prefix", Some(prefix), expected.to_owned()));
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(Error::Spec(problems))
    }

    fn table_texts(&self) -> Vec<&str> {
        let texts = match &self.tables {
            Tables::List(texts) => texts.as_slice(),
            Tables::Text(text) => std::slice::from_ref(text),
        };
        let names = texts.iter().flat_map(|text| split_unquoted(text, ','));
        names
            .map(str::trim)
            .filter(|name| !name.is_empty())
            .collect()
    }
}

fn problem(setting: &str, value: Option<&str>, expected: String) -> Problem {
    Problem {
        field: format!("settings.{setting}"),
        value: value.map(|value| format!("{value:?}")),
        expected,
    }
}
