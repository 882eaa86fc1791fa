//! The indexes of a node. They lease their memory, and the least recently used ones are dropped in a
//! shortage.

use super::declared::IndexProblem;
use super::entries::Converter;
use super::progress::Progress;
use super::reader::{Reader, Visible};
use super::update::{Index, Update, copy_source};
use crate::both::index::request::{Page, Pages, Request};
use crate::both::index::waiter::{CHECK_INTERVAL, Waiter};
use crate::both::index::{KEY_PURPOSE, internal};
use crate::both::uncommitted::Tail;
use crate::{EngineConfig, Error, Limits, Uncommitted};
use futures::{StreamExt, stream};
use millstream_runtime::{Holder, Lease, MemoryUse, Runtime, Shortage};
use millstream_schema::SchemaLookup;
use millstream_task::{Copies, TopicCopy, Topics};
use millstream_types::{Offset, TopicId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, Semaphore, oneshot};

/// An index that no query has used for this time leaves the memory.
const IDLE_TIME_MAX: Duration = Duration::from_secs(3600);
/// The files of an index are deleted after this further time. A daily report keeps them.
const CLOSED_TIME_MAX: Duration = Duration::from_secs(48 * 3600);
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// A query scans a table to which its transaction has written more records.
const UNCOMMITTED_RECORDS_MAX: usize = 50_000;
/// Most reads of files find them in memory, and take less time than a change of thread. After one that
/// has held up its I/O thread for this long, this many reads of the index use the compute threads.
const QUICK_READ_TIME_MAX: Duration = Duration::from_millis(2);
const SLOW_READS: u32 = 256;

type Transaction = Option<Arc<dyn Uncommitted>>;
/// A topic, and the purpose of one of its indexes.
pub(crate) type IndexId = (TopicId, String);

pub(crate) struct Indexes {
    pub(crate) topics: Arc<dyn Topics>,
    pub(crate) schemas: Arc<dyn SchemaLookup>,
    pub(crate) runtime: Runtime,
    pub(crate) limits: Limits,
    /// Held by the one query that scans a table because a build takes too long.
    pub(crate) scan_turn: Arc<Semaphore>,
    /// Set in a node. Without it all indexes are in memory.
    pub(super) copies: OnceLock<Copies>,
    cached: Mutex<HashMap<IndexId, CachedIndex>>,
    /// The declared indexes that this node keeps, each with the problem of its last update.
    pub(super) kept: Mutex<HashMap<IndexId, Option<IndexProblem>>>,
}

#[derive(Clone)]
struct CachedIndex {
    topic: String,
    used_at: Duration,
    memory: Arc<IndexLease>,
    progress: Arc<Mutex<Progress>>,
    /// Number of its next reads that use the compute threads; see [`SLOW_READS`].
    slow_reads: Arc<AtomicU32>,
    /// A query or a reader of files holds a clone, which keeps the index in the cache.
    index: Arc<RwLock<Index>>,
}

struct IndexLease {
    lease: Lease,
    id: IndexId,
    indexes: Weak<Indexes>,
}

impl Indexes {
    pub(crate) fn new(config: &EngineConfig) -> Self {
        Self {
            topics: config.topics.clone(),
            schemas: config.schemas.clone(),
            runtime: config.runtime.clone(),
            limits: config.limits.clone(),
            scan_turn: Arc::new(Semaphore::new(1)),
            copies: OnceLock::new(),
            cached: Mutex::default(),
            kept: Mutex::default(),
        }
    }

    /// Puts large indexes on disk from now on, and removes those that are no longer used.
    pub(crate) fn use_copies(self: &Arc<Self>, copies: Copies) {
        if self.copies.set(copies.clone()).is_ok() {
            self.spawn("remove unused indexes", self.clone().sweep(copies));
        }
    }

