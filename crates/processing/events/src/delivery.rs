//! Delivery of one event to an HTTP endpoint.

mod endpoint;

pub use endpoint::Endpoint;

use crate::attempts::{self, FailedAttempt};
use crate::route::Route;
use crate::rule::{Content, Identity};
use crate::spec::{self, Envelope, Input, Retry, Target};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use millstream_record::Columns;
use millstream_runtime::{Backoff, Runtime, Shutdown};
use millstream_sender::{Blame, Error as SendError, Response, header};
use millstream_types::TopicPartition;
use ring::digest;
use std::sync::Arc;
use std::time::Duration;

/// With this maximum, 185 attempts, the default limit, take more than 24 hours.
const BACKOFF_MAX: Duration = Duration::from_secs(12 * 60);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), BACKOFF_MAX);

/// Further statuses that are retried: those of EventBridge, and 425 (too early).
const RETRIED_STATUSES: [u16; 4] = [401, 407, 409, 425];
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
    blame: Blame,
    is_final: bool,
    retry_after: Option<Duration>,
}

impl Fault {
    fn temporary(reason: impl ToString) -> Self {
        Self {
            reason: reason.to_string(),
            status: None,
            blame: Blame::None,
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

    fn unanswered(url: &str, error: SendError) -> Self {
        match error {
            SendError::Refused(reason) => Self::permanent(reason),
            SendError::Token(reason) => Self::temporary(reason),
            SendError::Unreachable(_) | SendError::Timeout | SendError::Interrupted(_) => Self {
                blame: error.blame(),
                ..Self::temporary(format!("{url} can't be reached: {error}"))
            },
        }
    }

    async fn refused(url: &str, response: Response) -> Self {
        let status = response.status().as_u16();
        let is_retried = response.is_temporary() || RETRIED_STATUSES.contains(&status);
        // As in EventBridge, a negative delay ends the retries.
        let delay = response.headers().get(header::RETRY_AFTER);
        let seconds = delay.and_then(|value| value.to_str().ok()?.parse::<i64>().ok());
        let retry_after = response.retry_after(BACKOFF_MAX);
        let blame = response.blame();
        let description = response.describe().await;
        Self {
            reason: format!("{url} {description}"),
            status: Some(status),
            blame,
            is_final: !is_retried || seconds.is_some_and(i64::is_negative),
            retry_after,
        }
    }
}

/// Result of one attempt. Messages name the endpoint and contain no secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attempt {
    Delivered,
    /// The endpoint rejects the event permanently.
    Rejected(String),
    /// The endpoint may accept the event later.
    Retriable {
        reason: String,
        blame: Blame,
        /// Delay that the endpoint asked for.
        asked: Option<Duration>,
    },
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
            Attempt::Retriable {
                reason: fault.reason,
                blame: fault.blame,
                asked: fault.retry_after,
            }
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
        let endpoint = Endpoint::look_up(&*services.ports.connections, &self.route.target().to);
        let endpoint =
            endpoint.and_then(|endpoint| endpoint.resolve(&services.ports.environment, &rule.name));
        let (endpoint, secrets) = endpoint.map_err(Fault::temporary)?;
        let sender = &services.ports.sender;
        let json = self
            .route
            .values
            .json(record, 0)
            .map_err(Fault::temporary)?;
        let sent = async {
            let event = rule.envelope.wrap(&json);
            let mut request = endpoint.request(sender, &event, body, self.content_type())?;
            if let (Some(name), Some(connection)) =
                (&endpoint.http.connection, &endpoint.credentials)
            {
                sender.authorize(&mut request, name, connection).await?;
            }
            tokio::select! {
                biased;
                () = self.pace(&endpoint) => {}
                () = shutdown.requested() => return Ok(None),
            }
            let seconds = self.runtime.clock.now().0 / 1000;
            endpoint.sign(&mut request, || self.message_id(record), seconds)?;
            sender.send(request).await.map(Some)
        };
        let fault = match sent.await {
            Ok(None) => return Ok(false),
            Ok(Some(mut response)) if response.status().is_success() => {
                // The connection is reused only after the body.
                response.body_start().await;
                return Ok(true);
            }
            Ok(Some(response)) => Fault::refused(&endpoint.http.url, response).await,
            Err(error) => Fault::unanswered(&endpoint.http.url, error),
        };
        Err(Fault {
            reason: secrets.mask_in(&fault.reason),
            ..fault
        })
    }

    async fn pace(&self, endpoint: &Endpoint) {
        let Some(rate) = endpoint.http.rate_per_second else {
            return;
        };
        let limit = match &endpoint.call {
            Some(call) => call.name.clone(),
            None => self.target_name(),
        };
        self.route.services.ports.sender.pace(&limit, rate).await;
    }

    /// Names an event in messages.
    pub fn name(&self, record: &Columns) -> String {
        match &self.route.rule.input {
            Input::Bus(_) => format!("event {:?}", Identity::of(record.values.get(0)).id),
            Input::Topic(topic) => {
                let partition = self.partition.partition;
                format!("offset {} of {topic}-{partition}", record.offsets[0])
            }
        }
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
    Backoff::jitter(BACKOFF.delay(attempts.saturating_sub(1)), 25, draw)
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
        assert!(delay(u32::MAX, u64::MAX) <= BACKOFF_MAX && delay(1, 0) >= BACKOFF.delay(0) / 2);
    }
}
