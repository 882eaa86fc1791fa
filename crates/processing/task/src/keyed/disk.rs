//! The local copy of an operator whose state has outgrown its memory.

use crate::{DiskUsage, Error};
use millstream_local_copy::{Bytes, Limits, LocalCopy, Position};
use millstream_types::ErrorKind;
use parking_lot::RwLock;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

/// Size at which one read of many entries ends.
pub(super) const READ_BYTES_MAX: usize = 16 << 20;
/// Smallest size of the copy's cache and of its buffer.
const SHARE_BYTES_MIN: usize = 64 << 10;

/// A key with its value, or with `None` if the entry was deleted.
pub type Entry = (Vec<u8>, Option<Vec<u8>>);

/// The committed entries. Clones share them, and the async methods run off the compute threads.
#[derive(Clone)]
pub struct Disk(Arc<RwLock<Locked>>);

struct Locked {
    copy: LocalCopy,
    /// Position of the last commit, until the copy has it.
    position: Option<Position>,
}

/// The first entries of a range.
#[derive(Default)]
pub struct Page {
    /// Keys with their values.
    pub entries: Vec<(Bytes, Bytes)>,
    /// Key of the next entry, if the range has more.
    pub next: Option<Vec<u8>>,
}

impl Disk {
    /// Opens a copy whose cache and buffer need about half of `memory_bytes`.
    ///
    /// # Errors
    /// `Unavailable` if the files of the copy cannot be used.
    pub async fn open(folder: PathBuf, memory_bytes: usize) -> Result<Self, Error> {
        let limits = Limits {
            cache_bytes: (memory_bytes / 4).max(SHARE_BYTES_MIN),
            buffer_bytes: (memory_bytes / 8).clamp(SHARE_BYTES_MIN, Limits::default().buffer_bytes),
        };
        let copy = blocking(move || Ok(LocalCopy::open(&folder, limits)?)).await?;
        Ok(Self::new(copy))
    }

    pub(super) fn new(copy: LocalCopy) -> Self {
        let position = None;
        Self(Arc::new(RwLock::new(Locked { copy, position })))
    }

    /// Reads one entry on the caller's thread.
    ///
    /// # Errors
    /// `Unavailable` if the files of the copy cannot be used.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.0.read().copy.get(key)?)
    }

    /// Returns the values of the first keys: all, or at least `bytes_max` of them.
    pub(super) async fn get_many(
        &self,
        keys: Vec<Vec<u8>>,
        bytes_max: usize,
    ) -> Result<Vec<Option<Bytes>>, Error> {
        let disk = self.clone();
        blocking(move || {
            let mut values = Vec::with_capacity(keys.len());
            let mut bytes = 0;
            while values.len() < keys.len() && bytes < bytes_max {
                let value = disk.get(&keys[values.len()])?;
                bytes += value.as_ref().map_or(0, |value| value.len());
                values.push(value);
            }
            Ok(values)
        })
        .await
    }

    /// Returns at most `count` entries.
    ///
    /// # Errors
    /// `Unavailable` if the files of the copy cannot be used.
    pub async fn page(&self, range: Range<Vec<u8>>, count: usize) -> Result<Page, Error> {
        let disk = self.clone();
        blocking(move || {
            let mut page = Page::default();
            let mut bytes = 0;
            let cursor = disk.0.read().copy.range(&range.start, Some(&range.end[..]));
            for entry in cursor {
                let (key, value) = entry?;
                if page.entries.len() == count || bytes >= READ_BYTES_MAX {
                    page.next = Some(key.to_vec());
                    break;
                }
                bytes += key.len() + value.len();
                page.entries.push((key, value));
            }
            Ok(page)
        })
        .await
    }

    /// Adds the entries of a commit to the copy's buffer.
    pub fn apply(&self, entries: &[Entry], position: Position) {
        let mut locked = self.0.write();
        for (key, value) in entries {
            locked.copy.put(key, value.as_deref());
        }
        locked.position = Some(position);
    }

    /// Writes the buffer to the files if it is full, or if the task stops.
    ///
    /// # Errors
    /// `Unavailable` if the files of the copy cannot be used.
    pub async fn write(&self, is_stopping: bool) -> Result<(), Error> {
        let disk = self.clone();
        blocking(move || {
            let mut locked = disk.0.write();
            if let Some(position) = locked.position.clone() {
                locked.copy.advance(position)?;
                locked.position = None;
            }
            if is_stopping {
                locked.copy.sync()?;
            }
            Ok(())
        })
        .await
    }

    /// Returns the size of its cache and its buffer.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.0.read().copy.memory_bytes()
    }

    /// Returns the size of its files and the number of reads.
    #[must_use]
    pub fn usage(&self) -> DiskUsage {
        let locked = self.0.read();
        DiskUsage {
            bytes: locked.copy.disk_bytes(),
            reads: locked.copy.reads(),
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "the copy reads its files itself, not through the disk port"
)]
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|lost| {
        let message = format!("could not use the state on disk: {lost}");
        Error::new(ErrorKind::Unavailable, message)
    })?
}