    /// Brings an index up to date and reads it. Returns `None` if the query must scan its table.
    pub(crate) async fn read(
        self: &Arc<Self>,
        request: Request,
        transaction: Transaction,
        waiter: &Waiter,
    ) -> Result<Option<Pages>, Error> {
        let uncommitted: usize = request.tails.iter().map(|tail| tail.records).sum();
        let is_truncated = request.tails.iter().any(|tail| tail.start.0 > 0);
        if is_truncated || uncommitted > UNCOMMITTED_RECORDS_MAX {
            return Ok(None);
        }
        let lacks_room = matches!(self.kept.lock().get(&request.index()), Some(Some(_)));
        if lacks_room || (request.selection.is_optional && !self.is_nearly_current(&request)) {
            return Ok(None);
        }
        let request = Arc::new(request);
        let cached = self.entry(&request.topic.name, request.index());
        let give_up = async {
            if !request.is_declared() {
                return waiter.give_up(self, &cached.progress, &request).await;
            }
            while cached.progress.lock().is_worth_a_wait(&request) {
                self.runtime.clock.sleep(CHECK_INTERVAL).await;
            }
            Ok(())
        };
        let pages = tokio::select! {
            biased;
            pages = self.update_and_read(&cached, &request, transaction) => pages,
            ended = give_up => return ended.map(|()| None),
        };
        match pages {
            Err(error) if !request.shape.is_view || request.is_declared() => {
                tracing::debug!(%error, "a query scans a table instead of its index");
                Ok(None)
            }
            pages => pages,
        }
    }

    /// Returns when the running update of an index has ended, or the query should scan its table.
    pub(crate) async fn wait(
        self: &Arc<Self>,
        request: &Arc<Request>,
        waiter: &Waiter,
    ) -> Result<(), Error> {
        let cached = self.entry(&request.topic.name, request.index());
        tokio::select! {
            biased;
            _ = cached.index.read() => Ok(()),
            ended = waiter.give_up(self, &cached.progress, request) => ended,
        }
    }

    /// Brings an index up to date, however long that takes.
    pub(super) async fn update(self: &Arc<Self>, request: Request) -> Result<(), Error> {
        let cached = self.entry(&request.topic.name, request.index());
        self.update_and_read(&cached, &Arc::new(request), None)
            .await
            .map(drop)
    }

    /// Closes an index, once its update and its readers have ended.
    pub(super) async fn close(&self, id: &IndexId) {
        let cached = self.cached.lock().remove(id);
        if let Some(cached) = cached {
            *cached.index.write().await = Index::default();
        }
    }

    fn is_nearly_current(&self, request: &Request) -> bool {
        let cached = self.cached.lock().get(&request.index()).cloned();
        cached.is_some_and(|one| one.progress.lock().is_nearly_current(request))
    }

    async fn update_and_read(
        self: &Arc<Self>,
        cached: &CachedIndex,
        request: &Arc<Request>,
        transaction: Transaction,
    ) -> Result<Option<Pages>, Error> {
        let mut index = cached.index.clone().read_owned().await;
        if request.selection.is_optional && !index.saves_a_scan(request) {
            return Ok(None);
        }
        // An attempt ends at the first damaged copy, which the next one builds again.
        let mut retries = 0..request.topic.partitions;
        let mut is_current = index.covers(request, self.runtime.clock.elapsed());
        loop {
            let mut updated = Ok(0);
            if !is_current {
                drop(index);
                (index, updated) = self.updated(cached, request, retries.start > 0).await?;
            }
            let read = async {
                let bytes_read = updated?;
                let mut pages = self
                    .pages(
                        (&index, &cached.slow_reads),
                        request.clone(),
                        transaction.clone(),
                    )
                    .await?;
                pages
                    .iter_mut()
                    .for_each(|pages| pages.first.bytes_read = bytes_read);
                Ok(pages)
            };
            match read.await {
                Err(_) if index.is_damaged() && retries.next().is_some() => is_current = false,
                pages => return pages,
            }
        }
    }

    /// Returns an index after its update, with the bytes that this has read. Unless `is_forced`,
    /// the update of another query can be enough.
    async fn updated(
        self: &Arc<Self>,
        cached: &CachedIndex,
        request: &Arc<Request>,
        is_forced: bool,
    ) -> Result<(OwnedRwLockReadGuard<Index>, Result<usize, Error>), Error> {
        let mut index = cached.index.clone().write_owned().await;
        if !is_forced && index.covers(request, self.runtime.clock.elapsed()) {
            return Ok((index.downgrade(), Ok(0)));
        }
        let mut update = Update {
            indexes: self.clone(),
            request: request.clone(),
            progress: cached.progress.clone(),
            bytes_read: 0,
        };
        let (sender, receiver) = oneshot::channel();
        self.spawn("update an index", async move {
            let updated = update.run(&mut index).await.map(|()| update.bytes_read);
            // The update outlives its query.
            let _ = sender.send((index.downgrade(), updated));
        });
        receiver.await.map_err(|_| Error::Stopping)
    }

