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
const REST_BYTES_MAX: u64 = 4 << 20;
/// Time to wait for a replica that is being reopened.
const READY_LIMIT: Duration = Duration::from_secs(5);

/// Outcome of an attempt.
enum Outcome {
    /// The replica has moved. Contains the path of its old folder.
    Moved(PathBuf),
    /// The target has changed, or the replica is gone.
    GivenUp,
    /// The log was reopened during the copy.
    Reopened,
    /// The node is stopping. The next start begins the move again.
    Stopped,
}

/// Moves a replica to its current target folder, and repeats until no target is set.
pub(super) async fn run(shared: Arc<Shared>, id: TopicPartition, own: Arc<Move>) {
    while let Some(goal) = shared.moves.goal_of(id, &own) {
        match attempt(&shared, id, (&own, &goal)).await {
            Ok(Outcome::Stopped) => return,
            Ok(Outcome::Reopened) => {}
            Ok(Outcome::Moved(_) | Outcome::GivenUp) => own.end(&goal),
            Err(error) => {
                tracing::error!(folder = %goal.path.display(), %error, "could not move a replica to another data folder; it stays in its old one");
                own.end(&goal);
            }
        }
    }
}

async fn attempt(
    shared: &Arc<Shared>,
    id: TopicPartition,
    (own, goal): (&Arc<Move>, &Arc<Folder>),
) -> Result<Outcome, Error> {
    if shared.tasks.shutdown().is_requested() {
        return Ok(Outcome::Stopped);
    }
    if shared.image.borrow().topic(id.topic).is_none() {
        return Ok(Outcome::GivenUp);
    }
    let handle = Partitions(shared.clone()).ready(id, READY_LIMIT).await?;
    let (partition, from) = (&handle.0, handle.0.folder.clone());
    if Arc::ptr_eq(&from, goal) {
        return Ok(Outcome::GivenUp);
    }
    check_online(partition, goal)?;
    let Some(unique) = shared.folders.id_of(goal).map(|id| id.0.as_u128()) else { return Ok(Outcome::GivenUp) };
    {
        // Register the copy before creating it, because copies that belong to no running move are deleted.
        let _settling = shared.settling.lock().await;
        *own.copy_in.lock() = Some(goal.place);
    }
    let copied = async {
        let copy = partition.log.copy_into(&goal.path, unique).await.map_err(|error| partition.failed(error))?;
        carry(shared, &handle, copy, (own, goal)).await
    };
    let outcome = copied.await;
    match &outcome {
        Ok(Outcome::Moved(left)) => {
            tracing::info!(partition = %partition.name, from = %from.path.display(), to = %goal.path.display(), "a replica was moved to another data folder");
            tidy(shared, id, (&from, goal), left.clone()).await;
        }
        Ok(Outcome::Stopped) => {}
        Ok(Outcome::GivenUp | Outcome::Reopened) | Err(_) => {
            let path = copy_folder(&goal.path, (&partition.topic, id.partition), unique);
            remains::discard(shared, &path).await;
        }
    }
    *own.copy_in.lock() = None;
    outcome
}

fn check_online(partition: &Partition, goal: &Folder) -> Result<(), Error> {
    let offline = |cause| Error::FolderOffline { name: partition.name.clone(), path: goal.path.clone(), cause };
    goal.failure().map_or(Ok(()), |cause| Err(offline(cause)))
}

