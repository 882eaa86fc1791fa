//! Classifies statements, and parses those that change topics and views up to the query that they
//! contain.

use super::add_columns::AddColumns;
use super::create_function;
use super::create_index::{self, CreateIndex};
use super::lengths::Lengths;
use super::modify::Modify;
use super::returning::Returning;
use super::table_columns::TableColumns;
use super::upsert::Upsert;
use super::words::Words;
use crate::{Error, SqlFunction};
use millstream_sql_dialect::{
    StatementKind, refuse_foreign_definition, statement_kind, unsupported,
};
use millstream_types::{PRIMARY_KEY, SQL_TABLE, primary_key_option};
use std::collections::BTreeMap;

/// A statement of this size is within all limits of its text.
const SHORT_BYTES_MAX: usize = 4 << 10;

/// A statement by its effect.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Returns rows, or is refused by the engine.
    Query,
    /// Creates a stream or a materialized view.
    CreateStream,
    /// Drops a stream or a materialized view.
    DropStream,
    CreateView(CreateView),
    DropView {
        name: String,
        if_exists: bool,
    },
    CreateFunction(SqlFunction, OnExisting),
    DropFunction {
        name: String,
        if_exists: bool,
    },
    CreateTable(CreateTable),
    AddColumns(AddColumns),
    Write(Write),
    DropTable(DropTable),
    /// `CREATE SCHEMA`. It has no effect, because a schema is a prefix of names.
    CreateSchema(String),
    CreateIndex(CreateIndex),
    DropIndexes {
        names: Vec<String>,
        if_exists: bool,
    },
    /// `CANCEL QUERY id`.
    Cancel(u64),
}

/// A statement that changes rows, and is part of its transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    Insert(Insert),
    Upsert(Box<Upsert>),
    Modify(Modify),
    /// `TRUNCATE` of these tables.
    Truncate(Vec<String>),
    Returning(Box<Returning>),
}

impl Write {
    /// Returns the table, unless the statement is `TRUNCATE`.
    #[must_use]
    pub fn table(&self) -> Option<&str> {
        match self {
            Self::Insert(insert) => Some(&insert.topic),
            Self::Upsert(upsert) => Some(&upsert.insert.topic),
            Self::Modify(modify) => Some(&modify.table),
            Self::Truncate(_) => None,
            Self::Returning(returning) => returning.write.table(),
        }
    }

    /// Returns PostgreSQL's command tag without the number of rows.
    #[must_use]
    pub fn tag(&self) -> &'static str {
        match self {
            Self::Insert(_) | Self::Upsert(_) => "INSERT 0",
            Self::Modify(modify) => modify.verb(),
            Self::Truncate(_) => "TRUNCATE TABLE",
            Self::Returning(returning) => returning.write.tag(),
        }
    }
}

/// Effect of a `CREATE` statement whose name is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnExisting {
    Fail,
    /// `OR REPLACE`.
    Replace,
    /// `IF NOT EXISTS`.
    Keep,
}

/// `CREATE [OR REPLACE] VIEW [IF NOT EXISTS] name AS query`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateView {
    pub name: String,
    pub on_existing: OnExisting,
    pub query: String,
}

/// `CREATE TABLE [IF NOT EXISTS] name [(column type, ...)] [WITH (option = value, ...)] [AS
/// query]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateTable {
    pub name: String,
    pub if_not_exists: bool,
    pub partitions: i32,
    /// Empty if the table has none.
    pub primary_key: Vec<String>,
    pub not_null: Vec<String>,
    pub(crate) lengths: Lengths,
    /// Set if the statement has a list of columns.
    pub(crate) has_columns: bool,
    /// Options of the topic by Kafka's names.
    pub configs: BTreeMap<String, String>,
    /// Source of the columns and rows. A list of columns becomes a query without rows.
    pub query: String,
}

/// `DROP TABLE | TOPIC [IF EXISTS] name [CASCADE | RESTRICT]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DropTable {
    pub name: String,
    pub if_exists: bool,
    /// Set if the materialized views that read the table are dropped too.
    pub cascades: bool,
    /// Set for `DROP TOPIC`, which also drops what SQL did not create.
    pub is_topic: bool,
}

/// `INSERT INTO topic [(column, ...)] query`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Insert {
    pub topic: String,
    /// Empty if the statement names no columns.
    pub columns: Vec<String>,
    pub query: String,
}

