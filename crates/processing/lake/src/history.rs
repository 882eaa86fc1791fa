//! Serves the rows of append tables as records, for deployments that start before the log.
//!
//! A row group has the rows of all partitions, so a reader decodes it once and caches it. Each
//! partition copies its next records to a buffer, which outlasts that cache if the partitions drift
//! apart. Files never change and are known by name, so no cache survives a merge or an erasure.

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
const GROUPS_BYTES_MAX: u64 = 96 << 20;
/// Total size of the buffers of a topic. Each one has room for one read at least.
const BUFFERS_BYTES: usize = 32 << 20;
/// Entries in all cached [`Spans`].
const SPANS_MAX: u64 = 200_000;
/// Memory of a record without its payload.
const RECORD_BYTES: usize = 32;

impl Lake {
    /// Returns the port through which tasks read tables.
    #[must_use]
    pub fn history(&self) -> Box<dyn History> {
        let reader = Reader {
            lake: self.clone(),
            snapshots: BTreeMap::new(),
            spans: Lru::new(SPANS_MAX),
            groups: Lru::new(GROUPS_BYTES_MAX),
            buffers: BTreeMap::new(),
        };
        Box::new(Tables(self.clone(), Mutex::new(reader)))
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
        let found = reader.find(of, &snapshot, 0, Offset::ZERO..offset).await?;
        Ok(found.is_some())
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
            reader.groups = Lru::new(GROUPS_BYTES_MAX);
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

/// The first records of a partition from the offset `from` on.
#[derive(Default)]
struct Buffer {
    from: Offset,
    file: String,
    records: Columns,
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
        let known = snapshot.files.iter().position(|it| it.name == buffer.file);
        let known = known.filter(|_| buffer.from <= from);
        if known.is_none() || buffer.records.offsets.last() < Some(&from.0) {
            let found = self.find(of, &snapshot, known.unwrap_or(0), from..end);
            let Some((file, group)) = found.await? else {
                return Ok(Some((Columns::default(), end)));
            };
            let all = self.group(of, &snapshot, file, group).await?;
            let share = bytes_max.max(BUFFERS_BYTES / of.topic.partitions.unsigned_abs() as usize);
            buffer = Buffer {
                from,
                file: file.name.clone(),
                records: part(&all[&of.partition.partition], from..end, share),
            };
        }
        let records = part(&buffer.records, from..end, bytes_max);
        let next = records.offsets.last().map_or(end, |last| Offset(last + 1));
        if next < end {
            self.buffers.insert(of.partition, buffer);
        }
        Ok(Some((records, next)))
    }

    /// Returns the first row group after `skipped` files whose span overlaps `offsets`.
    async fn find<'a>(
        &mut self,
        of: &HistoryOf,
        snapshot: &'a Snapshot,
        skipped: usize,
        offsets: Range<Offset>,
    ) -> Result<Option<(&'a File, usize)>, Error> {
        let overlaps = |span: &(i64, i64)| span.0 < offsets.end.0 && offsets.start.0 <= span.1;
        let index = of.partition.partition.0;
        let has_partition = |span: &(i64, i64)| (span.0..=span.1).contains(&i64::from(index));
        for file in &snapshot.files[skipped..] {
            if file.bounds.get(OFFSET).is_none_or(overlaps)
                && file.bounds.get(PARTITION).is_none_or(has_partition)
            {
                let groups = self.spans(of, snapshot, file).await?;
                let is_wanted = |group: &Spans| group.0.get(&index).is_some_and(overlaps);
                if let Some(group) = groups.iter().position(is_wanted) {
                    return Ok(Some((file, group)));
                }
            }
        }
        Ok(None)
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
        let records = Arc::new(decoded.await?.1);
        let bytes = GROUPS_BYTES_MAX.min(records.values().map(size).sum::<usize>() as u64);
        self.groups.insert(key, records.clone(), bytes);
        Ok(records)
    }

    async fn open(&self, of: &HistoryOf, file: &File) -> Result<(Folder, Verified), Error> {
        let folder = Folder::new(&self.lake, &table_id(of));
        let opened = Verified::open(&folder, folder.name_in(&file.name)?, file.bytes).await?;
        Ok((folder, opened))
    }
}

/// First and last offset of each partition in a row group. Its statistics mix the partitions.
#[derive(Default)]
struct Spans(BTreeMap<i32, (i64, i64)>);

impl Visitor for Spans {
    fn visit(&mut self, _: i64, batch: &RecordBatch) -> Result<(), Error> {
        let partitions = batch.column(0).as_primitive::<Int32Type>().values();
        let offsets = batch.column(1).as_primitive::<Int64Type>().values();
        for (partition, offset) in partitions.iter().zip(offsets) {
            self.0.entry(*partition).or_insert((*offset, *offset)).1 = *offset;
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

/// Copies the first records within `offsets`, up to the one that reaches `bytes_max`.
fn part(all: &Columns, offsets: Range<Offset>, bytes_max: usize) -> Columns {
    let index = |offset: Offset| all.offsets.partition_point(|one| *one < offset.0);
    let mut part = Columns::default();
    for at in index(offsets.start)..index(offsets.end) {
        part.push_from(all, at);
        if size(&part) >= bytes_max {
            break;
        }
    }
    part
}

fn size(records: &Columns) -> usize {
    records.payload_bytes() + records.len() * RECORD_BYTES
}

fn table_id(of: &HistoryOf) -> TableId {
    TableId {
        topic: of.topic.name.clone(),
        topic_id: of.topic.id,
    }
}
