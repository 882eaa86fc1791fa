//! Sparse indexes of a segment: entries of fixed size in ascending order. The indexes of the active
//! segment are in memory and written when the segment is closed (after a crash they are rebuilt
//! from the log). The indexes of closed segments are searched in their files.
//!
//! ```text
//! .index       relative last offset u32 | position of its batch u32
//! .timeindex   largest timestamp so far i64 | relative last offset of its batch u32
//! ```
//! Kafka preallocates the index files of an active segment and trims them on close. These files are
//! only as long as their entries.

use crate::error::Error;
use bytes::{BufMut, Bytes, BytesMut};
use millstream_runtime::{Disk, DiskFile, OpenMode};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::OnceCell;

/// Number of entries in the block that ends a binary search. The block is read at once.
const BLOCK_ENTRIES: usize = 512;

/// Index entry of fixed size.
pub trait Entry: Copy + Send + Sync + 'static {
    const BYTES: usize;
    fn write(self, out: &mut BytesMut);
    /// Decodes an entry from exactly [`Self::BYTES`] bytes.
    fn read(bytes: &[u8]) -> Self;
}

/// Position of a batch. Offsets at or after `relative` are at or after `position`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetEntry {
    /// Last offset of the batch, relative to the segment's base offset.
    pub relative: u32,
    pub position: u32,
}

/// Largest timestamp up to an offset. Records with a later timestamp follow that offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeEntry {
    pub timestamp: i64,
    pub relative: u32,
}

fn array<const N: usize>(bytes: &[u8]) -> [u8; N] {
    bytes.first_chunk().copied().unwrap_or([0; N])
}

impl Entry for OffsetEntry {
    const BYTES: usize = 8;

    fn write(self, out: &mut BytesMut) {
        out.put_u32(self.relative);
        out.put_u32(self.position);
    }

    fn read(bytes: &[u8]) -> Self {
        Self {
            relative: u32::from_be_bytes(array(bytes)),
            position: u32::from_be_bytes(array(&bytes[4..])),
        }
    }
}

impl Entry for TimeEntry {
    const BYTES: usize = 12;

    fn write(self, out: &mut BytesMut) {
        out.put_i64(self.timestamp);
        out.put_u32(self.relative);
    }

    fn read(bytes: &[u8]) -> Self {
        Self {
            timestamp: i64::from_be_bytes(array(bytes)),
            relative: u32::from_be_bytes(array(&bytes[8..])),
        }
    }
}

pub struct Index<E> {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    file: OnceCell<Arc<dyn DiskFile>>,
    /// Entries of an active segment, or `None` if they are only in the file.
    memory: Mutex<Option<Vec<E>>>,
    /// Serializes writes to the file, and its opening for a sync.
    writing: tokio::sync::Mutex<()>,
    /// Set if the file may have entries that were removed from memory.
    is_stale: AtomicBool,
}

impl<E: Entry> Index<E> {
    /// Creates the index of a closed segment. The file is opened on first use.
    pub fn closed(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self {
            path,
            disk,
            file: OnceCell::new(),
            memory: Mutex::new(None),
            writing: tokio::sync::Mutex::new(()),
            is_stale: AtomicBool::new(false),
        }
    }

    /// Creates an empty index that is written to `file`. The file will later be renamed to `path`.
    pub fn writing(disk: Arc<dyn Disk>, path: PathBuf, file: Arc<dyn DiskFile>) -> Self {
        Self {
            path,
            disk,
            file: OnceCell::new_with(Some(file)),
            memory: Mutex::new(Some(Vec::new())),
            writing: tokio::sync::Mutex::new(()),
            is_stale: AtomicBool::new(false),
        }
    }

    /// Returns the file size of a closed index. The file stays open from now on, even if another
    /// file takes its name.
    pub async fn stored_bytes(&self) -> Result<u64, Error> {
        Ok(self.file().await?.len())
    }