impl Command {
    /// Parses one statement.
    ///
    /// # Errors
    /// The statement is too large or malformed.
    pub fn parse(sql: &str) -> Result<Self, Error> {
        if is_short_select(sql) {
            return Ok(Self::Query);
        }
        let words = &mut Words::new(sql)?;
        if let Some(returning) = Returning::parse(words)? {
            Ok(Self::Write(Write::Returning(Box::new(returning))))
        } else if words.skip_over("INSERT INTO") {
            insert(words).map(Self::Write)
        } else if words.skip_over("UPDATE") {
            Modify::parse(words, true).map(|update| Self::Write(Write::Modify(update)))
        } else if words.skip_over("DELETE FROM") {
            Modify::parse(words, false).map(|delete| Self::Write(Write::Modify(delete)))
        } else if words.skip_over("TRUNCATE") {
            truncate(words).map(Self::Write)
        } else if words.skip_over("ALTER TABLE") {
            AddColumns::parse(words).map(Self::AddColumns)
        } else if words.skip_over("DROP TABLE") {
            drop_table(words, false)
        } else if words.skip_over("DROP TOPIC") {
            drop_table(words, true)
        } else if words.skip_over("CREATE SCHEMA") {
            words.skip_over("IF NOT EXISTS");
            let name = words.name()?;
            words.end().map(|()| Self::CreateSchema(name))
        } else if words.skip_over("CREATE INDEX") {
            CreateIndex::parse(words).map(Self::CreateIndex)
        } else if words.skip_over("DROP INDEX") {
            create_index::drop(words)
        } else if words.skip_over("CREATE TABLE") {
            create_table(words, sql)
        } else if words.skip_over("CREATE VIEW IF NOT EXISTS") {
            create_view(words, OnExisting::Keep)
        } else if words.skip_over("CREATE VIEW") {
            create_view(words, OnExisting::Fail)
        } else if words.skip_over("CREATE OR REPLACE VIEW") {
            create_view(words, OnExisting::Replace)
        } else if words.skip_over("DROP VIEW") {
            let if_exists = words.skip_over("IF EXISTS");
            let name = words.table()?;
            words.end().map(|()| Self::DropView { name, if_exists })
        } else if words.skip_over("CREATE FUNCTION IF NOT EXISTS") {
            create_function::create(words, OnExisting::Keep)
        } else if words.skip_over("CREATE FUNCTION") {
            create_function::create(words, OnExisting::Fail)
        } else if words.skip_over("CREATE OR REPLACE FUNCTION") {
            create_function::create(words, OnExisting::Replace)
        } else if words.skip_over("DROP FUNCTION") {
            create_function::drop(words)
        } else if words.skip_over("CANCEL QUERY") {
            let error = words.expected("an id from SHOW QUERIES");
            let id = words
                .value()
                .ok()
                .and_then(|id| id.parse().ok())
                .ok_or(error)?;
            words.end().map(|()| Self::Cancel(id))
        } else if let Some(table) = select_into(words, sql)? {
            Ok(Self::CreateTable(table))
        } else {
            Ok(match statement_kind(sql)? {
                StatementKind::Query => Self::Query,
                StatementKind::CreateStream => Self::CreateStream,
                StatementKind::DropStream => Self::DropStream,
            })
        }
    }
}

/// Recognizes most queries without their tokens, because each layer classifies its statement again.
fn is_short_select(sql: &str) -> bool {
    let text = sql.trim_ascii_start().as_bytes();
    text.len() <= SHORT_BYTES_MAX
        && matches!(text.split_at_checked(6), Some((verb, [next, ..]))
            if verb.eq_ignore_ascii_case(b"select") && next.is_ascii_whitespace())
        && !text.windows(4).any(|it| it.eq_ignore_ascii_case(b"into"))
}

fn insert(words: &mut Words<'_>) -> Result<Write, Error> {
    let table = Modify::insert_target(words)?;
    let has_columns = words.follows("(")
        && !["( SELECT", "( WITH", "( VALUES ("]
            .iter()
            .any(|one| words.follows(one));
    let columns = if has_columns {
        words.list(Words::name)?
    } else {
        Vec::new()
    };
    let is_default = words.skip_over("DEFAULT VALUES");
    let mut insert = Insert {
        topic: table.table.clone(),
        columns,
        query: "VALUES (DEFAULT)".to_owned(),
    };
    if is_default {
        return words.end().map(|()| Write::Insert(insert));
    }
    insert.query = words.query()?;
    let source = words.text_until(&["ON CONFLICT"])?;
    if !words.skip_over("ON CONFLICT") {
        return Ok(Write::Insert(insert));
    }
    insert.query = source.to_owned();
    Upsert::parse(words, insert, table).map(|upsert| Write::Upsert(Box::new(upsert)))
}

