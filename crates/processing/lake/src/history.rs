//! Serves the rows of append tables as records, for deployments that start before the log.
//!
//! A row group has the rows of all partitions, so a reader decodes it once and caches it. Each
//! partition copies its next records to a buffer, which outlasts that cache if the partitions drift
//! apart. Files never change and are known by name, so no cache survives a merge or an erasure.
//!
//! With `lake.partition.by`, the next offset can be in any file. A buffer then takes its records
//! from all row groups that overlap its offsets, and sorts them.

mod buffer;

use self::buffer::{Buffer, RECORD_BYTES, size, sort};
use crate::checksums::Verified;
use crate::folder::Folder;
use crate::scan::{Visitor, metadata};
use crate::{Error, File, Lake, Snapshot, TableId, raw};
use arrow::array::{AsArray, RecordBatch};
use arrow::datatypes::{Int32Type, Int64Type};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_schema::layout::{OFFSET, PARTITION};
use millstream_store::Lru;
use millstream_task::{Error as TaskError, History, HistoryOf};
use millstream_types::{Offset, PartitionIndex, TopicId, TopicPartition};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Time after which a reader notices a commit, such as an erasure.
const SNAPSHOT_AGE_MAX: Duration = Duration::from_secs(1);
const GROUPS_BYTES_MAX: usize = 96 << 20;
/// Total size of the buffers of a topic. Each one has room for one read at least.
const BUFFERS_BYTES: usize = 32 << 20;
/// Offsets that a buffer can need. Files beyond them are not opened yet.
const BUFFER_OFFSETS_MAX: i64 = (BUFFERS_BYTES / RECORD_BYTES) as i64;
/// Size of the files after which a buffer takes only row groups that overlap its earlier ones.
const SOURCES_BYTES: u64 = 1 << 20;
/// Entries in all cached [`Spans`].
const SPANS_MAX: u64 = 1_000_000;
/// Memory of a partition in a cached row group, without its records.
const COLUMNS_BYTES: usize = 1024;

impl Lake {
    /// Returns the port through which tasks read tables.
    #[must_use]
    pub fn history(&self) -> Box<dyn History> {
        let reader = Reader {
            lake: self.clone(),
            snapshots: BTreeMap::new(),
            spans: Lru::new(SPANS_MAX),
            groups: Lru::new(self.groups_bytes_max()),
            buffers: BTreeMap::new(),
        };
        Box::new(Tables(self.clone(), Mutex::new(reader)))
    }

    fn groups_bytes_max(&self) -> u64 {
        self.0.runtime.memory.size().scale(GROUPS_BYTES_MAX) as u64
    }
}

/// The lock is held during a read, so that the partitions do not decode one row group together.
struct Tables(Lake, Mutex<Reader>);

#[async_trait]
impl History for Tables {
    fn open(&self) -> Box<dyn History> {
        self.0.history()
    }

    async fn start(&self, of: &HistoryOf) -> Result<Option<Offset>, TaskError> {
        let snapshot = self.1.lock().await.snapshot(of).await?;
        Ok(snapshot.map(|snapshot| served(&snapshot, of).start))
    }

    async fn has_row_before(&self, of: &HistoryOf, offset: Offset) -> Result<bool, TaskError> {
        let mut reader = self.1.lock().await;
        let Some(snapshot) = reader.snapshot(of).await? else {
            return Ok(false);
        };
        let found = reader
            .find(of, &snapshot, 0, &mut (Offset::ZERO..offset))
            .await?;
        Ok(!found.is_empty())
    }

    async fn erased_to(&self, of: &HistoryOf) -> Result<Offset, TaskError> {
        let snapshot = self.1.lock().await.snapshot(of).await?;
        let erased_to = |it: Arc<Snapshot>| {
            Some(
                it.progress
                    .partitions
                    .get(&of.partition.partition)?
                    .erased_to,
            )
        };
        Ok(snapshot.and_then(erased_to).unwrap_or(Offset::ZERO))
    }

