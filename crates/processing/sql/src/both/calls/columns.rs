//! Records as one part of a message, column by column. The data of the values comes first, so that
//! the received buffer becomes their column without a copy.
//!
//! ```text
//! part     data offsets timestamps keys:column header_ends names:column values:column index length:u32
//! column   length:u32 data index
//! index    ends nulls
//! ```

use super::message::{malformed, put, take};
use crate::Error;
use bytes::{BufMut, Bytes};
use millstream_record::{BinaryColumn, Columns, HeaderColumn};
use std::ops::Range;

/// Bytes of a record or header beyond its data, at most.
const ENTRY_BYTES: usize = 32;

/// Encodes records with their offsets.
pub(crate) fn encode_columns(records: &Columns) -> Bytes {
    let entries = records.len() + records.headers.header_count() + 2;
    encode_range(
        records,
        0..records.len(),
        records.payload_bytes() + ENTRY_BYTES * entries,
    )
}

/// Encodes some of the records, which need about `bytes`.
pub(crate) fn encode_range(records: &Columns, rows: Range<usize>, bytes: usize) -> Bytes {
    let mut out = Vec::with_capacity(bytes);
    let data = &records.values.data()[span(records.values.ends(), &rows)];
    out.extend_from_slice(data);
    for numbers in [&records.offsets, &records.timestamps] {
        put_all(&mut out, &numbers[rows.clone()], i64::to_le_bytes);
    }
    put_column(&mut out, &records.keys, &rows);
    put_ends(&mut out, records.headers.ends(), &rows);
    let headers = span(records.headers.ends(), &rows);
    put_column(&mut out, records.headers.names(), &headers);
    put_column(&mut out, records.headers.values(), &headers);
    put_index(&mut out, &records.values, &rows);
    out.put_u32_le(data.len() as u32);
    out.into()
}

/// Reverses [`encode_columns`].
pub(crate) fn decode_columns(bytes: Bytes) -> Result<Columns, Error> {
    decode(bytes.into()).ok_or_else(|| malformed("the columns do not fit together"))
}

fn decode(mut data: Vec<u8>) -> Option<Columns> {
    let length = u32::from_le_bytes(*data.last_chunk()?) as usize;
    let rest = &mut data.get(length..)?;
    let offsets = take_all(rest, i64::from_le_bytes)?;
    let timestamps = take_all(rest, i64::from_le_bytes)?;
    let keys = take_column(rest)?;
    let ends = take_all(rest, u32::from_le_bytes)?;
    let headers = HeaderColumn::from_parts(ends, take_column(rest)?, take_column(rest)?)?;
    let (ends, nulls) = take_index(rest)?;
    data.truncate(length);
    let values = BinaryColumn::from_parts(ends, nulls, data)?;
    let lengths = [timestamps.len(), keys.len(), values.len(), headers.len()];
    (lengths == [offsets.len(); 4]).then_some(Columns {
        offsets,
        timestamps,
        keys,
        values,
        headers,
    })
}

/// Returns the range that `rows` cover in the data which `ends` divides.
fn span(ends: &[u32], rows: &Range<usize>) -> Range<usize> {
    let start = |row: usize| ends[..row].last().map_or(0, |end| *end as usize);
    start(rows.start)..start(rows.end)
}

fn put_column(out: &mut Vec<u8>, column: &BinaryColumn, rows: &Range<usize>) {
    put(out, Some(&column.data()[span(column.ends(), rows)]));
    put_index(out, column, rows);
}

fn put_index(out: &mut Vec<u8>, column: &BinaryColumn, rows: &Range<usize>) {
    put_ends(out, column.ends(), rows);
    let nulls = column.nulls().map(|nulls| &nulls[rows.clone()]);
    put_all(out, nulls.unwrap_or_default(), |is_null| {
        [u8::from(is_null)]
    });
}

fn put_ends(out: &mut Vec<u8>, ends: &[u32], rows: &Range<usize>) {
    let start = span(ends, rows).start as u32;
    put_all(out, &ends[rows.clone()], |end| (end - start).to_le_bytes());
}

fn put_all<T: Copy, const N: usize>(out: &mut Vec<u8>, items: &[T], encode: impl Fn(T) -> [u8; N]) {
    let encoded: Vec<_> = items.iter().map(|item| encode(*item)).collect();
    put(out, Some(encoded.as_flattened()));
}

fn take_column(rest: &mut &[u8]) -> Option<BinaryColumn> {
    let data = take(rest).ok()??.to_vec();
    let (ends, nulls) = take_index(rest)?;
    BinaryColumn::from_parts(ends, nulls, data)
}

fn take_index(rest: &mut &[u8]) -> Option<(Vec<u32>, Option<Vec<bool>>)> {
    let ends = take_all(rest, u32::from_le_bytes)?;
    let nulls = take_all(rest, |[flag]: [u8; 1]| flag != 0)?;
    Some((ends, Some(nulls).filter(|nulls| !nulls.is_empty())))
}

fn take_all<T, const N: usize>(rest: &mut &[u8], decode: impl Fn([u8; N]) -> T) -> Option<Vec<T>> {
    let (items, _) = take(rest).ok()??.as_chunks();
    Some(items.iter().map(|item| decode(*item)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records() -> Columns {
        let values: [Option<&[u8]>; 3] = [Some(b"text"), None, Some(b"")];
        let mut records = Columns::default();
        for (at, timestamp) in (-9..18).enumerate() {
            let headers = values[..at % 4].iter().map(|value| ("name", *value));
            records.push(timestamp, values[at % 3], values[at / 3 % 3], headers);
        }
        records
    }

    #[test]
    fn every_range_round_trips() {
        let records = records();
        for end in 0..=records.len() {
            for start in 0..=end {
                let mut expected = Columns::default();
                (start..end).for_each(|at| expected.push_from(&records, at));
                let decoded = decode_columns(encode_range(&records, start..end, 0));
                assert_eq!(decoded, Ok(expected));
            }
        }
    }

    #[test]
    fn a_truncated_part_is_refused() {
        let part = encode_columns(&records());
        for length in 0..part.len() {
            assert!(decode_columns(part.slice(..length)).is_err(), "{length}");
        }
    }
}
