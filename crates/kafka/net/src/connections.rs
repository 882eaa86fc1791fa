//! Connections with the same name, limits and handler: those of a listener, or those that another
//! crate has accepted.

use crate::connection::{Connection, Incoming};
use crate::connection_quota::ConnectionPermit;
use crate::memory::Memory;
use crate::metrics::ListenerMetrics;
use crate::wire::Chunks;
use crate::{Authentication, ConnectionContext, Handler, ListenerConfig};
use millstream_runtime::{Runtime, Socket, Tasks};
use millstream_telemetry::Metrics;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

/// Next connection id, shared by all listeners of the process.
static NEXT_ID: AtomicU64 = AtomicU64::new(1);

/// Serves each connection in its own task.
pub struct Connections {
    pub name: Arc<str>,
    pub counts: Arc<ListenerMetrics>,
    pub tasks: Tasks,
    config: Arc<ListenerConfig>,
    memory: Arc<Memory>,
    chunks: Arc<Chunks>,
    handler: Arc<dyn Handler>,
}

impl Connections {
    pub fn new(
        config: ListenerConfig,
        tasks: Tasks,
        metrics: &Metrics,
        handler: Arc<dyn Handler>,
    ) -> Self {
        let name: Arc<str> = config.name.as_str().into();
        let counts = Arc::new(ListenerMetrics::new(metrics, &name));
        Self {
            memory: Arc::new(Memory::new(
                config.budget.clone(),
                counts.budget_waits.clone(),
            )),
            counts,
            chunks: Arc::default(),
            config: Arc::new(config),
            name,
            tasks,
            handler,
        }
    }

    pub fn serve(&self, incoming: Incoming, peer: SocketAddr, permit: Option<ConnectionPermit>) {
        let mut context = ConnectionContext::new(
            self.name.clone(),
            peer,
            NEXT_ID.fetch_add(1, Ordering::Relaxed),
        );
        if self.config.unauthenticated_frame_bytes_max.is_some() {
            context.authentication = Authentication::needed();
        }
        self.counts.accepted.inc();
        self.counts.open.add(1);
        let connection = Connection {
            context,
            config: self.config.clone(),
            handler: self.handler.clone(),
            counts: self.counts.clone(),
            memory: self.memory.clone(),
            chunks: self.chunks.clone(),
            shutdown: self.tasks.shutdown(),
        };
        self.tasks.spawn("connection", async move {
            connection.run(incoming).await;
            drop(permit);
        });
    }
}

/// Serves connections that another crate has accepted and authenticated. The address, TLS and
/// connection limits of the configuration are not used.
pub struct ExternalConnections(Connections);

impl ExternalConnections {
    #[must_use]
    pub fn new(
        config: ListenerConfig,
        runtime: &Runtime,
        metrics: &Metrics,
        handler: Arc<dyn Handler>,
    ) -> Self {
        let config = ListenerConfig {
            tls: None,
            unauthenticated_frame_bytes_max: None,
            ..config
        };
        Self(Connections::new(
            config,
            runtime.tasks.child(),
            metrics,
            handler,
        ))
    }

    /// Serves a plain connection, with `sendfile`.
    pub fn serve(&self, stream: Socket, peer: SocketAddr) {
        self.0.serve(Incoming::Socket(stream), peer, None);
    }

    /// Serves a connection after its TLS handshake.
    pub fn serve_tls(&self, stream: TlsStream<TcpStream>, peer: SocketAddr) {
        self.0
            .serve(Incoming::Encrypted(Box::new(stream)), peer, None);
    }
}
