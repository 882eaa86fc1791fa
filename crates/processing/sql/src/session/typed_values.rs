//! Gives the cells of `INSERT ... VALUES` the types of their columns. By itself, `VALUES` finds one
//! type for all cells of a column, which turns `('007'), (8)` into numbers and floats into
//! decimals.

use super::Words;
use crate::Error;
use crate::topic::layout::{KEY, VALUE};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::sql::sqlparser::tokenizer::Token;
use millstream_schema::JSON_TEXT;

/// Rewrites a query that is only a list of rows, and returns all others unchanged.
pub(super) fn rewrite(query: &str, columns: &[FieldRef]) -> Result<String, Error> {
    let mut words = Words::new(query)?;
    let mut rows: Vec<String> = Vec::new();
    let mut has_row = words.skip_over("VALUES");
    while has_row {
        let cells = words.list(|words| Ok((words.offset(), words.item(), words.offset())))?;
        let mut row: Vec<String> = Vec::new();
        for (index, (start, tokens, end)) in cells.into_iter().enumerate() {
            let text = &query[start..end];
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
            format!("CAST({text} AS timestamp(6))")
        }
        _ if matches!(data_type, DataType::Timestamp(..)) => {
            format!("CAST({text} AS timestamptz(6))")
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
