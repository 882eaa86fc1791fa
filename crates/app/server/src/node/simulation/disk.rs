//! A [`SimDisk`] whose syncs take time, and can hang.

use super::world::{self, HOST};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_runtime::{Disk, DiskFile, DiskWork, EntryKind, OpenMode, SimDisk, Tasks};
use std::io;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Default)]
pub struct SlowDisk {
    pub files: Arc<SimDisk>,
    pub hangs: Arc<AtomicBool>,
}

impl SlowDisk {
    async fn wait(&self) {
        world::pause(if world::one_in(30) { 40 } else { 3 }).await;
        while self.hangs.load(Ordering::Relaxed) {
            world::pause(300).await;
        }
    }
}

#[async_trait]
impl Disk for SlowDisk {
    /// The work has its own task, because it must go on if the caller is dropped.
    async fn run(&self, work: DiskWork) -> io::Result<()> {
        let (sender, done) = tokio::sync::oneshot::channel();
        Tasks::new().spawn("disk", async {
            work.await;
            let _ = sender.send(());
        });
        done.await.map_err(io::Error::other)
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(SlowFile {
            file: self.files.open(path, mode).await?,
            disk: self.clone(),
            is_metadata: path.iter().any(|name| name == "metadata"),
        }))
    }

    async fn read_dir(&self, path: &Path) -> io::Result<Vec<(String, EntryKind)>> {
        self.files.read_dir(path).await
    }

    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.files.create_dir_all(path).await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.files.rename(from, to).await
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.files.remove_file(path).await
    }

    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.files.remove_dir_all(path).await
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.wait().await;
        self.files.sync_dir(path).await
    }

    async fn exists(&self, path: &Path) -> io::Result<bool> {
        self.files.exists(path).await
    }

    async fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.files.space(path).await
    }

    async fn birth(&self, path: &Path) -> io::Result<Option<u64>> {
        self.files.birth(path).await
    }

    async fn sync_all(&self, path: &Path) -> io::Result<()> {
        self.wait().await;
        self.files.sync_all(path).await
    }
}

struct SlowFile {
    file: Arc<dyn DiskFile>,
    disk: SlowDisk,
    is_metadata: bool,
}

#[async_trait]
impl DiskFile for SlowFile {
    async fn append_at(&self, position: u64, buffers: &[Bytes]) -> io::Result<()> {
        self.file.append_at(position, buffers).await
    }

    async fn read_at(&self, position: u64, len: usize) -> io::Result<Bytes> {
        self.file.read_at(position, len).await
    }

    async fn write_at(&self, position: u64, content: Bytes) -> io::Result<()> {
        self.file.write_at(position, content).await
    }

    async fn sync(&self) -> io::Result<()> {
        let moment = if self.is_metadata {
            "sync of metadata"
        } else {
            "sync"
        };
        world::announce(moment, HOST.get());
        self.disk.wait().await;
        self.file.sync().await
    }

    async fn truncate(&self, len: u64) -> io::Result<()> {
        self.file.truncate(len).await
    }

    fn len(&self) -> u64 {
        self.file.len()
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}
