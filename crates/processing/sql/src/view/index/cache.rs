//! The indexes of a node. They share a memory limit, at which the least recently used ones are
//! dropped.

use super::rows::{Index, Update, copy_source};
use super::snapshot::Snapshot;
use crate::counters::Counters;
use crate::{Error, Limits};
use millstream_runtime::Runtime;
use millstream_task::{Copies, TopicCopy, TopicView, Topics};
use millstream_types::{ErrorKind, TopicId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, oneshot};

/// An index that no query has used for this time leaves the memory.
const IDLE_TIME_MAX: Duration = Duration::from_secs(3600);
/// The files of an index are deleted after this further time. A daily report keeps them.
const CLOSED_TIME_MAX: Duration = Duration::from_secs(48 * 3600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Indexes {
    pub(super) topics: Arc<dyn Topics>,
    pub(super) runtime: Runtime,
    pub(super) limits: Limits,
    /// Set in a node. Without it all indexes are in memory.
    copies: OnceLock<Copies>,
    cached: Mutex<HashMap<TopicId, CachedIndex>>,
}

#[derive(Clone)]
struct CachedIndex {
    topic: String,
    used_at: Duration,
    bytes: usize,
    percent: Arc<AtomicI64>,
    /// A query or a snapshot of files holds a clone, which keeps the index in the cache.
    index: Arc<AsyncMutex<Index>>,
}

/// The rows that a query needs of a view.
pub(super) struct Request {
    pub(super) topic: TopicView,
    pub(super) prefix: Vec<u8>,
    pub(super) limit: usize,
    /// The view's option `state_bytes`.
    pub(super) state_bytes: usize,
    pub(super) counters: Arc<Counters>,
}

impl Indexes {
    pub(crate) fn new(topics: Arc<dyn Topics>, runtime: Runtime, limits: Limits) -> Self {
        Self {
            topics,
            runtime,
            limits,
            copies: OnceLock::new(),
            cached: Mutex::default(),
        }
    }

    /// Puts large indexes on disk from now on, and removes those that are no longer used.
    pub(crate) fn use_copies(self: &Arc<Self>, copies: Copies) {
        if self.copies.set(copies.clone()).is_ok() {
            self.spawn("remove unused indexes", self.clone().sweep(copies));
        }
    }

    /// Brings an index up to date and takes a snapshot. The update outlives the query.
    pub(super) async fn read(self: &Arc<Self>, request: Request) -> Result<Snapshot, Error> {
        let CachedIndex {
            topic,
            percent,
            index,
            ..
        } = self.entry(&request.topic);
        let update = Update {
            indexes: self.clone(),
            request,
            percent: percent.clone(),
        };
        let read = async {
            let index = index.lock_owned().await;
            let (sender, snapshot) = oneshot::channel();
            self.spawn("update the index of a view", async move {
                // The query may have ended.
                let _ = sender.send(update.snapshot(index).await);
            });
            snapshot.await.unwrap_or(Err(Error::Stopping))
        };
        tokio::select! {
            biased;
            snapshot = read => snapshot,
            // This must come before the time limit of the query, whose error says less.
            () = self.runtime.clock.sleep(self.limits.time_max / 5 * 4) => Err(Error::Service {
                kind: ErrorKind::Unavailable,
                message: format!(
                    "the index of the materialized view {topic:?} is still being built, and has read {} % of its topic; the build goes on, so run the query again",
                    percent.load(Ordering::Relaxed)
                ),
            }),
        }
    }

    /// Returns the copies of the node if the disk has room for them.
    pub(super) async fn disk(&self) -> Option<&Copies> {
        let copies = self.copies.get()?;
        copies.has_room().await.then_some(copies)
    }

    pub(super) fn total_bytes_max(&self) -> usize {
        (self.limits.total_memory_bytes_max / 2).max(self.limits.memory_bytes_max)
    }

    /// Sets the memory of an index, and drops idle ones to make room. Returns whether it fits. If
    /// it does not, it counts as empty.
    pub(super) fn reserve(&self, id: TopicId, bytes: usize) -> bool {
        // Declared first, so that the rows are freed after the lock is released.
        let mut dropped = Vec::new();
        let mut indexes = self.cached.lock();
        let others = indexes.iter().filter(|(other, _)| **other != id);
        let mut total = bytes + others.map(|(_, cached)| cached.bytes).sum::<usize>();
        while total > self.total_bytes_max() {
            let oldest = indexes
                .iter()
                .filter(|(other, cached)| **other != id && !cached.is_in_use())
                .min_by_key(|(_, cached)| cached.used_at)
                .map(|(other, _)| *other);
            let Some(cached) = oldest.and_then(|other| indexes.remove(&other)) else {
                break;
            };
            total -= cached.bytes;
            dropped.push(cached);
        }
        let fits = total <= self.total_bytes_max();
        if let Some(cached) = indexes.get_mut(&id) {
            cached.bytes = if fits { bytes } else { 0 };
        }
        fits
    }

    fn entry(&self, topic: &TopicView) -> CachedIndex {
        let used_at = self.runtime.clock.elapsed();
        let mut indexes = self.cached.lock();
        let cached = indexes.entry(topic.id).or_insert_with(|| CachedIndex {
            topic: topic.name.clone(),
            used_at,
            bytes: 0,
            percent: Arc::default(),
            index: Arc::default(),
        });
        cached.used_at = used_at;
        cached.clone()
    }

    /// Runs a task on the shared compute threads, because those of a query end with it.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let handle = self.runtime.compute.handle();
        let _entered = handle.enter();
        self.runtime.tasks.spawn_until_stopped(name, task);
    }

    async fn sweep(self: Arc<Self>, copies: Copies) {
        let clock = self.runtime.clock.clone();
        let mut closed_since = HashMap::new();
        let mut listed_at = clock.elapsed();
        loop {
            clock.sleep(SWEEP_INTERVAL).await;
            let is_empty = self.cached.lock().is_empty();
            let has_room = is_empty || copies.has_room().await;
            for cached in self.take_unused(has_room) {
                cached.index.lock().await.close().await;
            }
            if clock.elapsed() >= listed_at + IDLE_TIME_MAX {
                listed_at = clock.elapsed();
                closed_since = self.remove_old_files(&copies, &closed_since).await;
            }
        }
    }

    /// Takes the indexes that are idle, whose topic was deleted, or whose files the log needs room
    /// for. The host deletes the files in the last two cases.
    fn take_unused(&self, has_room: bool) -> Vec<CachedIndex> {
        let now = self.runtime.clock.elapsed();
        let is_unused = |id: &TopicId, cached: &mut CachedIndex| {
            let is_on_disk = || cached.index.try_lock().is_ok_and(|one| one.is_on_disk());
            !cached.is_in_use()
                && (now >= cached.used_at + IDLE_TIME_MAX
                    || self.topics.topic(&cached.topic).map(|topic| topic.id) != Some(*id)
                    || (!has_room && is_on_disk()))
        };
        let mut indexes = self.cached.lock();
        let unused = indexes.extract_if(is_unused);
        unused.map(|(_, cached)| cached).collect()
    }

    /// Deletes the files that have been closed for too long, also those from before a restart.
    /// Returns the time since which each of the others is closed.
    async fn remove_old_files(
        &self,
        copies: &Copies,
        closed_since: &HashMap<TopicId, Duration>,
    ) -> HashMap<TopicId, Duration> {
        let now = self.runtime.clock.elapsed();
        let mut closed = HashMap::new();
        for topic in self.topics.topics() {
            let id = topic.id;
            let source = copy_source(topic, 0);
            if self.cached.lock().contains_key(&id) || !source.has_copy(copies) {
                continue;
            }
            let since = closed_since.get(&id).copied().unwrap_or(now);
            closed.insert(id, since);
            if now >= since + CLOSED_TIME_MAX {
                let _locked = self.entry(&source.topic).index.lock_owned().await;
                // After an error the next sweep tries again.
                if let Ok(copy) = TopicCopy::open(copies, &source).await {
                    copy.remove().await;
                }
            }
        }
        closed
    }
}

impl CachedIndex {
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.index) > 1
    }
}
