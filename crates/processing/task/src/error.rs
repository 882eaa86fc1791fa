//! Errors of tasks and of their ports.

use millstream_types::{ErrorKind, Offset};
use std::ops::Range;

/// Error of a task or of one of its ports.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[error("{message}")]
pub struct Error {
    /// Kind of failure, which alone decides whether the task retries.
    pub kind: ErrorKind,
    /// Message for the user: the failure with its values, and how to fix it.
    pub message: String,
    /// Offsets of damaged batches, if a read failed because of them. Readers may continue after
    /// them if their error policy allows it.
    pub damaged: Option<Range<Offset>>,
}

impl Error {
    /// Creates an error from its kind and message.
    #[must_use]
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            message: message.into(),
            damaged: None,
        }
    }

    /// Creates the error of a read that found damaged batches at these offsets.
    #[must_use]
    pub fn damaged(offsets: Range<Offset>, message: impl Into<String>) -> Self {
        Self {
            kind: ErrorKind::Corrupt,
            message: message.into(),
            damaged: Some(offsets),
        }
    }
}

impl From<millstream_secret::Error> for Error {
    fn from(error: millstream_secret::Error) -> Self {
        Self::new(error.kind, error.message)
    }
}

/// Always temporary, so that no error policy drops a record for it.
impl From<millstream_local_copy::Error> for Error {
    fn from(error: millstream_local_copy::Error) -> Self {
        Self::new(ErrorKind::Unavailable, error.message)
    }
}
