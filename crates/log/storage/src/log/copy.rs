//! Copies a log to another data directory while it is in use. The files are copied unchanged, so
//! the copy needs no recovery.
//!
//! ```text
//!   to/<t-p>.<unique>-future/     closed segments, then new records, repeatedly
//!   -- the log is locked --       remaining records, producers, epochs; the checkpoint last: it marks a complete copy
//!   from/<t-p>  -> from/<t-p>.<unique>-delete      the copy is now authoritative, and the log accepts no more writes
//!   to/<t-p>.<unique>-future  -> to/<t-p>
//! ```
//! The names are Kafka's. The log must not be compacted during the copy. All other operations are
//! allowed, and the next pass copies their changes.

mod finish;
mod folder;
mod plan;

pub use finish::EncodedProducerState;
pub use folder::{copy_folder, discard_copy, empty_moved, is_complete_copy, promote_copy};

use super::Log;
use crate::error::Error;
use crate::names::{self, Suffix};
use crate::pace::Pace;
use crate::partition_metadata::{self, MetadataState};
use crate::segment::{Extent, Segment};
use bytes::Bytes;
use millstream_runtime::{Disk, OpenMode};
use millstream_types::Offset;
use plan::{Copied, SourceSegment, Step};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Size of one read. The copy checks for cancellation after each chunk, which a low rate limit
/// delays.
const CHUNK_BYTES: u64 = 256 << 10;
/// Number of bytes between syncs. Larger syncs would delay other writes to the disk.
const SYNC_BYTES: u64 = 64 << 20;

/// Progress of a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CopyProgress {
    /// Bytes of records in the copy.
    pub size: u64,
    /// Offset after the last complete segment.
    pub next: Offset,
}

/// Copy of a log in another data directory.
pub struct LogCopy {
    log: Log,
    dir: PathBuf,
    folder: PathBuf,
    unique: u128,
    /// Truncation count of the log at the start of the copy. After another truncation the copied
    /// data is outdated.
    truncations: u64,
    copied: BTreeMap<Offset, Copied>,
    /// Other copied files and their lengths.
    auxiliary_files: BTreeMap<String, u64>,
    progress: CopyProgress,
}

/// Rate limit and progress callback of a copy that runs while the log is in use.
#[derive(Clone, Copy)]
struct CopyOptions<'a> {
    pace: &'a Pace,
    /// Receives the progress. The copy stops when it returns false.
    should_continue: &'a (dyn Fn(CopyProgress) -> bool + Send + Sync),
}

impl Log {
    /// Starts a copy in the data directory `dir`, in a folder with `unique` in its name. Removes
    /// the remains of an earlier copy.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn copy_into(&self, dir: &Path, unique: u128) -> Result<LogCopy, Error> {
        let id = self.id();
        let disk = &*self.0.runtime.disk;
        let folder = copy_folder(dir, (&id.topic, id.partition.partition), unique);
        discard_copy(disk, &folder).await?;
        disk.create_dir_all(&folder)
            .await
            .map_err(Error::io("make", &folder))?;
        partition_metadata::check_or_write(disk, &folder, id.partition.topic, MetadataState::New)
            .await?;
        partition_metadata::sync(disk, &folder).await?;
        for path in [&*folder, dir] {
            disk.sync_dir(path).await.map_err(Error::io("sync", path))?;
        }
        Ok(LogCopy {
            log: self.clone(),
            dir: dir.to_owned(),
            folder,
            unique,
            truncations: self.0.state.lock().truncations,
            copied: BTreeMap::new(),
            auxiliary_files: BTreeMap::new(),
            progress: CopyProgress::default(),
        })
    }
}

