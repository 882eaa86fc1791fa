//! Writer for a frame with slots for records.
//!
//! The bytes between two slots are slices of one buffer, so a response costs one allocation for its
//! bytes and one for its parts.

use super::{FetchFrame, PartitionSlot, Piece};
use crate::Error;
use bytes::{BufMut, Bytes, BytesMut};

const LENGTH_BYTES: usize = 4;

/// Message to write.
#[derive(Debug, Clone, Copy)]
pub(super) struct Message {
    /// Name for errors.
    pub(super) name: &'static str,
    pub(super) version: i16,
    /// Set for flexible versions, with compact lengths and tagged fields.
    pub(super) is_flexible: bool,
}

struct Slot {
    /// Position of the slot in the buffer.
    at: usize,
    topic: usize,
    partition: usize,
}

pub(super) struct Writer {
    pub(super) buffer: BytesMut,
    pub(super) message: Message,
    slots: Vec<Slot>,
    /// Total length of all slots in bytes.
    payload: usize,
}

impl Writer {
    /// Creates a writer with capacity for `capacity` bytes and `slots` slots.
    pub(super) fn new(message: Message, capacity: usize, slots: usize) -> Self {
        Self {
            buffer: BytesMut::with_capacity(capacity),
            message,
            slots: Vec::with_capacity(slots),
            payload: 0,
        }
    }

    /// Writes the header, with a placeholder for the frame length that [`Self::finish`] fills in.
    pub(super) fn header(&mut self, correlation_id: i32) {
        self.buffer.put_i32(0);
        self.buffer.put_i32(correlation_id);
        self.no_tags();
    }

    /// Writes the length of the records and adds their slot. Missing records are encoded as empty,
    /// never as null, because older clients fail on null.
    pub(super) fn records(
        &mut self,
        (topic, partition): PartitionSlot,
        len: usize,
    ) -> Result<(), Error> {
        self.count(len)?;
        if len > 0 {
            self.slots.push(Slot {
                at: self.buffer.len(),
                topic,
                partition,
            });
            self.payload = self.payload.checked_add(len).ok_or(Error::TooLarge {
                message: self.message.name,
                len,
            })?;
        }
        Ok(())
    }

    /// Creates a writer of the same version for the content of a tagged field, which is prefixed by
    /// its length.
    pub(super) fn nested(&self) -> Self {
        Self {
            buffer: BytesMut::new(),
            message: self.message,
            slots: Vec::new(),
            payload: 0,
        }
    }

    pub(super) fn tags(&mut self, fields: &[(u32, BytesMut)]) -> Result<(), Error> {
        self.varint(self.checked_len(fields.len())?);
        for (tag, content) in fields {
            self.varint(*tag);
            self.varint(self.checked_len(content.len())?);
            self.buffer.put_slice(content);
        }
        Ok(())
    }

    pub(super) fn no_tags(&mut self) {
        if self.message.is_flexible {
            self.buffer.put_u8(0);
        }
    }

    pub(super) fn null_array(&mut self) {
        if self.message.is_flexible {
            self.buffer.put_u8(0);
        } else {
            self.buffer.put_i32(-1);
        }
    }

    /// Writes the length prefix of an array or of records, which have the same encoding.
    pub(super) fn count(&mut self, count: usize) -> Result<(), Error> {
        let wire_len = self.checked_len(count)?;
        if self.message.is_flexible {
            self.varint(wire_len + 1);
        } else {
            self.buffer.put_u32(wire_len);
        }
        Ok(())
    }

    pub(super) fn string(&mut self, text: &str) -> Result<(), Error> {
        if self.message.is_flexible {
            self.count(text.len())?;
        } else {
            let len = i16::try_from(text.len()).map_err(|_| Error::Encode {
                message: self.message.name,
                version: self.message.version,
                reason: format!("a text of {} bytes is longer than 32767", text.len()),
            })?;
            self.buffer.put_i16(len);
        }
        self.buffer.put_slice(text.as_bytes());
        Ok(())
    }

    /// Writes a nullable string of a flexible version.
    pub(super) fn nullable_string(&mut self, text: Option<&str>) -> Result<(), Error> {
        match text {
            None => {
                self.varint(0);
                Ok(())
            }
            Some(text) => self.string(text),
        }
    }

    /// Checks that a length fits Kafka's signed 32-bit lengths.
    pub(super) fn checked_len(&self, len: usize) -> Result<u32, Error> {
        let signed = i32::try_from(len).map_err(|_| Error::TooLarge {
            message: self.message.name,
            len,
        })?;
        Ok(signed.unsigned_abs())
    }

    pub(super) fn varint(&mut self, value: u32) {
        let mut rest = value;
        while rest >= 0x80 {
            // Seven bits per byte. The high bit marks that more bytes follow.
            self.buffer.put_u8((rest & 0x7f) as u8 | 0x80);
            rest >>= 7;
        }
        self.buffer.put_u8(rest as u8);
    }

    pub(super) fn finish(mut self) -> Result<FetchFrame, Error> {
        let len = self.buffer.len() + self.payload;
        let wire_len = self.checked_len(len - LENGTH_BYTES)?;
        self.buffer[..LENGTH_BYTES].copy_from_slice(&wire_len.to_be_bytes());
        let whole: Bytes = self.buffer.freeze();
        let mut pieces = Vec::with_capacity(2 * self.slots.len() + 1);
        let mut from = 0;
        for Slot {
            at,
            topic,
            partition,
        } in self.slots
        {
            pieces.push(Piece::Bytes(whole.slice(from..at)));
            pieces.push(Piece::Payload { topic, partition });
            from = at;
        }
        if from < whole.len() {
            pieces.push(Piece::Bytes(whole.slice(from..)));
        }
        Ok(FetchFrame { pieces, len })
    }
}
