//! The folder and the options of a node that does not outlive its command: that of `serve --dev`,
//! of `test` and of the demo.

use crate::error::Error;
use rustix::fs::{FlockOperation, flock};
use std::fs::{File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const PREFIX: &str = "millstream-temporary-";
/// Free ports, and no waits that only help a node with many clients.
const OPTIONS: [&str; 8] = [
    "listeners=PLAINTEXT://127.0.0.1:0",
    "http.listener=127.0.0.1:0",
    "cluster.listener=127.0.0.1:0",
    "postgres.listener=127.0.0.1:0",
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
];

/// A folder that is removed when the value is dropped. If the process is killed, the next one that
/// creates such a folder removes it.
pub struct TemporaryFolder {
    folder: TempDir,
    /// The folder itself, locked as long as this process lives.
    _lock: File,
}

impl TemporaryFolder {
    pub fn create() -> Result<Self, Error> {
        let mut parent = std::env::temp_dir();
        if parent.as_os_str().is_empty() {
            // An empty TMPDIR would mean the current folder.
            parent = PathBuf::from("/tmp");
        }
        remove_abandoned(&parent);
        Self::create_in(&parent).map_err(|error| {
            Error::Local(format!(
                "can't create a temporary folder in {}: {error}; set TMPDIR to a writable folder",
                parent.display()
            ))
        })
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    pub fn data_dir(&self) -> PathBuf {
        self.path().join("data")
    }

    /// Returns the defaults of a node for tests in this folder, as `NAME=VALUE`.
    pub fn node_options(&self) -> Vec<String> {
        let mut options = OPTIONS.map(str::to_owned).to_vec();
        options.push(format!("data.dir={}", self.data_dir().display()));
        options
    }

    fn create_in(parent: &Path) -> std::io::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let lock = File::open(folder.path())?;
        // The marker comes after the lock, so a folder in use never looks abandoned.
        if flock(&lock, FlockOperation::LockExclusive).is_ok() {
            File::create(marker(folder.path()))?;
        }
        Ok(Self {
            folder,
            _lock: lock,
        })
    }
}

/// Returns the file that marks a folder as temporary. It has the folder's name, so that a copy or a
/// renamed folder is not marked.
fn marker(folder: &Path) -> PathBuf {
    folder.join(folder.file_name().unwrap_or_default())
}

/// Removes this user's temporary folders whose process has ended.
fn remove_abandoned(parent: &Path) {
    let user = rustix::process::geteuid().as_raw();
    for entry in std::fs::read_dir(parent).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && let Ok(found) = entry.metadata()
            && found.is_dir()
            && found.uid() == user
            && marker(&path).is_file()
            && let Ok(lock) = File::open(&path)
            && flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok()
            && let Err(error) = std::fs::remove_dir_all(&path)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(folder = %path.display(), %error, "could not remove the temporary folder of a killed process");
        }
    }
}
