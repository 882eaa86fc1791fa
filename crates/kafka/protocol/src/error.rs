//! Errors of decoding requests and encoding responses.

use crate::{ApiKey, StrBytes, features, response};
use bytes::Bytes;
use millstream_types::ErrorKind;

/// A frame that violates the protocol. Its connection may be out of sync and is closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The frame is shorter than the fixed request header.
    #[error("a request of {len} bytes is shorter than its fixed header of 8 bytes")]
    ShortHeader { len: usize },
    /// A length, count or marker contradicts the bytes that follow it.
    #[error("{message} v{version}, field {path}: {fault}")]
    Field {
        /// Name of the message in Kafka.
        message: &'static str,
        version: i16,
        /// Path of the field with indexes: `Topics[3].Partitions[0].Records`.
        path: String,
        fault: crate::shape::Fault,
    },
    /// The lengths are valid, but the content is not, for example a string that is not UTF-8.
    #[error("{api:?} v{version}: {reason}")]
    Content {
        api: ApiKey,
        version: i16,
        reason: String,
    },
}

/// A request that is not served.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Refused {
    /// The frame violates the protocol. The connection must be closed.
    #[error("malformed request: {0}")]
    Malformed(#[from] Malformed),
    /// The API is unknown. Like Kafka, Millstream closes the connection.
    #[error("API key {key} is not supported; ApiVersions lists the supported ones")]
    UnknownApi {
        /// API key as received.
        key: i16,
        version: i16,
        correlation_id: i32,
    },
    /// The version is not supported. ApiVersions gets a response (see [`Refused::answer`]). For
    /// every other API the connection is closed, as in Kafka.
    #[error("{api:?} v{version} is not supported; ApiVersions lists the supported versions")]
    UnsupportedVersion {
        api: ApiKey,
        /// Version as received.
        version: i16,
        correlation_id: i32,
        /// Client id, if the header could be decoded.
        client_id: Option<StrBytes>,
    },
}

impl Refused {
    /// Returns the response frame to send, or `None` if the connection must be closed.
    #[must_use]
    pub fn answer(&self) -> Option<Bytes> {
        match self {
            Self::UnsupportedVersion {
                api: ApiKey::ApiVersions,
                correlation_id,
                ..
            } => {
                let body = features::unsupported_api_versions_response();
                response::encode(&body, 0, *correlation_id).ok()
            }
            Self::Malformed(_) | Self::UnknownApi { .. } | Self::UnsupportedVersion { .. } => None,
        }
    }

    /// Returns the error kind, which decides whether a caller retries.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Malformed(_) | Self::UnknownApi { .. } | Self::UnsupportedVersion { .. } => {
                ErrorKind::Invalid
            }
        }
    }
}

/// Error of encoding a message or of decoding a response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// This version of the message cannot represent a value.
    #[error("can't encode {message} v{version}: {reason}")]
    Encode {
        /// Type of the message.
        message: &'static str,
        version: i16,
        reason: String,
    },
    /// The message exceeds the maximum frame length.
    #[error("{message} of {len} bytes does not fit a frame, which holds 2147483647")]
    TooLarge {
        /// Type of the message.
        message: &'static str,
        len: usize,
    },
    /// A response cannot be decoded.
    #[error("can't decode {message} v{version}: {reason}")]
    Decode {
        /// Type of the message.
        message: &'static str,
        version: i16,
        reason: String,
    },
}

impl Error {
    /// Returns the error kind, which decides whether a caller retries.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Encode { .. } | Self::TooLarge { .. } => ErrorKind::Internal,
            Self::Decode { .. } => ErrorKind::Corrupt,
        }
    }
}
