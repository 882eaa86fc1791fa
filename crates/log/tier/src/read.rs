//! Reads below the local log start: batches from an offset, and the first record for a timestamp.

use crate::StoreError;
use crate::chunks::ChunkIndex;
use crate::error::Error;
use crate::layout::Kind;
use crate::manifest::{Manifest, Segment};
use crate::state::Partition;
use crate::tier::Tier;
use bytes::{Bytes, BytesMut};
use futures::future::{join, join_all};
use millstream_record::{Batch, split};
use millstream_storage::{AbortedTxn, decode_txn_index};
use millstream_types::{LeaderEpoch, Offset, TimestampMs, TopicPartition};
use std::ops::Range;
use std::sync::Arc;

/// Further small segments that one read fetches in parallel.
const SEGMENTS_AHEAD_MAX: usize = 15;

/// Result of a search by timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimestampMatch {
    pub offset: Offset,
    pub timestamp: TimestampMs,
    pub leader_epoch: LeaderEpoch,
}

impl Tier {
    /// Reads whole batches, at most `max_bytes` but at least one. The first one contains `from` or
    /// is the next after it. Returns `None` if the store has nothing at or after `from`. One call
    /// transfers at most `Config::read_bytes_max` bytes plus the chunk index.
    ///
    /// # Errors
    /// `Unavailable` if the store does not respond; [`Error::Corrupt`] and [`crate::StoreError::Missing`] name
    /// the object.
    pub async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, Error> {
        let partition = self
            .0
            .partition(partition)
            .ok_or(Error::Unregistered { partition })?;
        let manifest = self.0.manifest(&partition).await?;
        let outcome = match self
            .read_with_manifest((&partition, &manifest), from, max_bytes)
            .await
        {
            Err(missing @ Error::Store(StoreError::Missing { .. })) => {
                let newer = self
                    .reload_after_missing((&partition, &manifest), missing)
                    .await?;
                self.read_with_manifest((&partition, &newer), from, max_bytes)
                    .await
            }
            outcome => outcome,
        };
        outcome.inspect_err(|_| self.0.instruments.fetch_failed(&partition.topic))
    }

