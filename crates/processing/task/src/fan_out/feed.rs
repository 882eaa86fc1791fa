//! Reads one partition for all its cursors on this node. One loop follows the end of the log,
//! another reads for the cursors that are behind, and a third stores the checkpoint.

use super::members::{Gaps, LaneId, Members, Pick, Scan};
use super::store::{self, Store};
use super::{Filter, Lane, Selector};
use crate::context::Context;
use crate::input::{Batch, Input};
use crate::supervisor::catch_panic;
use crate::{Bounds, Error, LastError, TombstoneWatch, TopicView};
use millstream_runtime::{Clock, Deadline, Publish, Tasks, idle};
use millstream_types::{ErrorKind, LeaderEpoch, Offset};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, RwLock, watch};

/// Interval of checkpoints. After a crash, the records of two intervals are selected again.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// Delay after a failed read.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Time after which the selection lets other work use its compute thread.
const TIME_SLICE: Duration = Duration::from_millis(5);
/// Number of picks at which a batch ends early, if many lanes select the same records.
const PICKS_MAX: usize = 200_000;

/// The filters of all lanes that read a topic on this node.
pub(super) struct Filters {
    build: fn(&[Filter]) -> Box<dyn Selector>,
    registry: Mutex<Registry>,
    compiled: tokio::sync::Mutex<Option<Arc<Compiled>>>,
    /// Number of partitions of the topic.
    pub partitions: watch::Sender<i32>,
}

#[derive(Default)]
struct Registry {
    /// Filter of each lane, with the ports of its owner.
    lanes: BTreeMap<LaneId, (Filter, Arc<Context>)>,
    next_id: LaneId,
}

struct Compiled {
    selector: Box<dyn Selector>,
    lanes: Vec<LaneId>,
    unknown_from: LaneId,
}

impl Filters {
    pub fn new(lane: &Lane) -> Self {
        Self {
            build: lane.selector,
            registry: Mutex::default(),
            compiled: tokio::sync::Mutex::default(),
            partitions: watch::Sender::new(0),
        }
    }

    pub fn add(&self, filter: Filter, context: Arc<Context>) -> LaneId {
        let mut registry = self.registry.lock();
        let id = registry.next_id;
        registry.next_id += 1;
        registry.lanes.insert(id, (filter, context));
        id
    }

    pub fn remove(&self, id: LaneId) {
        self.registry.lock().lanes.remove(&id);
    }

    /// Returns the selector, which is built again at the first batch after a change of the lanes.
    async fn compiled(&self) -> Arc<Compiled> {
        let mut compiled = self.compiled.lock().await;
        let registry = self.registry.lock();
        let unknown_from = registry.next_id;
        if let Some(known) = &*compiled
            && known.unknown_from == unknown_from
            && known.lanes.len() <= 2 * registry.lanes.len()
        {
            return known.clone();
        }
        let all = registry.lanes.iter();
        let (lanes, filters): (Vec<_>, Vec<_>) =
            all.map(|(id, lane)| (*id, lane.0.clone())).unzip();
        drop(registry);
        let new = Compiled {
            selector: (self.build)(&filters),
            lanes,
            unknown_from,
        };
        compiled.insert(Arc::new(new)).clone()
    }

    async fn scan(&self, from: Offset, batch: Batch, clock: &dyn Clock) -> Scan {
        let compiled = self.compiled().await;
        let mut records = batch.records;
        let mut end = batch.next;
        let mut picks: BTreeMap<LaneId, Vec<Pick>> = BTreeMap::new();
        let mut count = 0;
        let mut since = clock.elapsed();
        for at in 0..records.len() {
            if count >= PICKS_MAX {
                end = Offset(records.offsets[at]);
                break;
            }
            for (filter, failure) in compiled.selector.select(&records, at) {
                picks
                    .entry(compiled.lanes[filter])
                    .or_default()
                    .push((at, failure));
                count += 1;
            }
            if clock.elapsed().saturating_sub(since) >= TIME_SLICE {
                tokio::task::yield_now().await;
                since = clock.elapsed();
            }
        }
        if let Some(damage) = batch.damage {
            records.push(clock.now().0, None, None, []);
            records.offsets = vec![damage.offsets.start.0];
            let failure: Vec<Pick> = vec![(0, Some(Arc::from(damage.message)))];
            picks.extend(compiled.lanes.iter().map(|id| (*id, failure.clone())));
        }
        Scan {
            offsets: from..end,
            records: Arc::new(records),
            picks,
            unknown_from: compiled.unknown_from,
            gaps: None,
        }
    }
}

/// Owner of a feed's loops, which stop on drop.
pub(super) struct RunningFeed {
    pub feed: Arc<Feed>,
    tasks: Tasks,
}

impl RunningFeed {
    pub fn is_alive(&self) -> bool {
        !self.feed.members.lock().is_abandoned()
    }
}

