//! Errors of connections between nodes.

/// Reason why a call or a connection failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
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
    /// The other node handled the request and answered with this error.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Returns whether the other node certainly did not handle the request.
    #[must_use]
    pub const fn is_unsent(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. }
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
