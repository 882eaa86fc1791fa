//! The stored views, and an index of the current rows of each view that queries read.
//!
//! An index has the newest committed record of each key of the view's topic. The first query builds
//! it, and later ones apply only the records that were committed since. The indexes of a node
//! share a memory limit, at which the least recently used ones are dropped.

use crate::query::Context;
use crate::worker::Proxy;
use crate::{Engine, Error, StreamSpec};
use millstream_record::{Columns, Limits, split};
use millstream_runtime::{Clock, Slots};
use millstream_task::{Deployment, Fetched, Host, TopicView};
use millstream_types::{ErrorKind, Offset, TopicId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, watch};

/// An index that no query has used for this time is dropped.
const IDLE_TIME_MAX: Duration = Duration::from_secs(3600);
/// Estimated memory of an entry without its key and value.
const ENTRY_BYTES: usize = 96;
/// Maximum number of clients that follow changes.
const FOLLOWERS_MAX: usize = 64;

/// Key and value of a record.
pub(crate) type Entry = (Arc<[u8]>, Arc<[u8]>);

/// Describes why a topic can't be read now.
type Outage = Box<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// The materialized views of an engine.
pub(crate) struct MaterializedViews {
    pub(crate) deployments: OnceLock<watch::Receiver<Vec<Deployment>>>,
    /// Source of the status of the views.
    pub(crate) host: OnceLock<Host>,
    pub(crate) outage: OnceLock<Outage>,
    /// Set in a worker, whose node has the views and their indexes.
    pub(crate) node: OnceLock<Arc<Proxy>>,
    /// Set in a worker, which runs the queries of the views that are not complete.
    pub(crate) engine: OnceLock<Weak<Engine>>,
    pub(super) followers: Slots,
    indexes: Mutex<HashMap<TopicId, CachedIndex>>,
    pub(crate) clock: Arc<dyn Clock>,
}

struct CachedIndex {
    topic: String,
    used_at: Duration,
    expires_at: Duration,
    bytes: usize,
    index: Arc<AsyncMutex<Index>>,
}

/// Rows of a view at a commit.
pub(crate) struct Snapshot {
    pub(crate) entries: Vec<Entry>,
    /// Offset of the next change in each partition.
    pub(crate) next: Vec<Offset>,
}

impl MaterializedViews {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let followers = Slots::new(FOLLOWERS_MAX, "clients that follow changes");
        Self {
            deployments: OnceLock::new(),
            host: OnceLock::new(),
            outage: OnceLock::new(),
            node: OnceLock::new(),
            engine: OnceLock::new(),
            followers,
            indexes: Mutex::default(),
            clock,
        }
    }

    /// Returns the spec of the view with this name.
    pub(crate) fn spec(&self, name: &str) -> Option<StreamSpec> {
        if let Some(node) = self.node.get() {
            return node.view_spec(name);
        }
        let deployments = self.deployments.get()?.borrow();
        deployments
            .iter()
            .filter(|one| one.key.name == name)
            .find_map(StreamSpec::of)
            .filter(|spec| spec.view.is_some())
    }

    /// Returns at most `limit` of the current rows whose key starts with `prefix`.
    pub(crate) async fn read(
        &self,
        context: &Context,
        topic: &TopicView,
        prefix: &[u8],
        limit: usize,
    ) -> Result<Snapshot, Error> {
        if let Some(node) = self.node.get() {
            return node.view_rows(context, topic, prefix, limit).await;
        }
        let options = self
            .spec(&topic.name)
            .and_then(|spec| spec.state)
            .map(|state| state.options);
        let bytes_max = options
            .unwrap_or_default()
            .state_bytes
            .max(context.limits.memory_bytes_max);
        let mut index = self.index(topic).lock_owned().await;
        let total_bytes_max =
            (context.limits.total_memory_bytes_max / 2).max(context.limits.memory_bytes_max);
        let resize = |bytes: usize| {
            if bytes > bytes_max {
                self.reserve(topic.id, 0, total_bytes_max);
                Err(too_large(&topic.name, bytes_max))
            } else if self.reserve(topic.id, bytes, total_bytes_max) {
                Ok(())
            } else {
                Err(too_large_together(&topic.name, total_bytes_max))
            }
        };
        index.catch_up(context, topic, resize).await?;
        let rows = index
            .rows
            .range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        let rows = rows
            .take_while(|(key, _)| key.starts_with(prefix))
            .take(limit);
        let entries = rows
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect();
        Ok(Snapshot {
            entries,
            next: index.unread.iter().map(|unread| unread.end).collect(),
        })
    }

    /// Drops the indexes that have expired or whose topic was deleted.
    pub(crate) fn evict(&self, topic_id: impl Fn(&str) -> Option<TopicId>) {
        let now = self.clock.elapsed();
        self.indexes
            .lock()
            .retain(|id, cached| now < cached.expires_at && topic_id(&cached.topic) == Some(*id));
    }

    /// Sets the size of an index, and drops idle ones to make room. Returns whether it fits. If it
    /// does not, it counts as empty.
    fn reserve(&self, id: TopicId, bytes: usize, total_bytes_max: usize) -> bool {
        // Declared first, so that the rows are freed after the lock is released.
        let mut dropped = Vec::new();
        let mut indexes = self.indexes.lock();
        let others = indexes.iter().filter(|(other, _)| **other != id);
        let mut total = bytes + others.map(|(_, cached)| cached.bytes).sum::<usize>();
        while total > total_bytes_max {
            let oldest = indexes
                .iter()
                .filter(|(other, cached)| **other != id && Arc::strong_count(&cached.index) == 1)
                .min_by_key(|(_, cached)| cached.used_at)
                .map(|(other, _)| *other);
            let Some(cached) = oldest.and_then(|other| indexes.remove(&other)) else {
                break;
            };
            total -= cached.bytes;
            dropped.push(cached);
        }
        let fits = total <= total_bytes_max;
        if let Some(cached) = indexes.get_mut(&id) {
            cached.bytes = if fits { bytes } else { 0 };
        }
        fits
    }

    fn index(&self, topic: &TopicView) -> Arc<AsyncMutex<Index>> {
        // An index that is older than the retention of tombstones could miss a deletion.
        let retention = topic
            .configs
            .get("delete.retention.ms")
            .and_then(|ms| ms.parse().ok());
        let used_at = self.clock.elapsed();
        let expires_at = used_at
            + retention
                .map_or(IDLE_TIME_MAX, Duration::from_millis)
                .min(IDLE_TIME_MAX);
        let mut indexes = self.indexes.lock();
        let new = || CachedIndex {
            topic: topic.name.clone(),
            used_at,
            expires_at,
            bytes: 0,
            index: Arc::default(),
        };
        let cached = indexes.entry(topic.id).or_insert_with(new);
        cached.used_at = used_at;
        cached.expires_at = expires_at;
        cached.index.clone()
    }
}

