//! Reads and writes the fields of records in Kafka's internal topics (`__consumer_offsets`,
//! `__transaction_state`). The caller defines the schema and the error type.
//!
//! ```text
//!              plain                        flexible
//! string       i16 length, bytes            varint length + 1, bytes      null: -1 or 0
//! bytes        i32 length, bytes            varint length + 1, bytes
//! array        i32 count, items             varint count + 1, items
//! end          -                            varint count, then (varint tag, varint size, bytes) for each tagged field
//! ```

use bytes::{BufMut, Bytes};

/// Record of an internal topic. A record without a value is a tombstone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRecord {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

impl StoredRecord {
    /// Returns the size of key and value.
    #[must_use]
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// Error in a key or value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Malformed {
    /// Name of the invalid field.
    pub field: &'static str,
    pub why: &'static str,
}

/// Reader for the fields of one key or value. Lengths in the input are never trusted.
#[derive(Debug, Clone)]
pub struct StoredReader<'a> {
    rest: &'a [u8],
    is_flexible: bool,
}

impl<'a> StoredReader<'a> {
    /// Creates a reader for the plain layout.
    #[must_use]
    pub const fn plain(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            is_flexible: false,
        }
    }

    /// Creates a reader for the flexible layout.
    #[must_use]
    pub const fn flexible(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            is_flexible: true,
        }
    }

    /// Reads the version before a value. Accepts `0..=newest`, and uses the flexible layout from
    /// `flexible_from` on.
    ///
    /// # Errors
    /// Fails if the version is missing or unknown.
    pub fn versioned(
        bytes: &'a [u8],
        newest: i16,
        flexible_from: i16,
    ) -> Result<(Self, i16), Malformed> {
        let mut reader = Self::plain(bytes);
        let version = reader.i16("value version")?;
        if !(0..=newest).contains(&version) {
            let why = "it is newer than this Millstream knows: start a newer one";
            return Err(Malformed {
                field: "value version",
                why,
            });
        }
        reader.is_flexible = version >= flexible_from;
        Ok((reader, version))
    }

    /// Reads `size` bytes.
    ///
    /// # Errors
    /// Fails at the end of the input.
    pub fn take(&mut self, size: usize, field: &'static str) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.rest.split_at_checked(size).ok_or(truncated(field))?;
        self.rest = rest;
        Ok(taken)
    }

    /// Reads `N` bytes.
    ///
    /// # Errors
    /// Fails at the end of the input.
    pub fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.rest.split_first_chunk::<N>().ok_or(truncated(field))?;
        self.rest = rest;
        Ok(*taken)
    }

    /// Reads an `i8`.
    ///
    /// # Errors
    /// Fails at the end of the input.
    pub fn i8(&mut self, field: &'static str) -> Result<i8, Malformed> {
        Ok(i8::from_be_bytes(self.array(field)?))
    }

    /// Reads an `i16`.
    ///
    /// # Errors
    /// Fails at the end of the input.
    pub fn i16(&mut self, field: &'static str) -> Result<i16, Malformed> {
        Ok(i16::from_be_bytes(self.array(field)?))
    }

    /// Reads an `i32`.
    ///
    /// # Errors
    /// Fails at the end of the input.
    pub fn i32(&mut self, field: &'static str) -> Result<i32, Malformed> {
        Ok(i32::from_be_bytes(self.array(field)?))
    }

    /// Reads an `i64`.
    ///
    /// # Errors
    /// Fails at the end of the input.
    pub fn i64(&mut self, field: &'static str) -> Result<i64, Malformed> {
        Ok(i64::from_be_bytes(self.array(field)?))
    }

    fn varint(&mut self, field: &'static str) -> Result<usize, Malformed> {
        let mut number = 0usize;
        for shift in (0..35).step_by(7) {
            let byte = self.array::<1>(field)?[0];
            number |= usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(Malformed {
            field,
            why: "a number has more than 5 bytes",
        })
    }

    fn length(&mut self, is_wide: bool, field: &'static str) -> Result<Option<usize>, Malformed> {
        if self.is_flexible {
            return Ok(self.varint(field)?.checked_sub(1));
        }
        let length = if is_wide {
            self.i32(field)?
        } else {
            i32::from(self.i16(field)?)
        };
        match length {
            -1 => Ok(None),
            length => usize::try_from(length).map(Some).map_err(|_| Malformed {
                field,
                why: "a length is negative",
            }),
        }
    }

    /// Reads a nullable string.
    ///
    /// # Errors
    /// Fails if the string is incomplete or not UTF-8.
    pub fn nullable(&mut self, field: &'static str) -> Result<Option<String>, Malformed> {
        let Some(length) = self.length(false, field)? else {
            return Ok(None);
        };
        let text = std::str::from_utf8(self.take(length, field)?);
        Ok(Some(
            text.map_err(|_| Malformed {
                field,
                why: "it is not UTF-8",
            })?
            .to_owned(),
        ))
    }

    /// Reads a string.
    ///
    /// # Errors
    /// The errors of [`Self::nullable`], or a null string.
    pub fn string(&mut self, field: &'static str) -> Result<String, Malformed> {
        self.nullable(field)?.ok_or(null(field))
    }

    /// Reads a byte string.
    ///
    /// # Errors
    /// Fails if it is incomplete or null.
    pub fn bytes(&mut self, field: &'static str) -> Result<Bytes, Malformed> {
        let length = self.length(true, field)?.ok_or(null(field))?;
        Ok(Bytes::copy_from_slice(self.take(length, field)?))
    }

    /// Reads the length of a nullable array.
    ///
    /// # Errors
    /// Fails if the length is missing or negative.
    pub fn count_or_null(&mut self, field: &'static str) -> Result<Option<usize>, Malformed> {
        self.length(true, field)
    }

    /// Reads the length of an array.
    ///
    /// # Errors
    /// The errors of [`Self::count_or_null`], or a null array.
    pub fn count(&mut self, field: &'static str) -> Result<usize, Malformed> {
        self.count_or_null(field)?.ok_or(null(field))
    }

    /// Reads an array.
    ///
    /// # Errors
    /// The errors of [`Self::count`] and `item`.
    pub fn each<T>(
        &mut self,
        field: &'static str,
        mut item: impl FnMut(&mut Self) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let count = self.count(field)?;
        // Do not preallocate memory for the claimed count. The loop ends at the first missing item.
        let mut items = Vec::new();
        for _ in 0..count {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Reads the tagged fields at the end of the flexible layout.
    ///
    /// # Errors
    /// The errors of `visit`, or incomplete fields.
    pub fn for_each_tag(
        &mut self,
        mut visit: impl FnMut(usize, StoredReader<'a>) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        if !self.is_flexible {
            return Ok(());
        }
        for _ in 0..self.varint("tagged fields")? {
            let tag = self.varint("tag")?;
            let size = self.varint("tag size")?;
            visit(
                tag,
                StoredReader::flexible(self.take(size, "tagged field")?),
            )?;
        }
        Ok(())
    }

    /// Skips the tagged fields at the end.
    ///
    /// # Errors
    /// Fails if they are incomplete.
    pub fn skip_tags(&mut self) -> Result<(), Malformed> {
        self.for_each_tag(|_, _| Ok(()))
    }
}

const fn truncated(field: &'static str) -> Malformed {
    Malformed {
        field,
        why: "the record ends early",
    }
}

const fn null(field: &'static str) -> Malformed {
    Malformed {
        field,
        why: "it is null",
    }
}

/// Writer for one key or value. It produces no record if a string is too long for its length field.
#[derive(Debug)]
pub struct StoredWriter {
    out: Vec<u8>,
    is_flexible: bool,
    is_too_long: bool,
}

impl StoredWriter {
    /// Creates a writer for the plain layout and writes the version.
    #[must_use]
    pub fn plain(version: i16) -> Self {
        Self::new(version, false)
    }

    /// Creates a writer for the flexible layout and writes the version.
    #[must_use]
    pub fn flexible(version: i16) -> Self {
        Self::new(version, true)
    }

    /// Creates a writer for the content of a tagged field, which has the flexible layout and no
    /// version.
    #[must_use]
    pub const fn field() -> Self {
        Self {
            out: Vec::new(),
            is_flexible: true,
            is_too_long: false,
        }
    }

    fn new(version: i16, is_flexible: bool) -> Self {
        let mut out = Vec::with_capacity(64);
        out.put_i16(version);
        Self {
            out,
            is_flexible,
            is_too_long: false,
        }
    }

    /// Returns the written bytes, or `None` if a string was too long.
    #[must_use]
    pub fn finish(self) -> Option<Bytes> {
        (!self.is_too_long).then(|| self.out.into())
    }

    pub fn i8(&mut self, number: i8) {
        self.out.put_i8(number);
    }

    pub fn i16(&mut self, number: i16) {
        self.out.put_i16(number);
    }

    pub fn i32(&mut self, number: i32) {
        self.out.put_i32(number);
    }

    pub fn i64(&mut self, number: i64) {
        self.out.put_i64(number);
    }

    /// Writes bytes without a length.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.out.put_slice(bytes);
    }

    fn varint(&mut self, mut number: usize) {
        while number >= 0x80 {
            self.out.put_u8((number & 0x7f) as u8 | 0x80);
            number >>= 7;
        }
        self.out.put_u8(number as u8);
    }

    /// Writes a string. Kafka's limit is 32,767 bytes in both layouts.
    pub fn string(&mut self, text: &str) {
        match i16::try_from(text.len()) {
            Err(_) => self.is_too_long = true,
            Ok(_) if self.is_flexible => self.varint(text.len() + 1),
            Ok(length) => self.out.put_i16(length),
        }
        self.out.put_slice(text.as_bytes());
    }

    /// Writes a nullable string.
    pub fn nullable(&mut self, text: Option<&str>) {
        match text {
            Some(text) => self.string(text),
            None if self.is_flexible => self.varint(0),
            None => self.out.put_i16(-1),
        }
    }

    /// Writes a byte string.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.out.put_slice(bytes);
    }

    /// Writes the length of an array.
    pub fn count(&mut self, count: usize) {
        match i32::try_from(count) {
            Err(_) => self.is_too_long = true,
            Ok(_) if self.is_flexible => self.varint(count + 1),
            Ok(count) => self.out.put_i32(count),
        }
    }

    pub fn null_array(&mut self) {
        if self.is_flexible {
            self.varint(0)
        } else {
            self.out.put_i32(-1)
        }
    }

    /// Writes an array.
    pub fn each<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        mut item: impl FnMut(&mut Self, T),
    ) {
        self.count(items.len());
        for one in items {
            item(self, one);
        }
    }

    /// Writes the tagged fields at the end. They must be in tag order.
    pub fn tags(&mut self, fields: &[(usize, &[u8])]) {
        self.varint(fields.len());
        for (tag, content) in fields {
            self.varint(*tag);
            self.varint(content.len());
            self.out.put_slice(content);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn written(is_flexible: bool, text: &str, bytes: &[u8], numbers: &[i32]) -> Bytes {
        let mut writer = if is_flexible {
            StoredWriter::flexible(3)
        } else {
            StoredWriter::plain(3)
        };
        writer.string(text);
        writer.nullable(None);
        writer.bytes(bytes);
        writer.each(numbers.iter(), |writer, number| writer.i32(*number));
        if is_flexible {
            writer.tags(&[(7, bytes)]);
        }
        writer.finish().unwrap()
    }

    proptest! {
        #[test]
        fn fields_round_trip(is_flexible: bool, text in ".{0,300}", bytes: Vec<u8>, numbers: Vec<i32>) {
            let stored = written(is_flexible, &text, &bytes, &numbers);
            let flexible_from = if is_flexible { 3 } else { 4 };
            let (mut reader, version) = StoredReader::versioned(&stored, 3, flexible_from).unwrap();
            prop_assert_eq!(version, 3);
            prop_assert_eq!(reader.string("text").unwrap(), text);
            prop_assert_eq!(reader.nullable("null").unwrap(), None);
            prop_assert_eq!(reader.bytes("bytes").unwrap(), bytes.clone());
            prop_assert_eq!(reader.each("numbers", |reader| reader.i32("number")).unwrap(), numbers);
            let mut seen = Vec::new();
            reader.for_each_tag(|tag, mut field| { seen.push((tag, field.take(bytes.len(), "field")?.to_vec())); Ok(()) }).unwrap();
            prop_assert_eq!(seen, if is_flexible { vec![(7, bytes)] } else { Vec::new() });
            prop_assert!(reader.rest.is_empty());
        }
    }

    #[test]
    fn a_string_longer_than_its_length_field_makes_no_record() {
        for mut writer in [StoredWriter::plain(0), StoredWriter::flexible(0)] {
            writer.string(&"x".repeat(32_768));
            assert_eq!(writer.finish(), None);
        }
    }

    #[test]
    fn a_length_beyond_the_bytes_names_its_field() {
        let (mut reader, _) = StoredReader::versioned(&[0, 0, 0x7f, 0xff], 0, 1).unwrap();
        assert_eq!(
            reader.string("name"),
            Err(Malformed {
                field: "name",
                why: "the record ends early"
            })
        );
        let (mut reader, _) =
            StoredReader::versioned(&[0, 0, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff], 0, 0).unwrap();
        assert!(reader.count("items").is_err());
    }
}
