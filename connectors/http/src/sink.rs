//! The http sink connector, and its worker, which sends the batches of one partition in order.

use crate::post::{
    Origin, Post, Progress, StatusClass, classify, posts, request_records_max, retry_after,
};
use crate::settings::{Method, PostFormat, SinkSettings};
use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, ErrorPolicy, Failure, LocalPath, Operator, OperatorError, Outcome,
    Report, Sink, SinkContext, drop_partial_word,
};
use millstream_record::Columns;
use millstream_runtime::Clock;
use millstream_types::ErrorKind;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, LOCATION, RETRY_AFTER};
use reqwest::{Client, Response, redirect};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of bytes of a response that error messages show.
const RESPONSE_BYTES_MAX: usize = 300;
/// Upper limit for `retry-after`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(900);
/// Number of batches that the previous worker may have sent without committing their offsets: those
/// since its last commit, and the one in progress.
const SENT_BEFORE_MAX: u32 = 2;

/// Sink connector that posts batches to a URL.
pub struct HttpSink;

impl Connector for HttpSink {
    type Settings = SinkSettings;

    fn about(&self) -> About {
        About {
            name: "http-sink",
            version: env!("CARGO_PKG_VERSION"),
            summary: "Sends records to a URL as a JSON array, JSON lines or one by one, in order, at least once. The error policy decides about records that the receiver rejects; temporary failures are retried.",
            one_topic: false,
            needs_admin: true,
            secret_fields: &[],
        }
    }

    fn local_paths(&self, _: &SinkSettings) -> Vec<LocalPath> {
        Vec::new()
    }

    fn check(&self, settings: &SinkSettings) -> Result<(), Error> {
        settings.check()
    }
}

impl Sink for HttpSink {
    fn worker(
        &self,
        settings: &Arc<SinkSettings>,
        context: SinkContext,
    ) -> Result<Box<dyn Operator>, Error> {
        let client = Client::builder()
            .timeout(Duration::from_millis(settings.timeout_ms))
            .redirect(redirect::Policy::none())
            .default_headers(headers(settings)?)
            .build()
            .map_err(|error| {
                Error::external(
                    ErrorKind::Internal,
                    format!("could not make an HTTP client: {error}"),
                )
            })?;
        let idempotency =
            HeaderName::from_bytes(settings.idempotency_header.as_bytes()).map_err(|error| {
                Error::external(
                    ErrorKind::Invalid,
                    format!("settings.idempotency_header: {error}"),
                )
            })?;
        let origin = Origin {
            connector: context.connector,
            topic: context.topic,
            topic_id: context.topic_id,
            partition: context.partition,
        };
        let progress = Progress {
            stops_at_failure: context.policy == ErrorPolicy::Fail,
            ..Progress::default()
        };
        let started = context.runtime.clock.elapsed();
        Ok(Box::new(HttpSender {
            settings: settings.clone(),
            clock: context.runtime.clock,
            origin,
            client,
            idempotency,
            progress,
            has_advanced: false,
            attempt: Attempt::default(),
            started,
            sent_before: Some(SentBefore::default()),
            not_before: Duration::ZERO,
            report: None,
        }))
    }
}

fn headers(settings: &SinkSettings) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    let content_type = match settings.format {
        PostFormat::JsonArray => "application/json",
        PostFormat::JsonLines => "application/x-ndjson",
        PostFormat::Single => &settings.content_type,
    };
    let given = settings
        .headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()));
    for (name, value) in [(CONTENT_TYPE.as_str(), content_type)]
        .into_iter()
        .chain(given)
    {
        let wrong = |error: String| {
            Error::external(
                ErrorKind::Invalid,
                format!("header {name:?} can't be sent: {error}"),
            )
        };
        let name =
            HeaderName::from_bytes(name.as_bytes()).map_err(|error| wrong(error.to_string()))?;
        // Do not show the value, because it may be a secret.
        let mut value = HeaderValue::from_str(value).map_err(|error| wrong(error.to_string()))?;
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    Ok(headers)
}

struct HttpSender {
    settings: Arc<SinkSettings>,
    clock: Arc<dyn Clock>,
    origin: Origin,
    client: Client,
    idempotency: HeaderName,
    progress: Progress,
    /// Set after the receiver has accepted a request.
    has_advanced: bool,
    attempt: Attempt,
    started: Duration,
    /// Records that the previous worker may have sent. `None` after the receiver accepted the first
    /// new request.
    sent_before: Option<SentBefore>,
    /// No request is sent before this time (Retry-After).
    not_before: Duration,
    report: Option<Report>,
}

