//! One index, and its update from the log. It is in memory while it is small, and otherwise in local
//! copies on disk.

use super::cache::Indexes;
use super::entries::{Converter, ROW, SUMMARY, VERSION};
use super::progress::Progress;
use super::reader::Visible;
use super::undo::UndoLog;
use crate::Error;
use crate::both::index::request::Request;
use crate::both::limits::state_bytes_on;
use crate::both::log::decode;
use millstream_local_copy::{Bytes, LocalCopy, Snapshot};
use millstream_task::{Bounds, Copies, PartitionCopy, TopicCopy, TopicSource, TopicView};
use millstream_types::{ErrorKind, Offset};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// Maximum memory of an index, unless the disk has no room for it.
const SMALL_BYTES_MAX: usize = 64 << 20;
/// Maximum memory of the undo logs of an index.
const UNDO_BYTES_MAX: usize = 4 << 20;
/// Without new records, an index checks its files and the disk's space at this interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which rows that fit nowhere are not read into memory again.
const TOO_LARGE_PAUSE: Duration = Duration::from_secs(60);
/// With this many offsets for each row, reading a whole index is clearly faster than a scan.
const OFFSETS_PER_ROW_MIN: i64 = 4;
/// An update of a copy on disk loads all but this many of its records, for which readers can need the
/// undo log.
const LOGGED_OFFSETS: i64 = 10_000;
/// It loads nothing unless it has at least this many.
const LOADED_OFFSETS_MIN: i64 = 50_000;
/// A first build in memory predicts its size once it has this share of its limit.
const SAMPLE_SHARE: usize = 8;

#[derive(Default)]
pub(crate) struct Index {
    rows: Rows,
    /// `None` before the first update.
    pub(crate) converter: Option<Arc<Converter>>,
    undo_logs: Vec<Arc<Mutex<UndoLog>>>,
    /// Offsets of each partition that must be applied before the next read. They end at a commit,
    /// so the next update completes a transaction that a failed one applied only in part.
    bounds: Vec<Bounds>,
    /// The entry [`SUMMARY`] of each partition after the last update, which every read needs.
    summaries: Vec<Option<Bytes>>,
    /// Time of the last update, unless it or a read has failed.
    pub(crate) updated_at: Option<Duration>,
    /// The limit that the rows last exceeded without a disk, and the end of the pause after that.
    exceeded: Option<(usize, Duration)>,
}

enum Rows {
    Memory(MemoryRows),
    Disk(TopicCopy),
}

#[derive(Default)]
struct MemoryRows {
    partitions: Vec<LocalCopy>,
    bytes: usize,
    /// Next offset of each partition; empty before the first read.
    next: Vec<Offset>,
}

/// One query's update of an index.
pub(crate) struct Update {
    pub(crate) indexes: Arc<Indexes>,
    pub(crate) request: Arc<Request>,
    pub(crate) progress: Arc<Mutex<Progress>>,
    pub(crate) bytes_read: usize,
}

impl Default for Rows {
    fn default() -> Self {
        Self::Memory(MemoryRows::default())
    }
}

impl Index {
    pub(crate) const fn is_on_disk(&self) -> bool {
        matches!(self.rows, Rows::Disk(_))
    }

    pub(crate) fn is_damaged(&self) -> bool {
        matches!(&self.rows, Rows::Disk(copy) if copy.partitions.iter().any(PartitionCopy::is_damaged))
    }

    /// Returns whether a request needs no update.
    pub(crate) fn covers(&self, request: &Request, now: Duration) -> bool {
        self.updated_at.is_some_and(|at| now < at + CHECK_INTERVAL)
            && self
                .converter
                .as_ref()
                .is_some_and(|one| one.shape == request.shape)
            && self
                .bounds
                .iter()
                .zip(&request.bounds)
                .all(|(own, other)| newer(*own, *other) == *own)
    }

    /// Returns whether the index is in memory, fits the request, and has far fewer rows than the log.
    pub(crate) fn saves_a_scan(&self, request: &Request) -> bool {
        let (Rows::Memory(memory), Some(converter)) = (&self.rows, &self.converter) else {
            return false;
        };
        let offsets = |one: &Bounds| one.high_watermark.0 - one.log_start.0;
        let rows_max = request.bounds.iter().map(offsets).sum::<i64>() / OFFSETS_PER_ROW_MIN;
        let mut rows = memory.partitions.iter().flat_map(|one| one.prefix(ROW));
        converter.shape == request.shape
            && !memory.next.is_empty()
            && rows.nth(rows_max as usize).is_none()
    }

