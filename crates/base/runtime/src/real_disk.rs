//! Files of the operating system. Appends and reads of cached pages run directly; blocking
//! operations run on tokio's blocking threads.

use crate::disk::{Disk, DiskFile, DiskWork, EntryKind, OpenMode};
use crate::file_shortage::opening;
use crate::pause::Pause;
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use rustix::io::Errno;
use std::cell::Cell;
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::Handle;

/// Maximum number of buffers per vectored write. Linux allows 1,024.
const IOVECS_MAX: usize = 256;

#[derive(Debug, Default)]
pub struct RealDisk;

impl RealDisk {
    #[must_use]
    pub const fn new() -> Self {
        Self
    }
}

thread_local! {
    /// Set while a thread of the disk pool runs a whole piece of work: see [`Disk::run`].
    static MAY_BLOCK: Cell<bool> = const { Cell::new(false) };
}

/// Runs a blocking operation on the disk pool, or on this thread if that is allowed.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let work = || {
        Pause::Disk.sometimes_blocking();
        work()
    };
    if MAY_BLOCK.get() {
        work()
    } else {
        on_pool(work).await
    }
}

/// Like [`blocking`], for an operation that opens a file.
async fn blocking_open<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Clone + Send + Sync + 'static,
) -> io::Result<T> {
    opening(|| blocking(work.clone())).await
}

#[expect(
    clippy::disallowed_methods,
    reason = "this is the disk pool that others must use instead"
)]
async fn on_pool<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}

/// Allows this thread to block until the guard is dropped, which also happens on a panic.
struct BlockingGuard;

impl BlockingGuard {
    fn begin() -> Self {
        MAY_BLOCK.set(true);
        Self
    }
}

impl Drop for BlockingGuard {
    fn drop(&mut self) {
        MAY_BLOCK.set(false);
    }
}

#[async_trait]
impl Disk for RealDisk {
    async fn run(&self, work: DiskWork) -> io::Result<()> {
        if MAY_BLOCK.get() {
            work.await;
            return Ok(());
        }
        let runtime = Handle::current();
        on_pool(move || {
            let _here = BlockingGuard::begin();
            runtime.block_on(work);
            Ok(())
        })
        .await
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let path = path.to_owned();
        blocking_open(move || {
            let mut options = OpenOptions::new();
            match mode {
                OpenMode::Read => options.read(true),
                OpenMode::Append => options.read(true).write(true).create(true).truncate(false),
                OpenMode::CreateNew => options.read(true).write(true).create_new(true),
                OpenMode::CreatePrivate => {
                    options.read(true).write(true).create_new(true).mode(0o600)
                }
            };
            let file = millstream_os::open_noatime(&mut options, &path)?;
            let len = AtomicU64::new(file.metadata()?.len());
            Ok(Arc::new(RealFile {
                file: Arc::new(file),
                len,
            }) as Arc<dyn DiskFile>)
        })
        .await
    }

    async fn read_dir(&self, path: &Path) -> io::Result<Vec<(String, EntryKind)>> {
        let path = path.to_owned();
        blocking_open(move || {
            let mut entries = Vec::new();
            for entry in std::fs::read_dir(path)? {
                let entry = entry?;
                let kind = if entry.file_type()?.is_dir() {
                    EntryKind::Directory
                } else {
                    EntryKind::File
                };
                if let Ok(name) = entry.file_name().into_string() {
                    entries.push((name, kind));
                }
            }
            entries.sort_unstable_by(|a, b| a.0.cmp(&b.0));
            Ok(entries)
        })
        .await
    }

    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || create_private_folder(&path)).await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let from = from.to_owned();
        let to = to.to_owned();
        blocking(move || std::fs::rename(from, to)).await
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking(move || std::fs::remove_file(path)).await
    }

    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking_open(move || std::fs::remove_dir_all(path)).await
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let path = if path.as_os_str().is_empty() {
            PathBuf::from(".")
        } else {
            path.to_owned()
        };
        blocking_open(move || File::open(path)?.sync_all()).await
    }

    async fn sync_all(&self, path: &Path) -> io::Result<()> {
        let path = path.to_owned();
        blocking_open(move || millstream_os::sync_tree(&path)).await
    }

    async fn exists(&self, path: &Path) -> io::Result<bool> {
        let path = path.to_owned();
        blocking(move || path.try_exists()).await
    }

    // The birth time is better than the inode number, which a restored file can inherit from the
    // deleted original and which some network file systems change with each mount.
    async fn birth(&self, path: &Path) -> io::Result<Option<u64>> {
        let path = path.to_owned();
        let file = blocking(move || std::fs::metadata(path)).await?;
        let time = file
            .created()
            .ok()
            .and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        let nanos = time
            .and_then(|time| u64::try_from(time.as_nanos()).ok())
            .filter(|nanos| *nanos > 0);
        Ok(Some(nanos.unwrap_or(file.ino())))
    }

    async fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        let path = path.to_owned();
        blocking(move || {
            let stat = rustix::fs::statvfs(&path)?;
            Ok((stat.f_bavail * stat.f_frsize, stat.f_blocks * stat.f_frsize))
        })
        .await
    }
}

