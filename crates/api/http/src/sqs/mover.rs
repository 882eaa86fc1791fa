//! Runs a move task. Like a worker with the rights of the task's user, it receives messages, copies
//! them, and deletes them. It passes once over the offsets that the queue had at the start, so a
//! job that fails again is not moved again. A message without a target stays, and fails the task
//! after all others have moved.

use super::management::topic_options;
use super::move_tasks::{MoveTask, MoveTasks, Status};
use crate::ports::Node;
use crate::v1::queues::Queue;
use millstream_access::{Caller, Right, Transfer};
use millstream_events::WorkQueue;
use millstream_operations::{MessageCopier, Receive, Received, Settle};
use millstream_task::{Error, TopicView};
use millstream_types::{ErrorKind, Offset, TopicPartition};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Number of messages in one transaction.
const BATCH_MESSAGES: u32 = 500;
/// It ends before an interrupted task can be replaced, whose successor thus gets all messages.
const VISIBILITY: Duration = Duration::from_secs(20);
/// Time between two writes of the progress, and between the batches of a task with a rate.
const INTERVAL: Duration = Duration::from_secs(1);
/// Attempts of a write that meets a failover or a write of another node.
const ATTEMPTS_MAX: u64 = 10;
/// Retention of the messages that have returned to a queue on an existing topic: SQS's maximum.
const RETURNED_SECONDS: i64 = 14 * 86_400;

type Offsets = Vec<(TopicPartition, Range<Offset>)>;

pub struct Mover {
    pub node: Arc<Node>,
    pub caller: Caller,
    pub queue: Queue,
    /// Queue for all messages, instead of their sources.
    pub destination: Option<String>,
}

impl Mover {
    /// Returns the offsets that the queue has now.
    pub async fn offsets(&self) -> Result<Offsets, Error> {
        let topic = self.node.topics.topic(&self.queue.topic);
        let partitions = topic.map(|topic| Vec::from_iter(topic.topic_partitions()));
        let mut offsets = Vec::new();
        for partition in partitions.unwrap_or_default() {
            offsets.push((
                partition,
                self.node.topics.settled_offsets(partition).await?,
            ));
        }
        Ok(offsets)
    }

    pub async fn run(self, mut task: MoveTask, offsets: Offsets) {
        if let Err(error) = self.move_all(&mut task, offsets).await {
            task.failure_reason = Some(error.message);
        }
        task.status = match (task.status, &task.failure_reason) {
            (Status::Cancelling, _) => Status::Cancelled,
            (_, Some(_)) => Status::Failed,
            (_, None) => Status::Completed,
        };
        if let Err(error) = self.save(&mut task).await {
            tracing::warn!(queue = %self.queue.document.name, %error, "could not store the end of a move task");
        }
    }

    async fn move_all(&self, task: &mut MoveTask, offsets: Offsets) -> Result<(), Error> {
        let node = &self.node;
        let clock = &node.runtime.clock;
        let mut copier = MessageCopier::new(node.records(), &node.resends, self.caller.name());
        let mut saved_at = clock.elapsed();
        for (partition, mut range) in offsets {
            while range.start < range.end && task.status == Status::Running {
                let received = self.receive(task, partition, &range).await?;
                let Some(last) = received.deliveries.last() else {
                    break;
                };
                range.start = Offset(last.receipt.offset.0 + 1);
                self.move_batch(task, &mut copier, partition, &received)
                    .await?;
                if task.rate.is_some() {
                    clock.sleep(INTERVAL).await;
                }
                if clock.elapsed() >= saved_at + INTERVAL {
                    self.save(task).await?;
                    saved_at = clock.elapsed();
                }
            }
        }
        Ok(())
    }

    async fn receive(
        &self,
        task: &MoveTask,
        partition: TopicPartition,
        range: &Range<Offset>,
    ) -> Result<Received, Error> {
        let group = self.queue.group();
        self.caller.require_not_revoked()?;
        self.caller.require(Right::Read(&self.queue.topic))?;
        self.caller.require(Right::ChangeGroup(&group))?;
        let request = Receive {
            messages_max: task.rate.unwrap_or(BATCH_MESSAGES) as usize,
            visibility: VISIBILITY,
            wait: Duration::ZERO,
            redrive: None,
            within: Some((partition, range.clone())),
        };
        let received = self
            .node
            .queues
            .receive(&self.queue.reference(), &request)
            .await?;
        let is_within = received
            .deliveries
            .iter()
            .all(|one| one.receipt.partition == partition && range.contains(&one.receipt.offset));
        let reason = if !is_within || !received.records.offsets.is_sorted() {
            "the leader of the queue has no move tasks: upgrade all nodes"
        } else if received.is_full && received.deliveries.is_empty() {
            "the queue has its maximum of messages in flight: delete those that are done"
        } else {
            return Ok(received);
        };
        Err(Error::new(ErrorKind::Unavailable, reason))
    }

