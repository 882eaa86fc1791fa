//! Uploads a range of a log as one segment of a copy.

use super::{SEGMENT_BYTES, has_gaps};
use crate::chunks::{Chunk, ChunkIndex};
use crate::error::Error;
use crate::layout::{Kind, backup_object};
use crate::manifest::{Object, Segment};
use crate::source::SegmentSource;
use crate::state::Partition;
use crate::tier::Shared;
use crate::times;
use bytes::Bytes;
use millstream_record::{check_stored, crc32c};
use millstream_storage::{AbortedTxn, Log, encode_txn_index};
use millstream_types::{Offset, TimestampMs};
use std::collections::BTreeMap;
use std::ops::Range;
use uuid::Uuid;

/// Verified batches of a log, in memory.
#[derive(Default)]
pub(super) struct LogRange {
    pub offsets: Range<Offset>,
    content: Vec<u8>,
    chunks: Vec<Chunk>,
    min_timestamps: Vec<(Offset, TimestampMs)>,
    records: u64,
    /// Transactions that the markers in the range have aborted.
    aborted: Vec<AbortedTxn>,
}

impl LogRange {
    pub fn has_gaps(&self) -> bool {
        has_gaps(self.records, &self.offsets)
    }
}

impl Shared {
    /// Reads one segment from the start of `offsets`.
    pub(super) async fn read_range(
        &self,
        partition: &Partition,
        log: &Log,
        offsets: Range<Offset>,
    ) -> Result<LogRange, Error> {
        let failed = |error| Error::storage(&partition.name, &error);
        let mut range = LogRange::default();
        let mut from = offsets.start;
        while from < offsets.end && (range.content.len() as u64) < SEGMENT_BYTES {
            let slice = log.read(from, offsets.end, self.config.chunk_bytes, true);
            let slice = slice.await;
            // Only damage that the log knows is repaired.
            let locate_damage = || log.check_near(from, self.config.chunk_bytes);
            if let Err(millstream_storage::Error::Corrupt { .. }) = &slice {
                locate_damage().await.map_err(failed)?;
            }
            let slice = slice.map_err(failed)?;
            let Some(file) = slice.records else {
                from = offsets.end;
                break;
            };
            let bytes = file.read().await.map_err(|source| Error::Disk {
                action: "read",
                path: log.folder().to_owned(),
                source,
            })?;
            let (batches, damage) = check_stored(bytes.clone());
            if damage.is_some() {
                locate_damage().await.map_err(failed)?;
            }
            let chunk = Chunk::of(&batches, &bytes, range.content.len() as u64);
            let chunk = chunk.filter(|_| damage.is_none()).ok_or_else(|| Error::Source {
                partition: partition.name.clone(),
                kind: millstream_types::ErrorKind::Corrupt,
                message: format!(
                    "records after offset {from} are damaged on this node's disk; see `millstream cluster status`"
                ),
            })?;
            for batch in &batches {
                range.records += u64::try_from(batch.record_count()).unwrap_or(0);
            }
            let oldest = async move { times::min_timestamp(&batches) };
            let oldest = self.runtime.compute.run(oldest).await;
            let oldest = oldest.unwrap_or(TimestampMs(i64::MIN));
            range.min_timestamps.push((chunk.first, oldest));
            range.chunks.push(chunk);
            range.content.extend_from_slice(&bytes);
            from = slice.next_offset.min(offsets.end);
        }
        range.offsets = offsets.start..from;
        range.aborted = log.aborted(offsets.start, from).await.map_err(failed)?;
        range.aborted.retain(|txn| txn.last_offset < from);
        Ok(range)
    }

    /// Returns `None` for a range without batches.
    pub(super) async fn upload_range(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
        range: LogRange,
    ) -> Result<Option<Segment>, Error> {
        let Some(max_timestamp) = range.chunks.iter().map(|chunk| chunk.max_timestamp).max() else {
            return Ok(None);
        };
        let id = Uuid::from_u128(self.runtime.random.next_u128());
        let mut objects = BTreeMap::new();
        for (kind, content) in [
            (Kind::Log, Bytes::from(range.content)),
            (Kind::Chunks, ChunkIndex::new(range.chunks).encode()),
            (Kind::TxnIndex, encode_txn_index(&range.aborted)),
        ] {
            if !content.is_empty() {
                let name = backup_object(range.offsets.start, id, kind.text());
                let object = self.put_object(partition, name, content).await?;
                objects.insert(kind.text().to_owned(), object);
            }
        }
        Ok(Some(Segment {
            id,
            base: range.offsets.start,
            end: range.offsets.end,
            max_timestamp,
            min_timestamps: times::merge(&range.min_timestamps),
            records: range.records,
            leader_epoch: source.leader_epoch(),
            uploaded: self.runtime.clock.now(),
            objects,
        }))
    }

    pub(super) async fn put_object(
        &self,
        partition: &Partition,
        name: String,
        content: Bytes,
    ) -> Result<Object, Error> {
        let path = self.object_path(partition, &name);
        let put = || async { Ok(self.store.put(&path, content.clone()).await?) };
        self.with_retries(partition, put).await?;
        Ok(Object {
            name,
            bytes: content.len() as u64,
            crc32c: crc32c(&[&content]),
        })
    }
}
