//! Writes an Avro value as JSON text, with fields in the schema's order.
//!
//! The format is Avro's JSON encoding with two differences: a union's value has a branch name only
//! if it needs one, and a decimal is written as digits. [`super::read_json`] accepts this format.

use super::datum::Datum;
use super::nodes::{Logical, Node, Nodes};
use super::text::{characters, uuid};
use crate::decimal;
use crate::json::write::{TEXT_BYTES_MAX, close, float, scalar};
use crate::mismatch::{DecodeResult, Mismatch};

/// Appends the value at `datum` to `out`.
pub(super) fn write(
    nodes: &Nodes,
    index: usize,
    datum: &mut Datum<'_>,
    depth: usize,
    out: &mut Vec<u8>,
) -> DecodeResult {
    datum.visit(depth)?;
    check_size(out)?;
    match nodes.get(index) {
        Node::Null => out.extend_from_slice(b"null"),
        Node::Boolean => scalar(out, datum.boolean()?),
        Node::Int(_) => scalar(out, datum.int()?),
        Node::Long(_) => scalar(out, datum.long()?),
        Node::Float => float(out, datum.float()?),
        Node::Double => float(out, datum.double()?),
        Node::String => scalar(out, datum.string()?),
        Node::Fixed(size, Logical::Uuid) => scalar(out, uuid(datum.take(*size)?)),
        Node::Bytes(logical) => bytes(out, datum.bytes()?, *logical),
        Node::Fixed(size, logical) => bytes(out, datum.take(*size)?, *logical),
        Node::Enum(one) => scalar(out, &one.symbols[datum.index(one.symbols.len(), "symbol")?]),
        Node::Union(branches) => {
            let branch = branches[datum.index(branches.len(), "branch")?];
            in_union(nodes, branches, branch, out, |out| {
                write(nodes, branch, datum, depth + 1, out)
            })?;
        }
        Node::Array(item) => array(datum, out, |datum, out| {
            write(nodes, *item, datum, depth + 1, out)
        })?,
        Node::Map(value) => map(datum, out, |datum, out| {
            write(nodes, *value, datum, depth + 1, out)
        })?,
        Node::Record(record) => {
            out.push(b'{');
            for field in &record.fields {
                member(&field.name, out, |out| {
                    write(nodes, field.node, datum, depth + 1, out)
                })?;
            }
            close(out, b'}');
        }
    }
    Ok(())
}

/// Returns `payload` as text after checking that it is exactly one value.
pub(super) fn whole(nodes: &Nodes, payload: &[u8]) -> DecodeResult<Vec<u8>> {
    let mut datum = Datum::new(payload);
    let mut out = Vec::with_capacity(128 + 2 * payload.len());
    write(nodes, nodes.root, &mut datum, 0, &mut out)?;
    datum.end()?;
    Ok(out)
}

pub(super) fn check_size(out: &[u8]) -> DecodeResult {
    if out.len() > TEXT_BYTES_MAX {
        return Err(Mismatch::new(format!(
            "it has more than {TEXT_BYTES_MAX} bytes as JSON"
        )));
    }
    Ok(())
}

/// Writes the value of a branch, with the name of the branch if the union needs it.
pub(super) fn in_union(
    nodes: &Nodes,
    branches: &[usize],
    branch: usize,
    out: &mut Vec<u8>,
    value: impl FnOnce(&mut Vec<u8>) -> DecodeResult,
) -> DecodeResult {
    if matches!(nodes.get(branch), Node::Null) || !nodes.is_ambiguous(branches) {
        return value(out);
    }
    out.push(b'{');
    member(nodes.get(branch).branch_name(), out, value)?;
    close(out, b'}');
    Ok(())
}

pub(super) fn array<'a>(
    datum: &mut Datum<'a>,
    out: &mut Vec<u8>,
    mut item: impl FnMut(&mut Datum<'a>, &mut Vec<u8>) -> DecodeResult,
) -> DecodeResult {
    out.push(b'[');
    datum.blocks(|datum| item(datum, out).map(|()| out.push(b',')))?;
    close(out, b']');
    Ok(())
}

pub(super) fn map<'a>(
    datum: &mut Datum<'a>,
    out: &mut Vec<u8>,
    mut value: impl FnMut(&mut Datum<'a>, &mut Vec<u8>) -> DecodeResult,
) -> DecodeResult {
    out.push(b'{');
    datum.blocks(|datum| member(datum.string()?, out, |out| value(datum, out)))?;
    close(out, b'}');
    Ok(())
}

/// Writes a member of an object, and a comma.
pub(super) fn member(
    name: &str,
    out: &mut Vec<u8>,
    value: impl FnOnce(&mut Vec<u8>) -> DecodeResult,
) -> DecodeResult {
    scalar(out, name);
    out.push(b':');
    value(out).map_err(|mismatch| mismatch.within(name))?;
    out.push(b',');
    Ok(())
}

fn bytes(out: &mut Vec<u8>, bytes: &[u8], logical: Logical) {
    let digits = match logical {
        Logical::Decimal(_, scale) => decimal::digits(bytes, scale),
        _ => None,
    };
    scalar(out, digits.unwrap_or_else(|| characters(bytes)));
}
