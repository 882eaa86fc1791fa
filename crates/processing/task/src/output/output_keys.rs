//! The keys that the table of a step has, with the writes that are not committed yet.
//!
//! Memory has the keys of the recent writes, in two generations. All earlier writes are below the
//! *floor* of their partition, up to which a local copy of the keys is read when a lookup needs it.
//! The floor never lies in the step's own open transaction, so a lookup never waits for that.

use crate::context::Context;
use crate::{Copies, CopySource, Error, Output, PartitionCopy, TopicView, partition_of};
use millstream_local_copy::{Limits, LocalCopy};
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset, TopicPartition};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::{Arc, Weak};
use tokio::sync::Mutex;

/// Size of a generation from which the next one begins.
const GENERATION_BYTES: usize = 2 << 20;
/// Memory of an entry of a generation, apart from its key.
const ENTRY_BYTES: usize = 64;
/// Size of the buffers, and of the caches, of the copies of one table.
const COPY_BYTES: usize = 4 << 20;
const COPY_BYTES_MIN: usize = 64 << 10;

type Slot = Mutex<Option<PartitionCopy>>;

/// The open copies of a node. The shards of a step share them, because a copy has one holder.
pub(crate) type KeyCopies = parking_lot::Mutex<BTreeMap<TopicPartition, Weak<Slot>>>;

/// The keys of one table.
#[derive(Default)]
pub(crate) struct OutputKeys(Mutex<Option<Known>>);

struct Known {
    topic: TopicView,
    partitions: Vec<Partition>,
    /// For each key that was last written here, whether it has a row.
    newer: HashMap<Vec<u8>, bool>,
    newer_bytes: usize,
    older: HashMap<Vec<u8>, bool>,
}

struct Partition {
    id: TopicPartition,
    /// Offsets from the first record to the floor.
    copied: Range<Offset>,
    /// End of the writes of the older generation.
    older_end: Offset,
    copy: Arc<Slot>,
}

impl OutputKeys {
    /// Begins an attempt. The transaction of the last one must have ended, and no task may run.
    pub async fn reset(&self, context: &Context, name: &str) -> Result<(), Error> {
        let topics = &context.topics;
        let topic = topics.topic(name);
        let topic = topic.ok_or_else(|| super::writer::deleted(name))?;
        let mut partitions = Vec::new();
        for id in topic.topic_partitions() {
            let start = topics.bounds(id).await?.log_start;
            let end = topics.log_end(id).await?;
            partitions.push(Partition {
                id,
                copied: start..end,
                older_end: end,
                copy: slot(&context.key_copies, id),
            });
        }
        *self.0.lock().await = Some(Known {
            topic,
            partitions,
            newer: HashMap::new(),
            newer_bytes: 0,
            older: HashMap::new(),
        });
        Ok(())
    }

    /// Notes the records that are appended: those of `output`, except for the `refused` inputs.
    pub async fn note(&self, output: &Output, refused: &BTreeSet<u32>) {
        let Some(known) = &mut *self.0.lock().await else {
            return;
        };
        let Columns { keys, values, .. } = &output.records;
        for ((key, value), from) in keys.iter().zip(values.iter()).zip(&output.inputs) {
            if let Some(key) = key.filter(|_| !refused.contains(from))
                && known.newer.insert(key.to_vec(), value.is_some()).is_none()
            {
                known.newer_bytes += key.len() + ENTRY_BYTES;
            }
        }
    }

