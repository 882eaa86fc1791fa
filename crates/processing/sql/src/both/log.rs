//! Access of queries to the log and the system tables.

mod pins;
pub(crate) mod whole_commits;

use crate::both::uncommitted::{EXCLUDED, Overlay};
use crate::both::view::stored::MaterializedViews;
use crate::worker::view::verify_batch::SeenRecords;
use crate::{Access, Error, PendingTables, Right, SystemTable, SystemTables};
use async_trait::async_trait;
use millstream_record::{Columns, Limits, split};
use millstream_runtime::{Claimant, Compute};
use millstream_task::{Bounds, Error as TaskError, Fetched, TopicView, Topics};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TimestampMs, TopicId, TopicPartition};
use serde_json::{Map, Value};
use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Mutex;

/// Reads the log on the shared compute threads. A read can start background tasks, such as a
/// connection to an object store, that must outlive the query and its dedicated threads.
#[derive(Clone)]
pub(crate) struct Log {
    topics: Arc<dyn Topics>,
    compute: Compute,
    /// Bounds by partition, read once: every scan of a topic in a query returns the same records.
    bounds: Arc<Mutex<HashMap<TopicPartition, Bounds>>>,
    /// The bounds that pins have replaced, for the reads of the past.
    unpinned: Arc<Mutex<HashMap<TopicPartition, Bounds>>>,
    /// Set if the scans read the past; see [`crate::both::past`].
    pub(crate) as_of: Option<TimestampMs>,
    /// Topics that were found by name in the past, each with that time.
    pub(crate) past_reads: Arc<parking_lot::Mutex<BTreeSet<(String, TimestampMs)>>>,
    /// Changes of the query's transaction, which only the scans of topics see.
    pub(crate) uncommitted: Option<Arc<Overlay>>,
    /// Tables that the query's transaction has dropped or replaced.
    pub(crate) pending: Arc<PendingTables>,
    /// Topics whose scans fail at a repeat, because the query stands in for a view that skips it.
    pub(crate) event_inputs: Arc<[String]>,
    /// Set if the query checks a view, and so reads only the records that the view has processed.
    pub(crate) seen: Option<Arc<SeenRecords>>,
    /// Permissions of the caller; `None` for the node itself.
    access: Option<Arc<dyn Access>>,
    /// Topics that were found by name. Every kind of table over a topic begins with that lookup.
    referenced: Arc<parking_lot::Mutex<BTreeSet<String>>>,
    /// Hidden names that the query has asked for.
    refused: Arc<parking_lot::Mutex<BTreeSet<String>>>,
    /// Topics that the caller was allowed to read when the query was planned.
    pub(crate) readable: Arc<parking_lot::Mutex<BTreeSet<String>>>,
}

impl Log {
    pub(crate) fn new(topics: Arc<dyn Topics>, compute: Compute) -> Self {
        Self {
            topics,
            compute,
            bounds: Arc::default(),
            unpinned: Arc::default(),
            as_of: None,
            past_reads: Arc::default(),
            uncommitted: None,
            pending: Arc::default(),
            event_inputs: Arc::default(),
            seen: None,
            access: None,
            referenced: Arc::default(),
            refused: Arc::default(),
            readable: Arc::default(),
        }
    }

    /// Returns the log at a time, which has nothing of the query's transaction.
    pub(crate) fn at(&self, time: TimestampMs) -> Self {
        let mut log = self.clone();
        if self.is_repeatable() {
            log.bounds = self.unpinned.clone();
        }
        log.uncommitted = None;
        log.as_of = Some(time);
        log
    }

    /// Returns whether the scans end before the present, where no index has their rows.
    pub(crate) const fn ends_early(&self) -> bool {
        self.seen.is_some() || self.as_of.is_some()
    }

    pub(crate) fn may_read(&self, topic: &str) -> bool {
        let access = self.access.as_ref();
        access.is_none_or(|access| access.may(Right::Read, topic))
    }

    pub(crate) fn may_describe(&self, name: &str) -> bool {
        let access = self.access.as_ref();
        access.is_none_or(|access| access.may(Right::Describe, name))
    }

    /// Hides the topics that a caller may not describe.
    pub(crate) fn restrict(&mut self, access: Arc<dyn Access>) {
        self.access = Some(access);
    }

    /// Checks a right on all topics that the plan has named so far.
    pub(crate) fn require_on_referenced(&self, right: Right) -> Result<(), Error> {
        let Some(access) = &self.access else {
            return Ok(());
        };
        let referenced = self.referenced.lock().clone();
        referenced
            .iter()
            .try_for_each(|topic| access.require(right, topic))?;
        if right == Right::Read {
            self.readable.lock().extend(referenced);
        }
        Ok(())
    }

