//! Sockets and TLS of the HTTP listener and the probe listener.

use crate::{Error, Settings};
use millstream_net::Tls;
use millstream_runtime::{ListenSocket, Runtime};
use std::net::SocketAddr;
use std::sync::Arc;

pub struct HttpListeners {
    pub api: ListenSocket,
    /// Bound address of `api`.
    pub address: SocketAddr,
    pub tls: Option<Arc<Tls>>,
    pub probes: Option<ListenSocket>,
    /// `http.max.connections.per.ip`, if it is set.
    pub per_address_max: Option<usize>,
}

impl HttpListeners {
    pub async fn bind(runtime: &Runtime, settings: &Settings) -> Result<Self, Error> {
        let security = &settings.http_security;
        let failed = |source| Error::Http {
            address: settings.http,
            source,
        };
        let api = ListenSocket::bind(&settings.http.to_string())
            .await
            .map_err(failed)?;
        let address = api.local_addr().map_err(failed)?;
        let per_address_max = security.connections_per_address_max;
        let mut listeners = Self {
            address,
            api,
            tls: None,
            probes: None,
            per_address_max,
        };
        if let Some(files) = &security.tls {
            listeners.tls = Some(
                Tls::open(runtime, "HTTP", files.clone(), settings.tls_reload_interval).await?,
            );
        } else if security.has_users && !settings.http.ip().is_loopback() {
            tracing::warn!(
                "the HTTP listener receives passwords without TLS; set ssl.keystore.location, unless a proxy encrypts the traffic"
            );
        }
        if let Some(address) = security.probes {
            let failed = |error| Error::Part {
                what: "http.probe.listener",
                reason: format!("can't listen at {address}: {error}"),
            };
            let probes = ListenSocket::bind(&address.to_string())
                .await
                .map_err(failed)?;
            tracing::info!(
                "the probe listener is at {}",
                probes.local_addr().map_err(failed)?
            );
            listeners.probes = Some(probes);
        }
        Ok(listeners)
    }
}
