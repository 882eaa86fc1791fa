//! The header `Content-Encoding` of incoming HTTP requests (RFC 9110, section 8.4).

use bytes::Bytes;
use millstream_record::{Codec, Error};

/// Value of `Accept-Encoding` in a response with the status 415.
pub const ACCEPTED: &str = "gzip, zstd";

/// Reason why a body is not decoded.
#[derive(Debug, thiserror::Error)]
pub enum EncodingError {
    /// The encoding is unknown, or there are several.
    #[error("the Content-Encoding {0:?} is not supported: send gzip, zstd or a plain body")]
    Unsupported(String),
    /// The decoded body exceeds this limit.
    #[error("the decompressed body is larger than {0} bytes: send less per request")]
    TooLarge(usize),
    /// The body is damaged, or has another encoding.
    #[error("the body is not valid {0}: send it whole, and with its own Content-Encoding")]
    Damaged(Codec),
}

impl EncodingError {
    /// Returns the HTTP status of the response.
    #[must_use]
    pub const fn status(&self) -> u16 {
        match self {
            Self::Unsupported(_) => 415,
            Self::TooLarge(_) => 413,
            Self::Damaged(_) => 400,
        }
    }
}

/// Decodes a body to at most `limit` bytes. `headers` has each value of `Content-Encoding`.
///
/// # Errors
/// See [`EncodingError`].
pub fn decode(
    headers: impl IntoIterator<Item = impl AsRef<[u8]>>,
    body: &Bytes,
    limit: usize,
) -> Result<Bytes, EncodingError> {
    let mut names = Vec::new();
    for header in headers {
        let text = String::from_utf8_lossy(header.as_ref());
        names.extend(text.split(',').map(|name| name.trim().to_ascii_lowercase()));
    }
    // Some clients name their character set in this header.
    names.retain(|name| !matches!(name.as_str(), "" | "identity" | "utf-8"));
    let codec = match names.join(", ").as_str() {
        _ if body.is_empty() => Codec::None,
        "" => Codec::None,
        "gzip" | "x-gzip" => Codec::Gzip,
        "zstd" => Codec::Zstd,
        other => return Err(EncodingError::Unsupported(other.to_owned())),
    };
    codec.decompress(body, limit).map_err(|error| match error {
        Error::DecompressedTooLarge { .. } => EncodingError::TooLarge(limit),
        _ => EncodingError::Damaged(codec),
    })
}
