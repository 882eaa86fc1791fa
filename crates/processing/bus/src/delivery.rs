//! Delivery of one event to an HTTP endpoint.

mod endpoint;
mod sender;

pub use endpoint::Endpoint;
pub use sender::Sender;

use crate::attempts::{self, FailedAttempt};
use crate::connection::Authorization;
use crate::route::Route;
use crate::rule::{Content, Identity};
use crate::spec::{self, Envelope, Input, Retry, Target};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use millstream_record::Columns;
use millstream_runtime::{Runtime, Shutdown};
use millstream_task::secret::drop_partial_word;
use millstream_types::TopicPartition;
use reqwest::header::{AUTHORIZATION, RETRY_AFTER};
use reqwest::{Request, Response};
use ring::digest;
use std::sync::Arc;
use std::time::Duration;

const BACKOFF_MIN: Duration = Duration::from_millis(200);
/// With this maximum, 185 attempts, the default limit, take more than 24 hours.
const BACKOFF_MAX: Duration = Duration::from_secs(12 * 60);
/// Maximum length of a response body in an error message.
const SHOWN_CHARACTERS_MAX: usize = 200;
/// Number of bytes to read from a response body, so that the connection can be reused.
const READ_BYTES_MAX: usize = 64 << 10;

/// Statuses below 500 that are retried: those of EventBridge, and the timeouts 408 and 425.
const RETRIED_STATUSES: [u16; 6] = [401, 407, 408, 409, 425, 429];
/// Longest time that a delivery waits for the record of a failed attempt.
const RECORD_TIME_MAX: Duration = Duration::from_secs(5);

/// Client for the events of one partition and one target.
pub struct Delivery {
    pub runtime: Runtime,
    route: Arc<Route>,
    partition: TopicPartition,
    retry: Retry,
}

/// A failed attempt.
struct Fault {
    reason: String,
    status: Option<u16>,
    is_final: bool,
    retry_after: Option<Duration>,
}

impl Fault {
    fn temporary(reason: impl ToString) -> Self {
        Self {
            reason: reason.to_string(),
            status: None,
            is_final: false,
            retry_after: None,
        }
    }

    fn permanent(reason: String) -> Self {
        Self {
            is_final: true,
            ..Self::temporary(reason)
        }
    }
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
    pub fn new(route: Arc<Route>, partition: TopicPartition) -> Self {
        Self {
            runtime: route.services.ports.runtime.clone(),
            retry: route.target().retry,
            route,
            partition,
        }
    }

    /// Maximum number of concurrent requests.
    pub fn parallel(&self) -> usize {
        match &self.route.target().to {
            Target::Http(http) => http.parallel,
            _ => spec::parallel(),
        }
    }

    /// Returns the delay before the next attempt for an event of this age, or `None` if the event
    /// must be given up. `asked` is the delay that the endpoint asked for.
    pub fn retry_in(
        &self,
        attempts: u32,
        age: Duration,
        asked: Option<Duration>,
    ) -> Option<Duration> {
        let wait = delay(attempts, self.runtime.random.next_u64()).max(asked.unwrap_or_default());
        let is_over = attempts >= self.retry.attempts
            || age + wait > Duration::from_secs(self.retry.max_age_seconds);
        (!is_over).then_some(wait)
    }

    /// Sends one event. Returns `None` if the rule stops while the event waits for the rate limit.
    /// Cancel safe, but the endpoint may have accepted the event by then.
    pub async fn attempt(&self, record: &Columns, shutdown: &Shutdown) -> Option<Attempt> {
        let fault = match self.send(record, shutdown).await {
            Ok(is_sent) => return is_sent.then_some(Attempt::Delivered),
            Err(fault) => fault,
        };
        tokio::select! {
            () = self.record_failure(record, &fault) => {}
            () = self.runtime.clock.sleep(RECORD_TIME_MAX) => {}
        }
        Some(if fault.is_final {
            Attempt::Rejected(fault.reason)
        } else {
            Attempt::Retriable(fault.reason, fault.retry_after)
        })
    }

    async fn send(&self, record: &Columns, shutdown: &Shutdown) -> Result<bool, Fault> {
        let Route { services, rule, .. } = &*self.route;
        let contents = self.route.contents(record, self.partition).await;
        let (output, mut failures) = contents.map_err(Fault::temporary)?;
        if let Some(failure) = failures.pop() {
            return Err(Fault::permanent(failure.message));
        }
        // A function has dropped the event.
        if output.records.is_empty() {
            return Ok(true);
        }
        let body = Bytes::copy_from_slice(output.records.values.get(0).unwrap_or_default());
        let endpoint = Endpoint::look_up(&services.ports, &self.route.target().to);
        let endpoint = endpoint.and_then(|endpoint| endpoint.resolve(&services.ports, &rule.name));
        let (endpoint, secrets) = endpoint.map_err(Fault::temporary)?;
        let sent = async {
            let client = services.sender.client().map_err(Fault::temporary)?;
            let event = rule.envelope.wrap(record.values.get(0).unwrap_or_default());
            let request = endpoint.request(&client, &event, body, self.content_type());
            let mut request = request.map_err(Fault::permanent)?;
            let token = self
                .authorize(&endpoint, &mut request)
                .await
                .map_err(Fault::temporary)?;
            tokio::select! {
                biased;
                () = self.pace(&endpoint) => {}
                () = shutdown.requested() => return Ok(false),
            }
            let seconds = self.runtime.clock.now().0 / 1000;
            endpoint
                .sign(&mut request, || self.message_id(record), seconds)
                .map_err(Fault::permanent)?;
            let sent = exchange(&client, request, &endpoint.http.url, seconds).await;
            if let (
                Err(Fault {
                    status: Some(401 | 407),
                    ..
                }),
                Some(token),
                Some(connection),
            ) = (&sent, token, &endpoint.http.connection)
            {
                services.sender.revoke(connection, &token).await;
            }
            sent.map(|()| true)
        };
        sent.await.map_err(|fault: Fault| Fault {
            reason: secrets.mask_in(&fault.reason),
            ..fault
        })
    }