impl LogCopy {
    /// Copies the current content of the log. Returns the number of bytes that were appended in the
    /// meantime, or `None` if `pace` or `should_continue` stopped the copy.
    ///
    /// # Errors
    /// I/O errors of either disk.
    pub async fn catch_up(
        &mut self,
        pace: &Pace,
        should_continue: &(dyn Fn(CopyProgress) -> bool + Send + Sync),
    ) -> Result<Option<u64>, Error> {
        if !self
            .run_pass(Some(CopyOptions {
                pace,
                should_continue,
            }))
            .await?
        {
            return Ok(None);
        }
        let (_, wanted) = self.wanted();
        Ok(Some(plan::missing(&wanted, &self.copied)))
    }

    /// Returns the current segments of the log.
    fn wanted(&self) -> (Vec<Arc<Segment>>, Vec<SourceSegment>) {
        let segments = self.log.0.segments();
        let wanted = segments.iter().enumerate().map(|(place, segment)| {
            let Extent { size, next } = segment.extent();
            SourceSegment {
                base: segment.base,
                size,
                next,
                is_closed: place + 1 < segments.len(),
            }
        });
        let wanted = wanted.collect();
        (segments, wanted)
    }

    /// Returns the truncation count and the current segments of the log. Waits for a running
    /// truncation if other tasks can write.
    async fn now(&self, others_write: bool) -> (u64, Vec<Arc<Segment>>, Vec<SourceSegment>) {
        let _writer = if others_write {
            Some(self.log.0.writer.lock().await)
        } else {
            None
        };
        let truncations = self.log.0.state.lock().truncations;
        let (segments, wanted) = self.wanted();
        (truncations, segments, wanted)
    }

    /// Updates the copy to the current state of the log. Returns false if it was stopped.
    async fn run_pass(&mut self, options: Option<CopyOptions<'_>>) -> Result<bool, Error> {
        let (truncations, segments, wanted) = self.now(options.is_some()).await;
        if truncations != self.truncations {
            self.restart().await?;
            self.truncations = truncations;
        }
        for step in plan::plan(&wanted, &self.copied) {
            match step {
                Step::Drop(base) => self.drop_segment(base).await?,
                Step::Records(base) => {
                    let found = segments
                        .iter()
                        .zip(&wanted)
                        .find(|(segment, _)| segment.base == base);
                    let Some((segment, wanted)) = found else {
                        continue;
                    };
                    if !self.copy_records(segment, wanted, options).await? {
                        return Ok(false);
                    }
                }
                Step::Indexes(base) => {
                    let Some(segment) = segments.iter().find(|segment| segment.base == base) else {
                        continue;
                    };
                    self.copy_indexes(segment).await?;
                }
            }
        }
        self.copy_auxiliary_files().await?;
        Ok(true)
    }

    /// Returns false if the copy was stopped.
    async fn copy_records(
        &mut self,
        segment: &Segment,
        to: &SourceSegment,
        options: Option<CopyOptions<'_>>,
    ) -> Result<bool, Error> {
        let path = names::file(&self.folder, segment.base, Suffix::Log);
        let disk = &self.log.0.runtime.disk;
        let file = disk
            .open(&path, OpenMode::Append)
            .await
            .map_err(Error::io("open", &path))?;
        let mut at = file.len();
        let mut unsynced = 0;
        let mut should_continue = true;
        while at < to.size && should_continue {
            let len = usize::try_from((to.size - at).min(CHUNK_BYTES)).unwrap_or(usize::MAX);
            let bytes = segment
                .log()
                .read_at(at, len)
                .await
                .map_err(Error::io("read", segment.path()))?;
            if bytes.is_empty() {
                // The segment was truncated. The next pass starts again.
                break;
            }
            let len = bytes.len();
            file.append(&[bytes])
                .await
                .map_err(Error::io("write", &path))?;
            at += len as u64;
            unsynced += len as u64;
            self.progress.size += len as u64;
            if unsynced >= SYNC_BYTES {
                file.sync().await.map_err(Error::io("sync", &path))?;
                unsynced = 0;
            }
            self.copied.entry(segment.base).or_default().size = at;
            if let Some(options) = options {
                options.pace.throttle(len).await;
                should_continue =
                    !options.pace.is_stopped() && (options.should_continue)(self.progress);
            }
        }
        file.sync().await.map_err(Error::io("sync", &path))?;
        self.copied.entry(segment.base).or_default().size = at;
        if at >= to.size {
            self.progress.next = to.next;
        }
        Ok(should_continue)
    }

