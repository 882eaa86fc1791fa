//! Settings of the database sources.

use super::table::{split_unquoted, topic_name, unquote};
use super::{Database, Scope, TableName};
use crate::DatabaseUrl;
use millstream_connect::{Error, OperatorError, Problem, Tls};
use millstream_secret::has_reference;
use millstream_types::ErrorKind;
use millstream_types::internal_topics::is_hidden;
use schemars::JsonSchema;
use serde::Deserialize;

/// Settings of a source that captures the changes of a database.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// URL of the database with user, host and name, such as `postgres://app@db:5432/shop`,
    /// `mysql://app@db:3306/shop` or `mongodb://app@db:27017/shop`.
    pub url: String,
    /// Password, if the URL has none. Refer to a secret: `${env:MILLSTREAM_SECRET_...}`.
    #[serde(default)]
    pub password: Option<String>,
    /// Certificates, in place of those in the URL. With them the connector demands TLS and checks the
    /// host's name, unless the URL has another mode.
    #[serde(default)]
    pub tls: Tls,
    /// Tables to capture, as a list or separated by commas: `orders,sales.customers`. `*` stands for
    /// all tables of the database and `sales.*` for those of a schema, including later ones. Each
    /// gets the topic `PREFIX.schema.table`.
    #[serde(default)]
    pub tables: Tables,
    /// Tables that a `*` in `tables` leaves out.
    #[serde(default)]
    pub exclude_tables: Tables,
    /// Columns that no record contains, and that need no privilege: `users.password_hash`, or
    /// `*.secret` for all tables.
    #[serde(default)]
    pub exclude_columns: Tables,
    /// Copies the rows that the tables have at the start. If this is false, the topics get only
    /// later changes.
    #[serde(default = "yes")]
    pub snapshot: bool,
    /// Format of the records.
    #[serde(default)]
    pub format: Format,
    /// First part of the topic names. The default is the connector's name.
    #[serde(default)]
    pub prefix: Option<String>,
}

const fn yes() -> bool {
    true
}

/// Names of tables or columns.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum Tables {
    List(Vec<String>),
    Text(String),
}

impl Tables {
    /// Returns the names as they are written, with their quotes.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        let texts = match self {
            Self::List(texts) => texts.as_slice(),
            Self::Text(text) => std::slice::from_ref(text),
        };
        let names = texts.iter().flat_map(|text| split_unquoted(text, ','));
        names.map(str::trim).filter(|name| !name.is_empty())
    }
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
    /// Returns the options for the topic of a table with a key.
    #[must_use]
    pub const fn topic_options(self) -> &'static [(&'static str, &'static str)] {
        const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
        match self {
            Self::Row => &[COMPACT],
            // Consumers of the envelopes get every change for a week, as with Kafka's retention.
            Self::Debezium => &[COMPACT, ("min.compaction.lag.ms", "604800000")],
        }
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Row => "row",
            Self::Debezium => "debezium",
        }
    }
}

impl Settings {
    /// Returns the selected tables and columns.
    #[must_use]
    pub fn scope<D: Database>(&self) -> Scope {
        let schema = D::default_schema(self);
        let mut scope = self.scope_in(&schema);
        for wildcard in scope.wildcards.iter_mut().filter(|_| !D::HAS_SCHEMAS) {
            wildcard.get_or_insert_with(|| schema.clone());
        }
        scope
    }

    pub(super) fn scope_in(&self, default_schema: &str) -> Scope {
        let table = |text| TableName::parse(text, default_schema);
        let mut names = Vec::from_iter(self.tables.texts().filter_map(table));
        let mut seen = std::collections::HashSet::new();
        names.retain(|name| seen.insert(name.clone()));
        let columns = self.exclude_columns.texts();
        Scope {
            names,
            wildcards: self.tables.texts().filter_map(wildcard).collect(),
            excluded_tables: self.exclude_tables.texts().filter_map(table).collect(),
            excluded_columns: columns
                .filter_map(|text| column(text, default_schema))
                .collect(),
        }
    }

    /// Returns the URL with the settings `password` and `tls`.
    ///
    /// # Errors
    /// The URL is invalid.
    pub fn address<U: DatabaseUrl>(&self) -> Result<U, OperatorError> {
        let url = U::parse(&self.url, &self.tls).map_err(|expected| {
            let message = format!("settings.url: expected {expected}");
            OperatorError::new(ErrorKind::Invalid, message)
        })?;
        Ok(url.with_password(self.password.as_deref()))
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
        if self.tables.texts().next().is_none() {
            let expected = "at least one table, such as orders,customers, or * for all";
            problems.push(problem("tables", None, expected.to_owned()));
        }
        for text in self.tables.texts().filter(|text| wildcard(text).is_none()) {
            if TableName::parse(text, "").is_none() {
                let expected = "the name of one table, as TABLE or SCHEMA.TABLE; or * or SCHEMA.*";
                problems.push(problem("tables", Some(text), expected.to_owned()));
            }
        }
        problems.extend(self.exclusion_problems());
        problems.extend(self.prefix.as_deref().and_then(prefix_problem));
        if problems.is_empty() {
            return Ok(());
        }
        Err(Error::Spec(problems))
    }

    fn exclusion_problems(&self) -> Vec<Problem> {
        let scope = self.scope_in("");
        let mut problems = self.tls.problems(true);
        for text in self.exclude_tables.texts() {
            if TableName::parse(text, "").is_none() || scope.wildcards.is_empty() {
                let expected = "TABLE or SCHEMA.TABLE, and a * in `tables`";
                problems.push(problem("exclude_tables", Some(text), expected.to_owned()));
            }
        }
        let is_selected = |table: TableName| {
            !scope.wildcards.is_empty() || scope.names.iter().any(|it| it.name == table.name)
        };
        for text in self.exclude_columns.texts() {
            if !column(text, "").is_some_and(|(table, _)| table.is_none_or(is_selected)) {
                let expected =
                    "TABLE.COLUMN or SCHEMA.TABLE.COLUMN with one of `tables`, or *.COLUMN";
                problems.push(problem("exclude_columns", Some(text), expected.to_owned()));
            }
        }
        problems
    }
}

/// Validates the setting `prefix`.
#[must_use]
pub fn prefix_problem(prefix: &str) -> Option<Problem> {
    let expected = "letters, digits, '.', '_' and '-', without \"__\" at the start";
    (prefix.is_empty() || is_hidden(prefix) || topic_name(prefix) != prefix)
        .then(|| problem("prefix", Some(prefix), expected.to_owned()))
}

/// Parses `*`, or `SCHEMA.*` to its schema.
fn wildcard(text: &str) -> Option<Option<String>> {
    match Vec::from_iter(split_unquoted(text, '.')).as_slice() {
        ["*"] => Some(None),
        [schema, "*"] => unquote(schema).map(Some),
        _ => None,
    }
}

/// Parses a column with its table, or with `*` for every table.
fn column(text: &str, default_schema: &str) -> Option<(Option<TableName>, String)> {
    let column = split_unquoted(text, '.').last()?;
    let table = match text.strip_suffix(column)?.strip_suffix('.')? {
        "*" => None,
        table => Some(TableName::parse(table, default_schema)?),
    };
    Some((table, unquote(column)?))
}

fn problem(setting: &str, value: Option<&str>, expected: String) -> Problem {
    Problem {
        field: format!("settings.{setting}"),
        value: value.map(|value| format!("{value:?}")),
        expected,
    }
}
