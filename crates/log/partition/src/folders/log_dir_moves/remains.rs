//! Remains of interrupted moves: a copy under Kafka's name for it, and, if the copy is already the
//! replica, the replica's old folder with the target's directory id in its name.

use super::set_target;
use super::traces::{CopyDecision, FutureLog, OldFolder, decide};
use crate::Error;
use crate::folders::folder::Folder;
use crate::folders::scan;
use crate::roles::is_local;
use crate::service::Shared;
use millstream_metadata::Image;
use millstream_runtime::EntryKind;
use millstream_storage::{
    discard_copy, empty_moved, is_complete_copy, parse_deleted_folder_name,
    parse_future_folder_name,
};
use millstream_types::{DirectoryId, PartitionIndex, TopicPartition};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

/// Records the remains of moves in a data folder and deletes useless copies. Returns the names of
/// old folders that may tell where a replica went.
pub(crate) async fn collect(
    shared: &Shared,
    image: &Image,
    (folder, entries): (&Folder, &[(String, EntryKind)]),
) -> Result<Vec<String>, Error> {
    let Some(own) = shared.folders.id_of(folder) else {
        return Ok(Vec::new());
    };
    let mut spared = Vec::new();
    for (name, _) in entries
        .iter()
        .filter(|(_, kind)| *kind == EntryKind::Directory)
    {
        if let Some((topic, index, unique)) = parse_future_folder_name(name) {
            let replica = replica_of(shared, image, (topic, index), (folder, name)).await?;
            collect_copy(
                shared,
                (folder, name),
                replica.filter(|_| unique == own.0.as_u128()),
            )
            .await?;
        } else if let Some((topic, index, unique)) = parse_deleted_folder_name(name) {
            let to = DirectoryId(Uuid::from_u128(unique));
            if to == own || !shared.folders.knows(to) {
                continue;
            }
            if let Some(replica) = replica_of(shared, image, (topic, index), (folder, name)).await?
            {
                let path = folder.path.join(name);
                shared.moves.traces.lock().add_old_folder(OldFolder {
                    replica,
                    from: own,
                    to,
                    path,
                });
                spared.push(name.clone());
            }
        }
    }
    Ok(spared)
}

/// Records a copy of a replica. A copy without a replica is deleted. If it is complete, it may be
/// the last one of an unknown partition, so it is set aside instead.
async fn collect_copy(
    shared: &Shared,
    (folder, name): (&Folder, &str),
    replica: Option<TopicPartition>,
) -> Result<(), Error> {
    let disk = &*shared.runtime.disk;
    let path = folder.path.join(name);
    let is_complete = is_complete_copy(disk, &path)
        .await
        .map_err(|error| storage_error(name, error))?;
    match replica {
        Some(replica) => {
            shared.moves.traces.lock().add_copy(FutureLog {
                replica,
                folder: folder.index,
                path,
                is_complete,
            });
            Ok(())
        }
        None if is_complete => scan::rename_as_stray(shared, folder, name).await,
        None => discard_copy(disk, &path)
            .await
            .map_err(|error| storage_error(name, error)),
    }
}

fn storage_error(name: &str, error: millstream_storage::Error) -> Error {
    Error::Storage {
        name: name.into(),
        source: Arc::new(error),
    }
}

/// Replica of this broker that a folder belongs to, or `None` if the folder names another topic id.
async fn replica_of(
    shared: &Shared,
    image: &Image,
    (topic, index): (&str, PartitionIndex),
    (folder, name): (&Folder, &str),
) -> Result<Option<TopicPartition>, Error> {
    let Some(topic) = image
        .topic_named(topic)
        .filter(|topic| is_local(&shared.config, topic, index))
    else {
        return Ok(None);
    };
    let is_another = scan::read_topic_id(shared, folder, name)
        .await?
        .is_some_and(|found| found != topic.id);
    Ok((!is_another).then(|| TopicPartition::new(topic.id, index)))
}

