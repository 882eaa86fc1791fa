//! The listener for PostgreSQL's clients. It terminates TLS, and then serves or relays each
//! connection, depending on which node is the home.

use super::address_quota::{AddressLimit, AddressQuota};
use super::admission::{Admission, Ticket};
use super::core::Core;
use crate::cluster::{HomeFinder, Links};
use crate::{Error, Settings};
use arc_swap::ArcSwapOption;
use millstream_access::Access;
use millstream_admin::Home;
use millstream_broker::Service as Broker;
use millstream_net::Tls;
use millstream_peer::{Channel, Stream};
use millstream_postgres::{Hello, Io, Negotiated, Server, negotiate, refuse};
use millstream_runtime::Runtime;
use millstream_statements::Statements;
use millstream_types::BrokerId;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// Connections beyond the limit of sessions, for logins and cancel requests. Further ones wait in
/// the kernel's queue.
const SPARE_CONNECTIONS: usize = 128;
/// Delay after a failed accept, for example because no file descriptor is free.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// A bound listener that does not accept connections yet.
pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<Arc<Tls>>,
    connections_max: usize,
    addresses: AddressQuota,
}

impl Listener {
    /// Returns `None` if the listener is off. Its connections may use an eighth of `files`, the
    /// limit of open files.
    pub async fn bind(
        runtime: &Runtime,
        settings: &Settings,
        files: Option<u64>,
    ) -> Result<Option<Self>, Error> {
        let Some(address) = settings.postgres.listener else {
            return Ok(None);
        };
        let failed = |source| Error::Postgres { address, source };
        let socket = match TcpListener::bind(address).await {
            Err(error)
                if settings.postgres.is_default && error.kind() == io::ErrorKind::AddrInUse =>
            {
                tracing::info!(in_use = %address, "the default port of postgres.listener is in use; the node takes a free one");
                TcpListener::bind((address.ip(), 0)).await.map_err(failed)?
            }
            bound => bound.map_err(failed)?,
        };
        let tls = match &settings.postgres.tls {
            Some(files) => Some(
                Tls::open(
                    runtime,
                    "postgres",
                    files.clone(),
                    settings.tls_reload_interval,
                )
                .await?,
            ),
            None => None,
        };
        let files = files
            .and_then(|files| usize::try_from(files / 8).ok())
            .unwrap_or(usize::MAX);
        let connections_max = files.clamp(1, settings.postgres.connections_max + SPARE_CONNECTIONS);
        // An address gets the same share of the connections as of the sessions, so that it can
        // still cancel statements.
        let mut limit = sessions_per_address(settings);
        limit.max = limit
            .max
            .saturating_mul(connections_max)
            .div_ceil(settings.postgres.connections_max);
        let addresses = AddressQuota::new(
            "postgres.max.connections.per.ip",
            limit,
            runtime.clock.clone(),
        );
        Ok(Some(Self {
            address: socket.local_addr().map_err(failed)?,
            socket,
            tls,
            connections_max,
            addresses,
        }))
    }
}

fn sessions_per_address(settings: &Settings) -> AddressLimit {
    AddressLimit::new(
        settings.postgres.connections_per_address_max,
        settings.postgres.connections_max,
    )
}

/// Connects clients to the server of the home node.
pub struct Sessions {
    access: Arc<Access>,
    home: HomeFinder,
    sessions_max: usize,
    per_address: AddressLimit,
    /// PostgreSQL server that uses the current workers of this node.
    server: ArcSwapOption<Server>,
}

impl Sessions {
    pub fn new(
        core: &Core,
        settings: &Settings,
        broker: &Broker,
        home: HomeFinder,
    ) -> Result<Arc<Self>, Error> {
        let access = core.access("postgres", &home.runtime, settings, broker)?;
        let sessions_max = settings.postgres.connections_max;
        let per_address = sessions_per_address(settings);
        Ok(Arc::new(Self {
            access,
            home,
            sessions_max,
            per_address,
            server: ArcSwapOption::empty(),
        }))
    }

    /// Serves later sessions with `statements`, until the tasks of `runtime` stop.
    pub fn replace(&self, runtime: Runtime, statements: Arc<Statements>) {
        let server = Server::new(runtime, self.access.clone(), statements, self.sessions_max);
        self.server.store(Some(Arc::new(server)));
    }

