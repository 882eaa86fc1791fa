//! Errors of a local copy.

use rustix::io::Errno;
use std::path::Path;

/// Errors of the operating system that a missing or damaged file causes.
const DAMAGE: [Errno; 6] = [
    Errno::NOENT,
    Errno::IO,
    Errno::INVAL,
    Errno::EXIST,
    Errno::NOTDIR,
    Errno::ISDIR,
];

/// Error of a local copy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// Set if files are missing or damaged, so that the copy must be built again.
    pub is_damage: bool,
    /// Set if the copy is open elsewhere.
    pub is_locked: bool,
    /// Message for the user.
    pub message: String,
}

impl Error {
    pub(crate) fn damage(folder: &Path, cause: &str) -> Self {
        Self {
            is_damage: true,
            is_locked: false,
            message: format!(
                "the local copy {} is missing or damaged, and is built again from its topic: {cause}",
                folder.display()
            ),
        }
    }

    pub(crate) fn locked(folder: &Path) -> Self {
        Self {
            is_damage: false,
            is_locked: true,
            message: format!("the local copy {} is still in use", folder.display()),
        }
    }

    pub(crate) fn of_io(folder: &Path, error: &std::io::Error) -> Self {
        if Errno::from_io_error(error).is_none_or(|errno| DAMAGE.contains(&errno)) {
            return Self::damage(folder, &error.to_string());
        }
        Self {
            is_damage: false,
            is_locked: false,
            message: format!("could not use the local copy {}: {error}", folder.display()),
        }
    }

    pub(crate) fn of_tree(folder: &Path, error: &lsm_tree::Error) -> Self {
        match error {
            lsm_tree::Error::Io(error) => Self::of_io(folder, error),
            lsm_tree::Error::ChecksumMismatch { .. } => Self::damage(folder, "a checksum is wrong"),
            other => Self::damage(folder, &format!("a file can't be parsed ({other:?})")),
        }
    }
}