    /// Checks that the caller may still read the topics of the plan.
    pub(crate) fn require_readable(&self) -> Result<(), Error> {
        let Some(access) = &self.access else {
            return Ok(());
        };
        self.readable
            .lock()
            .iter()
            .try_for_each(|topic| access.require(Right::Read, topic))
    }

    /// Refuses a plan with a topic that has only a part of its corrected records.
    pub(crate) fn require_not_replaced(&self) -> Result<(), Error> {
        let topics = self.referenced_topics();
        Ok(topics.iter().try_for_each(TopicView::check_not_replaced)?)
    }

    /// Returns the topics in the log that the plan has named so far.
    fn referenced_topics(&self) -> Vec<TopicView> {
        let mut names = self.referenced.lock().clone();
        names.retain(|name| !self.pending.0.contains_key(name));
        let topics = names.iter().filter_map(|name| self.topics.topic(name));
        topics.collect()
    }

    /// Returns whether only the query's transaction has records under this id.
    pub(crate) fn is_uncommitted(&self, topic: TopicId) -> bool {
        topic == EXCLUDED || self.pending.is_new(topic)
    }

    pub(crate) fn claimant(&self) -> Option<Claimant> {
        self.access.as_ref()?.claimant()
    }

    pub(crate) fn topic(&self, name: &str) -> Option<TopicView> {
        let topic = self
            .pending
            .topic(name, self.topics.as_ref())
            .filter(|topic| self.reveals(&topic.name))?;
        self.referenced.lock().insert(topic.name.clone());
        if let Some(time) = self.as_of {
            self.past_reads.lock().insert((topic.name.clone(), time));
        }
        Some(topic)
    }

    /// Returns whether the caller may see a topic or view that the query names. The first refusal
    /// of each name is audited, although the caller only learns that it does not exist.
    pub(crate) fn reveals(&self, name: &str) -> bool {
        self.access.as_ref().is_none_or(|access| {
            access.may(Right::Describe, name)
                || (self.refused.lock().insert(name.to_owned())
                    && access.require(Right::Describe, name).is_ok())
        })
    }

