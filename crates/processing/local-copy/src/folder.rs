//! The folder of a copy.
//!
//! | name | contents |
//! |---|---|
//! | `lock` | nothing; `lsm-tree` does not lock its files |
//! | `format` | [`FORMAT`]; written last, and deleted at the first sign of damage |
//! | `tree/` | the files of `lsm-tree` |

use crate::Error;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const FORMAT: &[u8] = b"millstream local copy 1\n";
const FORMAT_FILE: &str = "format";

/// Returns whether the folder has a copy in which no reader has found damage.
#[must_use]
pub fn exists(folder: &Path) -> bool {
    fs::read(folder.join(FORMAT_FILE)).is_ok_and(|format| format == FORMAT)
}

/// Deletes the folder of a copy, if there is one.
///
/// # Errors
/// The copy is open, or the disk has failed.
pub fn remove(folder: &Path) -> Result<(), Error> {
    let locked = Folder::lock(folder)?;
    locked.clear()?;
    fs::remove_dir_all(folder).map_err(|error| Error::of_io(folder, &error))
}

/// A folder with its lock.
pub(crate) struct Folder {
    pub path: PathBuf,
    lock: File,
}

impl Folder {
    /// Creates the folder if necessary.
    pub fn lock(path: &Path) -> Result<Self, Error> {
        let lock = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .and_then(|()| File::create(path.join("lock")))
            .map_err(|error| Error::of_io(path, &error))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                lock,
            }),
            Err(TryLockError::WouldBlock) => Err(Error::locked(path)),
            Err(TryLockError::Error(error)) => Err(Error::of_io(path, &error)),
        }
    }

    pub fn tree(&self) -> PathBuf {
        self.path.join("tree")
    }

    /// Deletes the copy, and keeps the lock.
    pub fn clear(&self) -> Result<(), Error> {
        let unless_missing = |result: io::Result<()>| match result {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::of_io(&self.path, &error))
            }
            _ => Ok(()),
        };
        unless_missing(fs::remove_file(self.path.join(FORMAT_FILE)))?;
        unless_missing(fs::remove_dir_all(self.tree()))
    }

    /// The file is not synced. If it is lost, the copy is built again.
    pub fn mark_complete(&self) -> Result<(), Error> {
        fs::write(self.path.join(FORMAT_FILE), FORMAT)
            .map_err(|error| Error::of_io(&self.path, &error))
    }

    /// Marks the copy if `error` is damage. A deletion works on a full disk too.
    pub fn note(&self, error: Error) -> Error {
        if error.is_damage {
            // Without the mark, the next reader finds the damage again.
            let _ = fs::remove_file(self.path.join(FORMAT_FILE));
        }
        error
    }

    pub fn tree_error(&self, error: &lsm_tree::Error) -> Error {
        self.note(Error::of_tree(&self.path, error))
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // A child process shares the descriptor between its fork and its exec.
        let _ = self.lock.unlock();
    }
}
