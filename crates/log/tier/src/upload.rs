//! Upload of one closed segment. Every batch is verified on the way, and object names are unique.

use crate::StoreError;
use crate::chunks::{Chunk, ChunkIndex};
use crate::config::UPLOAD_ATTEMPTS;
use crate::error::Error;
use crate::layout::{Kind, segment_object};
use crate::manifest::{Object, Segment};
use crate::source::SegmentSource;
use crate::state::Partition;
use crate::tier::Shared;
use crate::times;
use crate::transactions::TransactionChanges;
use bytes::{Bytes, BytesMut};
use millstream_record::{BATCH_HEADER_BYTES, Batch, Crc32c, crc32c, split};
use millstream_runtime::{Backoff, DiskFile, OpenMode};
use millstream_storage::ClosedSegment;
use millstream_store::{PART_BYTES, Upload};
use millstream_types::{Offset, TimestampMs};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// Destination of a log: one small object or a multipart upload.
enum Target<'a> {
    Small(BytesMut),
    Large(Upload<'a>),
}

/// Results of reading a log: chunks, checksum, record count.
struct VerifiedLog {
    chunks: Vec<Chunk>,
    /// First offset and smallest timestamp of each chunk.
    min_timestamps: Vec<(Offset, TimestampMs)>,
    crc32c: u32,
    records: u64,
    transactions: TransactionChanges,
}

impl Shared {
    /// Uploads a segment. After an error of the store it retries with new object names.
    pub(crate) async fn upload(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
        closed: &ClosedSegment,
    ) -> Result<(Segment, TransactionChanges), Error> {
        let _permit = self.uploads.acquire().await;
        self.with_retries(partition, || self.try_upload(partition, source, closed))
            .await
    }

