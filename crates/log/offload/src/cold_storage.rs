//! Tiered storage of this node: periodically copies closed segments of topics with remote storage
//! to the object store, and reads them from there.

use crate::{Error, PartitionSource};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_metadata::{Image, Topic};
use millstream_partition::{
    AbortedTxn, ColdError, ColdReader, OffsetAt, PartitionHandle, Partitions,
};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_tier::{Error as TierError, RecoveredPartition, Tier};
use millstream_types::{Offset, TimestampMs, TopicId, TopicPartition};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Longest time that a start waits for the manifests in the object store. If the store is
/// unavailable, loading is retried later.
const LOAD_LIMIT: Duration = Duration::from_secs(5);

/// Tiered storage of the node.
#[derive(Clone)]
pub struct ColdStorage {
    tier: Tier,
    runtime: Runtime,
    interval: Duration,
}

impl ColdStorage {
    /// `interval` is the pause between two rounds of uploads and deletions.
    pub fn new(runtime: &Runtime, tier: Tier, interval: Duration) -> Self {
        Self {
            tier,
            runtime: runtime.clone(),
            interval,
        }
    }

    /// Reader of remote segments for the partitions.
    pub fn reader(&self) -> Arc<dyn ColdReader> {
        Arc::new(self.clone())
    }

    /// Loads the manifests of the image's topics, so that their logs open with the right log start
    /// offset.
    pub async fn load(&self, image: &Image) {
        let partitions = remote_partitions(image);
        let loads = partitions.iter().map(|(id, name)| async move {
            if let Err(error) = self.tier.load(name, *id).await {
                tracing::warn!(topic = %name, partition = id.partition.0, %error, "cold offsets can't be read yet; retrying");
            }
        });
        tokio::select! {
            biased;
            _ = futures::future::join_all(loads) => {}
            () = self.runtime.clock.sleep(LOAD_LIMIT) => {}
        }
    }

    /// Restarts each log whose local folder was lost, at the end offset of its remote log.
    /// Otherwise new records would reuse offsets that the object store already has. Call this
    /// before anything writes to the partitions. A log with other replicas is copied from their
    /// leader instead.
    ///
    /// # Errors
    /// Errors of the store and the disk, with the partition's name.
    pub async fn restore_lost(&self, image: &Image, partitions: &Partitions) -> Result<(), Error> {
        for handle in partitions
            .all()
            .into_iter()
            .filter(|handle| handle.config().remote_storage_enable)
        {
            let is_cold = self
                .tier
                .log_end(handle.id())
                .is_some_and(|end| end > Offset::ZERO);
            let has_others = image
                .partition(handle.id())
                .is_some_and(|partition| partition.replicas.len() > 1);
            let known_end = handle.bounds().log_end;
            if !is_cold || has_others || !is_lost(&handle, known_end) {
                continue;
            }
            let folder = handle.folder();
            let restored = self.restore(&handle, known_end).await;
            let recovered = restored.map_err(|cause| Error::Restore {
                folder: folder.to_path_buf(),
                cause: Box::new(cause),
            })?;
            tracing::warn!(
                folder = folder.display().to_string(),
                start = recovered.log_start.0,
                end = recovered.end.0,
                "a log was lost: the partition continues at the end of the object store's copy"
            );
        }
        Ok(())
    }

    /// Copies and deletes segments periodically while this node is the home, until it stops.
    /// Followers drop the local segments that their leader has dropped.
    pub fn spawn(&self, quorum: &Quorum, partitions: &Partitions) {
        let cold = self.clone();
        let quorum = quorum.clone();
        let partitions = partitions.clone();
        self.runtime.tasks.spawn_until_stopped("cold storage", async move {
            // The store may still hold objects of topics whose remote storage was turned off before
            // this start.
            let off =
                |topic: &&Arc<Topic>| topic.config.remote_log_delete_on_disable && !topic.config.remote_storage_enable;
            let mut known: BTreeMap<TopicId, String> = names_by_id(quorum.image().topics().filter(off));
            let mut images = quorum.watch();
            // The manifests were loaded at startup.
            let mut was_home = true;
            loop {
                let image = images.borrow_and_update().clone();
                let is_home = image.home() == quorum.node_id();
                if is_home {
                    if !was_home {
                        cold.reload(&image).await;
                    }
                    cold.upload_round(&quorum, &partitions).await;
                    cold.delete_abandoned(&quorum.image(), &partitions, &mut known).await;
                }
                cold.follow_leaders(&quorum, &partitions).await;
                was_home = is_home;
                tokio::select! {
                    biased;
                    () = cold.runtime.clock.sleep(cold.interval) => {}
                    is_stopped = async { images.wait_for(|image| image.home() == quorum.node_id()).await.is_err() },
                        if !is_home => if is_stopped { return },
                }
            }
        });
    }

    async fn restore(
        &self,
        handle: &PartitionHandle,
        known_end: Offset,
    ) -> Result<RecoveredPartition, Error> {
        let recovered = self.tier.recover_one(handle.topic(), handle.id()).await?;
        start_at_remote_end(handle, &recovered).await?;
        if recovered.end < known_end {
            // The newest records were only on the lost disk. Their offsets are not used again.
            handle.log().continue_at(known_end, true).await?;
            handle.reload().await?;
        }
        Ok(recovered)
    }

    /// Reads all manifests again, because another node has written them since.
    async fn reload(&self, image: &Image) {
        remote_partitions(image)
            .iter()
            .for_each(|(id, _)| self.tier.forget(*id));
        self.load(image).await;
    }