    /// Reads the first page under the shared lock of the index, because an update copies the entries
    /// in memory while a reader has them. The other pages are read as the query takes them.
    async fn pages(
        &self,
        (index, slow_reads): (&OwnedRwLockReadGuard<Index>, &AtomicU32),
        request: Arc<Request>,
        transaction: Transaction,
    ) -> Result<Option<Pages>, Error> {
        let Some(mut visible) = index.visible(&request).await? else {
            return Ok(None);
        };
        let slow_reads_left = slow_reads.load(Ordering::Relaxed);
        slow_reads.store(slow_reads_left.saturating_sub(1), Ordering::Relaxed);
        let is_quick = request.tails.is_empty() && (slow_reads_left == 0 || !index.is_on_disk());
        let uncommitted = transaction.zip(index.converter.clone());
        let topics = self.topics.clone();
        let open = async move {
            if let Some((transaction, converter)) = uncommitted {
                add_uncommitted(
                    &mut visible,
                    &request.tails,
                    transaction.as_ref(),
                    &converter,
                )
                .await?;
            }
            next_page(Reader::new(topics, request, visible)?).await
        };
        let compute = self.runtime.compute.clone();
        let (first, reader) = if is_quick {
            let deadline = self.runtime.clock.elapsed() + QUICK_READ_TIME_MAX;
            let opened = open.await;
            if self.runtime.clock.elapsed() > deadline {
                slow_reads.store(SLOW_READS, Ordering::Relaxed);
            }
            opened?
        } else {
            compute.run(open).await.map_err(internal)??
        };
        // A reader locks the files, so the cache must not close and open them.
        let held = index
            .is_on_disk()
            .then(|| OwnedRwLockReadGuard::rwlock(index).clone());
        let rest = stream::try_unfold(
            (reader, compute, held),
            |(reader, compute, held)| async move {
                let Some(reader) = reader else {
                    return Ok(None);
                };
                let (page, reader) = compute.run(next_page(reader)).await.map_err(internal)??;
                Ok(Some((page, (reader, compute, held))))
            },
        );
        Ok(Some(Pages {
            first,
            rest: rest.boxed(),
        }))
    }

    /// Returns the copies of the node if the disk has room for them.
    pub(crate) async fn disk(&self) -> Option<&Copies> {
        let copies = self.copies.get()?;
        copies.has_room().await.then_some(copies)
    }

    /// Sets the memory of an index. Returns whether it fits without a wait.
    pub(crate) fn reserve(&self, request: &Request, bytes: usize) -> bool {
        let memory = self
            .cached
            .lock()
            .get(&request.index())
            .map(|one| one.memory.clone());
        let Some(IndexLease { lease, .. }) = memory.as_deref() else {
            return true;
        };
        if bytes > lease.bytes() {
            return lease.try_grow(bytes - lease.bytes()).is_ok();
        }
        lease.resize(bytes);
        true
    }

    fn entry(self: &Arc<Self>, topic: &str, id: IndexId) -> CachedIndex {
        let used_at = self.runtime.clock.elapsed();
        let mut indexes = self.cached.lock();
        let cached = indexes.entry(id).or_insert_with_key(|id| CachedIndex {
            topic: topic.to_owned(),
            used_at,
            memory: self.new_lease(topic, id.clone()),
            progress: Arc::default(),
            slow_reads: Arc::default(),
            index: Arc::default(),
        });
        cached.used_at = used_at;
        let cached = cached.clone();
        drop(indexes);
        // This makes it the last to give way.
        cached.memory.lease.set_at_rest(false);
        cached.memory.lease.set_at_rest(true);
        cached
    }

