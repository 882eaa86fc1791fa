//! Health checks of data folders. Periodically tests whether each folder still exists and, after a
//! failed write, whether it accepts writes. If not, all of its partitions are offline until it
//! does. In a cluster every check writes one block, so that another node can take over from a
//! disk that hangs. A file shortage is no fault of a disk, and changes nothing here.

use crate::folders::ReplicaLocation;
use crate::folders::folder::Folder;
use crate::folders::{log_dir_moves, reopen, scan};
use crate::maintenance;
use crate::open::{self, PartitionOperation};
use crate::partition::Partition;
use crate::roles::is_local;
use crate::service::{Shared, Slot};
use millstream_runtime::{RESERVE_FREE_BYTES_MIN, Runtime, is_file_shortage};
use millstream_storage::{Error as LogError, Probe, Recovery, probe_folder};
use millstream_types::TopicPartition;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Result of a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HealthCheck {
    /// The folder is usable.
    Healthy,
    /// The disk is full. Existing records remain readable.
    Full,
    /// The folder is unusable.
    Offline,
    /// No file could be opened for the check.
    Unknown,
}

/// Checks an online folder and marks it as offline if it is unusable. `is_suspect` is set after a
/// failed write.
pub(crate) async fn check_folder(
    shared: &Arc<Shared>,
    folder: &Arc<Folder>,
    is_suspect: bool,
) -> HealthCheck {
    if let Err(cause) = folder.check_present().await {
        take_offline(shared, folder, cause);
        return HealthCheck::Offline;
    }
    let is_in_cluster = shared.image.borrow().has_several_brokers();
    let probe = if folder.is_suspect.swap(false, Ordering::AcqRel) || is_suspect {
        Probe::Room
    } else if is_in_cluster {
        Probe::Routine
    } else {
        return HealthCheck::Healthy;
    };
    match folder.probe(probe, shared.runtime.clock.elapsed()).await {
        Ok(()) => {
            // Without a margin, replicas would return and fail again and again, and each change
            // takes reserved space.
            if let Some(cause) = folder
                .lacks_room(if is_in_cluster {
                    RESERVE_FREE_BYTES_MIN
                } else {
                    0
                })
                .await
            {
                folder.note_full();
                // Logs are reopened, because smaller writes succeed.
                note_refusal(&shared.runtime, folder, cause);
                return HealthCheck::Healthy;
            }
            if folder.end_refusal() {
                tracing::info!(folder = %folder.path.display(), "the data folder accepts writes again");
                maintenance::refill(shared, folder).await;
            }
            HealthCheck::Healthy
        }
        Err(error) if is_file_shortage(&error) => {
            folder
                .is_suspect
                .fetch_or(probe == Probe::Room, Ordering::AcqRel);
            HealthCheck::Unknown
        }
        Err(error) if is_full(&error) => {
            folder.note_full();
            note_refusal(&shared.runtime, folder, error.to_string());
            HealthCheck::Full
        }
        Err(error) => {
            take_offline(shared, folder, error.to_string());
            HealthCheck::Offline
        }
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

/// Records an error of an append of `bytes` if it came from the disk.
pub(crate) fn note_failed_write(partition: &Partition, error: &LogError, bytes: usize) {
    if let LogError::Io { .. } | LogError::Failed { .. } = error
        && !error.is_file_shortage()
    {
        let Partition {
            runtime,
            folder,
            last_write,
            ..
        } = partition;
        last_write.failed(error, runtime.clock.elapsed());
        folder.note_refused_bytes(bytes);
        note_refusal(runtime, folder, error.to_string());
    }
}

/// Records a rejected write and logs it at intervals, with advice.
pub(crate) fn note_refusal(runtime: &Runtime, folder: &Arc<Folder>, cause: String) {
    if !folder.note_refusal(cause.clone(), runtime.clock.elapsed()) {
        return;
    }
    let disk = runtime.disk.clone();
    let folder = folder.clone();
    runtime.tasks.spawn("refused write", async move {
        let free_bytes = disk.space(&folder.path).await.map(|(free, _)| free).unwrap_or_default();
        tracing::error!(folder = %folder.path.display(), free_bytes, cause, "the disk rejects writes: unless another node takes over, producers get KAFKA_STORAGE_ERROR and retry; free some space, or lower retention.ms or retention.bytes; writes resume automatically");
    });
}

/// Checks that the folders other than the first still exist, before new partitions are created in
/// them.
pub(crate) async fn check_others(shared: &Arc<Shared>) {
    for folder in shared
        .folders
        .all()
        .iter()
        .skip(1)
        .filter(|folder| folder.is_online())
    {
        if let Err(cause) = folder.check_present().await {
            take_offline(shared, folder, cause);
        }
    }
}

/// Marks the folder as offline. Its partitions accept no more writes. Records that can still be
/// read remain available.
fn take_offline(shared: &Arc<Shared>, folder: &Arc<Folder>, cause: String) {
    let open = shared.open_in(folder);
    let text = format!(
        "the data folder {} is offline: {cause}",
        folder.path.display()
    );
    open.iter()
        .for_each(|handle| handle.0.log.take_offline(&text));
    tracing::error!(folder = %folder.path.display(), partitions = open.len(), cause, "a data folder is offline, and the partitions in it");
    folder.fail(cause);
}

/// Reopens an offline folder and its partitions. Returns the number of reopened partitions, or
/// `None` while the folder is unusable.
pub(crate) async fn bring_online(shared: &Arc<Shared>, folder: &Arc<Folder>) -> Option<usize> {
    // The lock prevents concurrent opening and assignment of partitions.
    let _open_guard = shared.open_lock.lock().await;
    let image = shared.image.borrow().clone();
    let opened = async {
        shared.folders.reopen(folder).await?;
        probe_folder(&*shared.runtime.disk, &folder.path, Probe::Room)
            .await
            .map_err(|error| crate::Error::io(&folder.path, error))?;
        scan::run(shared, &image, folder).await
    };
    if let Err(error) = opened.await {
        let cause = error.to_string();
        if folder.fail(cause.clone()) {
            tracing::warn!(folder = %folder.path.display(), cause, "a data folder is still offline");
        }
        return None;
    }
    // Replicas that were moving from or to this folder may be in either folder.
    let mut replicas = log_dir_moves::resolve(shared, false).await;
    replicas.retain(|id| shared.folders.location(*id) != Some(ReplicaLocation::In(folder.index)));
    replicas.extend(shared.folders.replicas_in(folder));
    let mut work = Vec::new();
    for id in replicas {
        let topic = image
            .topic(id.topic)
            .filter(|topic| is_local(&shared.config, topic, id.partition));
        if let Some(topic) = topic {
            retire(shared, folder, id).await;
            work.push((topic.clone(), id.partition));
        }
    }
    // The disk may have been disconnected, so only synced data is trusted.
    let back = open::run_in_batches(
        shared,
        work,
        PartitionOperation::Reopen(Recovery::POWER_LOST),
    )
    .await;
    if let Err(error) = shared.folders.store().await {
        tracing::warn!(%error, "could not write the list of partitions per data folder; trying again");
    }
    tracing::info!(folder = %folder.path.display(), partitions = back, "a data folder that was offline is used again");
    shared.changed();
    Some(back)
}

/// Closes the log that was open when its folder failed.
async fn retire(shared: &Arc<Shared>, folder: &Arc<Folder>, id: TopicPartition) {
    let open = match shared.partitions.read().get(&id) {
        Some(Slot::Open(handle)) if Arc::ptr_eq(&handle.0.folder, folder) => handle.clone(),
        Some(Slot::Open(_) | Slot::Failed(_)) | None => return,
    };
    reopen::retire(shared, &open.0).await;
}
