//! Writes a Protobuf message as JSON text.
//!
//! The format differs from Protobuf's JSON mapping where that would surprise SQL and typed code:
//! fields have their names in the `.proto` file, all of them are present, and integers of 64 bits are
//! numbers. [`super::read_json`] accepts both.

use super::encoding::{Input, Raw, WireType, fields_of, unzigzag};
use super::{DEPTH_MAX, Field, Form, Label, Message, Messages, Type, well_known};
use crate::json::write::{TEXT_BYTES_MAX, close, float, scalar};
use crate::mismatch::{DecodeResult, Mismatch};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use std::collections::BTreeMap;

/// Handling of the fields that the schema lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Unknown {
    Skip,
    /// An error, unless the message allows extensions.
    SkipExtensions,
    Refuse,
}

/// Returns a message as text.
pub(super) fn whole(
    messages: &Messages,
    message: &Message,
    bytes: &[u8],
    unknown: Unknown,
) -> DecodeResult<Vec<u8>> {
    let mut writer = Writer {
        messages,
        unknown,
        out: Vec::with_capacity(128 + 2 * bytes.len()),
    };
    writer.message(message, bytes, 0)?;
    Ok(writer.out)
}

/// An encoded value with the index of its field.
type Occurrence<'a> = (usize, Raw<'a>);

struct Writer<'a> {
    messages: &'a Messages,
    unknown: Unknown,
    out: Vec<u8>,
}

