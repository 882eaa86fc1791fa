//! The listener for web pages. It shares the HTTP server's code, but neither its routes nor its
//! connections.

use super::admission::Ticket;
use super::http::HttpServing;
use super::processing::{Parts, Processing};
use crate::adapters::bearer_tokens::BearerTokens;
use crate::{Error, Settings};
use millstream_live::{Config, Connection};
use millstream_metadata::Image;
use millstream_net::Tls;
use millstream_runtime::{Clock, ListenSocket, Runtime};
use millstream_sasl::jwt::Verifier;
use std::sync::Arc;

/// A bound listener that does not accept connections yet.
pub struct Listener {
    socket: ListenSocket,
    pub tls: Option<Arc<Tls>>,
    verifier: Option<Arc<dyn Verifier>>,
    origins: Vec<String>,
    connections_max: usize,
}

struct PageConnection {
    ticket: Arc<Ticket>,
    clock: Arc<dyn Clock>,
}

impl Listener {
    /// Returns `None` if the listener is off. Its connections may use an eighth of `files`, the
    /// limit of open files.
    pub async fn bind(
        runtime: &Runtime,
        settings: &Settings,
        files: Option<u64>,
    ) -> Result<Option<Self>, Error> {
        let Some(live) = &settings.live else {
            return Ok(None);
        };
        let failed = |error| Error::Part {
            what: "live.listener",
            reason: format!("can't listen at {}: {error}", live.listener),
        };
        let socket = ListenSocket::bind(&live.listener.to_string()).await;
        let socket = socket.map_err(failed)?;
        let mut tls = None;
        if let Some(files) = live.tls.clone() {
            tls = Some(Tls::open(runtime, "live", files, settings.tls_reload_interval).await?);
        } else if live.provider.is_some() && !live.listener.ip().is_loopback() {
            tracing::warn!(
                "live.listener receives tokens without TLS; set ssl.keystore.location, unless a proxy encrypts the traffic"
            );
        }
        let files = files.and_then(|files| usize::try_from(files / 8).ok());
        let connections_max = (live.connections_max)
            .min(files.unwrap_or(usize::MAX))
            .min(millstream_live::connections_max(settings.memory));
        let address = socket.local_addr().map_err(failed)?;
        tracing::info!(connections_max, "the live listener is at {address}");
        Ok(Some(Self {
            socket,
            tls,
            verifier: BearerTokens::start(runtime, live.provider.as_ref()).await?,
            origins: live.origins.clone(),
            connections_max,
        }))
    }

    pub fn serve(self, runtime: &Runtime, http: &HttpServing, parts: &Parts, sql: &Processing) {
        let quorum = parts.core.quorum.clone();
        let router = |runtime| {
            millstream_live::router(Config {
                runtime,
                metrics: parts.metrics.clone(),
                engine: sql.postgres.statements().engine(),
                topics: Arc::new(parts.core.router.clone()),
                incarnation: Box::new(move || oldest_incarnation(&quorum.image())),
                verifier: self.verifier,
                origins: self.origins,
                connections_max: self.connections_max,
            })
        };
        http.serve_pages(
            runtime,
            (self.socket, self.tls),
            self.connections_max,
            router,
        );
    }
}

/// Returns the extension of the requests of a page's connection.
pub fn connection(ticket: Arc<Ticket>, clock: Arc<dyn Clock>) -> Arc<dyn Connection> {
    Arc::new(PageConnection { ticket, clock })
}

/// Returns the id of the process that has been a broker for the longest time.
fn oldest_incarnation(image: &Image) -> Option<u128> {
    let running = image.brokers().filter(|broker| !broker.fenced);
    let oldest = running.min_by_key(|broker| broker.epoch)?;
    Some(oldest.incarnation.as_u128())
}

impl Connection for PageConnection {
    fn set_busy(&self, is_busy: bool) {
        if is_busy {
            self.ticket.logged_in();
        } else {
            self.ticket.logged_out(self.clock.elapsed());
        }
    }
}
