//! Replaces the results of a view that is computed again. The new results are staged in the
//! changelog until they have caught up. One transaction then writes their difference from the old
//! results, so that readers never see a partial result.
//!
//! The difference is a merge of both sets in the order of their keys. A large set is a local copy.
//!
//! After columns were renamed, the new results are the old ones with other names.

use super::changelog::{self, Changes, RangeReader, STAGED};
use super::outputs::Results;
use super::task::StatefulTask;
use super::view::View;
use super::{ColumnNames, halt};
use crate::context::Halt;
use crate::{Copies, Error, REPEAT_HEADER, TopicCopy, TopicSource, TopicView};
use millstream_local_copy::Bytes;
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::iter::Peekable;
use std::sync::Arc;
use std::time::Duration;

/// Size of the rows that one step reads, or compares and writes. The allocator keeps larger buffers
/// once for each thread.
const STEP_BYTES: usize = 1 << 20;
/// Estimated memory of a row without its key and value. It is also the cost of writing a record.
const ROW_BYTES: usize = 96;
/// Maximum memory of one set of rows, unless the disk has no room for it.
const SMALL_BYTES_MAX: usize = 32 << 20;
/// Rate that the timeout of the transaction allows for.
const WRITE_BYTES_PER_SECOND: usize = 1 << 20;
/// The ordinary timeout covers a difference that takes less time than this.
const WRITE_TIME_MIN: Duration = Duration::from_secs(10);

/// Timestamp of a record that gets the time of its write.
const NO_TIMESTAMP: i64 = -1;

type Row = Result<(Bytes, Bytes), Error>;
type Sorted = Peekable<Box<dyn Iterator<Item = Row> + Send>>;

/// The old or the new results.
enum Rows {
    Memory(Arc<[(Bytes, Bytes)]>),
    Disk(TopicCopy),
}

/// The old and the new rows that are not compared yet.
struct Comparison {
    old: Sorted,
    new: Sorted,
}

/// The difference in one range of keys.
#[derive(Default)]
struct Step {
    deleted: Columns,
    changed: Columns,
    new_keys: Vec<Vec<u8>>,
}

