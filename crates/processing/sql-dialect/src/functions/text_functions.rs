//! Functions on texts that DataFusion lacks, or in which it has other limits than PostgreSQL.

use super::by_row::Type::{Integer, Text};
use super::by_row::{Answer, Definition, Row, text_field};
use super::kernel::{Kernel, map_texts};
use crate::{Error, SqlState};
use arrow::array::{AsArray, StringArray};
use arrow::datatypes::Int64Type;
use datafusion::common::Result;
use std::sync::Arc;

/// Most characters of the result of `lpad` and `rpad`, as in PostgreSQL.
const PADDED_CHARACTERS_MAX: i64 = (1 << 28) - 2;

pub(super) const KERNELS: &[&Kernel] = &[&UNPADDED, &LIMITED, &CHECKED_COUNT, &LIKE_PATTERN];

/// Removes the spaces at the end of a `character`.
pub(crate) static UNPADDED: Kernel = Kernel {
    name: "unpadded",
    body: |args| map_texts::<StringArray, _>(&args.column(0)?, |it| Ok(it.trim_end_matches(' '))),
};

/// `limited_text(text, length)` cuts a text after a number of characters.
pub(crate) static LIMITED: Kernel = Kernel {
    name: "limited_text",
    body: |args| {
        let length = args.column(1)?.as_primitive::<Int64Type>().value(0);
        map_texts::<StringArray, _>(&args.column(0)?, |text| Ok(split_after(text, length).0))
    },
};

/// `checked_count(count, function)` prepares a length or position for DataFusion's function.
pub(crate) static CHECKED_COUNT: Kernel = Kernel {
    name: "checked_count",
    body: |args| {
        let function = args.text(1);
        let counts = args.column(0)?;
        let counts = counts.as_primitive::<Int64Type>();
        let checked = counts.try_unary::<_, Int64Type, _>(|count| checked_count(count, function));
        Ok(Arc::new(checked?))
    },
};

/// `like_pattern(pattern, escape)` makes the backslash the escape character of a pattern.
pub(crate) static LIKE_PATTERN: Kernel = Kernel {
    name: "like_pattern",
    body: |args| {
        let escape = args.text(1);
        map_texts::<StringArray, _>(&args.column(0)?, |pattern| like_pattern(pattern, escape))
    },
};

pub(super) const ALL: [Definition; 2] = [
    Definition {
        name: "overlay",
        arguments: &[Text, Text, Integer, Integer],
        returns: text_field,
        body: overlay,
    },
    Definition {
        name: "chr",
        arguments: &[Integer],
        returns: text_field,
        body: character,
    },
];

fn checked_count(count: i64, function: &str) -> Result<i64, Error> {
    let (state, expected) = match function {
        "substr" if count < 0 => (SqlState::NegativeSubstring, "a length of at least 0"),
        "split_part" if count == 0 => (SqlState::InvalidParameter, "a position other than 0"),
        "lpad" | "rpad" if count > PADDED_CHARACTERS_MAX => {
            (SqlState::TooLarge, "a smaller length")
        }
        "lpad" | "rpad" => return Ok(count.max(0)),
        _ => return Ok(count),
    };
    Err(state.error(format!("{function} got {count}; expected {expected}")))
}

fn like_pattern(pattern: &str, escape: &str) -> Result<String, Error> {
    let mut converted = String::new();
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        let plain = if escape.starts_with(character) {
            characters.next().ok_or_else(|| {
                SqlState::InvalidEscape.error(format!(
                    "the LIKE pattern {pattern:?} ends with its escape character; write that twice"
                ))
            })?
        } else if character == '\\' {
            character
        } else {
            converted.push(character);
            continue;
        };
        if matches!(plain, '%' | '_' | '\\') {
            converted.push('\\');
        }
        converted.push(plain);
    }
    Ok(converted)
}

fn overlay(row: &mut Row<'_>) -> Answer {
    let (text, placed) = (row.text(0), row.text(1));
    let start = row.integer(2).unwrap_or_default();
    if start < 1 {
        let reason = format!("overlay starts at {start}; expected at least 1");
        return Err(SqlState::NegativeSubstring.error(reason));
    }
    let count = row.integer(3);
    let end = start + count.unwrap_or_else(|| placed.chars().count() as i64);
    if i32::try_from(end).is_err() {
        let reason = format!("overlay ends at {end}, which is out of range for integer");
        return Err(SqlState::OutOfRange.error(reason));
    }
    let (before, _) = split_after(text, start - 1);
    let (_, after) = split_after(text, end - 1);
    Ok(Some([before, placed, after].concat().into()))
}

fn character(row: &mut Row<'_>) -> Answer {
    let code = row.integer(0).unwrap_or_default();
    let state = match u32::try_from(code).map(char::from_u32) {
        Ok(Some(character @ '\u{1}'..)) => return Ok(Some(character.to_string().into())),
        Ok(_) => SqlState::TooLarge,
        Err(_) => SqlState::InvalidParameter,
    };
    Err(state.error(format!("chr got {code}; expected the code of a character")))
}

/// Splits a text after a number of characters, or at its nearest end.
fn split_after(text: &str, count: i64) -> (&str, &str) {
    let next = text.char_indices().nth(count.try_into().unwrap_or(0));
    text.split_at(next.map_or(text.len(), |(at, _)| at))
}
