//! Encoding of requests and answers. Decoded batches are slices of the message.
//!
//! ```text
//! message   length:u32 JSON (length:u32 batch)*
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub(crate) struct Request<C> {
    /// Index of the last metadata entry that the caller has applied.
    pub applied: u64,
    pub call: C,
}

pub(crate) fn encode(head: &impl Serialize, batches: &[Bytes]) -> Result<Bytes, String> {
    let head = Bytes::from(serde_json::to_vec(head).map_err(|error| error.to_string())?);
    let parts = || std::iter::once(&head).chain(batches);
    let mut message = BytesMut::with_capacity(parts().map(|part| 4 + part.len()).sum());
    for part in parts() {
        message.put_u32(u32::try_from(part.len()).map_err(|error| error.to_string())?);
        message.put_slice(part);
    }
    Ok(message.freeze())
}

pub(crate) fn decode<T: DeserializeOwned>(mut message: Bytes) -> Result<(T, Vec<Bytes>), String> {
    let head = serde_json::from_slice(&next_part(&mut message)?)
        .map_err(|error| format!("a message between nodes is malformed: {error}"))?;
    let mut batches = Vec::new();
    while !message.is_empty() {
        batches.push(next_part(&mut message)?);
    }
    Ok((head, batches))
}

fn next_part(message: &mut Bytes) -> Result<Bytes, String> {
    match message.try_get_u32().map(|length| length as usize) {
        Ok(length) if length <= message.len() => Ok(message.split_to(length)),
        _ => Err("a message between nodes is shorter than its fields".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Failure;
    use millstream_task::Error;
    use millstream_types::Offset;

    #[test]
    fn batches_follow_the_json() {
        let message = encode(&7, &["ab".into()]).unwrap();
        assert_eq!(message, b"\0\0\0\x017\0\0\0\x02ab"[..]);
        assert_eq!(decode(message.clone()), Ok((7, vec!["ab".into()])));
        for length in [0, 3, 4, 6, 10] {
            assert!(decode::<u8>(message.slice(..length)).is_err(), "{length}");
        }
    }

    #[test]
    fn an_error_keeps_its_kind_and_damaged_offsets() {
        let failure = Failure::Failed(Error::damaged(Offset(3)..Offset(9), "bad CRC"));
        let message = encode(&failure, &[]).unwrap();
        assert_eq!(decode(message), Ok((failure, Vec::new())));
    }
}