/// Records that the previous worker may have sent without committing their offsets.
#[derive(Debug, Default)]
struct SentBefore {
    batches: u32,
    /// Offset after the last of these records.
    end: i64,
}

/// Attempts to send one request.
#[derive(Debug, Default)]
struct Attempt {
    key: String,
    /// Set after an attempt without a response or with a server error: the receiver may have
    /// processed the request.
    may_be_accepted: bool,
    /// Time of the first 409.
    conflict_since: Option<Duration>,
}

/// Final result of a request.
enum Delivery {
    Accepted,
    /// The receiver rejects at least one record.
    Refused(String),
    /// The receiver rejects every record.
    AllRefused(String),
}

#[async_trait]
impl Operator for HttpSender {
    fn report_to(&mut self, report: Report) {
        self.report = Some(report);
    }

    fn begin_batch(&mut self, records: &Columns) -> usize {
        if let (Some(before), Some(last)) = (&mut self.sent_before, records.offsets.last()) {
            before.extend(*last);
        }
        request_records_max(&self.settings)
    }

    async fn process(&mut self, input: &Columns) -> Result<Outcome, OperatorError> {
        let first = input.offsets.first().copied().unwrap_or_default();
        self.progress.refused = self.progress.refused.split_off(&first);
        let (posts, mut failures) = posts(&self.settings, &self.origin, input, &self.progress);
        for post in posts {
            let message = match self.send(&post).await? {
                Delivery::Accepted => {
                    // The results of a transform share the offset of their input.
                    let next = post.indexes.last().map_or(0, |at| *at as usize + 1);
                    let is_complete = input.offsets.get(next) != Some(&post.last);
                    let sent_to = post.last + i64::from(is_complete);
                    self.has_advanced |= sent_to > self.progress.sent_to;
                    self.progress.sent_to = sent_to;
                    continue;
                }
                // The task then retries smaller batches to find the rejected record.
                Delivery::Refused(message) if post.indexes.len() > 1 => {
                    return Err(OperatorError::new(ErrorKind::Guest, message));
                }
                Delivery::Refused(message) | Delivery::AllRefused(message) => message,
            };
            for place in &post.indexes {
                self.progress
                    .refused
                    .insert(input.offsets[*place as usize], message.clone());
                failures.push(Failure {
                    input: *place,
                    message: message.clone(),
                });
            }
            if self.progress.stops_at_failure {
                break;
            }
        }
        Ok(Outcome {
            outputs: Vec::new(),
            failures,
        })
    }

    fn has_advanced(&mut self) -> bool {
        std::mem::take(&mut self.has_advanced)
    }
}

impl HttpSender {
    /// Sends one request. All retries use the same key.
    async fn send(&mut self, post: &Post) -> Result<Delivery, OperatorError> {
        self.check_retry_after()?;
        if self.attempt.key != post.key {
            self.attempt = Attempt {
                key: post.key.clone(),
                ..Attempt::default()
            };
        }
        let request = match self.settings.method {
            Method::Post => self.client.post(&self.settings.url),
            Method::Put => self.client.put(&self.settings.url),
        };
        let sent = request
            .header(self.idempotency.clone(), &post.key)
            .body(post.body.clone())
            .send()
            .await;
        let response = match sent {
            Ok(response) => response,
            Err(error) => {
                self.attempt.may_be_accepted |= !error.is_connect();
                return Err(self.explain(error));
            }
        };
        let status = response.status();
        let headers = response.headers().clone();
        let answered = |text: &str| {
            let colon = if text.is_empty() { "" } else { ": " };
            format!("the receiver responded with {status}{colon}{text}")
        };
        match classify(status.as_u16()) {
            StatusClass::Accepted => {
                self.sent_before = None;
                Ok(Delivery::Accepted)
            }
            StatusClass::Refused => Ok(Delivery::Refused(answered(&body_excerpt(response).await))),
            StatusClass::Conflict => {
                self.handle_conflict(post, answered(&body_excerpt(response).await))
            }
            StatusClass::Retry => {
                self.attempt.may_be_accepted |= status.is_server_error();
                let wait = headers
                    .get(RETRY_AFTER)
                    .and_then(|after| retry_after(after.to_str().ok()?, self.clock.now()));
                let wait = wait.unwrap_or_default().min(RETRY_AFTER_MAX);
                self.not_before = self.clock.elapsed() + wait;
                let told = if wait.is_zero() {
                    String::new()
                } else {
                    format!(" (Retry-After: {} s)", wait.as_secs())
                };
                Err(OperatorError::new(
                    ErrorKind::Unavailable,
                    answered(&body_excerpt(response).await) + &told,
                ))
            }
            StatusClass::Stop(kind) => {
                let to = headers
                    .get(LOCATION)
                    .and_then(|to| origin_of(to.to_str().ok()?));
                let to = to
                    .map(|to| format!(" (redirect to {to})"))
                    .unwrap_or_default();
                let message = answered(&body_excerpt(response).await);
                Err(OperatorError::new(
                    kind,
                    format!("{message}{to}; correct the connector's settings and resume"),
                ))
            }
        }
    }

