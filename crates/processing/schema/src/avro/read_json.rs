//! Encodes JSON as an Avro value and validates each field.

use super::DEPTH_MAX;
use super::nodes::{Logical, Node, Nodes, Record};
use super::number_literals::NumberLiterals;
use crate::avro_encoder::put_long;
use crate::decimal::{shortest, unscaled};
use crate::json::date;
use crate::mismatch::{DecodeResult, Mismatch};
use arrow::datatypes::i256;
use serde_json::{Map, Number, Value};
use std::cell::OnceCell;

/// Maximum number of schema nodes visited for one value. Nested unions multiply the number of
/// branches to try.
const VISITS_MAX: usize = 1 << 20;
/// Maximum size that a value can have beyond what its own text accounts for. Each `{}` repeats all
/// defaults of a record.
const DEFAULTS_BYTES_MAX: usize = 4 << 20;

/// Encodes JSON text with the schema.
pub(super) fn encode(nodes: &Nodes, json: &[u8]) -> DecodeResult<Vec<u8>> {
    let value: Value = serde_json::from_slice(json)
        .map_err(|error| Mismatch::new(format!("it is not JSON: {error}")))?;
    let number_literals = OnceCell::new();
    let mut writer = Writer {
        nodes,
        json,
        number_literals,
        is_default: false,
        out: Vec::with_capacity(json.len()),
        visits: VISITS_MAX,
    };
    writer.put(nodes.root, &value, 0)?;
    Ok(writer.out)
}

/// Encodes the default of a field whose type is `node`.
pub(super) fn encode_default(nodes: &Nodes, node: usize, value: &Value) -> DecodeResult<Vec<u8>> {
    let mut writer = Writer {
        nodes,
        json: &[],
        number_literals: OnceCell::new(),
        is_default: true,
        out: Vec::new(),
        visits: VISITS_MAX,
    };
    writer.put(node, value, 0)?;
    Ok(writer.out)
}

struct Writer<'a> {
    nodes: &'a Nodes,
    json: &'a [u8],
    number_literals: OnceCell<NumberLiterals>,
    /// Set while the default of a field is encoded.
    is_default: bool,
    out: Vec<u8>,
    visits: usize,
}

