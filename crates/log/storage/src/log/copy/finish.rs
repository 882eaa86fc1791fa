//! Completes a copy: locks the log, copies the remaining records, and makes the copy authoritative.

use super::LogCopy;
use crate::checkpoint::Checkpoint;
use crate::epochs::Epochs;
use crate::error::Error;
use crate::log::producer_checkpoint;
use crate::names::{self, Suffix};
use bytes::Bytes;
use millstream_types::Offset;
use std::path::PathBuf;

/// State of the log's producers at the log end offset.
#[derive(Debug, Clone)]
pub struct EncodedProducerState {
    /// Snapshot in Kafka's format.
    pub snapshot: Bytes,
    /// Complete state: see [`crate::Log::store_producer_state`].
    pub kept: Bytes,
}

impl LogCopy {
    /// Copies the remaining records and makes the copy authoritative. The log accepts no more
    /// writes, and its folder gets the name of a deleted one. Returns the path of that folder.
    /// `producers` is the state at the log end offset, so nothing may be appended meanwhile.
    /// Running reads complete normally.
    ///
    /// # Errors
    /// I/O errors of either disk. The log then stays in use.
    pub async fn finish(mut self, producers: EncodedProducerState) -> Result<PathBuf, Error> {
        let log = self.log.clone();
        let shared = &log.0;
        let _writer = shared.writer.lock().await;
        let _removal_guard = shared.removal_lock.lock().await;
        let _flusher = shared.flusher.lock().await;
        let _checkpointer = shared.checkpointer.lock().await;
        shared.writable()?;
        self.run_pass(None).await?;
        self.complete(producers).await?;
        let disk = &shared.runtime.disk;
        let id = &shared.id;
        let left = id.dir.join(names::deleted_folder_name(
            &id.topic,
            id.partition.partition,
            self.unique,
        ));
        if disk
            .exists(&left)
            .await
            .map_err(Error::io("look for", &left))?
        {
            // Left by an earlier move to the same directory.
            disk.remove_dir_all(&left)
                .await
                .map_err(Error::io("remove", &left))?;
        }
        disk.rename(&shared.folder, &left)
            .await
            .map_err(Error::io("rename", &shared.folder))?;
        {
            let mut state = shared.state.lock();
            state.deleted = true;
            state.segments.clear();
        }
        if let Err(error) = disk.sync_dir(&id.dir).await {
            // The rename cannot be undone: it is unknown which name would survive a power failure.
            // Both folders have the same content.
            tracing::error!(folder = %shared.folder.display(), %error, "the disk that a partition was moved from does not sync; if the folder is there again after a power cut, delete it");
        }
        Ok(left)
    }

    /// Writes the files that a regular close leaves next to the segments. The checkpoint comes last
    /// because it marks a complete copy.
    async fn complete(&self, producers: EncodedProducerState) -> Result<(), Error> {
        let shared = &self.log.0;
        let (active, epochs, end, checkpoint): (_, Epochs, Offset, Checkpoint) = {
            let state = shared.state.lock();
            let end = state.log_end();
            (
                state.active().cloned(),
                state.epochs.clone(),
                end,
                shared.checkpoint_at(&state, end),
            )
        };
        let Some(active) = active else {
            return Err(Error::Deleted {
                path: shared.folder.clone(),
            });
        };
        let [index, time_index] = active.index_contents().await?;
        let file = |suffix, at| names::file(&self.folder, at, suffix);
        for (path, content) in [
            (file(Suffix::Index, active.base), index),
            (file(Suffix::TimeIndex, active.base), time_index),
            (file(Suffix::Snapshot, end), producers.snapshot),
            (
                producer_checkpoint::path(&self.folder),
                producer_checkpoint::encode(end, &producers.kept),
            ),
            (Epochs::path(&self.folder), epochs.text().into()),
        ] {
            self.put(&path, content).await?;
        }
        let disk = &*shared.runtime.disk;
        checkpoint.write(disk, &self.folder).await?;
        disk.sync_dir(&self.dir)
            .await
            .map_err(Error::io("sync", &self.dir))
    }
}
