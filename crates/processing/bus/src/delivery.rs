//! Delivery of one event to an HTTP endpoint.

use crate::spec::{Http, Retry};
use bytes::Bytes;
use millstream_runtime::Runtime;
use millstream_task::secret::{Secrets, drop_partial_word};
use millstream_types::ErrorKind;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use reqwest::{Client, Response, StatusCode, redirect};
use std::time::Duration;

const BACKOFF_MIN: Duration = Duration::from_millis(200);
/// With this maximum, 185 attempts, the default limit, take more than 24 hours.
const BACKOFF_MAX: Duration = Duration::from_secs(12 * 60);
/// Maximum length of a response body in an error message.
const SHOWN_CHARACTERS_MAX: usize = 200;
/// Number of bytes to read from a response body, so that the connection can be reused.
const READ_BYTES_MAX: usize = 64 << 10;

/// Client for one endpoint.
#[derive(Clone)]
pub struct Delivery {
    client: Client,
    pub runtime: Runtime,
    http: Http,
    headers: HeaderMap,
    secrets: Secrets,
    content_type: &'static str,
    pub retry: Retry,
}

/// Result of one attempt. Messages name the endpoint and contain no secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attempt {
    Delivered,
    /// The endpoint rejects the event permanently.
    Rejected(String),
    /// The endpoint may accept the event later, after the given time if it sent one.
    Retriable(String, Option<Duration>),
}

impl Delivery {
    /// Creates a client for `http`, whose spec must be validated and whose variables must be
    /// resolved.
    pub fn new(
        runtime: Runtime,
        (http, secrets): (Http, Secrets),
        content_type: &'static str,
        retry: Retry,
    ) -> Result<Self, millstream_task::Error> {
        let timeout = Duration::from_millis(http.timeout_ms);
        // Following a redirect of a POST would drop the event or send it to an endpoint that nobody
        // configured.
        let client = Client::builder()
            .timeout(timeout)
            .redirect(redirect::Policy::none())
            .build();
        let client = client.map_err(|error| {
            millstream_task::Error::new(
                ErrorKind::Internal,
                format!("no HTTP client can be made: {error}"),
            )
        })?;
        let pair = |(name, value): (&String, &String)| {
            Some((
                name.parse::<HeaderName>().ok()?,
                HeaderValue::from_str(value).ok()?,
            ))
        };
        let headers = http.headers.iter().filter_map(pair).collect();
        Ok(Self {
            client,
            runtime,
            http,
            headers,
            secrets,
            content_type,
            retry,
        })
    }

    /// Maximum number of concurrent requests.
    pub const fn parallel(&self) -> usize {
        self.http.parallel
    }

    /// Returns the delay before the next attempt for an event of this age, or `None` if the event
    /// must be given up. `asked` is the delay that the endpoint asked for.
    pub fn retry_in(
        &self,
        attempts: u32,
        age: Duration,
        asked: Option<Duration>,
    ) -> Option<Duration> {
        let wait = asked.unwrap_or_else(|| delay(attempts, self.runtime.random.next_u64()));
        let is_over = attempts >= self.retry.attempts
            || age + wait > Duration::from_secs(self.retry.max_age_seconds);
        (!is_over).then_some(wait)
    }

    /// Posts one event. Cancel safe, but the endpoint may have accepted the event by then.
    pub async fn attempt(&self, body: Bytes) -> Attempt {
        let url = &self.http.url;
        let request = self
            .client
            .post(url)
            .header(CONTENT_TYPE, self.content_type)
            .headers(self.headers.clone())
            .body(body);
        let outcome = match request.send().await {
            Ok(response) => describe_response(url, response).await,
            Err(error) => Attempt::Retriable(
                format!(
                    "{url} can't be reached: {}",
                    root_cause(&error.without_url())
                ),
                None,
            ),
        };
        match outcome {
            Attempt::Delivered => Attempt::Delivered,
            Attempt::Rejected(reason) => Attempt::Rejected(self.secrets.mask_in(&reason)),
            Attempt::Retriable(reason, after) => {
                Attempt::Retriable(self.secrets.mask_in(&reason), after)
            }
        }
    }
}

/// Returns the delay after a number of attempts. It doubles with each attempt, and a quarter of it
/// is random to spread the retries.
fn delay(attempts: u32, draw: u64) -> Duration {
    let whole = BACKOFF_MIN
        .saturating_mul(
            1u32.checked_shl(attempts.saturating_sub(1))
                .unwrap_or(u32::MAX),
        )
        .min(BACKOFF_MAX);
    let quarter_ms = u64::try_from(whole.as_millis() / 4).unwrap_or(0);
    whole * 3 / 4 + Duration::from_millis(draw % (quarter_ms + 1))
}

async fn describe_response(url: &str, response: Response) -> Attempt {
    let status = response.status();
    let is_later = status.is_server_error()
        || matches!(
            status,
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS | StatusCode::TOO_EARLY
        );
    let seconds = response
        .headers()
        .get(RETRY_AFTER)
        .and_then(|value| value.to_str().ok()?.parse().ok());
    let body = body_excerpt(response).await;
    let said = if body.is_empty() {
        String::new()
    } else {
        format!(": {body}")
    };
    let reason = format!("{url} responded with {status}{said}");
    match (status.is_success(), is_later) {
        (true, _) => Attempt::Delivered,
        (false, false) => Attempt::Rejected(reason),
        (false, true) => Attempt::Retriable(
            reason,
            seconds.map(|seconds| Duration::from_secs(seconds).min(BACKOFF_MAX)),
        ),
    }
}

/// Returns the start of a response body as one line.
async fn body_excerpt(mut response: Response) -> String {
    let mut start = Vec::new();
    let mut read = 0;
    while let Ok(Some(chunk)) = response.chunk().await {
        read += chunk.len();
        if start.len() < SHOWN_CHARACTERS_MAX * 4 {
            start.extend_from_slice(&chunk);
        }
        if read > READ_BYTES_MAX {
            break;
        }
    }
    shown(&start)
}

fn shown(start: &[u8]) -> String {
    let words = String::from_utf8_lossy(start)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");
    match words.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}...", drop_partial_word(&words[..end])),
        None => words,
    }
}

fn root_cause(error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    let mut said = error.to_string();
    while let Some(source) = cause.source() {
        cause = source;
        said = format!("{error}: {source}");
    }
    said
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_attempts_last_for_a_day() {
        let retry = Retry::default();
        let shortest: Duration = (1..retry.attempts).map(|attempts| delay(attempts, 0)).sum();
        assert!(
            shortest >= Duration::from_secs(retry.max_age_seconds),
            "{shortest:?}"
        );
        assert_eq!(retry.max_age_seconds, 24 * 60 * 60);
        assert!(delay(u32::MAX, u64::MAX) <= BACKOFF_MAX && delay(1, 0) >= BACKOFF_MIN / 2);
    }

    #[test]
    fn a_long_response_is_not_truncated_within_a_secret() {
        let start = format!("{} Bearer ", "x".repeat(SHOWN_CHARACTERS_MAX - 20));
        assert_eq!(
            shown(format!("{start}0123456789abcdef0123456789").as_bytes()),
            format!("{start}...")
        );
    }
}