    /// Repeats an upload after errors of the store.
    pub(crate) async fn with_retries<T, F: Future<Output = Result<T, Error>>>(
        &self,
        partition: &Partition,
        attempt: impl Fn() -> F,
    ) -> Result<T, Error> {
        let mut failures = 0;
        loop {
            match attempt().await {
                Err(error @ Error::Store(StoreError::Request { .. } | StoreError::Torn { .. })) => {
                    self.instruments.upload_failed(&partition.topic);
                    failures += 1;
                    if failures == UPLOAD_ATTEMPTS {
                        return Err(error);
                    }
                    let wait = self.config.backoff.delay(failures - 1);
                    let wait = Backoff::jitter(wait, 50, self.runtime.random.next_u64());
                    tracing::debug!(partition = partition.name, %error, "a copy to the object store failed; retrying");
                    self.runtime.clock.sleep(wait).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn try_upload(
        &self,
        partition: &Partition,
        source: &dyn SegmentSource,
        closed: &ClosedSegment,
    ) -> Result<(Segment, TransactionChanges), Error> {
        let id = Uuid::from_u128(self.runtime.random.next_u128());
        let sidecars = self.sidecars(source, closed).await?;
        let log_name = segment_object(closed.base, id, Kind::Log);
        let verified = self.upload_log(partition, &log_name, closed).await;
        if let Err(Error::Corrupt { .. }) = &verified {
            // Only damage that the log knows is repaired. The error of the upload matters more.
            let bytes = usize::try_from(closed.size).unwrap_or_default();
            let _ = source.log().check_near(closed.base, bytes).await;
        }
        let verified = verified?;
        let log = Object {
            name: log_name,
            bytes: closed.size,
            crc32c: verified.crc32c,
        };
        let mut objects = BTreeMap::from([(Kind::Log.text().to_owned(), log)]);
        let index = (Kind::Chunks, ChunkIndex::new(verified.chunks).encode());
        for (kind, content) in sidecars.into_iter().chain([index]) {
            let name = segment_object(closed.base, id, kind);
            let object = Object {
                name,
                bytes: content.len() as u64,
                crc32c: crc32c(&[&content]),
            };
            self.store
                .put(&self.object_path(partition, &object.name), content)
                .await?;
            objects.insert(kind.text().to_owned(), object);
        }
        self.instruments.uploaded(&partition.topic, closed.size);
        let segment = Segment {
            id,
            base: closed.base,
            end: closed.next,
            max_timestamp: closed.max_timestamp,
            min_timestamps: times::merge(&verified.min_timestamps),
            records: verified.records,
            leader_epoch: source.leader_epoch(),
            uploaded: self.runtime.clock.now(),
            objects,
        };
        Ok((segment, verified.transactions))
    }

    /// Uploads Kafka's files for the segment.
    async fn sidecars(
        &self,
        source: &dyn SegmentSource,
        closed: &ClosedSegment,
    ) -> Result<Vec<(Kind, Bytes)>, Error> {
        let mut epochs = source.epochs();
        epochs.truncate_end(closed.next);
        let mut sidecars = vec![(Kind::Epochs, Bytes::from(epochs.text()))];
        let files = [
            (Kind::Index, &closed.index),
            (Kind::TimeIndex, &closed.time_index),
            (Kind::TxnIndex, &closed.txn_index),
            (Kind::Snapshot, &closed.producer_snapshot),
        ];
        for (kind, path) in files {
            match self.runtime.disk.read(path).await {
                Ok(content) => sidecars.push((kind, content)),
                // These files are optional: an index can be rebuilt, and not every segment has a
                // snapshot or aborted transactions.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(disk("read", path)(error)),
            }
        }
        Ok(sidecars)
    }

    async fn upload_log(
        &self,
        partition: &Partition,
        name: &str,
        closed: &ClosedSegment,
    ) -> Result<VerifiedLog, Error> {
        let object = self.object_path(partition, name);
        let size = usize::try_from(closed.size).unwrap_or(usize::MAX);
        let mut target = if size <= PART_BYTES {
            Target::Small(BytesMut::with_capacity(size))
        } else {
            Target::Large(self.store.begin(&object).await?)
        };
        match (self.copy_verified(closed, &mut target).await, target) {
            (Ok(verified), Target::Small(content)) => {
                self.store.put(&object, content.freeze()).await?;
                Ok(verified)
            }
            (Ok(verified), Target::Large(upload)) => {
                upload.finish().await?;
                Ok(verified)
            }
            (Err(error), Target::Small(_)) => Err(error),
            (Err(error), Target::Large(upload)) => {
                upload.abort().await;
                Err(error)
            }
        }
    }

    /// Reads a log chunk by chunk, verifies every batch and writes the bytes to `target`.
    async fn copy_verified(
        &self,
        closed: &ClosedSegment,
        target: &mut Target<'_>,
    ) -> Result<VerifiedLog, Error> {
        let path = &closed.log;
        let file = self
            .runtime
            .disk
            .open(path, OpenMode::Read)
            .await
            .map_err(disk("open", path))?;
        let mut verified = VerifiedLog {
            chunks: Vec::new(),
            min_timestamps: Vec::new(),
            crc32c: 0,
            records: 0,
            transactions: TransactionChanges::default(),
        };
        let mut crc = Crc32c::new();
        let mut position = 0;
        while position < closed.size {
            let corrupt = |problem: String| {
                Error::corrupt(path.display(), format!("at byte {position}: {problem}"))
            };
            let (batches, bytes) = self
                .next_chunk(&file, path, (position, closed.size))
                .await?;
            for batch in &batches {
                batch
                    .check_crc()
                    .map_err(|error| corrupt(error.to_string()))?;
                verified.transactions.observe(batch);
                verified.records += u64::try_from(batch.record_count()).unwrap_or(0);
            }
            let is_within = batches.iter().all(|batch| {
                batch.base_offset() >= closed.base && batch.next_offset() <= closed.next
            });
            let chunk = Chunk::of(&batches, &bytes, position).filter(|_| is_within);
            let chunk =
                chunk.ok_or_else(|| corrupt("it has batches of another segment".to_owned()))?;
            verified.chunks.push(chunk);
            let oldest = self
                .runtime
                .compute
                .run(async move { times::min_timestamp(&batches) });
            let oldest = oldest.await.unwrap_or(TimestampMs(i64::MIN));
            verified.min_timestamps.push((chunk.first, oldest));
            crc.update(&bytes);
            position += bytes.len() as u64;
            match target {
                Target::Small(content) => content.extend_from_slice(&bytes),
                Target::Large(upload) => upload.write(bytes).await?,
            }
        }
        verified.crc32c = crc.finish();
        Ok(verified)
    }

    /// Reads the whole batches of the next chunk, at least one, from `position`.
    async fn next_chunk(
        &self,
        file: &Arc<dyn DiskFile>,
        path: &Path,
        (position, end): (u64, u64),
    ) -> Result<(Vec<Batch>, Bytes), Error> {
        let corrupt = |problem: String| {
            Error::corrupt(path.display(), format!("at byte {position}: {problem}"))
        };
        let left = usize::try_from(end - position).unwrap_or(usize::MAX);
        let mut wanted = self.config.chunk_bytes.max(BATCH_HEADER_BYTES).min(left);
        loop {
            let bytes = file
                .read_at(position, wanted)
                .await
                .map_err(disk("read", path))?;
            let batches = split(bytes.clone()).map_err(|error| corrupt(error.to_string()))?;
            let len: usize = batches.iter().map(Batch::size).sum();
            if len > 0 {
                return Ok((batches, bytes.slice(..len)));
            }
            let size = Batch::header(&bytes)
                .map_err(|error| corrupt(error.to_string()))?
                .size();
            if size > left || size <= wanted {
                return Err(corrupt(format!(
                    "a batch of {size} bytes does not fit in the {left} bytes that are left"
                )));
            }
            wanted = size;
        }
    }
}

fn disk<'a>(action: &'static str, path: &'a Path) -> impl FnOnce(std::io::Error) -> Error + 'a {
    move |source| Error::Disk {
        action,
        path: path.to_owned(),
        source,
    }
}
