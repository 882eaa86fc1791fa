//! PostgreSQL's text form of an array. Arrow casts a text to a list with that text as its only
//! element.

use super::json_forms::text_lists;
use super::kernel::Kernel;
use crate::SqlState;
use crate::statement::unsupported;
use datafusion::common::ScalarValue;

/// Maximum number of elements of an array that a client writes.
pub const ARRAY_ELEMENTS_MAX: usize = 65_536;

pub(super) const KERNELS: &[&Kernel] = &[&TEXT_AS_ARRAY];

/// Reads the outermost dimension. Its elements are arrays if the second argument is true.
pub(crate) static TEXT_AS_ARRAY: Kernel = Kernel {
    name: "text_as_array",
    body: |args| {
        let is_nested = args.constant(1) == Some(&ScalarValue::from(true));
        text_lists(args, |text| {
            elements(text, is_nested).ok_or_else(|| {
                if !is_nested && elements(text, true).is_some() {
                    return unsupported("this array of several dimensions", "add [] to its type");
                }
                SqlState::InvalidText.error(format!(
                    "the text {:?} is not an array of one dimension; write '{{a,b}}' or ARRAY['a', 'b'], or read JSON with jsonb_array_elements_text",
                    format!("{text:.40}")
                ))
            })
        })
    },
};

/// Parses an array of one dimension, such as `{a,"b c",NULL}`.
#[must_use]
pub fn text_array(text: &str) -> Option<Vec<Option<String>>> {
    elements(text, false)
}

fn elements(text: &str, is_nested: bool) -> Option<Vec<Option<String>>> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut elements = Vec::new();
    let next = if is_nested { inner_array } else { text_element };
    while !rest.is_empty() && elements.len() < ARRAY_ELEMENTS_MAX {
        let (element, after) = next(rest)?;
        elements.push(element);
        rest = after;
        if !after.is_empty() {
            rest = after.trim_start().strip_prefix(',')?.trim_start();
            rest.chars().next()?;
        }
    }
    rest.is_empty().then_some(elements)
}

/// Returns the first element and the text after it.
fn text_element(text: &str) -> Option<(Option<String>, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find([',', '{', '}', '"', '\\']);
        let (word, rest) = text.split_at(end.unwrap_or(text.len()));
        let word = Some(word.trim()).filter(|word| !word.is_empty())?;
        let is_null = word.eq_ignore_ascii_case("null");
        return Some(((!is_null).then(|| word.to_owned()), rest));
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

/// Like [`text_element`], for an element in braces.
fn inner_array(text: &str) -> Option<(Option<String>, &str)> {
    let mut rest = text.strip_prefix('{')?;
    let mut depth = 1;
    while depth > 0 {
        rest = &rest[rest.find(['{', '}', '"'])?..];
        if rest.starts_with('"') {
            rest = text_element(rest)?.1;
        } else {
            depth += if rest.starts_with('{') { 1 } else { -1 };
            rest = &rest[1..];
        }
    }
    Some((Some(text.strip_suffix(rest)?.to_owned()), rest))
}
