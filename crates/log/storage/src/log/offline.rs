//! Logs on a failed disk: report the failure, retire the log, and make sure that the disk has all
//! data before the log is reopened.

use super::{Log, Shared};
use crate::error::Error;
use crate::scan::RECOVERY_CHUNK_BYTES;
use bytes::Bytes;
use millstream_runtime::{Disk, OpenMode, waiting_for_files};
use std::path::Path;

const PROBE: &str = "probe.tmp";
static ZEROS: [u8; Probe::Room.bytes()] = [0; Probe::Room.bytes()];

/// Purpose of a test write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// Finds a disk that hangs or has failed. An idle node repeats it all day, so it is one block.
    Routine,
    /// Shows that a disk has room again, after a failure and before a log is reopened.
    Room,
}

impl Probe {
    const fn bytes(self) -> usize {
        match self {
            Self::Routine => 4 << 10,
            Self::Room => 256 << 10,
        }
    }
}

impl Log {
    /// Returns the first failure, or `None` if the log accepts writes or was closed regularly.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        let state = self.0.state.lock();
        if state.deleted || state.closed {
            None
        } else {
            state.failed.clone()
        }
    }

    /// Stops accepting writes until the log is reopened, because its data directory has failed.
    /// Readable records stay available.
    pub fn take_offline(&self, cause: &str) {
        let mut state = self.0.state.lock();
        if !state.closed {
            state.failed = Some(cause.to_owned());
        }
    }

    /// Retires this log without any I/O, so that its folder can be opened again. Returns when no
    /// operation is running, except reads, which complete normally.
    pub async fn retire(&self) {
        let _writer = self.0.writer.lock().await;
        let _removal_guard = self.0.removal_lock.lock().await;
        let _flusher = self.0.flusher.lock().await;
        let _checkpointer = self.0.checkpointer.lock().await;
        self.0.state.lock().deleted = true;
    }

    /// Returns whether the log's folder is writable again.
    pub async fn is_disk_writable(&self) -> bool {
        probe_folder(&*self.0.runtime.disk, &self.0.folder, Probe::Room)
            .await
            .is_ok()
    }

    /// Rewrites and syncs all unsynced records. After a failed sync the operating system considers
    /// the pages clean, so another sync alone would not write them.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn rewrite_unsynced(&self) -> Result<(), Error> {
        let _writer = self.0.writer.lock().await;
        self.0.writable()?;
        let rewritten = async {
            for segment in self.0.segments() {
                if segment.extent().next < self.recovery_point() {
                    continue;
                }
                let file = segment.log();
                let path = segment.path();
                let unsynced = segment
                    .position_of(self.recovery_point().max(segment.base))
                    .await?;
                let mut at = unsynced.map_or(file.len(), |place| place.position);
                while at < file.len() {
                    let bytes = file
                        .read_at(at, RECOVERY_CHUNK_BYTES)
                        .await
                        .map_err(Error::io("read", path))?;
                    if bytes.is_empty() {
                        break;
                    }
                    let len = bytes.len() as u64;
                    file.write_at(at, bytes)
                        .await
                        .map_err(Error::io("write", path))?;
                    at += len;
                }
            }
            Ok(())
        };
        rewritten.await?;
        self.sync().await
    }
}

impl Shared {
    /// Runs a change that cannot stop halfway, so it waits during a file shortage. After an error the
    /// log accepts no writes. The change is boxed, to keep the future of every append small.
    pub(super) fn complete<T>(
        &self,
        change: impl Future<Output = Result<T, Error>>,
    ) -> impl Future<Output = Result<T, Error>> {
        let change = Box::pin(waiting_for_files(&self.runtime.clock, change));
        async move { change.await.inspect_err(|error| self.fail(error)) }
    }
}

/// Checks that a folder is writable: writes, syncs and deletes a small file.
///
/// # Errors
/// I/O errors.
pub async fn probe_folder(disk: &dyn Disk, folder: &Path, probe: Probe) -> std::io::Result<()> {
    let path = folder.join(PROBE);
    if disk.exists(&path).await? {
        disk.remove_file(&path).await?;
    }
    let file = disk.open(&path, OpenMode::CreateNew).await?;
    let written = match file
        .append(&[Bytes::from_static(&ZEROS[..probe.bytes()])])
        .await
    {
        Ok(_) => file.sync().await,
        Err(error) => Err(error),
    };
    disk.remove_file(&path).await?;
    written
}
