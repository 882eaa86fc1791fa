//! A copy: a sorted buffer of recent changes above the files.

use crate::cursor::{Buffer, Cursor, KeyRange, Snapshot};
use crate::files::{Files, MemoryFiles};
use crate::folder::{self, Folder};
use crate::load::Load;
use crate::tree::TreeFiles;
use crate::{Bytes, Error, keys};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Estimated size of a record in the log, without its key and value.
const RECORD_BYTES: usize = 16;
/// Estimated memory of an entry of the buffer, without its key and value.
const BUFFERED_ENTRY_BYTES: usize = 112;

/// Limits on the memory of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Size of the cache of data, index and filter blocks.
    pub cache_bytes: usize,
    /// Size of the records after which the buffer is written. A restart reads them from the log.
    pub buffer_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            cache_bytes: 32 << 20,
            buffer_bytes: 16 << 20,
        }
    }
}

/// The place in the log up to which a copy has all committed records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Only the reader of the log interprets it.
    pub text: String,
    /// Set if it must be written now, although the buffer is not full.
    pub is_urgent: bool,
}

/// The committed entries of a compacted partition, sorted by key. Keys and values have any length.
/// A drop loses the buffer, and the next [`Self::open`] has the position of the last write.
pub struct LocalCopy {
    files: Arc<dyn Files>,
    buffer: Arc<Buffer>,
    /// Takes the place of `buffer`, which is empty meanwhile.
    load: Option<Load>,
    limits: Limits,
    position: Option<String>,
    /// Set if the buffer has entries beyond `position`.
    is_ahead: bool,
    /// Size of the records that are not in the files, including superseded ones.
    unwritten_bytes: usize,
    reads: AtomicU64,
}

impl LocalCopy {
    /// Opens an existing copy, and locks it until it and its cursors are dropped.
    ///
    /// # Errors
    /// The copy is missing, damaged or open elsewhere, or the disk has failed.
    pub fn open(folder: &Path, limits: Limits) -> Result<Self, Error> {
        if !folder::exists(folder) {
            return Err(Error::damage(
                folder,
                "it is incomplete, was found damaged, or has another format",
            ));
        }
        let files = TreeFiles::open(Folder::lock(folder)?, limits)?;
        let position = files.get(keys::POSITION)?;
        Ok(Self {
            position: position.map(|text| String::from_utf8_lossy(&text).into_owned()),
            ..Self::new(Arc::new(files), limits)
        })
    }

    /// Like [`Self::open`] for an empty copy, which replaces any other in the folder.
    ///
    /// # Errors
    /// The folder is open elsewhere, or the disk has failed.
    pub fn create(folder: &Path, limits: Limits) -> Result<Self, Error> {
        let files = TreeFiles::create(Folder::lock(folder)?, limits)?;
        Ok(Self::new(Arc::new(files), limits))
    }

    /// Creates a copy without files or threads.
    #[must_use]
    pub fn in_memory(limits: Limits) -> Self {
        Self::new(Arc::new(MemoryFiles::default()), limits)
    }

    fn new(files: Arc<dyn Files>, limits: Limits) -> Self {
        Self {
            files,
            buffer: Arc::default(),
            load: None,
            limits,
            position: None,
            is_ahead: false,
            unwritten_bytes: 0,
            reads: AtomicU64::new(0),
        }
    }

