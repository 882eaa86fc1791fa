//! Checks every length, count and marker of a message against the remaining bytes. Only an error
//! allocates memory.
//!
//! The recursion depth is that of the table, which is not recursive. The number of steps is bounded
//! by the input, since every element takes at least one byte.

use super::table::{Field, Kind, Message};
use super::{ELEMENTS_MAX, UNKNOWN_TAGS_MAX};
use crate::Malformed;
use std::fmt::Write;

/// Reason why a field is malformed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The field needs more bytes than remain.
    #[error("needs {needed} bytes, {remaining} remain")]
    Truncated { needed: usize, remaining: usize },
    /// A length or count below -1.
    #[error("its length is {value}; it must be 0 or more, or -1 for null")]
    Negative {
        /// Length as received.
        value: i64,
    },
    /// The field is null but not nullable in this version.
    #[error("it is null, which this version does not allow")]
    Null,
    /// The remaining bytes cannot hold this number of elements.
    #[error("it has {count} elements, {remaining} bytes remain")]
    Count {
        /// Count as received.
        count: usize,
        remaining: usize,
    },
    /// A varint of more than 32 bits.
    #[error("its length does not end within 32 bits")]
    Varint,
    /// The marker of a nullable struct is neither 1 (present) nor -1 (null).
    #[error("its marker is {value}; it must be 1, or -1 for null")]
    Marker {
        /// Marker as received.
        value: i8,
    },
    /// The size of a tagged field differs from the announced size.
    #[error("its size is {announced} according to its header, but {found} in fact")]
    TagSize {
        /// Announced size in bytes.
        announced: usize,
        /// Actual size in bytes.
        found: usize,
    },
    /// The frame has more than [`ELEMENTS_MAX`] elements.
    #[error("the message has more than {ELEMENTS_MAX} elements; divide the request")]
    Elements,
    /// The frame has more unknown tagged fields than its limit, such as [`UNKNOWN_TAGS_MAX`].
    #[error("the message has too many unknown tagged fields")]
    UnknownTags,
    /// The table does not contain the message.
    #[error("there is no such message")]
    UnknownMessage,
}

/// Checks `body` as a `message` of `version`. Returns its length in bytes.
pub fn message(
    message: &'static Message,
    version: i16,
    body: &[u8],
    unknown_tags_max: usize,
) -> Result<usize, Malformed> {
    let mut walk = Walk::new(body, version, message.flexible.has(version));
    walk.unknown_tags_left = unknown_tags_max;
    match walk.fields(&message.fields) {
        Ok(()) => Ok(walk.at),
        Err(located) => Err(located.into_malformed(message.name, version)),
    }
}

/// Checks tagged fields that are all unknown. Returns their length in bytes.
pub fn unknown_tags(name: &'static str, version: i16, bytes: &[u8]) -> Result<usize, Malformed> {
    let mut walk = Walk::new(bytes, version, true);
    match walk.tags(&[]) {
        Ok(()) => Ok(walk.at),
        Err(located) => Err(located.into_malformed(name, version)),
    }
}

/// A fault with the path to its field, innermost step first.
struct LocatedFault {
    fault: Fault,
    path: Vec<Step>,
}

enum Step {
    Field(&'static str),
    Index(usize),
    Tag(u32),
}

impl From<Fault> for LocatedFault {
    fn from(fault: Fault) -> Self {
        Self {
            fault,
            path: Vec::new(),
        }
    }
}

impl LocatedFault {
    fn within(mut self, step: Step) -> Self {
        self.path.push(step);
        self
    }

    fn into_malformed(self, message: &'static str, version: i16) -> Malformed {
        let mut path = String::new();
        for step in self.path.iter().rev() {
            // Writing to a String cannot fail.
            let _ = match step {
                Step::Field(name) if path.is_empty() => path.write_str(name),
                Step::Field(name) => write!(path, ".{name}"),
                Step::Index(index) => write!(path, "[{index}]"),
                Step::Tag(tag) => write!(path, ".tag {tag}"),
            };
        }
        Malformed::Field {
            message,
            version,
            path,
            fault: self.fault,
        }
    }
}

struct Walk<'a> {
    bytes: &'a [u8],
    at: usize,
    version: i16,
    flexible: bool,
    elements: usize,
    unknown_tags_left: usize,
}

impl<'a> Walk<'a> {
    fn new(bytes: &'a [u8], version: i16, flexible: bool) -> Self {
        Self {
            bytes,
            at: 0,
            version,
            flexible,
            elements: 0,
            unknown_tags_left: UNKNOWN_TAGS_MAX,
        }
    }

    fn fields(&mut self, fields: &'static [Field]) -> Result<(), LocatedFault> {
        for field in fields {
            if field.versions.has(self.version) && !field.tagged.has(self.version) {
                self.field(field)
                    .map_err(|located| located.within(Step::Field(field.name)))?;
            }
        }
        if self.flexible {
            self.tags(fields)
        } else {
            Ok(())
        }
    }

    fn field(&mut self, field: &'static Field) -> Result<(), LocatedFault> {
        let nullable = field.nullable.has(self.version);
        match &field.kind {
            // Only a nullable struct has a marker.
            Kind::Struct(inner) if nullable => match self.marker()? {
                1 => self.fields(inner),
                -1 => Ok(()),
                value => Err(Fault::Marker { value }.into()),
            },
            kind => self.kind(kind, nullable),
        }
    }

