//! The setting `tls` of connectors, and the client configuration that follows from it.

use crate::{LocalPath, OperatorError, Problem};
use millstream_types::ErrorKind;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Files for TLS, in PEM form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// File with the authorities that may sign the server's certificate. The default is those of
    /// the operating system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// File with the certificate that the connector shows to the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_file: Option<PathBuf>,
    /// File with the private key of `certificate_file`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

/// Checks of a server's certificate. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verification {
    /// The certificate is not parsed. Servers often have one of X.509 version 1, which rustls
    /// cannot read.
    Nothing,
    /// The server has the certificate's key.
    Signature,
    /// A trusted authority has signed the certificate.
    Chain,
    /// The certificate has the host's name.
    Name,
}

impl Tls {
    /// Returns whether any file is set.
    #[must_use]
    pub fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// Returns the files, for [`Connector::local_paths`](crate::Connector::local_paths).
    #[must_use]
    pub fn local_paths(&self) -> Vec<LocalPath> {
        let files = [
            ("tls.ca_file", self.ca_file.clone()),
            ("tls.certificate_file", self.certificate_file.clone()),
            ("tls.key_file", self.key_file.clone()),
        ];
        let files = files.into_iter();
        files
            .filter_map(|(field, path)| path.map(|path| LocalPath { field, path }))
            .collect()
    }

    /// Validates the setting. `is_encrypted` says whether the connector's URL asks for TLS.
    #[must_use]
    pub fn problems(&self, is_encrypted: bool) -> Vec<Problem> {
        let expected = if self.is_set() && !is_encrypted {
            "no files, or a `url` whose scheme uses TLS"
        } else if self.certificate_file.is_some() != self.key_file.is_some() {
            "both certificate_file and key_file, or neither"
        } else {
            return Vec::new();
        };
        vec![Problem {
            field: "settings.tls".to_owned(),
            value: None,
            expected: expected.to_owned(),
        }]
    }

    /// Reads the files, for a client that makes all checks.
    ///
    /// # Errors
    /// `Invalid` for a file that is missing or has something else.
    pub fn client_config(&self) -> Result<ClientConfig, OperatorError> {
        self.config_with(Verification::Name)
    }

    /// Like [`Self::client_config`], for a protocol whose URLs choose the checks.
    ///
    /// # Errors
    /// See [`Self::client_config`].
    pub fn config_with(&self, verification: Verification) -> Result<ClientConfig, OperatorError> {
        let provider = rustls::crypto::ring::default_provider();
        let trusted = match &self.ca_file {
            Some(path) => certificates(path)?,
            None if verification < Verification::Chain => Vec::new(),
            None => rustls_native_certs::load_native_certs().certs,
        };
        let verifier = Verifier {
            trusted,
            verification,
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| invalid(error.to_string()))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let (Some(certificate), Some(key)) = (&self.certificate_file, &self.key_file) else {
            return Ok(builder.with_no_client_auth());
        };
        let private = PrivateKeyDer::from_pem_file(key)
            .map_err(|error| unreadable(key, "an unencrypted private key", error))?;
        builder
            .with_client_auth_cert(certificates(certificate)?, private)
            .map_err(|error| invalid(format!("the certificate {certificate:?} does not fit the key {key:?} ({error}): name two files that belong together")))
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, OperatorError> {
    match CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(found) if found.is_empty() => Err(unreadable(path, "certificates", "it has none")),
        found => found.map_err(|error| unreadable(path, "certificates", error)),
    }
}

fn unreadable(path: &Path, expected: &str, reason: impl std::fmt::Display) -> OperatorError {
    invalid(format!(
        "the file {path:?} cannot be used for TLS ({reason}): expected {expected} in PEM form, on every node"
    ))
}

fn invalid(message: String) -> OperatorError {
    OperatorError::new(ErrorKind::Invalid, message)
}

#[derive(Debug)]
struct Verifier {
    /// Roots of the accepted chains.
    trusted: Vec<CertificateDer<'static>>,
    verification: Verification,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.verification < Verification::Chain {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(end_entity)?;
        // Many manuals suggest a self-signed certificate that is its own root.
        if !self.trusted.contains(end_entity) {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(self.trusted.iter().cloned());
            let all = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, all)?;
        }
        if self.verification == Verification::Name {
            verify_server_name(&parsed, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.verification == Verification::Nothing {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if self.verification == Verification::Nothing {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
