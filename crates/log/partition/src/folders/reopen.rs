//! Recovery from disk failures without a restart. As soon as the disk accepts writes, the log is
//! closed and reopened like after a crash, and its users are redirected to the new one.

use crate::folders::ReplicaLocation;
use crate::folders::folder::Folder;
use crate::folders::health::{self, HealthCheck};
use crate::lost_records;
use crate::open::{self, is_disk_error};
use crate::partition::Partition;
use crate::service::{Shared, Slot};
use millstream_storage::Recovery;
use millstream_types::{Offset, TopicPartition};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Offsets of a log that was closed after a disk failure.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClosedLog {
    pub(crate) log_end: Offset,
    pub(crate) high_watermark: Offset,
}

/// Reopens the failed logs of a data folder, or the folder itself if it is offline. Returns the
/// number of reopened logs.
pub(crate) async fn reopen(shared: &Arc<Shared>, folder: &Arc<Folder>) -> usize {
    if !folder.is_online() {
        return health::bring_online(shared, folder).await.unwrap_or(0);
    }
    fail_unwritable_replicas(shared, folder);
    let offline = offline(shared, folder);
    folder.offline.store(offline.len(), Ordering::Relaxed);
    if health::check_folder(shared, folder, !offline.is_empty()).await != HealthCheck::Healthy
        || offline.is_empty()
    {
        return 0;
    }
    // The lock prevents concurrent opening and assignment of partitions.
    let _open_guard = shared.open_lock.lock().await;
    let mut back = 0;
    for id in offline {
        back += usize::from(reopen_one(shared, folder, id).await);
    }
    lost_records::report_losses(shared).await;
    if back > 0 {
        folder.offline.fetch_sub(
            back.min(folder.offline.load(Ordering::Relaxed)),
            Ordering::Relaxed,
        );
        shared.changed();
    }
    back
}

/// Closes a log whose disk has failed. The disk may return without unsynced records, which only its
/// offsets can reveal.
pub(crate) async fn retire(shared: &Shared, partition: &Arc<Partition>) {
    let high_watermark = partition.replica.lock().high_watermark();
    partition.close();
    partition.log.retire().await;
    let closed = ClosedLog {
        log_end: partition.log.log_end(),
        high_watermark,
    };
    shared.closed_logs.lock().insert(partition.id, closed);
    shared.cleaners.save_offset(partition, &partition.folder);
}

/// Marks replicas for reopening after an I/O error, because their open files may belong to a former
/// mount. An only replica stays open, so that it stays readable.
fn fail_unwritable_replicas(shared: &Shared, folder: &Arc<Folder>) {
    if folder.refusal().is_none() {
        return;
    }
    for handle in shared.open_in(folder) {
        let Partition {
            last_write,
            replica,
            log,
            ..
        } = &*handle.0;
        if last_write.had_io_error()
            && replica.lock().assignment().replicas.len() > 1
            && log.failure().is_none()
        {
            log.take_offline("its last write has failed");
        }
    }
}

/// Partitions of a folder that failed on a write and may be writable again. Partitions with damaged
/// files stay offline.
fn offline(shared: &Shared, folder: &Arc<Folder>) -> Vec<TopicPartition> {
    let partitions = shared.partitions.read();
    let is_here = |id: TopicPartition| {
        shared
            .folders
            .location(id)
            .is_none_or(|place| place == ReplicaLocation::In(folder.index))
    };
    let is_offline = |id: TopicPartition, slot: &Slot| match slot {
        Slot::Open(handle) => {
            Arc::ptr_eq(&handle.0.folder, folder) && handle.0.log.failure().is_some()
        }
        Slot::Failed(error) => is_disk_error(error) && is_here(id),
    };
    partitions
        .iter()
        .filter(|(id, slot)| is_offline(**id, slot))
        .map(|(id, _)| *id)
        .collect()
}

async fn reopen_one(shared: &Arc<Shared>, folder: &Folder, id: TopicPartition) -> bool {
    let Some(topic) = shared.image.borrow().topic(id.topic).cloned() else {
        return false;
    };
    let open = match shared.partitions.read().get(&id) {
        Some(Slot::Open(handle)) => Some(handle.clone()),
        Some(Slot::Failed(_)) | None => None,
    };
    if let Some(handle) = open {
        if handle.0.log.failure().is_none() || !handle.0.log.is_disk_writable().await {
            return false;
        }
        retire(shared, &handle.0).await;
    }
    // After an error, the page cache may have dropped unsynced records.
    let was_open = shared.closed_logs.lock().contains_key(&id);
    let recovery = Recovery {
        clean: false,
        same_boot: !was_open && folder.recovery().same_boot,
    };
    let is_back = open::reopen(shared, &topic, id.partition, recovery).await;
    if is_back {
        tracing::info!(topic = %topic.name, partition = id.partition.0, "reopened a log after a disk failure");
    }
    is_back
}
