//! Asynchronous file access for the log, the quorum and the caches.

use async_trait::async_trait;
use bytes::Bytes;
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Read-only. The file must exist.
    Read,
    /// Read and append. The file is created if it does not exist.
    Append,
    /// Read and append. The file must not exist yet.
    CreateNew,
    /// As `CreateNew`, and only the owner of the process can read the file.
    CreatePrivate,
}

/// Type of a directory entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    File,
    Directory,
}

/// Work for [`Disk::run`].
pub type DiskWork = Pin<Box<dyn Future<Output = ()> + Send>>;

/// File system access.
#[async_trait]
pub trait Disk: Send + Sync + 'static {
    /// Runs `work` on a thread where file operations may block. Each operation is then a direct
    /// system call without a thread switch. Use it for work with many small operations, such as
    /// opening a log. Safe to drop: running work is completed.
    ///
    /// # Errors
    /// Fails if `work` panicked.
    async fn run(&self, work: DiskWork) -> io::Result<()> {
        work.await;
        Ok(())
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;

    /// Returns the entries of a directory, sorted by name.
    async fn read_dir(&self, path: &Path) -> io::Result<Vec<(String, EntryKind)>>;

    /// Creates a directory and its missing parents. Each new directory is durable after `sync_dir`
    /// of its parent.
    async fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Creates a directory and its missing parents, and syncs them.
    async fn create_dir_durable(&self, path: &Path) -> io::Result<()> {
        let mut parents = Vec::new();
        for folder in path
            .ancestors()
            .filter(|folder| !folder.as_os_str().is_empty())
        {
            if self.exists(folder).await? {
                break;
            }
            parents.extend(folder.parent());
        }
        self.create_dir_all(path).await?;
        for parent in parents {
            self.sync_dir(parent).await?;
        }
        Ok(())
    }

    /// Renames a file or directory, and replaces the target if it exists. Durable after `sync_dir`
    /// of the parent.
    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    async fn remove_file(&self, path: &Path) -> io::Result<()>;

    /// Deletes a directory with its content.
    async fn remove_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Syncs the entries of a directory: created, renamed and deleted files.
    async fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Returns whether a file or directory exists.
    async fn exists(&self, path: &Path) -> io::Result<bool>;

    /// Returns the available and the total space of the disk that contains `path`.
    async fn space(&self, path: &Path) -> io::Result<(u64, u64)>;

    /// Returns a number that a file gets when it is created. The file keeps it when it is renamed,
    /// and a copy gets another one. `None` if the disk has no such numbers.
    async fn birth(&self, _path: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// Reads a whole small file.
    async fn read(&self, path: &Path) -> io::Result<Bytes> {
        let file = self.open(path, OpenMode::Read).await?;
        let len = usize::try_from(file.len()).map_err(io::Error::other)?;
        file.read_at(0, len).await
    }

    /// Syncs all files and folders below `path`. Linux syncs the whole file system, which for
    /// hundreds of files is cheaper than to sync each.
    async fn sync_all(&self, path: &Path) -> io::Result<()>;

    /// Replaces a small file atomically: after a crash it has either the old or the new content.
    async fn write_atomic(&self, path: &Path, content: Bytes) -> io::Result<()> {
        let temporary = self.write_temporary(path, content).await?;
        self.open(&temporary, OpenMode::Read).await?.sync().await?;
        self.rename(&temporary, path).await?;
        self.sync_dir(path.parent().unwrap_or(Path::new("."))).await
    }

    /// First half of [`Disk::write_atomic`]: writes a temporary file that the caller syncs and
    /// renames to `path`. Returns its path.
    async fn write_temporary(&self, path: &Path, content: Bytes) -> io::Result<PathBuf> {
        let mut temporary = PathBuf::from(path).into_os_string();
        temporary.push(".tmp");
        let temporary = PathBuf::from(temporary);
        if self.exists(&temporary).await? {
            self.remove_file(&temporary).await?;
        }
        let file = self.open(&temporary, OpenMode::CreateNew).await?;
        file.append(&[content]).await?;
        Ok(temporary)
    }
}

/// Open file that grows at its end. Several tasks can call it concurrently, but the caller must
/// serialize appends and truncations.
#[async_trait]
pub trait DiskFile: Send + Sync + 'static {
    /// Appends the buffers to the file in the page cache, without a thread switch. Returns the
    /// position of the first byte. After an error the file has its previous length.
    async fn append(&self, buffers: &[Bytes]) -> io::Result<u64> {
        let end = self.len();
        self.append_at(end, buffers).await?;
        Ok(end)
    }

    /// Writes the buffers from `position` on, for files that are longer than their valid content.
    /// After an error the file is truncated to `position`.
    async fn append_at(&self, position: u64, buffers: &[Bytes]) -> io::Result<()>;

    /// Reads `len` bytes from `position`, or fewer at the end of the file. Data that is not in the
    /// page cache is read by the disk pool.
    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes>;

    /// Overwrites existing bytes, such as a checkpoint within an index or a damaged batch.
    async fn write_at(&self, position: u64, content: Bytes) -> io::Result<()>;

    /// Syncs the file content (fdatasync) on the disk pool.
    async fn sync(&self) -> io::Result<()>;

    /// Truncates the file to `len` bytes.
    async fn truncate(&self, len: u64) -> io::Result<()>;

    /// Preallocates disk space for a file length of `len`, which avoids fragmentation. 0 releases
    /// unused space.
    async fn reserve(&self, _len: u64) -> io::Result<()> {
        Ok(())
    }

    /// Returns the file length.
    fn len(&self) -> u64;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the file descriptor for `sendfile`, or `None` for a simulated disk.
    fn fd(&self) -> Option<BorrowedFd<'_>>;
}

/// Part of a file that can be sent to a socket without copying it to user space.
#[derive(Clone)]
pub struct FileRange {
    /// The range keeps the file open, even if it is deleted.
    pub file: Arc<dyn DiskFile>,
    /// Position of the first byte.
    pub position: u64,
    pub len: usize,
}

impl FileRange {
    /// Reads the range into memory.
    ///
    /// # Errors
    /// I/O errors, and `UnexpectedEof` if the file was truncated below the end of the range.
    pub async fn read(&self) -> io::Result<Bytes> {
        let content = self.file.read_at(self.position, self.len).await?;
        if content.len() < self.len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(content)
    }
}

impl std::fmt::Debug for FileRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FileRange({}..+{})", self.position, self.len)
    }
}
