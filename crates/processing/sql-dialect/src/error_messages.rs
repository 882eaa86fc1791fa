//! Converts DataFusion's errors to messages that name the missing object, its place and existing
//! alternatives. Only this module reads the words of those errors.

use crate::foreign::our_form;
use crate::signatures::{Kind, has, list_signatures};
use crate::statement::{no_sequences, unsupported};
use crate::{Error, SqlState};
use arrow::error::ArrowError;
use datafusion::common::{Column, SchemaError};
use datafusion::error::DataFusionError;
use regex::Regex;
use std::sync::LazyLock;

/// Context for error messages.
pub struct ErrorContext<'a> {
    /// Names of the existing tables.
    pub tables: &'a dyn Fn() -> Vec<String>,
    /// Memory limit of the query.
    pub memory_bytes_max: usize,
}

/// Maximum number of suggestions in a message.
const CANDIDATES_MAX: usize = 5;
/// Catalog and schema prefix of table names in DataFusion's messages.
const TABLE_PREFIX: &str = "millstream.public.";

/// Words in DataFusion's messages, with the SQLSTATE that PostgreSQL has for the same fault. The
/// first match counts.
const STATES: [(SqlState, &[&str]); 13] = [
    (
        SqlState::Windowing,
        &[
            "Window function calls cannot be nested",
            "Invalid window frame",
            "requires an ORDER BY clause",
            "requires exactly one ORDER BY column",
            "is defined multiple times",
        ],
    ),
    (
        SqlState::Grouping,
        &[
            "must appear in the GROUP BY clause",
            "Aggregate function calls cannot",
            "Aggregate functions are not allowed",
            "is not in grouping columns",
        ],
    ),
    (
        SqlState::InvalidColumnReference,
        &[
            "For SELECT DISTINCT",
            "SELECT DISTINCT ON expressions",
            "Order by column out of bounds",
            "Order by index starts",
            "Cannot find column with position",
            "given as column alias",
        ],
    ),
    (
        SqlState::Syntax,
        &[
            "different number of columns",
            "same number of columns",
            "should only return one column",
            "Inconsistent data length",
            "SELECT * with no tables",
            "WITHIN GROUP clauses cannot",
        ],
    ),
    (
        SqlState::WrongObjectType,
        &[
            "WITHIN GROUP",
            "FILTER clause can only",
            "no window function named",
        ],
    ),
    (
        SqlState::DuplicateAlias,
        &["specified more than once", "duplicate qualified field"],
    ),
    (SqlState::UndefinedTable, &["Invalid qualifier"]),
    (SqlState::UndefinedObject, &["is not defined!"]),
    (SqlState::DatatypeMismatch, &["non-boolean predicate"]),
    (SqlState::NegativeLimit, &["LIMIT must be >="]),
    (SqlState::NegativeOffset, &["OFFSET must be >="]),
    (SqlState::InvalidText, &["Cannot cast string"]),
    (
        SqlState::OutOfRange,
        &[
            "Arithmetic overflow",
            "Can't cast value",
            "too large to store",
            "too small to store",
        ],
    ),
];

/// Matches a constant in the name of an expression, such as `Int64(1)`.
static TYPED_CONSTANT: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\b(?:Utf8|U?Int64|Boolean)\(([^()]*)\)").expect("the pattern is valid")
});
/// Matches the first position in the debug text of a syntax tree.
static TREE_POSITION: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"Location\((\d+),(\d+)\)").expect("the pattern is valid"));

/// Converts an error of DataFusion.
pub fn explain_error(error: DataFusionError, context: &ErrorContext<'_>) -> Error {
    explain(&error, context)
}

