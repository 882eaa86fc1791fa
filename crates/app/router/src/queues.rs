//! The port `Queues`: calls to the leaders of a queue's partitions, and long polling.
//!
//! One request per queue waits for messages on this node, and the others line up behind it. No call
//! is open during the wait, so a request that is dropped takes no message.

mod acquire;
mod open;
mod settle;

pub(crate) use self::acquire::Acquire;
pub(crate) use self::open::OpenQueues;
pub(crate) use self::settle::{CountMessages, DeleteQueue, PurgeMessages, SettleMessages};

use crate::Router;
use crate::report::partitions_of;
use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use millstream_coordinator::group::share::{QUEUE_GROUP_PREFIX, ShareKey};
use millstream_operations::{
    QueueCounts, QueueRef, Queues, Receipt, Receive, Received, Settle, Settled,
};
use millstream_task::Error;
use millstream_types::{BrokerId, ErrorKind, Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest wait between two attempts. It bounds the delay after a lock was shortened, a full queue
/// got room, or the queue was deleted.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A partition of a queue.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Part {
    name: String,
    id: u64,
    partition: TopicPartition,
}

impl Part {
    fn new(queue: &QueueRef, partition: TopicPartition) -> Self {
        Self {
            name: queue.name.clone(),
            id: queue.id,
            partition,
        }
    }

    fn share_key(&self) -> ShareKey {
        ShareKey {
            group: format!("{QUEUE_GROUP_PREFIX}{}.{}", self.name, self.id).into(),
            topic: self.partition.topic,
            partition: self.partition.partition.0,
        }
    }
}

/// Outcome of one attempt to get messages.
struct Attempt {
    received: Received,
    /// Next offsets of the partitions that had no messages and are not full.
    ends: Vec<(TopicPartition, Offset)>,
    /// Time after which the next attempt is due without new records.
    pause: Duration,
}

#[async_trait]
impl Queues for Router {
    async fn receive(&self, queue: &QueueRef, request: &Receive) -> Result<Received, Error> {
        let mut attempt = self.attempt(queue, request, None).await?;
        if !attempt.received.deliveries.is_empty() || request.wait.is_zero() {
            return Ok(attempt.received);
        }
        let mut deadline = std::pin::pin!(self.runtime.clock.sleep(request.wait));
        let line = self.0.queues.line(queue);
        let _turn = tokio::select! {
            biased;
            () = &mut deadline => return Ok(attempt.received),
            turn = line.lock() => turn,
        };
        while attempt.received.deliveries.is_empty() {
            let readable = tokio::select! {
                biased;
                () = &mut deadline => break,
                readable = self.until_changed(&attempt) => readable?,
            };
            attempt = self.attempt(queue, request, readable).await?;
        }
        Ok(attempt.received)
    }

    async fn settle(
        &self,
        queue: &QueueRef,
        changes: &[(Receipt, Settle)],
    ) -> Result<Vec<Settled>, Error> {
        let partitions = self.queue_partitions(queue)?;
        let mut indexes: BTreeMap<TopicPartition, Vec<usize>> = BTreeMap::new();
        for (index, (receipt, _)) in changes.iter().enumerate() {
            if receipt.queue == queue.id && partitions.contains(&receipt.partition) {
                indexes.entry(receipt.partition).or_default().push(index);
            }
        }
        let mut outcomes = vec![Settled::InvalidReceipt; changes.len()];
        for (partition, indexes) in indexes {
            let call = SettleMessages {
                part: Part::new(queue, partition),
                changes: indexes.iter().map(|index| changes[*index]).collect(),
            };
            let answer = self.at_leader(partition, &call).await?;
            for (index, outcome) in indexes.into_iter().zip(answer) {
                outcomes[index] = outcome;
            }
        }
        Ok(outcomes)
    }