    async fn read(
        &self,
        of: &HistoryOf,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Option<(Columns, Offset)>, TaskError> {
        let mut reader = self.1.lock().await;
        let mut read = reader.read(of, from, bytes_max).await;
        if let Err(Error::Damaged { .. }) = read {
            // A merge can have replaced the file.
            reader.snapshots.clear();
            read = reader.read(of, from, bytes_max).await;
        }
        if reader.buffers.is_empty() {
            reader.groups = Lru::new(self.0.groups_bytes_max());
        }
        Ok(read?)
    }
}

struct Reader {
    lake: Lake,
    snapshots: BTreeMap<TopicId, (Duration, Option<Arc<Snapshot>>)>,
    /// The spans of each row group of a file.
    spans: Lru<String, Arc<Vec<Spans>>>,
    groups: Lru<(String, usize), Arc<Records>>,
    buffers: BTreeMap<TopicPartition, Buffer>,
}

type Records = BTreeMap<PartitionIndex, Columns>;

/// A row group with records for the buffer of one partition.
#[derive(Clone, Copy)]
struct Source<'a> {
    partition: TopicPartition,
    file: &'a File,
    group: usize,
    /// Least and greatest offset of the partition in the group.
    span: (i64, i64),
}

/// The read for which buffers are filled.
struct Fill<'a> {
    of: &'a HistoryOf,
    snapshot: &'a Arc<Snapshot>,
    /// Size of one buffer.
    share: usize,
}

impl Reader {
    async fn snapshot(&mut self, of: &HistoryOf) -> Result<Option<Arc<Snapshot>>, Error> {
        let now = self.lake.0.runtime.clock.elapsed();
        if let Some((at, known)) = self.snapshots.get(&of.topic.id)
            && now < *at + SNAPSHOT_AGE_MAX
        {
            let position = known
                .as_ref()
                .and_then(|it| it.progress.partitions.get(&of.partition.partition));
            if position.map_or(Offset::ZERO, |it| it.next) >= of.log_start {
                return Ok(known.clone());
            }
        }
        let snapshot = self.lake.snapshot(&table_id(of)).await?;
        let snapshot = snapshot.map(|it| it.since(&of.topic.beginning));
        self.snapshots.insert(of.topic.id, (now, snapshot.clone()));
        Ok(snapshot)
    }

    async fn read(
        &mut self,
        of: &HistoryOf,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Option<(Columns, Offset)>, Error> {
        let snapshot = self.snapshot(of).await?;
        let mut buffer = self.buffers.remove(&of.partition).unwrap_or_default();
        let Some(snapshot) = snapshot.filter(|it| served(it, of).contains(&from)) else {
            return Ok(None);
        };
        let end = served(&snapshot, of).end;
        let is_source = |file: &File| buffer.files.contains(&file.name);
        let live = snapshot.files.iter().filter(|file| is_source(file)).count();
        let is_valid = live == buffer.files.len() && buffer.offsets.start <= from;
        if !is_valid || buffer.records.offsets.last() < Some(&from.0) {
            let passed = snapshot.files.iter().position(is_source);
            let skipped = passed
                .filter(|_| is_valid && snapshot.is_ordered)
                .unwrap_or(0);
            buffer = Buffer::new(from..end);
            let sources = self
                .find(of, &snapshot, skipped, &mut buffer.offsets)
                .await?;
            let buffers_bytes = self.lake.0.runtime.memory.size().scale(BUFFERS_BYTES);
            let share = bytes_max.max(buffers_bytes / of.topic.partitions.unsigned_abs() as usize);
            buffer = self
                .fill(
                    Fill {
                        of,
                        snapshot: &snapshot,
                        share,
                    },
                    buffer,
                    sources,
                )
                .await?;
        }
        let records = buffer.read(from..end, bytes_max);
        let next = buffer.next;
        if next < end {
            self.buffers.insert(of.partition, buffer);
        }
        Ok(Some((records, next)))
    }

    /// Fills a new buffer from its `sources`.
    ///
    /// Overlapping row groups can exceed the cache together. So the half-read buffers of the other
    /// partitions are filled in the same round, which decodes each group once for all of them.
    async fn fill<'a>(
        &mut self,
        Fill {
            of,
            snapshot,
            share,
        }: Fill<'a>,
        buffer: Buffer,
        mut sources: Vec<Source<'a>>,
    ) -> Result<Buffer, Error> {
        let mut buffers = BTreeMap::from([(of.partition, buffer)]);
        let is_due = |partition: &TopicPartition, other: &mut Buffer| {
            sources.len() > 1 && partition.topic == of.topic.id && other.is_half_read()
        };
        for (partition, old) in Vec::from_iter(self.buffers.extract_if(.., is_due)) {
            let position = snapshot.progress.partitions.get(&partition.partition);
            let mut new = Buffer::new(old.next..position.map_or(old.next, |it| it.next));
            let other = HistoryOf {
                partition,
                topic: of.topic.clone(),
                ..*of
            };
            sources.extend(self.find(&other, snapshot, 0, &mut new.offsets).await?);
            buffers.insert(partition, new);
        }
        sources.sort_by_key(|source| (&source.file.name, source.group));
        let mut groups = Vec::from_iter(
            sources.chunk_by(|a, b| (&a.file.name, a.group) == (&b.file.name, b.group)),
        );
        // Early groups lower the ends of the buffers, and so make later ones unnecessary.
        let distance = |it: &Source<'_>| Offset(it.span.0) - buffers[&it.partition].next;
        groups.sort_by_cached_key(|sources| sources.iter().map(distance).min());
        for source in groups.concat() {
            if let Some(buffer) = buffers.get_mut(&source.partition)
                && source.span.0 < buffer.offsets.end.0
            {
                let all = self.group(of, snapshot, source.file, source.group).await?;
                buffer.add(&source.file.name, &all[&source.partition.partition], share);
            }
        }
        for buffer in buffers.values_mut() {
            buffer.trim(share);
        }
        let own = buffers.remove(&of.partition).unwrap_or_default();
        self.buffers.append(&mut buffers);
        Ok(own)
    }

