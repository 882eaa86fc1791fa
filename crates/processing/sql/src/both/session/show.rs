//! `SHOW` statements, as queries of the system tables.

use super::words::Words;
use crate::both::query::Context;
use crate::{Error, SqlFunction, SystemTable};
use millstream_sql_dialect::unsupported;

const LISTS: [(&str, &str); 6] = [
    (
        "TOPICS",
        "name, partitions, records, bytes FROM system.topics WHERE NOT internal",
    ),
    (
        "STREAMS",
        "name, state, inputs, outputs, lag, last_error FROM system.streams",
    ),
    ("VIEWS", "name, query FROM system.views"),
    (
        "MATERIALIZED VIEWS",
        "* EXCLUDE (sql) FROM system.materialized_views",
    ),
    (
        "USER FUNCTIONS",
        "* EXCLUDE (sql) FROM system.sql_functions",
    ),
    ("QUERIES", "* FROM system.queries"),
];

const DEFINITIONS: [(&str, SystemTable); 4] = [
    ("function", SystemTable::SqlFunctions),
    ("stream", SystemTable::Streams),
    ("view", SystemTable::Views),
    ("materialized view", SystemTable::MaterializedViews),
];

/// Returns whether a statement is `SHOW QUERIES`.
pub(crate) fn lists_queries(sql: &str) -> bool {
    let words = sql.split_whitespace().take(3);
    words.map(str::to_ascii_lowercase).eq(["show", "queries"])
}

/// Returns the query that answers a statement, or `None` if it is not one of these `SHOW`
/// statements.
pub(crate) async fn query(sql: &str, context: &Context) -> Result<Option<String>, Error> {
    let mut words = Words::new(sql)?;
    if !words.skip_over("SHOW") {
        return Ok(None);
    }
    if let Some((_, list)) = LISTS
        .into_iter()
        .find(|(phrase, _)| words.skip_over(phrase))
    {
        return words
            .end()
            .map(|()| Some(format!("SELECT {list} ORDER BY 1")));
    }
    if words.skip_over("FUNCTIONS") {
        let has_pattern = words.skip_over("LIKE");
        let pattern = if has_pattern {
            words.value()?
        } else {
            "%".to_owned()
        };
        words.end()?;
        return Ok(Some(format!(
            "SELECT * FROM system.signatures WHERE name LIKE '{}'",
            pattern.replace('\'', "''")
        )));
    }
    if !words.skip_over("CREATE") {
        return Ok(None);
    }
    let Some((kind, table)) = DEFINITIONS
        .into_iter()
        .find(|(phrase, _)| words.skip_over(phrase))
    else {
        return Err(unsupported(
            "this SHOW CREATE",
            "name a FUNCTION, STREAM, VIEW or MATERIALIZED VIEW, or use DESCRIBE topic",
        ));
    };
    let name = words.table()?;
    words.end()?;
    if !context.log.reveals(&name)
        || !context
            .system
            .rows(table)
            .await?
            .iter()
            .any(|row| row.get("name").is_some_and(|found| *found == name))
    {
        if table == SystemTable::SqlFunctions {
            return Err(SqlFunction::not_found(&name));
        }
        return Err(Error::UnknownTable {
            table: name,
            hint: format!("SHOW {}S lists the {kind}s", kind.to_uppercase()),
        });
    }
    Ok(Some(format!(
        "SELECT sql FROM system.{} WHERE name = '{}'",
        table.name(),
        name.replace('\'', "''")
    )))
}
