//! Error kinds, the only part of an error that callers may branch on.

use serde::{Deserialize, Serialize};

/// Kind of an error. It alone determines whether a caller retries, and the Kafka error code, HTTP
/// status and exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorKind {
    /// The request is invalid, and a retry will fail too.
    Invalid,
    /// The caller lacks permission.
    Unauthorized,
    /// The named resource does not exist.
    NotFound,
    /// The resource already exists or has changed concurrently.
    Conflict,
    /// Another node leads this partition or group.
    NotLeader,
    /// The caller has been replaced by an instance with a newer epoch.
    Fenced,
    /// The caller exceeds its quota and must slow down before a retry.
    Throttled,
    /// A limit on memory, disk space or a count is reached.
    Exhausted,
    /// Temporarily unavailable: starting, stopping, or waiting for a dependency.
    Unavailable,
    /// No result arrived in time. The operation may still succeed.
    Timeout,
    /// Stored or received bytes are corrupt.
    Corrupt,
    /// A guest trapped, exceeded its limits or returned an invalid result.
    Guest,
    /// An invariant of Millstream is broken.
    Internal,
}

impl ErrorKind {
    /// Returns whether the same request may succeed later without changes.
    #[must_use]
    pub const fn is_retriable(self) -> bool {
        match self {
            Self::NotLeader
            | Self::Throttled
            | Self::Exhausted
            | Self::Unavailable
            | Self::Timeout => true,
            Self::Invalid
            | Self::Unauthorized
            | Self::NotFound
            | Self::Conflict
            | Self::Fenced
            | Self::Corrupt
            | Self::Guest
            | Self::Internal => false,
        }
    }
}
