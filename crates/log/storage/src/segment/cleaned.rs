//! Segments written by a compaction, and the queries that a compaction needs on existing segments.

use super::preallocation::Preallocation;
use super::{Extent, MaxTimestamp, Segment, Tail};
use crate::error::Error;
use crate::index::Index;
use crate::names::{self, CLEANED, Suffix};
use crate::scan::{BatchPosition, Scan};
use bytes::Bytes;
use millstream_runtime::{DiskFile, OpenMode, Runtime};
use millstream_types::Offset;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

impl Segment {
    /// Creates an empty segment whose files end in `.cleaned` until they are swapped in.
    pub async fn create_cleaned(
        runtime: &Runtime,
        folder: &Path,
        base: Offset,
    ) -> Result<Self, Error> {
        let create = |suffix| async move {
            let path = names::file_ending(folder, base, suffix, CLEANED);
            let file = runtime
                .disk
                .open(&path, OpenMode::Append)
                .await
                .map_err(Error::io("make", &path))?;
            if !file.is_empty() {
                // The file may be left over from an abandoned compaction.
                file.truncate(0).await.map_err(Error::io("empty", &path))?;
            }
            Ok::<Arc<dyn DiskFile>, Error>(file)
        };
        let tail = Tail {
            size: 0,
            preallocation: Preallocation::none(0),
            next: base,
            largest: Some(MaxTimestamp {
                timestamp: -1,
                offset: base,
            }),
            first_timestamp: None,
            created: runtime.clock.now(),
            arrived: runtime.clock.now(),
            bytes_since_entry: 0,
            recent: VecDeque::new(),
        };
        let index = |suffix| names::file(folder, base, suffix);
        Ok(Self {
            base,
            jitter_ms: 0,
            path: names::file(folder, base, Suffix::Log),
            log: create(Suffix::Log).await?,
            offsets: Index::writing(
                runtime.disk.clone(),
                index(Suffix::Index),
                create(Suffix::Index).await?,
            ),
            times: Index::writing(
                runtime.disk.clone(),
                index(Suffix::TimeIndex),
                create(Suffix::TimeIndex).await?,
            ),
            tail: Mutex::new(tail),
            damages: Mutex::default(),
            verified: Mutex::default(),
            unchecked: Mutex::new(Extent {
                size: 0,
                next: base,
            }),
        })
    }

    /// Appends compacted batches. Positions in `places` are relative to the first of the bytes.
    pub async fn append_cleaned(
        &self,
        bytes: Vec<Bytes>,
        positions: &[BatchPosition],
        index_interval: u64,
    ) -> Result<(), Error> {
        let at = self
            .log
            .append(&bytes)
            .await
            .map_err(Error::io("append to", &self.path))?;
        let positions = positions.iter().map(|place| BatchPosition {
            position: place.position + at,
            ..*place
        });
        self.grow(positions, index_interval);
        Ok(())
    }

    /// Completes and syncs the segment. `next` is the base offset of the next segment.
    pub async fn finish_cleaned(&self, next: Offset) -> Result<(), Error> {
        self.complete_files().await?;
        self.sync_log().await?;
        self.sync_indexes().await?;
        self.close_before(next);
        Ok(())
    }

    /// Returns the size of both indexes of a closed segment. The index files stay open from now on,
    /// so readers of this segment can continue when a compaction replaces the files.
    pub async fn index_bytes(&self) -> Result<[u64; 2], Error> {
        Ok([
            self.offsets.stored_bytes().await?,
            self.times.stored_bytes().await?,
        ])
    }

    /// Returns the largest timestamp of the first batch, or -1 if there is none.
    pub async fn first_timestamp(&self) -> Result<i64, Error> {
        if let Some(first) = self.tail.lock().first_timestamp {
            return Ok(first);
        }
        let first = self
            .scan(0, self.size())
            .next()
            .await?
            .map_or(-1, |place| place.max_timestamp.0);
        self.tail.lock().first_timestamp = Some(first);
        Ok(first)
    }

    /// Iterates over the batches of a closed segment from the one that contains `from`, with reads
    /// of `chunk_bytes`.
    pub async fn batches_from(&self, from: Offset, chunk_bytes: usize) -> Result<Scan<'_>, Error> {
        let start = if from > self.base {
            self.position_of(from).await?
        } else {
            None
        };
        let end = self.size();
        let position = match start {
            Some(start) => start.position,
            None if from > self.base => end,
            None => 0,
        };
        Ok(self.scan(position, end).chunks(chunk_bytes))
    }
}
