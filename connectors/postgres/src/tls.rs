//! The checks that libpq makes for each `sslmode`, and channel binding.

use crate::address::{Address, SslMode};
use millstream_connect::OperatorError;
use millstream_tls::{Verification, der};
use ring::digest;
use rustls::ClientConfig;

/// Reads the files of an address.
pub(crate) fn config(address: &Address) -> Result<ClientConfig, OperatorError> {
    address.tls.config_with(match address.ssl_mode {
        SslMode::VerifyFull => Verification::Name,
        SslMode::VerifyCa => Verification::Chain,
        _ if address.tls.ca_file.is_some() => Verification::Chain,
        _ => Verification::Signature,
    })
}

/// Returns the data of the channel binding `tls-server-end-point` (RFC 5929): the hash of the
/// certificate, with the function of its signature.
pub(crate) fn end_point(certificate: &[u8]) -> Vec<u8> {
    let signature_algorithm = || {
        let (content, _) = der::value(certificate)?;
        let (_, after_signed_part) = der::value(content)?;
        Some(der::value(der::value(after_signed_part)?.0)?.0)
    };
    // The ends of the object identifiers for RSA and ECDSA.
    let algorithm = match signature_algorithm() {
        Some([.., 1, 1, 12] | [.., 4, 3, 3]) => &digest::SHA384,
        Some([.., 1, 1, 13] | [.., 4, 3, 4]) => &digest::SHA512,
        _ => &digest::SHA256,
    };
    digest::digest(algorithm, certificate).as_ref().to_vec()
}