    /// Adds the OAuth token of the endpoint's connection to a request, and returns it.
    async fn authorize(
        &self,
        endpoint: &Endpoint,
        request: &mut Request,
    ) -> Result<Option<String>, String> {
        let authorization = endpoint.credentials.as_ref().map(|one| &one.authorization);
        let (Some(name), Some(oauth @ Authorization::Oauth { .. })) =
            (&endpoint.http.connection, authorization)
        else {
            return Ok(None);
        };
        let token = self
            .route
            .services
            .sender
            .token(name, oauth, self.runtime.clock.as_ref())
            .await?;
        endpoint::set_header(request, "authorization", &format!("Bearer {token}"))?;
        Ok(Some(token))
    }

    async fn pace(&self, endpoint: &Endpoint) {
        let Some(rate) = endpoint.http.rate_per_second else {
            return;
        };
        let limit = match &endpoint.call {
            Some(call) => call.name.clone(),
            None => self.target_name(),
        };
        self.route
            .services
            .sender
            .pace(&limit, rate, self.runtime.clock.as_ref())
            .await;
    }

    fn target_name(&self) -> String {
        format!("{}/{}", self.route.rule.name, self.route.target().id)
    }

    fn content_type(&self) -> &'static str {
        let rule = &self.route.rule;
        match (&rule.input, rule.envelope, &self.route.target().content) {
            (Input::Bus(_), Envelope::CloudEvents, Content::Event) => {
                "application/cloudevents+json"
            }
            _ => "application/json",
        }
    }

    /// Returns an id that all attempts for an event and a target have in common.
    fn message_id(&self, record: &Columns) -> String {
        let mut hash = digest::Context::new(&digest::SHA256);
        hash.update(self.target_name().as_bytes());
        hash.update(record.values.get(0).unwrap_or_default());
        if let Input::Topic(_) = self.route.rule.input {
            hash.update(format!("{}@{}", self.partition, record.offsets[0]).as_bytes());
        }
        format!(
            "msg_{}",
            BASE64_URL_SAFE_NO_PAD.encode(&hash.finish().as_ref()[..18])
        )
    }

    async fn record_failure(&self, record: &Columns, fault: &Fault) {
        let Route { services, rule, .. } = &*self.route;
        let Input::Bus(bus) = &rule.input else { return };
        let now = self.runtime.clock.now();
        let attempt = FailedAttempt {
            time: attempts::format_time(now.0),
            rule: rule.name.clone(),
            target: self.route.target().id.clone(),
            status: fault.status,
            error: fault.reason.clone(),
        };
        let key = attempts::key(bus, &Identity::of(record.values.get(0)).id);
        if let Err(error) = attempt
            .store(services.ports.topics.as_ref(), &key, now)
            .await
        {
            tracing::warn!(%error, "a failed attempt of a rule could not be stored for traces");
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

/// Sends a request. `now` is in seconds since the Unix epoch.
async fn exchange(
    client: &reqwest::Client,
    request: Request,
    url: &str,
    now: i64,
) -> Result<(), Fault> {
    let authorization = request.headers().get(AUTHORIZATION).cloned();
    let response = client.execute(request).await.map_err(|error| {
        Fault::temporary(format!(
            "{url} can't be reached: {}",
            root_cause(&error.without_url())
        ))
    })?;
    let status = response.status();
    let seconds: Option<i64> = response.headers().get(RETRY_AFTER).and_then(|value| {
        let text = value.to_str().ok()?;
        let date = chrono::DateTime::parse_from_rfc2822(text).ok();
        date.map(|date| (date.timestamp() - now).max(0))
            .or_else(|| text.parse().ok())
    });
    let body = body_start(response).await;
    if status.is_success() {
        return Ok(());
    }
    let mut body = shown(&body);
    // An endpoint may quote the credentials that it has refused.
    if let Some((_, credentials)) = authorization
        .as_ref()
        .and_then(|value| value.to_str().ok()?.split_once(' '))
    {
        body = body.replace(credentials, "***");
    }
    let colon = if body.is_empty() { "" } else { ": " };
    let is_retried = status.is_server_error() || RETRIED_STATUSES.contains(&status.as_u16());
    Err(Fault {
        reason: format!("{url} responded with {status}{colon}{body}"),
        status: Some(status.as_u16()),
        // As in EventBridge, a negative delay ends the retries.
        is_final: !is_retried || seconds.is_some_and(i64::is_negative),
        retry_after: seconds
            .map(|seconds| Duration::from_secs(seconds.unsigned_abs()).min(BACKOFF_MAX)),
    })
}

async fn body_start(mut response: Response) -> Vec<u8> {
    let mut start = Vec::new();
    while start.len() <= READ_BYTES_MAX
        && let Ok(Some(chunk)) = response.chunk().await
    {
        start.extend_from_slice(&chunk);
    }
    start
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
