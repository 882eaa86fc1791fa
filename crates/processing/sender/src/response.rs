//! A response, whose body is read only up to a limit.

use crate::{Blame, Error};
use bytes::{Bytes, BytesMut};
use chrono::DateTime;
use millstream_secret::drop_partial_word;
use millstream_types::TimestampMs;
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, HeaderValue, RETRY_AFTER};
use std::time::Duration;

/// Maximum length of a response body in a message.
const SHOWN_CHARACTERS_MAX: usize = 300;
/// Number of bytes to read from a response body, so that the connection can be reused.
const READ_BYTES_MAX: usize = 64 << 10;
/// Minimum length of credentials that are masked. Shorter texts occur in too many words.
const MASKED_BYTES_MIN: usize = 4;

/// Status and headers of a response, before its body is read.
pub struct Response {
    pub(crate) inner: reqwest::Response,
    /// Header `authorization` of the request.
    pub(crate) authorization: Option<HeaderValue>,
    pub(crate) received: TimestampMs,
    pub(crate) is_token_refused: bool,
}

impl Response {
    #[must_use]
    pub fn status(&self) -> StatusCode {
        self.inner.status()
    }

    #[must_use]
    pub fn headers(&self) -> &HeaderMap {
        self.inner.headers()
    }

    /// Returns whether the status is one that every caller retries: 408, 429 or 5xx.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        self.status().is_server_error() || matches!(self.status().as_u16(), 408 | 429)
    }

    /// Returns the likelihood that the content of the request has caused a temporary failure.
    #[must_use]
    pub fn blame(&self) -> Blame {
        match self.status().as_u16() {
            _ if self.headers().contains_key(RETRY_AFTER) => Blame::None,
            500 => Blame::Likely,
            501..=599 => Blame::Possible,
            _ => Blame::None,
        }
    }

    /// Returns whether the server refused an OAuth token. The next request gets a new one.
    #[must_use]
    pub const fn is_token_refused(&self) -> bool {
        self.is_token_refused
    }

    /// Returns the delay that the server asks for, but at most `max`.
    #[must_use]
    pub fn retry_after(&self, max: Duration) -> Option<Duration> {
        let value = self.headers().get(RETRY_AFTER)?.to_str().ok()?;
        Some(parse_retry_after(value, self.received)?.min(max))
    }

    /// Reads the whole body, or returns `None` if it has more than `bytes_max`.
    ///
    /// # Errors
    /// The connection breaks, or the time limit of the request passes.
    pub async fn body(&mut self, bytes_max: usize) -> Result<Option<Bytes>, Error> {
        let mut body = BytesMut::new();
        let is_whole = self.read(&mut body, bytes_max).await?;
        Ok(is_whole.then(|| body.freeze()))
    }

    /// Reads the start of the body, and returns "responded with STATUS: BODY" as one short line.
    pub async fn describe(mut self) -> String {
        let mut body = String::from_utf8_lossy(&self.body_start().await).into_owned();
        // A server may quote the credentials that it has refused.
        let sent = self.authorization.as_ref();
        if let Some((_, credentials)) = sent.and_then(|value| value.to_str().ok()?.split_once(' '))
            && credentials.len() >= MASKED_BYTES_MIN
        {
            body = body.replace(credentials, "***");
        }
        let body = shown(&body);
        let colon = if body.is_empty() { "" } else { ": " };
        format!("responded with {}{colon}{body}", self.status())
    }

    /// Reads the start of the body, as far as it arrives.
    pub async fn body_start(&mut self) -> Bytes {
        let mut start = BytesMut::new();
        let _ = self.read(&mut start, READ_BYTES_MAX).await;
        start.freeze()
    }

    /// Returns whether the body has ended within `bytes_max`.
    async fn read(&mut self, body: &mut BytesMut, bytes_max: usize) -> Result<bool, Error> {
        while let Some(chunk) = self.inner.chunk().await? {
            body.extend_from_slice(&chunk);
            if body.len() > bytes_max {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns the start of a text as one line.
pub fn shown(text: &str) -> String {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    match words.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}...", drop_partial_word(&words[..end])),
        None => words,
    }
}

/// Parses seconds or a date (RFC 9110, 10.2.3).
fn parse_retry_after(value: &str, now: TimestampMs) -> Option<Duration> {
    if let Ok(seconds) = value.trim().parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = DateTime::parse_from_rfc2822(value.trim()).ok()?;
    let wait_ms = u64::try_from(date.timestamp_millis() - now.0).unwrap_or_default();
    Some(Duration::from_millis(wait_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        for (value, seconds) in [
            ("120", Some(120)),
            ("Wed, 21 Oct 2015 07:28:00 GMT", Some(5)),
            ("Wed, 21 Oct 2015 07:00:00 GMT", Some(0)),
            ("soon", None),
        ] {
            let wait = parse_retry_after(value, TimestampMs(1_445_412_475_000));
            assert_eq!(wait, seconds.map(Duration::from_secs), "{value}");
        }
    }

    #[test]
    fn a_long_response_is_not_truncated_within_a_secret() {
        let start = format!("{} Bearer ", "x".repeat(SHOWN_CHARACTERS_MAX - 20));
        assert_eq!(
            shown(&format!("{start}0123456789abcdef0123456789")),
            format!("{start}...")
        );
    }
}
