//! The buffer of a copy during a *load*, in which it takes many records and has no readers of ranges.
//! The entries lie in one allocation in the order of their arrival, and are sorted only when they are written.
//! A thread writes each full buffer while the next one fills.

use crate::files::Files;
use crate::{Error, keys};
use hashbrown::{DefaultHashBuilder, HashTable, hash_table};
use std::hash::BuildHasher;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

/// Estimated memory of an entry in the table and in the sorted run, without its key and value.
const ENTRY_BYTES: usize = 80;
/// Share of the memory for the filter of written keys.
const FILTER_SHARE: usize = 8;
/// An entry begins with its state, and with the lengths of its key and its value in four bytes each.
const HEAD_BYTES: usize = 9;
const DELETED: u8 = 0;
const PRESENT: u8 = 1;
const SUPERSEDED: u8 = 2;

/// A key, and its value or `None` for a deletion.
pub(crate) type Change<'a> = (&'a [u8], Option<&'a [u8]>);

pub(crate) struct Load {
    filling: Changes,
    full: Option<FullBuffer>,
    hasher: DefaultHashBuilder,
    /// Two bits for the hash of each key that was put. It saves a new key all searches, and is `None`
    /// if the files had entries before.
    filter: Option<Vec<u64>>,
    /// Memory of each of the two buffers.
    bytes_max: usize,
}

#[derive(Default)]
struct Changes {
    entries: Vec<u8>,
    /// The hash of each key, and the start of its last entry.
    starts: HashTable<(u64, usize)>,
}

/// Changes that may not be in the files yet.
struct FullBuffer {
    changes: Arc<Changes>,
    position: Option<String>,
    /// `None` after a failure.
    writer: Option<JoinHandle<Result<(), Error>>>,
}

impl Load {
    pub fn new(bytes_max: usize, is_empty: bool) -> Self {
        let words = (bytes_max / FILTER_SHARE / size_of::<u64>()).max(1);
        Self {
            filling: Changes::default(),
            full: None,
            hasher: DefaultHashBuilder::default(),
            filter: is_empty.then(|| vec![0; words]),
            bytes_max: (bytes_max - bytes_max / FILTER_SHARE) / 2,
        }
    }

    pub fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        let hash = self.hasher.hash_one(key);
        if let Some(filter) = &mut self.filter {
            let (word, bits) = place(hash, filter.len());
            filter[word] |= bits;
        }
        self.filling.put(hash, (key, value));
    }

    /// Returns the value or the absence of a key, or `None` if only the files know.
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let hash = self.hasher.hash_one(key);
        if let Some(filter) = &self.filter {
            let (word, bits) = place(hash, filter.len());
            if filter[word] & bits != bits {
                return Some(None);
            }
        }
        let older = || self.full.as_ref()?.changes.get(hash, key);
        self.filling.get(hash, key).or_else(older)
    }

    /// Returns the changes that the files can lack. Of two with one key, the later one counts.
    pub fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        let older = self.full.iter().flat_map(|full| full.changes.iter());
        older.chain(self.filling.iter())
    }

    pub fn key_count(&self) -> usize {
        self.filling.starts.len()
    }

    pub fn is_full(&self) -> bool {
        self.filling.entries.len() + self.key_count() * ENTRY_BYTES >= self.bytes_max
    }

    /// Starts to write the present changes with their position, after the earlier ones.
    pub fn start_write(
        &mut self,
        files: &Arc<dyn Files>,
        position: Option<String>,
    ) -> Result<(), Error> {
        let empty = self.finish_write(files.as_ref())?;
        let changes = Arc::new(std::mem::replace(&mut self.filling, empty));
        let write = {
            let (files, changes, position) = (files.clone(), changes.clone(), position.clone());
            move || changes.write(files.as_ref(), position.as_deref())
        };
        let thread = Builder::new().name("copy-writer".to_owned());
        self.full = Some(FullBuffer {
            changes,
            position,
            writer: thread.spawn(write).ok(),
        });
        Ok(())
    }

    /// Writes all changes, and waits for that.
    pub fn write(&mut self, files: &Arc<dyn Files>, position: Option<&str>) -> Result<(), Error> {
        self.finish_write(files.as_ref())?;
        self.filling.write(files.as_ref(), position)?;
        self.filling.clear();
        Ok(())
    }

    /// Waits until the files have the full buffer, and returns its memory. A failed write is repeated once.
    fn finish_write(&mut self, files: &dyn Files) -> Result<Changes, Error> {
        let Some(full) = &mut self.full else {
            return Ok(Changes::default());
        };
        if !matches!(full.writer.take().map(JoinHandle::join), Some(Ok(Ok(())))) {
            full.changes.write(files, full.position.as_deref())?;
        }
        let written = Arc::into_inner(std::mem::take(&mut full.changes));
        self.full = None;
        let mut empty = written.unwrap_or_default();
        empty.clear();
        Ok(empty)
    }
}

