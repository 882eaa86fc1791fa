//! Upload of a range of a log as one segment, for tiered storage and for the backup. Every batch is
//! verified on the way, and object names are unique.

use crate::StoreError;
use crate::config::{UPLOAD_ATTEMPTS, UPLOAD_BYTES_MAX};
use crate::entry::Entry;
use crate::error::Error;
use crate::layout::Kind;
use crate::manifest::Object;
use crate::meta::{Chunk, Meta};
use crate::state::Partition;
use crate::tier::Shared;
use crate::times;
use crate::transactions::TransactionChanges;
use bytes::Bytes;
use millstream_record::{Batch, Crc32c, check_stored, crc32c};
use millstream_runtime::Backoff;
use millstream_storage::Log;
use millstream_store::{PART_BYTES, Upload};
use millstream_types::{ErrorKind, Offset, TimestampMs};
use std::ops::Range;
use tokio::sync::SemaphorePermit;

/// A range of a log on its way into the store.
pub(crate) struct Uploader<'a> {
    shared: &'a Shared,
    partition: &'a Partition,
    log: &'a Log,
    /// Description of the batches that were read.
    pub entry: Entry,
    pub meta: Meta,
    pub transactions: TransactionChanges,
    /// Offset of the next read.
    pub next: Offset,
}

