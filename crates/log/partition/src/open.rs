//! Opens the logs of partitions, at the start of the node, after their creation, and after a disk
//! failure.

use crate::folders::folder::Folder;
use crate::folders::scan;
use crate::partition::{Partition, Parts};
use crate::service::{Shared, Slot};
use crate::{Error, Meter, PartitionHandle, lost_records, roles, synced_topics};
use futures::StreamExt;
use millstream_metadata::Topic;
use millstream_storage::{Error as LogError, Log, LogId, Recovery};
use millstream_types::{ErrorKind, Offset, PartitionIndex, TopicPartition};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Number of partitions that are opened by one job on the disk pool.
const PARTITIONS_PER_JOB: usize = 16;

/// State in which a partition's files were left, which decides the recovery.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ShutdownState {
    /// As the last process left the data folder.
    AtStart,
    /// The partition has no files yet.
    New,
    /// As this process left them, after a disk failure or a move.
    Known(Recovery),
}

/// Operation on a set of partitions.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PartitionOperation {
    /// Opens partitions that are not open, and applies their state and options.
    Open(ShutdownState),
    /// Reopens partitions that were closed after a disk failure.
    Reopen(Recovery),
}

/// Runs an operation on partitions, several per job on the disk pool, because each takes dozens of
/// small file operations. Returns the number of partitions that are writable afterwards.
pub(crate) async fn run_in_batches(
    shared: &Arc<Shared>,
    work: Vec<(Arc<Topic>, PartitionIndex)>,
    operation: PartitionOperation,
) -> usize {
    let usable = Arc::new(AtomicUsize::new(0));
    let mut jobs = Vec::new();
    for chunk in work.chunks(PARTITIONS_PER_JOB) {
        let owned = shared.clone();
        let chunk = chunk.to_vec();
        let usable = usable.clone();
        let job = async move {
            for (topic, index) in chunk {
                let is_usable = match operation {
                    PartitionOperation::Open(shutdown_state) => {
                        open_and_assign(owned.clone(), topic, index, shutdown_state).await
                    }
                    PartitionOperation::Reopen(recovery) => {
                        reopen(&owned, &topic, index, recovery).await
                    }
                };
                usable.fetch_add(usize::from(is_usable), Ordering::Relaxed);
            }
        };
        let disk = shared.runtime.disk.clone();
        jobs.push(async move { disk.run(Box::pin(job)).await });
    }
    let parallel = shared.config.open_parallel;
    let outcomes: Vec<std::io::Result<()>> = futures::stream::iter(jobs)
        .buffer_unordered(parallel)
        .collect()
        .await;
    for error in outcomes.into_iter().filter_map(Result::err) {
        tracing::error!(%error, "opening partitions panicked; some are not served; this is a bug in Millstream");
    }
    lost_records::report_losses(shared).await;
    usable.load(Ordering::Relaxed)
}

/// Reopens a partition that was closed after a disk failure. Returns whether it accepts writes.
pub(crate) async fn reopen(
    shared: &Arc<Shared>,
    topic: &Arc<Topic>,
    index: PartitionIndex,
    recovery: Recovery,
) -> bool {
    let id = TopicPartition::new(topic.id, index);
    shared.partitions.write().remove(&id);
    let state = ShutdownState::Known(recovery);
    open_and_assign(shared.clone(), topic.clone(), index, state).await
}

