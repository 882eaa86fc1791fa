//! PostgreSQL's text form of an array. Arrow casts a text to a list with that text as its only
//! element.

use super::by_row::{ByRow, Definition, Row, Type, invalid, text_list, texts_field};
use crate::Error;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, ScalarUDF};

/// Maximum number of elements of an array that a client writes.
pub const ARRAY_ELEMENTS_MAX: usize = 65_536;

/// The function behind the cast of a text to an array.
pub(super) const TEXT_AS_ARRAY: Definition = Definition {
    name: "text_as_array",
    usage: "text",
    arguments: &[Type::Text],
    required: 1,
    returns: texts_field,
    body: text_as_array,
};

pub(crate) fn parsed_array(text: Expr) -> Expr {
    ScalarUDF::new_from_impl(ByRow::new(TEXT_AS_ARRAY)).call(vec![text])
}

/// Parses an array of one dimension, such as `{a,"b c",NULL}`.
#[must_use]
pub fn text_array(text: &str) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut elements = Vec::new();
    while !rest.is_empty() && elements.len() < ARRAY_ELEMENTS_MAX {
        let (element, after) = text_element(rest)?;
        elements.push(element);
        rest = if after.is_empty() {
            after
        } else {
            after.trim_start().strip_prefix(',')?.trim_start()
        };
    }
    rest.is_empty().then_some(elements)
}

/// Returns the first element and the text after it.
fn text_element(text: &str) -> Option<(Option<String>, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (word, rest) = text.split_at(text.find([',', '{', '"', '\\']).unwrap_or(text.len()));
        return Some((
            Some(word.trim().to_owned()).filter(|word| !word.eq_ignore_ascii_case("null")),
            rest,
        ));
    };
    let mut characters = quoted.chars();
    let mut element = String::new();
    loop {
        match characters.next()? {
            '"' => return Some((Some(element), characters.as_str())),
            '\\' => element.push(characters.next()?),
            other => element.push(other),
        }
    }
}

fn text_as_array(row: &mut Row<'_>) -> Result<Option<ScalarValue>, Error> {
    let text = row.text(0);
    let elements = text_array(text).ok_or_else(|| {
        let start = String::from_iter(text.chars().take(40));
        invalid(format!(
            "the text {start:?} is not an array of one dimension; write '{{a,b}}' or ARRAY['a', 'b'], or read JSON with jsonb_array_elements_text"
        ))
    })?;
    let elements = Vec::from_iter(elements.iter().map(Option::as_deref));
    Ok(Some(text_list(elements)))
}
