//! The http sink connector, and its writer, which sends the batches of one partition in order.

use crate::post::{Origin, Post, Progress, StatusClass, classify, posts, request_records_max};
use crate::settings::{Method, PostFormat, SinkSettings};
use async_trait::async_trait;
use millstream_connect::{
    About, Connector, Error, ErrorPolicy, Failure, LocalPath, Operator, OperatorError, Outcome,
    Outgoing, Report, Sink, SinkContext,
};
use millstream_record::Columns;
use millstream_runtime::Clock;
use millstream_sender::{
    Connection, Error as SendError, Failures, Response, Sender, Url, Verdict, header,
};
use millstream_types::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// Upper limit for `retry-after`.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(900);
/// Number of batches that the previous writer may have sent without committing their offsets: those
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
    fn writer(
        &self,
        settings: &Arc<SinkSettings>,
        context: SinkContext,
    ) -> Result<Box<dyn Operator>, Error> {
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
        Ok(Box::new(SinkOperator {
            settings: settings.clone(),
            clock: context.runtime.clock,
            origin,
            outgoing: context.outgoing,
            was_token_refused: false,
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

struct SinkOperator {
    settings: Arc<SinkSettings>,
    clock: Arc<dyn Clock>,
    origin: Origin,
    outgoing: Outgoing,
    /// Set if the last response refused an OAuth token.
    was_token_refused: bool,
    progress: Progress,
    /// Set after the receiver has accepted a request.
    has_advanced: bool,
    attempt: Attempt,
    started: Duration,
    /// Records that the previous writer may have sent. `None` after the receiver accepted the first
    /// new request.
    sent_before: Option<SentBefore>,
    /// No request is sent before this time (Retry-After).
    not_before: Duration,
    report: Option<Report>,
}

/// Records that the previous writer may have sent without committing their offsets.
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
    failures: Failures,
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
impl Operator for SinkOperator {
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
            let sent = self.send(&post).await;
            let message = match sent.map_err(|error| self.with_place(error, input, &post))? {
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

impl SinkOperator {
    /// Names the records of a request that is retried.
    fn with_place(&self, error: OperatorError, input: &Columns, post: &Post) -> OperatorError {
        if !error.kind.is_retriable() {
            return error;
        }
        let Origin {
            topic, partition, ..
        } = &self.origin;
        let first = input.offsets[post.indexes[0] as usize];
        let message = format!(
            "{error} (offsets {first} to {} of {topic}-{partition})",
            post.last
        );
        OperatorError::new(error.kind, message)
    }

    /// Sends one request. All retries use the same key.
    async fn send(&mut self, post: &Post) -> Result<Delivery, OperatorError> {
        self.check_retry_after()?;
        if self.attempt.key != post.key {
            self.attempt = Attempt {
                key: post.key.clone(),
                ..Attempt::default()
            };
        }
        let Some(name) = &self.settings.connection else {
            return self.deliver(post, None).await;
        };
        // A changed connection applies to the next request.
        let (connection, secrets) = self.outgoing.connection(name)?;
        match self.deliver(post, Some(&connection)).await {
            Ok(Delivery::Accepted) => Ok(Delivery::Accepted),
            Ok(Delivery::Refused(message)) => Ok(Delivery::Refused(secrets.mask_in(&message))),
            Ok(Delivery::AllRefused(message)) => {
                Ok(Delivery::AllRefused(secrets.mask_in(&message)))
            }
            Err(error) => Err(OperatorError::new(
                error.kind,
                secrets.mask_in(&error.message),
            )),
        }
    }

    async fn deliver(
        &mut self,
        post: &Post,
        connection: Option<&Connection>,
    ) -> Result<Delivery, OperatorError> {
        // All partitions of the connector share the health of its receiver.
        let sender = self.outgoing.sender.clone();
        let health = sender.health();
        let ticket = health.ticket(&self.origin.connector);
        let sent = request(&sender, &self.settings, post, connection).await;
        let response = sent.map_err(|error| self.explain(&error))?;
        let status = response.status();
        // A token can end before its time, so only the refusal of a new one stops the sink.
        let was_refused =
            std::mem::replace(&mut self.was_token_refused, response.is_token_refused());
        let class = if self.was_token_refused && !was_refused {
            StatusClass::Retry
        } else {
            classify(status.as_u16())
        };
        match class {
            StatusClass::Accepted => {
                self.sent_before = None;
                health.succeeded(&self.origin.connector, ticket, &self.attempt.failures);
                Ok(Delivery::Accepted)
            }
            StatusClass::Refused => Ok(Delivery::Refused(describe(response).await)),
            StatusClass::Conflict => self.handle_conflict(post, describe(response).await),
            StatusClass::Retry => {
                let verdict = health.failed(
                    &self.origin.connector,
                    &mut self.attempt.failures,
                    response.blame(),
                    self.clock.elapsed(),
                );
                if verdict == Verdict::BadRequest {
                    let note = " (in every attempt, while other requests succeeded)";
                    return Ok(Delivery::Refused(describe(response).await + note));
                }
                self.attempt.may_be_accepted |= status.is_server_error();
                let wait = response.retry_after(RETRY_AFTER_MAX).unwrap_or_default();
                self.not_before = self.clock.elapsed() + wait;
                let told = if wait.is_zero() {
                    String::new()
                } else {
                    format!(" (Retry-After: {} s)", wait.as_secs())
                };
                let message = describe(response).await + &told;
                Err(OperatorError::new(ErrorKind::Unavailable, message))
            }
            StatusClass::Stop(kind) => {
                let to = response
                    .headers()
                    .get(header::LOCATION)
                    .and_then(|to| origin_of(to.to_str().ok()?))
                    .map(|to| format!(" (redirect to {to})"))
                    .unwrap_or_default();
                let message = describe(response).await;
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
        // The previous writer sent its last request before this writer started.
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

    /// Returns the error of a request without a response, and notes whether it may have arrived.
    fn explain(&mut self, error: &SendError) -> OperatorError {
        self.attempt.may_be_accepted |=
            matches!(error, SendError::Timeout | SendError::Interrupted(_));
        let message = if *error == SendError::Timeout {
            format!(
                "the receiver did not respond within {} ms (timeout_ms): the request is retried with the same key",
                self.settings.timeout_ms
            )
        } else {
            format!("the request failed: {error}")
        };
        OperatorError::new(error.kind(), message)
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
    Some(Url::parse(url).ok()?.origin().ascii_serialization())
}

async fn request(
    sender: &Sender,
    settings: &SinkSettings,
    post: &Post,
    connection: Option<&Connection>,
) -> Result<Response, SendError> {
    let method = match settings.method {
        Method::Post => millstream_sender::Method::POST,
        Method::Put => millstream_sender::Method::PUT,
    };
    let content_type = match settings.format {
        PostFormat::JsonArray => "application/json",
        PostFormat::JsonLines => "application/x-ndjson",
        PostFormat::Single => &settings.content_type,
    };
    let url = Url::parse(&settings.url)
        .map_err(|error| SendError::Refused(format!("the URL is invalid: {error}")))?;
    let mut request = sender.request(method, url, Duration::from_millis(settings.timeout_ms))?;
    request.set_header("content-type", content_type)?;
    for (name, value) in &settings.headers {
        request.set_header(name, value)?;
    }
    request.set_header(&settings.idempotency_header, &post.key)?;
    let extended = connection
        .filter(|_| settings.format == PostFormat::Single)
        .and_then(|connection| connection.with_fields(&post.body));
    request.set_body(extended.unwrap_or_else(|| post.body.clone().into()));
    if let (Some(name), Some(connection)) = (&settings.connection, connection) {
        sender.authorize(&mut request, name, connection).await?;
    }
    sender.send(request).await
}

async fn describe(response: Response) -> String {
    let description = response.describe().await;
    format!("the receiver {description}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_shown_without_secrets() {
        assert_eq!(
            origin_of("https://me:word@example.com:8443/token?a=b").unwrap(),
            "https://example.com:8443"
        );
    }
}
