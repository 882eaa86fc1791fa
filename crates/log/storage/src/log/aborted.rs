//! Aborted transactions of the log. They are stored in `.txnindex` files and looked up by
//! read_committed consumers.
//!
//! A producer snapshot guarantees that all aborts below its offset are synced in these files, so
//! recovery reads only the records after it.

use super::{Log, Shared, Slice};
use crate::error::Error;
use crate::names::{self, Suffix};
use crate::txn_index::{self, AbortedTxn, Digest};
use bytes::Bytes;
use millstream_runtime::OpenMode;
use millstream_types::Offset;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

/// Existing transaction index files.
#[derive(Default)]
pub(super) struct TxnIndexes {
    /// Content of each index file, by the base offset of its segment.
    pub(super) digests: BTreeMap<Offset, Digest>,
    unsynced: BTreeSet<Offset>,
}

impl TxnIndexes {
    pub(super) fn new(digests: BTreeMap<Offset, Digest>) -> Self {
        // Files of the previous process may be unsynced.
        Self {
            unsynced: digests.keys().copied().collect(),
            digests,
        }
    }

    pub(super) fn forget(&mut self, base: Offset) {
        self.digests.remove(&base);
        self.unsynced.remove(&base);
    }
}

impl Log {
    /// Stores transactions that were aborted by markers at the end of the log, in the order of
    /// their markers.
    ///
    /// # Errors
    /// I/O errors. The log then accepts no more writes, because read_committed consumers must not
    /// read past the markers.
    pub async fn add_aborted(&self, aborted: &[AbortedTxn]) -> Result<(), Error> {
        let _writer = self.0.writer.lock().await;
        self.0.writable()?;
        self.0.complete(self.0.append_aborted(aborted)).await
    }

    /// Returns the aborted transactions with records from `from` to `below` (exclusive), in the
    /// order of their markers. It lacks those whose markers are below [`Log::local_start`] when it
    /// returns.
    ///
    /// # Errors
    /// I/O errors, and [`Error::Format`] for a damaged index.
    pub async fn aborted(&self, from: Offset, below: Offset) -> Result<Vec<AbortedTxn>, Error> {
        let bases: Vec<Offset> = {
            let indexes = self.0.txn_indexes.lock();
            let first = indexes
                .digests
                .range(..=from)
                .next_back()
                .map_or(Offset::ZERO, |(base, _)| *base);
            indexes
                .digests
                .range(first..)
                .map(|(base, _)| *base)
                .collect()
        };
        let mut found = Vec::new();
        for base in bases {
            let (entries, is_whole) = self.0.read_txn_index(base).await?;
            if !is_whole {
                let problem = "its entries are damaged; restart the node, which rebuilds it";
                return Err(Error::format(&self.0.txn_index(base), problem));
            }
            let is_settled = entries.iter().any(|entry| entry.last_stable >= below);
            found.extend(
                entries
                    .into_iter()
                    .filter(|entry| entry.last_offset >= from && entry.first_offset < below),
            );
            if is_settled {
                break;
            }
        }
        Ok(found)
    }

    /// Reads like [`Log::read`] and also returns the aborted transactions in the range, for
    /// read_committed consumers.
    ///
    /// # Errors
    /// The errors of [`Log::read`] and [`Log::aborted`].
    pub async fn read_committed(
        &self,
        from: Offset,
        below: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<(Slice, Vec<AbortedTxn>), Error> {
        // An abort is stored before its records become readable, and compaction removes both
        // together.
        let has_aborted = !self.0.txn_indexes.lock().digests.is_empty();
        let _swap_guard = if has_aborted {
            Some(self.0.swapping.read().await)
        } else {
            None
        };
        let slice = self.read(from, below, max_bytes, at_least_one).await?;
        let aborted = if has_aborted && slice.next_offset > from {
            self.aborted(from, slice.next_offset).await?
        } else {
            Vec::new()
        };
        Ok((slice, aborted))
    }

    /// Removes aborts whose markers are at or after `from`, because the caller reads the log again
    /// from there. Returns false and changes nothing if a file is damaged before `from`. The caller
    /// must then read the whole log again.
    ///
    /// # Errors
    /// I/O errors.
    pub async fn forget_aborted_from(&self, from: Offset) -> Result<bool, Error> {
        let _writer = self.0.writer.lock().await;
        self.0.writable()?;
        self.0.truncate_aborted(from).await
    }
}

impl Shared {
    async fn append_aborted(&self, aborted: &[AbortedTxn]) -> Result<(), Error> {
        let mut by_segment: BTreeMap<Offset, Vec<AbortedTxn>> = BTreeMap::new();
        for entry in aborted {
            let base = self
                .state
                .lock()
                .segments
                .range(..=entry.last_offset)
                .next_back()
                .map(|(base, _)| *base);
            by_segment
                .entry(base.unwrap_or(Offset::ZERO))
                .or_default()
                .push(*entry);
        }
        for (base, entries) in by_segment {
            let path = self.txn_index(base);
            {
                let mut indexes = self.txn_indexes.lock();
                indexes.digests.entry(base).or_default();
                indexes.unsynced.insert(base);
            }
            let file = self
                .runtime
                .disk
                .open(&path, OpenMode::Append)
                .await
                .map_err(Error::io("open", &path))?;
            file.append(&[txn_index::encode(&entries)])
                .await
                .map_err(Error::io("append to", &path))?;
            let mut indexes = self.txn_indexes.lock();
            indexes.digests.entry(base).or_default().add(&entries);
            // A sync may have run since the file was opened.
            indexes.unsynced.insert(base);
        }
        Ok(())
    }

