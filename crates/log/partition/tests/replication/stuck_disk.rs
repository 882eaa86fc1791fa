//! Disk that does not answer when a folder with a certain name is created, until it is released.

use async_trait::async_trait;
use millstream_runtime::{Disk, DiskFile, EntryKind, OpenMode, SimDisk};
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;

pub struct StuckDisk {
    pub disk: Arc<SimDisk>,
    /// Name of the folder.
    pub folder: &'static str,
    pub is_released: watch::Sender<bool>,
}

#[async_trait]
impl Disk for StuckDisk {
    async fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(path, mode).await
    }

    async fn read_dir(&self, path: &Path) -> io::Result<Vec<(String, EntryKind)>> {
        self.disk.read_dir(path).await
    }

    async fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        if path.ends_with(self.folder) {
            let _ = self
                .is_released
                .subscribe()
                .wait_for(|is_released| *is_released)
                .await;
        }
        self.disk.create_dir_all(path).await
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to).await
    }

    async fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path).await
    }

    async fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_dir_all(path).await
    }

    async fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path).await
    }

    async fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path).await
    }

    async fn space(&self, path: &Path) -> io::Result<(u64, u64)> {
        self.disk.space(path).await
    }

    async fn sync_all(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_all(path).await
    }
}
