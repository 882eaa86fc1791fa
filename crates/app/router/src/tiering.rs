//! Cold storage of topics: each leader offloads and describes its own partitions.

use crate::report::{Probe, partitions_of};
use crate::{Failure, Router};
use millstream_offload::PartitionSource;
use millstream_operations::TierRow;
use millstream_peer::{Api, Call};
use millstream_task::Error;
use millstream_tier::Error as TierError;
use millstream_types::{ErrorKind, TopicPartition};
use serde::{Deserialize, Serialize};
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

    /// Returns the status of every partition whose topic has remote storage.
    pub async fn tier_status(&self) -> Vec<TierRow> {
        let mut cold = Vec::new();
        for topic in self.quorum.image().topics() {
            if topic.config.remote_storage_enable {
                cold.extend(partitions_of(topic).map(|id| (topic.name.to_string(), id)));
            }
        }
        cold.sort();
        let probes = cold.iter().map(|(_, id)| TierStatus(*id)).collect();
        let answers = self.probe(probes).await;
        let rows = cold.into_iter().zip(answers).map(|((topic, id), answer)| {
            answer.unwrap_or_else(|error| TierRow {
                topic,
                partition: id.partition.0,
                error: Some(error.message),
                ..TierRow::default()
            })
        });
        rows.collect()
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

#[derive(Serialize, Deserialize)]
pub(crate) struct TierStatus(TopicPartition);

impl Probe for TierStatus {
    const API: Api = Api::TierStatus;
    type Answer = TierRow;

    fn partition(&self) -> TopicPartition {
        self.0
    }

    async fn run(&self, node: &Router, _: Duration) -> Result<TierRow, Failure> {
        let handle = node.partitions.get(self.0)?;
        let bounds = handle.bounds();
        let status = node.tier.status_of(self.0);
        Ok(TierRow {
            topic: handle.topic().to_owned(),
            partition: self.0.partition.0,
            log_start: bounds.log_start.0,
            local_start: bounds.local_start.0,
            high_watermark: bounds.high_watermark.0,
            bytes_hot: handle.size(),
            bytes_cold: status.as_ref().map_or(0, |status| status.bytes),
            segments_cold: status.as_ref().map_or(0, |status| status.segments),
            error: status.and_then(|status| status.failures.into_values().next()),
            ..TierRow::default()
        })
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
        let dropped_bytes = match self.drop_local {
            true => node.tier.drop_local(&source).await.map_err(tier_error)?,
            false => 0,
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