    /// Returns the entries at the offsets of a request. If the undo logs do not reach them, a view
    /// has its newest entries, and a table has `None`.
    pub(crate) async fn visible(&self, request: &Request) -> Result<Option<Vec<Visible>>, Error> {
        let undo = |(at, wanted): (usize, &Bounds)| {
            let own = Some(self.bounds[at]).filter(|own| own.log_start == wanted.log_start)?;
            self.undo_logs[at]
                .lock()
                .undo(wanted.high_watermark..own.high_watermark)
        };
        let overlays: Option<Vec<_>> = request.bounds.iter().enumerate().map(undo).collect();
        let bounds = match overlays {
            Some(_) => &request.bounds,
            None if request.shape.is_view => &self.bounds,
            None => return Ok(None),
        };
        let mut overlays = overlays.unwrap_or_default().into_iter();
        let mut visible = Vec::new();
        for (at, partition) in request.topic.topic_partitions().enumerate() {
            let mut overlay = overlays.next().unwrap_or_default();
            (overlay.entry(SUMMARY.into())).or_insert_with(|| self.summaries[at].clone());
            visible.push(Visible {
                partition,
                end: bounds[at].high_watermark,
                overlay,
                snapshot: self.snapshot(at).await?,
            });
        }
        Ok(Some(visible))
    }

    async fn snapshot(&self, partition: usize) -> Result<Snapshot, Error> {
        Ok(match &self.rows {
            Rows::Memory(rows) => rows.partitions[partition].snapshot(),
            Rows::Disk(copy) => copy.partitions[partition].snapshot().await?,
        })
    }

    async fn read_summaries(&mut self) -> Result<(), Error> {
        self.summaries.clear();
        for partition in 0..self.bounds.len() {
            let summary = self.snapshot(partition).await?.get(SUMMARY);
            let summary = summary.map_err(millstream_task::Error::from)?;
            // A value from the files would keep its whole block in memory.
            self.summaries.push(summary.as_deref().map(Bytes::from));
        }
        Ok(())
    }

    pub(crate) async fn close(&mut self) {
        if let Rows::Disk(copy) = std::mem::take(&mut self.rows) {
            copy.close().await;
        }
    }
}

impl Update {
    /// Applies at least the records below the offsets of the request.
    pub(crate) async fn run(&mut self, index: &mut Index) -> Result<(), Error> {
        let now = self.indexes.runtime.clock.elapsed();
        self.progress.lock().begin(now);
        let updated = self.catch_up(index).await;
        self.progress.lock().end(updated.is_err());
        updated
    }

    async fn catch_up(&mut self, index: &mut Index) -> Result<(), Error> {
        index.updated_at = None;
        if index
            .converter
            .as_ref()
            .is_none_or(|one| one.shape != self.request.shape)
        {
            index.close().await;
            self.reset_progress();
            *index = self.empty_index().await?;
        }
        self.move_bounds(index, &self.request.bounds);
        loop {
            let started = self.indexes.runtime.clock.elapsed();
            self.apply(index, started).await?;
            let applied = index.bounds.clone();
            if self.is_overtaken(index).await? {
                self.move_bounds(index, &self.present_bounds().await?);
            }
            if index.bounds == applied {
                index.read_summaries().await?;
                let ends = applied.iter().map(|one| one.high_watermark.0);
                self.progress.lock().reached = ends.sum();
                index.updated_at = Some(started);
                return Ok(());
            }
        }
    }

    async fn empty_index(&self) -> Result<Index, Error> {
        let Request {
            topic,
            shape,
            bounds,
            ..
        } = self.request.as_ref();
        let converter = Arc::new(Converter::new(
            &topic.name,
            shape.clone(),
            self.indexes.schemas.clone(),
        )?);
        let bytes =
            UNDO_BYTES_MAX.min(self.indexes.limits.memory_bytes_max / 16) / bounds.len().max(1);
        let log = |partition| {
            Arc::new(Mutex::new(UndoLog::new(
                converter.clone(),
                partition,
                bytes,
            )))
        };
        Ok(Index {
            // Files from before can be beyond the offsets of the request.
            bounds: self.present_bounds().await?,
            undo_logs: (0..topic.partitions).map(log).collect(),
            converter: Some(converter),
            ..Index::default()
        })
    }

