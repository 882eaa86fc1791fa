//! Folder operations for copies of partitions.

use super::remove;
use crate::checkpoint::Checkpoint;
use crate::error::Error;
use crate::{names, partition_metadata};
use millstream_runtime::Disk;
use millstream_types::PartitionIndex;
use std::path::{Path, PathBuf};

/// Returns the folder in the data directory `dir` that a partition is copied to.
#[must_use]
pub fn copy_folder(
    dir: &Path,
    (topic, partition): (&str, PartitionIndex),
    unique: u128,
) -> PathBuf {
    dir.join(names::future_folder_name(topic, partition, unique))
}

/// Returns whether the copy in the folder is complete.
///
/// # Errors
/// I/O errors.
pub async fn is_complete_copy(disk: &dyn Disk, folder: &Path) -> Result<bool, Error> {
    let checkpoint = Checkpoint::path(folder);
    disk.exists(&checkpoint)
        .await
        .map_err(Error::io("look for", &checkpoint))
}

/// Deletes a copy, if it exists.
///
/// # Errors
/// I/O errors.
pub async fn discard_copy(disk: &dyn Disk, folder: &Path) -> Result<(), Error> {
    if !disk
        .exists(folder)
        .await
        .map_err(Error::io("look for", folder))?
    {
        return Ok(());
    }
    // The checkpoint marks a complete copy, so it must be removed first.
    remove(disk, &Checkpoint::path(folder)).await?;
    disk.sync_dir(folder)
        .await
        .map_err(Error::io("sync", folder))?;
    disk.remove_dir_all(folder)
        .await
        .map_err(Error::io("remove", folder))
}

/// Renames the copy with `unique` in its name to the partition's folder name and syncs the rename.
/// Does nothing if that has already happened.
///
/// # Errors
/// I/O errors.
pub async fn promote_copy(
    disk: &dyn Disk,
    dir: &Path,
    (topic, partition): (&str, PartitionIndex),
    unique: u128,
) -> Result<(), Error> {
    let from = copy_folder(dir, (topic, partition), unique);
    let to = dir.join(names::folder_name(topic, partition));
    if disk
        .exists(&from)
        .await
        .map_err(Error::io("look for", &from))?
    {
        disk.rename(&from, &to)
            .await
            .map_err(Error::io("rename", &from))?;
    }
    disk.sync_dir(dir).await.map_err(Error::io("sync", dir))
}

/// Deletes the content of a moved partition's folder, except `partition.metadata`.
///
/// # Errors
/// I/O errors.
pub async fn empty_moved(disk: &dyn Disk, folder: &Path) -> Result<(), Error> {
    let entries = disk
        .read_dir(folder)
        .await
        .map_err(Error::io("list", folder))?;
    for (name, _) in entries
        .iter()
        .filter(|(name, _)| name != partition_metadata::NAME)
    {
        remove(disk, &folder.join(name)).await?;
    }
    Ok(())
}
