//! Cold storage of topics: each leader offloads its partitions, and each node describes its replicas.

use crate::report::{REPORT_TIMEOUT, partitions_of};
use crate::{Failure, Router};
use millstream_offload::{PartitionSource, waiting_bytes};
use millstream_operations::{TierFailure, TierRow};
use millstream_partition::PartitionHandle;
use millstream_peer::{Api, Call};
use millstream_task::Error;
use millstream_tier::{Error as TierError, Work};
use millstream_types::{ErrorKind, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest wait for another node's work on one partition in the object store.
pub const STORE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Converts an error of the object store to one of a task.
#[must_use]
pub fn tier_error(error: TierError) -> Error {
    Error::new(error.kind(), error.to_string())
}

impl Router {
    /// Returns the partitions of a topic with remote storage.
    fn cold_partitions(&self, topic: &str) -> Result<Vec<TopicPartition>, Error> {
        let image = self.quorum.image();
        let Some(known) = image.topic_named(topic) else {
            let message = format!("topic {topic:?} does not exist");
            return Err(Error::new(ErrorKind::NotFound, message));
        };
        if !known.config.remote_storage_enable {
            let message = format!(
                "topic {topic:?} has no remote storage; `millstream topic alter {topic} --config remote.storage.enable=true` enables it"
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        Ok(partitions_of(known).collect())
    }

    /// Returns the status of every partition whose topic has remote storage, or whose objects could
    /// not be deleted.
    pub async fn tier_status(&self) -> Vec<TierRow> {
        let reports = self.report(&TierStatus).await;
        let mut rows = BTreeMap::new();
        let image = self.quorum.image();
        for topic in image
            .topics()
            .filter(|one| one.config.remote_storage_enable)
        {
            for (index, state) in topic.partitions() {
                let error = match reports.get(&state.leader) {
                    Some(Err(error)) => error.message.clone(),
                    _ => self.offline(TopicPartition::new(topic.id, index)).message,
                };
                row_of(&mut rows, &topic.name, index.0).error = Some(error);
            }
        }
        for (replica, is_leader) in reports.into_values().flatten().flatten() {
            let row = row_of(&mut rows, &replica.topic, replica.partition);
            let other = if is_leader {
                std::mem::replace(row, replica)
            } else {
                replica
            };
            row.bytes_hot += other.bytes_hot;
            row.failures.extend(other.failures);
        }
        rows.into_values().map(with_failures_as_text).collect()
    }

    /// Returns the status on this node alone, each row with whether the node leads the partition.
    #[must_use]
    pub fn local_tier_status(&self) -> Vec<(TierRow, bool)> {
        let mut tiered = self.partitions.all();
        tiered.retain(|handle| handle.config().remote_storage_enable);
        let mut rows = Vec::from_iter(tiered.iter().map(|handle| self.replica_row(handle)));
        for failed in self.failed_deletions.all() {
            let row = TierRow {
                topic: failed.topic,
                partition: failed.partition.map_or(-1, |index| index.0),
                failures: vec![self.tier_failure(Work::Delete, failed.message)],
                ..TierRow::default()
            };
            rows.push((row, false));
        }
        rows
    }

    fn replica_row(&self, handle: &PartitionHandle) -> (TierRow, bool) {
        let bounds = handle.bounds();
        let mut row = TierRow {
            topic: handle.topic().to_owned(),
            partition: handle.id().partition.0,
            log_start: bounds.log_start.0,
            local_start: bounds.local_start.0,
            high_watermark: bounds.high_watermark.0,
            bytes_hot: handle.size(),
            bytes_waiting: waiting_bytes(&self.tier, handle),
            ..TierRow::default()
        };
        if let Some(mut status) = self.tier.status_of(handle.id()) {
            row.bytes_cold = status.bytes;
            row.segments_cold = status.segments;
            // No success can clear the failures of an earlier role.
            status
                .failures
                .retain(|work, _| (*work == Work::Follow) != bounds.is_leader);
            for (work, message) in status.failures {
                row.failures.push(self.tier_failure(work, message));
            }
        }
        (row, bounds.is_leader)
    }

    fn tier_failure(&self, work: Work, message: String) -> TierFailure {
        TierFailure {
            kind: work.text().to_owned(),
            node: self.quorum.node_id().0,
            message,
        }
    }

    /// Copies all records of a topic to the object store. Returns the numbers of segments and bytes
    /// copied, and of bytes deleted locally.
    pub async fn offload_topic(
        &self,
        topic: &str,
        drop_local: bool,
    ) -> Result<(usize, u64, u64), Error> {
        let mut total = Offloaded::default();
        for partition in self.cold_partitions(topic)? {
            let call = Offload {
                partition,
                drop_local,
            };
            let done = self.at_leader(partition, &call).await?;
            total.segments += done.segments;
            total.bytes += done.bytes;
            total.dropped_bytes += done.dropped_bytes;
        }
        Ok((total.segments, total.bytes, total.dropped_bytes))
    }

    /// Gives up the records of a topic that are neither local nor in the object store. Returns the
    /// number of their offsets.
    pub async fn accept_loss_of(&self, topic: &str) -> Result<i64, Error> {
        let mut offsets = 0;
        for partition in self.cold_partitions(topic)? {
            offsets += self.at_leader(partition, &AcceptLoss(partition)).await?;
        }
        Ok(offsets)
    }
}

fn row_of<'a>(
    rows: &'a mut BTreeMap<(String, i32), TierRow>,
    topic: &str,
    partition: i32,
) -> &'a mut TierRow {
    let empty = || TierRow {
        topic: topic.to_owned(),
        partition,
        ..TierRow::default()
    };
    rows.entry((topic.to_owned(), partition))
        .or_insert_with(empty)
}

fn with_failures_as_text(mut row: TierRow) -> TierRow {
    let text = |one: &TierFailure| format!("{} on node {}: {}", one.kind, one.node, one.message);
    let mut texts = Vec::from_iter(row.error.take());
    texts.extend(row.failures.iter().map(text));
    row.error = (!texts.is_empty()).then(|| texts.join("; "));
    row
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TierStatus;

impl Call for TierStatus {
    const API: Api = Api::TierStatus;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Router;
    type Answer = Vec<(TierRow, bool)>;

    async fn run(&self, node: &Router) -> Result<Self::Answer, Failure> {
        Ok(node.local_tier_status())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Offload {
    partition: TopicPartition,
    drop_local: bool,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Offloaded {
    segments: usize,
    bytes: u64,
    dropped_bytes: u64,
}

impl Call for Offload {
    const API: Api = Api::Offload;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = STORE_TIMEOUT;
    type Service = Router;
    type Answer = Offloaded;

    async fn run(&self, node: &Router) -> Result<Offloaded, Failure> {
        let handle = node.led(self.partition)?;
        handle.roll().await?;
        let source = PartitionSource::new(&node.quorum, &handle);
        let done = node.tier.offload(&source).await.map_err(tier_error)?;
        let dropped_bytes = if self.drop_local {
            node.tier.drop_local(&source).await.map_err(tier_error)?
        } else {
            0
        };
        Ok(Offloaded {
            segments: done.segments,
            bytes: done.bytes,
            dropped_bytes,
        })
    }
}

/// Gives up the lost cold records of a partition, and returns the number of their offsets.
#[derive(Serialize, Deserialize)]
pub(crate) struct AcceptLoss(TopicPartition);

impl Call for AcceptLoss {
    const API: Api = Api::AcceptLoss;
    const IS_REPEATABLE: bool = false;
    const TIMEOUT: Duration = STORE_TIMEOUT;
    type Service = Router;
    type Answer = i64;

    async fn run(&self, node: &Router) -> Result<i64, Failure> {
        let handle = node.led(self.0)?;
        let source = PartitionSource::new(&node.quorum, &handle);
        let mut offsets = 0;
        for lost in node.tier.accept_loss(&source).await.map_err(tier_error)? {
            tracing::warn!(partition = %handle.folder().display(), first = lost.start.0, last = lost.end.0 - 1, "the loss of these cold records was accepted");
            offsets += lost.end - lost.start;
        }
        Ok(offsets)
    }
}