fn explain(error: &DataFusionError, context: &ErrorContext<'_>) -> Error {
    match error {
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => {
            explain(inner, context)
        }
        DataFusionError::Shared(inner) => explain(inner, context),
        DataFusionError::Collection(errors) if !errors.is_empty() => explain(&errors[0], context),
        DataFusionError::External(inner) => explain_external(inner.as_ref(), context),
        DataFusionError::ArrowError(inner, _) => match inner.as_ref() {
            ArrowError::ExternalError(inner) => explain_external(inner.as_ref(), context),
            ArrowError::OffsetOverflowError(bytes) => Error::Invalid {
                reason: format!(
                    "a column needs {bytes} bytes in one batch, and the limit is {}; use smaller values",
                    i32::MAX
                ),
            },
            other => by_words(&other.to_string()),
        },
        DataFusionError::SQL(..) => syntax_error(error),
        DataFusionError::SchemaError(schema, _) => schema_error(schema),
        DataFusionError::Plan(reason) => plan_error(reason, context),
        // `range` reports a failed allocation instead of ending its worker.
        DataFusionError::Execution(reason)
            if reason.starts_with("Range too large to materialize") =>
        {
            Error::MemoryLimit {
                limit: context.memory_bytes_max,
                reason: "a range is too large".to_owned(),
            }
        }
        DataFusionError::ResourcesExhausted(reason) => {
            let reason = reason.lines().next().unwrap_or_default().to_owned();
            Error::MemoryLimit {
                limit: context.memory_bytes_max,
                reason,
            }
        }
        DataFusionError::NotImplemented(reason)
            if ["Subquery(", "Exists(", "OuterReferenceColumn("]
                .iter()
                .any(|node| reason.contains(node)) =>
        {
            unsupported(
                "this form of subquery",
                "write it as a join; DISTINCT ON selects one row per key",
            )
        }
        DataFusionError::NotImplemented(reason) => not_implemented(reason),
        DataFusionError::Internal(reason) => Error::Internal {
            reason: reason.lines().next().unwrap_or_default().to_owned(),
        },
        DataFusionError::ExecutionJoin(error) => Error::Aborted {
            reason: error.to_string(),
        },
        other => by_words(&other.strip_backtrace()),
    }
}