    fn new_lease(self: &Arc<Self>, topic: &str, id: IndexId) -> Arc<IndexLease> {
        let name = format!("the index of {topic}");
        let memory = Arc::new(IndexLease {
            lease: self.runtime.memory.lease(MemoryUse::Cache, &name),
            id,
            indexes: Arc::downgrade(self),
        });
        let holder = Arc::<IndexLease>::downgrade(&memory);
        memory.lease.set_holder(holder);
        memory
    }

    /// Runs a task on the shared compute threads, because those of a query end with it.
    pub(super) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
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
                cached.index.write().await.close().await;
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
        let is_unused = |(id, _): &IndexId, cached: &mut CachedIndex| {
            let is_on_disk = || cached.index.try_read().is_ok_and(|one| one.is_on_disk());
            !cached.is_in_use()
                && (now >= cached.used_at + IDLE_TIME_MAX
                    || self.topics.topic(&cached.topic).map(|topic| topic.id) != Some(*id)
                    || (!has_room && is_on_disk()))
        };
        let mut indexes = self.cached.lock();
        let unused = indexes.extract_if(is_unused);
        unused.map(|(_, cached)| cached).collect()
    }

    /// Deletes the files that have been closed for too long, also those from before a restart, and
    /// those with deleted records. Returns the time since which each of the others is closed.
    async fn remove_old_files(
        self: &Arc<Self>,
        copies: &Copies,
        closed_since: &HashMap<TopicId, Duration>,
    ) -> HashMap<TopicId, Duration> {
        let now = self.runtime.clock.elapsed();
        let mut closed = HashMap::new();
        for topic in self.topics.topics() {
            let id = topic.id;
            let key = (id, KEY_PURPOSE.to_owned());
            let source = copy_source(topic, KEY_PURPOSE, 0);
            if self.cached.lock().contains_key(&key) || !source.has_copy(copies) {
                continue;
            }
            let since = closed_since.get(&id).copied().unwrap_or(now);
            closed.insert(id, since);
            let index = self
                .entry(&source.topic.name, key.clone())
                .index
                .write_owned()
                .await;
            // After an error the next sweep tries again.
            match TopicCopy::open(copies, &source).await {
                Ok(copy) if now >= since + CLOSED_TIME_MAX => copy.remove().await,
                Ok(copy) => {
                    for mut partition in copy.partitions {
                        // This reads nothing, but empties a copy whose log has deleted records.
                        let _ = partition.catch_up(Offset::ZERO).await;
                    }
                }
                Err(_) => {}
            }
            // Only this and the cache have the entry, unless a query waits for it.
            let mut cached = self.cached.lock();
            if Arc::strong_count(OwnedRwLockWriteGuard::rwlock(&index)) == 2 {
                cached.remove(&key);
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

impl Holder for IndexLease {
    fn give_way(&self, _: &Shortage) -> bool {
        let take = |indexes: Arc<Indexes>| {
            let mut cached = indexes.cached.try_lock()?;
            if cached.get(&self.id)?.is_in_use() {
                return None;
            }
            cached.remove(&self.id)
        };
        self.indexes.upgrade().and_then(take).is_some()
    }
}

/// Returns a page, and the reader unless that was its last.
async fn next_page(mut reader: Reader) -> Result<(Page, Option<Reader>), Error> {
    let page = reader.next_page().await?;
    let reader = (!page.is_last).then_some(reader);
    Ok((page, reader))
}

/// Applies the records of a transaction to the overlays, which no other statement sees.
async fn add_uncommitted(
    visible: &mut [Visible],
    tails: &[Tail],
    transaction: &dyn Uncommitted,
    converter: &Converter,
) -> Result<(), Error> {
    for tail in tails {
        let partition = tail.partition.partition.0;
        let entries = &mut visible[partition as usize];
        let start = entries.end.0;
        let mut count = 0;
        while count < tail.records {
            let mut records = transaction.records(tail.partition, count).await?;
            if records.is_empty() {
                return Err(internal("its transaction lacks records"));
            }
            records.offsets = (start + count as i64..).take(records.len()).collect();
            converter.apply(entries, partition, &records, start + tail.records as i64)?;
            count += records.len();
        }
    }
    Ok(())
}
