//! Recovery from disk failures without a restart. As soon as the disk accepts writes, the log is closed and reopened
//! like after a crash, and its users are redirected to the new one.

use crate::folder::Folder;
use crate::folder_health::{self, HealthCheck};
use crate::folders::ReplicaLocation;
use crate::follow::{self, is_of_the_disk};
use crate::service::{Shared, Slot};
use crate::{lost_records, upkeep};
use millstream_storage::Recovery;
use millstream_types::TopicPartition;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Reopens the failed logs of a data folder, or the folder itself if it is offline. Returns the number of reopened
/// logs.
pub(crate) async fn reopen(shared: &Arc<Shared>, folder: &Arc<Folder>) -> usize {
    if !folder.is_online() {
        return folder_health::come_back(shared, folder).await.unwrap_or(0);
    }
    let offline = offline(shared, folder);
    if folder.offline.swap(offline.len(), Ordering::Relaxed) != offline.len() {
        upkeep::count(shared);
    }
    if folder_health::look_at(shared, folder, !offline.is_empty()).await != HealthCheck::Well || offline.is_empty() {
        return 0;
    }
    // The lock prevents concurrent opening and assignment of partitions.
    let _settling = shared.settling.lock().await;
    let mut back = 0;
    for id in offline {
        back += usize::from(reopen_one(shared, id).await);
    }
    lost_records::report_losses(shared).await;
    if back > 0 {
        folder.offline.fetch_sub(back.min(folder.offline.load(Ordering::Relaxed)), Ordering::Relaxed);
        upkeep::count(shared);
        shared.changed();
    }
    back
}

/// Partitions of a folder that failed on a write and may be writable again. Partitions with damaged files stay offline.
fn offline(shared: &Shared, folder: &Arc<Folder>) -> Vec<TopicPartition> {
    let partitions = shared.partitions.read();
    let is_here =
        |id: TopicPartition| shared.folders.place(id).is_none_or(|place| place == ReplicaLocation::In(folder.place));
    let is_offline = |id: TopicPartition, slot: &Slot| match slot {
        Slot::Open(handle) => Arc::ptr_eq(&handle.0.folder, folder) && handle.0.log.failure().is_some(),
        Slot::Failed(error) => is_of_the_disk(error) && is_here(id),
    };
    partitions.iter().filter(|(id, slot)| is_offline(**id, slot)).map(|(id, _)| *id).collect()
}

async fn reopen_one(shared: &Arc<Shared>, id: TopicPartition) -> bool {
    let Some(topic) = shared.image.borrow().topic(id.topic).cloned() else { return false };
    let open = match shared.partitions.read().get(&id) {
        Some(Slot::Open(handle)) => Some(handle.clone()),
        Some(Slot::Failed(_)) | None => None,
    };
    if let Some(handle) = open {
        if handle.0.log.failure().is_none() || !handle.0.log.disk_takes_writes().await {
            return false;
        }
        let high_watermark = handle.bounds().high_watermark;
        shared.high_watermarks.lock().insert((topic.name.to_string(), id.partition.0), high_watermark);
        handle.0.close();
        handle.0.log.retire().await;
        shared.cleaners.keep(&handle.0, &handle.0.folder);
    }
    let is_back = follow::reopen(shared, &topic, id.partition, Recovery::KILLED).await;
    if is_back {
        tracing::info!(topic = %topic.name, partition = id.partition.0, "reopened a log after a disk failure");
    }
    is_back
}
