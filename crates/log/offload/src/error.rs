//! Errors of cold storage on a node.

use millstream_types::ErrorKind;
use std::path::PathBuf;

/// An error of restoring a log from the object store, or of removing a topic from it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Tier(#[from] millstream_tier::Error),
    #[error(transparent)]
    Storage(#[from] millstream_storage::Error),
    #[error(transparent)]
    Partition(#[from] millstream_partition::Error),
    /// The log in `folder` was lost and could not be restored.
    #[error("{}: {cause}", folder.display())]
    Restore { folder: PathBuf, cause: Box<Self> },
}

impl Error {
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Tier(error) => error.kind(),
            Self::Storage(error) => error.kind(),
            Self::Partition(error) => error.kind(),
            Self::Restore { cause, .. } => cause.kind(),
        }
    }
}