impl Drop for RunningFeed {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

/// The partition of a feed at its last checkpoint.
struct Observed {
    topic: Option<TopicView>,
    /// Time after which the tombstone watches must advance, if the topic is compacted.
    interval: Option<Duration>,
}

pub(super) struct Feed {
    context: Arc<Context>,
    store: Arc<Store>,
    filters: Arc<Filters>,
    pub input: Arc<Input>,
    pub members: Mutex<Members>,
    /// Notified when a detached member may need a read.
    pub behind: Notify,
    /// Notified when the head has moved, or a member has joined.
    pub moved: Notify,
    /// End of the last compacted range that was read.
    pub gaps_end: AtomicI64,
    /// Error of the read that is being retried, at the head and behind it.
    pub errors: [Mutex<Option<LastError>>; 2],
    /// A checkpoint holds it exclusively, and a leaving member shared.
    checkpointing: RwLock<()>,
    /// Set if a stored mark may name the session wrongly, so that its checkpoint must not move.
    needs_session: AtomicBool,
}

impl Feed {
    pub fn start(
        (context, store): (Arc<Context>, Arc<Store>),
        filters: Arc<Filters>,
        input: Input,
        bounds: Bounds,
    ) -> RunningFeed {
        let tasks = context.runtime.tasks.child();
        let feed = Arc::new(Self {
            context,
            store,
            filters,
            input: Arc::new(input),
            members: Mutex::new(Members::new(bounds.high_watermark, bounds.leader_epoch)),
            behind: Notify::new(),
            moved: Notify::new(),
            gaps_end: AtomicI64::new(0),
            errors: Default::default(),
            checkpointing: RwLock::new(()),
            needs_session: AtomicBool::new(true),
        });
        let this = feed.clone();
        tasks.spawn_until_stopped("feed", async move {
            let loops = async {
                tokio::join!(
                    this.follow(),
                    this.catch_up(),
                    this.checkpoints(),
                    this.topology()
                )
            };
            if let Err(error) = catch_panic(loops).await {
                this.members.lock().abandon(error);
            }
        });
        RunningFeed { feed, tasks }
    }

    /// Removes a member and stores its position.
    pub async fn leave(&self, id: LaneId, context: &Context) {
        let _shared = self.checkpointing.read().await;
        let mark = self.members.lock().leave(id);
        let stored = tokio::select! {
            biased;
            stored = self.store.write(context, Vec::from_iter(mark)) => stored.is_ok(),
            () = context.runtime.clock.sleep(CHECKPOINT_INTERVAL) => false,
        };
        if !stored {
            self.needs_session.store(true, Ordering::SeqCst);
        }
    }

    /// Moves the members to a leader epoch, before they get records that were read in it.
    pub async fn enter_epoch(&self, epoch: LeaderEpoch) -> Result<(), Error> {
        loop {
            let known = self.members.lock().epoch;
            if known >= epoch {
                return Ok(());
            }
            let end = self.context.topics.epoch_end(self.input.partition, known);
            let end = end.await.map_err(|error| self.input.explain(error))?;
            self.members
                .lock()
                .change_epoch(known..epoch, end, &self.input);
        }
    }

    async fn follow(&self) {
        let Context {
            topics, runtime, ..
        } = &*self.context;
        let partition = self.input.partition;
        loop {
            let head = self.members.lock().head;
            // The read reports a lasting error.
            let _ = topics.readable(partition, head).await;
            match self.read(head, &self.errors[0]).await {
                Ok(scan) => self.members.lock().advance(scan),
                Err(error) => {
                    let bounds = topics.bounds(partition).await;
                    {
                        let mut members = self.members.lock();
                        members.fail(head, &error);
                        members.head = bounds.map_or(head, |bounds| bounds.high_watermark);
                    }
                    runtime.clock.sleep(RETRY_DELAY).await;
                }
            }
            self.behind.notify_one();
            self.moved.notify_one();
        }
    }

    async fn catch_up(&self) {
        loop {
            let next = self.members.lock().next_behind();
            let Some(from) = next else {
                self.behind.notified().await;
                continue;
            };
            match self.read(from, &self.errors[1]).await {
                Ok(scan) => self.members.lock().serve_detached(scan),
                Err(error) => self.members.lock().fail(from, &error),
            }
        }
    }

    /// Reads and selects one batch. After a retriable error the result is empty, so that members
    /// at other offsets get their turn.
    async fn read(&self, from: Offset, shown: &Mutex<Option<LastError>>) -> Result<Scan, Error> {
        let clock = &self.context.runtime.clock;
        let (scan, error) = match self.scan(from).await {
            Ok(scan) => (scan, None),
            Err(Error { kind, message, .. }) if kind.is_retriable() => {
                let at = clock.now();
                (None, Some(LastError { at, kind, message }))
            }
            Err(error) => return Err(error),
        };
        *shown.lock() = error;
        if let Some(scan) = scan {
            return Ok(scan);
        }
        clock.sleep(RETRY_DELAY).await;
        if self
            .context
            .topics
            .bounds(self.input.partition)
            .await
            .is_ok_and(|bounds| bounds.high_watermark == from)
        {
            // No read follows that would clear the error.
            *shown.lock() = None;
        }
        Ok(Scan {
            offsets: from..from,
            records: Arc::default(),
            picks: BTreeMap::new(),
            unknown_from: LaneId::MAX,
            gaps: None,
        })
    }

