//! Writes an Avro value as JSON text, with fields in the schema's order.
//!
//! The format is Avro's JSON encoding with two differences: a union's value has a branch name only
//! if it needs one, and a decimal is written as digits. [`super::read_json`] accepts this format.

use super::datum::Datum;
use super::nodes::{Logical, Node, Nodes};
use super::text::{characters, uuid};
use crate::mismatch::{DecodeResult, Mismatch};
use serde_json::Value;
use std::fmt::Write as _;

/// Maximum size of the text. A single byte can stand for a long symbol or for the names of a whole
/// record.
const TEXT_BYTES_MAX: usize = 64 << 20;

/// Appends the value at `datum` to `out`.
pub(super) fn write(
    nodes: &Nodes,
    index: usize,
    datum: &mut Datum<'_>,
    depth: usize,
    out: &mut String,
) -> DecodeResult {
    datum.visit(depth)?;
    if out.len() > TEXT_BYTES_MAX {
        return Err(Mismatch::new(format!(
            "it has more than {TEXT_BYTES_MAX} bytes as JSON"
        )));
    }
    match nodes.get(index) {
        Node::Null => out.push_str("null"),
        Node::Boolean => number(out, datum.boolean()?),
        Node::Int(_) => number(out, datum.int()?),
        Node::Long(_) => number(out, datum.long()?),
        Node::Float => {
            let value = datum.float()?;
            float(out, value.is_finite(), f64::from(value), value);
        }
        Node::Double => {
            let value = datum.double()?;
            float(out, value.is_finite(), value, value);
        }
        Node::String => text(out, datum.string()?),
        Node::Fixed(size, Logical::Uuid) => text(out, &uuid(datum.take(*size)?)),
        Node::Bytes(logical) => bytes(out, datum.bytes()?, *logical),
        Node::Fixed(size, logical) => bytes(out, datum.take(*size)?, *logical),
        Node::Enum(one) => text(out, &one.symbols[datum.index(one.symbols.len(), "symbol")?]),
        Node::Union(branches) => {
            let branch = branches[datum.index(branches.len(), "branch")?];
            if matches!(nodes.get(branch), Node::Null) || !nodes.is_ambiguous(branches) {
                return write(nodes, branch, datum, depth + 1, out);
            }
            out.push('{');
            text(out, nodes.get(branch).branch_name());
            out.push(':');
            write(nodes, branch, datum, depth + 1, out)?;
            out.push('}');
        }
        Node::Array(item) => {
            let mut between = Separator::begin(out, '[');
            datum.blocks(|datum| write(nodes, *item, datum, depth + 1, between.next(out)))?;
            out.push(']');
        }
        Node::Map(value) => {
            let mut between = Separator::begin(out, '{');
            datum.blocks(|datum| {
                text(between.next(out), datum.string()?);
                out.push(':');
                write(nodes, *value, datum, depth + 1, out)
            })?;
            out.push('}');
        }
        Node::Record(record) => {
            let mut between = Separator::begin(out, '{');
            for field in &record.fields {
                text(between.next(out), &field.name);
                out.push(':');
                write(nodes, field.node, datum, depth + 1, out)
                    .map_err(|mismatch| mismatch.within(&field.name))?;
            }
            out.push('}');
        }
    }
    Ok(())
}

/// State for the commas between the members of an array or object.
struct Separator(bool);

impl Separator {
    fn begin(out: &mut String, open: char) -> Self {
        out.push(open);
        Self(false)
    }

    fn next<'a>(&mut self, out: &'a mut String) -> &'a mut String {
        if std::mem::replace(&mut self.0, true) {
            out.push(',');
        }
        out
    }
}

fn number(out: &mut String, value: impl std::fmt::Display) {
    // Writing to a string does not fail.
    let _ = write!(out, "{value}");
}

/// JSON has no numbers for infinity and NaN, so they become text. `shown` is the value in its
/// original width, which has fewer digits.
fn float(out: &mut String, is_finite: bool, value: f64, shown: impl serde::Serialize) {
    match serde_json::to_string(&shown) {
        Ok(digits) if is_finite => out.push_str(&digits),
        _ => text(
            out,
            if value.is_nan() {
                "NaN"
            } else if value > 0.0 {
                "Infinity"
            } else {
                "-Infinity"
            },
        ),
    }
}

fn text(out: &mut String, value: &str) {
    number(out, Value::from(value));
}

fn bytes(out: &mut String, bytes: &[u8], logical: Logical) {
    let digits = if let Logical::Decimal(_, scale) = logical {
        decimal(bytes, scale)
    } else {
        None
    };
    text(out, &digits.unwrap_or_else(|| characters(bytes)));
}

/// Returns the digits of a decimal, or `None` if it has more than 128 bits.
fn decimal(bytes: &[u8], scale: usize) -> Option<String> {
    let first = *bytes.first()?;
    let sign = if first & 0x80 == 0 { 0 } else { -1 };
    let unscaled = bytes.iter().try_fold(sign, |value: i128, byte| {
        Some(value.checked_mul(256)? | i128::from(*byte))
    })?;
    let digits = format!("{:0>width$}", unscaled.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let minus = if unscaled < 0 { "-" } else { "" };
    Some(if fraction.is_empty() {
        format!("{minus}{whole}")
    } else {
        format!("{minus}{whole}.{fraction}")
    })
}

/// Returns `payload` as text after checking that it is exactly one value.
pub(super) fn whole(nodes: &Nodes, payload: &[u8]) -> Result<String, Box<Mismatch>> {
    let mut datum = Datum::new(payload);
    let mut out = String::with_capacity(2 * payload.len());
    write(nodes, nodes.root, &mut datum, 0, &mut out)?;
    datum.end()?;
    Ok(out)
}
