//! Tiered storage of this node: periodically copies closed segments of topics with remote storage
//! to the object store, and reads them from there.

use crate::turns::Turns;
use crate::{Deletions, Error};
use async_trait::async_trait;
use bytes::Bytes;
use millstream_metadata::Image;
use millstream_partition::{
    AbortedTxn, ColdError, ColdPrefix, ColdReader, OffsetAt, PartitionHandle, Partitions,
};
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_tier::{Error as TierError, OpenTransaction, RecoveredPartition, Tier};
use millstream_types::{ErrorKind, Offset, TimestampMs, TopicPartition};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Longest time that a start waits for the manifests in the object store. If the store is
/// unavailable, loading is retried later.
const LOAD_LIMIT: Duration = Duration::from_secs(5);

/// Tiered storage of the node.
#[derive(Clone)]
pub struct ColdStorage {
    pub(crate) tier: Tier,
    pub(crate) runtime: Runtime,
    pub(crate) interval: Duration,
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
            let is_restoring = image
                .topic(handle.id().topic)
                .is_some_and(|topic| topic.is_restoring);
            if !is_cold || is_restoring || has_others || !is_lost(&handle, known_end) {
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

    /// Copies and deletes segments of the partitions that this node leads, periodically until it
    /// stops. Followers drop the local segments that their leader has dropped.
    pub fn spawn(&self, quorum: &Quorum, partitions: &Partitions, deletions: &Deletions) {
        let tasks = &self.runtime.tasks;
        let turns = Turns::new(self, quorum, &deletions.failed);
        tasks.spawn_until_stopped("cold storage", turns.clone().run_rounds(partitions.clone()));
        tasks.spawn_until_stopped("deleted topics", deletions.clone().follow_image());
        let rounds = deletions
            .clone()
            .run_rounds(partitions.clone(), turns, self.interval);
        tasks.spawn_until_stopped("objects of deleted topics", rounds);
        let disks = self.clone().watch_disks(quorum.clone(), partitions.clone());
        tasks.spawn_until_stopped("short disks", disks);
        let reloads = self
            .clone()
            .reload_for_new_leaders(partitions.clone(), partitions.changes());
        tasks.spawn_until_stopped("manifests of new leaders", reloads);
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

    async fn reload_for_new_leaders(
        self,
        partitions: Partitions,
        mut changes: watch::Receiver<u64>,
    ) {
        while changes.changed().await.is_ok() {
            let tier = &self.tier;
            let led = partitions
                .all()
                .into_iter()
                .filter(is_led_with_remote_storage);
            let reload = |handle: PartitionHandle| async move {
                let epoch = handle.bounds().leader_epoch;
                // The next round repeats a failed read, and reports its error.
                let _ = tier.lead(handle.topic(), handle.id(), epoch).await;
            };
            tokio::select! {
                biased;
                _ = futures::future::join_all(led.map(reload)) => {}
                () = self.runtime.clock.sleep(LOAD_LIMIT) => {}
            }
        }
    }
}

fn is_led_with_remote_storage(handle: &PartitionHandle) -> bool {
    handle.config().remote_storage_enable && handle.bounds().is_leader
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
async fn start_at_remote_end(
    handle: &PartitionHandle,
    recovered: &RecoveredPartition,
) -> Result<(), millstream_storage::Error> {
    handle
        .log()
        .restore(recovered.log_start, recovered.end, &recovered.epochs)
        .await?;
    let snapshot = recovered.producer_snapshot.clone();
    let snapshot = snapshot.unwrap_or_else(|| OpenTransaction::snapshot(&recovered.manifest.open));
    handle
        .log()
        .write_producer_snapshot(recovered.end, snapshot)
        .await?;
    handle
        .abort_open_transactions(recovered.manifest.written)
        .await?;
    handle.reload().await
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
    // Readers take these kinds for deleted records or a deleted topic, and would go on without them.
    let kind = match error.kind() {
        ErrorKind::Invalid | ErrorKind::NotFound => ErrorKind::Corrupt,
        kind => kind,
    };
    ColdError {
        kind,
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

    async fn prefix(
        &self,
        topic: &str,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<Option<ColdPrefix>, ColdError> {
        let found = self.tier.recover_prefix(topic, partition, offsets).await;
        let found = found.map_err(|error| cold_error(&error))?;
        Ok(found.and_then(|found| {
            Some(ColdPrefix {
                end: found.end,
                epochs: found.epochs,
                producer_snapshot: found.producer_snapshot?,
            })
        }))
    }

    async fn offset_for_time(
        &self,
        partition: TopicPartition,
        start: Offset,
        time: Option<TimestampMs>,
    ) -> Result<Option<OffsetAt>, ColdError> {
        let found = match time {
            Some(time) => self.tier.offset_for_time(partition, start, time).await,
            None => self.tier.max_timestamp(partition, start).await,
        };
        let found = found.map_err(|error| cold_error(&error))?;
        Ok(found.map(|found| OffsetAt {
            offset: found.offset,
            timestamp: found.timestamp,
            leader_epoch: found.leader_epoch,
        }))
    }
}