impl StatefulTask<'_, View> {
    /// Writes the rows of the output topic again if they have other column names than the plan.
    /// The transaction must be empty before.
    pub(super) async fn rename_columns(&self) -> Result<(), Halt> {
        let last = self.store.committed.as_ref();
        if self.mode.results == Results::Old
            || last.is_none_or(|it| it.names_id == self.plan.names.id)
        {
            return Ok(());
        }
        self.write_difference().await
    }

    /// Returns the id of the names for the next checkpoint. Staged results can have the names of
    /// several plans, so their id never returns to 0.
    pub(super) fn names_id(&self) -> i32 {
        match &self.store.committed {
            Some(last) if self.mode.results == Results::Old => {
                last.names_id.max(self.plan.names.id)
            }
            _ => self.plan.names.id,
        }
    }

    /// Writes the difference between the committed staged results and the output topic, and deletes
    /// the staged results. The transaction must be empty before.
    pub(super) async fn write_difference(&self) -> Result<(), Halt> {
        let (old, new) = tokio::select! {
            biased;
            () = self.runner.shutdown.requested() => return Err(Halt::Stopped),
            rows = self.old_and_new_rows() => rows.map_err(halt)?,
        };
        let written = self.write_rows(&old, new.as_ref().unwrap_or(&old)).await;
        // The next attempt continues with the copies.
        if !matches!(written, Err(Halt::Aborted(_))) {
            for rows in [Some(old), new] {
                if let Some(Rows::Disk(copy)) = rows {
                    copy.remove().await;
                }
            }
        }
        written
    }

    async fn write_rows(&self, old: &Rows, new: &Rows) -> Result<(), Halt> {
        let mut bytes = 0;
        let mut has_deletions = false;
        let is_staged = self.mode.results == Results::Old;
        let names = (!is_staged || self.names_id() != 0).then_some(&self.plan.names);
        let mut comparison = Comparison::of(old, new, names).await?;
        while let Some(step) = self.step(&mut comparison).await? {
            bytes += step.bytes();
            has_deletions |= !step.deleted.is_empty();
        }
        self.allow_time_for(bytes).await.map_err(halt)?;
        // Deletions come first, because a reader can have a unique index on other columns.
        comparison = Comparison::of(old, new, names).await?;
        while has_deletions && let Some(step) = self.step(&mut comparison).await? {
            self.write_checked(&step.deleted).await?;
        }
        comparison = Comparison::of(old, new, names).await?;
        while let Some(step) = self.step(&mut comparison).await? {
            self.write_checked(&step.changed).await?;
            let mut changes = Changes::new(self.job.context.runtime.clock.now());
            for key in step.new_keys.iter().filter(|_| is_staged) {
                changes.push(STAGED, key, None);
            }
            self.store.append(&self.transaction, changes).await?;
        }
        Ok(())
    }

    /// Runs a step of the comparison on a compute thread. `slot` is empty after the last one.
    async fn step(&self, slot: &mut Option<Comparison>) -> Result<Option<Step>, Halt> {
        let Some(mut comparison) = slot.take() else {
            return Ok(None);
        };
        let compute = &self.job.context.runtime.compute;
        // A row that only has other names is no new event.
        let mark = (self.mode.results != Results::Old).then_some(REPEAT_HEADER);
        let stepped = compute.run(async move {
            let step = comparison.step(mark);
            let has_more = comparison.old.peek().is_some() || comparison.new.peek().is_some();
            (step, has_more.then_some(comparison))
        });
        let (step, rest) = stepped
            .await
            .map_err(|lost| Error::new(ErrorKind::Internal, lost.to_string()))?;
        *slot = rest;
        step.map(Some).map_err(halt)
    }

    /// Extends the timeout of the transaction for a large difference.
    async fn allow_time_for(&self, bytes: usize) -> Result<(), Error> {
        let time = Duration::from_secs((bytes / WRITE_BYTES_PER_SECOND) as u64);
        if time < WRITE_TIME_MIN {
            return Ok(());
        }
        let timeout = self.transaction.extend_timeout(time).await?;
        let view = &self.job.key.name;
        tracing::info!(view, bytes, ?timeout, "replacing the rows of a view");
        // The new producer would hide that another run has fenced this one and committed.
        let (_, last) = changelog::last_checkpoint(&self.job.context, &self.job.key).await?;
        if last == self.store.committed {
            return Ok(());
        }
        let message = format!("another run of {view:?} has committed");
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    /// Returns the rows of the output topic, and the staged ones if the view was computed again.
    async fn old_and_new_rows(&self) -> Result<(Rows, Option<Rows>), Error> {
        let context = &self.job.context;
        let RangeReader { input, range } = changelog::open(context, &self.job.key).await?;
        let topic = TopicView {
            id: input.partition.topic,
            name: input.topic,
            partitions: 1,
            configs: BTreeMap::new(),
            beginning: millstream_types::Beginning::default(),
        };
        let new = match self.mode.results {
            Results::Old => Some(self.read_rows(topic, STAGED, &[range.end]).await?),
            Results::Current | Results::Partial => None,
        };
        let Some(topic) = context.topics.topic(&self.plan.outputs[0].topic) else {
            return Ok((Rows::Memory(Arc::default()), new));
        };
        let mut ends = Vec::new();
        for partition in topic.topic_partitions() {
            ends.push(context.topics.settled_offsets(partition).await?.end);
        }
        Ok((self.read_rows(topic, &[], &ends).await?, new))
    }

    /// Returns the current rows below `ends` whose key starts with `prefix`.
    async fn read_rows(
        &self,
        topic: TopicView,
        prefix: &'static [u8],
        ends: &[Offset],
    ) -> Result<Rows, Error> {
        let limit = self.store.call(|it| Some(it.disk()?.results_bytes_max()));
        let limit = limit.await?.unwrap_or(usize::MAX);
        let size = self.job.context.runtime.memory.size();
        let source = TopicSource {
            topic,
            prefix,
            purpose: "replacement".to_owned(),
            memory_bytes: (limit / 32).min(size.scale(SMALL_BYTES_MAX)),
        };
        let copies = Copies::new(&self.job.context);
        if !copies.has_room().await {
            return self.read_small(&source, ends, limit).await?.ok_or_else(|| {
                let message = format!(
                    "the old or the new rows of {:?} need more than {limit} bytes of memory for their comparison, and the disk has no room for them; free disk space or raise its option state_bytes, and resume",
                    self.job.key.name
                );
                Error::new(ErrorKind::Invalid, message)
            });
        }
        if !source.has_copy(&copies)
            && let Some(rows) = self.read_small(&source, ends, source.memory_bytes).await?
        {
            return Ok(rows);
        }
        let mut copy = TopicCopy::open(&copies, &source).await?;
        copy.catch_up(ends, |_| {}).await?;
        Ok(Rows::Disk(copy))
    }

    /// Reads the rows into memory. Returns `None` if they need more than `bytes_max`.
    async fn read_small(
        &self,
        source: &TopicSource,
        ends: &[Offset],
        bytes_max: usize,
    ) -> Result<Option<Rows>, Error> {
        let mut rows: BTreeMap<Bytes, Bytes> = BTreeMap::new();
        let mut bytes = 0;
        for (partition, end) in source.topic.topic_partitions().zip(ends) {
            let name = source.topic.name.clone();
            let mut reader = RangeReader::new(name, partition, Offset::ZERO..*end);
            reader.input.bytes_max = STEP_BYTES;
            while let Some(records) = reader.read(&self.job.context).await? {
                for (key, value) in records.keys.iter().zip(records.values.iter()) {
                    let Some(key) = key.and_then(|key| key.strip_prefix(source.prefix)) else {
                        continue;
                    };
                    let old = match value {
                        Some(value) => rows.insert(key.into(), value.into()),
                        None => rows.remove(key),
                    };
                    let size = |value: &[u8]| key.len() + value.len() + ROW_BYTES;
                    bytes = bytes + value.map_or(0, size) - old.as_deref().map_or(0, size);
                }
                if bytes > bytes_max {
                    return Ok(None);
                }
                tokio::task::yield_now().await;
            }
        }
        Ok(Some(Rows::Memory(rows.into_iter().collect())))
    }
}

