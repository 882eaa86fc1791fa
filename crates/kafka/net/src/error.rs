//! Errors of listeners and connections.

use millstream_types::ErrorKind;
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configured address cannot be resolved.
    #[error(
        "listener {name}: {address:?} is not an address to listen on: {source}; write HOST:PORT, as in 127.0.0.1:9092"
    )]
    Address {
        name: String,
        /// Address as configured.
        address: String,
        source: io::Error,
    },
    /// The listener cannot bind to its address.
    #[error("listener {name}: can't listen on {address}: {source}{}", hint(source))]
    Bind {
        name: String,
        /// Address as configured.
        address: String,
        source: io::Error,
    },
    /// The peer closed the connection, between two requests or within one.
    #[error("the peer closed the connection")]
    PeerClosed,
    /// No byte was received or sent within the idle limit.
    #[error("the connection was idle for {idle_ms} ms")]
    Idle { idle_ms: u128 },
    /// The rest of a frame did not arrive in time.
    #[error(
        "a request is too slow: {received} bytes of it arrived, and the wait for the rest took {waited_ms} ms; the limit is a pause of {wait_ms} ms at 4096 bytes per second"
    )]
    SlowFrame {
        /// Bytes received so far.
        received: usize,
        /// Total time spent waiting for this frame.
        waited_ms: u128,
        /// Maximum pause within a frame.
        wait_ms: u128,
    },
    /// The length of a frame is negative or above the limit.
    #[error(
        "invalid request size {len}: expected 0 to {max} (socket.request.max.bytes). Is the peer a Kafka client?"
    )]
    FrameLength {
        /// Length as received.
        len: i32,
        max: usize,
    },
    /// A client uses TLS on a plaintext listener.
    #[error(
        "the peer uses TLS, but this listener does not; use the address of a listener with TLS, or a security.protocol without SSL"
    )]
    TlsToPlaintext,
    /// The TLS handshake failed.
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
    /// The certificates of a listener are invalid.
    #[error("listener {listener}: {path}: {reason}")]
    Certificate {
        listener: String,
        path: String,
        /// Problem with the file and the expected content.
        reason: String,
    },
    /// A file was truncated while a range of it was being sent.
    #[error("a file was truncated at byte {position} while it was being sent")]
    Truncated {
        /// First missing byte.
        position: u64,
    },
    /// The handler closed the connection.
    #[error("{0}")]
    Refused(String),
    /// See [`crate::Handler::until_dismissed`].
    #[error("the peer must use another node")]
    Dismissed,
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping,
    /// I/O error of the socket or of a file.
    #[error(transparent)]
    Io(#[from] io::Error),
}

fn hint(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::AddrInUse => {
            "; another process uses the port: stop it or choose another port"
        }
        io::ErrorKind::PermissionDenied => {
            "; this process has no permission for ports below 1024: choose a higher one"
        }
        io::ErrorKind::AddrNotAvailable => "; this machine does not have the address",
        _ => "",
    }
}

impl Error {
    /// Returns the error kind, which decides whether a caller retries.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Address { .. }
            | Self::FrameLength { .. }
            | Self::Refused(_)
            | Self::TlsToPlaintext
            | Self::Handshake(_)
            | Self::Certificate { .. } => ErrorKind::Invalid,
            Self::Bind { .. }
            | Self::PeerClosed
            | Self::Dismissed
            | Self::Stopping
            | Self::Truncated { .. }
            | Self::Io(_) => ErrorKind::Unavailable,
            Self::Idle { .. } | Self::SlowFrame { .. } => ErrorKind::Timeout,
        }
    }

    /// Returns the value of the `reason` label in metrics.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Address { .. } | Self::Bind { .. } | Self::Certificate { .. } | Self::Io(_) => {
                "error"
            }
            Self::PeerClosed => "peer",
            Self::Idle { .. } => "idle",
            Self::SlowFrame { .. } => "slow_frame",
            Self::FrameLength { .. } => "frame_length",
            Self::TlsToPlaintext | Self::Handshake(_) => "tls",
            Self::Truncated { .. } => "truncated",
            Self::Refused(_) | Self::Dismissed => "refused",
            Self::Stopping => "stopping",
        }
    }
}