    fn txn_index(&self, base: Offset) -> PathBuf {
        names::file(&self.folder, base, Suffix::TxnIndex)
    }

    async fn read_txn_index(&self, base: Offset) -> Result<(Vec<AbortedTxn>, bool), Error> {
        let path = self.txn_index(base);
        match self.runtime.disk.read(&path).await {
            Ok(content) => Ok(txn_index::decode(content)),
            // The segment was deleted in the meantime.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok((Vec::new(), true)),
            Err(error) => Err(Error::io("read", &path)(error)),
        }
    }

    /// Removes aborts from `from` on. The caller holds `writer`. A file with a torn end is cut if
    /// only markers at or after `from` can be missing. Returns false if an earlier marker may be
    /// missing.
    pub(super) async fn truncate_aborted(&self, from: Offset) -> Result<bool, Error> {
        let bases: Vec<Offset> = self.txn_indexes.lock().digests.keys().copied().collect();
        let mut cut = Vec::new();
        for (place, &base) in bases.iter().enumerate() {
            let (entries, is_whole) = self.read_txn_index(base).await?;
            let kept = entries.partition_point(|entry| entry.last_offset < from);
            let ends_before = bases.get(place + 1).is_some_and(|next| *next <= from);
            let may_be_earlier = base < from && (ends_before || kept == entries.len());
            if !is_whole && may_be_earlier {
                return Ok(false);
            }
            if kept < entries.len() || !is_whole {
                cut.push((base, txn_index::encode(&entries[..kept])));
            }
        }
        for (base, content) in cut {
            self.replace_txn_index(base, content).await?;
        }
        Ok(true)
    }

    async fn replace_txn_index(&self, base: Offset, content: Bytes) -> Result<(), Error> {
        if content.is_empty() {
            return self.remove_txn_index(base).await;
        }
        let path = self.txn_index(base);
        self.txn_indexes
            .lock()
            .digests
            .insert(base, Digest::of(&txn_index::decode(content.clone()).0));
        self.runtime
            .disk
            .write_atomic(&path, content)
            .await
            .map_err(Error::io("write", &path))
    }

    pub(super) async fn remove_txn_index(&self, base: Offset) -> Result<(), Error> {
        {
            let mut indexes = self.txn_indexes.lock();
            indexes.unsynced.remove(&base);
            if indexes.digests.remove(&base).is_none() {
                return Ok(());
            }
        }
        let path = self.txn_index(base);
        match self.runtime.disk.remove_file(&path).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(Error::io("remove", &path)(error))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn remove_txn_indexes(&self) -> Result<(), Error> {
        let bases: Vec<Offset> = self.txn_indexes.lock().digests.keys().copied().collect();
        for base in bases {
            self.remove_txn_index(base).await?;
        }
        Ok(())
    }

    /// Syncs all index files that have changed.
    pub(super) async fn sync_aborted(&self) -> Result<(), Error> {
        let unsynced: Vec<Offset> = std::mem::take(&mut self.txn_indexes.lock().unsynced)
            .into_iter()
            .collect();
        if unsynced.is_empty() {
            return Ok(());
        }
        let synced = self.sync_txn_indexes(&unsynced).await;
        if synced.is_err() {
            self.txn_indexes.lock().unsynced.extend(unsynced);
        }
        synced
    }

    async fn sync_txn_indexes(&self, bases: &[Offset]) -> Result<(), Error> {
        for base in bases {
            let path = self.txn_index(*base);
            match self.runtime.disk.open(&path, OpenMode::Read).await {
                Ok(file) => file.sync().await.map_err(Error::io("sync", &path))?,
                // The segment was deleted in the meantime.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(Error::io("open", &path)(error)),
            }
        }
        self.runtime
            .disk
            .sync_dir(&self.folder)
            .await
            .map_err(Error::io("sync", &self.folder))
    }
}