impl Changes {
    fn put(&mut self, hash: u64, (key, value): Change<'_>) {
        let entries = &mut self.entries;
        let start = entries.len();
        let is_same = |&(own, at): &(u64, usize)| own == hash && change(&entries[at..]).0 == key;
        let found = self.starts.entry(hash, is_same, |(own, _)| *own);
        if let hash_table::Entry::Occupied(earlier) = &found {
            entries[earlier.get().1] = SUPERSEDED;
        }
        found.insert((hash, start));
        entries.push(if value.is_some() { PRESENT } else { DELETED });
        let value = value.unwrap_or_default();
        entries.extend((key.len() as u32).to_le_bytes());
        entries.extend((value.len() as u32).to_le_bytes());
        entries.extend_from_slice(key);
        entries.extend_from_slice(value);
    }

    fn get(&self, hash: u64, key: &[u8]) -> Option<Option<&[u8]>> {
        let at = |start: usize| change(&self.entries[start..]);
        let is_same = |&(own, start): &(u64, usize)| own == hash && at(start).0 == key;
        Some(at(self.starts.find(hash, is_same)?.1).1)
    }

    /// Returns the last change of each key.
    fn iter(&self) -> impl Iterator<Item = Change<'_>> {
        let mut rest = &self.entries[..];
        let all = std::iter::from_fn(move || {
            let (key_bytes, value_bytes) = lengths(rest.first_chunk()?);
            rest.split_off(..HEAD_BYTES + key_bytes + value_bytes)
        });
        all.filter(|entry| entry[0] != SUPERSEDED).map(change)
    }

    fn write(&self, files: &dyn Files, position: Option<&str>) -> Result<(), Error> {
        files.ingest(keys::stored_run(position, self.iter(), self.starts.len()))
    }

    fn clear(&mut self) {
        self.entries.clear();
        self.starts.clear();
    }
}

impl Drop for FullBuffer {
    fn drop(&mut self) {
        // The thread holds the lock of the folder. The position in the files tells whether it has succeeded.
        let _ = self.writer.take().map(JoinHandle::join);
    }
}

/// Reads the entry at the start of `bytes`.
fn change(bytes: &[u8]) -> Change<'_> {
    let (key_bytes, value_bytes) = bytes.first_chunk().map_or((0, 0), lengths);
    let (key, rest) = bytes[HEAD_BYTES..].split_at(key_bytes);
    (key, (bytes[0] == PRESENT).then(|| &rest[..value_bytes]))
}

const fn lengths(&[_, a, b, c, d, e, f, g, h]: &[u8; HEAD_BYTES]) -> (usize, usize) {
    (
        u32::from_le_bytes([a, b, c, d]) as usize,
        u32::from_le_bytes([e, f, g, h]) as usize,
    )
}

const fn place(hash: u64, words: usize) -> (usize, u64) {
    let bits = 1 << (hash % 64) | 1 << (hash / 64 % 64);
    ((hash >> 12) as usize % words, bits)
}
