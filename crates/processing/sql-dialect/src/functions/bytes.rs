//! PostgreSQL's text forms of `bytea`. Arrow's casts copy the bytes of a text.

use super::by_row::{Answer, Definition, Row, Type, field, text_field};
use super::kernel::{Kernel, map_texts};
use super::text_form::invalid_text;
use crate::{Error, SqlState};
use arrow::array::BinaryArray;
use arrow::compute::kernels::length::length;
use arrow::datatypes::DataType;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use datafusion::common::ScalarValue;
use millstream_schema::rows::record_bytes;

/// Bytes in one line of base64, which has 76 characters (RFC 2045).
const BASE64_LINE_BYTES: usize = 57;

pub(super) const KERNELS: &[&Kernel] = &[&BYTEA_INPUT, &KEY_BYTES, &BYTEA_LENGTH];

pub(crate) static BYTEA_INPUT: Kernel = Kernel {
    name: "text_as_bytea",
    body: |args| map_texts::<BinaryArray, _>(&args.column(0)?, parse_bytea),
};

/// Converts the column `_key`, in which a backslash is no escape.
pub(crate) static KEY_BYTES: Kernel = Kernel {
    name: "key_as_bytea",
    body: |args| map_texts::<BinaryArray, _>(&args.column(0)?, |key| Ok(record_bytes(key))),
};

static BYTEA_LENGTH: Kernel = Kernel {
    name: "bytea_length",
    body: |args| Ok(length(&args.column(0)?)?),
};

const ENCODE: Definition = Definition {
    name: "encode",
    arguments: &[Type::Bytes, Type::Text],
    returns: text_field,
    body: encode,
};

const DECODE: Definition = Definition {
    name: "decode",
    arguments: &[Type::Text, Type::Text],
    returns: || field(DataType::Binary),
    body: decode,
};

pub(super) const ALL: [Definition; 4] = [
    ENCODE,
    DECODE,
    Definition {
        name: "convert_from",
        body: convert_from,
        ..ENCODE
    },
    Definition {
        name: "convert_to",
        body: convert_to,
        ..DECODE
    },
];

/// Parses `\x` with hexadecimal digits, or a text with the escapes `\\` and `\ooo`.
///
/// # Errors
/// The text has neither form.
pub fn parse_bytea(text: &str) -> Result<Vec<u8>, Error> {
    let expected = r"a bytea; write '\x00ff', or convert_to(text, 'UTF8') for the bytes of a text";
    match text.strip_prefix("\\x") {
        Some(digits) => hex::decode(without_spaces(digits)).map_err(|_| {
            SqlState::InvalidParameter.error(invalid_text(text, expected).to_string())
        }),
        None => unescape(text).ok_or_else(|| invalid_text(text, expected)),
    }
}

fn encode(row: &mut Row<'_>) -> Answer {
    let bytes = row.bytes(0);
    let line = |bytes: &[u8]| match bytes.len() {
        BASE64_LINE_BYTES => BASE64_STANDARD.encode(bytes) + "\n",
        _ => BASE64_STANDARD.encode(bytes),
    };
    let escaped = |byte: &u8| match byte {
        b'\\' => r"\\".to_owned(),
        1..0x80 => char::from(*byte).to_string(),
        _ => format!("\\{byte:03o}"),
    };
    let text = match row.text(1).to_ascii_lowercase().as_str() {
        "hex" => hex::encode(bytes),
        "base64" => bytes.chunks(BASE64_LINE_BYTES).map(line).collect(),
        "escape" => bytes.iter().map(escaped).collect(),
        _ => return Err(unknown_format(row)),
    };
    Ok(Some(text.into()))
}

fn decode(row: &mut Row<'_>) -> Answer {
    let text = row.text(0);
    let invalid = |cause: String| {
        let reason = format!("decode got a text that is not {}: {cause}", row.text(1));
        SqlState::InvalidParameter.error(reason)
    };
    let bytes = match row.text(1).to_ascii_lowercase().as_str() {
        "hex" => hex::decode(without_spaces(text)).map_err(|error| invalid(error.to_string())),
        "base64" => (BASE64_STANDARD.decode(without_spaces(text)))
            .map_err(|error| invalid(error.to_string())),
        "escape" => {
            unescape(text).ok_or_else(|| invalid_text(text, r"escaped; write \\ for a backslash"))
        }
        _ => Err(unknown_format(row)),
    };
    Ok(Some(ScalarValue::Binary(Some(bytes?))))
}

fn unknown_format(row: &Row<'_>) -> Error {
    SqlState::InvalidParameter.error(format!(
        "{} has no format {:?}; use 'hex', 'base64' or 'escape'",
        row.name,
        row.text(1)
    ))
}

fn without_spaces(text: &str) -> String {
    text.split_ascii_whitespace().collect()
}

fn unescape(mut text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some((plain, escape)) = text.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        let (byte, length) = if escape.starts_with('\\') {
            (b'\\', 1)
        } else {
            let digits = escape.get(..3).filter(|digits| !digits.starts_with('+'))?;
            (u8::from_str_radix(digits, 8).ok()?, 3)
        };
        bytes.push(byte);
        text = &escape[length..];
    }
    bytes.extend_from_slice(text.as_bytes());
    Some(bytes)
}

fn convert_to(row: &mut Row<'_>) -> Answer {
    require_utf8(row)?;
    Ok(Some(ScalarValue::Binary(Some(row.text(0).into()))))
}

fn convert_from(row: &mut Row<'_>) -> Answer {
    require_utf8(row)?;
    let text = std::str::from_utf8(row.bytes(0)).map_err(|error| {
        SqlState::InvalidEncoding.error(format!("convert_from: {error}; use encode(bytes, 'hex')"))
    })?;
    Ok(Some(text.into()))
}

fn require_utf8(row: &Row<'_>) -> Result<(), Error> {
    let encoding = row.text(1);
    if encoding.replace('-', "").eq_ignore_ascii_case("utf8") {
        return Ok(());
    }
    let name = row.name;
    let reason = format!("the encoding {encoding:?} in {name} is not supported: use 'UTF8'");
    Err(SqlState::InvalidParameter.error(reason))
}
