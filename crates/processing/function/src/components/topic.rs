//! Components as chunks in an internal topic.
//!
//! ```text
//! __millstream_components, one partition, unlimited retention
//!   key    "<sha-256, hexadecimal>/<index of the chunk, from 0>/<number of chunks>"      stored: never change
//!   value  the chunk, at most 512 KiB; all but the last one have that size
//! ```
//! A component with missing chunks, for example after an interrupted upload, does not exist. Its
//! next upload writes all chunks again. This also repairs damaged chunks, and a topic that was lost
//! with its disk.
//!
//! To delete unused components, the store appends the others again and moves the log start. The
//! timestamp of a chunk is the time at which it was written.

use super::ComponentStore;
use crate::Error;
use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use millstream_record::{Columns, Limits, split};
use millstream_runtime::Clock;
use millstream_task::{TopicView, Topics};
use millstream_types::internal_topics::COMPONENTS_TOPIC;
use millstream_types::{ErrorKind, Offset, TopicPartition};
use millstream_wasm::ComponentHash;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// Size of a chunk in bytes. With its key and headers it is well below the default
/// `max.message.bytes`. Stored: readers accept any size.
const CHUNK_BYTES: usize = 512 << 10;
/// Maximum number of bytes per read from the topic: enough for one chunk.
const READ_BYTES: usize = CHUNK_BYTES + 1024;
/// Maximum number of chunks that a key may claim. It corresponds to 64 GiB, which no real component
/// reaches.
const CHUNKS_MAX: usize = 1 << 17;
/// Time for which an upload stays although no deployment names it yet.
const GRACE_MS: i64 = 3_600_000;

/// Component store in an internal topic.
pub struct TopicComponents {
    topics: Arc<dyn Topics>,
    clock: Arc<dyn Clock>,
    index: tokio::sync::Mutex<Index>,
}

/// Offsets of the chunks of each component, up to the last offset read.
#[derive(Default)]
struct Index {
    /// Partition that the offsets belong to. If the topic is lost and created again, it has another
    /// id.
    partition: Option<TopicPartition>,
    start: Offset,
    next: Offset,
    chunks: HashMap<ComponentHash, Chunks>,
}

#[derive(Default)]
struct Chunks {
    places: Vec<Option<Offset>>,
    /// Timestamp of the last chunk.
    written_ms: i64,
}

impl Index {
    fn insert(
        &mut self,
        hash: ComponentHash,
        (chunk, chunks): (usize, usize),
        offset: Offset,
        time_ms: i64,
    ) {
        let Chunks { places, written_ms } = self.chunks.entry(hash).or_default();
        *written_ms = time_ms;
        if places.len() != chunks {
            places.clear();
            places.resize(chunks, None);
        }
        places[chunk] = Some(offset);
    }

    fn complete(&self, hash: ComponentHash) -> Option<Vec<Offset>> {
        self.chunks.get(&hash)?.places.iter().copied().collect()
    }

    /// Returns the first offset of the components that were written after `time_ms`.
    fn first_after(&self, time_ms: i64) -> Offset {
        let recent = self
            .chunks
            .values()
            .filter(|chunks| chunks.written_ms > time_ms);
        let offsets = recent.flat_map(|chunks| chunks.places.iter().flatten());
        offsets.copied().min().unwrap_or(self.next)
    }

    fn remove_before(&mut self, start: Offset) {
        self.start = start;
        self.chunks.retain(|_, chunks| {
            for place in &mut chunks.places {
                *place = place.filter(|offset| *offset >= start);
            }
            chunks.places.iter().any(Option::is_some)
        });
    }
}

