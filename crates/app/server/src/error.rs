//! Errors of starting and stopping a node.

use millstream_types::ErrorKind;
use std::net::SocketAddr;

/// An error of starting or stopping a node.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Settings(#[from] crate::SettingsError),
    #[error(transparent)]
    Net(#[from] millstream_net::Error),
    #[error(
        "can't listen for HTTP at {address}: {source}; stop the process that uses the address, or choose another one with --http HOST:PORT"
    )]
    Http {
        address: SocketAddr,
        source: std::io::Error,
    },
    #[error(
        "can't listen for the other nodes at {address}: {source}; stop what listens there, or choose another address with --set cluster.listener=HOST:PORT"
    )]
    Cluster {
        address: SocketAddr,
        source: std::io::Error,
    },
    #[error(
        "can't listen for PostgreSQL's clients at {address}: {source}; stop the process that uses the address, or choose another one with --postgres HOST:PORT"
    )]
    Postgres {
        address: SocketAddr,
        source: std::io::Error,
    },
    /// The metadata quorum cannot start, or the data folder belongs to another node.
    #[error(transparent)]
    Quorum(#[from] millstream_quorum::Error),
    #[error(transparent)]
    Partition(#[from] millstream_partition::Error),
    #[error(transparent)]
    Broker(#[from] millstream_broker::Error),
    /// Another part of the node cannot start.
    #[error("{what}: {reason}")]
    Part { what: &'static str, reason: String },
}

impl Error {
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Settings(error) => error.kind(),
            Self::Net(error) => error.kind(),
            Self::Http { .. } | Self::Cluster { .. } | Self::Postgres { .. } => ErrorKind::Conflict,
            Self::Quorum(error) => error.kind(),
            Self::Partition(error) => error.kind(),
            Self::Broker(error) => error.kind(),
            Self::Part { .. } => ErrorKind::Unavailable,
        }
    }
}
