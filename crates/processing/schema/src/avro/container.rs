//! Checks the sizes in an Avro container file before the library reads it. The library reserves the
//! memory that a file claims, and a failed allocation ends the node.

use super::Parsed;
use super::datum::Datum;
use crate::mismatch::{DecodeResult, Mismatch};
use crate::{Error, SCHEMA_BYTES_MAX};
use millstream_record::Codec;
use std::collections::BTreeMap;
use std::io::Read;

const DECODED_BYTES_MAX: usize = 64 << 20;
const VALUES_MAX: usize = 4 << 20;
/// The library copies the name of a field for each of its values.
const NAME_BYTES_MAX: usize = 100;
const MARKER_BYTES: usize = 16;

/// Checks that a file has all values that it claims, and that they fit into memory.
///
/// # Errors
/// The file is damaged or too large.
pub fn check_avro_file(content: &[u8]) -> Result<(), Error> {
    let mut file = Datum::new(content);
    file.visits = VALUES_MAX;
    file.take(b"Obj\x01".len())?;
    let mut schema = "";
    let mut codec = "null";
    file.blocks(|entry| {
        match entry.string()? {
            "avro.schema" => schema = entry.string()?,
            "avro.codec" => codec = entry.string()?,
            _ => _ = entry.bytes()?,
        }
        entry.visit(0)
    })?;
    file.take(MARKER_BYTES)?;
    let mut words = schema.split(['"', ' ']);
    if schema.len() > SCHEMA_BYTES_MAX || words.any(|word| word.len() > NAME_BYTES_MAX) {
        return Err(Mismatch::new("its schema or a name in it is too long".to_owned()).into());
    }
    let nodes = Parsed::new(schema, &BTreeMap::new())?.nodes;
    let mut bytes_left = DECODED_BYTES_MAX;
    while file.end().is_err() {
        let count = file.long()? as u64;
        let plain = decompress(codec, file.bytes()?, bytes_left)?;
        bytes_left -= plain.len();
        let mut block = Datum::new(&plain);
        block.visits = file.visits;
        let read = (0..count).try_for_each(|_| block.skip(&nodes, nodes.root, 0));
        if block.visits == 0 {
            return Err(Mismatch::new(format!("it has {VALUES_MAX} values or more")).into());
        }
        read?;
        file.visits = block.visits;
        file.take(MARKER_BYTES)?;
    }
    Ok(())
}

fn decompress(codec: &str, block: &[u8], limit: usize) -> DecodeResult<Vec<u8>> {
    let with = |codec: Codec, bytes: &[u8]| {
        let plain = codec.decompress(&bytes.to_vec().into(), limit);
        plain.ok().map(|plain| plain.to_vec())
    };
    let plain = match codec {
        "null" => with(Codec::None, block),
        "zstandard" => with(Codec::Zstd, block),
        // A checksum follows the data.
        "snappy" => with(Codec::Snappy, &block[..block.len().saturating_sub(4)]),
        "deflate" => {
            let mut plain = Vec::new();
            let mut reader = flate2::bufread::DeflateDecoder::new(block).take(limit as u64 + 1);
            let read = reader.read_to_end(&mut plain);
            read.is_ok_and(|bytes| bytes <= limit).then_some(plain)
        }
        _ => None,
    };
    plain.ok_or_else(|| {
        Mismatch::new(format!(
            "its blocks with the codec {codec:.20} can't be decompressed to at most {DECODED_BYTES_MAX} bytes"
        ))
    })
}
