//! Parses the uncompressed records of a batch without copying.
//!
//! ```text
//! length | attributes u8 | timestampDelta | offsetDelta | keyLength key | valueLength value | headerCount | (nameLength name | valueLength value)*
//! ```
//! All numbers except attributes are zigzag varints. A length of -1 is null.

use crate::error::Error;
use crate::varint;
use millstream_types::{Offset, TimestampMs};

/// Borrowed record of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordRef<'a> {
    pub offset: Offset,
    /// Timestamp of the producer, or of the broker for LogAppendTime.
    pub timestamp: TimestampMs,
    pub key: Option<&'a [u8]>,
    /// Value. A null value is a tombstone.
    pub value: Option<&'a [u8]>,
    pub headers: Headers<'a>,
}

/// Headers of a record in order, with duplicates. They are already validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Headers<'a> {
    bytes: &'a [u8],
}

impl<'a> Iterator for Headers<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        let name = blob(&mut self.bytes)??;
        let value = blob(&mut self.bytes)?;
        Some((name, value))
    }
}

/// Record with the deltas that are stored in its batch.
pub struct RawRecord<'a> {
    pub timestamp_delta: i64,
    pub offset_delta: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Headers<'a>,
    /// Encoded key, value and headers.
    pub body: &'a [u8],
}

/// Reads a length and that many bytes. Returns `None` for invalid input and `Some(None)` for null.
#[inline(always)]
#[expect(
    clippy::option_option,
    reason = "a null value and a broken one are different things"
)]
fn blob<'a>(bytes: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match varint::read(bytes)? {
        -1 => Some(None),
        len => {
            let (content, rest) = bytes.split_at_checked(usize::try_from(len).ok()?)?;
            *bytes = rest;
            Some(Some(content))
        }
    }
}

/// Facts about the records of a batch that validation needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordSummary {
    pub timestamp_delta_min: i64,
    pub timestamp_delta_max: i64,
    /// Set if every record has a key.
    pub all_have_keys: bool,
}

/// Fast path of the validation, about twice as fast as parsing. It accepts `count` (at least one)
/// records that fill `bytes`, are in order, have no headers, and whose numbers take at most two
/// bytes, as in most batches. For all other input it returns `None`, and [`next`] finds the exact
/// error.
pub fn scan_fast(bytes: &[u8], count: usize) -> Option<RecordSummary> {
    let mut summary = RecordSummary {
        timestamp_delta_min: i64::MAX,
        timestamp_delta_max: i64::MIN,
        all_have_keys: true,
    };
    let mut at = 0;
    for place in (0..).take(count) {
        let length = usize::try_from(varint::read_short(bytes, &mut at)?).ok()?;
        let end = at + length;
        at += 1;
        let timestamp_delta = varint::read_short(bytes, &mut at)?;
        let is_next = varint::read_short(bytes, &mut at)? == place;
        summary.timestamp_delta_min = summary.timestamp_delta_min.min(timestamp_delta);
        summary.timestamp_delta_max = summary.timestamp_delta_max.max(timestamp_delta);
        summary.all_have_keys &= skip(bytes, &mut at)?;
        skip(bytes, &mut at)?;
        if !is_next || at + 1 != end || *bytes.get(at)? != 0 {
            return None;
        }
        at = end;
    }
    (at == bytes.len()).then_some(summary)
}

/// Skips a length and that many bytes without a bounds check. Returns false for null.
#[inline(always)]
fn skip(bytes: &[u8], at: &mut usize) -> Option<bool> {
    let length = varint::read_short(bytes, at)?;
    if length == -1 {
        return Some(false);
    }
    *at += usize::try_from(length).ok()?;
    Some(true)
}

/// Reads the first record of `bytes`. Inlined with all it calls, so that callers pay only for the
/// fields they use.
#[inline(always)]
pub fn next<'a>(bytes: &mut &'a [u8], index: usize) -> Result<RawRecord<'a>, Error> {
    let malformed = |problem| Error::Record { index, problem };
    let length = varint::read(bytes).ok_or_else(|| malformed("its length does not parse"))?;
    let length = usize::try_from(length).map_err(|_| malformed("its length is negative"))?;
    let (mut record, rest) = bytes
        .split_at_checked(length)
        .ok_or_else(|| malformed("it is longer than what is left of its batch"))?;
    *bytes = rest;
    fields(&mut record).map_err(malformed)
}