    /// Returns the value of a key. Unlike a range, it skips most runs by their Bloom filters.
    ///
    /// # Errors
    /// The files are damaged, or the disk has failed.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let buffered = match &self.load {
            Some(load) => load.get(key).map(|value| value.map(Bytes::from)),
            None => self.buffer.get(key).cloned(),
        };
        if let Some(value) = buffered {
            return Ok(value);
        }
        let stored = self.files.get(&keys::stored_key(key))?;
        Ok(stored.map(|stored| keys::value(key, stored)))
    }

    /// Returns the entries from `from` to before `to`. A read crosses all recently deleted entries
    /// in its range, so both bounds should be close.
    #[must_use]
    pub fn range(&self, from: &[u8], to: Option<&[u8]>) -> Cursor {
        self.cursor(KeyRange::new(from, to, false))
    }

    /// Like [`Self::range`], in descending order.
    #[must_use]
    pub fn range_back(&self, from: &[u8], to: Option<&[u8]>) -> Cursor {
        self.cursor(KeyRange::new(from, to, true))
    }

    /// Returns the entries whose keys start with `prefix`.
    #[must_use]
    pub fn prefix(&self, prefix: &[u8]) -> Cursor {
        self.range(prefix, keys::prefix_end(prefix).as_deref())
    }

    /// Returns the present entries. Like a cursor, the snapshot keeps the buffer and the files.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        Snapshot {
            buffer: self.sorted_buffer(),
            files: self.files.snapshot(),
        }
    }

    fn cursor(&self, range: KeyRange) -> Cursor {
        self.reads.fetch_add(1, Ordering::Relaxed);
        Cursor::new(self.sorted_buffer(), self.files.snapshot(), range)
    }

    fn sorted_buffer(&self) -> Arc<Buffer> {
        let mut buffer = self.buffer.clone();
        for (key, value) in self.load.iter().flat_map(Load::changes) {
            Arc::make_mut(&mut buffer).insert(key.into(), value.map(Bytes::from));
        }
        buffer
    }

    /// Begins a load with this much memory, or ends it with `None`. In a load, [`Self::put`] is
    /// several times as fast, and a range is slow. The files are compacted after it.
    ///
    /// # Errors
    /// Those of [`Self::sync`].
    pub fn set_load(&mut self, bytes_max: Option<usize>) -> Result<(), Error> {
        if self.load.is_some() == bytes_max.is_some() || self.is_ahead {
            return Ok(());
        }
        self.sync()?;
        self.load = bytes_max.map(|bytes| Load::new(bytes, self.position.is_none()));
        self.files.delay_compaction(self.load.is_some());
        Ok(())
    }

    /// Applies a committed record. If a cursor is alive, this copies the buffer once.
    pub fn put(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.is_ahead = true;
        self.unwritten_bytes += RECORD_BYTES + key.len() + value.map_or(0, <[u8]>::len);
        if let Some(load) = &mut self.load {
            return load.put(key, value);
        }
        let buffer = Arc::make_mut(&mut self.buffer);
        // Before the first position the files are empty, so a deletion has nothing to hide.
        if value.is_none() && self.position.is_none() {
            buffer.remove(key);
        } else {
            buffer.insert(key.into(), value.map(Bytes::from));
        }
    }

    /// Sets the position after the applied records, and writes the buffer if it is full. That can
    /// wait for a compaction.
    ///
    /// # Errors
    /// Those of [`Self::sync`].
    pub fn advance(&mut self, position: Position) -> Result<(), Error> {
        self.is_ahead = false;
        self.unwritten_bytes += RECORD_BYTES + position.text.len();
        self.position = Some(position.text);
        match &mut self.load {
            _ if position.is_urgent => self.sync(),
            Some(load) if load.is_full() => {
                load.start_write(&self.files, self.position.clone())?;
                // The next call of `sync` must still wait for that write.
                self.unwritten_bytes = RECORD_BYTES;
                Ok(())
            }
            None if self.unwritten_bytes >= self.limits.buffer_bytes => self.sync(),
            _ => Ok(()),
        }
    }

    /// Writes the buffer and its position as one run. Between a [`Self::put`] and the next
    /// [`Self::advance`] it does nothing, because the position of the buffer is unknown.
    ///
    /// # Errors
    /// The files are damaged, or the disk is full or has failed. The buffer is kept.
    pub fn sync(&mut self) -> Result<(), Error> {
        if self.is_ahead || self.unwritten_bytes == 0 {
            return Ok(());
        }
        let position = self.position.as_deref();
        if let Some(load) = &mut self.load {
            load.write(&self.files, position)?;
        } else {
            let changes = (self.buffer.iter()).map(|(key, value)| (&key[..], value.as_deref()));
            (self.files).ingest(keys::stored_run(position, changes, self.buffer.len()))?;
            self.buffer = Arc::default();
        }
        self.unwritten_bytes = 0;
        Ok(())
    }

    fn buffered(&self) -> usize {
        self.buffer.len() + self.load.as_ref().map_or(0, Load::key_count)
    }

    /// Returns the text of the last position.
    #[must_use]
    pub fn position(&self) -> Option<&str> {
        self.position.as_deref()
    }

    /// Returns the size of the current files.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        self.files.disk_bytes()
    }

    /// Returns an upper estimate of the memory of the buffer and the cache.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        let buffer = self.unwritten_bytes + self.buffered() * BUFFERED_ENTRY_BYTES;
        buffer + self.files.cache_bytes() as usize
    }

    /// Returns the number of keys and ranges that were read.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }
}