/// Opens the partition if necessary, and applies its state and options. Returns whether it is open
/// afterwards.
async fn open_and_assign(
    shared: Arc<Shared>,
    topic: Arc<Topic>,
    index: PartitionIndex,
    shutdown_state: ShutdownState,
) -> bool {
    let id = TopicPartition::new(topic.id, index);
    let open = match shared.partitions.read().get(&id) {
        Some(Slot::Open(handle)) => Some(handle.clone()),
        // The log may have files that need a recovery, which only `folders/reopen.rs` runs.
        Some(Slot::Failed(error))
            if matches!(shutdown_state, ShutdownState::New) && is_disk_error(error) =>
        {
            return false;
        }
        Some(Slot::Failed(_)) | None => None,
    };
    let opened = match open {
        Some(replica) => Ok(replica),
        None => open_in_usable_folder(&shared, &topic, index, shutdown_state)
            .await
            .map(PartitionHandle),
    };
    let slot = match opened {
        Ok(replica) => Slot::Open(replica),
        Err(error) => {
            // An offline folder is logged once, not for each of its partitions.
            if !matches!(
                error,
                Error::FolderOffline { .. } | Error::FolderGone { .. }
            ) {
                tracing::error!(topic = %topic.name, partition = index.0, %error, "could not open a partition");
            }
            Slot::Failed(error)
        }
    };
    let opened = match &slot {
        Slot::Open(replica) => Some(replica.0.clone()),
        Slot::Failed(_) => None,
    };
    // A log that only moved between data folders stayed open, so it cannot have lost records.
    if !matches!(
        shutdown_state,
        ShutdownState::New | ShutdownState::Known(Recovery::CLEAN)
    ) {
        lost_records::hold_back_if_lost(&shared, &topic, id, &slot);
    }
    if let Some(replica) = &opened {
        roles::apply_assignment(&shared, replica);
    }
    shared.partitions.write().insert(id, slot);
    // An image that arrived before the replica was inserted into the map has not been applied to
    // it.
    if let Some(replica) = &opened {
        roles::apply_assignment(&shared, replica);
    }
    opened.is_some()
}

/// Opens the partition in its data folder. A new partition that does not fit there is created in
/// another folder.
async fn open_in_usable_folder(
    shared: &Arc<Shared>,
    topic: &Topic,
    index: PartitionIndex,
    shutdown_state: ShutdownState,
) -> Result<Arc<Partition>, Error> {
    let id = TopicPartition::new(topic.id, index);
    let name = millstream_storage::folder_name(&topic.name, index);
    let mut avoid = Vec::new();
    loop {
        let folder = shared.folders.folder_of(id, &name)?;
        let error = match open_partition(shared, topic, (index, &folder), shutdown_state).await {
            Ok(partition) => return Ok(partition),
            Err(error) => error,
        };
        folder.is_suspect.store(true, Ordering::Release);
        avoid.push(folder.index);
        let has_others = shared
            .folders
            .all()
            .iter()
            .any(|other| other.is_online() && !avoid.contains(&other.index));
        let tries_other_folder =
            matches!(shutdown_state, ShutdownState::New) && is_disk_error(&error) && has_others;
        if !tries_other_folder || !scan::remove_replica(shared, &folder, (&topic.name, id)).await {
            return Err(error);
        }
        tracing::warn!(partition = name, folder = %folder.path.display(), %error, "could not create a partition in a data folder; trying another one");
        shared.folders.forget([id]);
        shared.folders.choose([id], &avoid).await;
    }
}

/// Returns whether the error may disappear once the disk works again.
pub(crate) fn is_disk_error(error: &Error) -> bool {
    matches!(
        error,
        Error::Storage { .. } | Error::Io { .. } | Error::FolderOffline { .. }
    ) && matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Exhausted)
}

async fn open_partition(
    shared: &Arc<Shared>,
    topic: &Topic,
    (index, folder): (PartitionIndex, &Arc<Folder>),
    shutdown_state: ShutdownState,
) -> Result<Arc<Partition>, Error> {
    let dir = folder.path.clone();
    let id = LogId {
        dir,
        topic: topic.name.to_string(),
        partition: TopicPartition::new(topic.id, index),
    };
    shared
        .moves
        .promote(shared, folder, (&topic.name, index, id.partition))
        .await?;
    let name = millstream_storage::folder_name(&topic.name, index);
    let failed = |error| Error::Storage {
        name: name.as_str().into(),
        source: Arc::new(error),
    };
    let recovery = match shutdown_state {
        ShutdownState::AtStart => folder.recovery(),
        ShutdownState::New => Recovery::CLEAN,
        ShutdownState::Known(recovery) => recovery,
    };
    let config = synced_topics::log_config(shared, topic);
    let opened = Log::open(shared.runtime.clone(), id.clone(), config.clone(), recovery).await;
    let is_recreated = matches!(opened, Err(LogError::WrongTopic { .. }));
    let log = match opened {
        // The topic was deleted and created again while this broker was offline. These files belong
        // to the old topic.
        Err(LogError::WrongTopic { .. }) => {
            let is_own = scan::has_exact_name(shared, folder, &name).await;
            if !is_own.map_err(|error| Error::io(&folder.path, error))? {
                return Err(Error::CaseCollision {
                    name: name.as_str().into(),
                    folder: folder.path.clone(),
                });
            }
            scan::rename_as_stray(shared, folder, &name).await?;
            Log::open(shared.runtime.clone(), id, config, Recovery::CLEAN)
                .await
                .map_err(failed)?
        }
        opened => opened.map_err(failed)?,
    };
    let is_reopened = matches!(shutdown_state, ShutdownState::Known(_)) && !recovery.clean;
    sync_tail(&log, is_reopened, recovery)
        .await
        .map_err(failed)?;
    let high_watermark = check_end(shared, &log, (topic, index), (shutdown_state, recovery))
        .await
        .map_err(failed)?;
    let partition = Partition::new(Parts {
        topic: topic.name.clone(),
        runtime: shared.runtime.clone(),
        folder: folder.clone(),
        log,
        cold: shared.cold.clone(),
        meter: Meter::new(&shared.metrics, &topic.name),
        local: shared.config.local,
        isr_changes: shared.isr_changes.clone(),
        readers: shared.readers.clone(),
        record_check: shared.record_check.clone(),
        high_watermark,
    });
    let partition = partition.await?;
    shared.closed_logs.lock().remove(&partition.id);
    if !is_recreated {
        shared.cleaners.restore_offset(&partition);
    }
    Ok(partition)
}

