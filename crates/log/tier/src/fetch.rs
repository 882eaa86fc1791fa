//! Reads of cold segments: from the cache, or with one ranged request for several chunks. Checksums
//! are verified before use.

use crate::chunks::{Chunk, ChunkIndex};
use crate::error::Error;
use crate::layout::Kind;
use crate::manifest::{Object, Segment};
use crate::state::Partition;
use crate::tier::Shared;
use bytes::Bytes;
use millstream_record::{crc32c, split};
use millstream_store::Key;
use std::ops::Range;
use std::sync::Arc;

impl Shared {
    /// Chunk index of a segment.
    pub(crate) async fn index(
        &self,
        partition: &Partition,
        segment: &Segment,
    ) -> Result<Arc<ChunkIndex>, Error> {
        // The manifest has all that is needed to read a small segment as one chunk.
        let log = object_of(partition, segment, Kind::Log)?;
        if let Ok(len) = u32::try_from(log.bytes)
            && len as usize <= self.config.chunk_bytes
        {
            return Ok(Arc::new(ChunkIndex::new(vec![Chunk {
                first: segment.base,
                position: 0,
                len,
                max_timestamp: segment.max_timestamp,
                crc32c: log.crc32c,
            }])));
        }
        if let Some(index) = self.indexes.lock().get(&segment.id) {
            return Ok(index);
        }
        let _fetch_guard = self.fetch_lock(segment.id.as_u128(), 0).lock().await;
        if let Some(index) = self.indexes.lock().get(&segment.id) {
            return Ok(index);
        }
        let (object, content) = self.read_object(partition, segment, Kind::Chunks).await?;
        let index = Arc::new(ChunkIndex::decode(&object.name, &content)?);
        self.indexes
            .lock()
            .insert(segment.id, index.clone(), index.size());
        Ok(index)
    }

    /// Reads one of a segment's smaller objects completely and verifies it.
    pub(crate) async fn read_object<'a>(
        &self,
        partition: &Partition,
        segment: &'a Segment,
        kind: Kind,
    ) -> Result<(&'a Object, Bytes), Error> {
        let object = object_of(partition, segment, kind)?;
        let path = self.object_path(partition, &object.name);
        let _permit = self.permit().await;
        let content = self.store.get(&path).await?;
        if content.len() as u64 == object.bytes && crc32c(&[&content]) == object.crc32c {
            Ok((object, content))
        } else {
            Err(Error::corrupt(
                path,
                format!(
                    "its length or CRC is not the manifest's ({} bytes)",
                    object.bytes
                ),
            ))
        }
    }

    /// Returns the chunk at `place`. A fetch from the store also loads the uncached chunks of `run`
    /// that follow.
    pub(crate) async fn chunk(
        &self,
        (partition, segment): (&Partition, &Segment),
        index: &ChunkIndex,
        run: Range<usize>,
    ) -> Result<Bytes, Error> {
        let ordinal = run.start;
        let Some(wanted) = index.chunks().get(ordinal) else {
            return Err(Error::corrupt(
                &partition.name,
                format!("a chunk index has no chunk {ordinal}"),
            ));
        };
        if let Some(bytes) = self.cached(segment, ordinal, wanted).await {
            return Ok(bytes);
        }
        // Neighbouring chunks share a lock, so that concurrent readers of the same range share one
        // request.
        let _fetch_guard = self
            .fetch_lock(segment.id.as_u128(), ordinal / CHUNKS_PER_LOCK + 1)
            .lock()
            .await;
        if let Some(bytes) = self.cached(segment, ordinal, wanted).await {
            return Ok(bytes);
        }
        let missing = |ordinal: &usize| {
            !self.cache.contains(&Key {
                object: segment.id,
                ordinal: *ordinal,
            })
        };
        let end = (ordinal + 1..run.end.min(index.chunks().len()))
            .take_while(missing)
            .last()
            .map_or(ordinal + 1, |last| last + 1);
        let fetched = self
            .fetch((partition, segment), &index.chunks()[ordinal..end])
            .await;
        let fetched = match fetched {
            // The damage may come from the network or a proxy: try once more.
            Err(Error::Corrupt { object, problem }) => {
                tracing::warn!(
                    object,
                    problem,
                    "cold data arrived damaged; fetching it again"
                );
                self.fetch((partition, segment), &index.chunks()[ordinal..end])
                    .await?
            }
            fetched => fetched?,
        };
        for (next, bytes) in fetched.iter().enumerate() {
            self.cache
                .put(
                    Key {
                        object: segment.id,
                        ordinal: ordinal + next,
                    },
                    bytes,
                )
                .await;
        }
        self.instruments
            .cache
            .set(i64::try_from(self.cache.used()).unwrap_or(i64::MAX));
        fetched
            .into_iter()
            .next()
            .ok_or_else(|| Error::corrupt(&partition.name, "nothing was fetched"))
    }

    async fn cached(&self, segment: &Segment, ordinal: usize, wanted: &Chunk) -> Option<Bytes> {
        let found = self
            .cache
            .get(
                Key {
                    object: segment.id,
                    ordinal,
                },
                |content| wanted.problem(content),
            )
            .await;
        if found.is_some() {
            self.store.counters.hit();
        }
        found
    }

    /// Fetches adjacent chunks with one request.
    async fn fetch(
        &self,
        (partition, segment): (&Partition, &Segment),
        chunks: &[Chunk],
    ) -> Result<Vec<Bytes>, Error> {
        let object = object_of(partition, segment, Kind::Log)?;
        let path = self.object_path(partition, &object.name);
        let (Some(first), Some(last)) = (chunks.first(), chunks.last()) else {
            return Ok(Vec::new());
        };
        let _permit = self.permit().await;
        let all = self
            .store
            .get_range(&path, first.position..last.end())
            .await?;
        self.instruments.fetched(&partition.topic, all.len());
        let mut rest = all;
        let mut cut = Vec::with_capacity(chunks.len());
        for chunk in chunks {
            let bytes = rest.split_to((chunk.len as usize).min(rest.len()));
            if let Some(problem) = chunk.problem(&bytes).or_else(|| batches_problem(&bytes)) {
                return Err(Error::corrupt(&path, problem));
            }
            cut.push(bytes);
        }
        Ok(cut)
    }
}

/// Number of neighbouring chunks that share a lock.
const CHUNKS_PER_LOCK: usize = 4;

fn batches_problem(bytes: &Bytes) -> Option<String> {
    match split(bytes.clone()) {
        Ok(batches) => batches.iter().find_map(|batch| {
            let at = batch.base_offset();
            batch
                .check_crc()
                .err()
                .map(|error| format!("the batch at offset {at}: {error}"))
        }),
        Err(error) => Some(error.to_string()),
    }
}

fn object_of<'a>(
    partition: &Partition,
    segment: &'a Segment,
    kind: Kind,
) -> Result<&'a Object, Error> {
    let problem = || {
        format!(
            "its manifest has no {} of the segment at offset {}",
            kind.text(),
            segment.base
        )
    };
    segment
        .object(kind)
        .ok_or_else(|| Error::corrupt(&partition.name, problem()))
}
