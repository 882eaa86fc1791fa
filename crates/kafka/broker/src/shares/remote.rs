//! Requests of share groups to partition leaders, on this node or another one: dead letters, end
//! offsets, and the notice that stored state was reset.
//!
//! A call is one line of JSON. A record batch follows the line of dead letters.

use crate::codes::Failure;
use crate::shares::registry::Registry;
use bytes::Bytes;
use futures::future::join_all;
use millstream_partition::{AppendOptions, Origin};
use millstream_protocol::ResponseError;
use millstream_types::{BrokerId, ErrorKind, LeaderEpoch, Offset, TopicPartition};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Number of the call between nodes that [`crate::Service::serve_node`] answers.
pub(crate) const SHARE_CALL: u16 = 510;

/// Time limit for a new topic to open.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit of a call with dead letters, and of a call that is answered from memory.
const APPEND_TIMEOUT: Duration = Duration::from_secs(15);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Sent between nodes of different versions: never rename a variant.
#[derive(Serialize, Deserialize)]
enum Request {
    DeadLetters(TopicPartition),
    EndOffset(TopicPartition),
    CloseGroups(Vec<String>),
}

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
        let answer = self
            .call(leader, &Request::DeadLetters(target), &batch)
            .await;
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
        self.call(leader, &Request::EndOffset(partition), &[])
            .await
            .ok()?
    }

    /// Closes the share partitions of groups whose stored states were changed or deleted, on all
    /// nodes. A node that misses the call notices the new state epoch at its next write.
    pub(crate) async fn close_groups(&self, groups: Vec<String>) {
        if groups.is_empty() {
            return;
        }
        groups.iter().for_each(|group| self.close_group(group));
        let request = &Request::CloseGroups(groups);
        let others: Vec<BrokerId> = self
            .quorum
            .image()
            .brokers()
            .filter(|broker| broker.id != self.node && !broker.fenced)
            .map(|broker| broker.id)
            .collect();
        let notify = |node| async move {
            if let Err(error) = self.call::<()>(node, request, &[]).await {
                tracing::warn!(%node, error, "could not tell a node that groups were reset");
            }
        };
        join_all(others.into_iter().map(notify)).await;
    }

    pub(crate) async fn serve(&self, mut body: Bytes) -> Result<Bytes, String> {
        let line_end = body.iter().position(|byte| *byte == b'\n');
        let line = body.split_to(line_end.ok_or("the call has no request")? + 1);
        let answer = match serde_json::from_slice(&line).map_err(|error| error.to_string())? {
            Request::DeadLetters(target) => {
                let appended = self.append_here(target, body).await;
                serde_json::to_vec(&appended.map_err(|failure| failure.message)?)
            }
            Request::EndOffset(partition) => serde_json::to_vec(&self.end_offset_here(partition)),
            Request::CloseGroups(groups) => {
                groups.iter().for_each(|group| self.close_group(group));
                serde_json::to_vec(&())
            }
        };
        answer.map(Bytes::from).map_err(|error| error.to_string())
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

    async fn call<T: DeserializeOwned>(
        &self,
        node: BrokerId,
        request: &Request,
        batch: &[u8],
    ) -> Result<T, String> {
        let limit = match request {
            Request::DeadLetters(_) => APPEND_TIMEOUT,
            Request::EndOffset(_) | Request::CloseGroups(_) => QUERY_TIMEOUT,
        };
        let mut body = serde_json::to_vec(request).map_err(|error| error.to_string())?;
        body.push(b'\n');
        body.extend_from_slice(batch);
        let nodes = self.coordinator.nodes();
        let answer = nodes.call(node, SHARE_CALL, body.into(), limit).await?;
        serde_json::from_slice(&answer).map_err(|error| error.to_string())
    }
}
