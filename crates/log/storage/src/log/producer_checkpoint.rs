//! `millstream.producers`: producer state at one offset, stored with each checkpoint, so that
//! recovery after a kill reads only newer records. Kafka's snapshots exist only at segment
//! boundaries and have one batch per producer. This file has all batches that are needed to
//! recognize a retry.
//!
//! ```text
//! version i16 = 0 | crc-32c u32 of the rest | offset i64 | state, encoded by the owner      stored: never renumber
//! ```
//!
//! The state describes the records below its offset, whether they are synced or not. If they are
//! lost, the file is ignored. The aborted transactions below the offset are synced before the file
//! is written.

use super::{Log, Shared, State};
use crate::error::Error;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use millstream_record::crc32c;
use millstream_types::Offset;
use std::io;
use std::path::{Path, PathBuf};

pub(super) const NAME: &str = "millstream.producers";
const VERSION: i16 = 0;
const CRC_AT: usize = 2;
const OFFSET_AT: usize = 6;
const CONTENT_AT: usize = 14;

impl Log {
    /// Stores the producer state at offset `at` for the next recovery, and replaces the state of an
    /// earlier offset. Does nothing if the log does not have the offset.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn store_producer_state(&self, at: Offset, content: Bytes) -> Result<(), Error> {
        self.0.usable()?;
        let _checkpointer = self.0.checkpointer.lock().await;
        if !self.0.state.lock().should_store_state(at) {
            return Ok(());
        }
        self.0.sync_aborted().await?;
        let path = path(&self.0.folder);
        self.0
            .runtime
            .disk
            .write_atomic(&path, encode(at, &content))
            .await
            .map_err(Error::io("write", &path))?;
        self.0.state.lock().producer_state_offset = at;
        Ok(())
    }

    /// Takes the producer state that was stored when the log was opened, with its offset. Returns
    /// `None` if there is none, if it is damaged, if its records were lost, or if it was already
    /// taken.
    #[must_use]
    pub fn take_producer_state(&self) -> Option<(Offset, Bytes)> {
        self.0.kept.lock().take()
    }

    /// Removes the stored producer state because it contradicts the log.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn remove_producer_state(&self) -> Result<(), Error> {
        self.0.usable()?;
        self.0.remove_producer_state().await
    }
}

impl Shared {
    /// Reads the stored producer state when the log is opened. State of lost records is deleted
    /// immediately, because other records will get their offsets. A cleanly closed log has a
    /// snapshot at its end, so earlier state is not needed.
    pub(super) async fn read_producer_state(
        &self,
        end: Offset,
        was_closed: bool,
    ) -> Result<(), Error> {
        let path = path(&self.folder);
        match decode(
            self.runtime
                .disk
                .read(&path)
                .await
                .map_err(Error::io("read", &path))?,
        ) {
            Ok((at, _)) if was_closed && at < end => {}
            Ok(kept) if kept.0 <= end => {
                self.state.lock().producer_state_offset = kept.0;
                *self.kept.lock() = Some(kept);
            }
            Ok(_) => self.remove_producer_state().await?,
            Err(problem) => {
                tracing::warn!(file = %path.display(), problem, "the producer checkpoint is unusable; a snapshot and the log are read instead");
            }
        }
        Ok(())
    }

    /// Removes the stored producer state if its offset no longer exists, because other records will
    /// get that offset. The removal is synced.
    pub(super) async fn remove_producer_state(&self) -> Result<(), Error> {
        let _checkpointer = self.checkpointer.lock().await;
        self.state.lock().producer_state_offset = Offset::ZERO;
        let path = path(&self.folder);
        match self.runtime.disk.remove_file(&path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(Error::io("remove", &path)(error)),
            Ok(()) => self
                .runtime
                .disk
                .sync_dir(&self.folder)
                .await
                .map_err(Error::io("sync", &self.folder)),
        }
    }
}

impl State {
    /// Returns whether the log has the offset and no state of a later offset is stored. The state
    /// for a new segment is written in the background and may be late.
    pub(super) fn should_store_state(&self, at: Offset) -> bool {
        (self.producer_state_offset..=self.log_end()).contains(&at)
    }
}

pub(super) fn path(folder: &Path) -> PathBuf {
    folder.join(NAME)
}

/// Encodes the file with the state at `at`.
pub(super) fn encode(at: Offset, content: &Bytes) -> Bytes {
    let mut out = BytesMut::with_capacity(CONTENT_AT + content.len());
    out.put_i16(VERSION);
    out.put_u32(0);
    out.put_i64(at.0);
    out.put_slice(content);
    let crc = crc32c(&[&out[OFFSET_AT..]]);
    out[CRC_AT..OFFSET_AT].copy_from_slice(&crc.to_be_bytes());
    out.freeze()
}

fn decode(mut file: Bytes) -> Result<(Offset, Bytes), &'static str> {
    if file.len() < CONTENT_AT {
        return Err("it is shorter than its header");
    }
    if file.get_i16() != VERSION {
        return Err("its version is not 0");
    }
    let crc = file.get_u32();
    if crc != crc32c(&[&file]) {
        return Err("its CRC does not fit its bytes");
    }
    let at = Offset(file.get_i64());
    if at < Offset::ZERO {
        Err("its offset is negative")
    } else {
        Ok((at, file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_round_trips_and_damage_is_detected() {
        let content = Bytes::from_static(b"of two producers");
        let file = encode(Offset(4711), &content);
        assert_eq!(decode(file.clone()), Ok((Offset(4711), content)));
        for len in 0..file.len() {
            assert!(decode(file.slice(..len)).is_err(), "{len} bytes");
        }
        for bit in 0..file.len() * 8 {
            let mut flipped = file.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(flipped.into()).is_err(), "bit {bit}");
        }
    }
}
