//! Finds the rows of JSON that does not have one row per line: the elements of an array, and values
//! that span lines. The start of a text decides its layout, which is stored with the position.

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A JSON line that was cut off can take the next line as a value, so its error can be this late.
const BROKEN_LINES_MAX: usize = 3;

/// Arrangement of the rows after a position. Stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Layout {
    /// A line end separates rows.
    #[default]
    Lines,
    /// JSON whose first value was not seen yet.
    Undecided,
    /// Outside of an array. An object is a row, and `[` starts an array.
    Values,
    /// Inside of an array, whose elements are rows.
    Array,
}

/// The first bytes of a JSON text.
pub(crate) struct Start<'a> {
    pub text: &'a [u8],
    /// Name of the file. It decides if the content can be both an array and a line of JSON lines.
    pub name: &'a str,
    /// Set if the decision cannot wait for more text.
    pub is_final: bool,
    /// Set for a file that is followed.
    pub may_grow: bool,
}

impl Start<'_> {
    pub fn layout(&self) -> Layout {
        let text = self.text.trim_ascii_start();
        let first_line = text
            .split(|byte| matches!(byte, b'\n' | b'\r'))
            .next()
            .unwrap_or_default();
        let has_line_end = first_line.len() < text.len();
        let is_alone = has_line_end && first_line.trim_ascii().len() == 1;
        let is_array = text.starts_with(b"[");
        let spans_lines = match first_value(without_open_end(text)) {
            _ if text.is_empty() && !self.is_final => return Layout::Undecided,
            _ if !is_array && !text.starts_with(b"{") => false,
            _ if is_array && is_alone => true,
            Ok(len) if len > first_line.len() => true,
            Ok(_) if !is_array || !text[first_line.len()..].trim_ascii().is_empty() => false,
            Ok(_) if !self.is_final && !self.may_grow => return Layout::Undecided,
            Ok(_) => self.has_rows_in_one_line(text),
            Err(error) if error.line() > BROKEN_LINES_MAX => true,
            Err(error) if !error.is_eof() => false,
            Err(_) if !self.is_final => return Layout::Undecided,
            Err(_) => is_alone || (is_array && self.has_rows_in_one_line(text)),
        };
        if spans_lines {
            Layout::Values
        } else {
            Layout::Lines
        }
    }

    /// Returns whether an array without a line end so far can also be the first of many lines.
    pub fn is_ambiguous(&self) -> bool {
        let text = self.text.trim_ascii_start();
        self.layout() == Layout::Values
            && !self.is_named_json()
            && !text.iter().any(|byte| matches!(byte, b'\n' | b'\r'))
    }

    fn is_named_json(&self) -> bool {
        let name = self.name.rsplit('/').next().unwrap_or_default();
        name.split('.')
            .any(|part| part.eq_ignore_ascii_case("json"))
    }

    /// Returns whether an array on the only known line has the rows, and is not the first row.
    fn has_rows_in_one_line(&self, array: &[u8]) -> bool {
        let has_objects = matches!(array[1..].trim_ascii_start(), [b'{' | b']', ..]);
        if self.may_grow {
            self.is_named_json() && has_objects
        } else {
            self.is_named_json() || has_objects
        }
    }
}

impl Layout {
    pub(crate) fn is_lines(&self) -> bool {
        *self == Self::Lines
    }

    /// Passes the commas and brackets before the next row, and returns their length.
    pub(crate) fn skip_separators(&mut self, text: &[u8]) -> usize {
        let separators = text.iter().take_while(|byte| {
            match (*self, **byte) {
                (Self::Values, b'[') => *self = Self::Array,
                (Self::Array, b']') => *self = Self::Values,
                (_, byte) => return byte == b',' || byte.is_ascii_whitespace(),
            }
            true
        });
        separators.count()
    }
}

/// Returns the length of the first value.
pub(crate) fn first_value(text: &[u8]) -> serde_json::Result<usize> {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
    values.next().transpose()?;
    Ok(values.byte_offset())
}

/// Returns the length of a JSON object that another one follows, as in Firehose's `{…}{…}`.
pub(crate) fn first_object(text: &[u8]) -> Option<usize> {
    let (first, rest) = text.split_at(first_value(text).ok()?);
    (first.ends_with(b"}") && rest.trim_ascii_start().starts_with(b"{")).then_some(first.len())
}

/// Returns whether a text starts with an array or object that is not the first cell of a CSV row.
pub(crate) fn is_json(text: &[u8]) -> bool {
    let text = without_open_end(text.trim_ascii_start());
    let is_whole_row = |len: usize| !matches!(text[len..], [b',' | b';' | b'\t' | b'|' | b' ', ..]);
    matches!(text, [b'[' | b'{', _, ..])
        && first_value(text).map_or_else(|error| error.is_eof(), is_whole_row)
}

/// Removes a number or a CRLF that the next block may continue.
pub(crate) fn without_open_end(text: &[u8]) -> &[u8] {
    let last = text
        .iter()
        .rposition(|byte| !b"0123456789+-.eE\r".contains(byte));
    &text[..last.map_or(0, |at| at + 1)]
}

/// Removes the line ends and the indentation of valid JSON, whose strings cannot have a line end.
pub(crate) fn on_one_line(value: &[u8]) -> Cow<'_, [u8]> {
    if !value.contains(&b'\n') && !value.contains(&b'\r') {
        return value.into();
    }
    let lines = value.split(|byte| matches!(byte, b'\n' | b'\r'));
    lines.flat_map(<[u8]>::trim_ascii).copied().collect()
}
