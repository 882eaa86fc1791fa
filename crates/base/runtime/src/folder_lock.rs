//! Locks a data directory for one process with Kafka's `.lock` file.

use crate::disk::{Disk, DiskFile, OpenMode};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Name of the lock file, as in Kafka.
pub const LOCK_FILE: &str = ".lock";

/// Locks a directory for this process until the returned file is dropped. Returns `None` if another
/// process holds the lock. On a simulated disk the lock is always free.
///
/// # Errors
/// I/O errors.
pub async fn lock_folder(disk: &dyn Disk, folder: &Path) -> io::Result<Option<Arc<dyn DiskFile>>> {
    let file = disk.open(&folder.join(LOCK_FILE), OpenMode::Append).await?;
    if let Some(fd) = file.fd() {
        match rustix::fs::flock(fd, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Ok(None),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Some(file))
}
