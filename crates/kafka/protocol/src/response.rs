//! Encodes responses as frames with their length prefix.

use crate::{Encodable, Error, HeaderVersion, ResponseKind};
use bytes::{BufMut, Bytes, BytesMut};

/// Encodes a response as a frame with its length prefix.
///
/// # Errors
/// Returns [`Error::Encode`] if this version cannot represent a value, and [`Error::TooLarge`] if
/// the response exceeds the maximum frame length.
pub fn encode<R: Encodable + HeaderVersion>(
    body: &R,
    version: i16,
    correlation_id: i32,
) -> Result<Bytes, Error> {
    let tagged = R::header_version(version) >= 1;
    frame(body, version, |buffer| {
        buffer.put_i32(correlation_id);
        if tagged {
            put_no_tags(buffer);
        }
    })
}

/// Encodes a response of any API. Fetch responses with records use [`crate::encode_fetch`] instead.
///
/// # Errors
/// Returns the errors of [`encode`].
pub fn encode_kind(body: &ResponseKind, version: i16, correlation_id: i32) -> Result<Bytes, Error> {
    body.encode(version, correlation_id)
}

/// Writes an empty list of tagged fields.
pub fn put_no_tags(buffer: &mut BytesMut) {
    buffer.put_u8(0);
}

/// Encodes a frame: its length, the output of `header`, and the body. It makes a single allocation
/// of the exact size.
pub fn frame<M: Encodable>(
    body: &M,
    version: i16,
    header: impl FnOnce(&mut BytesMut),
) -> Result<Bytes, Error> {
    const LENGTH_BYTES: usize = 4;
    const HEADER_BYTES_TYPICAL: usize = 64;
    let message = std::any::type_name::<M>();
    let failed = |error: &dyn std::fmt::Display| Error::Encode {
        message,
        version,
        reason: error.to_string(),
    };
    let size = body.compute_size(version).map_err(|error| failed(&error))?;
    let mut buffer = BytesMut::with_capacity(LENGTH_BYTES + HEADER_BYTES_TYPICAL + size);
    buffer.put_i32(0);
    header(&mut buffer);
    body.encode(&mut buffer, version)
        .map_err(|error| failed(&error))?;
    let len = buffer.len() - LENGTH_BYTES;
    let wire_len = i32::try_from(len).map_err(|_| Error::TooLarge { message, len })?;
    buffer[..LENGTH_BYTES].copy_from_slice(&wire_len.to_be_bytes());
    Ok(buffer.freeze())
}