    async fn upload_round(&self, quorum: &Quorum, partitions: &Partitions) {
        for handle in partitions
            .all()
            .into_iter()
            .filter(|handle| handle.config().remote_storage_enable && handle.bounds().is_leader)
        {
            // The tier records the error in its status and delays the next attempt.
            if let Err(error) = self
                .tier
                .maintain(&PartitionSource::new(quorum, &handle))
                .await
            {
                tracing::warn!(partition = %handle.folder().display(), %error, "could not update cold storage; retrying");
            }
        }
    }

    async fn follow_leaders(&self, quorum: &Quorum, partitions: &Partitions) {
        let follows = |handle: &PartitionHandle| {
            handle.config().remote_storage_enable && !handle.bounds().is_leader
        };
        for handle in partitions.all().into_iter().filter(follows) {
            if let Err(error) = self
                .tier
                .follow(
                    &PartitionSource::new(quorum, &handle),
                    handle.leader_local_start(),
                )
                .await
            {
                tracing::warn!(partition = %handle.folder().display(), %error, "could not drop local copies of cold segments");
            }
        }
    }

    /// Deletes the remote segments of topics that were deleted, or whose remote storage was turned
    /// off, while this node ran.
    async fn delete_abandoned(
        &self,
        image: &Image,
        partitions: &Partitions,
        known: &mut BTreeMap<TopicId, String>,
    ) {
        let is_off = |id: &TopicId| {
            image
                .topic(*id)
                .is_none_or(|topic| !topic.config.remote_storage_enable)
        };
        let gone: Vec<(TopicId, String)> = known
            .iter()
            .filter(|(id, _)| is_off(id))
            .map(|(id, name)| (*id, name.clone()))
            .collect();
        for (id, name) in gone {
            match self.disable_remote_storage(id, &name, partitions).await {
                Ok(true) => drop(known.remove(&id)),
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(topic = %name, %error, "could not delete objects of a topic without remote storage; retrying")
                }
            }
        }
        known.extend(names_by_id(
            image
                .topics()
                .filter(|topic| topic.config.remote_storage_enable),
        ));
    }

    /// Moves the log start of a topic to its local log and deletes its remote segments. Does
    /// nothing until all its logs have applied the change of `remote.storage.enable`.
    async fn disable_remote_storage(
        &self,
        id: TopicId,
        name: &str,
        partitions: &Partitions,
    ) -> Result<bool, Error> {
        let logs: Vec<PartitionHandle> = partitions
            .all()
            .into_iter()
            .filter(|handle| handle.id().topic == id)
            .collect();
        if logs
            .iter()
            .any(|handle| handle.config().remote_storage_enable)
        {
            return Ok(false);
        }
        for handle in logs {
            handle.start_at_local_start().await?;
        }
        self.tier.delete_topic(name, id).await?;
        Ok(true)
    }
}

/// Returns whether the files of a log were lost. Such a log is empty, or starts at its checkpointed
/// end offset.
fn is_lost(handle: &PartitionHandle, log_end: Offset) -> bool {
    let is_missing = || {
        handle
            .log()
            .missing()
            .last()
            .is_some_and(|missing| missing.end == log_end)
    };
    log_end == Offset::ZERO || (handle.size() == 0 && is_missing())
}

/// Starts an empty local log at the end of the remote log.
///
/// # Errors
/// Errors of the disk.
pub async fn start_at_remote_end(
    handle: &PartitionHandle,
    recovered: &RecoveredPartition,
) -> Result<(), millstream_storage::Error> {
    handle
        .log()
        .restore(recovered.log_start, recovered.end, &recovered.epochs)
        .await?;
    for (base, content) in &recovered.aborted {
        handle.log().restore_aborted(*base, content.clone()).await?;
    }
    if let Some(snapshot) = &recovered.producer_snapshot {
        handle
            .log()
            .write_producer_snapshot(recovered.end, snapshot.clone())
            .await?;
    }
    handle.reload().await
}

/// Maps topic ids to names.
fn names_by_id<'a>(topics: impl Iterator<Item = &'a Arc<Topic>>) -> BTreeMap<TopicId, String> {
    topics
        .map(|topic| (topic.id, topic.name.to_string()))
        .collect()
}

/// Lists the partitions of topics with remote storage, with their topic names.
fn remote_partitions(image: &Image) -> Vec<(TopicPartition, Arc<str>)> {
    let topics = image
        .topics()
        .filter(|topic| topic.config.remote_storage_enable);
    topics
        .flat_map(|topic| {
            topic
                .partitions()
                .map(|(index, _)| (TopicPartition::new(topic.id, index), topic.name.clone()))
        })
        .collect()
}

fn cold_error(error: &TierError) -> ColdError {
    ColdError {
        kind: error.kind(),
        message: error.to_string(),
    }
}

#[async_trait]
impl ColdReader for ColdStorage {
    async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, ColdError> {
        self.tier
            .read(partition, from, max_bytes)
            .await
            .map_err(|error| cold_error(&error))
    }

    async fn check_coverage(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
        needed: Offset,
    ) -> Result<(), ColdError> {
        self.tier
            .check_coverage(partition, offsets, needed)
            .await
            .map_err(|error| cold_error(&error))
    }

    async fn aborted(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedTxn>, ColdError> {
        self.tier
            .aborted(partition, offsets)
            .await
            .map_err(|error| cold_error(&error))
    }

    async fn offset_for_time(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
    ) -> Result<Option<OffsetAt>, ColdError> {
        let found = self
            .tier
            .offset_for_time(partition, time)
            .await
            .map_err(|error| cold_error(&error))?;
        Ok(found.map(|found| OffsetAt {
            offset: found.offset,
            timestamp: found.timestamp,
            leader_epoch: found.leader_epoch,
        }))
    }
}
