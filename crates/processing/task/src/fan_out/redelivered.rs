//! Deletes the dead letters that lanes have sent again, if their topic has no retention.
//!
//! A log loses only its first records, and several deployments can share the topic. So a dead
//! letter goes when the redeliveries of its target and of all earlier ones have finished behind
//! them, retries included. The next start of the deployment repeats a deletion that a crash has
//! prevented.

use super::cursor::READ_BYTES_MAX;
use super::run::RunningLane;
use super::{TARGET_HEADER, store};
use crate::input::Input;
use crate::output::dead_letters::cause;
use crate::{Error, TaskStatus};
use millstream_record::Columns;
use millstream_types::{Offset, TopicPartition};
use std::collections::BTreeMap;

impl RunningLane {
    /// Waits for the end of a lane that reads dead letters, and deletes those that are sent.
    pub async fn delete_redelivered(&self) {
        if !self.topic.never_expires() {
            return;
        }
        let context = &self.lanes.context;
        let mut backoff = context.backoff();
        while context.back_off(&mut backoff, &self.shutdown).await.is_ok() {
            if !self.has_redelivered() {
                continue;
            }
            let deleted = tokio::select! {
                biased;
                () = self.shutdown.requested() => return,
                deleted = Box::pin(self.delete_sent()) => deleted,
            };
            let Err(error) = deleted else { return };
            if !error.kind.is_retriable() {
                tracing::warn!(topic = %self.topic.name, %error, "could not delete the dead letters that were sent again");
                return;
            }
        }
    }

    /// Returns the part of the lane's name after its target, which all lanes for dead letters share.
    fn suffix(&self) -> &str {
        let suffix = self.plan.name.strip_prefix(self.plan.target.as_str());
        suffix.unwrap_or_default()
    }

    /// Returns whether all such lanes of the deployment are at their end, and retry no record.
    fn has_redelivered(&self) -> bool {
        let is_done = |task: &TaskStatus| {
            task.limit.is_some() && task.committed >= task.limit && !task.holds_retries
        };
        let lane_end = format!("{}/", self.suffix());
        let mut tasks = self.board.status().tasks;
        tasks.retain(|task| task.task.contains(&lane_end));
        tasks.iter().all(is_done)
    }

    async fn delete_sent(&self) -> Result<(), Error> {
        let lanes = &self.lanes;
        let mut ends = Vec::new();
        for partition in self.topic.topic_partitions() {
            let cursor = lanes.cursor(&self.plan, partition);
            ends.push(store::sent(&cursor, self.plan.end(partition)));
        }
        lanes.shared.store.write(&lanes.context, ends).await?;
        let topics = &lanes.context.topics;
        for partition in self.topic.topic_partitions() {
            let start = topics.bounds(partition).await?.log_start;
            let end = self.first_unsent(partition, start).await?;
            if end > start {
                topics.delete_records(partition, end).await?;
            }
        }
        Ok(())
    }

    /// Returns the offset of the first record from `next` on that no lane has sent again.
    async fn first_unsent(
        &self,
        partition: TopicPartition,
        mut next: Offset,
    ) -> Result<Offset, Error> {
        let shared = &self.lanes.shared;
        let input = Input {
            topic: self.topic.name.clone(),
            partition,
            bytes_max: READ_BYTES_MAX,
        };
        let mut sent_to: BTreeMap<String, Offset> = BTreeMap::new();
        loop {
            let batch = input.read(&shared.context, next).await?;
            if batch.next == next || batch.damage.is_some() {
                return Ok(next);
            }
            for at in 0..batch.records.len() {
                let offset = Offset(batch.records.offsets[at]);
                let Some(cursor) = self.cursor_of(&batch.records, at, partition) else {
                    return Ok(offset);
                };
                if !sent_to.contains_key(&cursor) {
                    let sent = shared.store.read(&shared.context).await?.sent(&cursor);
                    let Some(sent) = sent else { return Ok(offset) };
                    // New dead letters get the offsets of those that the partition has lost.
                    let lost = input.lost_from(&shared.context, sent).await?;
                    sent_to.insert(cursor.clone(), lost.unwrap_or(sent.offset));
                }
                if sent_to[&cursor] <= offset {
                    return Ok(offset);
                }
            }
            next = batch.next;
        }
    }

    /// Returns the key of the cursor that sends a dead letter again.
    fn cursor_of(&self, letters: &Columns, at: usize, partition: TopicPartition) -> Option<String> {
        let text = |name: &str| std::str::from_utf8(cause(letters, at, name)?).ok();
        let (kind, deployment) = text("millstream.deployment")?.split_once('/')?;
        let lane = format!("{}{}", text(TARGET_HEADER)?, self.suffix());
        (kind == self.lanes.key.kind.as_str()).then(|| format!("{deployment}/{lane}/{partition}"))
    }
}
