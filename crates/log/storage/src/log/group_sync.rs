//! Group commit: makes many logs durable at once. Each log has several files, and each fsync costs a disk access. For
//! hundreds of logs a single sync of the whole file system is much cheaper.
//!
//! ```text
//!   for each log: write the new version of each small file next to the old one   --+
//!   sync the file system                                                           |  a power failure leaves the old,
//!   for each log: rename the new files                                           --+  still valid files
//!   sync the file system: the names
//! ```

use super::{Log, Shared, producer_checkpoint};
use crate::checkpoint::Checkpoint;
use crate::epochs::Epochs;
use crate::error::Error;
use crate::names::{self, Suffix};
use bytes::Bytes;
use millstream_types::Offset;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::MutexGuard;

/// Operation for each log of a group.
enum Goal {
    Flush,
    /// Write a checkpoint, and the producer state at an offset if there is new state.
    Checkpoint(Option<(Offset, Bytes)>),
    /// Close the log with this producer snapshot.
    Close(Bytes),
}

/// A log that is being synced, with its locks.
struct Turn<'a> {
    log: &'a Arc<Shared>,
    _locks: (Option<MutexGuard<'a, ()>>, MutexGuard<'a, ()>, MutexGuard<'a, ()>),
    /// Files in the order of their renames. The checkpoint is last, because it is valid only with the others.
    files: Vec<(PathBuf, Bytes)>,
    temporary: Vec<PathBuf>,
    truncations: u64,
    folder_changes: u64,
    end: Offset,
    epochs: Option<Epochs>,
    checkpoint: Option<Checkpoint>,
    kept_to: Option<Offset>,
    flushes: bool,
    closes: bool,
}

impl Log {
    /// Calls [`Log::flush`] for many logs of one data directory. The results are in the order of the logs.
    pub async fn flush_all(logs: &[Self]) -> Vec<Result<(), Error>> {
        together(logs, logs.iter().map(|_| Goal::Flush)).await
    }

    /// Calls [`Log::keep_producers`], if there is state to store, and [`Log::checkpoint`] for many logs of one data
    /// directory. The results are in the order of the logs.
    pub async fn checkpoint_all(logs: &[Self], producers: Vec<Option<(Offset, Bytes)>>) -> Vec<Result<(), Error>> {
        together(logs, producers.into_iter().map(Goal::Checkpoint)).await
    }

    /// Calls [`Log::close`] for many logs of one data directory, each with its producer state. The results are in the
    /// order of the logs.
    pub async fn close_all(logs: &[Self], producers: Vec<Bytes>) -> Vec<Result<(), Error>> {
        together(logs, producers.into_iter().map(Goal::Close)).await
    }
}

async fn together(logs: &[Log], goals: impl Iterator<Item = Goal> + Send) -> Vec<Result<(), Error>> {
    let mut turns: Vec<Result<Turn<'_>, Error>> = Vec::with_capacity(logs.len());
    for (log, goal) in logs.iter().zip(goals) {
        let turn = match Turn::begin(&log.0, goal).await {
            Ok(mut turn) => turn.write().await.map(|()| turn).map_err(|error| log.0.cause(error)),
            Err(error) => Err(error),
        };
        turns.push(turn);
    }
    if turns.iter().flatten().all(|turn| !turn.flushes && turn.files.is_empty()) {
        return turns.into_iter().map(|turn| turn.map(Turn::finish)).collect();
    }
    sync(&mut turns).await;
    let mut renamed = false;
    for turn in &mut turns {
        if let Ok(own) = turn {
            renamed |= !own.files.is_empty();
            if let Err(error) = own.rename().await {
                *turn = Err(own.log.cause(error));
            }
        }
    }
    if renamed {
        sync(&mut turns).await;
    }
    turns.into_iter().map(|turn| turn.map(Turn::finish)).collect()
}

