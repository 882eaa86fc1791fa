//! Recovery of topics from the object store alone.

use crate::error::Error;
use crate::layout::{self, Kind};
use crate::manifest::{Manifest, TopicManifest};
use crate::state::Partition;
use crate::tier::Tier;
use bytes::Bytes;
use millstream_storage::Epochs;
use millstream_types::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Description and logs of a topic in the store.
#[derive(Debug, Clone)]
pub struct RecoveredTopic {
    pub name: String,
    /// Topic id. The topic must be created with this id, because object names contain it.
    pub id: TopicId,
    /// Explicitly set options.
    pub configs: BTreeMap<String, String>,
    /// All partitions, in order.
    pub partitions: Vec<RecoveredPartition>,
}

/// State of a partition in the store. Create its log with
/// `storage::Log::restore(log_start, end, &epochs)`; the next record gets the offset `end`.
#[derive(Debug, Clone)]
pub struct RecoveredPartition {
    pub partition: PartitionIndex,
    /// First readable offset.
    pub log_start: Offset,
    /// Offset after the last record in the store.
    pub end: Offset,
    pub epochs: Epochs,
    /// Minimum leader epoch for the recovered partition, newer than every epoch in the store. With
    /// a lower one, its first manifest would be fenced.
    pub leader_epoch: LeaderEpoch,
    /// Producer state at `end` for `Log::write_producer_snapshot(end, ..)`, if the store has it.
    pub producer_snapshot: Option<Bytes>,
    /// Aborted transactions: the `.txnindex` files by base offset, for
    /// `Log::restore_aborted(base, ..)`.
    pub aborted: Vec<(Offset, Bytes)>,
    /// Manifest that the other fields come from.
    pub manifest: Arc<Manifest>,
}

impl Tier {
    /// Reads the newest manifests of a topic. If several topics had this name, the last written one
    /// wins.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`]; errors of the store; [`Error::Corrupt`] names the object.
    pub async fn recover(&self, name: &str) -> Result<RecoveredTopic, Error> {
        let shared = &self.0;
        let prefix = shared.store.store.prefix();
        let mut newest: Option<TopicManifest> = None;
        for folder in shared
            .store
            .folders(&layout::name_prefix(prefix, name))
            .await?
        {
            let Some(id) = layout::topic_id_of(&folder) else {
                continue;
            };
            let found = shared
                .topic_manifest(&layout::topic_manifests(prefix, name, id))
                .await?;
            let is_newer = |found: &TopicManifest| {
                newest
                    .as_ref()
                    .is_none_or(|newest| newest.written < found.written)
            };
            if let Some(found) = found.filter(is_newer) {
                newest = Some(found);
            }
        }
        let unknown = || Error::UnknownTopic {
            topic: name.to_owned(),
            store: shared.store.store.name().to_owned(),
        };
        let topic = newest.ok_or_else(unknown)?.topic;
        let mut partitions = Vec::new();
        for number in 0..topic.partitions {
            let id = TopicPartition::new(topic.id, PartitionIndex(number));
            let partition = shared.register(&topic.name, id);
            partitions.push(self.recover_partition(&partition).await?);
        }
        Ok(RecoveredTopic {
            name: topic.name,
            id: topic.id,
            configs: topic.configs,
            partitions,
        })
    }

    /// Reads the state of one partition, to restore a lost log of a known topic.
    ///
    /// # Errors
    /// See [`Tier::recover`].
    pub async fn recover_one(
        &self,
        topic: &str,
        partition: TopicPartition,
    ) -> Result<RecoveredPartition, Error> {
        let partition = self.0.register(topic, partition);
        self.recover_partition(&partition).await
    }

    async fn recover_partition(&self, partition: &Partition) -> Result<RecoveredPartition, Error> {
        let manifest = self.0.reload(partition).await?;
        let end = manifest
            .end()
            .unwrap_or(manifest.log_start)
            .max(manifest.log_start);
        let last = manifest
            .segments
            .last()
            .filter(|segment| segment.object(Kind::Snapshot).is_some());
        let producer_snapshot = match last {
            Some(segment) => Some(
                self.0
                    .read_object(partition, segment, Kind::Snapshot)
                    .await?
                    .1,
            ),
            None => None,
        };
        let mut aborted = Vec::new();
        for segment in manifest
            .segments
            .iter()
            .filter(|segment| segment.object(Kind::TxnIndex).is_some())
        {
            aborted.push((
                segment.base,
                self.0
                    .read_object(partition, segment, Kind::TxnIndex)
                    .await?
                    .1,
            ));
        }
        let mut epochs = Epochs::default();
        for (epoch, start) in &manifest.epochs {
            epochs.assign(*epoch, *start);
        }
        let log_start = manifest.start().unwrap_or(end);
        let leader_epoch = epochs
            .latest()
            .unwrap_or(LeaderEpoch::NONE)
            .max(manifest.leader_epoch)
            .next();
        Ok(RecoveredPartition {
            partition: partition.id.partition,
            log_start,
            end,
            epochs,
            leader_epoch,
            producer_snapshot,
            aborted,
            manifest,
        })
    }

    /// Names of all topics in the store.
    ///
    /// # Errors
    /// Errors of the store.
    pub async fn topics(&self) -> Result<Vec<String>, Error> {
        let folders = self.0.store.folders(self.0.store.store.prefix()).await?;
        Ok(folders
            .iter()
            .filter_map(|folder| {
                folder
                    .parts()
                    .next_back()
                    .map(|name| name.as_ref().to_owned())
            })
            .collect())
    }
}
