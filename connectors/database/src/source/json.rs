//! Writes the texts of values as JSON, in the format `row`.

use super::{Type, Unfit};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::io::Write;

pub(super) const DATE: Unfit = Unfit("a date from year 1 to 9999");
pub(super) const FINITE: Unfit = Unfit("a finite number");
const ARRAY: Unfit = Unfit("an array with one dimension that starts at index 1");

/// Appends a JSON string.
pub fn string(text: &[u8], out: &mut Vec<u8>) {
    out.reserve(text.len() + 2);
    out.push(b'"');
    let mut rest = text;
    while let Some(at) = rest
        .iter()
        .position(|byte| *byte < b' ' || *byte == b'"' || *byte == b'\\')
    {
        out.extend_from_slice(&rest[..at]);
        match rest[at] {
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\t' => out.extend_from_slice(b"\\t"),
            b'\r' => out.extend_from_slice(b"\\r"),
            byte @ (b'"' | b'\\') => out.extend_from_slice(&[b'\\', byte]),
            byte => drop(write!(out, "\\u{byte:04X}")),
        }
        rest = &rest[at + 1..];
    }
    out.extend_from_slice(rest);
    out.push(b'"');
}

/// Appends a JSON integer.
pub fn integer(value: i64, out: &mut Vec<u8>) {
    let mut digits = [0; 20];
    let mut start = digits.len();
    let mut rest = value.unsigned_abs();
    loop {
        start -= 1;
        digits[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        out.push(b'-');
    }
    out.extend_from_slice(&digits[start..]);
}

/// Appends bytes as a JSON string in base64.
pub fn base64(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    let written = STANDARD.encode_slice(bytes, &mut out[start..]);
    out.truncate(start + written.unwrap_or_default());
    out.push(b'"');
}

/// Returns the bytes of a value of [`Type::Bytes`].
///
/// # Errors
/// The text is not hexadecimal.
pub fn unhex(text: &[u8]) -> Result<Vec<u8>, Unfit> {
    const HEX: Unfit = Unfit("hexadecimal digits");
    let digit = |byte: u8| char::from(byte).to_digit(16).ok_or(HEX);
    let digits = text.strip_prefix(b"\\x").ok_or(HEX)?;
    let mut bytes = Vec::with_capacity(digits.len() / 2);
    for pair in digits.as_chunks::<2>().0 {
        bytes.push((digit(pair[0])? << 4 | digit(pair[1])?) as u8);
    }
    Ok(bytes)
}

/// Appends a value in the format `row`.
///
/// # Errors
/// The value is outside of what the registered schema can describe.
pub fn value(kind: &Type, text: &[u8], out: &mut Vec<u8>) -> Result<(), Unfit> {
    match kind {
        Type::Boolean if text == b"t" => out.extend_from_slice(b"true"),
        Type::Boolean => out.extend_from_slice(b"false"),
        Type::Float32 | Type::Float64 if !is_finite(text) => string(text, out),
        Type::Int16 | Type::Int32 | Type::Int64 | Type::Float32 | Type::Float64 => {
            out.extend_from_slice(text);
        }
        Type::Decimal { .. } if !is_finite(text) => return Err(FINITE),
        Type::Decimal { .. } => out.extend(text.iter().filter(|byte| !matches!(byte, b'$' | b','))),
        Type::Text | Type::Json if std::str::from_utf8(text).is_err() => {
            return Err(Unfit("text in UTF-8"));
        }
        Type::Text | Type::Json | Type::Uuid | Type::Numeric { .. } | Type::Time { .. } => {
            string(text, out);
        }
        Type::Bytes => base64(&unhex(text)?, out),
        Type::Date if text.len() != 10 || text[4] != b'-' => return Err(DATE),
        Type::Date => string(text, out),
        Type::Timestamp { .. } => {
            open_timestamp(text, out)?;
            out.push(b'"');
        }
        Type::TimestampTz { .. } => {
            open_timestamp(text, out)?;
            out.extend_from_slice(b"Z\"");
        }
        Type::Array(item) => return array(text, out, &|text, out| value(item, text, out)),
    }
    Ok(())
}

pub(super) fn is_finite(number: &[u8]) -> bool {
    number.last().is_some_and(u8::is_ascii_digit)
}

/// Appends a timestamp as a string without time zone and closing quote. Returns the number of
/// characters after the seconds.
pub(super) fn open_timestamp(text: &[u8], out: &mut Vec<u8>) -> Result<usize, Unfit> {
    let text = text.strip_suffix(b"+00").unwrap_or(text);
    if text.len() < 19 || text[4] != b'-' || !is_finite(text) {
        return Err(DATE);
    }
    out.push(b'"');
    out.extend_from_slice(&text[..10]);
    out.push(b'T');
    out.extend_from_slice(&text[11..]);
    Ok(text.len() - 19)
}

type WriteItem<'a> = &'a dyn Fn(&[u8], &mut Vec<u8>) -> Result<(), Unfit>;

/// Appends PostgreSQL's text of an array as a JSON array.
pub(super) fn array(text: &[u8], out: &mut Vec<u8>, item: WriteItem<'_>) -> Result<(), Unfit> {
    let inner = text.strip_prefix(b"{").and_then(|t| t.strip_suffix(b"}"));
    let mut rest = inner.ok_or(ARRAY)?;
    let mut unquoted = Vec::new();
    out.push(b'[');
    while let Some(first) = rest.first() {
        let end = match first {
            b'{' => return Err(ARRAY),
            b'"' => {
                let end = unquote(rest, &mut unquoted).ok_or(ARRAY)?;
                item(&unquoted, out)?;
                end
            }
            _ => {
                let end = rest.iter().position(|byte| *byte == b',');
                let end = end.unwrap_or(rest.len());
                match &rest[..end] {
                    b"NULL" => out.extend_from_slice(b"null"),
                    text => item(text, out)?,
                }
                end
            }
        };
        rest = rest.get(end + 1..).unwrap_or_default();
        if !rest.is_empty() {
            out.push(b',');
        }
    }
    out.push(b']');
    Ok(())
}

/// Replaces `out` by the content of the quoted text at the start, in which a backslash escapes the
/// next byte. Returns the length of the quoted text.
pub fn unquote(text: &[u8], out: &mut Vec<u8>) -> Option<usize> {
    out.clear();
    let mut at = 1;
    loop {
        match *text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => {
                at += 1;
                out.push(*text.get(at)?);
            }
            byte => out.push(byte),
        }
        at += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(kind: &Type, text: &str) -> Option<String> {
        let mut out = Vec::new();
        value(kind, text.as_bytes(), &mut out).ok()?;
        String::from_utf8(out).ok()
    }

    #[test]
    fn values_outside_of_their_schema_are_unfit() {
        let integers = Type::Array(Box::new(Type::Int32));
        for (kind, text) in [
            (&Type::decimal(10, 2), "NaN"),
            (&Type::Date, "infinity"),
            (&Type::Date, "0044-03-15 BC"),
            (&Type::Date, "10000-01-01"),
            (&Type::Timestamp { precision: 6 }, "-infinity"),
            (
                &Type::TimestampTz { precision: 6 },
                "0044-03-15 10:00:00+00 BC",
            ),
            (&integers, "{{1},{2}}"),
            (&integers, "[0:1]={1,2}"),
        ] {
            assert_eq!(written(kind, text), None, "{text}");
        }
    }

    #[test]
    fn quoted_items_of_arrays_are_texts() {
        let texts = Type::Array(Box::new(Type::Text));
        assert_eq!(
            written(&texts, r#"{NULL,"NULL","a,\"b\\",""}"#).unwrap(),
            r#"[null,"NULL","a,\"b\\",""]"#
        );
    }
}
