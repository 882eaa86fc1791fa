//! Reads below the local log start: batches from an offset, and their aborted transactions.

use crate::entry::Entry;
use crate::error::Error;
use crate::manifest::Manifest;
use crate::meta::{Chunk, chunks_from};
use crate::state::{Partition, Work};
use crate::tier::{Shared, Tier};
use crate::walk::{ALL, Walk};
use bytes::Bytes;
use millstream_record::{Batch, split};
use millstream_storage::AbortedTxn;
use millstream_types::{ErrorKind, Offset, TopicPartition};
use std::ops::Range;
use std::sync::Arc;

impl Tier {
    /// Reads whole batches, at most `max_bytes` but at least one. The first one contains `from` or
    /// is the next after it. Returns `None` if the store has nothing at or after `from`.
    ///
    /// # Errors
    /// `Unavailable` if the store does not respond; [`Error::Unreadable`] names the object and its
    /// offsets.
    pub async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, Error> {
        let read = |reader: Reader| async move {
            let read = reader.read(from, max_bytes).await?;
            if read.bytes == 0 {
                reader.partition.was_read(&(from..ALL.end));
            } else {
                reader.partition.was_read(&(from..read.next));
                reader.read_ahead(from..read.next, read.bytes);
            }
            Ok(read.join())
        };
        self.reading(partition, read).await
    }

    /// Returns the aborted transactions with records in `offsets` whose markers are in the store.
    ///
    /// # Errors
    /// See [`Tier::read`].
    pub async fn aborted(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedTxn>, Error> {
        self.reading(partition, |reader| reader.aborted(offsets.clone()))
            .await
    }

    /// Returns all segments of a manifest, which reads all its pages.
    ///
    /// # Errors
    /// See [`Tier::read`].
    pub async fn segments(&self, manifest: &Manifest) -> Result<Vec<Entry>, Error> {
        let partition = Partition::new(&manifest.topic, manifest.id());
        self.0.walk(&partition, manifest, ALL).segments().await
    }

    /// Runs a read, and records its failure. If an object is missing, it runs again on a newer
    /// manifest, because retention may have deleted the object.
    pub(crate) async fn reading<T, F: Future<Output = Result<T, Error>>>(
        &self,
        id: TopicPartition,
        read: impl Fn(Reader) -> F,
    ) -> Result<T, Error> {
        let partition = self.0.registered(id)?;
        let attempts = async {
            let known = self.0.manifest(&partition).await?;
            let error = match read(self.reader(&partition, &known)).await {
                Err(error) if error.kind() == ErrorKind::Corrupt => error,
                outcome => return outcome,
            };
            let newest = self.0.reload(&partition).await?;
            if newest.number == known.number {
                return Err(error);
            }
            read(self.reader(&partition, &newest)).await
        };
        let outcome = Box::pin(attempts).await;
        outcome.inspect_err(|error| self.0.read_failed(&partition, error))
    }

    /// Repeats a failed read, so that its failure ends with the cause even if no reader returns.
    pub(crate) async fn repeat_failed_read(&self, partition: &Partition) {
        let now = self.0.runtime.clock.elapsed();
        let Some(offsets) = partition.unread() else {
            return;
        };
        if !partition.is_due(Work::Read, now) {
            return;
        }
        if !offsets.is_empty() {
            // The read records its own outcome.
            let _ = self.read(partition.id, offsets.start, 1).await;
        } else if let Err(error) = self.0.reload(partition).await {
            self.0.read_failed(partition, &error);
        }
    }

    pub(crate) fn reader(&self, partition: &Arc<Partition>, manifest: &Arc<Manifest>) -> Reader {
        Reader {
            shared: self.0.clone(),
            partition: partition.clone(),
            manifest: manifest.clone(),
        }
    }
}

/// The records of one manifest.
#[derive(Clone)]
pub(crate) struct Reader {
    pub shared: Arc<Shared>,
    pub partition: Arc<Partition>,
    pub manifest: Arc<Manifest>,
}

impl Reader {
    pub fn walk_from(&self, from: Offset) -> Walk<'_> {
        self.shared
            .walk(&self.partition, &self.manifest, from..ALL.end)
    }

    pub async fn chunks(&self, segment: &Entry) -> Result<Vec<Chunk>, Error> {
        self.shared.chunks(&self.partition, segment).await
    }

    /// Returns the batches of the first of `chunks`, which are the rest of the segment.
    pub async fn batches(&self, segment: &Entry, chunks: &[Chunk]) -> Result<Vec<Batch>, Error> {
        let chunk = self.shared.chunk((&self.partition, segment), chunks, 0);
        let mut batches = self.split(chunk.await?)?;
        batches.retain(|batch| batch.base_offset() < segment.end);
        Ok(batches)
    }