impl Writer<'_> {
    /// Counts a visited schema node, and checks the limits.
    fn visit(&mut self, depth: usize) -> DecodeResult {
        self.visits = self
            .visits
            .checked_sub(1)
            .ok_or_else(|| Mismatch::new("it is too large to be checked".to_owned()))?;
        if self.out.len() > self.json.len().saturating_mul(8) + DEFAULTS_BYTES_MAX {
            return Err(Mismatch::new(format!(
                "the defaults of its fields add more than {DEFAULTS_BYTES_MAX} bytes"
            )));
        }
        if depth > DEPTH_MAX {
            return Err(Mismatch::new(format!(
                "it nests more than {DEPTH_MAX} deep"
            )));
        }
        Ok(())
    }

    fn put(&mut self, index: usize, value: &Value, depth: usize) -> DecodeResult {
        self.visit(depth)?;
        let nodes = self.nodes;
        let node = nodes.get(index);
        let wrong_type = || type_mismatch(node, value);
        match (node, value) {
            (Node::Null, Value::Null) => {}
            (Node::Boolean, Value::Bool(value)) => self.out.push(u8::from(*value)),
            (Node::Int(logical), _) => {
                let number = i32::try_from(as_integer(value, *logical).ok_or_else(wrong_type)?)
                    .map_err(|_| wrong_type())?;
                self.long(i64::from(number));
            }
            (Node::Long(logical), _) => {
                let number = as_integer(value, *logical).ok_or_else(wrong_type)?;
                self.long(number);
            }
            (Node::Float, _) => {
                let number = as_f64(value).and_then(to_f32).ok_or_else(wrong_type)?;
                self.out.extend_from_slice(&number.to_le_bytes());
            }
            (Node::Double, _) => {
                let number = as_f64(value).ok_or_else(wrong_type)?;
                self.out.extend_from_slice(&number.to_le_bytes());
            }
            (Node::String, Value::String(text)) => self.bytes(text.as_bytes()),
            (Node::Bytes(logical), _) => {
                let bytes = self.content(value, *logical).ok_or_else(wrong_type)?;
                self.bytes(&bytes);
            }
            (Node::Fixed(size, logical), _) => {
                let bytes = self
                    .content(value, *logical)
                    .and_then(|bytes| pad_fixed(bytes, *size, *logical));
                self.out.extend_from_slice(&bytes.ok_or_else(wrong_type)?);
            }
            (Node::Enum(one), Value::String(symbol)) => {
                let index = one
                    .symbols
                    .iter()
                    .position(|known| known == symbol)
                    .ok_or_else(|| {
                        Mismatch::new(format!(
                            "{symbol:?} is not a symbol of the enum: expected {}",
                            one.symbols.join(", ")
                        ))
                    })?;
                self.length(index);
            }
            (Node::Array(item), Value::Array(items)) => self
                .block(items.iter(), |writer, one| {
                    writer.put(*item, one, depth + 1)
                })?,
            (Node::Map(inner), Value::Object(members)) => {
                self.block(members.iter(), |writer, (key, one)| {
                    writer.bytes(key.as_bytes());
                    writer
                        .put(*inner, one, depth + 1)
                        .map_err(|mismatch| mismatch.within(key))
                })?
            }
            (Node::Record(record), Value::Object(members)) => {
                self.record(record, members, depth)?
            }
            (Node::Union(branches), _) => self.union(branches, value, depth)?,
            _ => return Err(wrong_type()),
        }
        Ok(())
    }

    fn record(
        &mut self,
        record: &Record,
        members: &Map<String, Value>,
        depth: usize,
    ) -> DecodeResult {
        let known = |name: &String| record.fields.iter().any(|field| field.name == *name);
        if let Some(unknown) = members.keys().find(|name| !known(name)) {
            let names: Vec<&str> = record
                .fields
                .iter()
                .map(|field| field.name.as_str())
                .collect();
            let reason = format!(
                "the schema has no such field: expected {}",
                names.join(", ")
            );
            return Err(Mismatch::new(reason).within(unknown));
        }
        for field in &record.fields {
            let put = match (members.get(&field.name), &field.default) {
                (Some(value), _) => self.put(field.node, value, depth + 1),
                (None, Some(default)) => {
                    let outer = std::mem::replace(&mut self.is_default, true);
                    let put = self.put(field.node, default, depth + 1);
                    self.is_default = outer;
                    put
                }
                (None, None) => Err(Mismatch::new(
                    "it is missing, and the schema has no default for it".to_owned(),
                )),
            };
            put.map_err(|mismatch| mismatch.within(&field.name))?;
        }
        Ok(())
    }

    /// Returns the content of bytes or of a fixed.
    fn content(&self, value: &Value, logical: Logical) -> Option<Vec<u8>> {
        let Logical::Decimal(precision, scale) = logical else {
            return bytes(value.as_str()?, logical);
        };
        let text = match value {
            Value::Number(number) => self.digits(number)?,
            other => other.as_str()?.to_owned(),
        };
        // Only defaults, and decimals of more than 256 bits, are written as characters that stand
        // for bytes. Any other text would become an unrelated number.
        let is_wide = text.chars().count() > 16 && text.chars().any(char::is_control);
        decimal(&text, precision, scale)
            .or_else(|| bytes(&text, logical).filter(|_| self.is_default || is_wide))
    }

    /// Returns the digits of a number as they were written, or `None` if parsing has lost them.
    fn digits(&self, number: &Number) -> Option<String> {
        let Some(parsed) = number.as_f64().filter(|_| number.is_f64()) else {
            return Some(number.to_string());
        };
        if self.is_default {
            return Some(parsed.to_string());
        }
        self.number_literals
            .get_or_init(|| NumberLiterals::of(self.json))
            .get(parsed)
            .map(str::to_owned)
    }

    /// Encodes a value of a union with the branch of the value's JSON type, otherwise with the
    /// first branch that accepts it. `{"branch": value}` selects a branch, as in Avro's JSON
    /// encoding.
    fn union(&mut self, branches: &[usize], value: &Value, depth: usize) -> DecodeResult {
        let nodes = self.nodes;
        let is_ambiguous = nodes.is_ambiguous(branches);
        if is_ambiguous && let Some(Ok(())) = self.named_branch(branches, value, depth) {
            return Ok(());
        }
        let own = |branch: &usize| has_same_json_type(nodes.get(*branch), value);
        let (first, others): (Vec<_>, Vec<_>) = branches
            .iter()
            .enumerate()
            .partition(|(_, branch)| own(branch));
        let mut mismatches = Vec::new();
        for (index, branch) in first.into_iter().chain(others) {
            match self.branch(index, *branch, value, depth) {
                Ok(()) => return Ok(()),
                Err(mismatch) if !matches!(nodes.get(*branch), Node::Null) => {
                    mismatches.push(mismatch)
                }
                Err(_) => {}
            }
        }
        if let Some(put) = self.named_branch(branches, value, depth) {
            return put;
        }
        match (mismatches.pop(), mismatches.is_empty()) {
            // If null is the only other branch, the branch's own error is more specific.
            (Some(only), true) => Err(only),
            _ => {
                let words: Vec<&str> = branches
                    .iter()
                    .map(|branch| nodes.get(*branch).type_name())
                    .collect();
                Err(Mismatch::new(format!(
                    "expected one of {}, found {}",
                    words.join(", "),
                    shown(value)
                )))
            }
        }
    }

    /// Encodes `{"branch": value}`. Returns `None` if the value names no branch.
    fn named_branch(
        &mut self,
        branches: &[usize],
        value: &Value,
        depth: usize,
    ) -> Option<DecodeResult> {
        let (name, inner) = value
            .as_object()
            .filter(|one| one.len() == 1)?
            .iter()
            .next()?;
        let nodes = self.nodes;
        let last = name.rsplit('.').next().unwrap_or(name);
        let mut put = None;
        // Types of different namespaces can have the same name.
        for (index, branch) in branches
            .iter()
            .enumerate()
            .filter(|(_, one)| nodes.get(**one).branch_name() == last)
        {
            if put
                .insert(self.branch(index, *branch, inner, depth))
                .is_ok()
            {
                break;
            }
        }
        put
    }

    fn branch(&mut self, index: usize, branch: usize, value: &Value, depth: usize) -> DecodeResult {
        let before = self.out.len();
        self.length(index);
        let put = self.put(branch, value, depth + 1);
        if put.is_err() {
            self.out.truncate(before);
        }
        put
    }

    fn block<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        mut put: impl FnMut(&mut Self, T) -> DecodeResult,
    ) -> DecodeResult {
        if items.len() > 0 {
            self.length(items.len());
            for one in items {
                put(self, one)?;
            }
        }
        self.long(0);
        Ok(())
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.length(bytes.len());
        self.out.extend_from_slice(bytes);
    }

    fn length(&mut self, length: usize) {
        self.long(i64::try_from(length).unwrap_or(i64::MAX));
    }

    fn long(&mut self, value: i64) {
        put_long(value, &mut self.out);
    }
}