/// Copies the log until little is left, then copies the rest while appends wait.
async fn carry(
    shared: &Arc<Shared>,
    handle: &PartitionHandle,
    mut copy: LogCopy,
    (own, goal): (&Arc<Move>, &Arc<Folder>),
) -> Result<Outcome, Error> {
    let (shutdown, mut goals) = (shared.tasks.shutdown(), own.goal.subscribe());
    let goes_elsewhere = |now: &Option<Arc<Folder>>| !now.as_ref().is_some_and(|now| Arc::ptr_eq(now, goal));
    let may_begin = async {
        let turn = shared.moves.turn.lock().await;
        (turn, shared.cleaners.keep_off(&*shared.runtime.clock, handle.id()).await)
    };
    let (_turn, _quiet) = tokio::select! {
        biased;
        () = shutdown.requested() => return Ok(Outcome::Stopped),
        _ = goals.wait_for(goes_elsewhere) => return Ok(Outcome::GivenUp),
        ready = may_begin => ready,
    };
    loop {
        // This runs outside of the I/O threads, because each piece is read and written synchronously.
        let pass = look(shared.clone(), copy, handle.0.clone(), (own.clone(), goal.clone()));
        let (back, left) = match shared.runtime.compute.run(pass).await {
            Ok(done) => done,
            Err(_) if shutdown.is_requested() => return Ok(Outcome::Stopped),
            Err(lost) => return Err(Error::io(&goal.path, io::Error::other(lost))),
        };
        copy = back;
        check_online(&handle.0, goal)?;
        match left.map_err(|error| handle.0.failed(error))? {
            Some(left) if left <= REST_BYTES_MAX => return swap(shared, &handle.0, copy, (own, goal)).await,
            Some(_) => {}
            None if shutdown.is_requested() => return Ok(Outcome::Stopped),
            None if own.goes_to(goal) => return Ok(Outcome::Reopened),
            None => return Ok(Outcome::GivenUp),
        }
    }
}

async fn look(
    shared: Arc<Shared>,
    mut copy: LogCopy,
    partition: Arc<Partition>,
    (own, goal): (Arc<Move>, Arc<Folder>),
) -> (LogCopy, Result<Option<u64>, millstream_storage::Error>) {
    let goes_on = |progress: CopyProgress| {
        *own.progress.lock() = progress;
        own.goes_to(&goal) && goal.is_online() && partition.check_open().is_ok()
    };
    let left = copy.catch_up(&shared.moves.pace, &goes_on).await;
    (copy, left)
}

/// Replaces the log by the copy. Waiting appends and users of old handles are redirected to the new log.
async fn swap(
    shared: &Arc<Shared>,
    partition: &Arc<Partition>,
    copy: LogCopy,
    (own, goal): (&Arc<Move>, &Arc<Folder>),
) -> Result<Outcome, Error> {
    // The lock prevents concurrent opening, assignment and deletion of partitions.
    let _settling = shared.settling.lock().await;
    let topic = shared.image.borrow().topic(partition.id.topic).cloned();
    let Some(topic) = topic.filter(|_| partition.check_open().is_ok()) else { return Ok(Outcome::Reopened) };
    if !own.goes_to(goal) {
        return Ok(Outcome::GivenUp);
    }
    check_online(partition, goal)?;
    let is_doubtful = partition.log.is_doubtful();
    let paused = writer::pause(partition).await;
    let producers = producers::known(partition);
    partition.is_leaving.store(true, Ordering::Release);
    let finished = maintenance::on_disk(shared, async move { copy.finish(producers).await }).await;
    let left = match finished {
        Some(Ok(left)) => left,
        outcome => {
            partition.is_leaving.store(false, Ordering::Release);
            let lost = || Error::io(&goal.path, io::Error::other("the copy did not end"));
            return Err(outcome.and_then(Result::err).map_or_else(lost, |error| partition.failed(error)));
        }
    };
    // From here on the copy is the replica, whatever happens.
    let (id, index) = (partition.id, partition.id.partition);
    shared.moves.arrived.lock().insert(id);
    shared.folders.settle(id, ReplicaLocation::In(goal.place));
    shared.high_watermarks.lock().insert((topic.name.to_string(), index.0), partition.bounds().high_watermark);
    shared.cleaners.keep(partition, goal);
    shared.partitions.write().remove(&id);
    partition.close();
    open::in_trips(shared, vec![(topic, index)], PartitionOperation::Settle(ShutdownState::Known(Recovery::CLEAN)))
        .await;
    if is_doubtful && let Ok(moved) = Partitions(shared.clone()).get(id) {
        moved.0.log.doubt();
    }
    drop(paused);
    maintenance::count(shared);
    shared.changed();
    Ok(Outcome::Moved(left))
}

/// Writes the new location to the first data folder, then deletes the old folder.
async fn tidy(shared: &Arc<Shared>, id: TopicPartition, (from, to): (&Arc<Folder>, &Arc<Folder>), left: PathBuf) {
    if shared.moves.arrived.lock().contains(&id) {
        // The copy still has its temporary name, so the old folder's name is the only proof that the copy is the
        // replica.
        return;
    }
    remains::forget(shared, &[left]).await;
    for folder in [from, to] {
        maintenance::note_partitions(shared, folder).await;
    }
}
