//! Recent high watermarks of partitions with several replicas, for the next process after a kill.
//!
//! The checkpoints are up to a minute old. A restarted leader cannot move its high watermark while
//! fewer replicas than `min.insync.replicas` are in sync, so it would hide the records of that
//! minute. It would not notice their loss either. The file is never synced: it counts only if the
//! machine has kept running.

use crate::folders::folder::Folder;
use crate::maintenance::checkpoint_file::{self, Offsets};
use crate::service::Shared;
use crate::{Error, maintenance};
use std::sync::Arc;
use std::time::Duration;

/// High watermarks by topic id, in the format of the checkpoints.
const FILE: &str = "millstream.recent-high-watermarks";
/// Minimum time between two writes.
const PAUSE: Duration = Duration::from_millis(100);
/// Minimum time between two writes for each partition in the file, which bounds the cost with many
/// partitions.
const PAUSE_PER_PARTITION: Duration = Duration::from_micros(500);

/// Reads the high watermarks that a killed process left. After any other kind of stop, the
/// checkpoints apply and the file is removed.
pub(crate) async fn read(shared: &Shared, folder: &Folder) -> Result<Offsets, Error> {
    let disk = &*shared.runtime.disk;
    let path = folder.path.join(FILE);
    let recovery = folder.recovery();
    if recovery.same_boot && !recovery.clean {
        return Ok(checkpoint_file::read_if_usable(
            disk,
            &path,
            "high watermarks start at their last checkpoint",
        )
        .await);
    }
    if disk
        .exists(&path)
        .await
        .map_err(|error| Error::io(&path, error))?
    {
        disk.remove_file(&path)
            .await
            .map_err(|error| Error::io(&path, error))?;
    }
    Ok(Offsets::new())
}

/// Writes the file whenever a high watermark has moved.
pub(crate) async fn write_on_change(shared: Arc<Shared>, folder: Arc<Folder>) {
    loop {
        folder.high_watermark_moved.notified().await;
        if !folder.is_online() {
            continue;
        }
        let offsets = current(&shared, &folder);
        let disk = shared.runtime.disk.clone();
        let path = folder.path.join(FILE);
        let content = checkpoint_file::print(&offsets);
        let write = async move {
            disk.rename(&disk.write_temporary(&path, content).await?, &path)
                .await
        };
        if let Some(Err(error)) = maintenance::run_on_disk_pool(&shared, write).await {
            tracing::debug!(folder = %folder.path.display(), %error, "could not write the recent high watermarks");
        }
        let count = u32::try_from(offsets.len()).unwrap_or(u32::MAX);
        shared
            .runtime
            .clock
            .sleep(PAUSE.max(PAUSE_PER_PARTITION * count))
            .await;
    }
}

fn current(shared: &Shared, folder: &Arc<Folder>) -> Offsets {
    let replicated = shared.open_in(folder).into_iter().filter_map(|handle| {
        let id = handle.id();
        let replica = handle.0.replica.lock();
        // A replica without a role has an empty replica list, so it does not count as the only
        // replica.
        let is_alone = replica.assignment().replicas.len() == 1;
        (!is_alone).then(|| {
            (
                (id.topic.to_string(), id.partition.0),
                replica.high_watermark(),
            )
        })
    });
    replicated.collect()
}
