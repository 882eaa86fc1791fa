//! Protobuf's binary encoding: tags, varints and length-delimited values.

use super::Type;
use crate::mismatch::{DecodeResult, Mismatch};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WireType {
    Varint = 0,
    Fixed64 = 1,
    Delimited = 2,
    Fixed32 = 5,
}

impl WireType {
    pub(super) const fn of(kind: Type) -> Self {
        match kind {
            Type::Double | Type::Fixed64 | Type::Sfixed64 => Self::Fixed64,
            Type::Float | Type::Fixed32 | Type::Sfixed32 => Self::Fixed32,
            Type::String | Type::Bytes | Type::Message(_) => Self::Delimited,
            _ => Self::Varint,
        }
    }
}

/// One encoded value: `bytes` if it is delimited, otherwise `bits`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Raw<'a> {
    pub(super) wire_type: WireType,
    pub(super) bits: u64,
    pub(super) bytes: &'a [u8],
}

impl Raw<'_> {
    /// Returns the value of an absent field.
    pub(super) const fn zero(kind: Type) -> Self {
        Self {
            wire_type: WireType::of(kind),
            bits: 0,
            bytes: &[],
        }
    }
}

/// The bytes that remain to be read.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    /// Reads the number and value of the next field.
    pub(super) fn field(&mut self) -> DecodeResult<Option<(u32, Raw<'a>)>> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let invalid = || Mismatch::new(format!("it is not Protobuf: {tag} is no valid tag"));
        let number = u32::try_from(tag >> 3).ok().filter(|number| *number > 0);
        let wire_type = match tag & 7 {
            0 => WireType::Varint,
            1 => WireType::Fixed64,
            2 => WireType::Delimited,
            5 => WireType::Fixed32,
            _ => return Err(invalid()),
        };
        Ok(Some((number.ok_or_else(invalid)?, self.value(wire_type)?)))
    }

    pub(super) fn value(&mut self, wire_type: WireType) -> DecodeResult<Raw<'a>> {
        let mut bytes: &[u8] = &[];
        let bits = match wire_type {
            WireType::Varint => self.varint()?,
            WireType::Fixed64 => self.fixed(8)?,
            WireType::Fixed32 => self.fixed(4)?,
            WireType::Delimited => {
                let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
                bytes = self.take(length)?;
                0
            }
        };
        Ok(Raw {
            wire_type,
            bits,
            bytes,
        })
    }

    pub(super) fn varint(&mut self) -> DecodeResult<u64> {
        let mut bits = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            bits |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(bits);
            }
        }
        Err(Mismatch::new("a number is longer than 64 bits".to_owned()))
    }

    fn fixed(&mut self, size: usize) -> DecodeResult<u64> {
        let mut bytes = [0; 8];
        bytes[..size].copy_from_slice(self.take(size)?);
        Ok(u64::from_le_bytes(bytes))
    }

    fn take(&mut self, count: usize) -> DecodeResult<&'a [u8]> {
        let cut = || Mismatch::new("it is cut off, or it is not Protobuf".to_owned());
        let (taken, rest) = self.0.split_at_checked(count).ok_or_else(cut)?;
        self.0 = rest;
        Ok(taken)
    }
}

/// Reads a message whose fields have the numbers from 1 and these types, and skips other fields.
/// Returns `None` if it is malformed.
pub(super) fn fields_of<const N: usize>(bytes: &[u8], kinds: [Type; N]) -> Option<[Raw<'_>; N]> {
    let mut values = kinds.map(Raw::zero);
    let mut input = Input(bytes);
    while let Some((number, raw)) = input.field().ok()? {
        if let Some(value) = values.get_mut(number as usize - 1) {
            *value = raw;
        }
    }
    (values.map(|value| value.wire_type) == kinds.map(WireType::of)).then_some(values)
}

pub(super) fn put_tag(number: u32, wire_type: WireType, out: &mut Vec<u8>) {
    put_varint((u64::from(number) << 3) | wire_type as u64, out);
}

pub(super) fn put_varint(mut bits: u64, out: &mut Vec<u8>) {
    while bits >= 0x80 {
        out.push(bits as u8 | 0x80);
        bits >>= 7;
    }
    out.push(bits as u8);
}

pub(super) fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// Inserts the length of the bytes from `start` on before them.
pub(super) fn delimit(start: usize, out: &mut Vec<u8>) {
    let length = out.len() - start;
    put_varint(length as u64, out);
    out[start..].rotate_left(length);
}

pub(super) const fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

pub(super) const fn unzigzag(bits: u64) -> i64 {
    (bits >> 1) as i64 ^ -((bits & 1) as i64)
}
