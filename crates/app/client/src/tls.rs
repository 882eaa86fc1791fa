//! TLS towards brokers: trusted authorities, the client certificate, and the handshake.

use crate::connection::{Stream, reason};
use crate::{Error, Wording};
use millstream_types::ErrorKind;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// PEM files for TLS.
pub struct TlsFiles {
    /// Trusted authorities. Without the file, those of the system are trusted.
    pub ca_file: Option<PathBuf>,
    /// Client certificate with its private key.
    pub certificate: Option<PathBuf>,
}

pub struct Tls(TlsConnector, Wording);

impl Tls {
    pub fn new(files: &TlsFiles, wording: Wording) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(match &files.ca_file {
            Some(path) => certificates(path)?,
            None => rustls_native_certs::load_native_certs().certs,
        });
        let builder =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()
                .map_err(|error| {
                    Error::new(ErrorKind::Internal, format!("can't set up TLS: {error}"))
                })?
                .with_root_certificates(roots);
        let config = match &files.certificate {
            None => builder.with_no_client_auth(),
            Some(path) => {
                let key = PrivateKeyDer::from_pem_slice(&read(path)?).map_err(|_| {
                    unusable(
                        path,
                        "expected a certificate and its private key in PEM format",
                    )
                })?;
                let config = builder.with_client_auth_cert(certificates(path)?, key);
                config.map_err(|error| unusable(path, &error.to_string()))?
            }
        };
        Ok(Self(TlsConnector::from(Arc::new(config)), wording))
    }

    /// Runs the handshake. The broker's certificate must have the host of `address`.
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
    let (kind, advice) = match error
        .get_ref()
        .and_then(|inner| inner.downcast_ref::<rustls::Error>())
    {
        Some(rustls::Error::InvalidCertificate(_)) => (
            ErrorKind::Unauthorized,
            wording.pick("use a host name of its certificate, and name its authority with --ca-file", "use a host name of its certificate, and name its authority with `ca_file`"),
        ),
        Some(rustls::Error::AlertReceived(_)) => (
            ErrorKind::Unauthorized,
            wording.pick("name a client certificate with --certificate if the listener needs one", "name a client certificate with `certificate` if the listener needs one"),
        ),
        _ => (
            ErrorKind::Unavailable,
            wording.pick("if the listener does not use TLS, remove --tls, --ca-file, --certificate and MILLSTREAM_CA_FILE", "if the listener does not use TLS, remove `tls`, `ca_file` and `certificate`"),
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

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    found
        .ok()
        .filter(|found| !found.is_empty())
        .ok_or_else(|| unusable(path, "expected certificates in PEM format"))
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    std::fs::read(path).map_err(|error| unusable(path, &error.to_string()))
}

fn unusable(path: &Path, reason: &str) -> Error {
    Error::new(
        ErrorKind::Invalid,
        format!("can't use {}: {reason}", path.display()),
    )
}
