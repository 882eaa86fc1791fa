//! Encodes columns as one uncompressed record batch in Kafka's format v2, with consecutive offsets.
//!
//! It deliberately does not use the `record` crate: a test that reads these batches checks both
//! implementations.

use bytes::{BufMut, Bytes, BytesMut};
use millstream_record::Columns;

/// Number of bytes before the checksummed part: base offset, length, leader epoch, magic and
/// checksum.
const UNCHECKED_LEN: usize = 21;
const MAGIC: i8 = 2;

const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;
/// Producer id of every transaction. It need not be unique, because aborted records are removed
/// before encoding.
const PRODUCER: i64 = 7;

/// Encodes a whole batch. Its base offset is the first offset in the columns.
pub(super) fn encode(columns: &Columns) -> Bytes {
    encode_batch(columns, 0, columns.len())
}

/// Encodes a transactional batch.
pub(super) fn transactional(columns: &Columns) -> Bytes {
    encode_batch(columns, TRANSACTIONAL, columns.len())
}

/// Encodes an aborted batch without its records, which preserves its offsets.
pub(super) fn encode_empty(columns: &Columns) -> Bytes {
    encode_batch(columns, TRANSACTIONAL, 0)
}

/// Encodes a transaction marker.
pub(super) fn marker(columns: &Columns) -> Bytes {
    encode_batch(columns, TRANSACTIONAL | CONTROL, columns.len())
}

fn encode_batch(columns: &Columns, attributes: i16, records: usize) -> Bytes {
    let base_offset = columns.offsets.first().copied().unwrap_or_default();
    let base_timestamp = columns.timestamps.first().copied().unwrap_or_default();
    let count = i32::try_from(columns.len()).unwrap_or(i32::MAX);
    let mut checked = BytesMut::with_capacity(64 + columns.payload_bytes() + 16 * columns.len());
    checked.put_i16(attributes); // no codec, the producer's timestamps
    checked.put_i32(count - 1);
    checked.put_i64(base_timestamp);
    checked.put_i64(
        columns
            .timestamps
            .iter()
            .copied()
            .max()
            .unwrap_or(base_timestamp),
    );
    let is_transactional = attributes & TRANSACTIONAL != 0;
    checked.put_i64(if is_transactional { PRODUCER } else { -1 });
    checked.put_i16(if is_transactional { 0 } else { -1 });
    checked.put_i32(-1);
    checked.put_i32(i32::try_from(records).unwrap_or(i32::MAX));
    for at in 0..records {
        let record = record(columns, at, base_timestamp);
        put_varint(&mut checked, len(record.len()));
        checked.put_slice(&record);
    }
    let mut batch = BytesMut::with_capacity(UNCHECKED_LEN + checked.len());
    batch.put_i64(base_offset);
    batch.put_i32(i32::try_from(UNCHECKED_LEN - 12 + checked.len()).unwrap_or(i32::MAX));
    batch.put_i32(0);
    batch.put_i8(MAGIC);
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &checked);
    batch.put_u32(u32::try_from(crc).unwrap_or_default());
    batch.put_slice(&checked);
    batch.freeze()
}

fn record(columns: &Columns, at: usize, base_timestamp: i64) -> BytesMut {
    let mut record = BytesMut::new();
    record.put_i8(0);
    put_varint(&mut record, columns.timestamps[at] - base_timestamp);
    put_varint(&mut record, len(at));
    put_bytes(&mut record, columns.keys.get(at));
    put_bytes(&mut record, columns.values.get(at));
    put_varint(&mut record, len(columns.headers.get(at).count()));
    for (name, value) in columns.headers.get(at) {
        put_bytes(&mut record, Some(name.as_bytes()));
        put_bytes(&mut record, value);
    }
    record
}

fn put_bytes(record: &mut BytesMut, bytes: Option<&[u8]>) {
    put_varint(record, bytes.map_or(-1, |bytes| len(bytes.len())));
    record.put_slice(bytes.unwrap_or_default());
}

/// Zigzag encoding, then seven bits per byte, lowest first.
fn put_varint(record: &mut BytesMut, value: i64) {
    let mut bits = (value.cast_unsigned() << 1) ^ (value >> 63).cast_unsigned();
    while bits >= 0x80 {
        record.put_u8((bits & 0x7f) as u8 | 0x80);
        bits >>= 7;
    }
    record.put_u8(bits as u8);
}

fn len(len: usize) -> i64 {
    i64::try_from(len).unwrap_or(i64::MAX)
}
