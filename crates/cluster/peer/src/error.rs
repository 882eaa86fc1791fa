//! Errors of connections between nodes.

use millstream_types::ErrorKind;

/// Reason why a call or a connection failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The metadata have no cluster listener of the node.
    #[error("its address is unknown")]
    NoAddress,
    /// No connection was made, so the other node has not seen the request.
    #[error("can't connect to the node at {address}: {reason}")]
    Unreachable { address: String, reason: String },
    /// The other node refused the connection. Trying again does not help.
    #[error("the node at {address} refused the connection: {reason}")]
    Refused { address: String, reason: String },
    #[error("{address} is an address of this node itself; use that of another member")]
    Itself { address: String },
    #[error("the node at {address} has not joined a cluster yet")]
    Joining { address: String },
    /// The connection ended, or time ran out, before the response came. The other node may have
    /// handled the request.
    #[error("no answer from the node at {address}: {reason}")]
    Lost { address: String, reason: String },
    /// The other node answered with this error. For a [`crate::Call`], it is a refusal: the error
    /// of a call that has run is inside its outcome.
    #[error("{0}")]
    Failed(String),
    /// This node could not encode a call or decode its outcome.
    #[error("{0}")]
    Malformed(String),
}

impl Error {
    /// Returns `Timeout` if the request may have been handled or may still be.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Lost { .. } => ErrorKind::Timeout,
            Self::Malformed(_) => ErrorKind::Internal,
            Self::NoAddress
            | Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::Itself { .. }
            | Self::Joining { .. }
            | Self::Failed(_) => ErrorKind::Unavailable,
        }
    }

    /// Returns whether the other node certainly did not handle the request.
    #[must_use]
    pub const fn is_unsent(&self) -> bool {
        matches!(
            self,
            Self::NoAddress
                | Self::Unreachable { .. }
                | Self::Refused { .. }
                | Self::Itself { .. }
                | Self::Joining { .. }
        )
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}