#[cold]
fn type_mismatch(node: &Node, value: &Value) -> Box<Mismatch> {
    let expected = match node {
        Node::Int(Logical::Date) => "a date such as 2026-01-31, or days since 1970".to_owned(),
        Node::Long(
            Logical::TimestampMillis(_) | Logical::TimestampMicros(_) | Logical::TimestampNanos(_),
        ) => "a time such as 2026-01-31T12:00:00Z, or a number".to_owned(),
        Node::Int(_) => "an integer of 32 bits".to_owned(),
        Node::Long(_) => "an integer of 64 bits".to_owned(),
        Node::Float => "a number of 32 bits".to_owned(),
        Node::Double => "a number".to_owned(),
        Node::Bytes(Logical::Decimal(precision, scale))
        | Node::Fixed(_, Logical::Decimal(precision, scale)) => {
            let whole = precision.saturating_sub(*scale);
            format!(
                "a decimal of at most {scale} digits after the point and {whole} before it, best as a string"
            )
        }
        Node::Bytes(_) => "text whose characters stand for bytes".to_owned(),
        Node::Fixed(size, _) => format!("text whose characters stand for {size} bytes"),
        Node::Record(_) | Node::Map(_) => "an object".to_owned(),
        other => {
            format!(
                "{} {}",
                if matches!(other, Node::Array(_) | Node::Enum(_)) {
                    "an"
                } else {
                    "a"
                },
                other.type_name()
            )
        }
    };
    Mismatch::new(format!("expected {expected}, found {}", shown(value)))
}

