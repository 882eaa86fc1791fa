//! Log-directory moves (KIP-113): requests and progress. A replica stays online while it moves to
//! another data folder.
//!
//! ```text
//!   from/<t-p>/                            to/<t-p>.<id of to>-future/    copy, closed segments first
//!   from/<t-p>.<id of to>-delete/          to/<t-p>.<id of to>-future/    appends wait: from here on the copy is the replica
//!   from/<t-p>.<id of to>-delete/          to/<t-p>/                      the copy is served
//!                                          to/<t-p>/                      after `millstream.folders` is updated
//! ```
//! After an interrupted move, `remains` reads the state from these folder names.

mod execution;
mod remains;
mod traces;

pub(crate) use remains::{collect, resolve, restart_interrupted};

use crate::folders::folder::Folder;
use crate::service::Shared;
use crate::{Error, PartitionHandle, Partitions};
use millstream_runtime::{Publish, Runtime, Tasks};
use millstream_storage::{CopyProgress, Pace, promote_copy};
use millstream_types::{PartitionIndex, TopicPartition};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::watch;
use traces::Traces;

/// A replica that is moving to another data folder.
#[derive(Clone)]
pub struct MovingReplica {
    /// The replica, which is served from its old folder until the move completes.
    pub replica: PartitionHandle,
    /// Target data folder.
    pub folder: PathBuf,
    /// Bytes copied so far.
    pub size: u64,
    /// Records that are not copied yet.
    pub lag: i64,
}

/// State of all moves.
pub(crate) struct Moves {
    pace: Pace,
    all: Mutex<BTreeMap<TopicPartition, Arc<Move>>>,
    /// Held while copying: one copy after another finishes sooner than all in parallel.
    copy_lock: tokio::sync::Mutex<()>,
    /// Replicas whose copy is now the replica but still has its temporary folder name.
    unpromoted: Mutex<BTreeSet<TopicPartition>>,
    /// Folders left by earlier moves, until the node decides whether to keep them.
    traces: Mutex<Traces>,
    /// Unfinished moves of the last process.
    interrupted: Mutex<Vec<(TopicPartition, Arc<Folder>)>>,
}

/// A moving replica. The same task continues if the target changes.
struct Move {
    /// Target folder. `None` if the replica is to stay.
    target: watch::Sender<Option<Arc<Folder>>>,
    progress: Mutex<CopyProgress>,
    /// Index of the data folder that holds a copy, complete or not. Only the move's task changes
    /// it, and it starts no copy while `settling` is locked.
    copy_in: Mutex<Option<usize>>,
}

impl Partitions {
    /// Moves a replica to the data folder at that path, in the background. This replaces the target
    /// of an earlier move. Does nothing if the replica is already there or if no such data folder
    /// exists.
    pub fn move_replica(&self, replica: &PartitionHandle, folder: &Path) {
        if let Some(folder) = self
            .0
            .folders
            .all()
            .iter()
            .find(|known| known.path == folder)
        {
            set_target(&self.0, replica.id(), folder);
        }
    }

    /// Replicas that are moving to another data folder, in order.
    #[must_use]
    pub fn moving(&self) -> Vec<MovingReplica> {
        let all: Vec<(TopicPartition, Arc<Move>)> = self
            .0
            .moves
            .all
            .lock()
            .iter()
            .map(|(id, this_move)| (*id, this_move.clone()))
            .collect();
        let moving = all.into_iter().filter_map(|(id, this_move)| {
            let folder = this_move.target.borrow().as_ref()?.path.clone();
            let replica = self
                .get(id)
                .ok()
                .filter(|replica| replica.data_folder() != folder)?;
            let CopyProgress { size, next } = *this_move.progress.lock();
            let bounds = replica.bounds();
            Some(MovingReplica {
                replica,
                folder,
                size,
                lag: (bounds.log_end - next.max(bounds.local_start)).max(0),
            })
        });
        moving.collect()
    }
}

/// Sets the target folder of a replica.
fn set_target(shared: &Arc<Shared>, id: TopicPartition, folder: &Arc<Folder>) {
    let is_there = shared.folders.directory_of(id) == shared.folders.id_of(folder);
    let target = (!is_there).then(|| folder.clone());
    let mut all = shared.moves.all.lock();
    match (all.get(&id).cloned(), target) {
        (Some(known), target) => drop(known.target.publish(target)),
        (None, None) => {}
        (None, target) => {
            let this_move = Arc::new(Move {
                target: watch::Sender::new(target),
                progress: Mutex::default(),
                copy_in: Mutex::default(),
            });
            all.insert(id, this_move.clone());
            shared.tasks.spawn(
                "move of a replica",
                execution::run(shared.clone(), id, this_move),
            );
        }
    }
}

impl Moves {
    pub(crate) fn new(bytes_per_second: f64, runtime: &Runtime, tasks: &Tasks) -> Self {
        Self {
            pace: Pace::new(runtime, tasks.shutdown(), bytes_per_second),
            all: Mutex::default(),
            copy_lock: tokio::sync::Mutex::new(()),
            unpromoted: Mutex::default(),
            traces: Mutex::default(),
            interrupted: Mutex::default(),
        }
    }

    pub(crate) fn set_rate(&self, bytes_per_second: f64) {
        self.pace.set(bytes_per_second);
    }

    /// Current target of the replica. The move ends if there is none.
    fn target_of(&self, id: TopicPartition, this_move: &Move) -> Option<Arc<Folder>> {
        let mut all = self.all.lock();
        let target = this_move.target.borrow().clone();
        if target.is_none() {
            all.remove(&id);
        }
        target
    }

    /// Renames the copy in `folder` to the partition's folder name, before the log is opened there.
    pub(crate) async fn promote(
        &self,
        shared: &Shared,
        folder: &Folder,
        (topic, index, id): (&str, PartitionIndex, TopicPartition),
    ) -> Result<(), Error> {
        let Some(unique) = shared
            .folders
            .id_of(folder)
            .filter(|_| self.unpromoted.lock().contains(&id))
        else {
            return Ok(());
        };
        let placed = promote_copy(
            &*shared.runtime.disk,
            &folder.path,
            (topic, index),
            unique.0.as_u128(),
        )
        .await;
        let name = || millstream_storage::folder_name(topic, index).into();
        placed.map_err(|error| Error::Storage {
            name: name(),
            source: Arc::new(error),
        })?;
        self.unpromoted.lock().remove(&id);
        Ok(())
    }
}

impl Move {
    fn has_target(&self, folder: &Arc<Folder>) -> bool {
        self.target
            .borrow()
            .as_ref()
            .is_some_and(|target| Arc::ptr_eq(target, folder))
    }

    /// Clears the target after an attempt, unless a new target was set.
    fn end(&self, folder: &Arc<Folder>) {
        self.target.publish_if(|target| {
            let ends = target
                .as_ref()
                .is_some_and(|target| Arc::ptr_eq(target, folder));
            if ends {
                *target = None;
            }
            ends
        });
        *self.progress.lock() = CopyProgress::default();
    }
}