    /// Lowers the end of `offsets` to those that one buffer reads, and returns all row groups after
    /// `skipped` files that overlap them.
    async fn find<'a>(
        &mut self,
        of: &HistoryOf,
        snapshot: &'a Snapshot,
        skipped: usize,
        offsets: &mut Range<Offset>,
    ) -> Result<Vec<Source<'a>>, Error> {
        let partition = of.partition;
        let index = partition.partition.0;
        let has_partition = |span: &(i64, i64)| (span.0..=span.1).contains(&i64::from(index));
        let mut sources = Vec::new();
        for file in &snapshot.files[skipped..] {
            let Range { start, end } = *offsets;
            let overlaps = |span: &(i64, i64)| span.0 < end.0 && start.0 <= span.1;
            if !file.bounds.get(OFFSET).is_none_or(overlaps)
                || !file.bounds.get(PARTITION).is_none_or(has_partition)
            {
                continue;
            }
            for (group, spans) in self.spans(of, snapshot, file).await?.iter().enumerate() {
                let Some(span) = spans.0.get(&index).copied().filter(overlaps) else {
                    continue;
                };
                sources.push(Source {
                    partition,
                    file,
                    group,
                    span,
                });
                if snapshot.is_ordered {
                    offsets.end = end.min(Offset(span.1 + 1));
                    return Ok(sources);
                }
                offsets.end = offsets
                    .end
                    .min(start.max(Offset(span.0)) + BUFFER_OFFSETS_MAX);
            }
        }
        end_at_gap(&mut sources, offsets);
        Ok(sources)
    }

    async fn spans(
        &mut self,
        of: &HistoryOf,
        snapshot: &Snapshot,
        file: &File,
    ) -> Result<Arc<Vec<Spans>>, Error> {
        if let Some(known) = self.spans.get(&file.name) {
            return Ok(known);
        }
        let all = snapshot.stored_schema()?;
        let columns = Arc::new(all.project(&[all.index_of(PARTITION)?, all.index_of(OFFSET)?])?);
        let (folder, opened) = self.open(of, file).await?;
        let mut groups = Vec::new();
        for group in 0..metadata(&opened)?.num_row_groups() {
            let spans = folder.scan_group(&opened, Some(group), &columns, Spans::default());
            groups.push(spans.await?);
        }
        let size = groups.iter().map(|group| group.0.len() as u64 + 10).sum();
        let groups = Arc::new(groups);
        self.spans.insert(file.name.clone(), groups.clone(), size);
        Ok(groups)
    }

    async fn group(
        &mut self,
        of: &HistoryOf,
        snapshot: &Arc<Snapshot>,
        file: &File,
        group: usize,
    ) -> Result<Arc<Records>, Error> {
        let key = (file.name.clone(), group);
        if let Some(known) = self.groups.get(&key) {
            return Ok(known);
        }
        let columns = raw::record_columns(snapshot.stored_schema()?.as_ref());
        let (folder, opened) = self.open(of, file).await?;
        let decoded = Decoded(snapshot.clone(), Records::new());
        let decoded = folder.scan_group(&opened, Some(group), &columns, decoded);
        let mut records = decoded.await?.1;
        records.values_mut().for_each(sort);
        let records = Arc::new(records);
        let bytes = (group_bytes(&records) as u64).min(self.lake.groups_bytes_max());
        self.groups.insert(key, records.clone(), bytes);
        Ok(records)
    }

    async fn open(&self, of: &HistoryOf, file: &File) -> Result<(Folder, Verified), Error> {
        let folder = Folder::new(&self.lake, &table_id(of));
        let opened = Verified::open(&folder, folder.name_in(&file.name)?, file.bytes).await?;
        Ok((folder, opened))
    }
}

