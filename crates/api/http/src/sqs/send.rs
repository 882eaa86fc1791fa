//! `SendMessage` and `SendMessageBatch`.

use super::batch::{self, Batch};
use super::error::{no_fifo, unsupported};
use super::message::{self, Attributes, GROUP_HEADER, GivenAttribute, SENDER_HEADER, TRACE_HEADER};
use super::{Answer, AwsError, Call, DELAY_SECONDS, WRITE, within};
use crate::v1::buses::event_id;
use crate::v1::queues::Queue;
use millstream_access::{Proof, Transfer};
use millstream_events::{Delay, DelaySpec, WorkQueue};
use millstream_operations::{MESSAGE_ID_HEADER, MESSAGE_SENT_HEADER};
use millstream_record::Columns;
use millstream_task::Error;
use millstream_types::{ErrorKind, PartitionIndex, TopicId, TopicPartition};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const ATTRIBUTES_MAX: usize = 10;
const GROUP_BYTES_MAX: usize = 128;
const TRACE_BYTES_MAX: usize = 4_096;
const TRACE_ATTRIBUTE: &str = "AWSTraceHeader";

/// Input of `SendMessage`, or an entry of a batch.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NewMessage {
    queue_url: String,
    id: String,
    message_body: String,
    delay_seconds: Option<i64>,
    message_attributes: BTreeMap<String, GivenAttribute>,
    message_system_attributes: BTreeMap<String, GivenAttribute>,
    message_group_id: Option<String>,
    message_deduplication_id: Option<String>,
}

/// The records of one request.
#[derive(Default)]
struct Outgoing {
    due: Columns,
    delayed: Columns,
}

impl Call {
    pub(super) async fn send_message(&self) -> Answer {
        let message: NewMessage = self.input()?;
        let queue = self.queue(&message.queue_url, WRITE).await?;
        let mut outgoing = Outgoing::default();
        let response = self.add_message(&queue.document.spec, &message, &mut outgoing)?;
        self.append_messages(&queue, &outgoing).await?;
        Ok(response)
    }

    /// A failed append fails the whole request, because SDKs do not repeat single entries.
    pub(super) async fn send_message_batch(&self) -> Answer {
        let Batch::<NewMessage> { queue_url, entries } = self.input()?;
        let queue = self.queue(&queue_url, WRITE).await?;
        let ids: Vec<&str> = entries.iter().map(|entry| entry.id.as_str()).collect();
        batch::check_ids("SendMessageBatch", &ids)?;
        let size: usize = entries.iter().map(NewMessage::size).sum();
        let most = WorkQueue::MESSAGE_BYTES_MAX;
        if size > most as usize {
            let message = format!(
                "Batch requests cannot be longer than {most} bytes. You have sent {size} bytes."
            );
            return Err(AwsError::new("BatchRequestTooLong", message));
        }
        let mut outgoing = Outgoing::default();
        let mut results = Vec::with_capacity(entries.len());
        for entry in &entries {
            results.push(self.add_message(&queue.document.spec, entry, &mut outgoing));
        }
        self.append_messages(&queue, &outgoing).await?;
        Ok(batch::response(&ids, results))
    }

    /// Checks a message, adds its record, and returns the response for it.
    fn add_message(
        &self,
        queue: &WorkQueue,
        given: &NewMessage,
        outgoing: &mut Outgoing,
    ) -> Answer {
        given.check(queue)?;
        let delay = within("DelaySeconds", given.delay_seconds, DELAY_SECONDS)?;
        let attributes = parse_all(&given.message_attributes)?;
        let mut system = parse_all(&given.message_system_attributes)?;
        let id = event_id(&self.node);
        let response: Value = json!({
            "MessageId": id,
            "MD5OfMessageBody": message::body_digest(&given.message_body),
            "MD5OfMessageAttributes": message::attributes_digest(&attributes),
            "MD5OfMessageSystemAttributes": message::attributes_digest(&system),
        });
        let now = self.node.runtime.clock.now().0;
        let mut headers = message::headers(attributes);
        let mut add = |name: &str, value: Vec<u8>| headers.push((name.to_owned(), value));
        add(MESSAGE_ID_HEADER, id.into_bytes());
        if self.caller.identity().proof != Proof::None {
            add(SENDER_HEADER, self.caller.name().into());
        }
        if let Some(group) = &given.message_group_id {
            add(GROUP_HEADER, group.as_str().into());
        }
        if let Some(trace) = system.remove(TRACE_ATTRIBUTE) {
            add(TRACE_HEADER, trace.value);
        }
        let records = match delay.unwrap_or(queue.delay_seconds) {
            0 => &mut outgoing.due,
            seconds => {
                add(MESSAGE_SENT_HEADER, now.to_string().into_bytes());
                add(Delay::AFTER, (seconds * 1_000).to_string().into_bytes());
                &mut outgoing.delayed
            }
        };
        let headers = (headers.iter()).map(|(name, value)| (name.as_str(), Some(value.as_slice())));
        records.push(now, None, Some(given.message_body.as_bytes()), headers);
        Ok(response)
    }