#[derive(Default)]
struct Index {
    rows: BTreeMap<Arc<[u8]>, Arc<[u8]>>,
    bytes: usize,
    /// Offsets of each partition that must be applied before the next read. They end at a commit,
    /// so the next query completes a transaction that a cancelled query applied only in part.
    unread: Vec<std::ops::Range<Offset>>,
}

impl Index {
    async fn catch_up(
        &mut self,
        context: &Context,
        topic: &TopicView,
        resize: impl Fn(usize) -> Result<(), Error>,
    ) -> Result<(), Error> {
        for (at, partition) in topic.topic_partitions().enumerate() {
            let bounds = context.log.bounds(partition).await?;
            match self.unread.get_mut(at) {
                Some(unread) => unread.end = unread.end.max(bounds.high_watermark),
                None => self.unread.push(bounds.log_start..bounds.high_watermark),
            }
        }
        for (at, partition) in topic.topic_partitions().enumerate() {
            while !self.unread[at].is_empty() {
                let std::ops::Range { start, end } = self.unread[at];
                let fetched = context
                    .log
                    .read(partition, start, context.limits.read_bytes_max)
                    .await?;
                context
                    .counters
                    .add_read(fetched.batches.iter().map(bytes::Bytes::len).sum());
                let (records, next) = decode(fetched, start)?;
                self.apply(&records, end);
                self.unread[at].start = next.min(end);
                if let Err(error) = resize(self.bytes) {
                    *self = Self::default();
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    fn apply(&mut self, records: &Columns, end: Offset) {
        for at in (0..records.len()).take_while(|at| records.offsets[*at] < end.0) {
            let (Some(key), value) = (records.keys.get(at), records.values.get(at)) else {
                continue;
            };
            let old = match value {
                Some(value) => self.rows.insert(key.into(), value.into()),
                None => self.rows.remove(key),
            };
            let size = |value: &[u8]| key.len() + value.len() + ENTRY_BYTES;
            self.bytes = self.bytes + value.map_or(0, size) - old.as_deref().map_or(0, size);
        }
    }
}

fn too_large(view: &str, limit: usize) -> Error {
    let message = format!(
        "the rows of the view {view:?} need more than {limit} bytes of memory; raise its option state_bytes, or consume its topic"
    );
    Error::Service {
        kind: ErrorKind::Exhausted,
        message,
    }
}

fn too_large_together(view: &str, limit: usize) -> Error {
    let message = format!(
        "the rows of the view {view:?} and of other views that are being read need more than {limit} bytes of memory; raise sql.memory.total.bytes, or consume its topic"
    );
    Error::Service {
        kind: ErrorKind::Exhausted,
        message,
    }
}

/// Decodes a fetch that started at `from`, below the end of the partition. Returns the records and
/// the next offset.
pub(super) fn decode(fetched: Fetched, from: Offset) -> Result<(Columns, Offset), Error> {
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

/// Takes the next entries as records, as many as fit one batch of rows.
pub(crate) fn next_records(entries: &mut impl Iterator<Item = Entry>) -> Option<Columns> {
    let mut records = Columns::default();
    while records.len() < crate::limits::BATCH_ROWS_MAX
        && records.payload_bytes() < crate::limits::RESULT_BYTES_MAX
        && let Some((key, value)) = entries.next()
    {
        records.push(0, Some(&key), Some(&value), []);
    }
    (!records.is_empty()).then_some(records)
}