fn truncate(words: &mut Words<'_>) -> Result<Write, Error> {
    words.skip_over("TABLE");
    let mut tables = Vec::new();
    while tables.is_empty() || words.skip_over(",") {
        words.skip_over("ONLY");
        tables.push(words.table()?);
    }
    // Tables have no sequences and no foreign keys.
    for phrase in [
        "RESTART IDENTITY",
        "CONTINUE IDENTITY",
        "CASCADE",
        "RESTRICT",
    ] {
        words.skip_over(phrase);
    }
    words.end().map(|()| Write::Truncate(tables))
}

/// Parses `SELECT ... INTO [TABLE] name ...`. Returns `None` for other statements.
fn select_into(words: &mut Words<'_>, sql: &str) -> Result<Option<CreateTable>, Error> {
    if !words.follows("SELECT") && !words.follows("WITH") {
        return Ok(None);
    }
    // After these words, `into` does not begin the clause.
    words.text_until(&["INTO", "AS INTO", ". INTO", "INSERT INTO", "FROM"])?;
    let before = &sql[..words.offset()];
    if !words.skip_over("INTO") {
        return Ok(None);
    }
    if ["TEMP", "TEMPORARY"].iter().any(|word| words.follows(word)) {
        return Err(unsupported(
            "a temporary table",
            "leave TEMP out, and drop the table afterwards",
        ));
    }
    words.skip_over("TABLE");
    Ok(Some(CreateTable {
        name: words.table()?,
        if_not_exists: false,
        partitions: 1,
        primary_key: Vec::new(),
        not_null: Vec::new(),
        lengths: Lengths::new(),
        has_columns: false,
        configs: with_table_defaults(BTreeMap::new(), &[]),
        query: format!("{before} {}", &sql[words.offset()..]),
    }))
}

/// Adds the options with which a table keeps its rows, whatever the node's defaults for events are.
fn with_table_defaults(
    mut configs: BTreeMap<String, String>,
    key: &[String],
) -> BTreeMap<String, String> {
    let has_key = !key.is_empty();
    if has_key {
        configs.insert(PRIMARY_KEY.to_owned(), primary_key_option(key));
    }
    for (name, value) in [
        ("cleanup.policy", if has_key { "compact" } else { "delete" }),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
        (SQL_TABLE, "true"),
    ] {
        configs
            .entry(name.to_owned())
            .or_insert_with(|| value.to_owned());
    }
    configs
}

fn create_view(words: &mut Words<'_>, on_existing: OnExisting) -> Result<Command, Error> {
    let name = words.table()?;
    words.require("AS")?;
    Ok(Command::CreateView(CreateView {
        name,
        on_existing,
        query: words.query()?,
    }))
}

fn create_table(words: &mut Words<'_>, sql: &str) -> Result<Command, Error> {
    refuse_foreign_definition(sql)?;
    let if_not_exists = words.skip_over("IF NOT EXISTS");
    let name = words.table()?;
    let columns = words
        .follows("(")
        .then(|| TableColumns::parse(words))
        .transpose()?;
    let options = if words.skip_over("WITH") {
        words.list(option)?
    } else {
        Vec::new()
    };
    let mut configs = BTreeMap::from_iter(options);
    let partitions = configs.remove("partitions").map_or(Ok(1), |text| {
        let reason = format!("the option partitions = {text:?} is not a number from 1 to 10000");
        text.parse()
            .ok()
            .filter(|count| (1..=10_000).contains(count))
            .ok_or(Error::Invalid { reason })
    })?;
    let query = match &columns {
        Some(columns) => words.end().map(|()| columns.query())?,
        None => words.require("AS").and_then(|()| words.query())?,
    };
    let has_columns = columns.is_some();
    let TableColumns {
        primary_key,
        not_null,
        lengths,
        ..
    } = columns.unwrap_or_default();
    let configs = with_table_defaults(configs, &primary_key);
    Ok(Command::CreateTable(CreateTable {
        name,
        primary_key,
        not_null,
        lengths,
        has_columns,
        if_not_exists,
        partitions,
        configs,
        query,
    }))
}

fn drop_table(words: &mut Words<'_>, is_topic: bool) -> Result<Command, Error> {
    let if_exists = words.skip_over("IF EXISTS");
    let name = words.table()?;
    let cascades = !words.skip_over("RESTRICT") && words.skip_over("CASCADE");
    words.end()?;
    Ok(Command::DropTable(DropTable {
        name,
        if_exists,
        cascades,
        is_topic,
    }))
}

fn option(words: &mut Words<'_>) -> Result<(String, String), Error> {
    let name = words.path()?.join(".");
    words.require("=")?;
    Ok((name, words.value()?))
}
