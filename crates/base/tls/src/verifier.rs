//! The checks of a server's certificate and of its signature of the handshake.

use crate::{Verification, der};
use rustls::CertificateError::{
    self, BadEncoding, BadSignature, ExpiredContext, NotValidYetContext,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};
use std::sync::Arc;

#[derive(Debug)]
pub struct Verifier {
    /// The pinned certificates, or the roots of the accepted chains.
    pub trusted: Vec<CertificateDer<'static>>,
    pub is_pinned: bool,
    pub name: Option<ServerName<'static>>,
    pub verification: Verification,
    pub algorithms: WebPkiSupportedAlgorithms,
}

/// Returns an error with the words that [`crate::remedy`] looks for.
fn refusal(cause: &str) -> Error {
    let error = crate::Error(format!("invalid peer certificate: {cause}"));
    Error::Other(OtherError(Arc::new(error)))
}

/// Replaces the errors that rustls shows in their `Debug` form.
fn readable(error: Error) -> Error {
    let Error::InvalidCertificate(CertificateError::Other(cause)) = &error else {
        return error;
    };
    match cause.to_string().as_str() {
        "UnsupportedCertVersion" => refusal("it is not of X.509 version 3"),
        other => refusal(other),
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_listed = self.trusted.contains(end_entity);
        if self.is_pinned && !is_listed {
            return Err(refusal("it is not pinned"));
        }
        if self.is_pinned || self.verification < Verification::Chain {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(end_entity).map_err(readable)?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(self.trusted.iter().cloned());
        let all = self.algorithms.all;
        let chain =
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, all);
        let is_out_of_date = matches!(
            chain,
            Err(Error::InvalidCertificate(
                ExpiredContext { .. } | NotValidYetContext { .. }
            ))
        );
        // Many manuals suggest a self-signed certificate that is its own root.
        if !is_listed || is_out_of_date {
            chain.map_err(readable)?;
        }
        if self.verification == Verification::Name {
            verify_server_name(&parsed, self.name.as_ref().unwrap_or(host))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    /// rustls has no form of this check for a raw key. In TLS 1.2 a scheme does not name the curve,
    /// so the key chooses among its algorithms.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let (kind, key) = der::public_key(certificate).ok_or(BadEncoding)?;
        let algorithm = (self.algorithms.mapping.iter())
            .filter(|(scheme, _)| *scheme == signed.scheme)
            .flat_map(|(_, algorithms)| algorithms.iter())
            .find(|algorithm| *algorithm.public_key_alg_id() == *kind)
            .ok_or(BadSignature)?;
        algorithm
            .verify_signature(key, message, signed.signature())
            .map_err(|_| BadSignature)?;
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = der::public_key_info(certificate).ok_or(BadEncoding)?;
        verify_tls13_signature_with_raw_key(message, &key.into(), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