    async fn copy_indexes(&mut self, segment: &Segment) -> Result<(), Error> {
        let [index, time_index] = match segment.index_contents().await {
            Ok(contents) => contents,
            // The segment was deleted in the meantime. The next pass removes it from the copy.
            Err(Error::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.put(
            &names::file(&self.folder, segment.base, Suffix::Index),
            index,
        )
        .await?;
        self.put(
            &names::file(&self.folder, segment.base, Suffix::TimeIndex),
            time_index,
        )
        .await?;
        self.copied.entry(segment.base).or_default().has_indexes = true;
        Ok(())
    }

    /// Copies producer snapshots and transaction indexes that are missing or have changed in
    /// length.
    async fn copy_auxiliary_files(&mut self) -> Result<(), Error> {
        let disk = self.log.0.runtime.disk.clone();
        let source = self.log.folder().to_owned();
        let entries = disk
            .read_dir(&source)
            .await
            .map_err(Error::io("list", &source))?;
        let is_auxiliary = |name: &String| {
            matches!(
                names::parse(name),
                Some((_, Suffix::Snapshot | Suffix::TxnIndex))
            )
        };
        let there: BTreeSet<String> = entries
            .into_iter()
            .map(|(name, _)| name)
            .filter(is_auxiliary)
            .collect();
        let gone: Vec<String> = self
            .auxiliary_files
            .keys()
            .filter(|name| !there.contains(*name))
            .cloned()
            .collect();
        for name in gone {
            remove(&*disk, &self.folder.join(&name)).await?;
            self.auxiliary_files.remove(&name);
        }
        for name in there {
            let path = source.join(&name);
            let file = match disk.open(&path, OpenMode::Read).await {
                Ok(file) if self.auxiliary_files.get(&name) == Some(&file.len()) => continue,
                Ok(file) => file,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(Error::io("open", &path)(error)),
            };
            let len = usize::try_from(file.len()).unwrap_or(usize::MAX);
            let content = file
                .read_at(0, len)
                .await
                .map_err(Error::io("read", &path))?;
            let len = content.len() as u64;
            self.put(&self.folder.join(&name), content).await?;
            self.auxiliary_files.insert(name, len);
        }
        Ok(())
    }

    /// Writes and syncs a whole file.
    async fn put(&self, path: &Path, content: Bytes) -> Result<(), Error> {
        let written = async {
            let file = self.log.0.runtime.disk.open(path, OpenMode::Append).await?;
            if !file.is_empty() {
                file.truncate(0).await?;
            }
            file.append(&[content]).await?;
            file.sync().await
        };
        written.await.map_err(Error::io("write", path))
    }

    async fn drop_segment(&mut self, base: Offset) -> Result<(), Error> {
        for suffix in [Suffix::Log, Suffix::Index, Suffix::TimeIndex] {
            remove(
                &*self.log.0.runtime.disk,
                &names::file(&self.folder, base, suffix),
            )
            .await?;
        }
        let gone = self.copied.remove(&base).unwrap_or_default();
        self.progress.size -= gone.size;
        Ok(())
    }

    async fn restart(&mut self) -> Result<(), Error> {
        let bases: Vec<Offset> = self.copied.keys().copied().collect();
        for base in bases {
            self.drop_segment(base).await?;
        }
        for name in std::mem::take(&mut self.auxiliary_files).into_keys() {
            remove(&*self.log.0.runtime.disk, &self.folder.join(name)).await?;
        }
        self.progress = CopyProgress::default();
        Ok(())
    }
}

async fn remove(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    match disk.remove_file(path).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Error::io("remove", path)(error))
        }
        _ => Ok(()),
    }
}
