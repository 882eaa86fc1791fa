//! The http sink connector, and its writer, which sends the batches of one partition in order.

use crate::post::{Origin, Post, Progress, posts, request_records_max};
use crate::settings::{Method, PostFormat, SinkSettings};
use async_trait::async_trait;
use millstream_connect::changes::Reader;
use millstream_connect::http::{self, Client, Request, StatusClass};
use millstream_connect::{
    About, Connector, Error, ErrorPolicy, Failure, Finding, LocalPath, Operator, OperatorError,
    Outcome, Report, SetupContext, Sink, SinkContext,
};
use millstream_record::Columns;
use millstream_runtime::Clock;
use millstream_sender::{Failures, Sender, Verdict};
use millstream_types::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

/// Number of batches that the previous writer may have sent without committing their offsets: those
/// since its last commit, and the one in progress.
const SENT_BEFORE_MAX: u32 = 2;

/// Sink connector that posts batches to a URL.
pub struct HttpSink;

#[async_trait]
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

    fn local_paths(&self, settings: &SinkSettings) -> Vec<LocalPath> {
        settings.tls.local_paths()
    }

    fn check(&self, settings: &SinkSettings) -> Result<(), Error> {
        settings.check()
    }

    /// Sends OPTIONS, which delivers nothing. A receiver may treat that method differently, and it
    /// may start later, so its answer is at most a warning.
    async fn probe(&self, settings: &SinkSettings, context: &SetupContext) -> Vec<Finding> {
        let mut client = match Client::for_probe(settings.endpoint(), context) {
            Ok(client) => client,
            Err(error) => return vec![Finding::error(error.to_string())],
        };
        let request = Request {
            method: http::Method::OPTIONS,
            headers: headers(settings).collect(),
            ..Request::default()
        };
        let reply = match client.send(request).await {
            Ok(reply) => reply,
            Err(failed) if failed.error.kind == ErrorKind::Invalid => {
                return vec![Finding::error(failed.error.message)];
            }
            Err(failed) => return vec![Finding::warning(failed.error.message)],
        };
        if !matches!(
            reply.response.status().as_u16(),
            300..=399 | 401 | 403 | 407
        ) {
            return Vec::new();
        }
        let error = reply.error().await;
        vec![Finding::warning(format!("in a test with OPTIONS, {error}"))]
    }
}

impl Sink for HttpSink {
    fn writer(
        &self,
        settings: &Arc<SinkSettings>,
        context: SinkContext,
    ) -> Result<Box<dyn Operator>, Error> {
        let client = Client::new(settings.endpoint(), &context)?;
        let reader = Reader::new(&context.topic, &context.schemas);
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
            reader,
            client,
            sender: context.outgoing.sender,
            progress,
            has_advanced: false,
            attempt: Attempt::default(),
            started,
            sent_before: Some(SentBefore::default()),
            report: None,
        }))
    }
}

struct SinkOperator {
    settings: Arc<SinkSettings>,
    clock: Arc<dyn Clock>,
    origin: Origin,
    reader: Reader,
    client: Client,
    sender: Arc<Sender>,
    progress: Progress,
    /// Set after the receiver has accepted a request.
    has_advanced: bool,
    attempt: Attempt,
    started: Duration,
    /// Records that the previous writer may have sent. `None` after the receiver accepted the first
    /// new request.
    sent_before: Option<SentBefore>,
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
        let is_json = self.settings.format != PostFormat::Single;
        let decoded = is_json.then(|| self.reader.with_json_values(input));
        let input = decoded.as_deref().unwrap_or(input);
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
        if self.attempt.key != post.key {
            self.attempt = Attempt {
                key: post.key.clone(),
                ..Attempt::default()
            };
        }
        // All partitions of the connector share the health of its receiver.
        let health = self.sender.health();
        let connector = &self.origin.connector;
        let ticket = health.ticket(connector);
        let sent = self.client.send(request(&self.settings, post)).await;
        let reply =
            sent.inspect_err(|failed| self.attempt.may_be_accepted |= failed.may_have_arrived)?;
        match reply.class {
            StatusClass::Accepted => {
                self.sent_before = None;
                health.succeeded(connector, ticket, &self.attempt.failures);
                Ok(Delivery::Accepted)
            }
            StatusClass::Refused => Ok(Delivery::Refused(reply.describe().await)),
            StatusClass::Conflict => self.handle_conflict(post, reply.describe().await),
            StatusClass::Retry => {
                let blame = reply.response.blame();
                let now = self.clock.elapsed();
                let verdict = health.failed(connector, &mut self.attempt.failures, blame, now);
                if verdict == Verdict::BadRequest {
                    let note = " (in every attempt, while other requests succeeded)";
                    return Ok(Delivery::Refused(reply.describe().await + note));
                }
                self.attempt.may_be_accepted |= reply.response.status().is_server_error();
                Err(reply.error().await)
            }
            StatusClass::Stop(_) => Err(reply.error().await),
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

fn headers(settings: &SinkSettings) -> impl Iterator<Item = (&str, &str)> {
    let headers = settings.headers.iter();
    headers.map(|(name, value)| (name.as_str(), value.as_str()))
}

fn request<'a>(settings: &'a SinkSettings, post: &'a Post) -> Request<'a> {
    let content_type = match settings.format {
        PostFormat::JsonArray => "application/json",
        PostFormat::JsonLines => "application/x-ndjson",
        PostFormat::Single => &settings.content_type,
    };
    let mut all = vec![("content-type", content_type)];
    all.extend(headers(settings));
    all.push((settings.idempotency_header.as_str(), post.key.as_str()));
    Request {
        method: match settings.method {
            Method::Post => http::Method::POST,
            Method::Put => http::Method::PUT,
        },
        headers: all,
        body: post.body.clone(),
        takes_fields: settings.format == PostFormat::Single,
        ..Request::default()
    }
}