    /// Returns the id of a topic, also of one that the caller may not see.
    pub(crate) fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.topics.topic(name).map(|topic| topic.id)
    }

    pub(crate) fn topics(&self) -> Vec<TopicView> {
        let mut topics = self.topics.topics();
        if !self.pending.0.is_empty() {
            topics.retain(|topic| !self.pending.0.contains_key(&topic.name));
            topics.extend(self.pending.new_tables().map(|table| table.topic.clone()));
            topics.sort_by(|one, other| one.name.cmp(&other.name));
        }
        topics.retain(|topic| self.may_describe(&topic.name));
        topics
    }

    pub(crate) async fn bounds(&self, partition: TopicPartition) -> Result<Bounds, Error> {
        if self.is_uncommitted(partition.topic) {
            return Ok(Bounds {
                beginning: Offset::ZERO,
                log_start: Offset::ZERO,
                high_watermark: Offset::ZERO,
                leader_epoch: LeaderEpoch::NONE,
            });
        }
        // The planner plans several scans at once, so the lock is held until the bounds are known.
        let mut known = self.bounds.lock().await;
        if let Some(bounds) = known.get(&partition) {
            return Ok(*bounds);
        }
        let bounds = self.topics.bounds(partition).await?;
        known.insert(partition, bounds);
        Ok(bounds)
    }

    /// Fixes those of the bounds that the query has not fixed yet.
    pub(crate) async fn adopt_bounds(&self, bounds: &[(TopicPartition, Bounds)]) {
        let mut known = self.bounds.lock().await;
        for (partition, bounds) in bounds {
            known.entry(*partition).or_insert(*bounds);
        }
    }

    /// Fixes the bounds of the topics of the plan that database sources write, so that the query
    /// sees only whole transactions. Fails if a source could not copy a table without a key.
    pub(crate) async fn end_between_transactions(
        &self,
        views: &MaterializedViews,
    ) -> Result<(), Error> {
        let topics = self.referenced_topics();
        let may_be_keyless =
            |topic: &TopicView| !topic.is_compacted() && may_be_captured(&topic.name);
        let partitions = Vec::from_iter(topics.iter().flat_map(|topic| topic.topic_partitions()));
        if partitions.len() < 2 && !topics.iter().any(may_be_keyless) {
            return Ok(());
        }
        let whole = match (views.node.get().cloned(), views.host.get().cloned()) {
            (Some(node), _) => {
                self.run(async move { node.whole_bounds(partitions).await })
                    .await??
            }
            (None, Some(host)) => {
                self.run(async move { host.whole_bounds(partitions).await })
                    .await??
            }
            (None, None) => return Ok(()),
        };
        self.bounds.lock().await.extend(whole);
        Ok(())
    }

    /// Returns the reason why the source of a topic does not vouch for its rows, if there is one.
    pub(crate) async fn source_error(
        &self,
        name: &str,
        views: &MaterializedViews,
    ) -> Result<Option<String>, Error> {
        let Some(id) = may_be_captured(name).then(|| self.topic_id(name)).flatten() else {
            return Ok(None);
        };
        match (views.node.get().cloned(), views.host.get().cloned()) {
            (Some(node), _) => Ok(self
                .run(async move { node.source_error(id).await })
                .await??),
            (None, Some(host)) => self.run(async move { host.source_error(id).await }).await,
            (None, None) => Ok(None),
        }
    }

    pub(crate) async fn read(
        &self,
        partition: TopicPartition,
        from: Offset,
        bytes_max: usize,
    ) -> Result<Fetched, Error> {
        let topics = self.topics.clone();
        Ok(self
            .run(async move { topics.read(partition, from, bytes_max).await })
            .await??)
    }

    /// Returns the offset below which compaction has left only the last record of each key.
    pub(crate) async fn cleaned_to(&self, partition: TopicPartition) -> Result<Offset, Error> {
        if self.is_uncommitted(partition.topic) {
            return Ok(Offset::ZERO);
        }
        let topics = self.topics.clone();
        let compaction = self.run(async move { topics.compaction(partition).await });
        Ok(compaction
            .await??
            .map_or(Offset::ZERO, |one| one.cleaned_to))
    }

    /// Advances `from` past records that are older than `time`, or returns `None` if all are. It does
    /// not pass deleted records, whose times are unknown: a query of the history would lose them.
    pub(crate) async fn skip_older(
        &self,
        partition: TopicPartition,
        from: Offset,
        time: TimestampMs,
    ) -> Result<Option<Offset>, Error> {
        // Uncommitted records have no index, so the scan reads everything.
        if self.tail(partition).is_some() {
            return Ok(Some(from));
        }
        let topics = self.topics.clone();
        self.run(async move {
            let first = topics.offset_for_time(partition, time).await?;
            let stays = first.is_some_and(|first| first <= from)
                || from < topics.bounds(partition).await?.log_start;
            Ok(if stays { Some(from) } else { first })
        })
        .await?
    }

    /// Returns ascending ranges of offsets whose records are known to be newer than `time`.
    pub(crate) async fn offsets_after(
        &self,
        partition: TopicPartition,
        time: TimestampMs,
    ) -> Result<Vec<Range<Offset>>, Error> {
        if self.tail(partition).is_some() {
            return Ok(Vec::new());
        }
        let topics = self.topics.clone();
        let ranges = self.run(async move { topics.offsets_after(partition, time).await });
        // The ranges only save work, and the scan reports errors.
        Ok(ranges.await?.unwrap_or_default())
    }

    async fn run<T: Send + 'static>(
        &self,
        read: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, Error> {
        self.compute
            .run(read)
            .await
            .map_err(|error| Error::Aborted {
                reason: error.to_string(),
            })
    }
}

/// Returns whether a name has the form `PREFIX.SCHEMA.TABLE`. Queries of other topics ask no source.
pub(crate) fn may_be_captured(topic: &str) -> bool {
    topic.matches('.').count() >= 2
}

/// Reads system tables on the shared compute threads, for the same reason as [`Log`].
pub(crate) struct SharedSystem {
    pub(crate) inner: Arc<dyn SystemTables>,
    pub(crate) compute: Compute,
}

#[async_trait]
impl SystemTables for SharedSystem {
    async fn rows(&self, table: SystemTable) -> Result<Vec<Map<String, Value>>, TaskError> {
        let inner = self.inner.clone();
        let rows = self
            .compute
            .run(async move { inner.rows(table).await })
            .await;
        rows.map_err(|error| TaskError::new(ErrorKind::Unavailable, error.to_string()))?
    }
}

/// Decodes a fetch that started at `from`, below the end of the partition. Returns the records and
/// the next offset.
///
/// # Errors
/// A batch is damaged, or the fetch has none.
pub fn decode(fetched: Fetched, from: Offset) -> Result<(Columns, Offset), Error> {
    let corrupt = |error: millstream_record::Error| Error::Service {
        kind: error.kind(),
        message: error.to_string(),
    };
    let mut records = Columns::default();
    let mut next = from.max(fetched.bounds.log_start);
    for bytes in fetched.batches {
        for batch in split(bytes).map_err(corrupt)? {
            if !batch.is_control() {
                records
                    .append_batch(&batch, from, &Limits::default())
                    .map_err(corrupt)?;
            }
            next = next.max(batch.next_offset());
        }
    }
    if next == from {
        let message = format!("offset {from} is not readable at the moment; run the query again");
        return Err(Error::Service {
            kind: ErrorKind::Unavailable,
            message,
        });
    }
    Ok((records, next))
}