    async fn append_messages(&self, queue: &Queue, outgoing: &Outgoing) -> Answer<()> {
        let Some(topic) = queue.own_topic() else {
            return Err(unsupported(format!(
                "queue {:?} only reads the topic {:?}: write to that topic instead",
                queue.document.name, queue.topic
            )));
        };
        self.caller.pace(Transfer::Produce, self.body.len()).await;
        let topics = &self.node.topics;
        if !outgoing.delayed.is_empty() {
            let delay = Box::pin(self.delay_topic(queue)).await?;
            topics
                .append(first_partition(delay), &outgoing.delayed)
                .await?;
        }
        if !outgoing.due.is_empty() {
            topics
                .append(first_partition(topic.id), &outgoing.due)
                .await?;
        }
        Ok(())
    }

    /// Creates the queue's delay at its first use. It has no author, because it belongs to the
    /// queue and not to this sender.
    async fn delay_topic(&self, queue: &Queue) -> Result<TopicId, Error> {
        let key = Delay::key(&queue.topic);
        if let Some(delay) = self.node.host.deployment(&key) {
            delay.check_not_deleting()?;
        } else {
            let is_copy = self.node.topics.is_copy(&queue.topic);
            let spec = DelaySpec {
                from: is_copy.then(|| "earliest".to_owned()),
                ..DelaySpec::default()
            };
            self.node
                .host
                .deploy_after(None, key, json!(spec), None)
                .await?;
        }
        let name = Delay::topic(&queue.topic);
        let topic = self.node.topics.topic(&name);
        topic.map(|topic| topic.id).ok_or_else(|| {
            let message =
                format!("the topic {name:?} is missing; `millstream delay list` shows its delay");
            Error::new(ErrorKind::Conflict, message)
        })
    }
}

impl NewMessage {
    fn size(&self) -> usize {
        let attributes = self.message_attributes.iter();
        let attributes: usize = attributes.map(|(name, one)| name.len() + one.size()).sum();
        self.message_body.len() + attributes
    }

    fn check(&self, queue: &WorkQueue) -> Answer<()> {
        message::check_body(&self.message_body)?;
        for name in self.message_attributes.keys() {
            message::check_attribute_name(name)?;
        }
        if self.message_deduplication_id.is_some() {
            return Err(AwsError::invalid(format!(
                "MessageDeduplicationId is not valid for this queue type: {}",
                no_fifo().message
            )));
        }
        let count = self.message_attributes.len();
        let most = queue.message_bytes_max;
        let is_group = |id: &String| (1..=GROUP_BYTES_MAX).contains(&id.len());
        let mut system = self.message_system_attributes.iter();
        let reason = if self.size() > most as usize {
            format!("Message must be shorter than {most} bytes")
        } else if count > ATTRIBUTES_MAX {
            format!(
                "Number of message attributes [{count}] exceeds the allowed maximum [{ATTRIBUTES_MAX}]"
            )
        } else if !self.message_group_id.as_ref().is_none_or(is_group) {
            format!("MessageGroupId must have 1 to {GROUP_BYTES_MAX} characters")
        } else if system.any(|(name, one)| name != TRACE_ATTRIBUTE || one.size() > TRACE_BYTES_MAX)
        {
            format!(
                "The only system attribute is {TRACE_ATTRIBUTE}, with at most {TRACE_BYTES_MAX} bytes"
            )
        } else {
            return Ok(());
        };
        Err(AwsError::invalid(format!(
            "One or more parameters are invalid. Reason: {reason}."
        )))
    }
}

fn parse_all(given: &BTreeMap<String, GivenAttribute>) -> Answer<Attributes> {
    let mut attributes = Attributes::new();
    for (name, one) in given {
        attributes.insert(name.clone(), one.parse(name)?);
    }
    Ok(attributes)
}

fn first_partition(topic: TopicId) -> TopicPartition {
    TopicPartition::new(topic, PartitionIndex(0))
}
