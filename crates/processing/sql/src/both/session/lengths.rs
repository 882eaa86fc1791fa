//! The lengths of the columns `varchar(n)` and `char(n)`: their marks in a schema, and the check of
//! the values that SQL writes.

use arrow::array::StringArray;
use arrow::datatypes::{Field, FieldRef};
use millstream_schema::{ColumnType, Comparison, LIMITED};
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::iter::repeat_n;
use std::sync::Arc;

/// The types of the columns that have a length, by their names.
pub(crate) type Lengths = BTreeMap<String, ColumnType>;

/// Gives a new column its declared length, if it has one.
pub(crate) fn limited(field: FieldRef, lengths: &Lengths) -> FieldRef {
    let Some(kind) = lengths.get(field.name()) else {
        return field;
    };
    let mut field = kind.field(field.name());
    let marks = field.metadata_mut();
    marks.insert(LIMITED.to_owned(), String::new());
    let text = match kind {
        ColumnType::Array(item) => item.as_ref(),
        other => other,
    };
    if matches!(text, ColumnType::Char(_)) {
        let padded = Comparison::Padded.name().to_owned();
        marks.insert(Comparison::KEYWORD.to_owned(), padded);
    }
    Arc::new(field)
}

/// Fits the JSON texts of a column to its length, as PostgreSQL does: spaces at the end are cut, and
/// `char(n)` is filled with spaces.
pub(crate) fn fitted(texts: StringArray, column: &Field) -> Result<StringArray, String> {
    let kind = ColumnType::of(column);
    let Some(length) = kind.length().map(|length| length as usize) else {
        return Ok(texts);
    };
    let is_padded = Comparison::of(column) == Some(Comparison::Padded);
    let mut all = Vec::with_capacity(texts.iter().len());
    for json in &texts {
        all.push(match json {
            // A text has two quotes, and at least one byte for each character.
            Some(json) if is_padded || json.len() > length + 2 => {
                let mut value = serde_json::from_str(json).map_err(|error| error.to_string())?;
                fit(&mut value, length, is_padded).map_err(|text| {
                    format!(
                        "value too long for type {kind}: {text:.40} has {} characters; shorten it, or cut it with a cast",
                        text.chars().count()
                    )
                })?;
                Some(Cow::Owned(value.to_string()))
            }
            other => other.map(Cow::Borrowed),
        });
    }
    Ok(StringArray::from_iter(all))
}

/// Returns the first text that is too long.
fn fit(value: &mut Value, length: usize, is_padded: bool) -> Result<(), String> {
    match value {
        Value::Array(items) => items
            .iter_mut()
            .try_for_each(|item| fit(item, length, is_padded))?,
        Value::String(text) => match text.char_indices().nth(length).map(|(end, _)| end) {
            Some(end) if text.trim_end_matches(' ').len() > end => return Err(text.clone()),
            Some(end) => text.truncate(end),
            None if is_padded => {
                let missing = length - text.chars().count();
                text.extend(repeat_n(' ', missing));
            }
            None => {}
        },
        _ => {}
    }
    Ok(())
}
