//! A backfill reads records that retention has deleted from the log, and takes them from the
//! topic's Iceberg table.
//!
//! The records keep their offsets, so the offset stays the only position of a task. Each read
//! chooses between table and log again, because retention goes on meanwhile.

use super::{Batch, Input};
use crate::output::handle::TaskHandle;
use crate::{Error, TopicView, Topics};
use async_trait::async_trait;
use millstream_record::Columns;
use millstream_types::{ErrorKind, Offset, TopicId, TopicPartition};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Port that reads the rows of a topic's Iceberg table as records, for a backfill. An instance has
/// the buffers of one reader, so each reader calls [`Self::open`] for its own.
#[async_trait]
pub trait History: Send + Sync + 'static {
    /// Returns an instance for another reader.
    fn open(&self) -> Box<dyn History>;

    /// Returns the offset from which table and log together have every record that is not erased,
    /// or `None` without a table.
    async fn start(&self, of: &HistoryOf) -> Result<Option<Offset>, Error>;

    /// Returns whether the table has a row before `offset`.
    async fn has_row_before(&self, of: &HistoryOf, offset: Offset) -> Result<bool, Error>;

    /// Returns the offset after the last row that was erased in the table, or zero.
    async fn erased_to(&self, of: &HistoryOf) -> Result<Offset, Error>;

    /// Returns about `bytes_max` of records, and the offset after them. Returns `None` if the log
    /// must serve `from`, or if the table can lack a record from there on.
    async fn read(
        &self,
        of: &HistoryOf,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Option<(Columns, Offset)>, Error>;
}

/// A partition whose history is read.
pub struct HistoryOf {
    /// Its topic.
    pub topic: TopicView,
    /// The partition.
    pub partition: TopicPartition,
    /// First offset of its log.
    pub log_start: Offset,
    /// Set for a reader of the whole history, which must not get erased records from the log.
    pub is_whole: bool,
}

/// The starts of a deployment in the inputs that it may read from their tables.
#[derive(Debug, Clone, Default)]
pub struct Starts {
    /// These inputs, with true for each one whose whole history it reads.
    pub inputs: BTreeMap<String, bool>,
    /// First offsets that the results of a view contain, by partition. A missing one is zero.
    pub offsets: BTreeMap<TopicId, Vec<Offset>>,
    /// Set if the deployment fails rather than start after `offsets`.
    pub are_required: bool,
}

impl Starts {
    /// Returns the entry of a partition in `offsets`, or its beginning if that is later.
    #[must_use]
    pub fn offset(&self, partition: TopicPartition, beginning: Offset) -> Offset {
        let index = partition.partition.0.unsigned_abs() as usize;
        let all = self.offsets.get(&partition.topic);
        let stored = all.and_then(|all| all.get(index));
        stored.map_or(beginning, |offset| beginning.max(*offset))
    }
}

/// The access of one deployment to the history of its inputs.
pub struct Backfill {
    /// Port to the log.
    pub topics: Arc<dyn Topics>,
    /// Starts of the deployment.
    pub starts: Starts,
    tables: Option<Box<dyn History>>,
    /// Partitions that were read to their ends. An outage of the store does not stop them.
    live: Mutex<BTreeSet<TopicPartition>>,
    /// Partitions that start at [`Self::earliest`], and not at a stored position.
    begun: Mutex<BTreeSet<TopicPartition>>,
}

impl Backfill {
    /// Without `tables`, it knows only the log.
    #[must_use]
    pub fn new(topics: Arc<dyn Topics>, starts: Starts, tables: Option<Box<dyn History>>) -> Self {
        Self {
            topics,
            starts,
            tables,
            live: Mutex::default(),
            begun: Mutex::default(),
        }
    }

    /// Returns the offset at which a new computation starts.
    ///
    /// # Errors
    /// Those of log and table, and `Invalid` if a whole history is deleted and has no table.
    pub async fn earliest(&self, partition: TopicPartition) -> Result<Offset, Error> {
        let bounds = self.topics.bounds(partition).await?;
        let log_start = bounds.log_start;
        if self.tables.is_some() {
            self.begun.lock().insert(partition);
        }
        let wanted = self.starts.offset(partition, bounds.beginning);
        let Some(of) = self.history(partition, wanted, log_start) else {
            return Ok(log_start);
        };
        let is_compacted = self.topics.compaction(partition).await?.is_some();
        let start = match self.tables.as_deref().filter(|_| !is_compacted) {
            Some(tables) => tables.start(&of).await.map_err(|it| unreadable(&of, &it))?,
            None => None,
        };
        match start {
            Some(start) if of.is_whole => Ok(start),
            Some(start) => Ok(start.max(wanted)),
            None if of.is_whole && (is_compacted || bounds.is_truncated()) => {
                let name = &of.topic.name;
                let message = format!(
                    "{name:?} has no history, which needs an Iceberg table (lake.enable), a topic that is not compacted, and this version on all nodes; see `millstream lake status {name}`, or start at the earliest record of the topic itself"
                );
                Err(Error::new(ErrorKind::Invalid, message))
            }
            None => Ok(log_start),
        }
    }

    /// See [`History::erased_to`]. It is zero on a node without tables.
    ///
    /// # Errors
    /// Those of the table.
    pub async fn erased_to(&self, of: &HistoryOf) -> Result<Offset, Error> {
        match self.tables.as_deref() {
            Some(tables) => tables.erased_to(of).await.map_err(|it| unreadable(of, &it)),
            None => Ok(Offset::ZERO),
        }
    }

