//! A named listener: accepts connections up to the connection limits and serves each in its own
//! task.

use crate::connection::Incoming;
use crate::connection_quota::{ConnectionPermit, ListenerQuota, Refused};
use crate::connections::Connections;
use crate::pacing::Pacing;
use crate::{Error, Handler, ListenerConfig};
use millstream_runtime::{Clock, ListenSocket, Runtime, Socket, Tasks, current_process};
use millstream_telemetry::Metrics;
use socket2::{Domain, Protocol, Type};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// Length of the accept queue in the kernel.
const BACKLOG: i32 = 1_024;
/// Pause after a failed `accept`, for example without a free file descriptor.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Maximum number of throttled connections with a delayed close. Further connections are closed
/// immediately.
const DELAYED_CLOSES_MAX: usize = 1_000;

/// A bound listener that does not accept connections yet. Clients wait in the kernel's queue.
#[derive(Debug)]
pub struct Listener {
    config: ListenerConfig,
    socket: ListenSocket,
    address: SocketAddr,
}

impl Listener {
    /// Binds the address of the listener. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Returns [`Error::Address`] if the address cannot be resolved, and [`Error::Bind`] if it
    /// cannot be bound.
    pub async fn bind(config: ListenerConfig) -> Result<Self, Error> {
        let unresolved = |source| Error::Address {
            name: config.name.clone(),
            address: config.address.clone(),
            source,
        };
        let address = resolve(&config.address).await.map_err(unresolved)?;
        let bound = bind(address).and_then(|socket| Ok((socket.local_addr()?, socket)));
        match bound {
            Ok((address, socket)) => Ok(Self {
                config,
                socket,
                address,
            }),
            Err(source) => Err(Error::Bind {
                name: config.name,
                address: config.address,
                source,
            }),
        }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.config.name
    }

    /// Returns the bound address, with the actual port if port 0 was configured.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

async fn resolve(address: &str) -> io::Result<SocketAddr> {
    tokio::net::lookup_host(address)
        .await?
        .next()
        .ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn bind(address: SocketAddr) -> io::Result<ListenSocket> {
    if let Some(process) = current_process() {
        return process.listen(&address.to_string());
    }
    let socket = socket2::Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    // A restarted node can bind its port again while old connections are in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into()).map(ListenSocket::Tcp)
}

/// Handle to a running listener.
#[derive(Clone)]
pub struct Serving {
    address: SocketAddr,
    tasks: Tasks,
}

impl Serving {
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting connections, lets every connection finish its current request, and closes
    /// them all. Waits for that at most `limit`, and returns whether all connections have ended.
    pub async fn stop_and_wait(&self, limit: Duration) -> bool {
        self.tasks.stop_and_wait(limit).await
    }
}

/// Accepts connections and passes their frames to `handler`, until the runtime shuts down or the
/// returned handle is stopped.
#[must_use]
pub fn serve(
    listener: Listener,
    runtime: &Runtime,
    metrics: &Metrics,
    handler: Arc<dyn Handler>,
) -> Serving {
    let tasks = runtime.tasks.child();
    let acceptor = Acceptor {
        quota: listener.config.quota.clone(),
        pacing: match &listener.socket {
            ListenSocket::Tcp(socket) => Some(Pacing::off(socket)),
            ListenSocket::Simulated { .. } => None,
        },
        clock: runtime.clock.clone(),
        delayed_closes: Arc::new(Semaphore::new(DELAYED_CLOSES_MAX)),
        connections: Connections::new(listener.config, tasks.clone(), metrics, handler),
    };
    let address = listener.address;
    let socket = listener.socket;
    tasks.spawn_until_stopped("accept", async move { acceptor.run(&socket).await });
    Serving { address, tasks }
}

struct Acceptor {
    connections: Connections,
    pacing: Option<Pacing>,
    quota: ListenerQuota,
    clock: Arc<dyn Clock>,
    delayed_closes: Arc<Semaphore>,
}

impl Acceptor {
    async fn run(&self, socket: &ListenSocket) {
        loop {
            match socket.accept().await {
                Ok((stream, peer)) => match self.acquire_permit(peer).await {
                    Ok(permit) => {
                        if let (Some(pacing), Socket::Tcp(stream)) = (&self.pacing, &stream) {
                            pacing.accepted(stream, peer);
                        }
                        self.connections
                            .serve(Incoming::Socket(stream), peer, Some(permit));
                    }
                    Err(Refused::TooMany(_)) => drop(stream),
                    Err(Refused::Throttled(wait)) => self.close_after(stream, wait),
                },
                Err(error) => {
                    tracing::warn!(listener = %self.connections.name, %error, "could not accept a connection; retrying");
                    self.clock.sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    /// Waits for a free connection slot. Later connections wait in the kernel's queue.
    async fn acquire_permit(&self, peer: SocketAddr) -> Result<ConnectionPermit, Refused> {
        let waits = |limit: &str| {
            self.connections.counts.delayed.inc();
            tracing::warn!(listener = %self.connections.name, limit, "the connection limit is reached; new connections wait");
        };
        let taken = self.quota.take(peer.ip(), &*self.clock, waits).await;
        match taken {
            Ok(_) => {}
            Err(Refused::TooMany(open)) => {
                self.connections.counts.closed("per_ip");
                tracing::warn!(
                    listener = %self.connections.name, %peer, open,
                    "connection closed: its address has reached max.connections.per.ip or its override"
                );
            }
            Err(Refused::Throttled(wait)) => {
                self.connections.counts.closed("throttled");
                tracing::warn!(
                    listener = %self.connections.name, %peer, closes_in_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX),
                    "connection refused: its address exceeds its quota connection_creation_rate"
                );
            }
        }
        taken
    }

    /// Closes a throttled connection after `wait`: closing it immediately would make the peer
    /// reconnect immediately.
    fn close_after(&self, stream: Socket, wait: Duration) {
        let Ok(permit) = self.delayed_closes.clone().try_acquire_owned() else {
            return;
        };
        let clock = self.clock.clone();
        self.connections
            .tasks
            .spawn_until_stopped("throttled connection", async move {
                clock.sleep(wait).await;
                drop((stream, permit));
            });
    }
}