    /// Accepts the connections of clients and of other nodes. Returns the address for clients.
    pub fn serve(self: Arc<Self>, listener: Option<Listener>, links: &Links) -> Option<SocketAddr> {
        let sessions = self.clone();
        links.services.serve_postgres(Box::new(move |stream| {
            sessions.home.runtime.tasks.spawn_until_stopped(
                "relayed postgres connection",
                sessions.clone().serve_relayed(stream),
            );
        }));
        let listener = listener?;
        let address = listener.address;
        self.home
            .runtime
            .tasks
            .spawn_until_stopped("postgres", self.clone().accept(listener));
        Some(address)
    }

    async fn accept(self: Arc<Self>, listener: Listener) {
        let runtime = &self.home.runtime;
        let mut admission = Admission::new(listener.connections_max, runtime.clock.clone());
        loop {
            match listener.socket.accept().await {
                Ok((stream, from)) => {
                    let Some(address_permit) = listener.addresses.take(from.ip()) else {
                        continue;
                    };
                    let ticket = admission.admit().await;
                    let sessions = self.clone();
                    let tls = listener.tls.clone();
                    runtime
                        .tasks
                        .spawn_until_stopped("postgres connection", async move {
                            let connection = async {
                                let from = from.ip().to_canonical();
                                if let Err(error) =
                                    sessions.connection(stream, from, tls, &ticket).await
                                {
                                    tracing::debug!(%error, "a PostgreSQL connection ended early");
                                }
                            };
                            ticket.serve(connection).await;
                            drop(address_permit);
                        });
                }
                Err(error) => {
                    tracing::warn!(%error, "could not accept a PostgreSQL connection; retrying");
                    runtime.clock.sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    async fn connection(
        &self,
        stream: TcpStream,
        from: IpAddr,
        tls: Option<Arc<Tls>>,
        ticket: &Ticket,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        // Sessions have no idle limit, so the kernel must notice clients that have vanished.
        rustix::net::sockopt::set_socket_keepalive(&stream, true)?;
        let negotiated = negotiate(Box::new(stream), tls.map(|tls| tls.acceptor())).await;
        let Some(Negotiated {
            stream,
            packet,
            certificates,
        }) = negotiated
        else {
            return Ok(());
        };
        let principal = millstream_net::principal(Some(&certificates));
        let hello = Hello {
            packet,
            from,
            principal,
            needs_login: self.access.needs_login(),
        };
        match self.home.open(Channel::Postgres).await {
            Ok(None) => {
                self.serve_locally(stream, hello, || ticket.logged_in())
                    .await
            }
            Ok(Some((node, mut home))) => {
                // This node does not see the login. The home node limits its time.
                ticket.logged_in();
                hello.write(&mut home).await?;
                self.relay(stream, home, node).await?;
            }
            Err(error) => refuse(stream, &error.message).await,
        }
        Ok(())
    }

    /// Relays bytes in both directions until one side closes or the home node changes. The old home
    /// node may hang and never close.
    async fn relay(&self, client: Box<dyn Io>, home: Stream, node: BrokerId) -> io::Result<()> {
        let mut images = self.home.quorum.watch();
        let (mut requests, mut to_client) = tokio::io::split(client);
        let (mut responses, mut to_home) = tokio::io::split(home);
        tokio::select! {
            biased;
            copied = tokio::io::copy(&mut responses, &mut to_client) => copied.map(drop),
            copied = tokio::io::copy(&mut requests, &mut to_home) => copied.map(drop),
            _ = async { images.wait_for(|image| image.home() != node).await.is_ok() } => Ok(()),
        }
    }

    async fn serve_relayed(self: Arc<Self>, mut stream: Stream) {
        match Hello::read(&mut stream).await {
            Ok(hello) => self.serve_locally(Box::new(stream), hello, || ()).await,
            Err(error) => tracing::debug!(%error, "a relayed PostgreSQL connection ended early"),
        }
    }

    async fn serve_locally(&self, stream: Box<dyn Io>, hello: Hello, on_login: impl FnOnce()) {
        match self.server.load_full().filter(|_| self.home.is_here()) {
            Some(server) => {
                let address_sessions_max = self.per_address.of(hello.from);
                server
                    .serve(stream, hello, address_sessions_max, on_login)
                    .await;
            }
            None => refuse(stream, "another node is taking over; connect again").await,
        }
    }
}
