//! Snappy with the framing of snappy-java ("xerial"), and raw Snappy, which some clients send.
//!
//! ```text
//! 0x82 'S' 'N' 'A' 'P' 'P' 'Y' 0x00 | version u32 = 1 | compatible u32 = 1 | (length u32 | raw Snappy block)*
//! ```

use crate::codec::Codec;
use crate::error::Error;
use bytes::Bytes;
use std::io;

const MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
const HEADER_BYTES: usize = 16;
/// Uncompressed block size, as in snappy-java.
const BLOCK_BYTES: usize = 32 * 1024;
/// Upper bound of the compression ratio: a copy of 64 bytes takes 3 bytes.
const RATIO_MAX: usize = 22;

pub fn compress(plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = Vec::with_capacity(HEADER_BYTES + plain.len() / 2);
    out.extend_from_slice(MAGIC);
    out.extend_from_slice(&1u32.to_be_bytes());
    out.extend_from_slice(&1u32.to_be_bytes());
    let mut encoder = snap::raw::Encoder::new();
    for block in plain.chunks(BLOCK_BYTES) {
        let compressed = encoder.compress_vec(block).map_err(io::Error::other)?;
        out.extend_from_slice(
            &u32::try_from(compressed.len())
                .map_err(io::Error::other)?
                .to_be_bytes(),
        );
        out.extend_from_slice(&compressed);
    }
    Ok(out)
}

pub fn decompress(compressed: &[u8], limit: usize) -> Result<Bytes, Error> {
    let mut plain = Vec::new();
    if !compressed.starts_with(MAGIC) {
        block(compressed, &mut plain, limit)?;
        return Ok(plain.into());
    }
    let mut rest = compressed
        .get(HEADER_BYTES..)
        .ok_or_else(|| decompression_error("the frame's header is cut"))?;
    while !rest.is_empty() {
        let (length, after) = rest
            .split_first_chunk::<4>()
            .ok_or_else(|| decompression_error("a block's length is cut"))?;
        let length = usize::try_from(u32::from_be_bytes(*length))
            .map_err(|_| decompression_error("a block's length is too large"))?;
        let (content, after) = after
            .split_at_checked(length)
            .ok_or_else(|| decompression_error("a block is cut"))?;
        block(content, &mut plain, limit)?;
        rest = after;
    }
    Ok(plain.into())
}

fn block(compressed: &[u8], plain: &mut Vec<u8>, limit: usize) -> Result<(), Error> {
    let length = snap::raw::decompress_len(compressed)
        .map_err(|error| decompression_error(&error.to_string()))?;
    if length > compressed.len().saturating_mul(RATIO_MAX) {
        return Err(decompression_error(
            "a block claims more bytes than it can hold",
        ));
    }
    if plain.len().saturating_add(length) > limit {
        return Err(Error::DecompressedTooLarge {
            codec: Codec::Snappy,
            limit,
        });
    }
    let start = plain.len();
    plain.resize(start + length, 0);
    let written = snap::raw::Decoder::new()
        .decompress(compressed, &mut plain[start..])
        .map_err(|error| decompression_error(&error.to_string()))?;
    plain.truncate(start + written);
    Ok(())
}

fn decompression_error(problem: &str) -> Error {
    Error::Decompression {
        codec: Codec::Snappy,
        problem: problem.to_owned(),
    }
}
