//! Items that sort by a key, and can be split into the key and the rest without decoding them.

use crate::store::Blob;

/// Returns the key, the rest and the length of the key. No key may be a prefix of another, which
/// holds for the rows of one codec.
pub(super) fn item(key: &[u8], rest: &[u8]) -> Blob {
    let mut item = Blob::with_capacity(key.len() + rest.len() + size_of::<u32>());
    item.extend(key);
    item.extend(rest);
    item.extend((key.len() as u32).to_be_bytes());
    item
}

pub(super) fn key(item: &[u8]) -> &[u8] {
    split(item).0
}

pub(super) fn rest(item: &[u8]) -> &[u8] {
    split(item).1
}

fn split(item: &[u8]) -> (&[u8], &[u8]) {
    item.split_last_chunk()
        .and_then(|(both, length)| both.split_at_checked(u32::from_be_bytes(*length) as usize))
        .unwrap_or_default()
}
