//! A disk that retries writes while it is full. The Raft library treats every storage error as
//! fatal, but a full disk is a temporary condition. The reserve of the data folder is used first,
//! so that topics can be deleted and retention lowered on a full disk. Without a reserve, new
//! decisions are rejected until the write succeeds. A file shortage is waited for as well.

use async_trait::async_trait;
use bytes::Bytes;
use millstream_runtime::{
    Clock, Disk, DiskFile, DiskWork, EntryKind, OpenMode, Publish, is_file_shortage,
    release_reserve,
};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Delay between two attempts of a write.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// State of the disk's free space, and whether writes wait for it.
pub(crate) struct FreeSpace {
    clock: Arc<dyn Clock>,
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    /// Writes wait only while the node runs. During startup and shutdown they fail instead.
    waits: watch::Sender<bool>,
    is_full: watch::Sender<bool>,
}

impl FreeSpace {
    pub(crate) fn new(clock: Arc<dyn Clock>, disk: Arc<dyn Disk>, folder: &Path) -> Arc<Self> {
        let waits = watch::Sender::new(false);
        let is_full = watch::Sender::new(false);
        Arc::new(Self {
            clock,
            disk,
            folder: folder.to_owned(),
            waits,
            is_full,
        })
    }

    /// Sets whether writes wait for free space or fail.
    pub(crate) fn set_waits(&self, waits: bool) {
        self.waits.publish(waits);
    }

    pub(crate) fn is_full(&self) -> bool {
        *self.is_full.borrow()
    }

    /// Waits until a write is blocked by a full disk.
    pub(crate) async fn until_full(&self) {
        // The sender lives as long as `self`.
        let _ = self.is_full.subscribe().wait_for(|is_full| *is_full).await;
    }

    /// Makes a call that opens a file.
    async fn open<T, F>(&self, attempt: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        loop {
            match attempt().await {
                Err(error) if is_file_shortage(&error) && *self.waits.borrow() => {
                    tracing::warn!(%error, "the metadata waits for a file; raise the limit of open files (`ulimit -n`) if this lasts");
                }
                outcome => return outcome,
            }
            self.clock.sleep(RETRY_DELAY).await;
        }
    }

    async fn write<T, F>(&self, attempt: impl Fn() -> F) -> io::Result<T>
    where
        F: Future<Output = io::Result<T>>,
    {
        let mut waits = self.waits.subscribe();
        loop {
            let error = match attempt().await {
                Err(error)
                    if is_full(&error) && release_reserve(&*self.disk, &self.folder).await =>
                {
                    tracing::warn!(folder = %self.folder.display(), "the disk is full: the metadata uses reserved space");
                    continue;
                }
                Err(error) if is_full(&error) && *waits.borrow_and_update() => error,
                outcome => {
                    if outcome.is_ok() && self.is_full() && self.is_full.publish(false) {
                        tracing::info!(folder = %self.folder.display(), "the metadata can be written again");
                    }
                    return outcome;
                }
            };
            if !self.is_full.publish(true) {
                tracing::error!(folder = %self.folder.display(), %error, "the disk is full: topics, deployments and other metadata can't be changed until there is free space");
            }
            tokio::select! {
                _ = waits.changed() => {}
                () = self.clock.sleep(RETRY_DELAY) => {}
            }
        }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Disk adapter that retries writes: see the module documentation.
pub(crate) struct RetryingDisk {
    pub disk: Arc<dyn Disk>,
    pub free_space: Arc<FreeSpace>,
}

#[async_trait]
impl Disk for RetryingDisk {
    async fn run(&self, work: DiskWork) -> io::Result<()> {
        self.disk.run(work).await
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let open = || self.free_space.open(|| self.disk.open(path, mode));
        let file = self.free_space.write(open).await?;
        Ok(Arc::new(RetryingFile {
            file,
            free_space: self.free_space.clone(),
        }))
    }

    async fn read_dir(&self, path: &Path) -> io::Result<Vec<(String, EntryKind)>> {
        self.free_space.open(|| self.disk.read_dir(path)).await
    }

    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.free_space
            .write(|| self.disk.create_dir_all(path))
            .await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.free_space.write(|| self.disk.rename(from, to)).await
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path).await
    }

    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.free_space
            .open(|| self.disk.remove_dir_all(path))
            .await
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.free_space.open(|| self.disk.sync_dir(path)).await
    }

    async fn sync_all(&self, path: &Path) -> io::Result<()> {
        self.free_space.open(|| self.disk.sync_all(path)).await
    }

    async fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path).await
    }

    async fn birth(&self, path: &Path) -> io::Result<Option<u64>> {
        self.disk.birth(path).await
    }

    async fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.disk.space(path).await
    }
}

struct RetryingFile {
    file: Arc<dyn DiskFile>,
    free_space: Arc<FreeSpace>,
}

#[async_trait]
impl DiskFile for RetryingFile {
    // A failed append leaves the file unchanged, so it can be retried.
    async fn append_at(&self, position: u64, buffers: &[Bytes]) -> io::Result<()> {
        self.free_space
            .write(|| self.file.append_at(position, buffers))
            .await
    }

    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        self.file.read_at(position, len).await
    }

    async fn write_at(&self, position: u64, content: Bytes) -> io::Result<()> {
        self.file.write_at(position, content).await
    }

    // A failed sync is not retried, because the content of the disk is unknown afterwards.
    async fn sync(&self) -> io::Result<()> {
        self.file.sync().await
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.truncate(len).await
    }

    async fn reserve(&self, len: u64) -> io::Result<()> {
        self.file.reserve(len).await
    }

    fn len(&self) -> u64 {
        self.file.len()
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.fd()
    }
}
