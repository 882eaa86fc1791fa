//! Messages between a node and a worker. Both run the same binary, so there are no versions.

use crate::Error;
use bytes::{Buf, BufMut, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Length that stands for a null.
const NULL: u32 = u32::MAX;

/// A head in JSON, and parts that travel as they are.
#[derive(Debug, Clone, Default)]
pub(crate) struct Message {
    pub(crate) json: Bytes,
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

    /// Returns the first part as the only owner of its buffer, which a decoder can then reuse.
    pub(crate) fn into_part(self) -> Result<Bytes, Error> {
        self.part(0)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.json.len() + self.parts.iter().map(Bytes::len).sum::<usize>()
    }
}

pub(crate) fn malformed(cause: impl std::fmt::Display) -> Error {
    let reason = format!("a message between the node and an SQL worker is malformed: {cause}");
    Error::Internal { reason }
}

pub(crate) fn put(out: &mut Vec<u8>, value: Option<&[u8]>) {
    out.put_u32_le(value.map_or(NULL, |value| value.len() as u32));
    out.extend_from_slice(value.unwrap_or_default());
}

pub(crate) fn take<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, Error> {
    let length = rest.try_get_u32_le().map_err(malformed)?;
    if length == NULL {
        return Ok(None);
    }
    let value = rest.split_off(..length as usize);
    value.map(Some).ok_or_else(|| malformed("a value is short"))
}