impl TopicComponents {
    #[must_use]
    pub fn new(topics: Arc<dyn Topics>, clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            topics,
            index: tokio::sync::Mutex::default(),
        }
    }

    /// Deletes the components that are neither needed nor recent, unless that would copy much more
    /// than it frees.
    ///
    /// # Errors
    /// An error of the log, or `Corrupt` if a needed component is damaged. Nothing is deleted then.
    pub async fn retain(&self, is_needed: impl Fn(ComponentHash) -> bool) -> Result<(), Error> {
        let Some(partition) = self.partition() else {
            return Ok(());
        };
        let mut index = self.index.lock().await;
        self.catch_up(partition, &mut index).await?;
        let end = index.first_after(self.clock.now().0 - GRACE_MS);
        let freed = usize::try_from(end.0 - index.start.0).unwrap_or(0);
        let (needed, unused): (Vec<_>, Vec<_>) = index
            .chunks
            .keys()
            .filter_map(|hash| Some((*hash, index.complete(*hash)?)))
            .filter(|(_, places)| places.iter().any(|offset| *offset < end))
            .partition(|(hash, _)| is_needed(*hash));
        drop(index);
        let copied: usize = needed.iter().map(|(_, places)| places.len()).sum();
        if freed <= copied + copied / 2 {
            return Ok(());
        }
        for (hash, places) in needed {
            let component = self.load(partition, hash, places).await?;
            self.append(partition, hash, &component).await?;
        }
        // A deploy may have named one of them during the copy.
        if !unused.iter().any(|(hash, _)| is_needed(*hash)) {
            self.topics.delete_records(partition, end).await?;
        }
        Ok(())
    }

    fn partition(&self) -> Option<TopicPartition> {
        self.topics
            .topic(COMPONENTS_TOPIC)?
            .topic_partitions()
            .next()
    }

    async fn append(
        &self,
        partition: TopicPartition,
        hash: ComponentHash,
        component: &[u8],
    ) -> Result<(), Error> {
        let chunks = component.len().div_ceil(CHUNK_BYTES).max(1);
        for chunk in 0..chunks {
            let from = chunk * CHUNK_BYTES;
            let content = &component[from..component.len().min(from + CHUNK_BYTES)];
            let key = key(hash, chunk, chunks);
            let mut records = Columns::default();
            records.push(self.clock.now().0, Some(key.as_bytes()), Some(content), []);
            self.topics.append(partition, &records).await?;
        }
        Ok(())
    }

    async fn find(&self, hash: ComponentHash) -> Result<Bytes, Error> {
        let partition = self.partition().ok_or(Error::NoComponent { hash })?;
        let places = {
            let mut index = self.index.lock().await;
            self.catch_up(partition, &mut index).await?;
            index.complete(hash).ok_or(Error::NoComponent { hash })?
        };
        self.load(partition, hash, places).await
    }

    async fn topic(&self) -> Result<TopicView, Error> {
        if let Some(topic) = self.topics.topic(COMPONENTS_TOPIC) {
            return Ok(topic);
        }
        let forever = [
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
            ("cleanup.policy", "delete"),
            // Deleted components free their space by whole segments.
            ("segment.bytes", "67108864"),
        ];
        let configs =
            BTreeMap::from(forever.map(|(name, value)| (name.to_owned(), value.to_owned())));
        match self.topics.create(COMPONENTS_TOPIC, 1, &configs).await {
            Ok(topic) => Ok(topic),
            // A concurrent upload has created the topic.
            Err(error) if error.kind == ErrorKind::Conflict => {
                self.topics.topic(COMPONENTS_TOPIC).ok_or(Error::Log(error))
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Indexes the records that were appended since the last call.
    async fn catch_up(&self, partition: TopicPartition, index: &mut Index) -> Result<(), Error> {
        let bounds = self.topics.bounds(partition).await?;
        if index.partition != Some(partition) || index.next > bounds.high_watermark {
            *index = Index {
                partition: Some(partition),
                ..Index::default()
            };
        }
        index.remove_before(bounds.log_start);
        index.next = index.next.max(bounds.log_start);
        while index.next < bounds.high_watermark {
            let (records, next) = match self.read(partition, index.next).await {
                // The component with the damaged chunk counts as missing until its next upload. The
                // others stay usable.
                Err(Error::Log(millstream_task::Error {
                    damaged: Some(offsets),
                    message,
                    ..
                })) => {
                    tracing::error!(
                        message,
                        "a chunk of a component is damaged; deploy its function again"
                    );
                    index.next = offsets.end.max(index.next + 1);
                    continue;
                }
                read => read?,
            };
            for at in 0..records.len() {
                if let Some((hash, place)) = records.keys.get(at).and_then(parse_key) {
                    index.insert(
                        hash,
                        place,
                        Offset(records.offsets[at]),
                        records.timestamps[at],
                    );
                }
            }
            if next <= index.next {
                break;
            }
            index.next = next;
        }
        Ok(())
    }

    async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
    ) -> Result<(Columns, Offset), Error> {
        let fetched = self.topics.read(partition, from, READ_BYTES).await?;
        let mut records = Columns::default();
        let mut next = from;
        let unreadable = |error: millstream_record::Error| {
            Error::Log(millstream_task::Error::new(
                ErrorKind::Corrupt,
                format!("topic {COMPONENTS_TOPIC} can't be read at {from}: {error}"),
            ))
        };
        for bytes in fetched.batches {
            for batch in split(bytes).map_err(unreadable)? {
                records
                    .append_batch(&batch, from, &Limits::default())
                    .map_err(unreadable)?;
                next = next.max(batch.next_offset());
            }
        }
        Ok((records, next))
    }

    /// Reads the chunks of a component and verifies them.
    async fn load(
        &self,
        partition: TopicPartition,
        hash: ComponentHash,
        places: Vec<Offset>,
    ) -> Result<Bytes, Error> {
        let mut component = BytesMut::new();
        for offset in places {
            self.chunk(partition, hash, offset, &mut component).await?;
        }
        let component = component.freeze();
        let found = ComponentHash::of(&component);
        if found != hash {
            let reason = format!("the stored component has the hash {found}");
            return Err(Error::Damaged {
                hash,
                topic: COMPONENTS_TOPIC,
                reason,
            });
        }
        Ok(component)
    }

    async fn chunk(
        &self,
        partition: TopicPartition,
        hash: ComponentHash,
        offset: Offset,
        to: &mut BytesMut,
    ) -> Result<(), Error> {
        let damaged = |reason: String| Error::Damaged {
            hash,
            topic: COMPONENTS_TOPIC,
            reason,
        };
        let (records, _) = self.read(partition, offset).await?;
        if records.offsets.first() != Some(&offset.0) {
            return Err(damaged(format!("its chunk at offset {offset} is missing")));
        }
        to.extend_from_slice(
            records
                .values
                .get(0)
                .ok_or_else(|| damaged(format!("its chunk at offset {offset} is empty")))?,
        );
        Ok(())
    }
}

fn key(hash: ComponentHash, chunk: usize, chunks: usize) -> String {
    format!("{hash}/{chunk}/{chunks}")
}

/// Parses a key to the component's hash, the chunk index and the number of chunks. Returns `None`
/// for unknown formats.
fn parse_key(key: &[u8]) -> Option<(ComponentHash, (usize, usize))> {
    let mut parts = std::str::from_utf8(key).ok()?.split('/');
    let hash = parts.next()?.parse().ok()?;
    let chunk = parts.next()?.parse().ok()?;
    let chunks = parts.next()?.parse().ok()?;
    (chunk < chunks && chunks <= CHUNKS_MAX && parts.next().is_none())
        .then_some((hash, (chunk, chunks)))
}

#[async_trait]
impl ComponentStore for TopicComponents {
    async fn put(&self, component: Bytes) -> Result<ComponentHash, Error> {
        let hash = ComponentHash::of(&component);
        let topic = self.topic().await?;
        let Some(partition) = topic.topic_partitions().next() else {
            return Err(Error::NoComponent { hash });
        };
        let mut index = self.index.lock().await;
        self.catch_up(partition, &mut index).await?;
        // An older copy could be deleted before the deploy that follows this upload.
        let recent_ms = self.clock.now().0 - GRACE_MS / 2;
        if let Some(places) = index.complete(hash)
            && index.chunks[&hash].written_ms > recent_ms
        {
            match self.load(partition, hash, places).await {
                Ok(_) => return Ok(hash),
                Err(error) => {
                    tracing::warn!(%hash, %error, "a stored component can't be read; it is stored again")
                }
            }
        }
        self.append(partition, hash, &component).await?;
        Ok(hash)
    }

    async fn get(&self, hash: ComponentHash) -> Result<Bytes, Error> {
        match self.find(hash).await {
            // `retain` may have moved the component during the read.
            Err(Error::Damaged { .. }) => self.find(hash).await,
            found => found,
        }
    }
}