/// Syncs the file system. After a failure the content of the disk is unknown, so no log of the group accepts more
/// writes.
async fn sync(turns: &mut [Result<Turn<'_>, Error>]) {
    let Some(Ok(any)) = turns.iter().find(|turn| turn.is_ok()) else { return };
    let Err(error) = any.log.runtime.disk.sync_all(&any.log.id.dir).await else { return };
    for turn in turns {
        if let Ok(own) = turn {
            let same = io::Error::new(error.kind(), error.to_string());
            let error = Error::io("sync", &own.log.id.dir)(same);
            own.log.fail(&error);
            *turn = Err(error);
        }
    }
}

impl<'a> Turn<'a> {
    async fn begin(log: &'a Arc<Shared>, goal: Goal) -> Result<Self, Error> {
        let (closes, producers) = match &goal {
            Goal::Close(producers) => (true, Some(producers.clone())),
            Goal::Flush | Goal::Checkpoint(_) => (false, None),
        };
        let writer = if closes { Some(log.writer.lock().await) } else { None };
        let locks = (writer, log.flusher.lock().await, log.checkpointer.lock().await);
        if matches!(goal, Goal::Checkpoint(_)) {
            log.usable()?
        } else {
            log.writable()?
        }
        let moves = {
            let state = log.state.lock();
            state.recovery_point != state.stored.recovery_point
        };
        match goal {
            Goal::Close(_) => log.active()?.complete_files().await?,
            // After a crash, the indexes must cover the records below the recovery point.
            Goal::Checkpoint(_) if moves => log.active()?.extend_indexes().await?,
            Goal::Checkpoint(_) | Goal::Flush => {}
        }
        let state = log.state.lock();
        let mut turn = Self {
            log,
            _locks: locks,
            files: Vec::new(),
            temporary: Vec::new(),
            truncations: state.truncations,
            folder_changes: state.folder_changes,
            end: state.log_end(),
            epochs: None,
            checkpoint: None,
            kept_to: None,
            flushes: !matches!(goal, Goal::Checkpoint(_)),
            closes,
        };
        if turn.flushes && state.epochs_unstored {
            turn.files.push((Epochs::path(&log.folder), state.epochs.text().into()));
            turn.epochs = Some(state.epochs.clone());
        }
        if let Goal::Checkpoint(Some((at, producers))) = &goal
            && state.is_to_keep(*at)
        {
            turn.files.push((producer_checkpoint::path(&log.folder), producer_checkpoint::encode(*at, producers)));
            turn.kept_to = Some(*at);
        }
        if let Some(producers) = producers {
            turn.files.push((names::file(&log.folder, turn.end, Suffix::Snapshot), producers));
        }
        let recovery_point = if closes { turn.end } else { state.recovery_point };
        let wanted = log.checkpoint_at(&state, recovery_point);
        if !matches!(goal, Goal::Flush) && wanted != state.stored {
            turn.files.push((Checkpoint::path(&log.folder), wanted.text().into()));
            turn.checkpoint = Some(wanted);
        }
        drop(state);
        Ok(turn)
    }

    async fn write(&mut self) -> Result<(), Error> {
        for (path, content) in &self.files {
            let written = self.log.runtime.disk.write_temporary(path, content.clone()).await;
            self.temporary.push(written.map_err(Error::io("write", path))?);
        }
        Ok(())
    }

    async fn rename(&mut self) -> Result<(), Error> {
        for (temporary, (path, _)) in self.temporary.iter().zip(&self.files) {
            self.log.runtime.disk.rename(temporary, path).await.map_err(Error::io("rename", temporary))?;
        }
        Ok(())
    }

    /// Updates the state of the log after the files are durable.
    fn finish(self) {
        let mut state = self.log.state.lock();
        if self.flushes || self.checkpoint.is_some() {
            state.claim_unsynced = false;
        }
        if let Some(epochs) = &self.epochs {
            state.epochs_unstored = state.epochs != *epochs;
        }
        if let Some(checkpoint) = self.checkpoint {
            state.stored = checkpoint;
        }
        state.kept_to = self.kept_to.unwrap_or(state.kept_to);
        // Records that were written after a concurrent truncation are not synced.
        if self.flushes && state.truncations == self.truncations {
            state.recovery_point = state.recovery_point.max(self.end);
            state.folder_synced = self.folder_changes;
            state.last_flush = self.log.runtime.clock.elapsed();
        }
        if self.closes {
            state.close();
        }
    }
}
