//! Recovery of topics from the object store alone.

use crate::error::Error;
use crate::layout::{self, Kind};
use crate::manifest::{Manifest, TopicDescription, TopicManifest};
use crate::state::Partition;
use crate::tier::Tier;
use bytes::Bytes;
use millstream_storage::Epochs;
use millstream_types::{Offset, TopicId, TopicPartition};
use std::ops::Range;
use std::sync::Arc;

/// State of a partition in the store. Create its log with
/// `storage::Log::restore(log_start, end, &epochs)`; the next record gets the offset `end`.
#[derive(Debug, Clone)]
pub struct RecoveredPartition {
    /// First readable offset.
    pub log_start: Offset,
    /// Offset after the last record in the store.
    pub end: Offset,
    pub epochs: Epochs,
    /// Producer state at `end` for `Log::write_producer_snapshot(end, ..)`, if the store has it.
    pub producer_snapshot: Option<Bytes>,
    /// Aborted transactions: the `.txnindex` files by base offset, for
    /// `Log::restore_aborted(base, ..)`.
    pub aborted: Vec<(Offset, Bytes)>,
    /// Manifest that the other fields come from.
    pub manifest: Arc<Manifest>,
}

impl Tier {
    /// Reads the newest manifest of a topic. If several topics had this name, the last written one
    /// wins.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`]; errors of the store; [`Error::Corrupt`] names the object.
    pub async fn stored_topic(&self, name: &str) -> Result<TopicDescription, Error> {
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
        Ok(newest.ok_or_else(unknown)?.topic)
    }

    /// Reads the newest manifest of the topic with this id.
    ///
    /// # Errors
    /// Errors of the store; [`Error::Corrupt`] names the object.
    pub async fn description(
        &self,
        name: &str,
        id: TopicId,
    ) -> Result<Option<TopicDescription>, Error> {
        let folder = layout::topic_manifests(self.0.store.store.prefix(), name, id);
        Ok(self.0.topic_manifest(&folder).await?.map(|one| one.topic))
    }

    /// Reads the state of one partition, to restore a lost log of a known topic.
    ///
    /// # Errors
    /// Errors of the store; [`Error::Corrupt`] names the object.
    pub async fn recover_one(
        &self,
        topic: &str,
        partition: TopicPartition,
    ) -> Result<RecoveredPartition, Error> {
        let partition = self.0.register(topic, partition);
        let manifest = self.0.reload(&partition).await?;
        self.recover_partition(&partition, manifest).await
    }

    /// Reads the state after the last segment that ends within `offsets` and has a producer
    /// snapshot, for a new replica. Returns `None` if the store lacks some of the offsets.
    ///
    /// # Errors
    /// Errors of the store; [`Error::Corrupt`] names the object.
    pub async fn recover_prefix(
        &self,
        topic: &str,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<Option<RecoveredPartition>, Error> {
        let partition = self.0.register(topic, partition);
        let mut manifest = Arc::unwrap_or_clone(self.0.reload(&partition).await?);
        let last = manifest.segments.iter().rposition(|segment| {
            offsets.contains(&(segment.end + -1)) && segment.object(Kind::Snapshot).is_some()
        });
        let Some(last) = last.filter(|_| manifest.lacks(&offsets).is_none()) else {
            return Ok(None);
        };
        manifest.segments.truncate(last + 1);
        self.recover_partition(&partition, Arc::new(manifest))
            .await
            .map(Some)
    }

    async fn recover_partition(
        &self,
        partition: &Partition,
        manifest: Arc<Manifest>,
    ) -> Result<RecoveredPartition, Error> {
        let end = manifest
            .end()
            .unwrap_or(manifest.log_start)
            .max(manifest.log_start);
        let producer_snapshot = self.0.last_snapshot(partition, &manifest).await?;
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
        let epochs = manifest.leader_epochs();
        let log_start = manifest.start().unwrap_or(end);
        Ok(RecoveredPartition {
            log_start,
            end,
            epochs,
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
            .filter(|name| !name.starts_with(layout::RESERVED))
            .collect())
    }
}