/// Formats a value for an error message and truncates long values.
pub(crate) fn shown(value: &Value) -> String {
    const CHARACTERS_MAX: usize = 60;
    let text = value.to_string();
    match text.char_indices().nth(CHARACTERS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

/// Returns whether a branch has the JSON type of the value.
fn has_same_json_type(node: &Node, value: &Value) -> bool {
    match value {
        Value::Null => matches!(node, Node::Null),
        Value::Bool(_) => matches!(node, Node::Boolean),
        // A float would round the number, so it is used only if no other branch accepts it.
        Value::Number(number) if number.is_f64() => matches!(node, Node::Double),
        Value::Number(_) => matches!(node, Node::Int(_) | Node::Long(_)),
        Value::String(_) => matches!(node, Node::String | Node::Enum(_)),
        Value::Array(_) => matches!(node, Node::Array(_)),
        Value::Object(_) => matches!(node, Node::Record(_) | Node::Map(_)),
    }
}

/// Returns an integer, or the number of a date or time.
fn as_integer(value: &Value, logical: Logical) -> Option<i64> {
    let Value::String(text) = value else {
        return value.as_i64();
    };
    let micros = || date::micros(text.as_bytes());
    match logical {
        Logical::Date => date::days(text.as_bytes()).map(i64::from),
        Logical::TimestampMillis(_) => micros().map(|micros| micros.div_euclid(1_000)),
        Logical::TimestampMicros(_) => micros(),
        Logical::TimestampNanos(_) => micros()?.checked_mul(1_000),
        _ => None,
    }
}

pub(crate) fn as_f64(value: &Value) -> Option<f64> {
    match value.as_str() {
        None => value.as_f64(),
        Some("NaN") => Some(f64::NAN),
        Some("Infinity") => Some(f64::INFINITY),
        Some("-Infinity") => Some(f64::NEG_INFINITY),
        Some(_) => None,
    }
}

/// Rounds a number to 32 bits. Returns `None` if it is too large for them.
pub(crate) fn to_f32(number: f64) -> Option<f32> {
    Some(number as f32).filter(|rounded| rounded.is_finite() == number.is_finite())
}

/// Encodes a decimal. Returns `None` if the text is no number, or has more digits than the type.
fn decimal(text: &str, precision: usize, scale: usize) -> Option<Vec<u8>> {
    if !text.bytes().any(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let number: i256 = unscaled(
        if text.contains('.') {
            text.trim_end_matches('0')
        } else {
            text
        },
        scale,
    )?;
    (number.to_string().trim_start_matches('-').len() <= precision)
        .then(|| shortest(&number.to_be_bytes()))
}

fn bytes(text: &str, logical: Logical) -> Option<Vec<u8>> {
    if logical == Logical::Uuid && text.len() == 36 {
        let digits: String = text.split('-').collect();
        let pairs = (0..16).map(|at| u8::from_str_radix(digits.get(2 * at..2 * at + 2)?, 16).ok());
        return pairs.collect();
    }
    text.chars()
        .map(|character| u8::try_from(u32::from(character)).ok())
        .collect()
}

/// Returns the bytes of a fixed. Decimals are extended with their sign.
fn pad_fixed(bytes: Vec<u8>, size: usize, logical: Logical) -> Option<Vec<u8>> {
    if matches!(logical, Logical::Decimal(..)) && bytes.len() < size {
        let sign = if bytes.first().is_some_and(|first| first & 0x80 != 0) {
            0xff
        } else {
            0
        };
        return Some([vec![sign; size - bytes.len()], bytes].concat());
    }
    (bytes.len() == size).then_some(bytes)
}
