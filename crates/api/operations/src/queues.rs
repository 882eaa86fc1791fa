//! The port to the delivery state of work queues, with its types.

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::future::BoxFuture;
use millstream_record::Columns;
use millstream_task::Error;
use millstream_types::{Offset, PartitionIndex, TimestampMs, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::fmt::{self, Display, Formatter};
use std::ops::Range;
use std::time::Duration;
use uuid::Uuid;

/// Header with the id of a message, a UUID as text. A record without it gets an id from its
/// position.
pub const MESSAGE_ID_HEADER: &str = "millstream.message.id";
/// Header with the time at which a message was sent, in epoch milliseconds as text. The default is
/// the timestamp of the record.
pub const MESSAGE_SENT_HEADER: &str = "millstream.message.sent.at";
/// Header of a dead letter with the name of the queue that it came from.
pub const MESSAGE_SOURCE_HEADER: &str = "millstream.message.source";

/// A queue. It needs no preparation: its first use starts at the beginning of the topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QueueRef {
    pub name: String,
    /// Differs from that of every earlier queue with this name.
    pub id: u64,
    /// Name of the topic with the messages.
    pub topic: String,
    /// Name of a second topic with messages, which need not exist.
    pub returned: Option<String>,
}

/// A request for messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receive {
    pub messages_max: usize,
    /// Time for which no other request gets the messages; at most 12 hours.
    pub visibility: Duration,
    /// Longest wait for the first message.
    pub wait: Duration,
    /// Without it, a message is delivered until it is deleted.
    pub redrive: Option<Redrive>,
    /// Takes only messages at these offsets, in their order.
    pub within: Option<(TopicPartition, Range<Offset>)>,
}

/// A redrive policy. A message that its target does not take stays in the queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redrive {
    /// Number of deliveries after which the next request moves the message.
    pub receives_max: i16,
    /// Topic of the dead-letter queue.
    pub topic: String,
    /// Size from which that topic takes no dead letters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<u64>,
}

/// Answer to a [`Receive`].
#[derive(Debug, Default)]
pub struct Received {
    pub records: Columns,
    /// One for each record, in the same order.
    pub deliveries: Vec<Delivery>,
    /// Set if a partition has its maximum of messages in flight.
    pub is_full: bool,
}

/// One delivery of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// Id of the message. A move to a dead-letter queue keeps it, and `sent_at` too.
    pub id: Uuid,
    pub sent_at: TimestampMs,
    pub first_received_at: TimestampMs,
    pub receipt: Receipt,
}

/// Identifies a delivery. Its text is SQS's receipt handle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// [`QueueRef::id`].
    pub queue: u64,
    pub partition: TopicPartition,
    pub offset: Offset,
    /// Number of deliveries of the message, including this one.
    pub count: i16,
}

impl Receipt {
    /// Parses the text of a receipt.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (queue, rest) = bytes.split_first_chunk()?;
        let (topic, rest) = rest.split_first_chunk()?;
        let (index, rest) = rest.split_first_chunk()?;
        let (offset, count) = rest.split_first_chunk()?;
        Some(Self {
            queue: u64::from_be_bytes(*queue),
            partition: TopicPartition::new(
                TopicId(Uuid::from_bytes(*topic)),
                PartitionIndex(i32::from_be_bytes(*index)),
            ),
            offset: Offset(i64::from_be_bytes(*offset)),
            count: i16::from_be_bytes(count.try_into().ok()?),
        })
    }
}

impl Display for Receipt {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let fields: [&[u8]; 5] = [
            &self.queue.to_be_bytes(),
            self.partition.topic.0.as_bytes(),
            &self.partition.partition.0.to_be_bytes(),
            &self.offset.0.to_be_bytes(),
            &self.count.to_be_bytes(),
        ];
        out.write_str(&URL_SAFE_NO_PAD.encode(fields.concat()))
    }
}

/// A change of a delivered message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Settle {
    Delete,
    /// Hides the message for this time from now; at most 12 hours. The receipt of an earlier
    /// delivery cannot shorten the time of a later one.
    Hide(Duration),
}

/// Outcome of a [`Settle`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Settled {
    /// The change is stored. A repeated deletion succeeds too.
    Done,
    /// The message to hide was deleted, purged, moved or removed by retention.
    Gone,
    /// This queue has not issued the receipt.
    InvalidReceipt,
}

/// Numbers of the messages of a queue. Markers and aborted records are no messages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueCounts {
    /// Offset from which on messages wait, for each partition that has some.
    #[serde(default)]
    pub first_waiting: Vec<(TopicPartition, Offset)>,
    /// Offset below which all messages are deleted, for each partition.
    #[serde(default)]
    pub starts: Vec<(TopicPartition, Offset)>,
    /// Messages that a request can get.
    pub waiting: u64,
    /// Messages that were delivered and are still hidden.
    pub in_flight: u64,
    /// Messages that retention has removed before their deletion. The count starts again after an
    /// hour without one, and when a leader loads the queue.
    #[serde(default)]
    pub expired: u64,
    /// Set if a partition has its maximum of messages in flight.
    #[serde(default)]
    pub is_full: bool,
}

/// Port to the delivery state of queues. Every change is stored before its call returns. Errors are
/// `NotFound` for a deleted queue or a missing topic, `Corrupt` for damaged records, and the
/// retriable kinds.
#[async_trait]
pub trait Queues: Send + Sync + 'static {
    /// Delivers committed records. While the call waits, it can be dropped without taking any.
    async fn receive(&self, queue: &QueueRef, request: &Receive) -> Result<Received, Error> {
        let never = Box::pin(std::future::pending());
        self.receive_until(queue, request, never).await
    }

    /// Like [`Self::receive`], but `interrupt` ends the wait. Dropping the call instead could drop
    /// messages that it has just hidden.
    async fn receive_until(
        &self,
        queue: &QueueRef,
        request: &Receive,
        interrupt: BoxFuture<'_, ()>,
    ) -> Result<Received, Error>;

    /// Changes messages, also after their time has expired. Returns the outcomes in order.
    async fn settle(
        &self,
        queue: &QueueRef,
        changes: &[(Receipt, Settle)],
    ) -> Result<Vec<Settled>, Error>;

    async fn counts(&self, queue: &QueueRef) -> Result<QueueCounts, Error>;

    /// Deletes all messages from the queue. The topic keeps its records.
    async fn purge(&self, queue: &QueueRef) -> Result<(), Error>;

    /// Deletes the delivery state, and ends the requests that wait. The topic must be deleted
    /// afterwards; the call succeeds without it.
    async fn delete(&self, queue: &QueueRef) -> Result<(), Error>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_receipt_is_parsed() {
        let receipt = Receipt {
            queue: 7,
            partition: TopicPartition::new(TopicId(Uuid::from_u128(9)), PartitionIndex(3)),
            offset: Offset(1 << 40),
            count: 2,
        };
        let text = receipt.to_string();
        assert_eq!(Receipt::parse(&text), Some(receipt));
        for other in ["", "garbage", &text[4..], &format!("AAAA{text}")] {
            assert_eq!(Receipt::parse(other), None, "{other}");
        }
    }
}