    async fn read_with_manifest(
        &self,
        (partition, manifest): (&Partition, &Manifest),
        from: Offset,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, Error> {
        let from = from.max(manifest.log_start);
        let max_bytes = max_bytes.min(self.0.config.read_bytes_max);
        for ordinal in manifest.ordinal_of(from)..manifest.segments.len() {
            let first =
                self.read_segment((partition, &manifest.segments[ordinal]), from, max_bytes);
            // A quiet topic has many small segments, and each would cost a round trip.
            let mut ahead = Vec::new();
            for segment in self.segments_ahead(manifest, ordinal, max_bytes) {
                ahead.push(self.read_segment((partition, segment), from, max_bytes));
            }
            let (first, ahead) = join(first, join_all(ahead)).await;
            if let Some(first) = first? {
                // The read that starts at a failed segment reports its error.
                let ahead = ahead.into_iter().map_while(|read| read.ok().flatten());
                return Ok(join_consecutive(first, ahead));
            }
        }
        Ok(None)
    }

    /// Returns the aborted transactions with records in `offsets` whose markers are in the store. A
    /// transaction can appear twice, because segments may overlap.
    ///
    /// # Errors
    /// See [`Tier::read`].
    pub async fn aborted(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedTxn>, Error> {
        let partition = self
            .0
            .partition(partition)
            .ok_or(Error::Unregistered { partition })?;
        let manifest = self.0.manifest(&partition).await?;
        let later = &manifest.segments[manifest.ordinal_of(offsets.start)..];
        let mut found = Vec::new();
        for segment in later
            .iter()
            .filter(|segment| segment.object(Kind::TxnIndex).is_some())
        {
            let (object, content) = self
                .0
                .read_object(&partition, segment, Kind::TxnIndex)
                .await?;
            let (mut entries, is_whole) = decode_txn_index(content);
            if !is_whole {
                return Err(Error::corrupt(&object.name, "its entries are malformed"));
            }
            entries.retain(|entry| entry.last_offset < segment.end);
            let is_settled = entries.iter().any(|entry| entry.last_stable >= offsets.end);
            found.extend(
                entries
                    .iter()
                    .filter(|txn| {
                        txn.last_offset >= offsets.start && txn.first_offset < offsets.end
                    })
                    .copied(),
            );
            if is_settled {
                break;
            }
        }
        Ok(found)
    }

    /// Reloads the manifest after a missing object. Returns the original error if the manifest is
    /// unchanged.
    async fn reload_after_missing(
        &self,
        (partition, known): (&Partition, &Manifest),
        missing: Error,
    ) -> Result<Arc<Manifest>, Error> {
        let found = self.0.reload(partition).await?;
        if known.number == found.number {
            Err(missing)
        } else {
            Ok(found)
        }
    }

    async fn read_segment(
        &self,
        (partition, segment): (&Partition, &Segment),
        from: Offset,
        max_bytes: usize,
    ) -> Result<Option<Bytes>, Error> {
        let index = self.0.index(partition, segment).await?;
        let remaining_bytes = max_bytes.min(self.0.config.read_bytes_max);
        let mut out = ReadBuffer {
            parts: Vec::new(),
            bytes: 0,
            remaining_bytes,
        };
        for ordinal in index.ordinal_of(from)..index.chunks().len() {
            // Leave a chunk that may not fit for the next read, which starts there.
            if !out.parts.is_empty()
                && index.chunks()[ordinal].len as usize > out.remaining_bytes - out.bytes
            {
                break;
            }
            let run = self.prefetch_range(segment, &index, ordinal, remaining_bytes);
            let chunk = self.0.chunk((partition, segment), &index, run).await?;
            if !out
                .take(&chunk, from..segment.end)
                .map_err(|problem| Error::corrupt(&partition.name, problem))?
            {
                break;
            }
        }
        Ok(out.join())
    }

    /// Returns the segments that fit into a read after the whole one at `ordinal`. Their number
    /// grows with those that were read before, so that a short read fetches little in vain.
    fn segments_ahead<'a>(
        &self,
        manifest: &'a Manifest,
        ordinal: usize,
        max_bytes: usize,
    ) -> &'a [Segment] {
        let (before, rest) = manifest.segments.split_at(ordinal);
        let before = before.iter().rev().take(2 * SEGMENTS_AHEAD_MAX);
        let read_before = before
            .take_while(|segment| self.is_cached(segment, 0))
            .count();
        let mut bytes = 0;
        let fitting = rest.iter().take(1 + read_before / 2).take_while(|segment| {
            bytes += segment.bytes();
            bytes <= max_bytes as u64
        });
        &rest[1..fitting.count().max(1)]
    }

    /// Chunks to fetch together with the one at `ordinal`: as many as the caller can take, and for
    /// a sequential reader half as many as it has read.
    fn prefetch_range(
        &self,
        segment: &Segment,
        index: &ChunkIndex,
        ordinal: usize,
        remaining_bytes: usize,
    ) -> Range<usize> {
        let config = &self.0.config;
        let before = (0..ordinal)
            .rev()
            .take(2 * config.read_bytes_max / config.chunk_bytes);
        let read_before = before
            .take_while(|ordinal| self.is_cached(segment, *ordinal))
            .count();
        chunk_range(
            index,
            ordinal,
            remaining_bytes.max(read_before * config.chunk_bytes / 2),
        )
    }

    fn is_cached(&self, segment: &Segment, ordinal: usize) -> bool {
        self.0.cache.contains(&millstream_store::Key {
            object: segment.id,
            ordinal,
        })
    }

    /// Finds the first cold record at or after the log start with a timestamp of at least `time`.
    ///
    /// # Errors
    /// See [`Tier::read`].
    pub async fn offset_for_time(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
    ) -> Result<Option<TimestampMatch>, Error> {
        let partition = self
            .0
            .partition(partition)
            .ok_or(Error::Unregistered { partition })?;
        let manifest = self.0.manifest(&partition).await?;
        match self.find_with_manifest((&partition, &manifest), time).await {
            Err(missing @ Error::Store(StoreError::Missing { .. })) => {
                let newer = self
                    .reload_after_missing((&partition, &manifest), missing)
                    .await?;
                self.find_with_manifest((&partition, &newer), time).await
            }
            outcome => outcome,
        }
    }

    async fn find_with_manifest(
        &self,
        (partition, manifest): (&Partition, &Manifest),
        time: TimestampMs,
    ) -> Result<Option<TimestampMatch>, Error> {
        for segment in manifest
            .segments
            .iter()
            .filter(|segment| segment.max_timestamp >= time && segment.end > manifest.log_start)
        {
            let found = self
                .find_in((partition, segment), manifest.log_start, time)
                .await?;
            if let Some((offset, timestamp)) = found {
                let leader_epoch = manifest.epoch_at(offset).unwrap_or(LeaderEpoch::NONE);
                return Ok(Some(TimestampMatch {
                    offset,
                    timestamp,
                    leader_epoch,
                }));
            }
        }
        Ok(None)
    }