    async fn present_bounds(&self) -> Result<Vec<Bounds>, Error> {
        let mut bounds = Vec::new();
        for partition in self.request.topic.topic_partitions() {
            bounds.push(self.indexes.topics.bounds(partition).await?);
        }
        Ok(bounds)
    }

    fn move_bounds(&self, index: &mut Index, bounds: &[Bounds]) {
        let mut may_lack_records = false;
        for (own, other) in index.bounds.iter_mut().zip(bounds) {
            may_lack_records |=
                other.leader_epoch > own.leader_epoch || other.log_start > own.log_start;
            *own = newer(*own, *other);
        }
        if may_lack_records {
            self.reset_progress();
            // A copy on disk checks the log itself.
            if !index.is_on_disk() {
                index.rows = Rows::default();
            }
        }
    }

    /// Returns whether compaction can have removed a row for a newer one beyond the index. For the
    /// same reason, no read may go back into the compacted offsets.
    async fn is_overtaken(&self, index: &Index) -> Result<bool, Error> {
        let mut is_overtaken = false;
        for (at, partition) in self.request.topic.topic_partitions().enumerate() {
            if let Some(compaction) = self.indexes.topics.compaction(partition).await? {
                index.undo_logs[at].lock().forget_before(compaction.target);
                is_overtaken |= compaction.target > index.bounds[at].high_watermark;
            }
        }
        Ok(is_overtaken)
    }

    /// Applies the records within the bounds.
    async fn apply(&mut self, index: &mut Index, started: Duration) -> Result<(), Error> {
        let indexes = self.indexes.clone();
        let bytes_max = state_bytes_on(&indexes.runtime, self.request.state_bytes)
            .max(indexes.limits.memory_bytes_max);
        let Some(copies) = indexes.disk().await else {
            if index
                .exceeded
                .is_none_or(|(limit, until)| limit != bytes_max || started >= until)
            {
                if self.apply_in_memory(index, bytes_max, false).await? {
                    return Ok(());
                }
                let now = indexes.runtime.clock.elapsed();
                index.exceeded = Some((bytes_max, now + TOO_LARGE_PAUSE));
            }
            return Err(self.too_large(bytes_max));
        };
        let small_bytes = (bytes_max / 16).min(SMALL_BYTES_MAX);
        if let Rows::Memory(memory) = &index.rows {
            let source = copy_source(
                self.request.topic.clone(),
                &self.request.purpose,
                small_bytes,
            );
            let has_copy = memory.next.is_empty() && source.has_copy(copies);
            if !has_copy && self.apply_in_memory(index, small_bytes, true).await? {
                return Ok(());
            }
            indexes.reserve(&self.request, small_bytes);
            self.reset_progress();
            index.rows = Rows::Disk(open_copy(index, copies, &source).await?);
        }
        if let Rows::Disk(copy) = &mut index.rows {
            let ends = Vec::from_iter(index.bounds.iter().map(|one| one.high_watermark));
            for ((partition, log), end) in copy.partitions.iter().zip(&index.undo_logs).zip(&ends) {
                // One partition is loaded at a time, and the caches of the others are cold.
                let is_far = end.0 - partition.next_offset().0 >= LOADED_OFFSETS_MIN;
                let mut log = log.lock();
                log.load = is_far.then_some((*end + -LOGGED_OFFSETS, small_bytes / 4 * 3));
            }
            let report = |done: i64| {
                let mut progress = self.progress.lock();
                progress.reached = progress.reached.max(done);
            };
            copy.catch_up(&ends, report).await?;
        }
        Ok(())
    }