/// Resolves the folders left by earlier moves, after every available data folder was scanned. At
/// startup, moves of replicas that are still in their old folder are queued for
/// [`restart_interrupted`]. Returns the replicas to open from their copies.
pub(crate) async fn resolve(shared: &Arc<Shared>, is_start: bool) -> Vec<TopicPartition> {
    let traces = std::mem::take(&mut *shared.moves.traces.lock());
    let folders = &shared.folders;
    for OldFolder { replica, .. } in &traces.old_folders {
        if let Some(known) = folders
            .directory_of(*replica)
            .filter(|_| folders.found_in(*replica).is_none())
        {
            folders.expect_in(*replica, traces.follow(*replica, known));
        }
    }
    let mut unpromoted = Vec::new();
    // A copy that is being made belongs to its task.
    let is_in_use = |copy: &&FutureLog| {
        let moves = shared.moves.all.lock();
        moves
            .get(&copy.replica)
            .is_some_and(|this_move| *this_move.copy_in.lock() == Some(copy.folder))
    };
    for copy in traces.copies.iter().filter(|copy| !is_in_use(copy)) {
        let seen = folders.found_in(copy.replica);
        let place = folders.location(copy.replica);
        match decide(copy, seen, place, |number| {
            folders.all()[number].is_online()
        }) {
            CopyDecision::Promote => {
                shared.moves.unpromoted.lock().insert(copy.replica);
                unpromoted.push(copy.replica);
            }
            CopyDecision::Wait => shared.moves.traces.lock().add_copy(copy.clone()),
            decision @ (CopyDecision::Restart | CopyDecision::Discard) => {
                discard(shared, &copy.path).await;
                if is_start && decision == CopyDecision::Restart {
                    shared
                        .moves
                        .interrupted
                        .lock()
                        .push((copy.replica, folders.all()[copy.folder].clone()));
                }
            }
        }
    }
    // While the target folder is offline, the old folder is the only available copy.
    let is_there = |left: &OldFolder| {
        folders.found_in(left.replica).is_some() || unpromoted.contains(&left.replica)
    };
    let (needless, kept): (Vec<OldFolder>, Vec<OldFolder>) =
        traces.old_folders.into_iter().partition(is_there);
    kept.into_iter()
        .for_each(|left| shared.moves.traces.lock().add_old_folder(left));
    if !needless.is_empty() {
        delete_old_folders(
            shared,
            &needless
                .into_iter()
                .map(|left| left.path)
                .collect::<Vec<_>>(),
        )
        .await;
    }
    unpromoted
}

/// Restarts the unfinished moves of the last process. Requires that the partitions are open.
pub(crate) fn restart_interrupted(shared: &Arc<Shared>) {
    for (replica, folder) in std::mem::take(&mut *shared.moves.interrupted.lock()) {
        set_target(shared, replica, &folder);
    }
}

/// Deletes a copy that is no longer needed.
pub(super) async fn discard(shared: &Shared, path: &Path) {
    if let Err(error) = discard_copy(&*shared.runtime.disk, path).await {
        tracing::warn!(folder = %path.display(), %error, "could not delete an obsolete copy of a partition; the next start tries again");
    }
}

/// Deletes the old folders of moved replicas after the first data folder has recorded the new
/// location. Until then only the old folder's name records it.
pub(super) async fn delete_old_folders(shared: &Shared, left: &[PathBuf]) {
    let disk = &*shared.runtime.disk;
    let forgotten = async {
        if shared.folders.store().await.is_err() {
            // If the first data folder is full, deleting the records that moved away from it makes
            // room.
            for path in left {
                empty_moved(disk, path)
                    .await
                    .map_err(|error| storage_error(&path.display().to_string(), error))?;
            }
            shared.folders.store().await?;
        }
        for path in left {
            disk.remove_dir_all(path)
                .await
                .map_err(|error| Error::io(path, error))?;
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = forgotten.await {
        tracing::warn!(%error, "could not delete the old folder of a partition that was moved to another data folder; the next start tries again");
    }
}
