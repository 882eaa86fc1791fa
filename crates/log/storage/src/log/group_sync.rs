//! Group commit: makes many logs durable at once. Each log has several files, and each fsync costs
//! a disk access. For hundreds of logs a single sync of the whole file system is much cheaper.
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
enum SyncOperation {
    Flush,
    /// Write a checkpoint, and the producer state at an offset if there is new state.
    Checkpoint(Option<(Offset, Bytes)>),
    /// Close the log with this producer snapshot.
    Close(Bytes),
}

/// The guards of `writer`, `flusher` and `checkpointer`.
type Locks<'a> = [Option<MutexGuard<'a, ()>>; 3];

/// A log that is being synced, with its locks.
struct LockedLog<'a> {
    log: &'a Arc<Shared>,
    _locks: Locks<'a>,
    /// Files in the order of their renames. The checkpoint is last, because it is valid only with
    /// the others.
    files: Vec<(PathBuf, Bytes)>,
    temporary: Vec<PathBuf>,
    truncations: u64,
    folder_changes: u64,
    end: Offset,
    epochs: Option<Epochs>,
    checkpoint: Option<Checkpoint>,
    producer_state_offset: Option<Offset>,
    flushes: bool,
    closes: bool,
}

impl Log {
    /// Calls [`Log::flush`] for many logs of one data directory. The results are in the order of
    /// the logs.
    pub async fn flush_all(logs: &[Self]) -> Vec<Result<(), Error>> {
        sync_group(logs, logs.iter().map(|_| SyncOperation::Flush)).await
    }

    /// Calls [`Log::store_producer_state`], if there is state to store, and [`Log::checkpoint`] for
    /// many logs of one data directory. The results are in the order of the logs.
    pub async fn checkpoint_all(
        logs: &[Self],
        producers: Vec<Option<(Offset, Bytes)>>,
    ) -> Vec<Result<(), Error>> {
        sync_group(logs, producers.into_iter().map(SyncOperation::Checkpoint)).await
    }

    /// Calls [`Log::close`] for many logs of one data directory, each with its producer state. The
    /// results are in the order of the logs.
    pub async fn close_all(logs: &[Self], producers: Vec<Bytes>) -> Vec<Result<(), Error>> {
        sync_group(logs, producers.into_iter().map(SyncOperation::Close)).await
    }
}

async fn sync_group(
    logs: &[Log],
    operations: impl Iterator<Item = SyncOperation> + Send,
) -> Vec<Result<(), Error>> {
    let mut locked_logs: Vec<Result<LockedLog<'_>, Error>> = Vec::with_capacity(logs.len());
    for (log, operation) in logs.iter().zip(operations) {
        let locked = match LockedLog::begin(&log.0, operation).await {
            Ok(mut locked) => locked
                .write()
                .await
                .map(|()| locked)
                .map_err(|error| log.0.cause(error)),
            Err(error) => Err(error),
        };
        locked_logs.push(locked);
    }
    if locked_logs
        .iter()
        .flatten()
        .all(|locked| !locked.flushes && locked.files.is_empty())
    {
        return locked_logs
            .into_iter()
            .map(|locked| locked.map(LockedLog::finish))
            .collect();
    }
    sync(&mut locked_logs).await;
    let mut renamed = false;
    for locked in &mut locked_logs {
        if let Ok(own) = locked {
            renamed |= !own.files.is_empty();
            if let Err(error) = own.rename().await {
                *locked = Err(own.log.cause(error));
            }
        }
    }
    if renamed {
        sync(&mut locked_logs).await;
    }
    locked_logs
        .into_iter()
        .map(|locked| locked.map(LockedLog::finish))
        .collect()
}