#[inline(always)]
fn fields<'a>(record: &mut &'a [u8]) -> Result<RawRecord<'a>, &'static str> {
    let (_attributes, rest) = record.split_first().ok_or("it is empty")?;
    *record = rest;
    let timestamp_delta = varint::read(record).ok_or("its timestamp delta does not parse")?;
    let offset_delta = varint::read(record).ok_or("its offset delta does not parse")?;
    let body = *record;
    let key = blob(record).ok_or("its key does not fit in it")?;
    let value = blob(record).ok_or("its value does not fit in it")?;
    let headers = headers(record)?;
    Ok(RawRecord {
        timestamp_delta,
        offset_delta,
        key,
        value,
        headers,
        body,
    })
}

#[inline(always)]
fn headers<'a>(record: &mut &'a [u8]) -> Result<Headers<'a>, &'static str> {
    // Most records have no headers.
    if let [0] = record {
        Ok(Headers { bytes: &[] })
    } else {
        nonempty_headers(record)
    }
}

#[inline(never)]
fn nonempty_headers<'a>(record: &mut &'a [u8]) -> Result<Headers<'a>, &'static str> {
    let count = varint::read(record).ok_or("its header count does not parse")?;
    // Every header has at least two bytes, so a wrong count ends the loop early.
    let count = usize::try_from(count).map_err(|_| "its header count is negative")?;
    let bytes = *record;
    for _ in 0..count {
        blob(record)
            .ok_or("a header's name does not fit in it")?
            .ok_or("a header's name is null")?;
        blob(record).ok_or("a header's value does not fit in it")?;
    }
    if record.is_empty() {
        Ok(Headers { bytes })
    } else {
        Err("bytes are left after its headers")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::{option, sample};

    type Contents = (i64, Option<Vec<u8>>, Option<Vec<u8>>, bool);

    fn write_record(
        out: &mut Vec<u8>,
        place: i64,
        (timestamp_delta, key, value, has_header): &Contents,
    ) {
        let len = |bytes: &[u8]| i64::try_from(bytes.len()).expect("short");
        let mut record = vec![0];
        varint::write(&mut record, *timestamp_delta);
        varint::write(&mut record, place);
        for blob in [key, value] {
            varint::write(&mut record, blob.as_deref().map_or(-1, len));
            record.extend(blob.iter().flatten());
        }
        // One header with an empty name and a null value.
        record.extend(if *has_header { &[2, 0, 1][..] } else { &[0] });
        varint::write(out, len(&record));
        out.extend(record);
    }

    /// Computes the expected result of [`scan_fast`] by parsing each record.
    fn read(mut bytes: &[u8], count: usize) -> Option<RecordSummary> {
        let raws: Result<Vec<RawRecord<'_>>, Error> =
            (0..count).map(|index| next(&mut bytes, index)).collect();
        let raws = raws.ok().filter(|_| bytes.is_empty())?;
        let in_order = raws
            .iter()
            .zip(0..)
            .all(|(raw, place)| raw.offset_delta == place);
        let deltas = raws.iter().map(|raw| raw.timestamp_delta);
        in_order.then_some(RecordSummary {
            timestamp_delta_min: deltas.clone().min()?,
            timestamp_delta_max: deltas.max()?,
            all_have_keys: raws.iter().all(|raw| raw.key.is_some()),
        })
    }

    proptest! {
        /// The fast path returns the same result as parsing, or nothing, also after a byte was
        /// changed or removed.
        #[test]
        fn scanning_records_agrees_with_decoding_them(
            records in vec((-10_000..10_000i64, option::of(vec(any::<u8>(), 0..200)), option::of(vec(any::<u8>(), 0..200)), prop::bool::weighted(0.05)), 1..100),
            place: sample::Index,
            byte: u8,
        ) {
            let mut bytes = Vec::new();
            records.iter().zip(0..).for_each(|(record, place)| write_record(&mut bytes, place, record));
            let is_plain = records.iter().all(|(delta, .., has_header)| !has_header && (-8192..8192).contains(delta));
            let found = scan_fast(&bytes, records.len());
            prop_assert_eq!(found, read(&bytes, records.len()).filter(|_| is_plain));
            let cut = &bytes[..place.index(bytes.len())];
            prop_assert_eq!(scan_fast(cut, records.len()), None);
            *place.get_mut(&mut bytes) = byte;
            let found = scan_fast(&bytes, records.len());
            prop_assert!(found.is_none() || found == read(&bytes, records.len()), "{found:?}");
        }
    }
}
