//! PostgreSQL's names for the columns of views, streams and new tables.

use super::output::{expr_name, result_names};
use super::relations::{Origin, Relations};
use super::{Aliases, open_tables};
use crate::syntax::standard_sql;
use crate::walk::walk_mut;
use crate::{Error, Semantics, SqlState, earlier};
use datafusion::common::Result;
use datafusion::execution::SessionState;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{DataType, Expr, Statement as Sql};
use millstream_schema::layout::{MESSAGE, RAW_VALUE, VALUE};
use millstream_upgrade::Meaning;
use std::collections::HashSet;

/// Gives an alias to each expression without `AS` that becomes a column of the result.
///
/// # Errors
/// An item of the SELECT list has the name of another column. Only the plan shows whether the
/// columns of wildcards repeat each other, so the caller passes its names to [`check_distinct`].
pub async fn name_columns(state: &SessionState, statement: &mut Statement) -> Result<()> {
    let mut relations = if needs_tables(statement) {
        open_tables(state, statement).await?
    } else {
        Relations::default()
    };
    let Some(Sql::Query(query)) = standard_sql(statement) else {
        return Ok(());
    };
    let columns = relations.of_query(query).columns.into_iter();
    let items = columns.filter_map(|(_, origin)| match origin {
        Origin::Unnamed(item) => Some(item),
        Origin::Declared | Origin::Hidden => None,
    });
    let mut aliases = Aliases {
        items: items.collect(),
        is_stored: true,
    };
    let meaning = Semantics::meaning_in(state);
    if meaning < Meaning::OF_0_3 && !aliases.items.is_empty() {
        return Err(earlier::may_differ("the name of a column without AS", meaning).into());
    }
    if let Some(error) = walk_mut(query, &mut aliases).break_value() {
        return Err(error.into());
    }
    let listed: HashSet<String> = result_names(&query.body).into_iter().flatten().collect();
    let mut names = Vec::new();
    for (name, origin) in relations.of_query(query).columns {
        // A later step can remove the metadata columns, `_value` and `_raw_value` from a wildcard.
        if origin != Origin::Hidden
            && ![VALUE, RAW_VALUE, MESSAGE].contains(&name.as_str())
            && listed.contains(&name)
        {
            names.push(name);
        }
    }
    earlier::rewrite(state, statement)?;
    Ok(check_distinct(names.iter())?)
}

/// Refuses a list of columns in which a name repeats.
pub fn check_distinct<'a>(mut names: impl Iterator<Item = &'a String>) -> Result<(), Error> {
    let mut seen = HashSet::new();
    match names.find(|name| !seen.insert(*name)) {
        Some(name) => Err(SqlState::DuplicateColumn.error(format!(
            "the column {name:?} appears twice; leave one out or rename it with AS"
        ))),
        None => Ok(()),
    }
}

/// Like [`expr_name`], but also names a column after its type or its `ELSE`. Other queries keep the
/// simpler rule for a cast, because it can stand for a parameter.
pub(super) fn column_name(expr: &Expr) -> Option<String> {
    own_name(expr).or_else(|| match expr {
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => column_name(inner),
        Expr::Cast { data_type, .. } => Some(type_name(data_type)),
        Expr::TypedString(literal) => Some(type_name(&literal.data_type)),
        Expr::Interval(_) => Some("interval".to_owned()),
        _ => expr_name(expr),
    })
}

/// Returns the name that an expression keeps inside a cast or after `ELSE`.
fn own_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Nested(expr) | Expr::Cast { expr, .. } | Expr::Collate { expr, .. } => own_name(expr),
        Expr::Case { else_result, .. } => own_name(else_result.as_deref()?),
        _ => expr_name(expr),
    }
}

/// Returns the name in `pg_type` of a type, or of the elements of an array.
fn type_name(data_type: &DataType) -> String {
    let text = data_type.to_string().to_lowercase();
    let has_zone = text.contains("with time zone");
    let word = text.split(['(', '[', ' ']).next().unwrap_or_default();
    String::from(match word.trim_start_matches("pg_catalog.") {
        "smallint" => "int2",
        "int" | "integer" => "int4",
        "bigint" => "int8",
        "real" => "float4",
        "float" | "double" => "float8",
        "dec" | "decimal" => "numeric",
        "boolean" => "bool",
        "char" | "character" if text.contains("varying") => "varchar",
        "char" | "character" => "bpchar",
        "time" if has_zone => "timetz",
        "timestamp" if has_zone => "timestamptz",
        other => other,
    })
}

/// Returns whether the SELECT list has both a wildcard and another item.
fn needs_tables(statement: &mut Statement) -> bool {
    let Some(Sql::Query(query)) = standard_sql(statement) else {
        return false;
    };
    let names = result_names(&query.body);
    names.contains(&None) && names.iter().any(Option::is_some)
}
