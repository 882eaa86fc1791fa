//! PostgreSQL's text form of `bytea`. Arrow's casts copy the bytes of a text.

use super::by_row::{ByRow, Definition, Row, Type, field, invalid, text_field};
use crate::Error;
use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::{Expr, ScalarUDF};
use millstream_schema::rows::record_bytes;

const INPUT: Definition = Definition {
    name: "byteain",
    usage: "text",
    arguments: &[Type::Text],
    required: 1,
    returns: || field(DataType::Binary),
    body: |row| Ok(Some(ScalarValue::Binary(Some(parse_bytea(row.text(0))?)))),
};

const OUTPUT: Definition = Definition {
    name: "byteaout",
    usage: "bytea",
    arguments: &[Type::Bytes],
    required: 1,
    returns: text_field,
    body: |row| Ok(Some(format!("\\x{}", hex::encode(row.bytes(0))).into())),
};

const LENGTH: Definition = Definition {
    name: "byteaoctetlen",
    returns: || field(DataType::Int32),
    body: |row| Ok(i32::try_from(row.bytes(0).len()).ok().map(Into::into)),
    ..OUTPUT
};

const KEY_INPUT: Definition = Definition {
    name: "byteakeyin",
    body: |row| Ok(Some(ScalarValue::Binary(Some(record_bytes(row.text(0)))))),
    ..INPUT
};

pub(super) const ALL: [Definition; 6] = [
    INPUT,
    KEY_INPUT,
    OUTPUT,
    LENGTH,
    Definition {
        name: "convert_to",
        usage: "text, 'UTF8'",
        arguments: &[Type::Text, Type::Text],
        required: 2,
        body: convert_to,
        ..INPUT
    },
    Definition {
        name: "convert_from",
        usage: "bytea, 'UTF8'",
        arguments: &[Type::Bytes, Type::Text],
        required: 2,
        body: convert_from,
        ..OUTPUT
    },
];

/// Parses `\x` with hexadecimal digits, or a text with the escapes `\\` and `\ooo`.
///
/// # Errors
/// The text has neither form.
pub fn parse_bytea(text: &str) -> Result<Vec<u8>, Error> {
    let bytes = match text.strip_prefix("\\x") {
        Some(digits) => hex::decode(String::from_iter(digits.split_ascii_whitespace())).ok(),
        None => unescape(text),
    };
    bytes.ok_or_else(|| {
        let start = String::from_iter(text.chars().take(40));
        invalid(format!(
            "the text {start:?} is not a bytea; write '\\x00ff', or convert_to(text, 'UTF8') for the bytes of a text"
        ))
    })
}

pub(crate) fn from_text(text: &Expr) -> Expr {
    call(INPUT, text)
}

/// Returns the argument of an expression that [`from_text`] has made.
pub(crate) fn text_of(bytes: &Expr) -> Option<&Expr> {
    match bytes {
        Expr::ScalarFunction(call) if call.name() == INPUT.name => call.args.first(),
        _ => None,
    }
}

/// Converts the column `_key`, in which a backslash is no escape.
pub(crate) fn from_key(key: &Expr) -> Expr {
    call(KEY_INPUT, key)
}

pub(crate) fn to_text(bytes: &Expr) -> Expr {
    call(OUTPUT, bytes)
}

pub(crate) fn length(bytes: &Expr) -> Expr {
    call(LENGTH, bytes)
}

fn call(definition: Definition, argument: &Expr) -> Expr {
    ScalarUDF::new_from_impl(ByRow::new(definition)).call(vec![argument.clone()])
}

fn unescape(mut text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some((plain, escape)) = text.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let (byte, length) = if escape.starts_with('\\') {
            (b'\\', 1)
        } else {
            (u8::from_str_radix(escape.get(..3)?, 8).ok()?, 3)
        };
        bytes.push(byte);
        text = &escape[length..];
    }
    bytes.extend_from_slice(text.as_bytes());
    Some(bytes)
}

fn convert_to(row: &mut Row<'_>) -> Result<Option<ScalarValue>, Error> {
    require_utf8(row)?;
    Ok(Some(ScalarValue::Binary(Some(row.text(0).into()))))
}

fn convert_from(row: &mut Row<'_>) -> Result<Option<ScalarValue>, Error> {
    require_utf8(row)?;
    let text = std::str::from_utf8(row.bytes(0))
        .map_err(|error| invalid(format!("convert_from: {error}; use encode(bytes, 'hex')")))?;
    Ok(Some(text.into()))
}

fn require_utf8(row: &Row<'_>) -> Result<(), Error> {
    let encoding = row.text(1);
    if encoding.replace('-', "").eq_ignore_ascii_case("utf8") {
        return Ok(());
    }
    let what = format!("the encoding {encoding:?} in {}", row.name);
    Err(crate::unsupported(&what, "use 'UTF8'"))
}