    async fn scan(&self, from: Offset) -> Result<Option<Scan>, Error> {
        let batch = self.input.read(&self.context, from).await?;
        let epoch = batch.read_epoch();
        self.enter_epoch(epoch).await?;
        if batch.next == from {
            return Ok(None);
        }
        let runtime = &self.context.runtime;
        let mut gaps = None;
        if let Some(end) = batch.gaps_end {
            self.gaps_end.fetch_max(end.0, Ordering::Relaxed);
            let compaction = self.context.topics.compaction(self.input.partition).await?;
            gaps = compaction.map(|compaction| Gaps {
                input: self.input.clone(),
                end,
                now: runtime.clock.now(),
                retention: compaction.tombstone_retention,
            });
        }
        let filters = self.filters.clone();
        let clock = runtime.clock.clone();
        let scan = async move {
            let scan = filters.scan(from, batch, clock.as_ref()).await;
            Scan { gaps, ..scan }
        };
        let scan = runtime.compute.run(scan).await;
        let scan = scan.map_err(|lost| Error::new(ErrorKind::Unavailable, lost.to_string()))?;
        // A later leader may lack these records.
        Ok((self.members.lock().epoch == epoch).then_some(scan))
    }

    async fn checkpoints(&self) {
        let runtime = &self.context.runtime;
        let mut session = 0;
        let mut stored = Offset(0);
        // Set if the last checkpoint has left nothing to store.
        let mut settled: Option<Observed> = None;
        loop {
            let has_changed = match settled.take() {
                Some(observed) => self.sleep(observed).await,
                None => true,
            };
            // Members that keep up have passed this offset after the interval.
            let offset = self.members.lock().head.max(stored);
            if has_changed {
                runtime.clock.sleep(CHECKPOINT_INTERVAL).await;
            }
            let observed = self.observe_end().await;
            let _alone = self.checkpointing.write().await;
            // The write needs an owner epoch, so that a node that was replaced stores nothing.
            let owner = self
                .filters
                .registry
                .lock()
                .lanes
                .values()
                .next_back()
                .cloned();
            let Some((_, context)) = owner else { continue };
            if self.needs_session.swap(false, Ordering::SeqCst) {
                session = runtime.random.next_u64();
            }
            let (mut changes, epoch) = {
                let mut members = self.members.lock();
                if members.head <= offset && members.have_reached_head() {
                    settled = observed;
                }
                (members.marks(session, offset), members.epoch)
            };
            if std::mem::replace(&mut stored, offset) != offset {
                changes.push(store::checkpoint(session, offset, epoch));
            }
            if let Err(error) = self.store.write(&context, changes).await {
                tracing::debug!(%error, "a feed could not store its checkpoint");
                self.needs_session.store(true, Ordering::SeqCst);
                settled = None;
            }
        }
    }

    /// Waits until another checkpoint can be needed. Returns false if only time has passed.
    async fn sleep(&self, observed: Observed) -> bool {
        let clock = self.context.runtime.clock.as_ref();
        let deadline = Deadline {
            elapsed: observed
                .interval
                .map(|it| clock.elapsed().saturating_add(it)),
            wall: None,
        };
        let epoch = self.members.lock().epoch;
        tokio::select! {
            biased;
            moved = idle(clock, deadline, self.moved.notified()) => moved.is_some(),
            () = self.input.changed(&self.context, observed.topic.as_ref(), epoch) => true,
        }
    }

    /// Advances the tombstone watches of the members. After an error they overestimate the lag.
    async fn observe_end(&self) -> Option<Observed> {
        let topics = &self.context.topics;
        let now = self.context.runtime.clock.now();
        let topic = topics.topic(&self.input.topic);
        let compaction = topics.compaction(self.input.partition).await.ok()?;
        let bounds = topics.bounds(self.input.partition).await.ok()?;
        let retention = compaction.map(|it| it.tombstone_retention);
        let end = bounds.high_watermark;
        self.members
            .lock()
            .observe(now, end, retention.unwrap_or(Duration::MAX));
        // No read follows while the log ends before the head.
        self.enter_epoch(bounds.leader_epoch).await.ok()?;
        let interval = retention.map(|it| TombstoneWatch::interval(it).max(CHECKPOINT_INTERVAL));
        Some(Observed { topic, interval })
    }

    /// Announces new partitions. The feed of the first partition does so for all.
    async fn topology(&self) {
        if self.input.partition.partition.0 != 0 {
            return;
        }
        let context = &self.context;
        loop {
            let name = &self.input.topic;
            let topic = context.topics.topic(name);
            let own = topic.as_ref();
            if let Some(topic) = own.filter(|topic| topic.id == self.input.partition.topic) {
                let update = |known: &mut i32| {
                    std::mem::replace(known, topic.partitions) != topic.partitions
                };
                self.filters.partitions.publish_if(update);
            }
            context.topics.changed(name, topic.as_ref()).await;
        }
    }
}
