//! Errors of the object store.

use millstream_types::{ErrorKind, with_causes};
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the object store failed.
    #[error(
        "{action} {object} in {store}: {}; the node retries: check that the object store is reachable and permits this",
        reason(source)
    )]
    Request {
        action: &'static str,
        /// Object name or prefix.
        object: String,
        store: String,
        source: Box<object_store::Error>,
    },
    /// A manifest names an object that does not exist.
    #[error(
        "object {object} is missing in {store}, but a manifest refers to it; restore it from a copy of the bucket"
    )]
    Missing { object: String, store: String },
    /// A rehearsal tried to change the store.
    #[error(
        "{object} is not changed: this cluster is a rehearsal, which only reads the bucket; to use the bucket, restore it on empty nodes without --rehearsal"
    )]
    Rehearsal { object: String },
    /// The uploaded object has the wrong length.
    #[error(
        "object {object} has {found} bytes after its upload; expected {expected}; it is uploaded again"
    )]
    Torn {
        object: String,
        /// Bytes sent.
        expected: u64,
        /// Bytes in the store.
        found: u64,
    },
    /// The [`crate::Guard`] has refused a change.
    #[error("{message}")]
    Refused { kind: ErrorKind, message: String },
    #[error(
        "object {object} is corrupt: {bytes} bytes; expected {limit} at most; it is not served, restore it from a copy of the bucket"
    )]
    TooLarge {
        object: String,
        bytes: u64,
        limit: u64,
    },
    /// An object in a folder was written, but may not survive a power failure.
    #[error("sync {}: {source}", path.display())]
    Sync {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The store's URL or options are invalid.
    #[error("{name}: {problem}")]
    Settings { name: String, problem: String },
}

impl Error {
    /// Kind of the error. Every failed request counts as temporary, including refused credentials.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Request { .. } | Self::Torn { .. } | Self::Sync { .. } => ErrorKind::Unavailable,
            Self::Missing { .. } | Self::TooLarge { .. } => ErrorKind::Corrupt,
            Self::Rehearsal { .. } | Self::Settings { .. } => ErrorKind::Invalid,
            Self::Refused { kind, .. } => *kind,
        }
    }
}

/// Returns the cause of a failed request on one line.
fn reason(error: &object_store::Error) -> String {
    use object_store::Error::{PermissionDenied, Unauthenticated};
    let text = match error {
        // Their own text lists every object of a deletion, which can be a thousand.
        PermissionDenied { source, .. } | Unauthenticated { source, .. } => with_causes(&**source),
        _ => with_causes(error),
    };
    millstream_aws::without_credentials(&text).replace(['\r', '\n'], " ")
}
