//! The buffer of a copy during a *load*, in which it takes many records and has no readers of ranges.
//! The entries are sorted only once, when they are written.

use crate::Bytes;
use hashbrown::HashMap;
use std::hash::BuildHasher;

/// Estimated memory of an entry in the table and in the sorted run, without its key and value.
const ENTRY_BYTES: usize = 128;
/// Share of the memory for the filter of written keys.
const FILTER_SHARE: usize = 8;

pub(crate) struct Load {
    /// Changes that are not in the files. `None` is a deletion.
    pub entries: HashMap<Bytes, Option<Bytes>>,
    /// One bit for the hash of each key that was put. It saves a new key the search in the files, and
    /// is `None` if these had entries before.
    filter: Option<Vec<u64>>,
    bytes_max: usize,
}

impl Load {
    pub fn new(bytes_max: usize, is_empty: bool) -> Self {
        let words = (bytes_max / FILTER_SHARE / size_of::<u64>()).max(1);
        Self {
            entries: HashMap::new(),
            filter: is_empty.then(|| vec![0; words]),
            bytes_max: bytes_max - bytes_max / FILTER_SHARE,
        }
    }

    pub fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        let hash = self.entries.hasher().hash_one(key);
        if let Some(filter) = &mut self.filter {
            let (word, bit) = place(hash, filter.len());
            filter[word] |= bit;
        }
        self.entries.insert(key.into(), value.map(Bytes::from));
    }

    /// Returns false if the copy has never had the key.
    pub fn may_have(&self, key: &[u8]) -> bool {
        self.filter.as_ref().is_none_or(|filter| {
            let (word, bit) = place(self.entries.hasher().hash_one(key), filter.len());
            filter[word] & bit != 0
        })
    }

    /// Returns whether the entries must be written, whose keys and values have `bytes`.
    pub fn is_full(&self, bytes: usize) -> bool {
        bytes + self.entries.len() * ENTRY_BYTES >= self.bytes_max
    }
}

const fn place(hash: u64, words: usize) -> (usize, u64) {
    ((hash >> 6) as usize % words, 1 << (hash % 64))
}