    /// Returns those of `keys` that have a row. The caller must not hold up a commit meanwhile.
    pub async fn present<'a>(
        &self,
        context: &Arc<Context>,
        keys: BTreeSet<&'a [u8]>,
    ) -> Result<BTreeSet<&'a [u8]>, Error> {
        let mut guard = self.0.lock().await;
        let not_begun = || Error::new(ErrorKind::Internal, "the keys of a table are not known");
        let known = guard.as_mut().ok_or_else(not_begun)?;
        known.advance(context).await?;
        let mut present = BTreeSet::new();
        let mut earlier: BTreeMap<i32, Vec<&[u8]>> = BTreeMap::new();
        for key in keys {
            match known.newer.get(key).or_else(|| known.older.get(key)) {
                Some(has_row) => present.extend(has_row.then_some(key)),
                None => {
                    let index = partition_of(key, known.topic.partitions);
                    earlier.entry(index).or_default().push(key);
                }
            }
        }
        let mut reads = Vec::new();
        for partition in known.partitions.iter().filter(|it| !it.copied.is_empty()) {
            if let Some(keys) = earlier.remove(&partition.id.partition.0) {
                let source = copy_source(&known.topic, partition.id);
                reads.push((partition.copy.clone(), source, partition.copied.end, keys));
            }
        }
        // A task that has a write to note must not wait for the building of a copy.
        drop(guard);
        for (slot, source, floor, keys) in reads {
            let mut slot = slot.lock().await;
            let mut copy = match slot.take() {
                Some(copy) => copy,
                None => open(context, source).await?,
            };
            copy.catch_up(floor).await?;
            let owned = Vec::from_iter(keys.iter().map(|key| key.to_vec()));
            let found = copy.read(move |copy| {
                let found = owned.iter().map(|key| Ok(copy.get(key)?.is_some()));
                found.collect::<Result<Vec<bool>, Error>>()
            });
            let found = found.await??;
            present.extend(keys.into_iter().zip(found).filter(|it| it.1).map(|it| it.0));
            // After an error the copy is closed, so that a node without space can delete it.
            *slot = Some(copy);
        }
        Ok(present)
    }
}

impl Known {
    /// Leaves the older generation to the copies, if the newer one is full and the older committed.
    async fn advance(&mut self, context: &Context) -> Result<(), Error> {
        if self.newer_bytes < GENERATION_BYTES {
            return Ok(());
        }
        let mut ends = Vec::new();
        for partition in &self.partitions {
            if context.topics.bounds(partition.id).await?.high_watermark < partition.older_end {
                return Ok(());
            }
            ends.push(context.topics.log_end(partition.id).await?);
        }
        for (partition, end) in self.partitions.iter_mut().zip(ends) {
            partition.copied.end = std::mem::replace(&mut partition.older_end, end);
        }
        self.older = std::mem::take(&mut self.newer);
        self.newer_bytes = 0;
        Ok(())
    }
}

/// Describes the copy of the keys of a partition.
pub(crate) fn copy_source(topic: &TopicView, partition: TopicPartition) -> CopySource {
    let count = usize::try_from(topic.partitions).unwrap_or(1).max(1);
    let bytes = (COPY_BYTES / count).max(COPY_BYTES_MIN);
    CopySource {
        topic: topic.name.clone(),
        partition,
        prefix: b"",
        purpose: "present".to_owned(),
        limits: Limits {
            cache_bytes: bytes,
            buffer_bytes: bytes,
        },
    }
}

fn slot(copies: &KeyCopies, partition: TopicPartition) -> Arc<Slot> {
    let mut copies = copies.lock();
    copies.retain(|_, slot| slot.strong_count() > 0);
    let known = copies.get(&partition).and_then(Weak::upgrade);
    let slot = known.unwrap_or_default();
    copies.insert(partition, Arc::downgrade(&slot));
    slot
}

/// Keys are small, so their copy may use a part of the space that is left to the log.
async fn open(context: &Arc<Context>, source: CopySource) -> Result<PartitionCopy, Error> {
    let copies = Copies::new(context).temporary().await;
    let mut copy = copies.open(source).await?;
    copy.apply_with(Arc::new(
        |copy: &mut LocalCopy, records: &Columns, offsets: Range<Offset>| {
            let count = records.offsets.partition_point(|at| *at < offsets.end.0);
            for (key, value) in records.keys.iter().zip(records.values.iter()).take(count) {
                copy.put(key.unwrap_or_default(), value.map(|_| b"".as_slice()));
            }
            Ok(())
        },
    ));
    Ok(copy)
}