    /// Keeps the file open, so that a later use does not create it again after its removal.
    pub async fn keep_open(&self) -> Result<(), Error> {
        let _writing = self.writing.lock().await;
        self.file().await.map(drop)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the file of a closed index. It stays open after the first call.
    async fn file(&self) -> Result<&Arc<dyn DiskFile>, Error> {
        self.file.get_or_try_init(|| self.open()).await
    }

    /// Opens the file for a single use. Active indexes are in memory, and thousands of partitions
    /// would need two more open files each.
    async fn open_temporarily(&self) -> Result<Arc<dyn DiskFile>, Error> {
        match self.file.get() {
            Some(file) => Ok(file.clone()),
            None => self.open().await,
        }
    }

    async fn open(&self) -> Result<Arc<dyn DiskFile>, Error> {
        self.disk
            .open(&self.path, OpenMode::Append)
            .await
            .map_err(Error::io("open", &self.path))
    }

    /// Creates the empty file, as Kafka does for a new segment.
    pub async fn create(&self) -> Result<(), Error> {
        let file = self.open_temporarily().await?;
        if file.is_empty() {
            Ok(())
        } else {
            file.truncate(0)
                .await
                .map_err(Error::io("empty", &self.path))
        }
    }

    /// Adds an entry to an active index.
    pub fn push(&self, entry: E) {
        if let Some(entries) = self.memory.lock().as_mut() {
            entries.push(entry);
        }
    }

    /// Adds an entry to an active index if `fits` accepts the last one.
    pub fn push_if(&self, entry: E, fits: impl Fn(Option<&E>) -> bool) {
        if let Some(entries) = self.memory.lock().as_mut()
            && fits(entries.last())
        {
            entries.push(entry);
        }
    }

    /// Returns the number of entries in memory. An active index has all its entries there.
    pub fn active_len(&self) -> usize {
        self.memory.lock().as_ref().map_or(0, Vec::len)
    }

    pub async fn last(&self) -> Result<Option<E>, Error> {
        self.last_where(|_| true).await
    }

    /// Returns the last entry for which `holds` returns true. `holds` must be true for a prefix of
    /// the entries and false for the rest.
    pub async fn last_where(
        &self,
        holds: impl Fn(&E) -> bool + Send + Sync,
    ) -> Result<Option<E>, Error> {
        if let Some(entries) = self.memory.lock().as_ref() {
            return Ok(entries
                .partition_point(&holds)
                .checked_sub(1)
                .map(|last| entries[last]));
        }
        let file = self.file().await?;
        let mut low = 0;
        let mut high = usize::try_from(file.len()).unwrap_or(usize::MAX) / E::BYTES;
        while high - low > BLOCK_ENTRIES {
            let middle = low + (high - low) / 2;
            match self.read(file, middle, 1).await?.first() {
                Some(entry) if holds(entry) => low = middle,
                _ => high = middle,
            }
        }
        let block = self.read(file, low, high - low).await?;
        Ok(block
            .partition_point(&holds)
            .checked_sub(1)
            .map(|last| block[last]))
    }

    async fn read(
        &self,
        file: &Arc<dyn DiskFile>,
        first: usize,
        count: usize,
    ) -> Result<Vec<E>, Error> {
        let bytes = file
            .read_at((first * E::BYTES) as u64, count * E::BYTES)
            .await
            .map_err(Error::io("read", &self.path))?;
        Ok(bytes.chunks_exact(E::BYTES).map(E::read).collect())
    }

    /// Loads the entries of the file into memory, so that new ones can be added.
    pub async fn activate(&self) -> Result<Vec<E>, Error> {
        let file = self.open_temporarily().await?;
        let len = usize::try_from(file.len()).unwrap_or(usize::MAX);
        let entries = self.read(&file, 0, len / E::BYTES).await?;
        let mut memory = self.memory.lock();
        // A file that ends with a partial entry must be rewritten before it can be extended.
        self.is_stale
            .store(!len.is_multiple_of(E::BYTES), Ordering::Release);
        *memory = Some(entries.clone());
        Ok(entries)
    }

    /// Replaces all entries in memory.
    pub fn replace(&self, entries: Vec<E>) {
        self.is_stale.store(true, Ordering::Release);
        *self.memory.lock() = Some(entries);
    }

    /// Removes the entries of an active index from the first one for which `gone` returns true.
    pub fn cut(&self, gone: impl Fn(&E) -> bool) {
        if let Some(entries) = self.memory.lock().as_mut()
            && let Some(kept) = entries.iter().position(gone)
        {
            self.is_stale.store(true, Ordering::Release);
            entries.truncate(kept);
        }
    }

    /// Returns whether the file has only whole entries and none that were removed from memory.
    pub fn is_whole(&self) -> bool {
        !self.is_stale.load(Ordering::Acquire)
    }

    /// Writes all entries in memory to the file.
    pub async fn store(&self) -> Result<(), Error> {
        let _writing = self.writing.lock().await;
        self.store_all().await
    }

    async fn store_all(&self) -> Result<(), Error> {
        // Reset the flag before reading the entries in memory, so that later changes set it again.
        self.is_stale.store(false, Ordering::Release);
        self.rewrite()
            .await
            .inspect_err(|_| self.is_stale.store(true, Ordering::Release))
    }

    async fn rewrite(&self) -> Result<(), Error> {
        let Some(out) = self.entries_from(0) else {
            return Ok(());
        };
        let file = self.open_temporarily().await?;
        file.truncate(0)
            .await
            .map_err(Error::io("empty", &self.path))?;
        file.append(&[out])
            .await
            .map_err(Error::io("write", &self.path))?;
        Ok(())
    }

    /// Replaces all entries, in memory for an active index, and otherwise in the file. If the disk
    /// accepts no writes, the entries of a closed index stay in memory.
    pub async fn rebuild(&self, entries: Vec<E>) -> Result<(), Error> {
        let is_active = self.memory.lock().is_some();
        self.replace(entries);
        if is_active {
            return Ok(());
        }
        match self.store().await {
            Ok(()) => self.close(),
            Err(error) => {
                tracing::warn!(%error, "a rebuilt index was not stored; the next start rebuilds it again")
            }
        }
        Ok(())
    }

    /// Appends new entries of an active index to the file, so that recovery can use them.
    pub async fn extend_file(&self) -> Result<(), Error> {
        let _writing = self.writing.lock().await;
        if self.is_stale.load(Ordering::Acquire) {
            return self.store_all().await;
        }
        let file = self.open_temporarily().await?;
        let stored = usize::try_from(file.len()).unwrap_or(usize::MAX) / E::BYTES;
        match self.entries_from(stored) {
            Some(out) if !out.is_empty() => {
                file.append(&[out])
                    .await
                    .map_err(Error::io("append to", &self.path))?;
                Ok(())
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Encodes the entries of an active index from `first` on.
    fn entries_from(&self, first: usize) -> Option<Bytes> {
        let memory = self.memory.lock();
        let mut out = BytesMut::new();
        memory
            .as_ref()?
            .iter()
            .skip(first)
            .for_each(|entry| entry.write(&mut out));
        Some(out.freeze())
    }

    /// Releases the entries in memory. From now on the file is searched, so it must have been
    /// stored before.
    pub fn close(&self) {
        *self.memory.lock() = None;
    }

    pub async fn sync(&self) -> Result<(), Error> {
        let writing = self.writing.lock().await;
        let file = self.open_temporarily().await?;
        drop(writing);
        file.sync().await.map_err(Error::io("sync", &self.path))
    }

    /// Returns the encoded entries, for copies of a segment.
    pub async fn bytes(&self) -> Result<Bytes, Error> {
        if let Some(entries) = self.entries_from(0) {
            return Ok(entries);
        }
        let file = self.open_temporarily().await?;
        file.read_at(0, usize::try_from(file.len()).unwrap_or(usize::MAX))
            .await
            .map_err(Error::io("read", &self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::SimDisk;

    #[tokio::test]
    async fn a_stored_index_is_searched_as_one_in_memory() {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new());
        let index = Index::closed(disk.clone(), PathBuf::from("i"));
        index.replace(Vec::new());
        for number in 0..2000u32 {
            index.push(OffsetEntry {
                relative: number * 3,
                position: number * 100,
            });
        }
        index.store().await.unwrap();
        let closed = Index::<OffsetEntry>::closed(disk, PathBuf::from("i"));
        for goal in 0..6010u32 {
            let expected = index
                .last_where(|entry| entry.relative <= goal)
                .await
                .unwrap();
            assert_eq!(expected.unwrap().relative, (goal - goal % 3).min(5997));
            assert_eq!(
                closed
                    .last_where(|entry| entry.relative <= goal)
                    .await
                    .unwrap(),
                expected
            );
        }
        assert_eq!(closed.last_where(|_| false).await.unwrap(), None);
        assert_eq!(closed.bytes().await.unwrap().len(), 16_000);
    }
}