    /// Handles a 409 response, which may mean that the receiver still processes an earlier request
    /// with the same key. In that case a retry returns the result.
    fn handle_conflict(&mut self, post: &Post, message: String) -> Result<Delivery, OperatorError> {
        let now = self.clock.elapsed();
        let timeout = Duration::from_millis(self.settings.timeout_ms);
        let since = *self.attempt.conflict_since.get_or_insert(now);
        // The previous worker sent its last request before this worker started.
        let sent = if self.attempt.may_be_accepted {
            since
        } else {
            self.started
        };
        if now < sent + timeout {
            let message = format!(
                "{message}; an earlier attempt may have delivered the request, so it is retried with the same key for {} ms",
                self.settings.timeout_ms
            );
            return Err(OperatorError::new(ErrorKind::Unavailable, message));
        }
        let is_sent_before = self
            .sent_before
            .as_ref()
            .is_some_and(|before| post.last < before.end);
        if !self.attempt.may_be_accepted && !is_sent_before {
            return Ok(Delivery::AllRefused(message));
        }
        // The response is left out, because it may repeat a secret.
        let notice = format!(
            "the request with the key {} got status 409 and counts as delivered by an earlier attempt: check that the receiver has its records",
            post.key
        );
        tracing::warn!(connector = %self.origin.connector, "{notice}");
        if let Some(report) = &self.report {
            report.notice(notice);
        }
        Ok(Delivery::Accepted)
    }

    /// Returns an error until the receiver's `Retry-After` delay has passed. This does not sleep,
    /// so that the connector can be stopped in the meantime.
    fn check_retry_after(&self) -> Result<(), OperatorError> {
        let left = self.not_before.saturating_sub(self.clock.elapsed());
        if left.is_zero() {
            return Ok(());
        }
        let message = format!(
            "the receiver accepts the next request in {} s (Retry-After)",
            left.as_secs() + 1
        );
        Err(OperatorError::new(ErrorKind::Unavailable, message))
    }

    fn explain(&self, error: reqwest::Error) -> OperatorError {
        let message = if error.is_timeout() {
            format!(
                "the receiver did not respond within {} ms (timeout_ms): the request is retried with the same key",
                self.settings.timeout_ms
            )
        } else {
            // The URL is removed, because it may contain a secret.
            format!("the request failed: {}", error_chain(&error.without_url()))
        };
        OperatorError::new(ErrorKind::Unavailable, message)
    }
}

impl SentBefore {
    /// Adds a batch, unless the limit is reached.
    fn extend(&mut self, last: i64) {
        if self.batches < SENT_BEFORE_MAX {
            self.batches += 1;
            self.end = last + 1;
        }
    }
}

/// Returns the scheme, host and port of a URL. All its other parts may be secret.
fn origin_of(url: &str) -> Option<String> {
    Some(
        reqwest::Url::parse(url)
            .ok()?
            .origin()
            .ascii_serialization(),
    )
}

/// Returns the start of a response body as one line.
async fn body_excerpt(mut response: Response) -> String {
    let mut body = Vec::new();
    while body.len() <= RESPONSE_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend_from_slice(&chunk);
    }
    shown(&body)
}

fn shown(body: &[u8]) -> String {
    let line = String::from_utf8_lossy(&body[..body.len().min(RESPONSE_BYTES_MAX)])
        .replace(['\n', '\r'], " ");
    if body.len() > RESPONSE_BYTES_MAX {
        format!("{}...", drop_partial_word(&line))
    } else {
        line
    }
}

/// Formats an error with its sources. The innermost one names the actual cause ("connection
/// refused").
fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(inner) = cause {
        text = format!("{text}: {inner}");
        cause = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_response_is_not_truncated_within_a_secret() {
        let start = format!("{} Bearer ", "x".repeat(RESPONSE_BYTES_MAX - 20));
        assert_eq!(
            shown(format!("{start}0123456789abcdef0123456789").as_bytes()),
            format!("{start}...")
        );
    }

    #[test]
    fn a_redirect_is_shown_without_secrets() {
        assert_eq!(
            origin_of("https://me:word@example.com:8443/token?a=b").unwrap(),
            "https://example.com:8443"
        );
    }
}
