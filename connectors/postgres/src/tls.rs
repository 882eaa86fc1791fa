//! TLS with the checks that libpq makes for each `sslmode`.

use crate::address::{Address, SslMode};
use ring::digest;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::path::Path;
use std::sync::Arc;

/// Reads the files of an address. An error is a message for the user.
pub(crate) fn config(address: &Address) -> Result<ClientConfig, String> {
    let provider = rustls::crypto::ring::default_provider();
    let trusted = match address.ca_file() {
        Some(path) => Some(certificates("sslrootcert", path)?),
        None if address.ssl_mode >= SslMode::VerifyCa => {
            Some(rustls_native_certs::load_native_certs().certs)
        }
        None => None,
    };
    let verifier = Verifier {
        checks_signature: trusted.is_some() || address.needs_channel_binding,
        trusted,
        checks_name: address.ssl_mode == SslMode::VerifyFull,
        algorithms: provider.signature_verification_algorithms,
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let (Some(certificate), Some(key)) = (&address.certificate_file, &address.key_file) else {
        return Ok(builder.with_no_client_auth());
    };
    let key = PrivateKeyDer::from_pem_file(key)
        .map_err(|error| format!("sslkey {key:?} is not a readable key in PEM form: {error}"))?;
    builder
        .with_client_auth_cert(certificates("sslcert", certificate)?, key)
        .map_err(|error| format!("sslcert and sslkey do not fit: {error}"))
}

/// Returns the data of the channel binding `tls-server-end-point` (RFC 5929): the hash of the
/// certificate, with the function of its signature.
pub(crate) fn end_point(certificate: &[u8]) -> Vec<u8> {
    let signature_algorithm = || {
        let (content, _) = der_value(certificate)?;
        let (_, after_signed_part) = der_value(content)?;
        Some(der_value(der_value(after_signed_part)?.0)?.0)
    };
    // The ends of the object identifiers for RSA and ECDSA.
    let algorithm = match signature_algorithm() {
        Some([.., 1, 1, 12] | [.., 4, 3, 3]) => &digest::SHA384,
        Some([.., 1, 1, 13] | [.., 4, 3, 4]) => &digest::SHA512,
        _ => &digest::SHA256,
    };
    digest::digest(algorithm, certificate).as_ref().to_vec()
}

/// Returns the content of the first DER value, and the bytes after it.
fn der_value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let ([_, first], rest) = bytes.split_first_chunk()?;
    if *first < 0x80 {
        return rest.split_at_checked(usize::from(*first));
    }
    let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
    rest.split_at_checked(
        digits
            .iter()
            .fold(0, |sum, digit| sum << 8 | usize::from(*digit)),
    )
}

fn certificates(parameter: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
        Ok(found) if found.is_empty() => Err(format!(
            "{parameter} {path:?} has no certificate in PEM form"
        )),
        Ok(found) => Ok(found),
        Err(error) => Err(format!("{parameter} {path:?} cannot be read: {error}")),
    }
}

#[derive(Debug)]
struct Verifier {
    /// Roots of the accepted chains, or `None` if any certificate is accepted.
    trusted: Option<Vec<CertificateDer<'static>>>,
    checks_name: bool,
    /// Not set if nothing depends on the certificate. Servers often have one of X.509 version 1,
    /// which rustls cannot parse.
    checks_signature: bool,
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
        let Some(trusted) = &self.trusted else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(end_entity)?;
        // PostgreSQL's manual suggests a self-signed certificate that is its own root.
        if !trusted.contains(end_entity) {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(trusted.iter().cloned());
            let all = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, all)?;
        }
        if self.checks_name {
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
        if !self.checks_signature {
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
        if !self.checks_signature {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