    fn kind(&mut self, kind: &'static Kind, nullable: bool) -> Result<(), LocatedFault> {
        match kind {
            Kind::Fixed(size) => Ok(self.skip(*size)?),
            Kind::Struct(inner) => self.fields(inner),
            Kind::Text => {
                let len = if self.flexible {
                    self.compact_len()?
                } else {
                    self.short_len()?
                };
                Ok(self.skip(check_null(len, nullable)?)?)
            }
            Kind::Bytes => {
                let len = self.long_len()?;
                Ok(self.skip(check_null(len, nullable)?)?)
            }
            Kind::Array(element) => {
                let len = self.long_len()?;
                self.array(element, check_null(len, nullable)?)
            }
        }
    }

    fn array(&mut self, element: &'static Kind, count: usize) -> Result<(), LocatedFault> {
        let remaining = self.remaining();
        if count > remaining {
            return Err(Fault::Count { count, remaining }.into());
        }
        self.elements += count;
        if self.elements > ELEMENTS_MAX {
            return Err(Fault::Elements.into());
        }
        if let Kind::Fixed(size) = element {
            return Ok(self.skip(count * size)?);
        }
        for index in 0..count {
            self.kind(element, false)
                .map_err(|located| located.within(Step::Index(index)))?;
        }
        Ok(())
    }

    fn tags(&mut self, fields: &'static [Field]) -> Result<(), LocatedFault> {
        const BYTES_MIN: usize = 2;
        let count = self.varint()?;
        let remaining = self.remaining();
        if count > remaining / BYTES_MIN {
            return Err(LocatedFault::from(Fault::Count { count, remaining })
                .within(Step::Field("tagged fields")));
        }
        for _ in 0..count {
            let tag = self.varint()? as u32;
            let size = self.varint()?;
            let known = fields
                .iter()
                .find(|field| field.tag == tag && field.tagged.has(self.version));
            match known {
                Some(field) => self
                    .tagged(field, size)
                    .map_err(|located| located.within(Step::Field(field.name)))?,
                None => self
                    .unknown(size)
                    .map_err(|fault| LocatedFault::from(fault).within(Step::Tag(tag)))?,
            }
        }
        Ok(())
    }

    /// A known tagged field must have exactly its announced size, so that decoders that rely on the
    /// size and decoders that rely on the fields agree.
    fn tagged(&mut self, field: &'static Field, size: usize) -> Result<(), LocatedFault> {
        let start = self.at;
        self.field(field)?;
        let found = self.at - start;
        if found == size {
            Ok(())
        } else {
            Err(Fault::TagSize {
                announced: size,
                found,
            }
            .into())
        }
    }

    fn unknown(&mut self, size: usize) -> Result<(), Fault> {
        let left = self.unknown_tags_left.checked_sub(1);
        self.unknown_tags_left = left.ok_or(Fault::UnknownTags)?;
        self.skip(size)
    }

    fn remaining(&self) -> usize {
        self.bytes.len() - self.at
    }

    fn skip(&mut self, size: usize) -> Result<(), Fault> {
        let remaining = self.remaining();
        if size > remaining {
            return Err(Fault::Truncated {
                needed: size,
                remaining,
            });
        }
        self.at += size;
        Ok(())
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        let remaining = self.remaining();
        let taken = self.bytes[self.at..]
            .first_chunk()
            .ok_or(Fault::Truncated {
                needed: N,
                remaining,
            })?;
        self.at += N;
        Ok(*taken)
    }

    fn marker(&mut self) -> Result<i8, Fault> {
        Ok(i8::from_be_bytes(self.take()?))
    }

    /// Reads the length of a string in a version that is not flexible.
    fn short_len(&mut self) -> Result<Option<usize>, Fault> {
        nullable_len(i64::from(i16::from_be_bytes(self.take()?)))
    }

    /// Reads the length of bytes or the count of an array in a version that is not flexible.
    fn long_len(&mut self) -> Result<Option<usize>, Fault> {
        if self.flexible {
            self.compact_len()
        } else {
            nullable_len(i64::from(i32::from_be_bytes(self.take()?)))
        }
    }

    /// Reads a compact length, encoded as length + 1. 0 means null.
    fn compact_len(&mut self) -> Result<Option<usize>, Fault> {
        Ok(self.varint()?.checked_sub(1))
    }

    /// Reads an unsigned varint of at most 32 bits, least significant group first.
    fn varint(&mut self) -> Result<usize, Fault> {
        let mut value = 0u64;
        for index in 0..5 {
            let [byte] = self.take()?;
            value |= u64::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                let value = u32::try_from(value).map_err(|_| Fault::Varint)?;
                return usize::try_from(value).map_err(|_| Fault::Varint);
            }
        }
        Err(Fault::Varint)
    }
}

fn nullable_len(value: i64) -> Result<Option<usize>, Fault> {
    match value {
        -1 => Ok(None),
        _ => usize::try_from(value)
            .map(Some)
            .map_err(|_| Fault::Negative { value }),
    }
}

/// Returns the length, with 0 for an allowed null.
fn check_null(len: Option<usize>, nullable: bool) -> Result<usize, Fault> {
    match len {
        Some(len) => Ok(len),
        None if nullable => Ok(0),
        None => Err(Fault::Null),
    }
}
