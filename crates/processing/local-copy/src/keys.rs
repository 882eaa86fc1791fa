//! The form of entries in the files.
//!
//! | entry | stored key | stored value |
//! |---|---|---|
//! | the position | `0` | its text |
//! | short key | `1`, key | value |
//! | long key | `1`, its first [`CUT_BYTES`], its SHA-256 | length of the rest, rest, value |
//!
//! Long keys with the same cut form a group, which is adjacent in the files but not sorted.

use crate::Bytes;
use crate::files::Run;
use crate::load::Change;
use sha2::{Digest, Sha256};

pub(crate) const POSITION: &[u8] = &[0];
const ENTRY: &[u8] = &[1];
const ENTRIES_END: &[u8] = &[2];
/// `lsm-tree` panics at 64 KiB, but the limit is lower because the top level of each file's index
/// stays in memory, with one whole key for every 4 KiB of keys in the level below.
const CUT_BYTES: usize = 512;
const LENGTH_BYTES: usize = size_of::<u64>();
/// Greater than every hash.
const GROUP_END: [u8; 33] = [u8::MAX; 33];

/// Returns the first key after all that start with `prefix`, if there is one.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

pub(crate) fn stored_key(key: &[u8]) -> Vec<u8> {
    if key.len() <= CUT_BYTES {
        return [ENTRY, key].concat();
    }
    [ENTRY, &key[..CUT_BYTES], &Sha256::digest(key)[..]].concat()
}

/// Returns a position and `count` changes of different keys as the files have them, and in that order.
pub(crate) fn stored_run<'a>(
    position: Option<&str>,
    changes: impl Iterator<Item = Change<'a>>,
    count: usize,
) -> Run<'a> {
    // Most comparisons need only the first bytes, and then follow no pointer.
    let first_bytes = |key: &[u8]| {
        let mut first = [0; size_of::<u128>()];
        let length = key.len().min(first.len());
        first[..length].copy_from_slice(&key[..length]);
        u128::from_be_bytes(first)
    };
    let mut run = Vec::with_capacity(count);
    run.extend(changes.map(|(key, value)| (first_bytes(key), key, value)));
    run.sort_unstable_by_key(|&(first, key, _)| (first, key));
    let cut = |key: &'a [u8]| (key.len() > CUT_BYTES).then(|| &key[..CUT_BYTES]);
    for group in run.chunk_by_mut(|one, next| cut(one.1).is_some() && cut(one.1) == cut(next.1)) {
        group.sort_by_cached_key(|(_, key, _)| stored_key(key));
    }
    let stored = run.into_iter().map(|(_, key, value)| {
        let value = value.map(|value| stored_value(key, value));
        (stored_key(key).into(), value)
    });
    let first = (POSITION.into(), position.map(Bytes::from));
    Box::new([first].into_iter().chain(stored))
}

fn stored_value(key: &[u8], value: &[u8]) -> Bytes {
    if key.len() <= CUT_BYTES {
        return value.into();
    }
    let rest = &key[CUT_BYTES..];
    let length = (rest.len() as u64).to_le_bytes();
    [&length[..], rest, value].concat().into()
}

/// Returns the value of `key` in its stored value.
pub(crate) fn value(key: &[u8], stored: Bytes) -> Bytes {
    if key.len() <= CUT_BYTES {
        return stored;
    }
    split_long(&stored).1.into()
}

/// Returns the key and the value of a stored entry.
pub(crate) fn entry(key: &[u8], value: Bytes) -> (Bytes, Bytes) {
    let Some(cut) = group(key) else {
        return (key[ENTRY.len()..].into(), value);
    };
    let (rest, value) = split_long(&value);
    ([cut, rest].concat().into(), value.into())
}

/// Returns the cut of a stored key, if the key is long.
pub(crate) fn group(stored: &[u8]) -> Option<&[u8]> {
    let key = &stored[ENTRY.len()..];
    (key.len() > CUT_BYTES).then(|| &key[..CUT_BYTES])
}

/// Returns the range of stored keys that contains a range of keys, with whole groups.
pub(crate) fn stored_range(from: &[u8], to: Option<&[u8]>) -> (Vec<u8>, Vec<u8>) {
    let start = [ENTRY, &from[..from.len().min(CUT_BYTES)]].concat();
    let end = match to {
        None => ENTRIES_END.to_vec(),
        Some(to) if to.len() <= CUT_BYTES => [ENTRY, to].concat(),
        Some(to) => [ENTRY, &to[..CUT_BYTES], &GROUP_END].concat(),
    };
    (start, end)
}

/// Returns the range of the stored keys of a group.
pub(crate) fn group_range(cut: &[u8]) -> (Vec<u8>, Vec<u8>) {
    (
        [ENTRY, cut, &[0]].concat(),
        [ENTRY, cut, &GROUP_END].concat(),
    )
}

/// Returns the rest of a long key, and its value. The files have verified these bytes.
fn split_long(stored: &[u8]) -> (&[u8], &[u8]) {
    let (length, both) = stored.split_at(LENGTH_BYTES);
    let length = u64::from_le_bytes(length.try_into().unwrap_or_default());
    both.split_at(length as usize)
}
