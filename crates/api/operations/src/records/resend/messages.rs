//! Copies received messages to other queues, for a move task.
//!
//! The deletion from their own queue is a second step, which a crash can prevent. So the history of
//! resends remembers each copy in the same transaction, and a later task only deletes the message.
//! A crash can also put a message into a dead-letter queue twice; a task copies one of the two.

use super::content::Content;
use super::history::{ResendHistory, Resent};
use super::origins::{OriginId, SentOrigins};
use super::plan::Planned;
use crate::records::dead_letter::Origin;
use crate::records::{Records, partition};
use crate::{MESSAGE_SOURCE_HEADER, Received};
use millstream_task::{Error, TopicView};
use millstream_types::TopicPartition;
use std::collections::BTreeMap;

/// The writer of one move task.
pub struct MessageCopier<'a> {
    log: Records,
    history: &'a ResendHistory,
    user: &'a str,
    origins: SentOrigins,
}

impl<'a> MessageCopier<'a> {
    #[must_use]
    pub fn new(log: Records, history: &'a ResendHistory, user: &'a str) -> Self {
        Self {
            log,
            history,
            user,
            origins: SentOrigins::default(),
        }
    }

    /// Copies messages of the partition `from`, which are in the order of their offsets. `target`
    /// chooses the topic, given the queue that a message names as its source. Returns the offsets
    /// of the messages without a copy, with the reasons.
    ///
    /// # Errors
    /// The log fails. The call can be repeated.
    pub async fn copy<F: Future<Output = Result<TopicView, Error>>>(
        &mut self,
        from: TopicPartition,
        received: &Received,
        target: impl Fn(Option<String>) -> F,
    ) -> Result<BTreeMap<i64, Error>, Error> {
        let mut refused = BTreeMap::new();
        let mut targets: BTreeMap<Option<String>, Result<TopicView, Error>> = BTreeMap::new();
        let mut waiting = Vec::new();
        for (at, delivery) in received.deliveries.iter().enumerate() {
            let offset = delivery.receipt.offset.0;
            let mut content = Content::of(&received.records, at);
            let header = content
                .headers
                .pop_if(|(name, _)| name.as_str() == MESSAGE_SOURCE_HEADER);
            let source = header.and_then(|(_, value)| String::from_utf8(value?).ok());
            let origin = source.as_ref().map(|queue| Origin {
                topic: format!("{queue}/{}", delivery.id),
                partition: 0,
                offset: delivery.sent_at.0,
            });
            let found = match targets.get(&source).cloned() {
                Some(known) => known,
                None => target(source.clone()).await,
            };
            targets.insert(source, found.clone());
            match found {
                Ok(topic) => waiting.push(Planned {
                    offset,
                    is_dead_letter: true,
                    origin: origin.map(|origin| OriginId::new(&origin, &received.records, at)),
                    is_duplicate: false,
                    to: partition(&topic, 0)?,
                    topic: topic.name,
                    content,
                }),
                Err(error) => {
                    refused.insert(offset, error);
                }
            }
        }
        while !waiting.is_empty() {
            let next = self.origins.take_next(&mut waiting);
            let results = self
                .history
                .send(&self.log, (from, next.as_slice()), self.user, false)
                .await?;
            for (mut one, result) in next.into_iter().zip(results) {
                let is_skipped = matches!(result, Resent::Before) && !one.is_duplicate;
                // An interrupted move can have left a copy in another topic, which is not this move.
                if is_skipped && self.history.has_other_target(from, &one).await {
                    one.is_dead_letter = false;
                    waiting.push(one);
                    continue;
                }
                match (result, one.origin) {
                    (Resent::Refused(error), _) => drop(refused.insert(one.offset, error)),
                    (Resent::At(_), Some(origin)) => self.origins.add(origin),
                    // The copy of an earlier task can have failed again. Its new dead letter has
                    // the same origin, and is no duplicate.
                    (Resent::Before, _) | (Resent::At(_), None) => {}
                }
            }
        }
        Ok(refused)
    }
}
