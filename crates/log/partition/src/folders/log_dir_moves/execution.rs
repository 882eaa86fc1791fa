//! Execution of one move: the copy, the swap while appends wait, and the cleanup.

use super::{Move, remains};
use crate::folders::ReplicaLocation;
use crate::folders::folder::Folder;
use crate::open::{self, PartitionOperation, ShutdownState};
use crate::partition::Partition;
use crate::service::Shared;
use crate::{Error, PartitionHandle, Partitions, maintenance, producers, writer};
use millstream_storage::{CopyProgress, LogCopy, Recovery, copy_folder};
use millstream_types::TopicPartition;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Limit of the bytes that are copied while appends wait.
const FINAL_COPY_BYTES_MAX: u64 = 4 << 20;
/// Time to wait for a replica that is being reopened.
const READY_LIMIT: Duration = Duration::from_secs(5);

/// Outcome of an attempt.
enum Outcome {
    /// The replica has moved. Contains the path of its old folder.
    Moved(PathBuf),
    /// The target has changed, or the replica is gone.
    Cancelled,
    /// The log was reopened during the copy.
    Reopened,
    /// The node is stopping. The next start begins the move again.
    Stopped,
}

/// Moves a replica to its current target folder, and repeats until no target is set.
pub(super) async fn run(shared: Arc<Shared>, id: TopicPartition, this_move: Arc<Move>) {
    while let Some(target) = shared.moves.target_of(id, &this_move) {
        match attempt(&shared, id, (&this_move, &target)).await {
            Ok(Outcome::Stopped) => return,
            Ok(Outcome::Reopened) => {}
            Ok(Outcome::Moved(_) | Outcome::Cancelled) => this_move.end(&target),
            Err(error) => {
                tracing::error!(folder = %target.path.display(), %error, "could not move a replica to another data folder; it stays in its old one");
                this_move.end(&target);
            }
        }
    }
}

async fn attempt(
    shared: &Arc<Shared>,
    id: TopicPartition,
    (this_move, target): (&Arc<Move>, &Arc<Folder>),
) -> Result<Outcome, Error> {
    if shared.tasks.shutdown().is_requested() {
        return Ok(Outcome::Stopped);
    }
    if shared.image.borrow().topic(id.topic).is_none() {
        return Ok(Outcome::Cancelled);
    }
    let handle = Partitions(shared.clone()).ready(id, READY_LIMIT).await?;
    let partition = &handle.0;
    let from = handle.0.folder.clone();
    if Arc::ptr_eq(&from, target) {
        return Ok(Outcome::Cancelled);
    }
    check_online(partition, target)?;
    let Some(unique) = shared.folders.id_of(target).map(|id| id.0.as_u128()) else {
        return Ok(Outcome::Cancelled);
    };
    {
        // Register the copy before creating it, because copies that belong to no running move are
        // deleted.
        let _open_guard = shared.open_lock.lock().await;
        *this_move.copy_in.lock() = Some(target.index);
    }
    let copied = async {
        let copy = partition
            .log
            .copy_into(&target.path, unique)
            .await
            .map_err(|error| partition.failed(error))?;
        copy_and_swap(shared, &handle, copy, (this_move, target)).await
    };
    let outcome = copied.await;
    match &outcome {
        Ok(Outcome::Moved(left)) => {
            tracing::info!(partition = %partition.name, from = %from.path.display(), to = %target.path.display(), "a replica was moved to another data folder");
            clean_up(shared, id, (&from, target), left.clone()).await;
        }
        Ok(Outcome::Stopped) => {}
        Ok(Outcome::Cancelled | Outcome::Reopened) | Err(_) => {
            let path = copy_folder(&target.path, (&partition.topic, id.partition), unique);
            remains::discard(shared, &path).await;
        }
    }
    *this_move.copy_in.lock() = None;
    outcome
}

fn check_online(partition: &Partition, target: &Folder) -> Result<(), Error> {
    let offline = |cause| Error::FolderOffline {
        name: partition.name.clone(),
        path: target.path.clone(),
        cause,
    };
    target.failure().map_or(Ok(()), |cause| Err(offline(cause)))
}