    async fn move_batch(
        &self,
        task: &mut MoveTask,
        copier: &mut MessageCopier<'_>,
        from: TopicPartition,
        received: &Received,
    ) -> Result<(), Error> {
        let bytes = received.records.payload_bytes();
        self.caller.pace(Transfer::Produce, bytes).await;
        let mut attempts = 0;
        let copied = loop {
            let copied = copier
                .copy(from, received, |source| self.target(source))
                .await;
            if copied.is_ok() || !self.back_off(&mut attempts).await {
                break copied;
            }
        };
        let mut changes = Vec::new();
        for one in &received.deliveries {
            let change = match &copied {
                Ok(refused) if !refused.contains_key(&one.receipt.offset.0) => Settle::Delete,
                _ => Settle::Hide(Duration::ZERO),
            };
            changes.push((one.receipt, change));
        }
        self.node
            .queues
            .settle(&self.queue.reference(), &changes)
            .await?;
        self.queue.make_room(&self.node).await;
        let refused = copied?;
        task.moved += (changes.len() - refused.len()) as u64;
        if let Some(error) = refused.values().next() {
            task.failure_reason = Some(format!(
                "some messages stay in the queue: {}",
                error.message
            ));
        }
        Ok(())
    }

    /// Returns the topic for a message, and creates it for a queue that reads an existing topic.
    async fn target(&self, source: Option<String>) -> Result<TopicView, Error> {
        let queue = self.target_queue(source.as_deref())?.reference();
        let name = queue.returned.unwrap_or(queue.topic);
        let topics = &self.node.topics;
        topics.check_writable(&name)?;
        match topics.topic(&name) {
            Some(topic) => Ok(topic),
            None => {
                topics
                    .create(&name, 1, &topic_options(Some(RETURNED_SECONDS)))
                    .await
            }
        }
    }

    /// Every writer of the queue's topic can forge `source`.
    fn target_queue(&self, source: Option<&str>) -> Result<Queue, Error> {
        let refusal = |reason: &str| {
            let message = format!(
                "{reason}; name a queue with --to (DestinationArn), or let a worker read the dead-letter queue"
            );
            Error::new(ErrorKind::Invalid, message)
        };
        let name = self
            .destination
            .as_deref()
            .or(source)
            .filter(|name| super::is_identifier(name));
        let name = name.ok_or_else(|| refusal("they did not come from another queue"))?;
        self.caller
            .require(Right::Write(&WorkQueue::own_topic(name)))?;
        let queue = Queue::find(&self.node, name)
            .ok_or_else(|| refusal(&format!("queue {name:?} does not exist")))?;
        let policy = queue.document.spec.redrive.as_ref();
        if self.destination.is_none()
            && policy.is_none_or(|policy| policy.queue != self.queue.document.name)
        {
            return Err(refusal(&format!(
                "queue {name:?} does not send its dead letters here"
            )));
        }
        Ok(queue)
    }

    /// Stores the progress of a task, which learns of its cancellation here.
    async fn save(&self, task: &mut MoveTask) -> Result<(), Error> {
        let access = &self.node.access;
        let mut attempts = 0;
        loop {
            let mut document = access.document::<MoveTasks>(&self.queue.document.name)?;
            let mut all = document.spec.tasks.iter_mut();
            let stored = all
                .find(|one| one.task_handle == task.task_handle)
                .ok_or_else(|| Error::new(ErrorKind::NotFound, "the task was replaced"))?;
            if task.status == Status::Running && stored.status != Status::Running {
                task.status = Status::Cancelling;
            }
            *stored = task.clone();
            let saved = access.store_progress(&mut document).await;
            if saved.is_ok() || !self.back_off(&mut attempts).await {
                return saved;
            }
        }
    }

    /// Waits after a failed attempt, and returns whether another one is allowed.
    async fn back_off(&self, attempts: &mut u64) -> bool {
        *attempts += 1;
        let runtime = &self.node.runtime;
        let delay = Duration::from_millis(runtime.random.below(200 * *attempts));
        runtime.clock.sleep(delay).await;
        *attempts < ATTEMPTS_MAX
    }
}
