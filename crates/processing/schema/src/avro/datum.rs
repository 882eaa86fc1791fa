//! Cursor over a value in Avro's binary format. Reads primitives and blocks, and skips values by
//! the writer's schema.

use super::DEPTH_MAX;
use super::nodes::{Node, Nodes};
use crate::mismatch::{DecodeResult, Mismatch};

/// Maximum number of array and map items with an empty encoding (such as null) per value. Without a
/// limit, a few bytes could claim any number of them.
const EMPTY_ITEMS_MAX: usize = 1 << 16;

/// Number of schema nodes that a value can visit in addition to those allowed for its size. The
/// limit is needed because nested records without any bytes can double with each level.
const VISITS_BASE: usize = 100_000;
const VISITS_PER_BYTE: usize = 64;

/// Position in a value.
pub(crate) struct Datum<'a> {
    bytes: &'a [u8],
    at: usize,
    empty_items: usize,
    pub(super) visits: usize,
}

impl<'a> Datum<'a> {
    pub(crate) const fn new(bytes: &'a [u8]) -> Self {
        Self {
            bytes,
            at: 0,
            empty_items: 0,
            visits: VISITS_BASE + bytes.len().saturating_mul(VISITS_PER_BYTE),
        }
    }

    /// Counts a visited schema node at nesting level `depth`.
    pub(crate) fn visit(&mut self, depth: usize) -> DecodeResult {
        if depth > DEPTH_MAX {
            return Err(Mismatch::new(format!(
                "it nests more than {DEPTH_MAX} deep"
            )));
        }
        self.visits = self
            .visits
            .checked_sub(1)
            .ok_or_else(|| Mismatch::new("it has too many empty records".to_owned()))?;
        Ok(())
    }

    /// Checks that the whole value was read.
    pub(crate) fn end(&self) -> DecodeResult {
        match self.bytes.len() - self.at {
            0 => Ok(()),
            left => Err(Mismatch::new(format!(
                "{left} extra bytes follow the value; it was written with another schema"
            ))),
        }
    }

    pub(crate) fn take(&mut self, count: usize) -> DecodeResult<&'a [u8]> {
        let taken = self
            .at
            .checked_add(count)
            .and_then(|end| self.bytes.get(self.at..end));
        match taken {
            Some(taken) => {
                self.at += count;
                Ok(taken)
            }
            None => Err(Mismatch::new(format!(
                "{count} bytes are missing after byte {}; it is cut or was written with another schema",
                self.at
            ))),
        }
    }

    /// Reads a variable-length zigzag integer.
    pub(crate) fn long(&mut self) -> DecodeResult<i64> {
        let mut bits = 0u64;
        for shift in (0..70).step_by(7) {
            let byte = self.take(1)?[0];
            if shift == 63 && byte > 1 {
                break;
            }
            bits |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok((bits >> 1) as i64 ^ -((bits & 1) as i64));
            }
        }
        Err(Mismatch::new(format!(
            "a number before byte {} is longer than 64 bits",
            self.at
        )))
    }

    pub(crate) fn int(&mut self) -> DecodeResult<i32> {
        let value = self.long()?;
        i32::try_from(value).map_err(|_| Mismatch::new(format!("{value} is no int of 32 bits")))
    }

    pub(crate) fn boolean(&mut self) -> DecodeResult<bool> {
        match self.take(1)?[0] {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(Mismatch::new(format!(
                "the byte {other} is neither true nor false"
            ))),
        }
    }

    pub(crate) fn float(&mut self) -> DecodeResult<f32> {
        let bytes = self.take(4)?;
        Ok(f32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    pub(crate) fn double(&mut self) -> DecodeResult<f64> {
        let bytes = self.take(8)?;
        Ok(f64::from_le_bytes([
            bytes[0], bytes[1], bytes[2], bytes[3], bytes[4], bytes[5], bytes[6], bytes[7],
        ]))
    }

    pub(crate) fn bytes(&mut self) -> DecodeResult<&'a [u8]> {
        let length = self.long()?;
        let length =
            usize::try_from(length).map_err(|_| Mismatch::new(format!("a length of {length}")))?;
        self.take(length)
    }

    pub(crate) fn string(&mut self) -> DecodeResult<&'a str> {
        std::str::from_utf8(self.bytes()?)
            .map_err(|_| Mismatch::new("a string is not UTF-8".to_owned()))
    }

    /// Reads the index of a union's branch or an enum's symbol.
    pub(crate) fn index(&mut self, count: usize, of: &str) -> DecodeResult<usize> {
        let index = self.long()?;
        let valid = usize::try_from(index).ok().filter(|index| *index < count);
        valid.ok_or_else(|| Mismatch::new(format!("the {of} {index} of {count}")))
    }

    /// Reads the items of an array or a map, which are stored in blocks.
    pub(crate) fn blocks(
        &mut self,
        mut each: impl FnMut(&mut Self) -> DecodeResult,
    ) -> DecodeResult {
        loop {
            let mut count = self.long()?;
            if count == 0 {
                return Ok(());
            }
            if count < 0 {
                // The size of the block in bytes follows a negative count.
                count = count
                    .checked_neg()
                    .ok_or_else(|| Mismatch::new("a block of too many items".to_owned()))?;
                self.long()?;
            }
            for _ in 0..count {
                let before = self.at;
                each(self)?;
                if self.at == before {
                    self.empty_items += 1;
                    if self.empty_items > EMPTY_ITEMS_MAX {
                        return Err(Mismatch::new(format!(
                            "more than {EMPTY_ITEMS_MAX} items without a byte"
                        )));
                    }
                }
            }
        }
    }

    /// Skips and validates a value of the writer's type.
    pub(crate) fn skip(&mut self, nodes: &Nodes, index: usize, depth: usize) -> DecodeResult {
        self.visit(depth)?;
        match nodes.get(index) {
            Node::Null => Ok(()),
            Node::Boolean => self.boolean().map(drop),
            Node::Int(_) => self.int().map(drop),
            Node::Long(_) => self.long().map(drop),
            Node::Float => self.float().map(drop),
            Node::Double => self.double().map(drop),
            Node::Bytes(_) => self.bytes().map(drop),
            Node::String => self.string().map(drop),
            Node::Fixed(size, _) => self.take(*size).map(drop),
            Node::Enum(one) => self.index(one.symbols.len(), "symbol").map(drop),
            Node::Array(item) => self.blocks(|datum| datum.skip(nodes, *item, depth + 1)),
            Node::Map(value) => self.blocks(|datum| {
                datum.string()?;
                datum.skip(nodes, *value, depth + 1)
            }),
            Node::Union(branches) => {
                let branch = self.index(branches.len(), "branch")?;
                self.skip(nodes, branches[branch], depth + 1)
            }
            Node::Record(record) => record.fields.iter().try_for_each(|field| {
                self.skip(nodes, field.node, depth + 1)
                    .map_err(|mismatch| mismatch.within(&field.name))
            }),
        }
    }
}
