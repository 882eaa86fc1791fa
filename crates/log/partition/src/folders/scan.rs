//! Scan of a data folder at startup: finishes interrupted deletions, sets aside folders that belong
//! to no partition of this broker, reads the checkpoints, and records which replicas the folder
//! holds.

use crate::Error;
use crate::folders::ReplicaLocation;
use crate::folders::folder::Folder;
use crate::folders::log_dir_moves;
use crate::maintenance::checkpoint_file::{self, CLEANED, HIGH_WATERMARKS, HIGH_WATERMARKS_BY_ID};
use crate::maintenance::high_watermarks;
use crate::roles::is_local;
use crate::service::{Shared, Slot};
use millstream_metadata::Image;
use millstream_runtime::EntryKind;
use millstream_storage::{
    folder_name, parse_folder_name, parse_future_folder_name, remove_deleted, topic_of,
};
use millstream_types::{ErrorKind, PartitionIndex, TopicId, TopicPartition};
use std::path::Path;
use std::sync::Arc;

/// Limit of a folder name in bytes.
const NAME_BYTES_MAX: usize = 255;

/// Scans a data folder. Its logs may be opened afterwards.
pub(crate) async fn run(
    shared: &Arc<Shared>,
    image: &Image,
    folder: &Arc<Folder>,
) -> Result<(), Error> {
    folder.clear_clean().await?;
    let disk = &*shared.runtime.disk;
    let path = &folder.path;
    let consequence = "high watermarks start at the log start offset";
    let stored =
        checkpoint_file::read_if_usable(disk, &path.join(HIGH_WATERMARKS), consequence).await;
    shared.high_watermarks.lock().extend(stored);
    let consequence = "partitions whose folder is missing are created again, empty";
    let mut by_id =
        checkpoint_file::read_if_usable(disk, &path.join(HIGH_WATERMARKS_BY_ID), consequence).await;
    by_id.extend(high_watermarks::read(shared, folder).await?);
    for (replica, offset) in by_id {
        let mut known = shared.committed_ends.lock();
        let end = known.entry(replica).or_default();
        *end = offset.max(*end);
    }
    let consequence = "logs are compacted from their start";
    let cleaned = checkpoint_file::read_if_usable(disk, &path.join(CLEANED), consequence).await;
    shared.cleaners.load_checkpoint(folder, cleaned);
    scan_entries(shared, image, folder).await
}

async fn scan_entries(
    shared: &Arc<Shared>,
    image: &Image,
    folder: &Arc<Folder>,
) -> Result<(), Error> {
    let path = &folder.path;
    let entries = shared
        .runtime
        .disk
        .read_dir(path)
        .await
        .map_err(|error| Error::io(path, error))?;
    let spared = log_dir_moves::collect(shared, image, (folder, &entries)).await?;
    remove_deleted(&shared.runtime, path, &spared)
        .await
        .map_err(|error| Error::Storage {
            name: path.display().to_string().into(),
            source: Arc::new(error),
        })?;
    for (name, kind) in entries {
        let Some((topic, partition)) =
            parse_folder_name(&name).filter(|_| kind == EntryKind::Directory)
        else {
            continue;
        };
        match image
            .topic_named(topic)
            .filter(|topic| is_local(&shared.config, topic, partition))
        {
            Some(topic) => {
                register_replica(
                    shared,
                    TopicPartition::new(topic.id, partition),
                    (&name, folder),
                )
                .await?
            }
            None => discard(shared, image, folder, (&name, topic, partition)).await?,
        }
    }
    Ok(())
}

/// Deletes a replica that has moved to other brokers while this one was down. Any other folder is
/// only set aside, because it may have the last copy of its records.
async fn discard(
    shared: &Shared,
    image: &Image,
    folder: &Folder,
    (name, topic, index): (&str, &str, PartitionIndex),
) -> Result<(), Error> {
    let id = image
        .topic_id(topic)
        .map(|id| TopicPartition::new(id, index));
    let is_served = |id: &TopicPartition| {
        image
            .partition(*id)
            .is_some_and(|state| image.is_alive(state.leader))
    };
    if let Some(id) = id.filter(is_served)
        && read_topic_id(shared, folder, name).await? == Some(id.topic)
        && remove_replica(shared, folder, (topic, id)).await
    {
        tracing::info!(
            partition = name,
            "deleted a replica that has moved to other nodes"
        );
        return Ok(());
    }
    rename_as_stray(shared, folder, name).await
}

