//! Gives the cells of `INSERT ... VALUES` the types of their columns. By itself, `VALUES` finds one
//! type for all cells of a column, which turns `('007'), (8)` into numbers and floats into
//! decimals.

use super::{Insert, Words, records};
use crate::Error;
use crate::topic::layout::{KEY, VALUE};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::Token;
use millstream_schema::{JSON_TEXT, SchemaLookup, value_subject};
use millstream_sql_dialect::unsupported;
use serde_json::Value;
use std::cell::LazyCell;

/// Rewrites a query that is only a list of rows, and returns all others unchanged.
pub(super) fn rewrite(insert: &Insert, schemas: &dyn SchemaLookup) -> Result<String, Error> {
    let query = insert.query.as_str();
    let columns = records::target_columns(insert, schemas)?;
    let defaults = LazyCell::new(|| fields_with_defaults(&insert.topic, schemas));
    let mut words = Words::new(query)?;
    let mut rows: Vec<String> = Vec::new();
    let mut has_row = words.skip_over("VALUES");
    while has_row {
        let cells = words.list(|words| Ok((words.offset(), words.item(), words.offset())))?;
        let mut row: Vec<String> = Vec::new();
        for (index, (start, tokens, end)) in cells.into_iter().enumerate() {
            let mut text = &query[start..end];
            if is_default(&tokens) {
                if let Some(column) = columns
                    .get(index)
                    .filter(|one| defaults.contains(one.name()))
                {
                    let what = format!("DEFAULT for the Avro field {:?}", column.name());
                    return Err(unsupported(&what, "leave the column out of the INSERT"));
                }
                text = "NULL";
            }
            if let Some(column) = columns
                .get(index)
                .filter(|column| column.data_type().is_temporal())
                && matches!(
                    &tokens[..],
                    [Token::Number(..)] | [Token::Minus, Token::Number(..)]
                )
            {
                let name = column.name();
                let reason = format!(
                    "a number is not a time; for the column {name:?} write to_timestamp(seconds)"
                );
                return Err(Error::Invalid { reason });
            }
            row.push(
                columns
                    .get(index)
                    .map_or_else(|| text.to_owned(), |column| cell(text, &tokens, column)),
            );
        }
        rows.push(format!("({})", row.join(",")));
        has_row = words.skip_over(",");
    }
    if rows.is_empty() || words.end().is_err() {
        return Ok(query.to_owned());
    }
    Ok(format!("VALUES {}", rows.join(",")))
}

/// Returns whether a value is the word `DEFAULT`. It means NULL, because tables have no defaults.
pub(super) fn is_default(value: &[Token]) -> bool {
    matches!(value, [Token::Word(word)] if word.keyword == Keyword::DEFAULT)
}

/// Returns the fields of an Avro schema whose default is not null.
fn fields_with_defaults(topic: &str, schemas: &dyn SchemaLookup) -> Vec<String> {
    let latest = schemas.latest(&value_subject(topic));
    let schema: Value = latest
        .and_then(|latest| serde_json::from_str(&latest.text).ok())
        .unwrap_or_default();
    let fields = schema["fields"].as_array().into_iter().flatten();
    let fields = fields.filter(|field| !field["default"].is_null());
    fields
        .filter_map(|field| field["name"].as_str().map(str::to_owned))
        .collect()
}

/// Decimals pass as text, which keeps all their digits.
fn cell(text: &str, tokens: &[Token], column: &FieldRef) -> String {
    let data_type = column.data_type();
    let is_text = data_type.is_string() || data_type.is_decimal();
    let takes_any_type =
        [KEY, VALUE].contains(&column.name().as_str()) || column.metadata().contains_key(JSON_TEXT);
    let sign = if tokens.first() == Some(&Token::Minus) {
        "-"
    } else {
        ""
    };
    match tokens {
        _ if matches!(data_type, DataType::Timestamp(_, None)) => {
            format!("CAST({text} AS timestamp)")
        }
        _ if matches!(data_type, DataType::Timestamp(..)) => {
            format!("CAST({text} AS timestamptz)")
        }
        _ if *data_type == DataType::Date32 => format!("CAST({text} AS date)"),
        _ if data_type.is_binary() => format!("CAST({text} AS bytea)"),
        _ if data_type.is_floating() => format!("CAST({text} AS float8)"),
        [Token::Number(digits, _)] | [Token::Minus, Token::Number(digits, _)] => {
            match digits.split_once('.') {
                _ if is_text => format!("'{sign}{digits}'"),
                Some((whole, zeros))
                    if data_type.is_integer() && zeros.bytes().all(|digit| digit == b'0') =>
                {
                    format!("{sign}0{whole}")
                }
                _ => text.to_owned(),
            }
        }
        [Token::SingleQuotedString(_)] => text.to_owned(),
        _ if is_text && !takes_any_type => format!("CAST({text} AS text)"),
        _ => text.to_owned(),
    }
}