    /// Returns the initial offset of a view or of a table in the state.
    pub(crate) async fn required_start(
        &self,
        name: &str,
        partition: TopicPartition,
    ) -> Result<Offset, Error> {
        let start = self.earliest(partition).await?;
        let beginning = self.beginning(name, partition);
        if self.starts.are_required && start > self.starts.offset(partition, beginning) {
            let message = format!(
                "{name}-{} has lost records before offset {start}, which the new rows would lack; to accept that, run the statement with OR REPLACE and WITH (allow_history_loss = true)",
                partition.partition
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        Ok(start)
    }

    /// Describes the rows of the table that a reader leaves out if `position` is its earliest one.
    ///
    /// # Errors
    /// Those of log and table.
    pub async fn older_rows(
        &self,
        name: &str,
        partition: TopicPartition,
        position: Offset,
    ) -> Result<Option<String>, Error> {
        let beginning = self.beginning(name, partition);
        let topic = self.topics.topic(name).filter(|_| position > beginning);
        let Some((topic, tables)) = topic.zip(self.tables.as_deref()) else {
            return Ok(None);
        };
        let log_start = self.topics.bounds(partition).await?.log_start;
        let place = format!(
            "{name}-{} is read from offset {position}",
            partition.partition
        );
        let of = self.history(partition, position, log_start);
        if let Some(of) = of.filter(|of| of.is_whole) {
            let is_cut = tables.start(&of).await? == Some(position)
                && tables.has_row_before(&of, position).await?;
            return Ok(is_cut.then(|| format!(
                "{place}, without the older rows of its table: they lack the bytes of their records, or a gap follows them. Queries of \"{name}$history\" still read them"
            )));
        }
        // The store is not asked, so that its outage does not stop a reader of the log.
        let has_table = topic
            .configs
            .get("lake.enable")
            .is_some_and(|on| on.eq_ignore_ascii_case("true"));
        let is_earliest = position == log_start && self.begun.lock().contains(&partition);
        Ok((has_table && is_earliest).then(|| format!(
            "{place}, where its log starts, without any older rows of its table; a view or stream of \"{name}$history\" reads those too, and so does a function with --from-history"
        )))
    }

    /// Shows [`Self::older_rows`] in the status of a task that starts at `position`.
    pub(crate) async fn report_start(
        &self,
        handle: &TaskHandle,
        position: Offset,
    ) -> Result<(), Error> {
        let Input {
            topic, partition, ..
        } = &*handle.input;
        let report = handle.lasting_report();
        let is_whole = self.starts.inputs.get(topic) == Some(&true);
        match self.older_rows(topic, *partition, position).await? {
            Some(rows) if is_whole => {
                report
                    .warn(format!(
                        "{rows}. The command `accept-loss` ends this warning"
                    ))
                    .await?
            }
            Some(rows) => report.notice(rows),
            None if is_whole => report.show_warnings().await?,
            None => {}
        }
        Ok(())
    }

    /// Reads from the table, or returns `None` if the log must serve `from`.
    pub(super) async fn read(&self, input: &Input, from: Offset) -> Result<Option<Batch>, Error> {
        if !self.starts.inputs.contains_key(&input.topic)
            || self.live.lock().contains(&input.partition)
        {
            return Ok(None);
        }
        let bounds = self.topics.bounds(input.partition).await;
        let bounds = bounds.map_err(|error| input.explain(error))?;
        let of = self.history(input.partition, from, bounds.log_start);
        let Some((of, tables)) = of.zip(self.tables.as_deref()) else {
            return Ok(None);
        };
        let read = tables.read(&of, from, input.bytes_max).await;
        if let Some((records, next)) = read.map_err(|error| unreadable(&of, &error))? {
            return Ok(Some(Batch::new(records, next, bounds)));
        }
        let start = tables.start(&of).await?;
        if let Some(start) = start.filter(|start| from < *start && *start < bounds.log_start) {
            let message = format!(
                "the next record to read of {} is {from}, but table {} is complete only from offset {start}: lake.retention.ms has deleted rows, or it has a gap; its command `accept-loss` continues from {start}, and keeps the state",
                input.name(),
                input.topic
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        Ok(None)
    }

    fn beginning(&self, name: &str, partition: TopicPartition) -> Offset {
        let topic = self.topics.topic(name);
        topic.map_or(Offset::ZERO, |it| it.beginning.offset(partition.partition))
    }

    pub(super) fn set_live(&self, input: &Input, is_live: bool) {
        if !is_live {
            self.live.lock().remove(&input.partition);
        } else if self.starts.inputs.contains_key(&input.topic) {
            self.live.lock().insert(input.partition);
        }
    }

    /// Returns `None` if only the log matters for a reader at `from`.
    pub(crate) fn history(
        &self,
        partition: TopicPartition,
        from: Offset,
        log_start: Offset,
    ) -> Option<HistoryOf> {
        self.starts.inputs.iter().find_map(|(name, &is_whole)| {
            let topic = self.topics.topic(name)?;
            let is_needed = topic.id == partition.topic && (is_whole || from < log_start);
            is_needed.then_some(HistoryOf {
                topic,
                partition,
                log_start,
                is_whole,
            })
        })
    }
}

fn unreadable(of: &HistoryOf, error: &Error) -> Error {
    let message = format!("could not read the history of {:?}: {error}", of.topic.name);
    Error::new(error.kind, message)
}
