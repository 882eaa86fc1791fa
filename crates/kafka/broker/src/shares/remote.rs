//! Requests of share groups to partition leaders, on this node or another one: dead letters, end
//! offsets, and the notice that stored state was reset.

use crate::codes::Failure;
use crate::shares::registry::Registry;
use bytes::Bytes;
use futures::future::join_all;
use millstream_metadata::dead_letter_topics::origin_of;
use millstream_partition::{AppendOptions, Origin};
use millstream_peer::{Api, Call, Handlers, Outcome, Service};
use millstream_protocol::ResponseError;
use millstream_types::{BrokerId, ErrorKind, LeaderEpoch, Offset, TopicPartition};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Time limit for a new topic to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit of a call with dead letters, and of a call that is answered from memory.
const APPEND_TIMEOUT: Duration = Duration::from_secs(15);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

impl Registry {
    /// Appends a batch of dead letters. The inner error explains why the topic refuses them
    /// permanently. After the outer error they may have been written.
    pub(super) async fn append_dead_letters(
        &self,
        target: TopicPartition,
        batch: Bytes,
    ) -> Result<Result<(), String>, Failure> {
        let Some(leader) = self.remote_leader(target) else {
            return self.append_here(target, batch).await;
        };
        let answer = self.call(leader, &DeadLetters { target, batch }).await;
        answer.map_err(|why| {
            let message = format!("node {leader} did not take the dead letters: {why}");
            Failure::new(ResponseError::NotLeaderOrFollower, message)
        })
    }

    /// High watermark of a partition, or `None` if its leader does not answer.
    pub(crate) async fn end_offset(&self, partition: TopicPartition) -> Option<Offset> {
        let Some(leader) = self.remote_leader(partition) else {
            return self.end_offset_here(partition);
        };
        self.call(leader, &EndOffset(partition)).await.ok()?
    }

    /// Closes the share partitions of groups whose stored states were changed or deleted, on all
    /// nodes. A node that misses the call notices the new state epoch at its next write.
    pub(crate) async fn close_groups(&self, groups: Vec<String>) {
        if groups.is_empty() {
            return;
        }
        groups.iter().for_each(|group| self.close_group(group));
        let request = &CloseGroups(groups);
        let others: Vec<BrokerId> = self
            .quorum
            .image()
            .brokers()
            .filter(|broker| broker.id != self.node && !broker.fenced)
            .map(|broker| broker.id)
            .collect();
        let notify = |node| async move {
            if let Err(error) = self.call(node, request).await {
                tracing::warn!(%node, error, "could not tell a node that groups were reset");
            }
        };
        join_all(others.into_iter().map(notify)).await;
    }

    pub(crate) fn serve(self: &Arc<Self>, handlers: &Handlers) {
        handlers.add::<DeadLetters>(self);
        handlers.add::<EndOffset>(self);
        handlers.add::<CloseGroups>(self);
    }

    async fn append_here(
        &self,
        target: TopicPartition,
        batch: Bytes,
    ) -> Result<Result<(), String>, Failure> {
        if self.quorum.image().partition(target).is_none() {
            // The sender has just created the topic. After a failure, `ready` reports the partition.
            let _ = self.quorum.catch_up().await;
        }
        let log = self.partitions.ready(target, OPEN_TIMEOUT).await?;
        if let Some(reason) = crate::write_refusal(&self.quorum.image(), log.topic()) {
            return Ok(Err(reason));
        }
        let name = log.topic();
        let bytes_max = self.dead_letter_bytes_max();
        if origin_of(name).is_some() && log.size() >= bytes_max {
            let message = format!(
                "topic {name:?} has reached group.share.dead.letters.max.bytes={bytes_max}: send its dead letters again with `millstream topic resend {name} --all`, and run `millstream topic empty {name} --yes`"
            );
            return Err(Failure::new(ResponseError::UnknownServerError, message));
        }
        let batches = match millstream_record::check(batch, &log.validation_rules()) {
            Ok(batches) => batches,
            Err(refused) => return Ok(Err(refused.to_string())),
        };
        match log
            .append(batches, AppendOptions::new(Origin::Internal))
            .await
        {
            Ok(_) => Ok(Ok(())),
            Err(error) if error.kind() == ErrorKind::Invalid => Ok(Err(error.to_string())),
            Err(error) => Err(error.into()),
        }
    }

    fn end_offset_here(&self, partition: TopicPartition) -> Option<Offset> {
        let log = self.partitions.get(partition).ok()?;
        log.check_leads(LeaderEpoch::NONE).ok()?;
        Some(log.bounds().high_watermark)
    }

    fn remote_leader(&self, partition: TopicPartition) -> Option<BrokerId> {
        let leader = self.quorum.image().partition(partition)?.leader;
        (leader != self.node && leader != BrokerId::NONE).then_some(leader)
    }

    async fn call<C: Call<Service = Self>>(&self, node: BrokerId, call: &C) -> Outcome<C> {
        millstream_peer::call(self.coordinator.nodes(), node, call).await?
    }
}

impl Service for Registry {
    type Error = String;
}

#[derive(Serialize, Deserialize)]
struct DeadLetters {
    target: TopicPartition,
    #[serde(skip)]
    batch: Bytes,
}

impl Call for DeadLetters {
    const API: Api = Api::DeadLetters;
    const TIMEOUT: Duration = APPEND_TIMEOUT;
    type Service = Registry;
    type Answer = Result<(), String>;

    async fn run(&self, node: &Registry) -> Outcome<Self> {
        let appended = node.append_here(self.target, self.batch.clone()).await;
        appended.map_err(|failure| failure.message)
    }

    fn batches(&self) -> &[Bytes] {
        std::slice::from_ref(&self.batch)
    }

    fn set_batches(&mut self, mut batches: Vec<Bytes>) {
        self.batch = batches.pop().unwrap_or_default();
    }
}

#[derive(Serialize, Deserialize)]
struct EndOffset(TopicPartition);

impl Call for EndOffset {
    const API: Api = Api::EndOffset;
    const TIMEOUT: Duration = QUERY_TIMEOUT;
    type Service = Registry;
    type Answer = Option<Offset>;

    async fn run(&self, node: &Registry) -> Outcome<Self> {
        Ok(node.end_offset_here(self.0))
    }
}

#[derive(Serialize, Deserialize)]
struct CloseGroups(Vec<String>);

impl Call for CloseGroups {
    const API: Api = Api::CloseGroups;
    const TIMEOUT: Duration = QUERY_TIMEOUT;
    type Service = Registry;
    type Answer = ();

    async fn run(&self, node: &Registry) -> Outcome<Self> {
        self.0.iter().for_each(|group| node.close_group(group));
        Ok(())
    }
}
