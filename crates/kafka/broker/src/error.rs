//! Errors that prevent the service from starting. Errors of requests are in `codes.rs`.

use millstream_types::{ConfigError, ErrorKind};

/// Startup error of the broker.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An option is unknown or out of range.
    #[error(transparent)]
    Option(#[from] ConfigError),
    /// An option passed validation but cannot be parsed for its use.
    #[error("invalid value {value:?} for {name}: it is too large")]
    Unreadable { name: &'static str, value: String },
    /// The operating system returned no random bytes.
    #[error("the system provides no random bytes; does /dev/urandom exist?")]
    Random,
}

impl Error {
    /// Error kind, which decides how callers react.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Option(_) | Self::Unreadable { .. } => ErrorKind::Invalid,
            Self::Random => ErrorKind::Unavailable,
        }
    }
}
