//! The port `Queues`: calls to the leaders of a queue's partitions, and long polling.
//!
//! One request per queue waits for messages on this node, and the others line up behind it. No call
//! that takes messages is open during the wait, so a request that is dropped takes none.

mod acquire;
mod open;
mod settle;
mod wait;

pub(crate) use self::acquire::Acquire;
pub(crate) use self::open::OpenQueues;
pub(crate) use self::settle::{CountMessages, DeleteQueue, PurgeMessages, SettleMessages};
pub(crate) use self::wait::AwaitMessages;

use self::wait::{AWAIT_TIME_MAX, Outlook};
use crate::Router;
use crate::report::partitions_of;
use async_trait::async_trait;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use millstream_coordinator::group::share::{QUEUE_GROUP_PREFIX, ShareKey};
use millstream_operations::{
    QueueCounts, QueueRef, Queues, Receipt, Receive, Received, Settle, Settled,
};
use millstream_runtime::{Deadline, idle, next_change};
use millstream_task::Error;
use millstream_types::{BrokerId, ErrorKind, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Time after which a wait also watches the delivery state, for a lock that is shortened, a full
/// queue that gets room, or a deletion. The waits on a busy queue end before they make these calls.
const QUIET_TIME: Duration = Duration::from_millis(250);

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
    /// All partitions of the queue with their leaders, from before the attempt.
    leaders: Vec<(TopicPartition, Option<BrokerId>)>,
    /// Partitions that had no messages.
    outlooks: Vec<(TopicPartition, Outlook)>,
    /// Elapsed time at which the next lock ends.
    visible_at: Duration,
}

#[async_trait]
impl Queues for Router {
    async fn receive_until(
        &self,
        queue: &QueueRef,
        request: &Receive,
        interrupt: BoxFuture<'_, ()>,
    ) -> Result<Received, Error> {
        let mut attempt = self.attempt(queue, request, None).await?;
        if !attempt.received.deliveries.is_empty() || request.wait.is_zero() {
            return Ok(attempt.received);
        }
        let clock = &self.runtime.clock;
        let end = clock.elapsed() + request.wait;
        let mut ended = futures::future::select(interrupt, clock.sleep(request.wait));
        let line = self.0.queues.line(queue);
        let _turn = tokio::select! {
            biased;
            _ = &mut ended => return Ok(attempt.received),
            turn = line.lock() => turn,
        };
        while attempt.received.deliveries.is_empty() {
            let readable = tokio::select! {
                biased;
                _ = &mut ended => break,
                readable = self.until_changed(queue, &attempt, end) => readable?,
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
            total.starts.extend(counts.starts);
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

    fn queue_leaders(
        &self,
        queue: &QueueRef,
    ) -> Result<Vec<(TopicPartition, Option<BrokerId>)>, Error> {
        let partitions = self.queue_partitions(queue)?.into_iter();
        let image = self.quorum.image();
        let with_leader = |one| (one, image.partition(one).map(|state| state.leader));
        Ok(partitions.map(with_leader).collect())
    }

    /// Asks one partition after the other until one has messages. It starts with `first`, or at
    /// random. Partitions that are offline or damaged do not stop the others.
    async fn attempt(
        &self,
        queue: &QueueRef,
        request: &Receive,
        first: Option<TopicPartition>,
    ) -> Result<Attempt, Error> {
        let leaders = self.queue_leaders(queue)?;
        let mut partitions = Vec::from_iter(leaders.iter().map(|(partition, _)| *partition));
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
            leaders,
            outlooks: Vec::new(),
            visible_at: Duration::MAX,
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
            attempt.received.is_full |= acquired.outlook.end.is_none();
            if !acquired.deliveries.is_empty() {
                attempt.received.records = acquired.records()?;
                attempt.received.deliveries = acquired.deliveries;
                return Ok(attempt);
            }
            attempt.outlooks.push((partition, acquired.outlook));
            let visible_at = self.runtime.clock.elapsed() + acquired.visible_in;
            attempt.visible_at = attempt.visible_at.min(visible_at);
        }
        damage.map_or(Ok(attempt), Err)
    }

    /// Waits until another attempt may get messages, for a request that ends at `end`. Returns the
    /// partition that has new records.
    async fn until_changed(
        &self,
        queue: &QueueRef,
        attempt: &Attempt,
        end: Duration,
    ) -> Result<Option<TopicPartition>, Error> {
        let mut waits = FuturesUnordered::new();
        for &(partition, outlook) in &attempt.outlooks {
            waits.extend(outlook.end.map(|from| async move {
                let readable = self.until_readable((partition, from)).await;
                readable.map(|()| partition)
            }));
        }
        let deadline = Deadline::at_elapsed(attempt.visible_at.min(end + QUIET_TIME));
        let changed = self.until_state_changed(queue, attempt, end);
        tokio::select! {
            biased;
            Some(readable) = waits.next() => readable.map(Some),
            _ = idle(&*self.runtime.clock, deadline, changed) => Ok(None),
        }
    }

    /// Waits until the partitions, their leaders or their delivery state differ from `attempt`.
    async fn until_state_changed(&self, queue: &QueueRef, attempt: &Attempt, end: Duration) {
        let clock = &self.runtime.clock;
        clock.sleep(QUIET_TIME).await;
        let limit = (end.saturating_sub(clock.elapsed()) + QUIET_TIME).min(AWAIT_TIME_MAX);
        let mut calls = FuturesUnordered::new();
        for &(partition, known) in &attempt.outlooks {
            let part = Part::new(queue, partition);
            let call = AwaitMessages { part, known, limit };
            calls.push(async move { self.at_leader(partition, &call).await });
        }
        let mut topics = self.watch_any_topic();
        let moved = async {
            while self.queue_leaders(queue).as_ref() == Ok(&attempt.leaders) {
                next_change(&mut topics).await;
            }
        };
        tokio::select! {
            biased;
            // The next attempt reports an error.
            Some(_) = calls.next() => {}
            () = moved => {}
        }
    }
}
