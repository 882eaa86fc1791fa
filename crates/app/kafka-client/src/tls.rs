//! TLS towards brokers: the handshake and its errors.

use crate::connection::{Stream, reason};
use crate::{Error, Wording};
use millstream_tls::{ClientTls, remedy};
use millstream_types::ErrorKind;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

pub struct Tls(TlsConnector, Wording);

impl Tls {
    pub fn new(settings: &ClientTls, wording: Wording) -> Result<Self, Error> {
        let config = settings
            .config()
            .map_err(|error| Error::new(ErrorKind::Invalid, error.to_string()))?;
        Ok(Self(TlsConnector::from(Arc::new(config)), wording))
    }

    /// Runs the handshake.
    pub async fn connect(
        &self,
        address: &str,
        socket: TcpStream,
    ) -> Result<Box<dyn Stream>, Error> {
        let host = address
            .rsplit_once(':')
            .map_or(address, |(host, _)| host)
            .trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| {
            Error::new(
                ErrorKind::Invalid,
                format!("{host:?} is not a valid host name for TLS"),
            )
        })?;
        let stream = self
            .0
            .connect(name, socket)
            .await
            .map_err(|error| handshake_failed(address, &error, self.1))?;
        Ok(Box::new(stream))
    }
}

fn handshake_failed(address: &str, error: &io::Error, wording: Wording) -> Error {
    let remedy = remedy(&error.to_string(), "").unwrap_or_default();
    let (kind, advice) = match error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>())
    {
        Some(_) if !remedy.is_empty() => (
            ErrorKind::Unauthorized,
            wording.pick("its certificate must be of X.509 version 3; use one of its alternative names, and name its authority with --ca-file", &remedy),
        ),
        Some(rustls::Error::AlertReceived(_)) => (
            ErrorKind::Unauthorized,
            wording.pick("name a client certificate with --certificate if the listener needs one", "name a client certificate with `certificate` if the listener needs one"),
        ),
        _ => (
            ErrorKind::Unavailable,
            wording.pick("if the listener does not use TLS, remove --tls, --ca-file, --certificate and MILLSTREAM_CA_FILE", "if the listener does not use TLS, remove `tls`, `ca_file`, `pinned_file` and `certificate`"),
        ),
    };
    Error::new(
        kind,
        format!(
            "the TLS handshake with {address} failed ({}); {advice}",
            reason(error)
        ),
    )
}