struct RealFile {
    file: Arc<File>,
    len: AtomicU64,
}

impl RealFile {
    fn write_all(&self, buffers: &[Bytes], mut position: u64) -> io::Result<u64> {
        // A batch has a header and the rest, and zeros may follow. Avoid an allocation for up to
        // three buffers.
        let mut few = [IoSlice::new(&[]); 3];
        let mut many;
        let mut pending = match buffers.len() {
            len @ 0..=3 => {
                few.iter_mut()
                    .zip(buffers)
                    .for_each(|(slice, buffer)| *slice = IoSlice::new(buffer));
                &mut few[..len]
            }
            _ => {
                many = buffers
                    .iter()
                    .map(|buffer| IoSlice::new(buffer))
                    .collect::<Vec<_>>();
                many.as_mut_slice()
            }
        };
        // Skips empty buffers at the start.
        IoSlice::advance_slices(&mut pending, 0);
        while !pending.is_empty() {
            let at_once = &pending[..pending.len().min(IOVECS_MAX)];
            let written = match rustix::io::pwritev(&*self.file, at_once, position) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => written,
                Err(Errno::INTR) => continue,
                Err(error) => return Err(error.into()),
            };
            position += written as u64;
            IoSlice::advance_slices(&mut pending, written);
        }
        Ok(position)
    }

    /// Reads only from the page cache. Returns `None` if data is missing there or the file system
    /// does not support this.
    fn read_cached(&self, position: u64, buffer: &mut [u8]) -> Option<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            let at = position + filled as u64;
            match millstream_os::read_cached(&*self.file, at, &mut buffer[filled..]) {
                Ok(0) => return Some(filled),
                Ok(read) => filled += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return None,
            }
        }
        Some(filled)
    }
}

fn read_blocking(file: &File, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(&mut buffer[filled..], position + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

#[async_trait]
impl DiskFile for RealFile {
    async fn append_at(&self, position: u64, buffers: &[Bytes]) -> io::Result<()> {
        match self.write_all(buffers, position) {
            Ok(end) => {
                self.len.fetch_max(end, Ordering::AcqRel);
                Ok(())
            }
            Err(error) => {
                self.file.set_len(position)?;
                self.len.store(position, Ordering::Release);
                Err(error)
            }
        }
    }

    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        let available = usize::try_from(self.len().saturating_sub(position)).unwrap_or(usize::MAX);
        let mut buffer = BytesMut::zeroed(len.min(available));
        if let Some(filled) = self.read_cached(position, &mut buffer) {
            buffer.truncate(filled);
            return Ok(buffer.freeze());
        }
        let file = self.file.clone();
        blocking(move || {
            let filled = read_blocking(&file, position, &mut buffer)?;
            buffer.truncate(filled);
            Ok(buffer.freeze())
        })
        .await
    }

    async fn write_at(&self, position: u64, content: Bytes) -> io::Result<()> {
        self.file.write_all_at(&content, position)?;
        self.len
            .fetch_max(position + content.len() as u64, Ordering::AcqRel);
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        let file = self.file.clone();
        blocking(move || file.sync_data()).await
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)?;
        self.len.store(len, Ordering::Release);
        Ok(())
    }

    async fn reserve(&self, len: u64) -> io::Result<()> {
        let file = self.file.clone();
        let used = self.len();
        blocking(move || {
            if len == 0 {
                // Truncating the file to its current length releases space after its end.
                return file.set_len(used);
            }
            if len <= used {
                return Ok(());
            }
            millstream_os::preallocate(&file, used, len - used)
        })
        .await
    }

    fn len(&self) -> u64 {
        self.len.load(Ordering::Acquire)
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        Some(self.file.as_fd())
    }
}

/// Creates a folder and its missing parents, closed to other users of the machine. Existing folders
/// keep their mode. It blocks.
///
/// # Errors
/// I/O errors.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[tokio::test]
    async fn preallocation_changes_no_bytes() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("log");
        let file = RealDisk::new().open(&path, OpenMode::Append).await.unwrap();
        let taken = || {
            std::fs::metadata(&path)
                .map(|file| (file.len(), file.blocks() * 512))
                .unwrap()
        };
        file.reserve(1 << 20).await.unwrap();
        let (len, reserved) = taken();
        assert_eq!(len, 0, "it is as long as what was written");
        file.append(&[Bytes::from_static(b"batch")]).await.unwrap();
        file.reserve(0).await.unwrap();
        let (len, left) = taken();
        assert_eq!(
            (len, file.read_at(0, 9).await.unwrap()),
            (5, Bytes::from_static(b"batch"))
        );
        // Some file systems cannot preallocate space.
        assert!(
            reserved == 0 || reserved >= 1 << 20 && left < reserved,
            "{reserved} {left}"
        );
    }
}
