//! Producer snapshots. The owner of the producer state provides the bytes, which are stored at the
//! base offset of a segment.

use super::{Log, Shared};
use crate::error::Error;
use crate::names::{self, Suffix};
use bytes::Bytes;
use millstream_types::Offset;

/// Newest snapshot and its offset, or `None` if there is no snapshot.
pub(super) struct Newest(Option<(Offset, Bytes)>);

impl Shared {
    /// Reads the newest snapshot when the log is opened. The caller needs it next, and this saves a
    /// second listing of the folder.
    pub(super) async fn read_newest_snapshot(&self, at: Option<Offset>) {
        let newest = match at {
            None => Newest(None),
            Some(at) => match self
                .runtime
                .disk
                .read(&names::file(&self.folder, at, Suffix::Snapshot))
                .await
            {
                Ok(content) => Newest(Some((at, content))),
                // The snapshot was deleted or cannot be read. The next request for it reports the
                // error.
                Err(_) => return,
            },
        };
        *self.newest_snapshot.lock() = Some(newest);
    }
}

impl Log {
    /// Syncs the aborted transactions below `at` and stores the producer state as a snapshot. Call
    /// it at the base offset of a new segment and at a clean close.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn write_producer_snapshot(&self, at: Offset, content: Bytes) -> Result<(), Error> {
        self.0.usable()?;
        self.0.sync_aborted().await?;
        *self.0.newest_snapshot.lock() = None;
        let path = names::file(&self.0.folder, at, Suffix::Snapshot);
        self.0
            .runtime
            .disk
            .write_atomic(&path, content)
            .await
            .map_err(Error::io("write", &path))
    }

    /// Returns the newest snapshot at or below `at` and its offset. If it cannot be parsed, the
    /// caller should remove it and call again.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn producer_snapshot(&self, at: Offset) -> Result<Option<(Offset, Bytes)>, Error> {
        self.0.usable()?;
        if let Some(Newest(newest)) = self.0.newest_snapshot.lock().take()
            && newest.as_ref().is_none_or(|(offset, _)| *offset <= at)
        {
            return Ok(newest);
        }
        let Some(offset) = self
            .producer_snapshots()
            .await?
            .into_iter()
            .rev()
            .find(|offset| *offset <= at)
        else {
            return Ok(None);
        };
        let path = names::file(&self.0.folder, offset, Suffix::Snapshot);
        let content = self
            .0
            .runtime
            .disk
            .read(&path)
            .await
            .map_err(Error::io("read", &path))?;
        Ok(Some((offset, content)))
    }

    /// Returns the offsets of all snapshots in order.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn producer_snapshots(&self) -> Result<Vec<Offset>, Error> {
        let entries = self
            .0
            .runtime
            .disk
            .read_dir(&self.0.folder)
            .await
            .map_err(Error::io("list", &self.0.folder))?;
        Ok(entries
            .iter()
            .filter_map(|(name, _)| names::parse(name))
            .filter(|(_, suffix)| *suffix == Suffix::Snapshot)
            .map(|(offset, _)| offset)
            .collect())
    }

    /// Removes the snapshots for which `gone` returns true.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn remove_producer_snapshots(
        &self,
        gone: impl Fn(Offset) -> bool,
    ) -> Result<(), Error> {
        *self.0.newest_snapshot.lock() = None;
        for offset in self
            .producer_snapshots()
            .await?
            .into_iter()
            .filter(|offset| gone(*offset))
        {
            let path = names::file(&self.0.folder, offset, Suffix::Snapshot);
            self.0
                .runtime
                .disk
                .remove_file(&path)
                .await
                .map_err(Error::io("remove", &path))?;
        }
        Ok(())
    }
}
