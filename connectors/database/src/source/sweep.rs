//! Finds the keys that only the topic has, after a TRUNCATE or a repeated snapshot.
//!
//! The log is not followed meanwhile. A sweep can be repeated at any point, because the next one
//! reads the tombstones of the first.

use millstream_connect::changes::SNAPSHOT_HEADER;
use millstream_connect::{OperatorError, SourceHandle};
use millstream_record::Columns;
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

/// Maximum memory for keys. With more keys, the topic is read once for each range of their hashes.
const KEYS_BYTES_MAX: usize = 48 << 20;
/// Estimated memory of a key in a set, without its bytes.
const ENTRY_BYTES: usize = 48;
const HASHES: u64 = 1 << 32;

/// Search for the stale keys of one topic.
pub struct Sweep {
    output: usize,
    keys: StaleKeys,
    /// Stale keys that are found and not yet returned.
    found: Vec<Box<[u8]>>,
}

impl Sweep {
    /// A key is stale unless it has a tombstone, or a record of the snapshot `id`.
    #[must_use]
    pub fn new(output: usize, id: Option<String>) -> Self {
        Self {
            output,
            keys: StaleKeys::new(id, KEYS_BYTES_MAX),
            found: Vec::new(),
        }
    }

    /// Returns some stale keys, possibly none, or `None` at the end.
    ///
    /// # Errors
    /// Those of [`SourceHandle::read`].
    pub async fn next(
        &mut self,
        handle: &SourceHandle,
    ) -> Result<Option<Vec<Box<[u8]>>>, OperatorError> {
        const KEYS_MAX: usize = 16_384;
        if self.found.is_empty() {
            if self.keys.is_complete() {
                return Ok(None);
            }
            self.scan(handle, StaleKeys::collect).await?;
            // After partitions were added, the snapshot's record of a key may be read before the
            // older ones.
            if self.keys.id.is_some() && !self.keys.set.is_empty() {
                self.scan(handle, StaleKeys::remove_fresh).await?;
            }
            self.found = self.keys.finish_range();
        }
        let rest = self.found.len().saturating_sub(KEYS_MAX);
        Ok(Some(self.found.split_off(rest)))
    }

    async fn scan(
        &mut self,
        handle: &SourceHandle,
        visit: fn(&mut StaleKeys, &Columns),
    ) -> Result<(), OperatorError> {
        let mut reader = handle.read(self.output).await?;
        while let Some(records) = reader.next().await? {
            visit(&mut self.keys, &records);
            tokio::task::yield_now().await;
        }
        Ok(())
    }
}

/// The stale keys whose hashes are in a range, which shrinks until they fit into the memory.
struct StaleKeys {
    id: Option<String>,
    hasher: RandomState,
    hashes: std::ops::Range<u64>,
    set: HashSet<Box<[u8]>>,
    bytes: usize,
    bytes_max: usize,
}

impl StaleKeys {
    fn new(id: Option<String>, bytes_max: usize) -> Self {
        Self {
            id,
            hasher: RandomState::new(),
            hashes: 0..HASHES,
            set: HashSet::new(),
            bytes: 0,
            bytes_max,
        }
    }

    const fn is_complete(&self) -> bool {
        self.hashes.start == HASHES
    }

    fn collect(&mut self, records: &Columns) {
        for (at, key) in keys(records) {
            if records.values.get(at).is_none() || self.is_fresh(records, at) {
                self.remove(key);
            } else if self.hashes.contains(&(self.hasher.hash_one(key) % HASHES))
                && self.set.insert(key.into())
            {
                self.bytes += key.len() + ENTRY_BYTES;
                self.shrink();
            }
        }
    }

    fn remove_fresh(&mut self, records: &Columns) {
        for (at, key) in keys(records) {
            if self.is_fresh(records, at) {
                self.remove(key);
            }
        }
    }

    /// Returns the keys, and moves on to the next range.
    fn finish_range(&mut self) -> Vec<Box<[u8]>> {
        let width = self.hashes.end - self.hashes.start;
        self.hashes = self.hashes.end..HASHES.min(self.hashes.end + width);
        self.bytes = 0;
        std::mem::take(&mut self.set).into_iter().collect()
    }

    fn is_fresh(&self, records: &Columns, at: usize) -> bool {
        self.id.as_ref().is_some_and(|id| {
            let header = (SNAPSHOT_HEADER, Some(id.as_bytes()));
            records.headers.get(at).any(|other| other == header)
        })
    }

    fn remove(&mut self, key: &[u8]) {
        if self.set.remove(key) {
            self.bytes -= key.len() + ENTRY_BYTES;
        }
    }

    fn shrink(&mut self) {
        while self.bytes > self.bytes_max && self.hashes.end - self.hashes.start > 1 {
            self.hashes.end = self.hashes.start.midpoint(self.hashes.end);
            self.set.retain(|key| {
                self.hashes
                    .contains(&(self.hasher.hash_one(&**key) % HASHES))
            });
            self.bytes = self.set.iter().map(|key| key.len() + ENTRY_BYTES).sum();
        }
    }
}

fn keys(records: &Columns) -> impl Iterator<Item = (usize, &[u8])> {
    let keys = records.keys.iter().enumerate();
    keys.filter_map(|(at, key)| Some((at, key?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_keys_are_found_once_within_the_memory_limit() {
        let mut records = Columns::default();
        let key = |n: u32| n.to_be_bytes();
        let header = |id: &'static [u8]| [(SNAPSHOT_HEADER, Some(id))];
        records.push(0, Some(&key(1)), Some(b"v"), header(b"new"));
        for n in 0..1000 {
            records.push(0, Some(&key(n)), Some(b"v"), header(b"old"));
        }
        records.push(0, Some(&key(0)), None, []);
        records.push(0, Some(&key(2)), Some(b"v"), header(b"new"));
        let mut keys = StaleKeys::new(Some("new".to_owned()), 100 * (4 + ENTRY_BYTES));
        let mut found = Vec::new();
        while !keys.is_complete() {
            keys.collect(&records);
            assert!(keys.set.len() <= 100);
            keys.remove_fresh(&records);
            found.extend(keys.finish_range());
        }
        found.sort();
        let expected: Vec<Box<[u8]>> = (3..1000).map(|n| key(n).into()).collect();
        assert_eq!(found, expected);
    }
}
