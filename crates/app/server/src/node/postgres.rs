//! The listener for PostgreSQL's clients. It limits connections and terminates TLS.

use super::address_quota::{AddressLimit, AddressQuota};
use super::admission::{Admission, Ticket};
use crate::{Error, Settings};
use millstream_net::Tls;
use millstream_pgwire::{Hello, Negotiated, Server, negotiate};
use millstream_runtime::Runtime;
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
    pub tls: Option<Arc<Tls>>,
    connections_max: usize,
    addresses: AddressQuota,
}

impl Listener {
    /// Returns `None` if the listener is off. Its connections may use a sixteenth of `files`, the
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
            .and_then(|files| usize::try_from(files / 16).ok())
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

    /// Accepts clients for `server`, and returns the listener's address.
    pub fn serve(self, runtime: &Runtime, settings: &Settings, server: Arc<Server>) -> SocketAddr {
        let address = self.address;
        let sessions = Arc::new(Sessions {
            runtime: runtime.clone(),
            per_address: sessions_per_address(settings),
            server,
        });
        runtime
            .tasks
            .spawn_until_stopped("postgres", sessions.accept(self));
        address
    }
}

fn sessions_per_address(settings: &Settings) -> AddressLimit {
    AddressLimit::new(
        settings.postgres.connections_per_address_max,
        settings.postgres.connections_max,
    )
}

/// Connects clients to the server.
struct Sessions {
    runtime: Runtime,
    per_address: AddressLimit,
    server: Arc<Server>,
}

impl Sessions {
    async fn accept(self: Arc<Self>, listener: Listener) {
        let runtime = &self.runtime;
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
        };
        self.server
            .serve(stream, hello, self.per_address.of(from), || {
                ticket.logged_in()
            })
            .await;
        Ok(())
    }
}