/// Copies the log until little is left, then copies the rest while appends wait.
async fn copy_and_swap(
    shared: &Arc<Shared>,
    handle: &PartitionHandle,
    mut copy: LogCopy,
    (this_move, target): (&Arc<Move>, &Arc<Folder>),
) -> Result<Outcome, Error> {
    let shutdown = shared.tasks.shutdown();
    let mut targets = this_move.target.subscribe();
    let has_other_target =
        |now: &Option<Arc<Folder>>| !now.as_ref().is_some_and(|now| Arc::ptr_eq(now, target));
    let may_begin = async {
        let copy_lock = shared.moves.copy_lock.lock().await;
        (
            copy_lock,
            shared
                .cleaners
                .pause(&*shared.runtime.clock, handle.id())
                .await,
        )
    };
    let (_copy_guard, _compaction_pause) = tokio::select! {
        biased;
        () = shutdown.requested() => return Ok(Outcome::Stopped),
        _ = targets.wait_for(has_other_target) => return Ok(Outcome::Cancelled),
        ready = may_begin => ready,
    };
    loop {
        // This runs outside of the I/O threads, because each piece is read and written
        // synchronously.
        let pass = catch_up(
            shared.clone(),
            copy,
            handle.0.clone(),
            (this_move.clone(), target.clone()),
        );
        let (back, left) = match shared.runtime.compute.run(pass).await {
            Ok(done) => done,
            Err(_) if shutdown.is_requested() => return Ok(Outcome::Stopped),
            Err(lost) => return Err(Error::io(&target.path, io::Error::other(lost))),
        };
        copy = back;
        check_online(&handle.0, target)?;
        match left.map_err(|error| handle.0.failed(error))? {
            Some(left) if left <= FINAL_COPY_BYTES_MAX => {
                return swap(shared, &handle.0, copy, (this_move, target)).await;
            }
            Some(_) => {}
            None if shutdown.is_requested() => return Ok(Outcome::Stopped),
            None if this_move.has_target(target) => return Ok(Outcome::Reopened),
            None => return Ok(Outcome::Cancelled),
        }
    }
}

async fn catch_up(
    shared: Arc<Shared>,
    mut copy: LogCopy,
    partition: Arc<Partition>,
    (this_move, target): (Arc<Move>, Arc<Folder>),
) -> (LogCopy, Result<Option<u64>, millstream_storage::Error>) {
    let should_continue = |progress: CopyProgress| {
        *this_move.progress.lock() = progress;
        this_move.has_target(&target) && target.is_online() && partition.check_open().is_ok()
    };
    let left = copy.catch_up(&shared.moves.pace, &should_continue).await;
    (copy, left)
}

/// Replaces the log by the copy. Waiting appends and users of old handles are redirected to the new
/// log.
async fn swap(
    shared: &Arc<Shared>,
    partition: &Arc<Partition>,
    copy: LogCopy,
    (this_move, target): (&Arc<Move>, &Arc<Folder>),
) -> Result<Outcome, Error> {
    // The lock prevents concurrent opening, assignment and deletion of partitions.
    let _open_guard = shared.open_lock.lock().await;
    let topic = shared.image.borrow().topic(partition.id.topic).cloned();
    let Some(topic) = topic.filter(|_| partition.check_open().is_ok()) else {
        return Ok(Outcome::Reopened);
    };
    if !this_move.has_target(target) {
        return Ok(Outcome::Cancelled);
    }
    check_online(partition, target)?;
    let needs_scrub = partition.log.needs_scrub();
    let paused = writer::pause(partition).await;
    // This completes the appends that wait for the disk. After a failure, the copy fails too.
    let _ = partition.sync_if_due().await;
    partition.count_synced(&mut partition.replica.lock());
    let producers = producers::encode_state(partition);
    partition.is_moving.store(true, Ordering::Release);
    let finished =
        maintenance::run_on_disk_pool(shared, async move { copy.finish(producers).await }).await;
    let left = match finished {
        Some(Ok(left)) => left,
        outcome => {
            partition.is_moving.store(false, Ordering::Release);
            let lost = || Error::io(&target.path, io::Error::other("the copy did not end"));
            return Err(outcome
                .and_then(Result::err)
                .map_or_else(lost, |error| partition.failed(error)));
        }
    };
    // From here on the copy is the replica, whatever happens.
    let id = partition.id;
    let index = partition.id.partition;
    shared.moves.unpromoted.lock().insert(id);
    shared
        .folders
        .set_location(id, ReplicaLocation::In(target.index));
    shared.high_watermarks.lock().insert(
        (topic.name.to_string(), index.0),
        partition.bounds().high_watermark,
    );
    shared.cleaners.save_offset(partition, target);
    shared.partitions.write().remove(&id);
    partition.close();
    open::run_in_batches(
        shared,
        vec![(topic, index)],
        PartitionOperation::Open(ShutdownState::Known(Recovery::CLEAN)),
    )
    .await;
    if needs_scrub && let Ok(moved) = Partitions(shared.clone()).get(id) {
        moved.0.log.mark_unchecked();
    }
    drop(paused);
    shared.changed();
    Ok(Outcome::Moved(left))
}

/// Writes the new location to the first data folder, then deletes the old folder.
async fn clean_up(
    shared: &Arc<Shared>,
    id: TopicPartition,
    (from, to): (&Arc<Folder>, &Arc<Folder>),
    left: PathBuf,
) {
    if shared.moves.unpromoted.lock().contains(&id) {
        // The copy still has its temporary name, so the old folder's name is the only proof that
        // the copy is the replica.
        return;
    }
    remains::delete_old_folders(shared, &[left]).await;
    for folder in [from, to] {
        maintenance::rewrite_checkpoints(shared, folder).await;
    }
}
