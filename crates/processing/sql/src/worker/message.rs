//! Messages between a node and a worker. Both run the same binary, so there are no versions.

use crate::Error;
use bytes::{Buf, BufMut, Bytes};
use millstream_record::{BinaryColumn, Columns};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Length that stands for a null.
const NULL: u32 = u32::MAX;

/// A head in JSON, and parts that travel as they are.
#[derive(Debug, Clone, Default)]
pub(crate) struct Message {
    pub(super) json: Bytes,
    pub(crate) parts: Vec<Bytes>,
}

impl Message {
    /// Creates a message. If `head` has no JSON form, the receiver gets an error.
    pub(crate) fn new(head: &impl Serialize) -> Self {
        Self {
            json: serde_json::to_vec(head).unwrap_or_default().into(),
            parts: Vec::new(),
        }
    }

    pub(crate) fn with(mut self, parts: impl IntoIterator<Item = Bytes>) -> Self {
        self.parts.extend(parts);
        self
    }

    pub(crate) fn head<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.json).map_err(malformed)
    }

    pub(crate) fn part(&self, index: usize) -> Result<Bytes, Error> {
        let part = self.parts.get(index).cloned();
        part.ok_or_else(|| malformed("a part is missing"))
    }

    pub(super) fn bytes(&self) -> usize {
        self.json.len() + self.parts.iter().map(Bytes::len).sum::<usize>()
    }
}

pub(super) fn malformed(cause: impl std::fmt::Display) -> Error {
    let reason = format!("a message between the node and an SQL worker is malformed: {cause}");
    Error::Internal { reason }
}

/// Encodes records with their offsets.
pub(crate) fn encode_columns(records: &Columns) -> Bytes {
    encode_range(
        records,
        0..records.len(),
        records.payload_bytes() + 28 * records.len(),
    )
}

/// Encodes some of the records, which need about `bytes`.
pub(super) fn encode_range(
    records: &Columns,
    range: std::ops::Range<usize>,
    bytes: usize,
) -> Bytes {
    let mut out = Vec::with_capacity(bytes);
    for at in range {
        out.put_i64_le(records.offsets[at]);
        out.put_i64_le(records.timestamps[at]);
        put(&mut out, records.keys.get(at));
        put(&mut out, records.values.get(at));
        for (name, value) in records.headers.get(at) {
            put(&mut out, Some(name.as_bytes()));
            put(&mut out, value);
        }
        put(&mut out, None);
    }
    out.into()
}

/// Reverses [`encode_columns`].
pub(crate) fn decode_columns(bytes: Bytes) -> Result<Columns, Error> {
    let mut rest = &bytes[..];
    let mut records = Columns {
        values: BinaryColumn::with_capacity(0, bytes.len()),
        ..Columns::default()
    };
    let mut headers = Vec::new();
    while !rest.is_empty() {
        let offset = rest.try_get_i64_le().map_err(malformed)?;
        let timestamp = rest.try_get_i64_le().map_err(malformed)?;
        let key = take(&mut rest)?;
        let value = take(&mut rest)?;
        while let Some(name) = take(&mut rest)? {
            headers.push((str::from_utf8(name).map_err(malformed)?, take(&mut rest)?));
        }
        let at = records.len();
        records.push(timestamp, key, value, headers.drain(..));
        records.offsets[at] = offset;
    }
    Ok(records)
}

pub(super) fn put(out: &mut Vec<u8>, value: Option<&[u8]>) {
    out.put_u32_le(value.map_or(NULL, |value| value.len() as u32));
    out.extend_from_slice(value.unwrap_or_default());
}

pub(super) fn take<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Error> {
    let length = rest.try_get_u32_le().map_err(malformed)?;
    if length == NULL {
        return Ok(None);
    }
    let value = rest.split_off(..length as usize);
    value.map(Some).ok_or_else(|| malformed("a value is short"))
}