    async fn find_in(
        &self,
        (partition, segment): (&Partition, &Segment),
        start: Offset,
        time: TimestampMs,
    ) -> Result<Option<(Offset, TimestampMs)>, Error> {
        let index = self.0.index(partition, segment).await?;
        for (ordinal, _) in index
            .chunks()
            .iter()
            .enumerate()
            .filter(|(_, chunk)| chunk.max_timestamp >= time)
        {
            let chunk = self
                .0
                .chunk((partition, segment), &index, ordinal..ordinal + 1)
                .await?;
            let found = first_at(chunk, start, time)
                .map_err(|error| Error::corrupt(&partition.name, error.to_string()))?;
            if found.is_some() {
                return Ok(found.filter(|(offset, _)| *offset < segment.end));
            }
        }
        Ok(None)
    }
}

/// Joins the batches of segments as long as their offsets have no gap and no overlap.
fn join_consecutive(first: Bytes, ahead: impl Iterator<Item = Bytes>) -> Option<Bytes> {
    let mut parts = vec![first];
    for part in ahead {
        let batches = |part: &Bytes| split(part.clone()).unwrap_or_default();
        let end = batches(parts.last()?).last().map(Batch::next_offset);
        if end != batches(&part).first().map(Batch::base_offset) {
            break;
        }
        parts.push(part);
    }
    let bytes = parts.iter().map(Bytes::len).sum();
    ReadBuffer {
        parts,
        bytes,
        remaining_bytes: 0,
    }
    .join()
}

/// Range of chunks from `ordinal` with at most `most` bytes, at least one.
fn chunk_range(index: &ChunkIndex, ordinal: usize, most: usize) -> Range<usize> {
    let mut bytes = 0;
    let fits = index.chunks()[ordinal..].iter().take_while(|chunk| {
        bytes += chunk.len as usize;
        bytes <= most
    });
    ordinal..ordinal + fits.count().max(1)
}

/// First record at or after `start` and `time` in a chunk.
fn first_at(
    chunk: Bytes,
    start: Offset,
    time: TimestampMs,
) -> Result<Option<(Offset, TimestampMs)>, millstream_record::Error> {
    let batches = split(chunk)?;
    let mut late = batches
        .iter()
        .filter(|batch| batch.max_timestamp() >= time && batch.next_offset() > start);
    Ok(late.find_map(|batch| batch.find_by_timestamp(start, time)))
}

/// Collected batches of a read.
struct ReadBuffer {
    parts: Vec<Bytes>,
    bytes: usize,
    remaining_bytes: usize,
}

impl ReadBuffer {
    /// Adds the batches of a chunk that have records in `offsets`. Returns false when
    /// the limit is reached.
    fn take(&mut self, chunk: &Bytes, offsets: Range<Offset>) -> Result<bool, String> {
        let from = offsets.start;
        let batches = split(chunk.clone()).map_err(|error| error.to_string())?;
        let skipped: usize = batches
            .iter()
            .take_while(|batch| batch.next_offset() <= from)
            .map(Batch::size)
            .sum();
        let mut end = skipped;
        for batch in batches.iter().filter(|batch| batch.next_offset() > from) {
            let has_one = self.bytes > 0;
            let is_full = has_one && self.bytes + batch.size() > self.remaining_bytes;
            if is_full || batch.base_offset() >= offsets.end {
                self.push(chunk.slice(skipped..end));
                return Ok(false);
            }
            self.bytes += batch.size();
            end += batch.size();
        }
        self.push(chunk.slice(skipped..end));
        Ok(self.bytes < self.remaining_bytes)
    }

    fn push(&mut self, part: Bytes) {
        if !part.is_empty() {
            self.parts.push(part);
        }
    }

    fn join(mut self) -> Option<Bytes> {
        match self.parts.as_mut_slice() {
            [] => None,
            [only] => Some(std::mem::take(only)),
            several => {
                let mut whole = BytesMut::with_capacity(self.bytes);
                several
                    .iter()
                    .for_each(|part| whole.extend_from_slice(part));
                Some(whole.freeze())
            }
        }
    }
}
