//! Failures of a request.

use crate::Blame;
use crate::addresses::ForbiddenAddress;
use millstream_types::ErrorKind;

/// Reason why a request has no response. A message has at most the origin of a URL, because its
/// other parts may be secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request is malformed, or its address is not allowed.
    #[error("{0}")]
    Refused(String),
    /// The connection has no OAuth token.
    #[error("{0}")]
    Token(String),
    /// The request was not sent.
    #[error("{0}")]
    Unreachable(String),
    /// The time limit has passed. The server may have the request.
    #[error("the request timed out")]
    Timeout,
    /// The connection broke. The server may have the request.
    #[error("{0}")]
    Interrupted(String),
}

impl Error {
    /// Returns the likelihood that the content of the request has caused this failure.
    #[must_use]
    pub const fn blame(&self) -> Blame {
        match self {
            Self::Timeout | Self::Interrupted(_) => Blame::Possible,
            Self::Refused(_) | Self::Token(_) | Self::Unreachable(_) => Blame::None,
        }
    }

    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Refused(_) => ErrorKind::Invalid,
            Self::Token(_) | Self::Unreachable(_) | Self::Timeout | Self::Interrupted(_) => {
                ErrorKind::Unavailable
            }
        }
    }
}

impl From<reqwest::Error> for Error {
    fn from(error: reqwest::Error) -> Self {
        let error = error.without_url();
        let mut cause: &(dyn std::error::Error + 'static) = &error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        if cause.is::<ForbiddenAddress>() {
            Self::Refused(cause.to_string())
        } else if error.is_builder() {
            Self::Refused(format!("the request is invalid: {cause}"))
        } else if error.is_connect() {
            Self::Unreachable(cause.to_string())
        } else if error.is_timeout() {
            Self::Timeout
        } else {
            Self::Interrupted(cause.to_string())
        }
    }
}
