//! The checks that libpq makes for each `sslmode`, and channel binding.

use crate::address::{Address, SslMode};
use millstream_connect::{OperatorError, Verification};
use ring::digest;
use rustls::ClientConfig;

/// Reads the files of an address.
pub(crate) fn config(address: &Address) -> Result<ClientConfig, OperatorError> {
    address.tls.config_with(match address.ssl_mode {
        SslMode::VerifyFull => Verification::Name,
        SslMode::VerifyCa => Verification::Chain,
        _ if address.tls.ca_file.is_some() => Verification::Chain,
        _ if address.needs_channel_binding => Verification::Signature,
        _ => Verification::Nothing,
    })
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