/// Syncs the records that an earlier process or log left in the page cache, before readers get them.
/// After a failed sync their pages count as written, so they are written again. A killed process may
/// have had such a failure too.
async fn sync_tail(log: &Log, is_reopened: bool, recovery: Recovery) -> Result<(), LogError> {
    if is_reopened {
        return log.rewrite_unsynced().await;
    }
    if log.unflushed_records() < log.config().flush_messages {
        return Ok(());
    }
    if recovery.same_boot {
        match log.rewrite_unsynced().await {
            // A file system that copies on write has no room for that, but retention needs the log.
            Err(error) if error.kind() == ErrorKind::Exhausted => {}
            outcome => return outcome,
        }
    }
    log.sync().await
}

/// Compares the end of an opened log with the offsets that it had before. Returns its last known
/// high watermark.
async fn check_end(
    shared: &Shared,
    log: &Log,
    (topic, index): (&Topic, PartitionIndex),
    (shutdown_state, recovery): (ShutdownState, Recovery),
) -> Result<Offset, LogError> {
    let replicas = topic
        .partition(index)
        .map_or(0, |partition| partition.replicas.len());
    let closed = shared
        .closed_logs
        .lock()
        .get(&TopicPartition::new(topic.id, index))
        .copied();
    if let Some(closed) = closed.filter(|closed| log.log_end() < closed.log_end) {
        tracing::warn!(folder = %log.folder().display(), first = log.log_end().0, last = closed.log_end.0 - 1, "the disk has returned without records that were not synced");
        // Other replicas may have committed these records with this one. An only replica skips
        // their offsets.
        log.continue_at(closed.log_end, replicas > 1).await?;
    }
    let committed_end = shared
        .committed_ends
        .lock()
        .remove(&(topic.id.to_string(), index.0));
    // A partition that was assigned to this broker after its start has no files yet.
    let committed_end = committed_end.filter(|_| !matches!(shutdown_state, ShutdownState::New));
    if let Some(committed_end) =
        committed_end.filter(|committed_end| log.log_end() < *committed_end)
    {
        continue_log(log, committed_end, (recovery, replicas)).await?;
    }
    let stored = shared
        .high_watermarks
        .lock()
        .remove(&(topic.name.to_string(), index.0));
    Ok(closed
        .map(|closed| closed.high_watermark)
        .or(committed_end)
        .or(stored)
        .unwrap_or(Offset::ZERO))
}

/// Continues a log after a high watermark that an earlier process stored, so that no offset is used
/// twice.
async fn continue_log(
    log: &Log,
    end: Offset,
    (recovery, replicas): (Recovery, usize),
) -> Result<(), LogError> {
    let is_power_lost = !recovery.clean && !recovery.same_boot;
    // A power failure takes no committed record from a log that syncs each write.
    if !is_power_lost || log.size() == 0 || log.config().flush_messages == 1 {
        return log.continue_at(end, true).await;
    }
    // The power failure removed records that were not synced yet. Another replica may have them.
    if replicas > 1 {
        return Ok(());
    }
    tracing::warn!(folder = %log.folder().display(), first = log.log_end().0, last = end.0 - 1, "a power failure removed records that were not synced (see flush.messages and flush.ms); their offsets are not used again");
    log.continue_at(end, false).await
}
