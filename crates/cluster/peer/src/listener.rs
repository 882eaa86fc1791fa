//! Listener for other nodes.

use crate::greeting::Declined;
use crate::strangers::Strangers;
use crate::{Api, Channel, Identity, Stream, greeting, serving, socket, tls};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_runtime::{Clock, ListenSocket, Runtime, Socket, Tasks};
use millstream_types::BrokerId;
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tokio_rustls::TlsAcceptor;

/// Maximum duration of TLS handshake and greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failed `accept`, for example without a free file descriptor.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Interval between two warnings about the same refusal.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of different warnings per interval.
const WARNINGS_MAX: usize = 16;

/// Receiver of calls and streams from other nodes.
#[async_trait]
pub trait Services: Send + Sync + 'static {
    /// Answers a call. Calls run concurrently, and run to their end even if the caller has gone.
    async fn call(&self, api: Api, body: Bytes) -> Result<Bytes, String>;

    /// Serves Kafka's protocol on `stream`. Must not block.
    fn kafka(&self, stream: Stream, from: SocketAddr);

    /// Serves HTTP on `stream`. Must not block.
    fn http(&self, stream: Stream);

    /// Serves a part of a distributed query on `stream`. Must not block.
    fn sql(&self, stream: Stream) {
        drop(stream);
    }

    /// Returns whether a new node needs the token even on loopback, or `None` if that is not known
    /// yet. Such a node is then disconnected, and tries again.
    fn needs_token(&self) -> Option<bool> {
        Some(false)
    }

    /// Reports a connection that was refused, or accepted from a node that is not a member yet.
    fn audit_join(&self, _from: SocketAddr, _is_accepted: bool) {}
}

/// A bound listener that does not accept connections yet.
#[derive(Debug)]
pub struct Listener {
    socket: ListenSocket,
    address: SocketAddr,
}

impl Listener {
    /// Binds `address` (`HOST:PORT`). With port 0, the operating system chooses the port.
    ///
    /// # Errors
    /// Returns the operating system's error.
    pub async fn bind(address: &str) -> io::Result<Self> {
        let socket = ListenSocket::bind(address).await?;
        let address = socket.local_addr()?;
        if address.ip().is_loopback() {
            socket::disable_pacing(&socket);
        }
        Ok(Self { address, socket })
    }

    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts connections until the runtime shuts down. Beyond loopback, they need TLS.
    ///
    /// # Errors
    /// Returns a message if no certificate can be created.
    pub fn serve(
        self,
        runtime: &Runtime,
        identity: Identity,
        services: Arc<dyn Services>,
    ) -> Result<(), String> {
        let tls = if self.address.ip().to_canonical().is_loopback() {
            None
        } else {
            Some(tls::acceptor()?)
        };
        let tasks = runtime.tasks.clone();
        let clock = runtime.clock.clone();
        let socket = self.socket;
        let host = Acceptor {
            identity,
            services,
            tls,
            tasks,
            clock,
            warned: Mutex::default(),
        };
        runtime
            .tasks
            .spawn_until_stopped("accept nodes", async move {
                Arc::new(host).accept(&socket).await
            });
        Ok(())
    }
}

struct Acceptor {
    identity: Identity,
    services: Arc<dyn Services>,
    tls: Option<TlsAcceptor>,
    tasks: Tasks,
    clock: Arc<dyn Clock>,
    /// Reasons of the refusals that were logged within the last interval, with their times.
    warned: Mutex<Vec<(String, Duration)>>,
}

impl Acceptor {
    async fn accept(self: Arc<Self>, socket: &ListenSocket) {
        let mut strangers = Strangers::default();
        loop {
            match socket.accept().await {
                Ok((stream, from)) => {
                    let evicted = strangers.admit(from.ip(), self.clock.as_ref()).await;
                    let connection = self.clone().run(stream, from, evicted);
                    self.tasks
                        .spawn_until_stopped("connection of a node", connection);
                }
                Err(error) => {
                    tracing::warn!(%error, "the cluster listener could not accept a connection; trying again");
                    self.clock.sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    async fn run(
        self: Arc<Self>,
        stream: Socket,
        from: SocketAddr,
        evicted: oneshot::Receiver<()>,
    ) {
        let greeted = tokio::select! {
            biased;
            greeted = self.greet(stream, from) => greeted,
            _ = tokio::time::timeout(GREETING_TIMEOUT, evicted) => Err(io::ErrorKind::TimedOut.into()),
        };
        match greeted {
            Ok(Ok((channel, stream))) => self.serve(channel, stream, from).await,
            Ok(Err(declined)) => self.report(&declined, from),
            Err(error) => {
                tracing::debug!(%from, %error, "connection to the cluster listener ended")
            }
        }
    }

    /// Logs a declined connection. Nodes retry several times a second, so a repeated refusal is a
    /// warning only at intervals.
    fn report(&self, declined: &Declined, from: SocketAddr) {
        let (Declined::Expected(reason) | Declined::Refused(reason)) = declined;
        let now = self.clock.elapsed();
        let mut warned = self.warned.lock();
        warned.retain(|(_, at)| now.saturating_sub(*at) < WARNING_INTERVAL);
        let is_new = warned.len() < WARNINGS_MAX && warned.iter().all(|(known, _)| known != reason);
        if is_new && matches!(declined, Declined::Refused(_)) {
            warned.push((reason.clone(), now));
            tracing::warn!(%from, reason, "connection to the cluster listener refused");
        } else {
            tracing::debug!(%from, reason, "connection to the cluster listener declined");
        }
    }

    async fn greet(
        &self,
        stream: Socket,
        from: SocketAddr,
    ) -> io::Result<Result<(Channel, Stream), Declined>> {
        socket::configure(&stream);
        let mut stream = match (&self.tls, stream) {
            (Some(tls), Socket::Tcp(stream)) if is_tls(&stream).await? => {
                Stream::Tls(Box::new(tls.accept(stream).await?.into()))
            }
            (_, stream) => Stream::Plain(stream),
        };
        let requirements = greeting::Requirements {
            needs_tls: self.tls.is_some(),
            needs_token: self.services.needs_token(),
        };
        let greeted = greeting::receive(&mut stream, &self.identity, requirements).await?;
        match &greeted {
            Ok((_, BrokerId::NONE)) => self.services.audit_join(from, true),
            Err(Declined::Refused(_)) => self.services.audit_join(from, false),
            Ok(_) | Err(Declined::Expected(_)) => {}
        }
        Ok(greeted.map(|(channel, _)| (channel, stream)))
    }

    async fn serve(&self, channel: Channel, stream: Stream, from: SocketAddr) {
        match channel {
            Channel::Rpc => serving::serve(stream, &self.services, &self.tasks).await,
            Channel::Kafka => self.services.kafka(stream, from),
            Channel::Http => self.services.http(stream),
            Channel::Sql => self.services.sql(stream),
        }
    }
}

/// Returns whether the client begins a TLS handshake.
async fn is_tls(stream: &TcpStream) -> io::Result<bool> {
    /// Type of TLS records that contain handshake messages.
    const HANDSHAKE: u8 = 22;
    let mut first = [0];
    Ok(stream.peek(&mut first).await? == 1 && first[0] == HANDSHAKE)
}
