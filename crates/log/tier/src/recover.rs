//! Recovery of topics from the object store alone.

use crate::error::Error;
use crate::layout::{self, Kind};
use crate::manifest::{Manifest, TopicDescription, TopicManifest};
use crate::state::Partition;
use crate::tier::{Shared, Tier};
use crate::transactions::OpenTransaction;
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
    /// Manifest that the other fields come from.
    pub manifest: Arc<Manifest>,
}

impl RecoveredPartition {
    fn new(manifest: Arc<Manifest>, end: Offset, producer_snapshot: Option<Bytes>) -> Self {
        let mut epochs = manifest.leader_epochs();
        epochs.truncate_end(end);
        Self {
            log_start: manifest.start().unwrap_or(end),
            end,
            epochs,
            producer_snapshot,
            manifest,
        }
    }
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
        let end = manifest.end().unwrap_or(manifest.log_start);
        let snapshot = self
            .0
            .last_snapshot(&partition, &manifest, end + -1..end)
            .await?;
        Ok(RecoveredPartition::new(
            manifest,
            end,
            snapshot.map(|(_, content)| content),
        ))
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
        let manifest = self.0.reload(&partition).await?;
        if manifest.lacks(&offsets).is_some() {
            return Ok(None);
        }
        let snapshot = self.0.last_snapshot(&partition, &manifest, offsets).await?;
        Ok(snapshot.map(|(end, content)| RecoveredPartition::new(manifest, end, Some(content))))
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

impl Shared {
    /// Returns the last producer snapshot that follows one of `offsets`, with its offset.
    pub(crate) async fn last_snapshot(
        &self,
        partition: &Partition,
        manifest: &Manifest,
        offsets: Range<Offset>,
    ) -> Result<Option<(Offset, Bytes)>, Error> {
        let mut walk = self.walk(partition, manifest, offsets.clone());
        while let Some(entry) = walk.pop_max(|entry| entry.has_snapshot)
            && entry.has_snapshot
        {
            if entry.is_page() {
                walk.open(&entry).await?;
            } else if entry.end <= offsets.end {
                let snapshot = if entry.flat.is_some() {
                    let read =
                        self.read_object(partition, &entry, Kind::Snapshot, checked_snapshot);
                    read.await?
                } else {
                    self.meta(partition, &entry).await?.snapshot.clone()
                };
                return Ok(Some((entry.end, snapshot)));
            }
        }
        Ok(None)
    }
}

fn checked_snapshot(object: &str, content: Bytes) -> Result<Bytes, Error> {
    OpenTransaction::in_snapshot(object, &content).map(|_| content)
}