/// Least and greatest offset of each partition in a row group. Its statistics mix the partitions.
#[derive(Default)]
struct Spans(BTreeMap<i32, (i64, i64)>);

impl Visitor for Spans {
    fn visit(&mut self, _: i64, batch: &RecordBatch) -> Result<(), Error> {
        let partitions = batch.column(0).as_primitive::<Int32Type>().values();
        let offsets = batch.column(1).as_primitive::<Int64Type>().values();
        for (partition, offset) in partitions.iter().zip(offsets) {
            let span = self.0.entry(*partition).or_insert((*offset, *offset));
            *span = (span.0.min(*offset), span.1.max(*offset));
        }
        Ok(())
    }
}

struct Decoded(Arc<Snapshot>, Records);

impl Visitor for Decoded {
    fn visit(&mut self, _: i64, batch: &RecordBatch) -> Result<(), Error> {
        for run in raw::records(batch, &self.0.progress)? {
            let all = self.1.entry(run.partition).or_default();
            (0..run.records.len()).for_each(|at| all.push_from(&run.records, at));
        }
        Ok(())
    }
}

/// Returns the offsets that are read from the table. The log continues at their end.
fn served(snapshot: &Snapshot, of: &HistoryOf) -> Range<Offset> {
    let mut end = of.log_start;
    let position = snapshot.progress.partitions.get(&of.partition.partition);
    let Some(position) = position.filter(|position| position.next >= end) else {
        return end..end;
    };
    if of.is_whole {
        end = end.max(position.erased_to);
    }
    position.raw_start().max(position.whole_from).min(end)..end
}

/// Ends `offsets` before the first row group that can be read later without a second read of
/// another. Otherwise a partition with few records would decode the whole table for one buffer.
fn end_at_gap(sources: &mut Vec<Source<'_>>, offsets: &mut Range<Offset>) {
    sources.sort_by_key(|source| source.span);
    let mut bytes = 0;
    let mut last = i64::MIN;
    for source in &*sources {
        if bytes >= SOURCES_BYTES && source.span.0 > last {
            offsets.end = offsets.end.min(Offset(source.span.0));
        }
        bytes += source.file.bytes;
        last = last.max(source.span.1);
    }
    sources.retain(|source| source.span.0 < offsets.end.0);
}

fn group_bytes(records: &Records) -> usize {
    records.values().map(|one| size(one) + COLUMNS_BYTES).sum()
}

fn table_id(of: &HistoryOf) -> TableId {
    TableId {
        topic: of.topic.name.clone(),
        topic_id: of.topic.id,
    }
}
