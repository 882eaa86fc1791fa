//! Configuration of a listener.

use crate::connection_quota::{ConnectionLimits, ListenerQuota};
use crate::{Budget, ConnectionQuota, Tls};
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Clone)]
pub struct ListenerConfig {
    /// Name as in Kafka's `listeners` (`PLAINTEXT`, `INTERNAL`).
    pub name: String,
    /// Host and port to listen on. With port 0, the operating system chooses the port.
    pub address: String,
    /// Connection limits of this listener and of the node.
    pub quota: ListenerQuota,
    /// Memory budget for large frames, shared with other listeners.
    pub budget: Arc<Budget>,
    /// Maximum size of a frame in bytes (`socket.request.max.bytes`). A larger frame closes its
    /// connection.
    pub frame_bytes_max: usize,
    /// TLS configuration, or `None` for plaintext.
    pub tls: Option<Arc<Tls>>,
    /// Maximum size of a frame in bytes before SASL authentication
    /// (`sasl.server.max.receive.size`), or `None` if the listener does not use SASL.
    pub unauthenticated_frame_bytes_max: Option<usize>,
    /// Time after which an idle connection is closed (`connections.max.idle.ms`), or `None` for no
    /// limit.
    pub idle: Option<Duration>,
    /// Maximum pause within a frame. It is short because a partial frame occupies memory.
    pub frame_wait: Duration,
}

impl ListenerConfig {
    /// Creates a configuration with Kafka's defaults and limits that are not shared.
    #[must_use]
    pub fn new(name: impl Into<String>, address: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            address: address.into(),
            quota: ConnectionQuota::new(ConnectionLimits::default())
                .of_listener(usize::MAX, u32::MAX),
            budget: Budget::new(usize::MAX),
            frame_bytes_max: 100 << 20,
            tls: None,
            unauthenticated_frame_bytes_max: None,
            idle: Some(Duration::from_secs(600)),
            frame_wait: Duration::from_secs(30),
        }
    }
}
