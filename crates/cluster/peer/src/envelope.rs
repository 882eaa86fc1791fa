//! Encoding of typed calls and their outcomes. Decoded batches are slices of the message.
//!
//! ```text
//! message   length:u32 JSON (length:u32 batch)*
//! ```
//!
//! The JSON of a request has the caller's applied index and the call.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub fn encode(head: &impl Serialize, batches: &[Bytes]) -> Result<Bytes, String> {
    join(serde_json::to_vec(head), batches)
}

pub fn decode<T: DeserializeOwned>(message: Bytes) -> Result<(T, Vec<Bytes>), String> {
    let (head, batches) = split(message)?;
    Ok((serde_json::from_slice(&head).map_err(malformed)?, batches))
}

fn join(head: serde_json::Result<Vec<u8>>, batches: &[Bytes]) -> Result<Bytes, String> {
    let head = Bytes::from(head.map_err(malformed)?);
    let parts = || std::iter::once(&head).chain(batches);
    let mut message = BytesMut::with_capacity(parts().map(|part| 4 + part.len()).sum());
    for part in parts() {
        message.put_u32(u32::try_from(part.len()).map_err(|error| error.to_string())?);
        message.put_slice(part);
    }
    Ok(message.freeze())
}

fn split(mut message: Bytes) -> Result<(Bytes, Vec<Bytes>), String> {
    let head = next_part(&mut message)?;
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

fn malformed(error: serde_json::Error) -> String {
    format!("a message between nodes is malformed: {error}; check the nodes' versions")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_follow_the_json() {
        let message = encode(&7, &["ab".into()]).unwrap();
        assert_eq!(message, b"\0\0\0\x017\0\0\0\x02ab"[..]);
        assert_eq!(decode(message.clone()), Ok((7, vec!["ab".into()])));
        for length in [0, 3, 4, 6, 10] {
            assert!(decode::<u8>(message.slice(..length)).is_err(), "{length}");
        }
    }
}