/// Records where a replica was found. If two folders have its name, the one that belongs to an
/// older topic of the same name is set aside. If neither does, the replica stays offline, because
/// neither folder can be trusted.
async fn register_replica(
    shared: &Shared,
    replica: TopicPartition,
    (name, folder): (&str, &Arc<Folder>),
) -> Result<(), Error> {
    let Some(other) = shared.folders.found(replica, folder) else {
        return Ok(());
    };
    if read_topic_id(shared, folder, name).await? != Some(replica.topic) {
        return rename_as_stray(shared, folder, name).await;
    }
    let is_open = matches!(shared.partitions.read().get(&replica), Some(Slot::Open(_)));
    if is_open {
        let first = other.path.clone();
        let second = folder.path.clone();
        let error = Error::TwoFolders {
            name: name.into(),
            first,
            second,
        };
        tracing::error!(%error, in_use = %other.path.display(), "a data folder contains a partition that is served from another data folder");
    } else if read_topic_id(shared, &other, name).await? == Some(replica.topic) {
        shared.folders.set_location(
            replica,
            ReplicaLocation::Duplicated(other.index, folder.index),
        );
    } else {
        rename_as_stray(shared, &other, name).await?;
        shared
            .folders
            .set_location(replica, ReplicaLocation::In(folder.index));
    }
    Ok(())
}

/// Topic id stored in a partition's folder, or `None` if a power failure prevented the write.
pub(crate) async fn read_topic_id(
    shared: &Shared,
    folder: &Folder,
    name: &str,
) -> Result<Option<TopicId>, Error> {
    match topic_of(&*shared.runtime.disk, &folder.path.join(name)).await {
        Ok(topic) => Ok(topic),
        Err(error) if error.kind() == ErrorKind::Corrupt => Ok(None),
        Err(error) => Err(Error::Storage {
            name: name.into(),
            source: Arc::new(error),
        }),
    }
}

/// Renames a folder that belongs to no known topic, as Kafka does. The folder is kept and ignored
/// from then on.
pub(crate) async fn rename_as_stray(
    shared: &Shared,
    folder: &Folder,
    name: &str,
) -> Result<(), Error> {
    let ending = format!(".{:032x}-stray", shared.runtime.random.next_u128());
    // A copy is named after the partition that it copies.
    let copied =
        parse_future_folder_name(name).map(|(topic, partition, _)| folder_name(topic, partition));
    let plain = copied.as_deref().unwrap_or(name);
    // Folder names are ASCII, because they were parsed as topic names.
    let kept = plain.get(..NAME_BYTES_MAX - ending.len()).unwrap_or(plain);
    let from = folder.path.join(name);
    let to = folder.path.join(format!("{kept}{ending}"));
    rename(shared, folder, (&from, &to)).await?;
    tracing::warn!(folder = %from.display(), kept_as = %to.display(), "set aside a folder that belongs to no partition of this broker; delete it if it is not needed");
    Ok(())
}

async fn rename(shared: &Shared, folder: &Folder, (from, to): (&Path, &Path)) -> Result<(), Error> {
    let disk = &shared.runtime.disk;
    disk.rename(from, to)
        .await
        .map_err(|error| Error::io(from, error))?;
    disk.sync_dir(&folder.path)
        .await
        .map_err(|error| Error::io(&folder.path, error))
}

/// Returns whether the data folder has an entry with exactly this name. A file system that ignores
/// case also finds `Orders-0` under the name `orders-0`, which belongs to another topic.
pub(crate) async fn has_exact_name(
    shared: &Shared,
    folder: &Folder,
    name: &str,
) -> std::io::Result<bool> {
    let entries = shared.runtime.disk.read_dir(&folder.path).await?;
    Ok(entries.iter().any(|(entry, _)| entry == name))
}

/// Deletes the files of a replica that is not open. Returns whether nothing is left.
pub(crate) async fn remove_replica(
    shared: &Shared,
    folder: &Folder,
    (topic, id): (&str, TopicPartition),
) -> bool {
    let disk = &shared.runtime.disk;
    let name = folder_name(topic, id.partition);
    let path = folder.path.join(&name);
    let gone = async {
        if disk.exists(&path).await? && has_exact_name(shared, folder, &name).await? {
            disk.remove_dir_all(&path).await?;
        }
        // Without this sync, a power failure could restore the folder next to the replica that is
        // created elsewhere.
        disk.sync_dir(&folder.path).await
    };
    gone.await.is_ok()
}
