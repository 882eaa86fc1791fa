//! Converts DataFusion's errors to messages that name the missing object, its place and existing
//! alternatives. Only this module reads the words of those errors.

use crate::foreign::our_form;
use crate::statement::{no_sequences, unsupported};
use crate::{Error, SqlState};
use arrow::error::ArrowError;
use datafusion::common::{Column, SchemaError};
use datafusion::error::DataFusionError;
use regex::{Captures, Regex};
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

/// Matches the name of a type without or with parameters, or a remark that repeats it.
static ARROW_TYPE: LazyLock<Regex> = LazyLock::new(|| {
    let plain = r"\b(Utf8(?:View)?|LargeUtf8|Int16|Int32|U?Int64|Float32|Float64|Boolean|Date32)\b";
    let with_parameters = r"\b(Decimal(?:128)?|Timestamp|Time64|Interval|Duration)\([^()]*\)";
    let remark = r" \(DataType: (?:[^()]|\([^()]*\))*\)\.?";
    Regex::new(&[plain, with_parameters, remark].join("|")).expect("the pattern is valid")
});
/// Matches the first position in the debug text of a syntax tree.
static TREE_POSITION: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"Location\((\d+),(\d+)\)").expect("the pattern is valid"));

/// Converts an error of DataFusion.
pub fn explain_error(error: DataFusionError, context: &ErrorContext<'_>) -> Error {
    match error {
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => {
            explain_error(*inner, context)
        }
        DataFusionError::Shared(inner) => explain_ref(inner.as_ref(), context),
        DataFusionError::Collection(errors) => match errors.into_iter().next() {
            Some(first) => explain_error(first, context),
            None => Error::Internal {
                reason: "an empty list of errors".to_owned(),
            },
        },
        DataFusionError::External(inner) => match inner.downcast::<Error>() {
            Ok(ours) => *ours,
            Err(other) => match other.downcast::<DataFusionError>() {
                Ok(inner) => explain_error(*inner, context),
                Err(other) => Error::Invalid {
                    reason: other.to_string(),
                },
            },
        },
        other => explain_ref(&other, context),
    }
}

fn explain_ref(error: &DataFusionError, context: &ErrorContext<'_>) -> Error {
    match error {
        DataFusionError::Context(_, inner) | DataFusionError::Diagnostic(_, inner) => {
            explain_ref(inner, context)
        }
        DataFusionError::Shared(inner) => explain_ref(inner, context),
        DataFusionError::External(inner) => match inner.downcast_ref::<Error>() {
            Some(ours) => ours.clone(),
            None => Error::Invalid {
                reason: inner.to_string(),
            },
        },
        DataFusionError::SQL(..) => syntax_error(error),
        DataFusionError::SchemaError(schema, _) => schema_error(schema),
        DataFusionError::Plan(reason)
            if reason.contains("to grouping function is not in") && reason.contains("json") =>
        {
            unsupported(
                "grouping of a JSON value",
                "cast it to text in a subquery, and group by that column",
            )
        }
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
        DataFusionError::ArrowError(error, _) => arrow_error(error),
        other => invalid(strip_prefixes(&other.strip_backtrace())),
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
    if reason.starts_with("Conflicting ordering requirements") {
        return unsupported(
            "a different ORDER BY in each of these aggregates",
            "write string_agg as array_to_string(array_agg(x ORDER BY y), ',')",
        );
    }
    if reason.starts_with("FLOOR with datetime") {
        return unsupported("FLOOR of a time", "write date_trunc('hour', time)");
    }
    let mut what = reason.trim_end_matches('.');
    while let Some(rest) = [" supported", " yet", " not", " is"]
        .iter()
        .find_map(|word| what.strip_suffix(word))
    {
        what = rest;
    }
    let what = match what.strip_prefix("Unsupported SQL type ") {
        Some(name) if name.to_ascii_lowercase().contains("serial") => return no_sequences(),
        Some(name) => format!("the type {name}"),
        // The rest would be the parser's syntax tree.
        None if what.contains(" { ") => match TREE_POSITION.captures(what) {
            Some(at) => format!("the expression at line {}, column {}", &at[1], &at[2]),
            None => "an expression of this statement".to_owned(),
        },
        None => with_sql_types(what.trim_start_matches("Unsupported ")),
    };
    Error::Unsupported {
        what,
        instead: "write the query in another way".to_owned(),
    }
}

/// Replaces Arrow's names of types in a message that quotes no values.
fn with_sql_types(message: &str) -> String {
    let named = ARROW_TYPE.replace_all(message, |found: &Captures<'_>| {
        let name = found.get(1).or_else(|| found.get(2));
        match name.map_or("", |name| name.as_str()) {
            "Utf8" | "Utf8View" | "LargeUtf8" => "text",
            "Int16" => "smallint",
            "Int32" => "integer",
            "Int64" | "UInt64" => "bigint",
            "Float32" => "real",
            "Float64" => "double precision",
            "Boolean" => "boolean",
            "Date32" => "date",
            "Decimal" | "Decimal128" => "numeric",
            "Timestamp" => "timestamp",
            "Time64" => "time",
            "Interval" | "Duration" => "interval",
            _ => "",
        }
    });
    named.into_owned()
}

fn arrow_error(error: &ArrowError) -> Error {
    let reason = match error {
        ArrowError::OffsetOverflowError(bytes) => format!(
            "a column needs {bytes} bytes in one batch, and the limit is {}; use smaller values",
            i32::MAX
        ),
        ArrowError::CastError(text) => match text.rsplit_once(" to value of ") {
            Some((value, to)) => format!("{value} to value of {}", with_sql_types(to)),
            None => strip_prefixes(&error.to_string()),
        },
        other => strip_prefixes(&other.to_string()),
    };
    invalid(reason)
}

/// Some of DataFusion's operators pass on only the text of Arrow's error.
fn invalid(reason: String) -> Error {
    if reason.starts_with("Divide by zero") {
        return SqlState::DivisionByZero
            .error("division by zero; use nullif(x, 0) to get null instead");
    }
    Error::Invalid { reason }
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

/// Removes the prefixes of a message.
fn strip_prefixes(text: &str) -> String {
    // The message is from a function that checks its own arguments.
    let ours = text
        .split_once("user-defined coercion failed with: ")
        .map(|(_, ours)| ours);
    let mut text = ours.map_or(text, |ours| {
        ours.split(". No function matches").next().unwrap_or(ours)
    });
    while let Some(rest) = MESSAGE_PREFIXES
        .iter()
        .find_map(|prefix| text.strip_prefix(prefix))
    {
        text = rest;
    }
    text.lines().next().unwrap_or_default().to_owned()
}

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
            reason: "it is nested too deeply; simplify it or split it".to_owned(),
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
        SchemaError::AmbiguousReference { field } => Error::Invalid {
            reason: format!(
                "the column {:?} is in more than one table; write table.column",
                field.name
            ),
        },
        other => Error::Invalid {
            reason: other.to_string(),
        },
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
            Some(("nextval" | "currval" | "setval" | "lastval", _)) => no_sequences(),
            Some((name, _)) => SqlState::UndefinedFunction.error(format!(
                "function {name:?} does not exist; {}",
                our_form("function", name).unwrap_or("SHOW FUNCTIONS lists all functions")
            )),
            None => invalid(with_sql_types(&strip_prefixes(reason))),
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
