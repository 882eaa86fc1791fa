//! The listeners for PostgreSQL's clients and for web pages, which a build without SQL lacks.

use super::http::HttpServing;
use super::processing::{Parts, Processing};
use crate::{Error, Settings};
use millstream_net::Tls;
use millstream_runtime::Runtime;
use std::net::SocketAddr;
use std::sync::Arc;

pub struct SqlListeners {
    #[cfg(feature = "sql")]
    postgres: Option<super::postgres::Listener>,
    #[cfg(feature = "sql")]
    live: Option<super::live::Listener>,
}

#[cfg_attr(not(feature = "sql"), allow(unused))]
impl SqlListeners {
    pub async fn bind(
        runtime: &Runtime,
        settings: &Settings,
        files: Option<u64>,
    ) -> Result<Self, Error> {
        Ok(Self {
            #[cfg(feature = "sql")]
            postgres: super::postgres::Listener::bind(runtime, settings, files).await?,
            #[cfg(feature = "sql")]
            live: super::live::Listener::bind(runtime, settings, files).await?,
        })
    }

    pub fn tls(&self) -> Vec<Arc<Tls>> {
        let mut all = Vec::new();
        #[cfg(feature = "sql")]
        all.extend(self.postgres.as_ref().and_then(|one| one.tls.clone()));
        #[cfg(feature = "sql")]
        all.extend(self.live.as_ref().and_then(|one| one.tls.clone()));
        all
    }

    /// Returns the address, unless that listener is off.
    pub fn serve_postgres(
        &mut self,
        runtime: &Runtime,
        parts: &Parts,
        processing: &Processing,
    ) -> Option<SocketAddr> {
        #[cfg(feature = "sql")]
        if let Some(postgres) = self.postgres.take() {
            return Some(postgres.serve(runtime, &parts.settings, processing.postgres.clone()));
        }
        None
    }

    /// The node must be ready: a page gives up after the 404 for a view that it does not know yet.
    pub fn serve_pages(
        self,
        runtime: &Runtime,
        http: &HttpServing,
        parts: &Parts,
        processing: &Processing,
    ) {
        #[cfg(feature = "sql")]
        if let Some(live) = self.live {
            live.serve(runtime, http, parts, processing);
        }
    }
}
