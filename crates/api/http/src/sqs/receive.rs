//! `ReceiveMessage`, with long polling.

use super::message::{self, Content, GROUP_HEADER, SENDER_HEADER, TRACE_HEADER};
use super::settle::handle_of;
use super::{Answer, AwsError, Call, VISIBILITY_SECONDS, WAIT_SECONDS, within};
use crate::aws::Arn;
use crate::v1::queues::Queue;
use millstream_access::{Right, Transfer};
use millstream_events::envelope::ACCOUNT;
use millstream_operations::{Decode, Decoder, MESSAGE_SOURCE_HEADER, Receive, Received};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Longest wait of a request without one of the slots for long polls.
const SHORT_WAIT: Duration = Duration::from_secs(1);
const MESSAGES_MAX: u32 = 10;

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct ReceiveMessage {
    queue_url: String,
    max_number_of_messages: Option<i64>,
    visibility_timeout: Option<i64>,
    wait_time_seconds: Option<i64>,
    /// Older name of `message_system_attribute_names`.
    attribute_names: Vec<String>,
    message_system_attribute_names: Vec<String>,
    message_attribute_names: Vec<String>,
}

impl Call {
    pub(super) async fn receive_message(&self) -> Answer {
        let input: ReceiveMessage = self.input()?;
        let mut queue = self.queue_to_consume(&input.queue_url).await?;
        let wait = within("WaitTimeSeconds", input.wait_time_seconds, WAIT_SECONDS)?;
        let wait = Duration::from_secs(wait.unwrap_or(queue.document.spec.wait_seconds).into());
        let clock = &self.node.runtime.clock;
        let deadline = clock.elapsed() + wait;
        let connection = &self.peer.connection;
        let mut slot = None;
        loop {
            let rest = deadline.saturating_sub(clock.elapsed());
            let limit = if slot.is_some() { rest } else { SHORT_WAIT };
            let request = self.receive_request(&input, &queue, rest.min(limit))?;
            let interrupt = Box::pin(self.until_interrupted(&queue));
            let received = self
                .node
                .queues
                .receive_until(&queue.reference(), &request, interrupt)
                .await?;
            if !received.deliveries.is_empty() {
                let bytes = received.records.payload_bytes();
                self.caller.pace(Transfer::Fetch, bytes).await;
                let messages = self.messages(&input, &queue, &received);
                return Ok(Value::from_iter([("Messages", messages)]));
            }
            if received.is_full && wait.is_zero() {
                let message =
                    "the queue has its maximum of messages in flight: delete those that are done";
                return Err(AwsError::new("OverLimit", message));
            }
            if clock.elapsed() >= deadline || connection.shutdown().is_requested() {
                return Ok(json!({}));
            }
            if slot.is_none() {
                slot = connection.long_poll(&self.caller);
            }
            if slot.is_none() {
                self.closes_connection.store(true, Ordering::Relaxed);
                return Ok(json!({}));
            }
            self.caller.require_not_revoked()?;
            queue = self.queue_to_consume(&input.queue_url).await?;
        }
    }

    /// Returns when the node stops, the caller loses its rights, or the queue changes.
    async fn until_interrupted(&self, queue: &Queue) {
        let Queue {
            document, topic, ..
        } = queue;
        let group = queue.group();
        let has_changed = || {
            let is_same = |now: Queue| now.document.modified_ms == document.modified_ms;
            let goes_on = self.caller.require_not_revoked().is_ok()
                && self.caller.may(Right::Read(topic))
                && self.caller.may(Right::ChangeGroup(&group))
                && Queue::find(&self.node, &document.name).is_some_and(is_same);
            (!goes_on).then_some(())
        };
        tokio::select! {
            biased;
            () = self.peer.connection.shutdown().requested() => {}
            () = self.caller.until_found(has_changed) => {}
        }
    }

    fn receive_request(
        &self,
        input: &ReceiveMessage,
        queue: &Queue,
        wait: Duration,
    ) -> Answer<Receive> {
        let count = within(
            "MaxNumberOfMessages",
            input.max_number_of_messages,
            1..=MESSAGES_MAX,
        )?;
        let seconds = within(
            "VisibilityTimeout",
            input.visibility_timeout,
            VISIBILITY_SECONDS,
        )?;
        let seconds = seconds.unwrap_or(queue.document.spec.visibility_seconds);
        Ok(Receive {
            messages_max: count.unwrap_or(1) as usize,
            visibility: Duration::from_secs(seconds.into()),
            wait,
            redrive: queue.redrive(&self.node),
            within: None,
        })
    }

    fn messages(&self, input: &ReceiveMessage, queue: &Queue, received: &Received) -> Vec<Value> {
        let mut decoder = Decoder::new(&queue.topic, Decode::Text, self.node.lookup.clone());
        let mut messages = Vec::with_capacity(received.deliveries.len());
        for (at, delivery) in received.deliveries.iter().enumerate() {
            let Content {
                body,
                mut attributes,
            } = Content::of(&received.records, at, &mut decoder);
            attributes.retain(|name, _| is_wanted(&input.message_attribute_names, name));
            let mut message = json!({"MD5OfBody": message::body_digest(&body)});
            message["MessageId"] = delivery.id.to_string().into();
            message["ReceiptHandle"] = handle_of(&queue.document.spec, delivery.receipt).into();
            message["Body"] = body.into();
            message["Attributes"] = input.system_attributes(received, at);
            message["MD5OfMessageAttributes"] = message::attributes_digest(&attributes).into();
            for (name, attribute) in &attributes {
                message["MessageAttributes"][name] = attribute.to_json();
            }
            messages.push(message);
        }
        messages
    }
}

impl ReceiveMessage {
    /// Returns the requested system attributes of a message, or null if it has none of them.
    fn system_attributes(&self, received: &Received, at: usize) -> Value {
        let lists = [&self.attribute_names, &self.message_system_attribute_names];
        let mut selected = Value::Null;
        if lists.iter().all(|names| names.is_empty()) {
            return selected;
        }
        let header = |wanted: &str| {
            let all = received.records.headers.get(at);
            let (_, value) = all.filter(|(name, _)| *name == wanted).last()?;
            Some(String::from_utf8_lossy(value?).into_owned())
        };
        let delivery = &received.deliveries[at];
        let source = header(MESSAGE_SOURCE_HEADER).map(|name| Arn::Queue(&name).format());
        for (name, value) in [
            (
                "SenderId",
                header(SENDER_HEADER).or_else(|| Some(ACCOUNT.to_owned())),
            ),
            ("SentTimestamp", Some(delivery.sent_at.0.to_string())),
            (
                "ApproximateReceiveCount",
                Some(delivery.receipt.count.to_string()),
            ),
            (
                "ApproximateFirstReceiveTimestamp",
                Some(delivery.first_received_at.0.to_string()),
            ),
            ("MessageGroupId", header(GROUP_HEADER)),
            ("AWSTraceHeader", header(TRACE_HEADER)),
            ("DeadLetterQueueSourceArn", source),
        ] {
            if value.is_some() && lists.iter().any(|names| is_wanted(names, name)) {
                selected[name] = value.into();
            }
        }
        selected
    }
}

/// A request names an attribute, a prefix such as `order.*`, or all.
fn is_wanted(wanted: &[String], name: &str) -> bool {
    wanted.iter().any(|one| match one.strip_suffix(".*") {
        Some(prefix) => name.starts_with(prefix),
        None => one == name || one.eq_ignore_ascii_case("all") || one == "*",
    })
}