fn explain_external(
    error: &(dyn std::error::Error + 'static),
    context: &ErrorContext<'_>,
) -> Error {
    match (error.downcast_ref::<Error>(), error.downcast_ref()) {
        (Some(ours), _) => ours.clone(),
        (None, Some(inner)) => explain(inner, context),
        (None, None) => Error::Invalid {
            reason: error.to_string(),
        },
    }
}

fn not_implemented(reason: &str) -> Error {
    let writes = ["Query INSERT ", "Query UPDATE ", "Query DELETE "];
    if writes.iter().any(|start| reason.starts_with(start)) {
        return unsupported(
            "WITH around INSERT, UPDATE or DELETE",
            "move it into the query, as in INSERT INTO t WITH ... SELECT ...",
        );
    }
    if reason.starts_with("FLOOR with datetime") {
        return unsupported("FLOOR of a time", "write date_trunc('hour', time)");
    }
    let mut what = reason.trim_end_matches('.');
    while let Some(rest) = [" supported", " implemented", " yet", " not", " is", " are"]
        .iter()
        .find_map(|word| what.strip_suffix(word))
    {
        what = rest;
    }
    // The rest would be the parser's syntax tree.
    let what = match TREE_POSITION.captures(what) {
        Some(at) => format!("the expression at line {}, column {}", &at[1], &at[2]),
        None if what.contains(" { ") => "an expression of this statement".to_owned(),
        None => what.trim_start_matches("Unsupported ").to_owned(),
    };
    unsupported(&what, "write the query in another way")
}

/// Converts an error of which DataFusion has only a text.
fn by_words(text: &str) -> Error {
    let mut text = text.lines().next().unwrap_or_default();
    while let Some(rest) = (MESSAGE_PREFIXES.iter()).find_map(|prefix| text.strip_prefix(prefix)) {
        text = rest;
    }
    if text.starts_with("Divide by zero") {
        return SqlState::DivisionByZero
            .error("division by zero; use nullif(x, 0) to get null instead");
    }
    if text.starts_with("Scalar subquery returned more than one row") {
        return SqlState::CardinalityViolation.error(
            "more than one row returned by a subquery used as an expression; use an aggregate, or ORDER BY with LIMIT 1",
        );
    }
    if let Some((_, rest)) = text.split_once("While expanding wildcard, column ")
        && let Some((column, _)) = rest.split_once(" must appear")
    {
        return SqlState::Grouping.error(format!(
            "the column {column} must be in GROUP BY or in an aggregate function, such as max"
        ));
    }
    let reason = TYPED_CONSTANT.replace_all(text, "$1").into_owned();
    let has_words = |(_, words): &&(_, &[&str])| words.iter().any(|one| text.contains(one));
    match STATES.iter().find(has_words) {
        Some((state, _)) => state.error(reason),
        None => Error::Invalid { reason },
    }
}

/// Prefixes that DataFusion and Arrow add to messages.
const MESSAGE_PREFIXES: [&str; 9] = [
    "External error: ",
    "Execution error: ",
    "Internal error: ",
    "Error during planning: ",
    "Compute error: ",
    "Cast error: ",
    "Parser error: ",
    "Invalid argument error: ",
    "Arrow error: ",
];

/// Converts an error of the SQL parser.
pub(crate) fn syntax_error(error: &DataFusionError) -> Error {
    let text = error.strip_backtrace();
    let inner = ["SQL error: ", "ParserError(", "TokenizerError("]
        .iter()
        .fold(text.as_str(), |text, prefix| {
            text.strip_prefix(prefix).unwrap_or(text)
        });
    if inner.starts_with("RecursionLimitExceeded") {
        return Error::Syntax {
            reason: format!(
                "it is nested too deeply for the limit of {} levels; simplify it or split it",
                crate::limits::PARSER_DEPTH_MAX
            ),
        };
    }
    let reason = inner
        .strip_suffix(')')
        .filter(|_| inner.len() < text.len())
        .unwrap_or(inner)
        .trim_matches('"');
    Error::Syntax {
        reason: reason.replace("\\\"", "\""),
    }
}

fn schema_error(error: &SchemaError) -> Error {
    match error {
        SchemaError::FieldNotFound {
            field,
            valid_fields,
        } => {
            let relation = field.relation.as_ref().map(ToString::to_string);
            unknown_column(field.name.as_str(), relation.as_deref(), valid_fields)
        }
        SchemaError::AmbiguousReference { field } => SqlState::AmbiguousColumn.error(format!(
            "the column {:?} is in more than one table; write table.column",
            field.name
        )),
        other => by_words(&other.to_string()),
    }
}

fn unknown_column(name: &str, relation: Option<&str>, valid: &[Column]) -> Error {
    let tables: Vec<String> = valid
        .iter()
        .filter_map(|column| {
            column
                .relation
                .as_ref()
                .map(|table| table.table().to_owned())
        })
        .collect();
    if let Some(table) = relation.and_then(|path| path.rsplit('.').next())
        && !valid.is_empty()
        && !tables.iter().any(|other| other.ends_with(table))
    {
        return SqlState::UndefinedTable.error(format!(
            "FROM has no table {table:?} for the column {name:?}; {}",
            hint(table, &tables, "tables")
        ));
    }
    let only = tables
        .first()
        .filter(|first| tables.iter().all(|table| table == *first));
    let table = relation
        .map(|relation| relation.trim_start_matches(TABLE_PREFIX).to_owned())
        .or_else(|| only.cloned());
    let names: Vec<String> = valid.iter().map(|column| column.name.clone()).collect();
    Error::UnknownColumn {
        column: name.to_owned(),
        place: table.map_or_else(String::new, |table| format!(" in {table:?}")),
        // DataFusion lists no candidates for the argument of a function in FROM.
        hint: if names.is_empty() {
            "check its name and the tables in FROM; a function there sees only the tables before it"
                .to_owned()
        } else if let Some(instead) = our_form("column", name) {
            format!("{instead}; {}", hint(name, &names, "columns"))
        } else if names.iter().any(|it| it == millstream_schema::UNDECLARED) {
            format!(
                "{}; a member that the schema does not declare is _undeclared->>'{name}'",
                hint(name, &names, "columns")
            )
        } else {
            hint(name, &names, "columns")
        },
    }
}

fn plan_error(reason: &str, context: &ErrorContext<'_>) -> Error {
    let named = reason
        .strip_prefix("table '")
        .and_then(|rest| rest.split_once("' not found"));
    let Some((table, _)) = named else {
        let function = reason
            .strip_prefix("Invalid function '")
            .or_else(|| reason.strip_prefix("table function '"))
            .and_then(|rest| rest.split_once('\''));
        return match function {
            Some((name, _)) => unknown_function(name),
            None if reason.starts_with("Unsupported") => not_implemented(reason),
            None if reason.contains("subquery can only be used in") => {
                unsupported("a subquery in this place", "compute it in FROM")
            }
            None => by_words(reason),
        };
    };
    let table = table
        .strip_prefix(TABLE_PREFIX)
        .or_else(|| table.strip_prefix("millstream."))
        .unwrap_or(table);
    let table = table.trim_end_matches(crate::LATEST_SUFFIX);
    Error::UnknownTable {
        table: table.to_owned(),
        hint: hint(table, &(context.tables)(), "topics"),
    }
}

fn unknown_function(name: &str) -> Error {
    if ["nextval", "currval", "setval", "lastval"].contains(&name) {
        return no_sequences();
    }
    if has(name, &[Kind::Window]) {
        return SqlState::WrongObjectType.error(format!("the window function {name} needs OVER"));
    }
    let mut near = Vec::from_iter(list_signatures().into_iter().map(|one| one.name));
    near.dedup();
    let edits_max = (name.len() / 3).min(2);
    near.retain(|other| (1..=edits_max).contains(&edit_distance(name, other)));
    near.sort_by_key(|other| edit_distance(name, other));
    near.truncate(CANDIDATES_MAX);
    let instead = match our_form("function", name) {
        Some(instead) => instead.to_owned(),
        None if near.is_empty() => "SHOW FUNCTIONS lists all functions".to_owned(),
        None => format!(
            "did you mean {}? SHOW FUNCTIONS lists all functions",
            near.join(" or ")
        ),
    };
    SqlState::UndefinedFunction.error(format!("function {name:?} does not exist; {instead}"))
}

/// Suggests existing names that are similar to `name`.
fn hint(name: &str, candidates: &[String], what: &str) -> String {
    if let Some(same) = candidates
        .iter()
        .find(|candidate| candidate.eq_ignore_ascii_case(name))
    {
        return format!(
            "did you mean {same:?}? A name with capital letters, dots or dashes needs double quotes"
        );
    }
    if candidates.is_empty() {
        return format!("there are no {what}");
    }
    let mut ranked: Vec<(usize, &String)> = candidates
        .iter()
        .map(|candidate| (edit_distance(name, candidate), candidate))
        .collect();
    ranked.sort();
    ranked.dedup();
    let shown: Vec<String> = ranked
        .iter()
        .take(CANDIDATES_MAX)
        .map(|(_, candidate)| format!("{candidate:?}"))
        .collect();
    let more = if ranked.len() > CANDIDATES_MAX {
        ", ..."
    } else {
        ""
    };
    format!("the {what} are: {}{more}", shown.join(", "))
}

/// Levenshtein distance of two names, ignoring case.
fn edit_distance(a: &str, b: &str) -> usize {
    let start = |name: &str| String::from_iter(name.to_lowercase().chars().take(64));
    strsim::levenshtein(&start(a), &start(b))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_names_come_first() {
        let names = [
            "carrier",
            "origin",
            "dest",
            "distance",
            "dep_delay",
            "arr_delay",
        ]
        .map(str::to_owned);
        assert!(
            hint("dep_dely", &names, "columns")
                .starts_with("the columns are: \"dep_delay\", \"arr_delay\"")
        );
        assert!(
            hint("departuretime", &["departureTime".to_owned()], "columns")
                .contains("needs double quotes")
        );
        assert_eq!(hint("x", &[], "topics"), "there are no topics");
    }

    #[test]
    fn distance_counts_edits() {
        for (a, b, expected) in [
            ("", "", 0),
            ("abc", "abc", 0),
            ("kitten", "sitting", 3),
            ("", "ab", 2),
            ("AB", "ab", 0),
        ] {
            assert_eq!(edit_distance(a, b), expected, "{a} {b}");
        }
    }
}