impl Writer<'_> {
    fn message(&mut self, message: &Message, bytes: &[u8], depth: usize) -> DecodeResult {
        if depth > DEPTH_MAX {
            return Err(Mismatch::new(format!(
                "it nests more than {DEPTH_MAX} deep"
            )));
        }
        let found = self.occurrences(message, bytes)?;
        let text = match message.form {
            Form::Timestamp => well_known::timestamp_text(bytes),
            Form::Decimal => well_known::decimal_text(bytes),
            _ => None,
        };
        if let Some(text) = text {
            scalar(&mut self.out, text);
            return Ok(());
        }
        match (message.form, found.first()) {
            (Form::Unwrapped, _) => self.field(&message.fields[0], &found, depth)?,
            (Form::Value, None | Some((0, _))) => self.out.extend_from_slice(b"null"),
            (Form::Value, Some((index, _))) => {
                self.field(&message.fields[*index], &found, depth)?
            }
            _ => self.object(message, &found, depth)?,
        }
        Ok(())
    }

    /// Returns the values of a message, ordered by field. Of a oneof only the last field counts.
    fn occurrences<'b>(
        &self,
        message: &Message,
        bytes: &'b [u8],
    ) -> DecodeResult<Vec<Occurrence<'b>>> {
        let mut found = Vec::with_capacity(message.fields.len());
        let mut chosen = BTreeMap::new();
        let mut input = Input(bytes);
        while let Some((number, raw)) = input.field()? {
            match message.by_number.get(&number) {
                Some(&index) => {
                    chosen.extend(message.fields[index].oneof.map(|oneof| (oneof, index)));
                    found.push((index, raw));
                }
                None if self.unknown == Unknown::Skip => {}
                None if self.unknown == Unknown::SkipExtensions && message.is_extensible => {}
                None => {
                    let name = &message.name;
                    return Err(Mismatch::unknown_field(format!(
                        "{name} has no field number {number}"
                    )));
                }
            }
        }
        found.retain(|(index, _)| {
            let oneof = message.fields[*index].oneof;
            oneof.is_none_or(|oneof| chosen.get(&oneof) == Some(index))
        });
        found.sort_by_key(|(index, _)| *index);
        Ok(found)
    }

    fn object(
        &mut self,
        message: &Message,
        mut found: &[Occurrence<'_>],
        depth: usize,
    ) -> DecodeResult {
        self.out.push(b'{');
        for (index, field) in message.fields.iter().enumerate() {
            let (own, rest) = found.split_at(found.partition_point(|(of, _)| *of == index));
            found = rest;
            scalar(&mut self.out, &field.name);
            self.out.push(b':');
            self.field(field, own, depth)
                .map_err(|mismatch| mismatch.within(&field.name))?;
            self.out.push(b',');
        }
        close(&mut self.out, b'}');
        Ok(())
    }

    fn field(&mut self, field: &Field, found: &[Occurrence<'_>], depth: usize) -> DecodeResult {
        match (field.label, found) {
            (Label::Repeated { .. }, _) => self.list(field.kind, found, depth),
            (Label::Map(key), _) => self.map([key, field.kind], found, depth),
            (Label::Implicit, []) => self.value(field.kind, Raw::zero(field.kind), depth),
            (Label::Required, []) => Err(Mismatch::new("it is required and missing".to_owned())),
            (Label::Optional, []) => {
                self.out.extend_from_slice(b"null");
                Ok(())
            }
            // Several values of a message field are merged, which is the same as joining them.
            (_, [_, .., (_, last)]) if matches!(field.kind, Type::Message(_)) => {
                let joined = Vec::from_iter(found.iter().flat_map(|(_, raw)| raw.bytes).copied());
                self.value(
                    field.kind,
                    Raw {
                        bytes: &joined,
                        ..*last
                    },
                    depth,
                )
            }
            (_, [.., (_, last)]) => self.value(field.kind, *last, depth),
        }
    }

    fn list(&mut self, kind: Type, found: &[Occurrence<'_>], depth: usize) -> DecodeResult {
        let wire_type = WireType::of(kind);
        self.out.push(b'[');
        for (_, raw) in found {
            if raw.wire_type != WireType::Delimited || wire_type == WireType::Delimited {
                self.value(kind, *raw, depth)?;
                self.out.push(b',');
                continue;
            }
            let mut packed = Input(raw.bytes);
            while !packed.0.is_empty() {
                self.value(kind, packed.value(wire_type)?, depth)?;
                self.out.push(b',');
            }
        }
        close(&mut self.out, b']');
        Ok(())
    }

    /// Writes a map in the order of its keys. The last value of a key counts.
    fn map(&mut self, kinds: [Type; 2], found: &[Occurrence<'_>], depth: usize) -> DecodeResult {
        let mut entries = BTreeMap::new();
        for (_, raw) in found {
            let [key, value] = fields_of(raw.bytes, kinds)
                .filter(|_| raw.wire_type == WireType::Delimited)
                .ok_or_else(|| Mismatch::new("an entry of the map is malformed".to_owned()))?;
            entries.insert((key.bits, key.bytes), (key, value));
        }
        self.out.push(b'{');
        for (key, value) in entries.into_values() {
            let start = self.out.len();
            self.value(kinds[0], key, depth)?;
            if self.out[start] != b'"' {
                self.out.insert(start, b'"');
                self.out.push(b'"');
            }
            self.out.push(b':');
            self.value(kinds[1], value, depth)?;
            self.out.push(b',');
        }
        close(&mut self.out, b'}');
        Ok(())
    }

    fn value(&mut self, kind: Type, raw: Raw<'_>, depth: usize) -> DecodeResult {
        let messages = self.messages;
        if raw.wire_type != WireType::of(kind) {
            let name = messages.type_name(kind);
            return Err(Mismatch::new(format!("it was not written as {name}")));
        }
        if self.out.len() > TEXT_BYTES_MAX {
            return Err(Mismatch::new(format!(
                "it has more than {TEXT_BYTES_MAX} bytes as JSON"
            )));
        }
        let out = &mut self.out;
        let bits = raw.bits;
        match kind {
            Type::Double => float(out, f64::from_bits(bits)),
            Type::Float => float(out, f32::from_bits(bits as u32)),
            Type::Int32 | Type::Sfixed32 => scalar(out, bits as i32),
            Type::Int64 | Type::Sfixed64 => scalar(out, bits as i64),
            Type::Uint32 | Type::Fixed32 => scalar(out, bits as u32),
            Type::Uint64 | Type::Fixed64 => scalar(out, bits),
            Type::Sint32 => scalar(out, unzigzag(u64::from(bits as u32))),
            Type::Sint64 => scalar(out, unzigzag(bits)),
            Type::Bool => scalar(out, bits != 0),
            Type::String => match std::str::from_utf8(raw.bytes) {
                Ok(text) => scalar(out, text),
                Err(_) => return Err(Mismatch::new("a string is not UTF-8".to_owned())),
            },
            Type::Bytes => scalar(out, STANDARD.encode(raw.bytes)),
            Type::Enum(index) => match messages.enums[index].symbols.get(&(bits as i32)) {
                Some(symbol) => scalar(out, symbol),
                None => scalar(out, (bits as i32).to_string()),
            },
            Type::Message(index) => self.message(&messages.list[index], raw.bytes, depth + 1)?,
        }
        Ok(())
    }
}
