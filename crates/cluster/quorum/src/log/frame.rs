//! File format of the metadata log and its snapshots: a header, then frames with a length and a
//! checksum.
//!
//! ```text
//! header   magic (8) | format u32 | number u64 | crc32c of the previous fields u32       big endian, 24 bytes
//! frame    body length u32 | crc32c of the body u32 | body
//! ```
//! Each frame is synced before the next one is written. An unreadable frame is therefore either a
//! torn write at the end of the last file, which was never acknowledged, or damage. It is damage if
//! a readable frame follows.

use crate::Error;
use bytes::{BufMut, Bytes, BytesMut};
use crc_fast::{CrcAlgorithm, checksum};
use std::path::Path;

/// Length of the file header. Stored: never change.
pub(crate) const HEADER_LEN: usize = 24;
/// Length of the fields before a frame's body. Stored: never change.
pub(crate) const FRAME_HEAD_LEN: usize = 8;
/// Maximum length of a body. Limits the effect of a damaged length field.
pub(crate) const BODY_LEN_MAX: usize = 256 << 20;
/// Format version in the headers of new files. The format of the whole folder is in the hard state,
/// and follows the feature level.
pub(crate) const FORMAT: u32 = 4;

pub(crate) fn crc32c(bytes: &[u8]) -> u32 {
    u32::try_from(checksum(CrcAlgorithm::Crc32Iscsi, bytes))
        .expect("a 32-bit checksum fits 32 bits")
}

/// Creates the header of file `number`. `magic` identifies the file type.
pub(crate) fn header(magic: [u8; 8], number: u64) -> Bytes {
    let mut header = BytesMut::with_capacity(HEADER_LEN);
    header.put_slice(&magic);
    header.put_u32(FORMAT);
    header.put_u64(number);
    header.put_u32(crc32c(&header));
    header.freeze()
}

/// Validates a header and returns the file number.
pub(crate) fn read_header(path: &Path, bytes: &[u8], magic: [u8; 8]) -> Result<u64, Error> {
    let corrupt = |reason: &str| Error::Corrupt {
        path: path.to_owned(),
        position: 0,
        reason: reason.to_owned(),
    };
    let mut reader = Reader(bytes);
    let parsed = (|| {
        Some((
            reader.array::<8>()?,
            reader.u32()?,
            reader.u64()?,
            reader.u32()?,
        ))
    })();
    let (found_magic, format, number, crc) =
        parsed.ok_or_else(|| corrupt("the file is shorter than its header"))?;
    if found_magic != magic {
        return Err(corrupt("it does not start like a file of the metadata log"));
    }
    // The format is checked before the checksum, because a newer format may use a different
    // checksum.
    if format > FORMAT && format < 1 << 16 {
        return Err(Error::NewerFormat {
            path: path.to_owned(),
            found: format,
            supported: FORMAT,
        });
    }
    if crc != crc32c(&bytes[..HEADER_LEN - 4]) || format == 0 {
        return Err(corrupt("the checksum of its header is wrong"));
    }
    Ok(number)
}

/// Returns the format of a file's records, also if another field of its header is damaged.
pub(crate) fn format_of(file: &[u8]) -> u32 {
    let format = Reader(file.get(8..).unwrap_or_default()).u32();
    format
        .filter(|it| (1..FORMAT).contains(it))
        .unwrap_or(FORMAT)
}

/// Encodes a frame.
pub(crate) fn frame(body: &[u8]) -> std::io::Result<Bytes> {
    if body.len() > BODY_LEN_MAX {
        let message = format!(
            "{} bytes of metadata in one write; the limit is {BODY_LEN_MAX}",
            body.len()
        );
        return Err(std::io::Error::new(
            std::io::ErrorKind::InvalidInput,
            message,
        ));
    }
    let mut frame = BytesMut::with_capacity(FRAME_HEAD_LEN + body.len());
    frame.put_u32(u32::try_from(body.len()).map_err(std::io::Error::other)?);
    frame.put_u32(crc32c(body));
    frame.put_slice(body);
    Ok(frame.freeze())
}

/// Returns the body of the frame at `position` if the frame is complete and its checksum matches.
pub(crate) fn body_at(file: &Bytes, position: usize) -> Option<Bytes> {
    let mut reader = Reader(file.get(position..)?);
    let len = usize::try_from(reader.u32()?).ok()?;
    let crc = reader.u32()?;
    // Frames are never empty, so that zeros from a torn write are not read as frames.
    if len == 0 || len > BODY_LEN_MAX || len > reader.0.len() {
        return None;
    }
    let start = position + FRAME_HEAD_LEN;
    let body = file.slice(start..start + len);
    (crc32c(&body) == crc).then_some(body)
}

/// Returns whether a valid frame starts anywhere after `position`.
pub(crate) fn readable_after(file: &Bytes, position: usize) -> bool {
    (position + 1..file.len().saturating_sub(FRAME_HEAD_LEN)).any(|at| body_at(file, at).is_some())
}

/// Reads numbers from the front of a slice. Returns `None` if it is too short.
pub(crate) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let (front, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(front)
    }

    pub(crate) fn array<const LEN: usize>(&mut self) -> Option<[u8; LEN]> {
        self.take(LEN)?.try_into().ok()
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MAGIC: [u8; 8] = *b"MILLTEST";

    proptest! {
        #[test]
        fn a_frame_with_a_changed_byte_is_not_read(body in prop::collection::vec(any::<u8>(), 1..200), at: prop::sample::Index, mask in 1u8..) {
            let whole = frame(&body).unwrap();
            prop_assert_eq!(body_at(&whole, 0).unwrap(), body);
            let mut changed = whole.to_vec();
            let at = at.index(changed.len());
            changed[at] ^= mask;
            prop_assert_eq!(body_at(&changed.into(), 0), None);
        }
    }

    #[test]
    fn bytes_are_golden() {
        // RFC 3720, appendix B.4: crc32c("123456789") = 0xe3069283.
        let expected = [&[0, 0, 0, 9, 0xe3, 0x06, 0x92, 0x83][..], b"123456789"].concat();
        assert_eq!(frame(b"123456789").unwrap(), expected);
        assert_eq!(
            read_header(Path::new("f"), &header(MAGIC, 7), MAGIC).unwrap(),
            7
        );
    }

    #[test]
    fn a_newer_format_is_refused() {
        let mut newer = header(MAGIC, 1).to_vec();
        newer[11] = 99;
        let error = read_header(Path::new("f"), &newer, MAGIC).unwrap_err();
        assert!(matches!(
            error,
            Error::NewerFormat {
                found: 99,
                supported: FORMAT,
                ..
            }
        ));
        assert!(
            error.to_string().contains("start the newer version"),
            "{error}"
        );
    }

    #[test]
    fn zeros_are_not_frames() {
        assert!(!readable_after(&Bytes::from_static(&[0; 64]), 0));
    }
}
