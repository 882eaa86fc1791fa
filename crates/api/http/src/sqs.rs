//! Amazon SQS's standard queues, in AWS's JSON 1.0 protocol. Where SQS's text of an error is known,
//! it is used unchanged, because clients match on it.

mod attributes;
mod batch;
mod copies;
pub mod declared;
mod error;
mod management;
mod message;
mod move_tasks;
mod mover;
mod receive;
pub mod retention;
mod send;
mod settle;
mod tags;

pub use error::{error_response, refuse_xml_protocol};
pub use management::finish_queue_deletions;

use crate::aws::{Answer, AwsError, Call, Service, TARGET_HEADER, header_text};
use crate::v1::queues::Queue;
use axum::http::HeaderMap;
use millstream_access::{Right, SIGV4_SCHEME};
use millstream_events::WorkQueue;
use millstream_events::envelope::ACCOUNT;
use std::ops::RangeInclusive;

pub const CONTENT_TYPE: &str = "application/x-amz-json-1.0";
const DELAY_SECONDS: RangeInclusive<u32> = 0..=900;
const VISIBILITY_SECONDS: RangeInclusive<u32> = 0..=43_200;
const WAIT_SECONDS: RangeInclusive<u32> = 0..=20;

/// A right on the topic of a queue.
type Need = fn(&str) -> Right<'_>;
const DESCRIBE: Need = |topic| Right::Describe(topic);
const READ: Need = |topic| Right::Read(topic);
const WRITE: Need = |topic| Right::Write(topic);

/// Returns whether a request sends, receives or settles messages, with a signature or without
/// credentials. It waits for other nodes' metadata only if its key or queue is refused.
pub fn is_message_request(headers: &HeaderMap) -> bool {
    let Some((Service::Sqs, operation)) = Service::of(header_text(headers, TARGET_HEADER)) else {
        return false;
    };
    let authorization = header_text(headers, "authorization");
    operation.contains("Message")
        && !operation.contains("MoveTask")
        && (authorization.is_empty() || authorization.starts_with(SIGV4_SCHEME))
}

impl Call {
    pub async fn run_sqs(&self, operation: &str) -> Answer {
        match operation {
            "SendMessage" => self.send_message().await,
            "SendMessageBatch" => self.send_message_batch().await,
            "ReceiveMessage" => self.receive_message().await,
            "DeleteMessage" => self.settle_one(settle::deletion).await,
            "DeleteMessageBatch" => self.settle_batch(operation, settle::deletion).await,
            "ChangeMessageVisibility" => self.settle_one(settle::visibility).await,
            "ChangeMessageVisibilityBatch" => {
                self.settle_batch(operation, settle::visibility).await
            }
            // The box keeps the future of the frequent operations small.
            _ => Box::pin(self.manage_queues(operation)).await,
        }
    }

    /// Returns the queue in the last segment of a URL, if the caller has a right on its topic.
    async fn queue(&self, url: &str, need: Need) -> Answer<Queue> {
        let name = name_in(url)?;
        let is_known = |one: &Queue| one.has_own_topic() || one.is_listed(&self.caller);
        if let Some(queue) = Queue::find(&self.node, name).filter(is_known)
            && self.caller.may(need(&queue.topic))
        {
            return Ok(queue);
        }
        self.node.forwarding.catch_up().await;
        let Some(queue) = Queue::find(&self.node, name).filter(is_known) else {
            self.caller.require(need(&WorkQueue::own_topic(name)))?;
            return Err(error::no_queue());
        };
        self.caller.require(need(&queue.topic))?;
        Ok(queue)
    }

    /// Returns a queue whose messages the caller may take away from other workers. Read on the
    /// queue's group would not do, because read-only users can have it.
    async fn queue_to_consume(&self, url: &str) -> Answer<Queue> {
        let queue = self.queue(url, READ).await?;
        let group = queue.group();
        if !self.caller.may(Right::ChangeGroup(&group)) {
            self.node.forwarding.catch_up().await;
            self.caller.require(Right::ChangeGroup(&group))?;
        }
        Ok(queue)
    }

    /// Uses the request's host, because some SDKs send their requests to this URL.
    fn queue_url(&self, name: &str) -> String {
        let has_tls = self.peer.has_tls || self.header("x-forwarded-proto") == "https";
        let scheme = if has_tls { "https" } else { "http" };
        format!("{scheme}://{}/{ACCOUNT}/{name}", self.header("host"))
    }
}

fn name_in(url: &str) -> Answer<&str> {
    let name = url.trim_end_matches('/').rsplit('/').next();
    name.filter(|name| !name.is_empty())
        .ok_or_else(|| error::missing("QueueUrl"))
}

/// Returns whether SQS allows this name of a queue or id of an entry.
fn is_identifier(text: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    (1..=80).contains(&text.len()) && text.bytes().all(fits)
}

/// Checks the range of an optional parameter.
fn within(name: &str, given: Option<i64>, range: RangeInclusive<u32>) -> Answer<Option<u32>> {
    let Some(given) = given else {
        return Ok(None);
    };
    match u32::try_from(given) {
        Ok(value) if range.contains(&value) => Ok(Some(value)),
        _ => Err(AwsError::invalid(format!(
            "Value {given} for parameter {name} is invalid. Reason: {name} must be >= {} and <= {}.",
            range.start(),
            range.end()
        ))),
    }
}
