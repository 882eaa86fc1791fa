//! Errors of commands, and their exit codes.

use millstream_types::ErrorKind;
use std::io;
use std::process::ExitCode;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The command line, or a file that it names, is malformed.
    #[error("{0}")]
    Usage(String),
    /// The node or a broker refused the request with this message.
    #[error("{0}")]
    Node(String),
    /// The request may succeed later, for example after a failover.
    #[error("{0}")]
    Unavailable(String),
    #[error(
        "no node answers at {address} ({reason}); start one with `millstream serve`, or name another with --http HOST:PORT"
    )]
    Unreachable { address: String, reason: String },
    /// An operation on this machine failed, for example on a file.
    #[error("{0}")]
    Local(String),
    /// `diff --exit-code` has printed changes, or `verify` differences.
    #[error("the cluster differs from the project")]
    Differs,
    /// The reader of standard output closed the pipe.
    #[error("standard output is closed")]
    PipeClosed,
}

impl Error {
    pub fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) => ExitCode::from(2),
            Self::Node(_) | Self::Unavailable(_) | Self::Unreachable { .. } | Self::Local(_) => {
                ExitCode::from(1)
            }
            Self::Differs => ExitCode::from(3),
            Self::PipeClosed => ExitCode::SUCCESS,
        }
    }

    /// An error of a node or broker, for a caller that repeats its request if `kind` allows it.
    pub const fn of_kind(kind: ErrorKind, message: String) -> Self {
        if kind.is_retriable() {
            Self::Unavailable(message)
        } else {
            Self::Node(message)
        }
    }

    /// An error of the operation `what` (such as "read") on the file `path`.
    pub fn file(what: &str, path: &std::path::Path, error: &io::Error) -> Self {
        Self::Local(format!("can't {what} {}: {error}", path.display()))
    }
}

impl From<millstream_kafka_client::Error> for Error {
    fn from(error: millstream_kafka_client::Error) -> Self {
        Self::Node(error.message)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::PipeClosed,
            _ => Self::Local(error.to_string()),
        }
    }
}