    /// Returns false if the rows need more than `bytes_max` or than the node has free. That,
    /// or an error, leaves no rows. With `predicts`, a first build gives up as soon as that is likely.
    async fn apply_in_memory(
        &mut self,
        index: &mut Index,
        bytes_max: usize,
        predicts: bool,
    ) -> Result<bool, Error> {
        let topic = &self.request.topic;
        let mut memory = match std::mem::take(&mut index.rows) {
            Rows::Memory(memory) => memory,
            Rows::Disk(_) => MemoryRows::default(),
        };
        let is_new = memory.next.is_empty();
        for bounds in &index.bounds[memory.next.len()..] {
            memory.next.push(bounds.log_start);
            memory
                .partitions
                .push(LocalCopy::in_memory(Default::default()));
        }
        for (at, partition) in topic.topic_partitions().enumerate() {
            let end = index.bounds[at].high_watermark;
            while memory.next[at] < end {
                let from = memory.next[at];
                let read_bytes_max = self.indexes.limits.read_bytes_max;
                let fetched = self.indexes.topics.read(partition, from, read_bytes_max);
                let fetched = fetched.await?;
                // Compaction can have removed the tombstone of a row that the index has.
                if !is_new && fetched.gaps_end(from).is_some() {
                    drop(memory);
                    return Box::pin(self.apply_in_memory(index, bytes_max, predicts)).await;
                }
                self.bytes_read += fetched.batches.iter().map(bytes::Bytes::len).sum::<usize>();
                let (records, next) = decode(fetched, from)?;
                memory.next[at] = next.min(end);
                let copy = &mut memory.partitions[at];
                let growth =
                    index.undo_logs[at]
                        .lock()
                        .apply(copy, &records, from..next.min(end))?;
                memory.bytes = memory.bytes.saturating_add_signed(growth);
                let done = memory.next.iter().map(|next| next.0).sum();
                self.progress.lock().reached = done;
                let percent = self.progress.lock().percent(&self.request).max(1) as usize;
                let will_exceed = predicts
                    && is_new
                    && memory.bytes > bytes_max / SAMPLE_SHARE
                    && memory.bytes / percent * 100 > 2 * bytes_max;
                if memory.bytes > bytes_max
                    || will_exceed
                    || !self.indexes.reserve(&self.request, memory.bytes)
                {
                    self.indexes.reserve(&self.request, 0);
                    return Ok(false);
                }
                tokio::task::yield_now().await;
            }
        }
        index.rows = Rows::Memory(memory);
        Ok(true)
    }

    fn reset_progress(&self) {
        let now = self.indexes.runtime.clock.elapsed();
        self.progress.lock().begin_again(now);
    }

    fn too_large(&self, bytes_max: usize) -> Error {
        let option = if self.request.shape.is_view {
            "its option state_bytes"
        } else {
            "sql.memory.bytes"
        };
        let message = format!(
            "the index of the {} {:?} fits neither on the disk, whose free space the log needs, nor in memory, where it can have {bytes_max} bytes if the node has that much free; \
             free disk space, or raise {option} and node.memory.bytes",
            self.request.shape.noun(),
            self.request.topic.name
        );
        let kind = ErrorKind::Exhausted;
        Error::Service { kind, message }
    }
}

/// Returns the later of two states of a partition. A new leader can have an earlier end.
fn newer(own: Bounds, other: Bounds) -> Bounds {
    Bounds {
        log_start: own.log_start.max(other.log_start),
        ..std::cmp::max_by_key(own, other, |one| (one.leader_epoch, one.high_watermark))
    }
}

async fn open_copy(
    index: &Index,
    copies: &Copies,
    source: &TopicSource,
) -> Result<TopicCopy, Error> {
    let mut copy = TopicCopy::open(copies, source).await?;
    let version = index.converter.as_ref().map(|one| one.version().into());
    for (partition, log) in copy.partitions.iter_mut().zip(index.undo_logs.clone()) {
        let stored = partition.read(|copy| copy.position().map(|_| copy.get(VERSION)));
        if stored
            .await?
            .is_some_and(|stored| stored.as_ref() != Ok(&version))
        {
            partition
                .rebuild("it is damaged, or for other schemas or partitions, or of another release")
                .await?;
        }
        partition.apply_with(Arc::new(move |copy, records, offsets| {
            Ok(log.lock().apply(copy, records, offsets).map(drop)?)
        }));
    }
    Ok(copy)
}

pub(crate) fn copy_source(topic: TopicView, purpose: &str, memory_bytes: usize) -> TopicSource {
    TopicSource {
        topic,
        prefix: &[],
        purpose: purpose.to_owned(),
        memory_bytes,
    }
}
