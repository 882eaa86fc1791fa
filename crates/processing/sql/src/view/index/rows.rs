//! One index: the newest committed record of each key of a view's topic, in memory while it is
//! small, and otherwise in a local copy.

use super::cache::{Indexes, Request};
use super::decode;
use super::snapshot::Snapshot;
use crate::Error;
use millstream_record::Columns;
use millstream_task::{Error as TaskError, TopicCopy, TopicSource, TopicView};
use millstream_types::{ErrorKind, LeaderEpoch, Offset};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// Estimated memory of an entry without its key and value.
const ENTRY_BYTES: usize = 96;
/// Maximum memory of an index, unless the disk has no room for it.
const SMALL_BYTES_MAX: usize = 64 << 20;
/// After an update of this duration, compaction may have overtaken it.
const LONG_UPDATE: Duration = Duration::from_secs(1);
/// Time for which rows that fit nowhere are not read into memory again.
const TOO_LARGE_PAUSE: Duration = Duration::from_secs(60);

/// Key and value of a record.
type Entry = (Arc<[u8]>, Arc<[u8]>);

#[derive(Default)]
pub(super) struct Index {
    rows: Rows,
    /// Offsets up to which each partition must be applied before the next read. They end at a
    /// commit, so the next update completes a transaction that a failed one applied only in part.
    ends: Vec<Offset>,
    /// Leader epoch in which each partition had its end.
    epochs: Vec<LeaderEpoch>,
    /// The limit that the rows last exceeded without a disk, and the end of the pause after that.
    exceeded: Option<(usize, Duration)>,
}

enum Rows {
    Memory(MemoryRows),
    Disk(TopicCopy),
}

#[derive(Default)]
struct MemoryRows {
    by_key: BTreeMap<Arc<[u8]>, Arc<[u8]>>,
    bytes: usize,
    /// Next offset of each partition; empty before the first read.
    next: Vec<Offset>,
    /// Time before which no unread record was compacted.
    current_at: Duration,
}

/// One query's update of an index.
pub(super) struct Update {
    pub(super) indexes: Arc<Indexes>,
    pub(super) request: Request,
    /// Part of the topic that the index has read.
    pub(super) percent: Arc<AtomicI64>,
}

impl Default for Rows {
    fn default() -> Self {
        Self::Memory(MemoryRows::default())
    }
}

impl Index {
    pub(super) const fn is_on_disk(&self) -> bool {
        matches!(self.rows, Rows::Disk(_))
    }

    pub(super) async fn close(&mut self) {
        if let Rows::Disk(copy) = std::mem::take(&mut self.rows) {
            copy.close().await;
        }
    }
}

impl Update {
    pub(super) async fn snapshot(
        self,
        mut index: OwnedMutexGuard<Index>,
    ) -> Result<Snapshot, Error> {
        self.catch_up(&mut index).await?;
        // A read ends at the first damaged copy, and each partition has its own.
        for _ in 0..self.request.topic.partitions {
            if let Ok(snapshot) = self.take_snapshot(&index).await {
                return Ok(snapshot);
            }
            // This builds that copy again.
            self.catch_up(&mut index).await?;
        }
        self.take_snapshot(&index).await
    }

    async fn take_snapshot(&self, index: &OwnedMutexGuard<Index>) -> Result<Snapshot, Error> {
        let Request { prefix, limit, .. } = &self.request;
        let compute = self.indexes.runtime.compute.clone();
        let next = index.ends.clone();
        match &index.rows {
            Rows::Memory(rows) => {
                let rows = rows.with_prefix(prefix, *limit).into_iter();
                Snapshot::new(rows.map(Ok::<_, TaskError>), next, compute)
            }
            Rows::Disk(copy) => {
                // The snapshot locks the files, so the cache must not close and open them.
                let held = OwnedMutexGuard::mutex(index).clone();
                let rows = copy.rows(prefix).await?.take(*limit);
                let rows = rows.inspect(move |_| {
                    let _held = &held;
                });
                Snapshot::new(rows, next, compute)
            }
        }
    }

    /// Applies all commits so far.
    async fn catch_up(&self, index: &mut Index) -> Result<(), Error> {
        let clock = &self.indexes.runtime.clock;
        loop {
            let started = clock.elapsed();
            self.move_ends(index).await?;
            self.apply(index, started).await?;
            if clock.elapsed() < started + LONG_UPDATE || !self.is_overtaken(&index.ends).await? {
                return Ok(());
            }
        }
    }

    async fn move_ends(&self, index: &mut Index) -> Result<(), Error> {
        for (at, partition) in self.request.topic.topic_partitions().enumerate() {
            let bounds = self.indexes.topics.bounds(partition).await?;
            if at == index.ends.len() {
                index.ends.push(bounds.high_watermark);
                index.epochs.push(bounds.leader_epoch);
            } else if bounds.leader_epoch > index.epochs[at] {
                // The new leader may lack records. A copy checks that itself.
                index.ends[at] = bounds.high_watermark;
                index.epochs[at] = bounds.leader_epoch;
                if !index.is_on_disk() {
                    index.rows = Rows::default();
                }
            } else {
                index.ends[at] = index.ends[at].max(bounds.high_watermark);
            }
        }
        Ok(())
    }

