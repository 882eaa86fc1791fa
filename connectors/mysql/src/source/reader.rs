//! Reads the numbers and strings of binlog events, with bounds checks.

/// Bytes that do not have the expected form. The text names the part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct Malformed(pub &'static str);

/// The unread rest of an event.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn bytes(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (head, rest) = self
            .0
            .split_at_checked(count)
            .ok_or(Malformed("the data ends too early"))?;
        self.0 = rest;
        Ok(head)
    }

    pub fn byte(&mut self) -> Result<u8, Malformed> {
        Ok(self.bytes(1)?[0])
    }

    /// Reads a little-endian number of at most 8 bytes.
    pub fn little(&mut self, width: usize) -> Result<u64, Malformed> {
        let bytes = self.bytes(width)?.iter().rev();
        Ok(bytes.fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    /// Reads a little-endian number of 1 to 8 bytes in two's complement.
    pub fn signed(&mut self, width: usize) -> Result<i64, Malformed> {
        let unused = 64 - 8 * width;
        Ok((self.little(width)? << unused).cast_signed() >> unused)
    }

    /// Reads a big-endian number of at most 8 bytes.
    pub fn big(&mut self, width: usize) -> Result<u64, Malformed> {
        let bytes = self.bytes(width)?.iter();
        Ok(bytes.fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    /// Reads a length-encoded integer of the client protocol.
    pub fn packed(&mut self) -> Result<usize, Malformed> {
        let number = match self.byte()? {
            0xfc => self.little(2)?,
            0xfd => self.little(3)?,
            0xfe => self.little(8)?,
            small => small.into(),
        };
        Ok(number as usize)
    }

    /// Reads bytes that follow their length-encoded length.
    pub fn packed_bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.packed()?;
        self.bytes(length)
    }

    /// Reads bytes that follow their little-endian length of `width` bytes.
    pub fn prefixed(&mut self, width: usize) -> Result<&'a [u8], Malformed> {
        let length = self.little(width)?;
        self.bytes(length as usize)
    }
}
