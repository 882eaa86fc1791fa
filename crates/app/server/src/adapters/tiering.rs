//! Tiered storage for the HTTP API.

use super::topics::{LogTopics, partition_error};
use async_trait::async_trait;
use millstream_metadata::AUTOMATIC;
use millstream_metadata::topics::{Create, Layout, Recover};
use millstream_offload::{PartitionSource, start_at_remote_end};
use millstream_operations::{TierRow, Tiering};
use millstream_partition::PartitionHandle;
use millstream_task::{Error, Topics};
use millstream_tier::{Error as TierError, RecoveredPartition, Tier};
use millstream_types::{ErrorKind, Offset, TopicPartition};

/// The port `Tiering` over the partitions of this node.
pub struct NodeTiering {
    pub tier: Tier,
    pub log: LogTopics,
}

fn tier_error(error: &TierError) -> Error {
    Error::new(error.kind(), error.to_string())
}

impl NodeTiering {
    fn row(&self, handle: &PartitionHandle) -> TierRow {
        let bounds = handle.bounds();
        let status = self.tier.status_of(handle.id());
        TierRow {
            topic: handle.topic().to_owned(),
            partition: handle.id().partition.0,
            log_start: bounds.log_start.0,
            local_start: bounds.local_start.0,
            high_watermark: bounds.high_watermark.0,
            bytes_hot: handle.size(),
            bytes_cold: status.as_ref().map_or(0, |status| status.bytes),
            segments_cold: status.as_ref().map_or(0, |status| status.segments),
            error: status.and_then(|status| status.error),
        }
    }

    /// Returns the partitions of a topic with remote storage.
    async fn cold_partitions(&self, topic: &str) -> Result<Vec<PartitionHandle>, Error> {
        let missing = || {
            Error::new(
                ErrorKind::NotFound,
                format!("topic {topic:?} does not exist"),
            )
        };
        let view = self.log.topic(topic).ok_or_else(missing)?;
        let mut handles = Vec::new();
        for partition in view.topic_partitions() {
            let handle = self.log.partition(partition).await?;
            if !handle.config().remote_storage_enable {
                let message = format!(
                    "topic {topic:?} has no remote storage; `millstream topic alter {topic} --config remote.storage.enable=true` enables it"
                );
                return Err(Error::new(ErrorKind::Invalid, message));
            }
            handles.push(handle);
        }
        Ok(handles)
    }

    /// Starts the local log of a recovered partition at the end of the remote log. Fails if the
    /// local log has records.
    async fn restore(
        &self,
        partition: TopicPartition,
        recovered: &RecoveredPartition,
    ) -> Result<(), Error> {
        let handle = self.log.partition(partition).await?;
        if handle.bounds().log_end > Offset::ZERO {
            let message = format!(
                "{} already has records; it is not changed",
                handle.folder().display()
            );
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        let restored = start_at_remote_end(&handle, recovered).await;
        restored.map_err(|error| Error::new(error.kind(), error.to_string()))
    }
}

#[async_trait]
impl Tiering for NodeTiering {
    async fn status(&self) -> Vec<TierRow> {
        let cold = self
            .log
            .partitions
            .all()
            .into_iter()
            .filter(|handle| handle.config().remote_storage_enable);
        let mut rows: Vec<TierRow> = cold.map(|handle| self.row(&handle)).collect();
        rows.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
        rows
    }

    async fn offload(&self, topic: &str, drop_local: bool) -> Result<(usize, u64, u64), Error> {
        let mut segments = 0;
        let mut bytes = 0;
        let mut dropped = 0;
        for handle in self.cold_partitions(topic).await? {
            handle
                .roll()
                .await
                .map_err(|error| partition_error(&error))?;
            let source = PartitionSource::new(&self.log.quorum, &handle);
            let done = self
                .tier
                .offload(&source)
                .await
                .map_err(|error| tier_error(&error))?;
            segments += done.segments;
            bytes += done.bytes;
            if drop_local {
                dropped += self
                    .tier
                    .drop_local(&source)
                    .await
                    .map_err(|error| tier_error(&error))?;
            }
        }
        Ok((segments, bytes, dropped))
    }

    async fn accept_loss(&self, topic: &str) -> Result<i64, Error> {
        let mut offsets = 0;
        for handle in self.cold_partitions(topic).await? {
            let source = PartitionSource::new(&self.log.quorum, &handle);
            for lost in self
                .tier
                .accept_loss(&source)
                .await
                .map_err(|error| tier_error(&error))?
            {
                tracing::warn!(partition = %handle.folder().display(), first = lost.start.0, last = lost.end.0 - 1, "the loss of these cold records was accepted; readers skip them");
                offsets += lost.end - lost.start;
            }
        }
        Ok(offsets)
    }

    async fn recover(&self, topic: &str) -> Result<i32, Error> {
        let recovered = self
            .tier
            .recover(topic)
            .await
            .map_err(|error| tier_error(&error))?;
        let partitions = i32::try_from(recovered.partitions.len()).unwrap_or(i32::MAX);
        let create = Create {
            name: recovered.name.clone(),
            id: recovered.id,
            layout: Layout::Counts {
                partitions,
                replication_factor: AUTOMATIC,
                draw: 0,
            },
            configs: recovered
                .configs
                .iter()
                .map(|(name, value)| (name.clone(), Some(value.clone())))
                .collect(),
            validate_only: false,
        };
        // A leader epoch below the newest one in the manifests would fence the next upload.
        let leader_epochs = recovered
            .partitions
            .iter()
            .map(|one| (one.partition, one.leader_epoch))
            .collect();
        let created = self
            .log
            .quorum
            .ask(Recover {
                create,
                leader_epochs,
            })
            .await;
        created.map_err(|error| Error::new(error.kind(), error.to_string()))?;
        for partition in &recovered.partitions {
            self.restore(
                TopicPartition::new(recovered.id, partition.partition),
                partition,
            )
            .await?;
        }
        Ok(partitions)
    }
}
