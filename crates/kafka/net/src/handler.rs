//! The [`Handler`] of requests and its responses.

use async_trait::async_trait;
use bytes::Bytes;
use millstream_runtime::FileRange;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Authentication state of a connection.
#[derive(Debug, Default)]
pub struct Authentication {
    is_needed: AtomicBool,
    is_done: AtomicBool,
}

impl Authentication {
    /// Creates the state of a connection that the handler must authenticate.
    #[must_use]
    pub const fn needed() -> Self {
        Self {
            is_needed: AtomicBool::new(true),
            is_done: AtomicBool::new(false),
        }
    }

    /// Returns whether the handler must authenticate the peer.
    #[must_use]
    pub fn is_needed(&self) -> bool {
        self.is_needed.load(Ordering::Relaxed)
    }

    /// Makes authentication necessary for a peer that has begun it of its own accord.
    pub fn begin(&self) {
        self.is_needed.store(true, Ordering::Relaxed);
    }

    /// Returns whether the peer is authenticated or needs no authentication.
    #[must_use]
    pub fn is_done(&self) -> bool {
        !self.is_needed() || self.is_done.load(Ordering::Relaxed)
    }

    /// Marks the peer as authenticated, which lifts the frame size limit of unauthenticated peers.
    pub fn done(&self) {
        self.is_done.store(true, Ordering::Relaxed);
    }
}

/// Origin of a request.
#[derive(Debug)]
pub struct ConnectionContext {
    /// Name of the listener.
    pub listener: Arc<str>,
    pub peer: SocketAddr,
    /// Connection id, unique in this process.
    pub id: u64,
    /// Principal as known to the listener: `User:` and the subject of the certificate, or
    /// `User:ANONYMOUS`.
    pub principal: Arc<str>,
    pub authentication: Authentication,
}

impl ConnectionContext {
    /// Creates the context of an anonymous connection.
    #[must_use]
    pub fn new(listener: Arc<str>, peer: SocketAddr, id: u64) -> Self {
        Self {
            listener,
            peer,
            id,
            principal: "User:ANONYMOUS".into(),
            authentication: Authentication::default(),
        }
    }
}

/// Part of a response, in wire order.
#[derive(Debug, Clone)]
pub enum Part {
    Bytes(Bytes),
    /// File range, sent from the page cache if possible.
    File(FileRange),
}

impl Part {
    /// Returns the length in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::File(range) => range.len,
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl From<Bytes> for Part {
    fn from(bytes: Bytes) -> Self {
        Self::Bytes(bytes)
    }
}

/// Outcome of a request.
#[derive(Debug)]
pub enum Answer {
    /// Send these parts: a complete frame with its length.
    Reply(Vec<Part>),
    /// Send no response, as for a produce request with acks=0.
    NoReply,
    /// Send these parts, then close the connection for the given reason, which is logged.
    Last(Vec<Part>, String),
    /// Close the connection without a response, for the given reason, which is logged.
    Close(String),
}

#[derive(Debug, Clone)]
pub struct Frame {
    /// Content without the length prefix. It may be a slice of a shared read buffer, so copy it
    /// before storing it for long.
    pub bytes: Bytes,
    /// Set if the next frame of the connection is started as soon as this one waits.
    pub more: bool,
}

/// Handles requests. The frames of a connection are handled one at a time, each after the response
/// to the previous one was sent. Buffered frames that may overlap are started one after another
/// without waiting. Responses are always sent in request order.
#[async_trait]
pub trait Handler: Send + Sync + 'static {
    /// Handles one frame.
    async fn handle(&self, connection: &ConnectionContext, frame: Frame) -> Answer;

    /// Returns whether the frame may start before the previous overlapping frames are answered. Its
    /// handler must do all order-dependent work before it first waits.
    fn may_overlap(&self, _frame: &[u8]) -> bool {
        false
    }

    /// Returns whether the response may take long, as for a fetch that waits for records.
    fn may_wait(&self, _frame: &[u8]) -> bool {
        false
    }

    /// Completes when the peer must go to another node. The connection is then closed at once. Its
    /// open requests still run to their end, so that no handler has to be cancel safe.
    async fn until_dismissed(&self, _connection: &ConnectionContext) {
        std::future::pending().await
    }

    /// Called after a connection has ended for any reason.
    fn closed(&self, _connection: &ConnectionContext) {}
}
