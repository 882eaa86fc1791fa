//! The stored settings of a work queue. SQS's API serves it, and rules can write to it.

pub(crate) mod object;

use millstream_task::StartAt;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A work queue.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkQueue {
    /// Differs from that of every earlier queue with this name.
    pub id: u64,
    /// Secret that signs the receipts.
    pub receipt_key: String,
    /// Existing topic that the queue reads, instead of its own one.
    pub topic: Option<String>,
    /// Start in a topic that is older than the queue.
    pub from: Option<StartAt>,
    pub visibility_seconds: u32,
    pub delay_seconds: u32,
    /// Default duration of a long poll.
    pub wait_seconds: u32,
    pub message_bytes_max: u32,
    /// Retention of its own topic.
    pub retention_seconds: Option<i64>,
    /// Set if no user has chosen the retention, which then ends when the queue gets dead letters.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_default_retention: bool,
    pub redrive: Option<RedrivePolicy>,
    /// The policy as a client of SQS has written it. Terraform compares the text.
    pub redrive_text: Option<String>,
    /// SQS's `RedriveAllowPolicy`: the queues that may name this one for their dead letters.
    pub redrive_allow_policy: Option<String>,
    /// SQS's `KmsDataKeyReusePeriodSeconds`, which has no effect without a key.
    pub key_reuse_seconds: Option<u32>,
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Set from the start of its deletion.
    pub is_deleted: bool,
}

/// The way of a queue's dead letters.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedrivePolicy {
    /// Name of the dead-letter queue.
    pub queue: String,
    /// Number of deliveries before the move.
    pub receives_max: u32,
}

impl WorkQueue {
    /// SQS's limit of a message, and of all messages of a request.
    pub const MESSAGE_BYTES_MAX: u32 = 1 << 20;
    /// SQS's default retention.
    pub const RETENTION_SECONDS: i64 = 4 * 86_400;

    /// Creates a queue with SQS's defaults.
    #[must_use]
    pub fn new(id: u64, receipt_key: &str) -> Self {
        Self {
            id,
            receipt_key: receipt_key.to_owned(),
            topic: None,
            from: None,
            visibility_seconds: 30,
            delay_seconds: 0,
            wait_seconds: 0,
            message_bytes_max: Self::MESSAGE_BYTES_MAX,
            retention_seconds: Some(Self::RETENTION_SECONDS),
            has_default_retention: false,
            redrive: None,
            redrive_text: None,
            redrive_allow_policy: None,
            key_reuse_seconds: None,
            tags: BTreeMap::new(),
            is_deleted: false,
        }
    }

    /// Returns the topic that the queue `name` has unless it reads another one.
    #[must_use]
    pub fn own_topic(name: &str) -> String {
        format!("queue.{name}")
    }

    /// Returns the topic with the messages of this queue, whose name is `name`.
    #[must_use]
    pub fn read_topic(&self, name: &str) -> String {
        self.topic.clone().unwrap_or_else(|| Self::own_topic(name))
    }

    /// Returns the topic to which the dead letters of a queue on an existing topic return, so that
    /// the other readers of that topic do not get them again. The first move task creates it.
    #[must_use]
    pub fn returned_topic(&self, name: &str) -> Option<String> {
        self.topic.as_ref().map(|_| returned_topic(name))
    }

    /// Returns the reason why a rule can't write to the own topic of a stored or missing queue.
    #[must_use]
    pub fn refusal_of_rules(queue: Option<&Self>) -> Option<&'static str> {
        match queue.filter(|queue| !queue.is_deleted) {
            None => Some("it does not exist; `millstream queue create` creates it"),
            Some(queue) if queue.topic.is_some() => {
                Some("it only reads a topic; make that topic the target")
            }
            Some(queue) if queue.delay_seconds > 0 => {
                Some("it has DelaySeconds, which rules do not apply; set them to 0")
            }
            Some(_) => None,
        }
    }
}

fn returned_topic(queue: &str) -> String {
    format!("queue.{queue}.returned")
}
