//! The `.meta` object of a segment. A *chunk* is a part of its log that can be read and verified
//! alone. Chunks consist of whole batches and leave no gap.
//!
//! ```text
//! chunks u32 | bytes of the aborted transactions u32
//! per chunk: first offset i64 | bytes u32 | smallest timestamp i64 | largest timestamp i64 | CRC-32C u32
//! aborted transactions, as in Kafka's .txnindex
//! producer snapshot, as in Kafka's .snapshot, or nothing
//! CRC-32C of all before, u32
//! ```
//! All integers are big endian. The format of the manifest covers this one.

use crate::error::Error;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use millstream_record::{Batch, crc32c};
use millstream_storage::{AbortedTxn, decode_txn_index, encode_txn_index};
use millstream_types::{Offset, TimestampMs};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Chunk {
    /// Base offset of the first batch.
    pub first: Offset,
    /// Position in the segment's log.
    pub position: u64,
    /// Length in bytes.
    pub len: u32,
    pub min_timestamp: TimestampMs,
    pub max_timestamp: TimestampMs,
    /// CRC-32C of the bytes.
    pub crc32c: u32,
}

impl Chunk {
    /// Describes the chunk with the given `batches`, whose encoding is `bytes`, at `position`. The
    /// smallest timestamp stays unknown.
    pub fn of(batches: &[Batch], bytes: &Bytes, position: u64) -> Option<Self> {
        Some(Self {
            first: batches.first()?.base_offset(),
            position,
            len: u32::try_from(bytes.len()).ok()?,
            min_timestamp: TimestampMs(i64::MIN),
            max_timestamp: batches.iter().map(Batch::max_timestamp).max()?,
            crc32c: crc32c(&[bytes]),
        })
    }

    pub const fn end(&self) -> u64 {
        self.position + self.len as u64
    }

    /// Returns the difference between `bytes` and the expected chunk, if any.
    pub fn problem(&self, bytes: &[u8]) -> Option<String> {
        if bytes.len() != self.len as usize {
            return Some(format!(
                "{} bytes at position {}; expected {}",
                bytes.len(),
                self.position,
                self.len
            ));
        }
        let found = crc32c(&[bytes]);
        let expected = self.crc32c;
        (found != expected).then(|| {
            format!(
                "the chunk at position {} has CRC {found:#010x}; expected {expected:#010x}",
                self.position
            )
        })
    }
}

/// Returns the chunks from the one that contains `from`. If `from` is in a gap, that is the chunk
/// before the gap.
pub fn chunks_from(chunks: &[Chunk], from: Offset) -> &[Chunk] {
    let after = chunks.partition_point(|chunk| chunk.first <= from);
    &chunks[after.saturating_sub(1)..]
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Meta {
    pub chunks: Vec<Chunk>,
    /// Transactions that the segment's markers abort.
    pub aborted: Vec<AbortedTxn>,
    /// Producer snapshot at the end of the segment, or empty.
    pub snapshot: Bytes,
}

impl Meta {
    pub fn encode(&self) -> Bytes {
        let aborted = encode_txn_index(&self.aborted);
        let mut out = BytesMut::new();
        out.put_u32(u32::try_from(self.chunks.len()).unwrap_or(u32::MAX));
        out.put_u32(u32::try_from(aborted.len()).unwrap_or(u32::MAX));
        for chunk in &self.chunks {
            out.put_i64(chunk.first.0);
            out.put_u32(chunk.len);
            out.put_i64(chunk.min_timestamp.0);
            out.put_i64(chunk.max_timestamp.0);
            out.put_u32(chunk.crc32c);
        }
        out.put_slice(&aborted);
        out.put_slice(&self.snapshot);
        let sum = crc32c(&[&out]);
        out.put_u32(sum);
        out.freeze()
    }

    pub fn decode(object: &str, content: Bytes) -> Result<Self, Error> {
        let (body, _) = content
            .split_last_chunk()
            .filter(|(body, sum)| crc32c(&[body]) == u32::from_be_bytes(**sum))
            .ok_or_else(|| Error::corrupt(object, "its checksum does not fit"))?;
        Self::parse(content.slice_ref(body))
            .ok_or_else(|| Error::corrupt(object, "its entries are incomplete or out of order"))
    }

    fn parse(mut body: Bytes) -> Option<Self> {
        let count = body.try_get_u32().ok()?;
        let aborted_bytes = body.try_get_u32().ok()? as usize;
        let mut chunks: Vec<Chunk> = Vec::new();
        for _ in 0..count {
            chunks.push(Chunk {
                position: chunks.last().map_or(0, Chunk::end),
                first: Offset(body.try_get_i64().ok()?),
                len: body.try_get_u32().ok()?,
                min_timestamp: TimestampMs(body.try_get_i64().ok()?),
                max_timestamp: TimestampMs(body.try_get_i64().ok()?),
                crc32c: body.try_get_u32().ok()?,
            });
        }
        let (aborted, is_whole) = decode_txn_index(body.slice_ref(body.get(..aborted_bytes)?));
        let is_ordered = chunks.is_sorted_by(|one, next| one.first < next.first);
        (count > 0 && is_whole && is_ordered).then(|| Self {
            chunks,
            aborted,
            snapshot: body.slice(aborted_bytes..),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::ProducerId;
    use proptest::prelude::*;

    fn meta(lens: &[u32]) -> Meta {
        let mut chunks: Vec<Chunk> = Vec::new();
        for len in lens {
            chunks.push(Chunk {
                first: Offset(chunks.len() as i64 * 10),
                position: chunks.last().map_or(0, Chunk::end),
                len: *len,
                min_timestamp: TimestampMs(3),
                max_timestamp: TimestampMs(i64::from(*len)),
                crc32c: *len ^ 7,
            });
        }
        let aborted = AbortedTxn {
            producer: ProducerId(1),
            first_offset: Offset(2),
            last_offset: Offset(3),
            last_stable: Offset(4),
        };
        Meta {
            chunks,
            aborted: vec![aborted],
            snapshot: "s".into(),
        }
    }

    proptest! {
        #[test]
        fn it_round_trips(lens in proptest::collection::vec(1u32..1 << 30, 1..50)) {
            let meta = meta(&lens);
            prop_assert_eq!(Meta::decode("m", meta.encode()).unwrap(), meta);
        }
    }

    #[test]
    fn any_cut_and_any_changed_byte_is_found() {
        let bytes = meta(&[5, 6]).encode();
        for at in 0..bytes.len() {
            assert!(Meta::decode("m", bytes.slice(..at)).is_err(), "{at}");
            let mut changed = bytes.to_vec();
            changed[at] ^= 1 << (at % 8);
            assert!(Meta::decode("m", changed.into()).is_err(), "{at}");
        }
    }

    #[test]
    fn stored_bytes_are_golden() {
        let expected = [
            "0000000100000022",
            "0000000000000000000000050000000000000003000000000000000500000002",
            "00000000000000000001000000000000000200000000000000030000000000000004",
            "73",
        ];
        let bytes = meta(&[5]).encode();
        let text: String = bytes[..bytes.len() - 4]
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        assert_eq!(text, expected.concat());
    }

    #[test]
    fn an_offset_maps_to_the_last_chunk_at_or_before_it() {
        let chunks = meta(&[5, 6, 7]).chunks;
        let firsts =
            [-5, 0, 9, 10, 25, 99].map(|from| chunks_from(&chunks, Offset(from))[0].first.0);
        assert_eq!(firsts, [0, 0, 0, 10, 20, 20]);
    }
}