    /// Returns whether compaction can have removed a row for a newer one beyond `ends`.
    async fn is_overtaken(&self, ends: &[Offset]) -> Result<bool, Error> {
        for (partition, end) in self.request.topic.topic_partitions().zip(ends) {
            let compaction = self.indexes.topics.compaction(partition).await?;
            if compaction.is_some_and(|compaction| compaction.cleaned_to > *end) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Applies the records up to the ends, which were found at the time `started`.
    async fn apply(&self, index: &mut Index, started: Duration) -> Result<(), Error> {
        let Index {
            rows,
            ends,
            exceeded,
            ..
        } = index;
        let topic = &self.request.topic;
        let limits = &self.indexes.limits;
        let bytes_max = self.request.state_bytes.max(limits.memory_bytes_max);
        let Some(copies) = self.indexes.disk().await else {
            if exceeded.is_none_or(|(limit, until)| limit != bytes_max || started >= until) {
                if self.apply_in_memory(rows, ends, started, bytes_max).await? {
                    return Ok(());
                }
                let now = self.indexes.runtime.clock.elapsed();
                *exceeded = Some((bytes_max, now + TOO_LARGE_PAUSE));
            }
            return Err(self.too_large(bytes_max));
        };
        let small_bytes = (bytes_max / 16).min(SMALL_BYTES_MAX);
        if let Rows::Memory(memory) = rows {
            let source = copy_source(topic.clone(), small_bytes);
            let has_copy = memory.next.is_empty() && source.has_copy(copies);
            if !has_copy
                && self
                    .apply_in_memory(rows, ends, started, small_bytes)
                    .await?
            {
                return Ok(());
            }
            self.indexes.reserve(topic.id, small_bytes);
            *rows = Rows::Disk(TopicCopy::open(copies, &source).await?);
        }
        if let Rows::Disk(copy) = rows {
            copy.catch_up(ends, |done| self.report(done, ends)).await?;
        }
        Ok(())
    }

    /// Returns false if the rows need more than `bytes_max` or than the other indexes leave. That,
    /// or an error, leaves no rows.
    async fn apply_in_memory(
        &self,
        rows: &mut Rows,
        ends: &[Offset],
        started: Duration,
        bytes_max: usize,
    ) -> Result<bool, Error> {
        let Request {
            topic, counters, ..
        } = &self.request;
        // An index that is older than the retention of tombstones could miss a deletion.
        let retention = topic.configs.get("delete.retention.ms");
        let retention = retention.and_then(|ms| ms.parse().ok());
        let retention = retention.map_or(Duration::MAX, Duration::from_millis);
        let is_recent = |memory: &MemoryRows| started.saturating_sub(memory.current_at) < retention;
        let mut memory = match std::mem::take(rows) {
            Rows::Memory(memory) if is_recent(&memory) => memory,
            _ => MemoryRows::default(),
        };
        memory.next.resize(ends.len(), Offset::ZERO);
        for (at, partition) in topic.topic_partitions().enumerate() {
            while memory.next[at] < ends[at] {
                let from = memory.next[at];
                let read_bytes_max = self.indexes.limits.read_bytes_max;
                let fetched = self.indexes.topics.read(partition, from, read_bytes_max);
                let fetched = fetched.await?;
                counters.add_read(fetched.batches.iter().map(bytes::Bytes::len).sum());
                let (records, next) = decode(fetched, from)?;
                memory.apply(&records, ends[at]);
                memory.next[at] = next.min(ends[at]);
                if memory.bytes > bytes_max || !self.indexes.reserve(topic.id, memory.bytes) {
                    self.indexes.reserve(topic.id, 0);
                    return Ok(false);
                }
                self.report(memory.next.iter().map(|next| next.0).sum(), ends);
                tokio::task::yield_now().await;
            }
        }
        memory.current_at = started;
        *rows = Rows::Memory(memory);
        Ok(true)
    }

    fn report(&self, done: i64, ends: &[Offset]) {
        let all: i64 = ends.iter().map(|end| end.0).sum();
        let percent = done.saturating_mul(100) / all.max(1);
        self.percent.store(percent, Ordering::Relaxed);
    }

    fn too_large(&self, bytes_max: usize) -> Error {
        let message = format!(
            "the index of the materialized view {:?} fits neither on the disk, whose free space the log needs, nor in memory, where it can have {bytes_max} bytes and all indexes together {}; \
             free disk space, or raise its option state_bytes and sql.memory.total.bytes",
            self.request.topic.name,
            self.indexes.total_bytes_max()
        );
        let kind = ErrorKind::Exhausted;
        Error::Service { kind, message }
    }
}

impl MemoryRows {
    fn apply(&mut self, records: &Columns, end: Offset) {
        for at in (0..records.len()).take_while(|at| records.offsets[*at] < end.0) {
            let (Some(key), value) = (records.keys.get(at), records.values.get(at)) else {
                continue;
            };
            let old = match value {
                Some(value) => self.by_key.insert(key.into(), value.into()),
                None => self.by_key.remove(key),
            };
            let size = |value: &[u8]| key.len() + value.len() + ENTRY_BYTES;
            self.bytes = self.bytes + value.map_or(0, size) - old.as_deref().map_or(0, size);
        }
    }

    fn with_prefix(&self, prefix: &[u8], limit: usize) -> Vec<Entry> {
        self.by_key
            .range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .take(limit)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }
}

pub(super) const fn copy_source(topic: TopicView, memory_bytes: usize) -> TopicSource {
    TopicSource {
        topic,
        prefix: &[],
        purpose: "index",
        memory_bytes,
    }
}