    pub fn split(&self, bytes: Bytes) -> Result<Vec<Batch>, Error> {
        split(bytes).map_err(|error| Error::corrupt(&self.partition.name, error.to_string()))
    }

    pub async fn read(&self, from: Offset, max_bytes: usize) -> Result<ReadBuffer, Error> {
        let mut out = ReadBuffer {
            parts: Vec::new(),
            bytes: 0,
            bytes_max: max_bytes.min(self.shared.config.read_bytes_max),
            next: from.max(self.manifest.log_start),
        };
        let mut walk = self.walk_from(from);
        while out.bytes == 0
            && let Some(segment) = walk.next_segment().await?
        {
            self.read_segment(&segment, &mut out).await?;
        }
        // A quiet topic has many small segments, and each would cost its consumer a round trip.
        while let Some(segment) = walk.pop()
            && segment.base == out.next
            && segment.bytes <= out.room()
            && self.shared.blocks.lock().peek(segment.id, 0).is_some()
        {
            if self.read_segment(&segment, &mut out).await.is_err() {
                break;
            }
        }
        Ok(out)
    }

    async fn read_segment(&self, segment: &Entry, out: &mut ReadBuffer) -> Result<(), Error> {
        let chunks = self.chunks(segment).await?;
        let mut rest = chunks_from(&chunks, out.next);
        // A chunk that may not fit is left for the next read, which starts there.
        while let Some(next) = rest.first()
            && (out.bytes == 0 || u64::from(next.len) <= out.room())
        {
            let chunk = self
                .shared
                .chunk((&self.partition, segment), rest, out.room());
            let chunk = match chunk.await {
                // The read that starts at the failed chunk reports its error.
                Err(_) if out.bytes > 0 => break,
                chunk => chunk?,
            };
            if !out.take(&chunk, &self.split(chunk.clone())?, segment) {
                break;
            }
            rest = &rest[1..];
        }
        Ok(())
    }

    async fn aborted(self, mut offsets: Range<Offset>) -> Result<Vec<AbortedTxn>, Error> {
        // Without the marker, a consumer would also skip the producer's records after a hole.
        for hole in &self.manifest.holes {
            if hole.offsets.contains(&offsets.start) {
                offsets.start = hole.offsets.end;
            }
        }
        let has_records =
            |txn: &AbortedTxn| txn.last_offset >= offsets.start && txn.first_offset < offsets.end;
        let mut found = Vec::new();
        for hole in &self.manifest.holes {
            found.extend(hole.aborted().filter(has_records));
        }
        let mut walk = self.walk_from(offsets.start);
        let aborts = |entry: &Entry| entry.aborts_from.is_some_and(|first| first < offsets.end);
        while let Some(segment) = walk.find(aborts).await? {
            let meta = self.shared.meta(&self.partition, &segment).await?;
            let all = meta.aborted.iter().copied();
            let mut all = all.filter(|txn| txn.last_offset < segment.end);
            found.extend(all.clone().filter(has_records));
            // The entries of flat segments can't end the search, so it ends by Kafka's rule.
            if segment.flat.is_some() && all.any(|txn| txn.last_stable >= offsets.end) {
                break;
            }
        }
        Ok(found)
    }
}

/// Collected batches of a read.
pub(crate) struct ReadBuffer {
    parts: Vec<Bytes>,
    bytes: usize,
    bytes_max: usize,
    /// Offset at which the read continues.
    pub next: Offset,
}

impl ReadBuffer {
    pub fn join(mut self) -> Option<Bytes> {
        match self.parts.len() {
            0 | 1 => self.parts.pop(),
            _ => Some(self.parts.concat().into()),
        }
    }

    const fn room(&self) -> u64 {
        self.bytes_max.saturating_sub(self.bytes) as u64
    }

    /// Adds the next batches from a chunk. Returns false if it has left some.
    fn take(&mut self, chunk: &Bytes, batches: &[Batch], segment: &Entry) -> bool {
        let skipped = batches.partition_point(|batch| batch.next_offset() <= self.next);
        let start: usize = batches[..skipped].iter().map(Batch::size).sum();
        let mut end = start;
        for batch in &batches[skipped..] {
            // The caller checks only the gap before the first batch for lost records.
            let is_joinable = self.next > segment.base || batch.base_offset() == self.next;
            let fits = self.bytes == 0 || (is_joinable && batch.size() as u64 <= self.room());
            if !fits || batch.base_offset() >= segment.end {
                break;
            }
            self.bytes += batch.size();
            self.next = batch.next_offset();
            end += batch.size();
        }
        if end > start {
            self.parts.push(chunk.slice(start..end));
        }
        end == chunk.len()
    }
}
