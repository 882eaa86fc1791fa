//! `CREATE INDEX` and `DROP INDEX`. An index has all rows and all columns of its table, so a
//! condition, `INCLUDE`, an operator class and storage options change nothing.

use super::command::Command;
use super::words::Words;
use crate::Error;
use millstream_sql_dialect::quote_ident;
use millstream_types::IndexColumn;

/// The methods whose purpose a sorted copy serves.
const METHODS: [&str; 2] = ["btree", "hash"];

/// `CREATE INDEX [CONCURRENTLY] [[IF NOT EXISTS] name] ON table [USING method] (column [DESC], ...)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateIndex {
    pub name: Option<String>,
    pub table: String,
    /// The columns before the first expression; none for another method.
    pub columns: Vec<IndexColumn>,
    /// Set if it asks for another place of nulls than the default, which no index has.
    pub moves_nulls: bool,
    pub if_not_exists: bool,
    /// Set if the statement does not wait for the build.
    pub is_concurrent: bool,
}

impl CreateIndex {
    pub(crate) fn parse(words: &mut Words<'_>) -> Result<Self, Error> {
        let is_concurrent = words.skip_over("CONCURRENTLY");
        let if_not_exists = words.skip_over("IF NOT EXISTS");
        let name = (!words.follows("ON")).then(|| words.path()).transpose()?;
        words.require("ON")?;
        words.skip_over("ONLY");
        let table = words.table()?;
        let method = words.skip_over("USING").then(|| words.name()).transpose()?;
        let items = words.list(|words| Ok(column(words.text_until(&[","])?)))?;
        let (mut columns, moved): (Vec<_>, Vec<_>) = items.into_iter().map_while(|it| it).unzip();
        if method.is_some_and(|method| !METHODS.contains(&method.as_str())) {
            columns.clear();
        }
        Ok(Self {
            name: name.and_then(|mut path| path.pop()),
            table,
            columns,
            moves_nulls: moved.contains(&true),
            if_not_exists,
            is_concurrent,
        })
    }
}

/// Returns a column and whether it moves its nulls, or `None` for an expression.
fn column(item: &str) -> Option<(IndexColumn, bool)> {
    let mut words = Words::new(item).ok()?;
    let name = words.name().ok()?;
    let mut is_descending = false;
    let mut moves_nulls = false;
    while words.end().is_err() {
        is_descending |= words.follows("DESC");
        moves_nulls |= words.follows(if is_descending {
            "NULLS LAST"
        } else {
            "NULLS FIRST"
        });
        words.path().ok()?;
    }
    let column = IndexColumn {
        name,
        is_descending,
    };
    Some((column, moves_nulls))
}

pub(crate) fn drop(words: &mut Words<'_>) -> Result<Command, Error> {
    words.skip_over("CONCURRENTLY");
    let if_exists = words.skip_over("IF EXISTS");
    let mut names = vec![words.table()?];
    while words.skip_over(",") {
        names.push(words.table()?);
    }
    let _ = words.skip_over("CASCADE") || words.skip_over("RESTRICT");
    words
        .end()
        .map(|()| Command::DropIndexes { names, if_exists })
}

/// Returns the columns of an index as a statement lists them.
#[must_use]
pub fn index_columns(columns: &[IndexColumn]) -> String {
    let written = |column: &IndexColumn| {
        quote_ident(&column.name) + if column.is_descending { " DESC" } else { "" }
    };
    Vec::from_iter(columns.iter().map(written)).join(", ")
}
