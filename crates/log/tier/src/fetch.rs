//! Downloads of pages, `.meta` objects and chunks, through the caches in memory. Checksums are
//! verified before use, and concurrent readers of the same bytes share one request.

use crate::blocks::{Block, Priority};
use crate::entry::Entry;
use crate::error::Error;
use crate::layout::Kind;
use crate::manifest::Page;
use crate::meta::{Chunk, Meta};
use crate::state::Partition;
use crate::tier::Shared;
use bytes::Bytes;
use millstream_record::crc32c;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Cached content of an entry: the `.meta` of a segment, or the entries of a page.
#[derive(Default)]
pub(crate) struct Index {
    meta: OnceCell<Arc<Meta>>,
    page: OnceCell<Arc<[Entry]>>,
}

impl Shared {
    pub(crate) async fn page(
        &self,
        partition: &Partition,
        page: &Entry,
    ) -> Result<Arc<[Entry]>, Error> {
        let read = || self.read_object(partition, page, Kind::Page, Page::decode);
        self.index(page).page.get_or_try_init(read).await.cloned()
    }

    pub(crate) async fn meta(
        &self,
        partition: &Partition,
        segment: &Entry,
    ) -> Result<Arc<Meta>, Error> {
        let read = || async {
            let meta = match segment.flat {
                Some(_) => Box::pin(self.flat_meta(partition, segment)).await,
                None => {
                    self.read_object(partition, segment, Kind::Meta, Meta::decode)
                        .await
                }
            };
            meta.map(Arc::new)
        };
        self.index(segment)
            .meta
            .get_or_try_init(read)
            .await
            .cloned()
    }

    /// Returns false for a segment that its entry describes fully, as one chunk.
    pub(crate) fn needs_meta(&self, segment: &Entry) -> bool {
        segment.bytes > self.config.chunk_bytes as u64 || segment.aborts_from.is_some()
    }

    /// Returns the chunks of a segment that begin before its end.
    pub(crate) async fn chunks(
        &self,
        partition: &Partition,
        segment: &Entry,
    ) -> Result<Vec<Chunk>, Error> {
        if self.needs_meta(segment) {
            let mut chunks = self.meta(partition, segment).await?.chunks.clone();
            chunks.retain(|chunk| chunk.first < segment.end);
            return Ok(chunks);
        }
        Ok(vec![Chunk {
            first: segment.base,
            position: 0,
            len: u32::try_from(segment.bytes).unwrap_or(u32::MAX),
            min_timestamp: segment.min_timestamp,
            max_timestamp: segment.max_timestamp,
            crc32c: segment.crc32c,
        }])
    }

    /// Reads, verifies and decodes a whole object of an entry.
    pub(crate) async fn read_object<T>(
        &self,
        partition: &Partition,
        entry: &Entry,
        kind: Kind,
        decode: impl Fn(&str, Bytes) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let path = self.object_path(partition, &entry.object(kind));
        let read = twice_if_damaged(|| async {
            let _permit = self.reads.acquire().await;
            let content = self.store.get(&path).await?;
            let expected = entry.crc32c_of(kind);
            if expected.is_some_and(|expected| crc32c(&[&content]) != expected) {
                return Err(Error::corrupt(&path, "its CRC is not the manifest's"));
            }
            decode(path.as_ref(), content)
        });
        read.await
            .map_err(|error| partition.unreadable(entry.offsets(), error))
    }

    /// Returns the first of `chunks`, which are the rest of the segment. A download includes the
    /// following ones, up to `bytes_max`.
    pub(crate) async fn chunk(
        &self,
        (partition, segment): (&Partition, &Entry),
        chunks: &[Chunk],
        bytes_max: u64,
    ) -> Result<Bytes, Error> {
        let wanted = &chunks[0];
        let read = twice_if_damaged(|| async {
            let now = self.runtime.clock.elapsed();
            let block = {
                let mut blocks = self.blocks.lock();
                blocks.get(segment.id, wanted, now).unwrap_or_else(|| {
                    let block = blocks.plan(segment.id, chunks, bytes_max);
                    blocks.insert(&block, Priority::Reader, now);
                    block
                })
            };
            if block.content.initialized() {
                self.store.counters.hit();
            } else {
                let _permit = self.reads.acquire().await;
                self.fill(partition, segment, &block).await?;
            }
            let bytes = block.slice(wanted);
            let Some(problem) = wanted.problem(&bytes) else {
                return Ok(bytes);
            };
            self.blocks.lock().remove(&block);
            let path = self.object_path(partition, &segment.object(Kind::Log));
            Err(Error::corrupt(path, problem))
        });
        read.await.map_err(|error| {
            let end = match (&error, chunks.get(1)) {
                (Error::Corrupt { .. }, Some(next)) => next.first,
                _ => segment.end,
            };
            partition.unreadable(wanted.first.max(segment.base)..end, error)
        })
    }

    /// Downloads a block, or waits for the download that is in progress.
    pub(crate) async fn fill(
        &self,
        partition: &Partition,
        segment: &Entry,
        block: &Block,
    ) -> Result<(), Error> {
        let download = || async {
            let path = self.object_path(partition, &segment.object(Kind::Log));
            let content = self.store.get_range(&path, block.range.clone()).await?;
            self.instruments.fetched(&partition.topic, content.len());
            Ok(content)
        };
        block.content.get_or_try_init(download).await.map(drop)
    }

    fn index(&self, entry: &Entry) -> Arc<Index> {
        /// Memory of a cached index beside its content.
        const OVERHEAD_BYTES: u64 = 512;
        let mut indexes = self.indexes.lock();
        indexes.get(&entry.id).unwrap_or_else(|| {
            let index = Arc::<Index>::default();
            let bytes = entry.index_bytes + entry.flat.map_or(0, |flat| flat.aborts_bytes);
            indexes.insert(entry.id, index.clone(), bytes + OVERHEAD_BYTES);
            index
        })
    }
}

/// Repeats a download once, because its damage may come from the network or a proxy.
async fn twice_if_damaged<T, F: Future<Output = Result<T, Error>>>(
    download: impl Fn() -> F,
) -> Result<T, Error> {
    match download().await {
        Err(error @ Error::Corrupt { .. }) => {
            tracing::debug!(%error, "cold data arrived damaged; fetching it again");
        }
        outcome => return outcome,
    }
    download().await
}