impl Shared {
    pub(crate) fn uploader<'a>(
        &'a self,
        partition: &'a Partition,
        log: &'a Log,
        offsets: Range<Offset>,
    ) -> Uploader<'a> {
        Uploader {
            shared: self,
            partition,
            log,
            entry: Entry {
                id: self.unique_id(),
                base: offsets.start,
                end: offsets.end,
                segments: 1,
                min_timestamp: TimestampMs(i64::MAX),
                max_timestamp: TimestampMs::NONE,
                ..Entry::default()
            },
            meta: Meta::default(),
            transactions: TransactionChanges::default(),
            next: offsets.start,
        }
    }

    /// Waits until the node's uploads have memory for one of this size.
    pub(crate) async fn upload_permit(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permit = self.uploads.acquire_many(bytes.min(UPLOAD_BYTES_MAX));
        // The semaphore is never closed.
        permit.await.ok()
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

    pub(crate) async fn put_object(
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

impl Uploader<'_> {
    /// Reads the next chunks, until they have `bytes` or the range ends.
    pub async fn read(&mut self, bytes: u64) -> Result<Bytes, Error> {
        let mut content = Vec::new();
        while (content.len() as u64) < bytes
            && let Some(chunk) = self.read_chunk().await?
        {
            content.extend_from_slice(&chunk);
        }
        Ok(content.into())
    }

    /// Uploads the whole range, in parts if it is large. Returns `None` if it has no batches.
    pub async fn upload(&mut self) -> Result<Option<Entry>, Error> {
        let first = self.read(PART_BYTES as u64).await?;
        if self.next == self.entry.end && first.len() <= PART_BYTES {
            return self.put(first).await;
        }
        let name = self.entry.object(Kind::Log);
        let object = self.shared.object_path(self.partition, &name);
        let mut upload = self.shared.store.begin(&object).await?;
        let crc32c = match self.write_parts(first, &mut upload).await {
            Ok(crc32c) => crc32c,
            Err(error) => {
                upload.abort().await;
                return Err(error);
            }
        };
        upload.finish().await?;
        self.put_meta(crc32c).await.map(Some)
    }

    /// Uploads `content`, which is all that was read. Returns `None` if it is empty.
    pub async fn put(&self, content: Bytes) -> Result<Option<Entry>, Error> {
        if content.is_empty() {
            return Ok(None);
        }
        self.put_as(Kind::Log, content.clone()).await?;
        self.put_meta(crc32c(&[&content])).await.map(Some)
    }

    /// Writes `first` and the rest of the range, and returns their CRC.
    async fn write_parts(&mut self, first: Bytes, upload: &mut Upload<'_>) -> Result<u32, Error> {
        let mut crc = Crc32c::new();
        let mut next = Some(first);
        while let Some(bytes) = next {
            crc.update(&bytes);
            upload.write(bytes).await?;
            next = self.read_chunk().await?;
        }
        Ok(crc.finish())
    }

    /// Reads the whole range, and returns whether an upload would give the objects of `segment`.
    pub async fn matches(&mut self, segment: &Entry) -> Result<bool, Error> {
        let mut crc = Crc32c::new();
        while let Some(bytes) = self.read_chunk().await? {
            crc.update(&bytes);
        }
        let index_bytes = self.whole_meta().await?.encode().len() as u64;
        Ok(crc.finish() == segment.crc32c
            && self.entry.bytes == segment.bytes
            && index_bytes == segment.index_bytes)
    }

    async fn whole_meta(&self) -> Result<Meta, Error> {
        let Entry { base, end, .. } = self.entry;
        let mut meta = self.meta.clone();
        let aborted = self.log.aborted(base, end).await;
        meta.aborted = aborted.map_err(|error| Error::storage(&self.partition.name, &error))?;
        meta.aborted.retain(|txn| txn.last_offset < end);
        // The transaction index of a dropped segment reads as empty.
        if self.log.local_start() > base.max(self.log.log_start()) || self.log.log_end() < end {
            return Err(self.failed(
                ErrorKind::Unavailable,
                "have left the disk during their upload",
            ));
        }
        Ok(meta)
    }

    async fn put_meta(&self, crc32c: u32) -> Result<Entry, Error> {
        let meta = self.whole_meta().await?;
        let content = meta.encode();
        let entry = Entry {
            index_bytes: content.len() as u64,
            crc32c,
            uploaded: self.shared.runtime.clock.now(),
            is_undated: self.entry.max_timestamp.0 < 0 && self.entry.records > 0,
            aborts_from: meta.aborted.iter().map(|txn| txn.first_offset).min(),
            has_snapshot: !meta.snapshot.is_empty(),
            ..self.entry
        };
        self.put_as(Kind::Meta, content).await?;
        Ok(entry)
    }

    async fn put_as(&self, kind: Kind, content: Bytes) -> Result<(), Error> {
        let name = self.entry.object(kind);
        let object = self.shared.object_path(self.partition, &name);
        Ok(self.shared.store.put(&object, content).await?)
    }

    async fn read_chunk(&mut self) -> Result<Option<Bytes>, Error> {
        if self.next == self.entry.end {
            return Ok(None);
        }
        let read = self.read_batches().await;
        if read
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::Corrupt)
        {
            // Only damage that the log knows is repaired. The error of the upload matters more.
            let _ = self
                .log
                .check_near(self.next, self.shared.config.chunk_bytes)
                .await;
        }
        let (batches, bytes) = read?;
        let Some(mut chunk) = Chunk::of(&batches, &bytes, self.entry.bytes) else {
            self.next = self.entry.end;
            return Ok(None);
        };
        for batch in &batches {
            self.transactions.observe(batch);
            self.entry.records += u64::try_from(batch.record_count()).unwrap_or(0);
            self.next = batch.next_offset();
        }
        let oldest = async move { times::min_timestamp(&batches) };
        let oldest = self.shared.runtime.compute.run(oldest).await;
        chunk.min_timestamp = oldest.unwrap_or(chunk.min_timestamp);
        self.entry.bytes = chunk.end();
        self.entry.min_timestamp = self.entry.min_timestamp.min(chunk.min_timestamp);
        self.entry.max_timestamp = self.entry.max_timestamp.max(chunk.max_timestamp);
        self.meta.chunks.push(chunk);
        Ok(Some(bytes))
    }

    async fn read_batches(&self) -> Result<(Vec<Batch>, Bytes), Error> {
        let end = self.entry.end;
        let size = self.shared.config.chunk_bytes;
        // Tiered storage continues after records that the log has lost; the backup reports them.
        let slice = if self.entry.is_backup {
            self.log.read(self.next, end, size, true).await
        } else {
            self.log.read_with_deleted(self.next, end, size).await
        };
        let slice = slice.map_err(|error| Error::storage(&self.partition.name, &error))?;
        let Some(file) = slice.records else {
            return Ok(Default::default());
        };
        let bytes = file.read().await.map_err(|source| Error::Disk {
            action: "read",
            path: self.log.folder().to_owned(),
            source,
        })?;
        let (batches, damage) = check_stored(bytes.clone());
        // No CRC covers the offset of a batch.
        let is_within =
            |batch: &Batch| self.next < batch.next_offset() && batch.next_offset() <= end;
        if damage.is_some() || !batches.iter().all(is_within) {
            return Err(self.damaged());
        }
        Ok((batches, bytes))
    }

    pub fn damaged(&self) -> Error {
        let bases = self.log.segment_bases(Offset::ZERO);
        let at = self.next.min(self.entry.end + -1);
        let base = bases.into_iter().rfind(|base| *base <= at);
        let problem = format!(
            "are damaged on this node's disk, in {:020}.log; see `millstream cluster status`",
            base.unwrap_or(at).0
        );
        self.failed(ErrorKind::Corrupt, &problem)
    }

    fn failed(&self, kind: ErrorKind, problem: &str) -> Error {
        Error::Source {
            partition: self.partition.name.clone(),
            kind,
            message: format!("records after offset {} {problem}", self.entry.base),
        }
    }
}
