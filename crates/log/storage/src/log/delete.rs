//! Deletes a partition: renames its folder to Kafka's `-delete` name immediately, and removes the
//! files later.

use super::Log;
use crate::error::Error;
use crate::names;
use millstream_runtime::{EntryKind, Runtime};
use std::path::Path;

impl Log {
    /// Deletes the log. After this call the folder name is free. The files are removed in the
    /// background, or at the next start by [`remove_deleted`]. Running reads complete normally.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn delete(&self) -> Result<(), Error> {
        let _writer = self.0.writer.lock().await;
        let _removal_guard = self.0.removal_lock.lock().await;
        // A running flush would take the missing folder for a failure of the disk.
        let _flusher = self.0.flusher.lock().await;
        let _checkpointer = self.0.checkpointer.lock().await;
        self.0.usable()?;
        let id = &self.0.id;
        let target = id.dir.join(names::deleted_folder_name(
            &id.topic,
            id.partition.partition,
            self.0.runtime.random.next_u128(),
        ));
        let disk = self.0.runtime.disk.clone();
        disk.rename(&self.0.folder, &target)
            .await
            .map_err(Error::io("rename", &self.0.folder))?;
        {
            let mut state = self.0.state.lock();
            state.deleted = true;
            state.segments.clear();
        }
        disk.sync_dir(&id.dir)
            .await
            .map_err(Error::io("sync", &id.dir))?;
        self.0.runtime.tasks.spawn("remove a deleted log", async move {
            if let Err(error) = disk.remove_dir_all(&target).await {
                tracing::warn!(folder = %target.display(), %error, "a deleted log's folder was not removed; it is tried again at the next start");
            }
        });
        Ok(())
    }
}

/// Removes folders of deleted logs that an earlier process left, except those in `spared`. Returns
/// the number of removed folders.
///
/// # Errors
/// I/O errors.
pub async fn remove_deleted(
    runtime: &Runtime,
    dir: &Path,
    spared: &[String],
) -> Result<usize, Error> {
    let entries = runtime
        .disk
        .read_dir(dir)
        .await
        .map_err(Error::io("list", dir))?;
    let is_deleted = |name: &String| names::is_deleted_folder(name) && !spared.contains(name);
    let deleted: Vec<_> = entries
        .iter()
        .filter(|(name, kind)| *kind == EntryKind::Directory && is_deleted(name))
        .collect();
    for (name, _) in &deleted {
        let folder = dir.join(name);
        runtime
            .disk
            .remove_dir_all(&folder)
            .await
            .map_err(Error::io("remove", &folder))?;
    }
    Ok(deleted.len())
}
