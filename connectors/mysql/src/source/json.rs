//! Prints MySQL's binary JSON as the server prints it (`json_binary.h`), so that the binlog gives
//! the same text as a snapshot.

use super::charset::utf8;
use super::decimal;
use super::reader::{Malformed, Reader};
use super::temporal::{DateTime, Time};
use base64::Engine;
use std::fmt::Write;

/// The server refuses documents that are deeper than 100.
const DEPTH_MAX: usize = 128;

/// The server breaks base64 text into lines of this length.
const BASE64_LINE: usize = 76;

pub(super) fn print(document: &[u8], out: &mut String) -> Result<(), Malformed> {
    match document.split_first() {
        Some((kind, data)) => value(*kind, data, 0, out),
        // `INSERT IGNORE` stores this in a `NOT NULL` column.
        None => value(4, &[0], 0, out),
    }
}

fn value(kind: u8, data: &[u8], depth: usize, out: &mut String) -> Result<(), Malformed> {
    let mut reader = Reader(data);
    // Writing to a string cannot fail.
    match kind {
        0..=3 if depth < DEPTH_MAX => container(kind, data, depth, out)?,
        4 => out.push_str(match reader.byte()? {
            0 => "null",
            1 => "true",
            _ => "false",
        }),
        5 | 7 | 9 => _ = write!(out, "{}", reader.signed(2 << ((kind - 5) / 2))?),
        6 | 8 | 10 => _ = write!(out, "{}", reader.little(2 << ((kind - 6) / 2))?),
        11 => double(f64::from_bits(reader.little(8)?), out),
        12 => string(&utf8(variable(&mut reader)?), out),
        15 => opaque(reader.byte()?, variable(&mut reader)?, out)?,
        _ => return Err(Malformed("a JSON value has an unknown type")),
    }
    Ok(())
}

fn container(kind: u8, data: &[u8], depth: usize, out: &mut String) -> Result<(), Malformed> {
    let is_object = kind < 2;
    let width = if kind & 1 == 1 { 4 } else { 2 };
    let from = |offset: u64| {
        let rest = data.get(offset as usize..).filter(|_| offset > 0);
        rest.ok_or(Malformed("a JSON offset is out of range"))
    };
    let mut entries = Reader(data);
    let count = entries.little(width)? as usize;
    entries.bytes(width)?;
    let mut keys = Reader(entries.bytes(usize::from(is_object) * count * (width + 2))?);
    out.push(if is_object { '{' } else { '[' });
    for index in 0..count {
        if index > 0 {
            out.push_str(", ");
        }
        if is_object {
            let mut key = Reader(from(keys.little(width)?)?);
            string(&utf8(key.bytes(keys.little(2)? as usize)?), out);
            out.push_str(": ");
        }
        let kind = entries.byte()?;
        let slot = entries.bytes(width)?;
        let is_inlined = matches!((kind, width), (4..=6, _) | (7 | 8, 4));
        let data = if is_inlined {
            slot
        } else {
            from(Reader(slot).little(width)?)?
        };
        value(kind, data, depth + 1, out)?;
    }
    out.push(if is_object { '}' } else { ']' });
    Ok(())
}

/// Prints a value of an SQL type that JSON lacks.
fn opaque(sql_type: u8, data: &[u8], out: &mut String) -> Result<(), Malformed> {
    let mut reader = Reader(data);
    match sql_type {
        246 => decimal::print(reader.byte()?, reader.byte()?, &mut reader, out)?,
        10 => _ = write!(out, "\"{}\"", DateTime::unpack(reader.signed(8)?).date),
        11 => _ = write!(out, "\"{}\"", Time::unpack(reader.signed(8)?)),
        7 | 12 => _ = write!(out, "\"{}\"", DateTime::unpack(reader.signed(8)?)),
        253 => string(&utf8(data), out),
        _ => {
            let encoded = base64::engine::general_purpose::STANDARD.encode(data);
            let lines: Vec<_> = encoded.as_bytes().chunks(BASE64_LINE).map(utf8).collect();
            string(&format!("base64:type{sql_type}:{}", lines.join("\n")), out);
        }
    }
    Ok(())
}

/// Follows `my_gcvt`, which uses an exponent only for very large and very small numbers.
fn double(number: f64, out: &mut String) {
    let magnitude = number.abs();
    let has_fraction = number.fract() != 0.0;
    if magnitude != 0.0 && (magnitude < 1e-15 || magnitude >= 1e15 && !has_fraction) {
        _ = write!(out, "{number:e}");
    } else {
        _ = write!(out, "{number}{}", if has_fraction { "" } else { ".0" });
    }
}

fn string(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{8}' => out.push_str("\\b"),
            '\u{c}' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            ..' ' => _ = write!(out, "\\u{:04x}", u32::from(character)),
            _ => out.push(character),
        }
    }
    out.push('"');
}

/// Reads bytes after a length that has 7 bits in each byte.
fn variable<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
    let mut length = 0;
    for shift in (0..35).step_by(7) {
        let byte = reader.byte()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return reader.bytes(length);
        }
    }
    Err(Malformed("a JSON length is too long"))
}
