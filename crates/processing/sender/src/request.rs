//! A request to an allowed address.

use crate::{Error, TlsClient};
use bytes::Bytes;
use reqwest::header::{HeaderName, HeaderValue};

/// A request from [`Sender::request`](crate::Sender::request). It has no `Debug`, because it may
/// contain credentials.
pub struct Request {
    pub(crate) inner: reqwest::Request,
    /// Name of the connection, and its OAuth token in this request.
    pub(crate) token: Option<(String, String)>,
    pub(crate) tls: Option<TlsClient>,
}

impl Request {
    /// Replaces all values of a header.
    ///
    /// # Errors
    /// HTTP does not allow the name or the value.
    pub fn set_header(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let (name, value) = header(name, value)?;
        self.inner.headers_mut().insert(name, value);
        Ok(())
    }

    /// Adds a value to a header.
    ///
    /// # Errors
    /// HTTP does not allow the name or the value.
    pub fn append_header(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let (name, value) = header(name, value)?;
        self.inner.headers_mut().append(name, value);
        Ok(())
    }

    /// Chooses the certificates. The default is the authorities of the operating system.
    pub fn set_tls(&mut self, tls: Option<TlsClient>) {
        self.tls = tls;
    }

    pub fn set_body(&mut self, body: Bytes) {
        *self.inner.body_mut() = Some(body.into());
    }

    #[must_use]
    pub fn body(&self) -> &[u8] {
        let body = self.inner.body().and_then(reqwest::Body::as_bytes);
        body.unwrap_or_default()
    }
}

/// Parses a header. Its value may be a secret, so neither the error nor its `Debug` text has it.
fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), Error> {
    let (Ok(parsed), Ok(mut value)) = (name.parse::<HeaderName>(), HeaderValue::from_str(value))
    else {
        return Err(Error::Refused(format!(
            "the header {name:?} has characters that HTTP does not allow"
        )));
    };
    value.set_sensitive(true);
    Ok((parsed, value))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_value_of_a_header_is_never_printed() {
        for value in ["hush", "hush\n"] {
            let printed = format!("{:?}", super::header("x-key", value));
            assert!(!printed.contains("hush"), "{printed}");
        }
    }
}