impl Rows {
    async fn sorted(&self) -> Result<Sorted, Halt> {
        let rows: Box<dyn Iterator<Item = Row> + Send> = match self {
            Self::Memory(rows) => {
                let rows = rows.clone();
                Box::new((0..rows.len()).map(move |at| Ok(rows[at].clone())))
            }
            Self::Disk(copy) => Box::new(copy.rows(&[]).await.map_err(halt)?),
        };
        Ok(rows.peekable())
    }
}

impl Comparison {
    async fn of(old: &Rows, new: &Rows, names: Option<&ColumnNames>) -> Result<Option<Self>, Halt> {
        let old = old.sorted().await?;
        let mut new = new.sorted().await?;
        if let Some(names) = names.cloned() {
            let rename = move |row: Row| -> Row {
                let (key, value) = row?;
                Ok((key, names.apply(&value)?.as_slice().into()))
            };
            let renamed: Box<dyn Iterator<Item = Row> + Send> = Box::new(new.map(rename));
            new = renamed.peekable();
        }
        Ok(Some(Self { old, new }))
    }

    /// Compares the next rows. Changed ones get the header `mark`.
    fn step(&mut self, mark: Option<&str>) -> Result<Step, Error> {
        let mut step = Step::default();
        let mut bytes = 0;
        while bytes < STEP_BYTES {
            let order = match (self.old.peek(), self.new.peek()) {
                (None, None) => break,
                (Some(Ok((old, _))), Some(Ok((new, _)))) => old.cmp(new),
                // An error is taken at once.
                _ => Ordering::Equal,
            };
            let old = self.old.next_if(|_| order.is_le()).transpose()?;
            let new = self.new.next_if(|_| order.is_ge()).transpose()?;
            for (key, value) in old.iter().chain(&new) {
                bytes += key.len() + value.len() + ROW_BYTES;
            }
            if let Some((key, value)) = &new {
                if old != new {
                    let header = mark.map(|name| (name, Some(&b""[..])));
                    step.changed
                        .push(NO_TIMESTAMP, Some(&key[..]), Some(&value[..]), header);
                }
                step.new_keys.push(key.to_vec());
            } else if let Some((key, _)) = &old {
                step.deleted.push(NO_TIMESTAMP, Some(&key[..]), None, []);
            }
        }
        Ok(step)
    }
}

impl Step {
    /// Returns the cost of writing it.
    fn bytes(&self) -> usize {
        let records = self.deleted.len() + self.changed.len() + self.new_keys.len();
        let keys: usize = self.new_keys.iter().map(Vec::len).sum();
        records * ROW_BYTES + keys + self.deleted.payload_bytes() + self.changed.payload_bytes()
    }
}

/// Adds results to the changelog records of a transaction.
pub(super) fn stage(results: &Columns, changes: &mut Changes) {
    for (key, value) in results.keys.iter().zip(results.values.iter()) {
        changes.push(STAGED, key.unwrap_or_default(), value);
    }
}
