//! Durability: fsync, the recovery point, and a clean close.

use super::{Log, Shared};
use crate::error::Error;
use crate::segment::Segment;
use bytes::Bytes;
use millstream_types::{ErrorKind, Offset};
use std::sync::Arc;
use std::time::Duration;

impl Log {
    /// Syncs all records that are in the log now, while appends go on. Concurrent callers share one
    /// sync. It needs no free space, and leaves a new leader epoch to [`Log::flush`].
    ///
    /// # Errors
    /// As [`Log::flush`].
    pub async fn sync(&self) -> Result<(), Error> {
        self.0.sync_below(self.log_end(), false).await
    }

    /// Like [`Log::sync`], and stores new leader epochs, so that the recovery point can move.
    ///
    /// # Errors
    /// I/O errors. After a failed sync the content of the disk is unknown, so the log accepts no
    /// more writes. It stays writable if only a new leader epoch did not fit on the disk, or
    /// no file could be opened.
    pub async fn flush(&self) -> Result<(), Error> {
        self.0.flush_below(self.log_end()).await
    }

    /// Returns the number of records that a power failure would remove.
    #[must_use]
    pub fn unflushed_records(&self) -> i64 {
        let state = self.0.state.lock();
        (state.log_end() - state.synced_end()).max(0)
    }

    /// Returns whether [`Log::flush`] is due by `flush.messages` or `flush.ms`.
    #[must_use]
    pub fn flush_due(&self) -> bool {
        let unflushed = self.unflushed_records();
        let config = self.config();
        let waited = self
            .0
            .runtime
            .clock
            .elapsed()
            .saturating_sub(self.0.state.lock().last_flush);
        let limit = Duration::from_millis(u64::try_from(config.flush_ms).unwrap_or(0));
        unflushed > 0 && (unflushed >= config.flush_messages || waited >= limit)
    }

    /// Stores the recovery point, so that the next recovery starts there. Called periodically and
    /// by each roll.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn checkpoint(&self) -> Result<(), Error> {
        self.0.usable()?;
        self.0.store_checkpoint().await
    }

    /// Truncates the file to its records if nothing was appended since the last call. While a log
    /// grows fast, its file ends with zeros.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn trim_preallocation(&self) -> Result<(), Error> {
        if !self
            .0
            .active()
            .is_ok_and(|active| active.is_idle_with_spare_space())
        {
            return Ok(());
        }
        let _writer = self.0.writer.lock().await;
        // Leave the files of a failed or deleted log unchanged.
        if self.0.writable().is_err() {
            Ok(())
        } else {
            self.0.active()?.trim_preallocation().await
        }
    }

    /// Closes the log cleanly: syncs everything and completes the indexes. `producers` is written
    /// as the snapshot at the log end offset. The log accepts no more writes afterwards.
    ///
    /// # Errors
    /// I/O errors. The next start then treats the log as not cleanly closed.
    pub async fn close(&self, producers: Option<Bytes>) -> Result<(), Error> {
        let _writer = self.0.writer.lock().await;
        self.0.writable()?;
        if let Some(producers) = producers {
            self.write_producer_snapshot(self.log_end(), producers)
                .await?;
        }
        let active = self.0.active()?;
        active.complete_files().await?;
        self.0.flush_below(self.log_end()).await?;
        self.0.store_epochs().await?;
        active.sync_indexes().await?;
        self.0.store_checkpoint().await?;
        self.0.state.lock().close();
        Ok(())
    }
}

impl Shared {
    pub(super) async fn flush_below(&self, end: Offset) -> Result<(), Error> {
        self.sync_below(end, true).await
    }

    async fn sync_below(&self, end: Offset, stores_epochs: bool) -> Result<(), Error> {
        let _flusher = self.flusher.lock().await;
        self.writable()?;
        let (truncations, recovery_point, end, segments, folder, changes) = {
            let state = self.state.lock();
            let done = if stores_epochs {
                state.recovery_point
            } else {
                state.synced_end()
            };
            if done >= end && !state.folder_is_unsynced() {
                return Ok(());
            }
            let newest_first = state.segments.values().rev();
            let mut unsynced: Vec<Arc<Segment>> = newest_first
                .take_while(|segment| segment.extent().next >= state.recovery_point)
                .cloned()
                .collect();
            unsynced.reverse();
            let folder = state.folder_is_unsynced();
            (
                state.truncations,
                state.recovery_point,
                state.log_end(),
                unsynced,
                folder,
                state.folder_changes,
            )
        };
        let synced = self.sync_all(&segments, folder).await;
        let is_synced = synced.is_ok();
        let stored = if is_synced && stores_epochs {
            self.store_epochs().await
        } else {
            synced
        };
        if let Err(error) = stored {
            let error = self.cause(error);
            // A full disk leaves the old epochs file intact. The log stays writable, so that
            // retention can make room.
            let lacks_room = is_synced && error.kind() == ErrorKind::Exhausted;
            if !lacks_room && !error.is_file_shortage() && !matches!(error, Error::Deleted { .. }) {
                self.fail(&error);
            }
            return Err(error);
        }
        let mut state = self.state.lock();
        if state.truncations == truncations && state.recovery_point >= recovery_point {
            state.synced_to = state.synced_to.max(end);
            if stores_epochs || !state.epochs_unstored {
                state.recovery_point = state.recovery_point.max(end);
            }
            state.folder_synced = changes;
            state.last_flush = self.runtime.clock.elapsed();
        }
        Ok(())
    }

    async fn sync_all(&self, segments: &[Arc<Segment>], folder: bool) -> Result<(), Error> {
        for (place, segment) in segments.iter().enumerate() {
            segment.sync_log().await?;
            if place + 1 < segments.len() {
                segment.sync_indexes().await?;
            }
        }
        if folder {
            // The folder may be new, and its own name may be unsynced.
            self.sync_partition_metadata().await?;
            for path in [&self.folder, &self.id.dir] {
                self.runtime
                    .disk
                    .sync_dir(path)
                    .await
                    .map_err(Error::io("sync", path))?;
            }
        }
        Ok(())
    }

    /// Syncs closed segments in the background, as Kafka does after a roll.
    pub(super) fn flush_soon(self: &Arc<Self>) {
        let shared = self.clone();
        self.runtime.tasks.spawn_until_stopped("flush after roll", async move {
            let end = shared.state.lock().log_end();
            let done = async {
                shared.flush_below(end).await?;
                shared.store_checkpoint().await
            };
            match done.await.map_err(|error| shared.cause(error)) {
                Ok(()) | Err(Error::Deleted { .. }) => {}
                Err(error) => {
                    tracing::warn!(folder = %shared.folder.display(), %error, "a closed segment was not synced; it is tried again at the next flush");
                }
            }
        });
    }
}