/// Syncs the file system. After a failure the content of the disk is unknown, so no log of the
/// group accepts more writes.
async fn sync(locked_logs: &mut [Result<LockedLog<'_>, Error>]) {
    let Some(Ok(any)) = locked_logs.iter().find(|locked| locked.is_ok()) else {
        return;
    };
    let Err(error) = any.log.runtime.disk.sync_all(&any.log.id.dir).await else {
        return;
    };
    for locked in locked_logs {
        if let Ok(own) = locked {
            let same = match error.raw_os_error() {
                Some(number) => io::Error::from_raw_os_error(number),
                None => io::Error::new(error.kind(), error.to_string()),
            };
            let error = Error::io("sync", &own.log.id.dir)(same);
            if !error.is_file_shortage() {
                own.log.fail(&error);
            }
            *locked = Err(error);
        }
    }
}

impl<'a> LockedLog<'a> {
    async fn begin(log: &'a Arc<Shared>, operation: SyncOperation) -> Result<Self, Error> {
        let (closes, producers) = match &operation {
            SyncOperation::Close(producers) => (true, Some(producers.clone())),
            SyncOperation::Flush | SyncOperation::Checkpoint(_) => (false, None),
        };
        let flushes = !matches!(operation, SyncOperation::Checkpoint(_));
        let locks = Self::lock(log, closes, flushes).await?;
        let indexed_to = log.state.lock().recovery_point;
        Self::write_indexes(log, &operation).await?;
        let state = log.state.lock();
        let mut locked = Self {
            log,
            _locks: locks,
            files: Vec::new(),
            temporary: Vec::new(),
            truncations: state.truncations,
            folder_changes: state.folder_changes,
            end: state.log_end(),
            epochs: None,
            checkpoint: None,
            producer_state_offset: None,
            flushes,
            closes,
        };
        if locked.flushes && state.epochs_unstored {
            locked
                .files
                .push((Epochs::path(&log.folder), state.epochs.text().into()));
            locked.epochs = Some(state.epochs.clone());
        }
        if let SyncOperation::Checkpoint(Some((at, producers))) = &operation
            && state.should_store_state(*at)
        {
            locked.files.push((
                producer_checkpoint::path(&log.folder),
                producer_checkpoint::encode(*at, producers),
            ));
            locked.producer_state_offset = Some(*at);
        }
        if let Some(producers) = producers {
            locked.files.push((
                names::file(&log.folder, locked.end, Suffix::Snapshot),
                producers,
            ));
        }
        let recovery_point = if closes {
            locked.end
        } else {
            state.recovery_point.min(indexed_to)
        };
        let wanted = log.checkpoint_at(&state, recovery_point);
        if !matches!(operation, SyncOperation::Flush) && wanted != state.stored {
            locked
                .files
                .push((Checkpoint::path(&log.folder), wanted.text().into()));
            locked.checkpoint = Some(wanted);
        }
        drop(state);
        Ok(locked)
    }

    /// A checkpoint leaves `flusher` free: acknowledgements wait for it, and a sync of the file
    /// system can take seconds.
    async fn lock(log: &'a Shared, closes: bool, flushes: bool) -> Result<Locks<'a>, Error> {
        let mut locks = [None, None, None];
        if closes {
            locks[0] = Some(log.writer.lock().await);
        }
        if flushes {
            locks[1] = Some(log.flusher.lock().await);
        }
        locks[2] = Some(log.checkpointer.lock().await);
        let checked = if flushes {
            log.writable()
        } else {
            log.usable()
        };
        checked.map(|()| locks)
    }

    async fn write_indexes(log: &Shared, operation: &SyncOperation) -> Result<(), Error> {
        let moves = {
            let state = log.state.lock();
            state.recovery_point != state.stored.recovery_point
        };
        match operation {
            SyncOperation::Close(_) => log.active()?.complete_files().await?,
            // After a crash, the indexes must cover the records below the recovery point.
            SyncOperation::Checkpoint(_) if moves => log.active()?.extend_indexes().await?,
            SyncOperation::Checkpoint(_) | SyncOperation::Flush => {}
        }
        Ok(())
    }

    async fn write(&mut self) -> Result<(), Error> {
        for (path, content) in &self.files {
            let written = self
                .log
                .runtime
                .disk
                .write_temporary(path, content.clone())
                .await;
            self.temporary
                .push(written.map_err(Error::io("write", path))?);
        }
        Ok(())
    }

    async fn rename(&mut self) -> Result<(), Error> {
        for (temporary, (path, _)) in self.temporary.iter().zip(&self.files) {
            self.log
                .runtime
                .disk
                .rename(temporary, path)
                .await
                .map_err(Error::io("rename", temporary))?;
        }
        Ok(())
    }

    /// Updates the state of the log after the files are durable.
    fn finish(self) {
        let mut state = self.log.state.lock();
        if self.flushes || self.checkpoint.is_some() {
            state.is_metadata_unsynced = false;
        }
        if let Some(epochs) = &self.epochs {
            state.epochs_unstored = state.epochs != *epochs;
        }
        if let Some(checkpoint) = self.checkpoint {
            state.stored = checkpoint;
        }
        state.producer_state_offset = self
            .producer_state_offset
            .unwrap_or(state.producer_state_offset);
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