    async fn counts(&self, queue: &QueueRef) -> Result<QueueCounts, Error> {
        let mut total = QueueCounts::default();
        for partition in self.queue_partitions(queue)? {
            let call = CountMessages(Part::new(queue, partition));
            let counts = self.at_leader(partition, &call).await?;
            total.first_waiting.extend(counts.first_waiting);
            total.waiting += counts.waiting;
            total.in_flight += counts.in_flight;
            total.expired += counts.expired;
            total.is_full |= counts.is_full;
        }
        Ok(total)
    }

    async fn purge(&self, queue: &QueueRef) -> Result<(), Error> {
        for partition in self.queue_partitions(queue)? {
            let call = PurgeMessages(Part::new(queue, partition));
            self.at_leader(partition, &call).await?;
        }
        Ok(())
    }

    async fn delete(&self, queue: &QueueRef) -> Result<(), Error> {
        for partition in self.queue_partitions(queue).unwrap_or_default() {
            let call = DeleteQueue(Part::new(queue, partition));
            self.at_leader(partition, &call).await?;
        }
        Ok(())
    }
}

impl Router {
    fn queue_partitions(&self, queue: &QueueRef) -> Result<Vec<TopicPartition>, Error> {
        let image = self.quorum.image();
        let topic = image.topic_named(&queue.topic).ok_or_else(|| {
            let QueueRef { name, topic, .. } = queue;
            let message = format!("the topic {topic:?} of queue {name:?} does not exist");
            Error::new(ErrorKind::NotFound, message)
        })?;
        let mut partitions = Vec::from_iter(partitions_of(topic));
        if let Some(returned) = queue
            .returned
            .as_ref()
            .and_then(|name| image.topic_named(name))
        {
            partitions.extend(partitions_of(returned));
        }
        Ok(partitions)
    }

    /// Asks one partition after the other until one has messages. It starts with `first`, or at
    /// random. Partitions that are offline or damaged do not stop the others.
    async fn attempt(
        &self,
        queue: &QueueRef,
        request: &Receive,
        first: Option<TopicPartition>,
    ) -> Result<Attempt, Error> {
        let mut partitions = self.queue_partitions(queue)?;
        if let Some((only, _)) = &request.within {
            partitions.retain(|one| one == only);
        }
        if partitions.len() > 1 {
            let draw = self.runtime.random.next_u64() % partitions.len() as u64;
            partitions.rotate_left(usize::try_from(draw).unwrap_or(0));
            partitions.sort_by_cached_key(|one| {
                let is_offline = self.leader_of(*one) == Ok(BrokerId::NONE);
                (is_offline, Some(*one) != first)
            });
        }
        let mut attempt = Attempt {
            received: Received::default(),
            ends: Vec::new(),
            pause: RECHECK_INTERVAL,
        };
        let mut damage = None;
        for partition in partitions {
            let call = Acquire {
                part: Part::new(queue, partition),
                request: request.clone(),
            };
            let acquired = match self.at_leader(partition, &call).await {
                Err(error) if error.kind == ErrorKind::Corrupt => {
                    damage = Some(error);
                    continue;
                }
                acquired => acquired?,
            };
            attempt.received.is_full |= acquired.end.is_none();
            if !acquired.deliveries.is_empty() {
                attempt.received.records = acquired.records()?;
                attempt.received.deliveries = acquired.deliveries;
                return Ok(attempt);
            }
            attempt
                .ends
                .extend(acquired.end.map(|end| (partition, end)));
            attempt.pause = attempt.pause.min(acquired.visible_in);
        }
        damage.map_or(Ok(attempt), Err)
    }

    /// Waits until another attempt may get messages. Returns the partition that has new records.
    async fn until_changed(&self, attempt: &Attempt) -> Result<Option<TopicPartition>, Error> {
        let mut waits = FuturesUnordered::new();
        for &position in &attempt.ends {
            waits.push(async move { self.until_readable(position).await.map(|()| position.0) });
        }
        tokio::select! {
            biased;
            Some(readable) = waits.next() => readable.map(Some),
            () = self.runtime.clock.sleep(attempt.pause) => Ok(None),
        }
    }
}
