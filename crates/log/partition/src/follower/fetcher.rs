//! Fetches records from one leader for all partitions of one kind that follow it.

use super::replicate::{self, Failure};
use super::{FetcherKind, position};
use crate::partition::Partition;
use crate::port::{
    FetchPosition, LeaderSession, Leaders, ReplicaFetch, ReplicaFetched, ReplicaRefused,
};
use futures::FutureExt;
use futures::stream::{FuturesUnordered, StreamExt};
use millstream_runtime::{Runtime, Tasks};
use millstream_types::{BrokerId, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// Time that the leader may wait for records. A partition that is added meanwhile waits for the end
/// of that fetch.
const MAX_WAIT: Duration = Duration::from_millis(100);
/// Time without a response after which the fetcher reconnects. A slow leader may be reading from an
/// object store.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Limit of the records of one fetch: Kafka's `replica.fetch.response.max.bytes`.
const MAX_BYTES: usize = 10 << 20;
/// Time that the fetcher waits for slow disks before it fetches without their partitions.
const SLOW_DISK_TIMEOUT: Duration = Duration::from_millis(20);
/// Pause before the next connection to a leader that cannot be reached.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Pause after a fetch was refused because follower and leader disagree about the current
/// leadership.
const ROLE_PAUSE: Duration = Duration::from_millis(20);
/// Pause after another failure of a partition: Kafka's `replica.fetch.backoff.ms`.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Inboxes of the two fetchers of one leader.
#[derive(Default)]
pub(super) struct Inboxes {
    local: Arc<Inbox>,
    cold: Arc<Inbox>,
}

impl Inboxes {
    /// Adds or removes a partition. Both fetchers get it, and the one of its kind keeps it.
    pub(super) fn put(&self, id: TopicPartition, partition: Option<Arc<Partition>>) {
        self.local.put(id, partition.clone());
        self.cold.put(id, partition);
    }

    pub(super) fn review_partitions(&self) {
        self.local.needs_review.store(true, Ordering::Release);
        self.cold.needs_review.store(true, Ordering::Release);
    }
}

/// Messages to the fetcher.
#[derive(Default)]
struct Inbox {
    /// Partitions to add, or to remove (`None`).
    changes: Mutex<BTreeMap<TopicPartition, Option<Arc<Partition>>>>,
    /// Partitions whose slow write has completed.
    done: Mutex<Vec<(Followed, Applied)>>,
    /// Set if a partition may belong to the other fetcher now.
    needs_review: AtomicBool,
    changed: Notify,
}

impl Inbox {
    fn put(&self, id: TopicPartition, partition: Option<Arc<Partition>>) {
        self.changes.lock().insert(id, partition);
        self.changed.notify_one();
    }

    /// Adds a partition from the other fetcher, unless a change of its role is waiting.
    fn take_over(&self, partition: Arc<Partition>) {
        self.changes
            .lock()
            .entry(partition.id)
            .or_insert(Some(partition));
        self.changed.notify_one();
    }

    fn put_back(&self, followed: Followed, applied: Applied) {
        self.done.lock().push((followed, applied));
        self.changed.notify_one();
    }
}

/// A partition that is copied.
struct Followed {
    partition: Arc<Partition>,
    position: FetchPosition,
    /// Set while a fetch response is being applied to the log.
    is_applying: bool,
    /// End of the pause after a failure, by the clock's `elapsed`.
    paused_to: Option<Duration>,
    /// Set until the records below `position` are synced, if the topic requires that. The leader
    /// counts them at the next fetch.
    awaits_sync: bool,
    /// Set after a failure was logged, until the next success.
    is_failing: bool,
}

pub(super) struct Fetcher {
    leader: BrokerId,
    leaders: Arc<dyn Leaders>,
    session: Option<Box<dyn LeaderSession>>,
    /// Set after an unreachable leader was logged.
    is_unreachable: bool,
    runtime: Runtime,
    tasks: Tasks,
    kind: FetcherKind,
    inbox: Arc<Inbox>,
    other_inbox: Arc<Inbox>,
    followed: BTreeMap<TopicPartition, Followed>,
    /// Number of partitions that are left out until their slow write completes.
    detached: usize,
}

type Applied = (TopicPartition, Result<(), Failure>);
type Applying = FuturesUnordered<Pin<Box<dyn Future<Output = Applied> + Send>>>;

impl Fetcher {
    pub(super) fn new(
        (leader, kind): (BrokerId, FetcherKind),
        leaders: Arc<dyn Leaders>,
        runtime: &Runtime,
        tasks: &Tasks,
        inboxes: &Inboxes,
    ) -> Self {
        let (inbox, other_inbox) = match kind {
            FetcherKind::Local => (inboxes.local.clone(), inboxes.cold.clone()),
            FetcherKind::Cold => (inboxes.cold.clone(), inboxes.local.clone()),
        };
        let runtime = runtime.clone();
        let tasks = tasks.clone();
        let session = None;
        let is_unreachable = false;
        let followed = BTreeMap::new();
        Self {
            leader,
            leaders,
            session,
            is_unreachable,
            runtime,
            tasks,
            kind,
            inbox,
            other_inbox,
            followed,
            detached: 0,
        }
    }

    /// Fetches until the node stops. A write to a log is never interrupted.
    pub(super) async fn run(mut self) {
        let shutdown = self.tasks.shutdown();
        loop {
            self.take_changes();
            let fetched = tokio::select! {
                biased;
                () = shutdown.requested() => return,
                fetched = self.fetch() => fetched,
            };
            self.apply(fetched).await;
        }
    }

    fn take_changes(&mut self) {
        let done = std::mem::take(&mut *self.inbox.done.lock());
        let mut needs_review = self.inbox.needs_review.swap(false, Ordering::AcqRel);
        needs_review |= !done.is_empty();
        self.detached -= done.len();
        for (followed, applied) in done {
            // The leader may have changed twice meanwhile.
            if let Entry::Vacant(vacant) = self.followed.entry(applied.0) {
                vacant.insert(followed);
                self.finish_apply(applied);
            }
        }
        let changes = std::mem::take(&mut *self.inbox.changes.lock());
        needs_review |= !changes.is_empty();
        for (id, partition) in changes {
            let followed = partition.and_then(|partition| {
                let position = position(&partition, self.leader)?;
                let awaits_sync = awaits_sync(&partition);
                Some(Followed {
                    partition,
                    position,
                    is_applying: false,
                    paused_to: None,
                    awaits_sync,
                    is_failing: false,
                })
            });
            match followed {
                Some(followed) => drop(self.followed.insert(id, followed)),
                None => drop(self.followed.remove(&id)),
            }
        }
        if needs_review {
            self.hand_over();
        }
    }

    /// Passes partitions to the other fetcher. This happens only between two fetches: a waiting fetch
    /// could report an old position to the leader after the other fetcher has reported a newer one.
    fn hand_over(&mut self) {
        self.followed.retain(|_, followed| {
            let stays = FetcherKind::of(&followed.partition) == self.kind;
            if !stays {
                self.other_inbox.take_over(followed.partition.clone());
            }
            stays
        });
    }

    /// Fetches from the leader. The result is empty if the leader cannot be reached or all
    /// partitions are paused.
    async fn fetch(&mut self) -> Vec<ReplicaFetched> {
        let partitions = self.positions();
        if partitions.is_empty() {
            self.wait_for_partitions().await;
            return Vec::new();
        }
        match self.send_fetch(partitions).await {
            Ok(fetched) => {
                self.is_unreachable = false;
                fetched
            }
            Err(error) => {
                self.session = None;
                if !std::mem::replace(&mut self.is_unreachable, true) {
                    tracing::warn!(leader = %self.leader, partitions = self.followed.len(), error, "could not copy records from a leader; trying again");
                }
                self.runtime.clock.sleep(RECONNECT_PAUSE).await;
                Vec::new()
            }
        }
    }

    async fn send_fetch(
        &mut self,
        partitions: Vec<FetchPosition>,
    ) -> Result<Vec<ReplicaFetched>, String> {
        let session = match &mut self.session {
            Some(session) => session,
            none => none.insert(self.leaders.connect(self.leader).await?),
        };
        let request = ReplicaFetch {
            partitions,
            // Producers wait until a fetch reports the end of a slow write.
            max_wait: if self.detached > 0 {
                SLOW_DISK_TIMEOUT
            } else {
                MAX_WAIT
            },
            max_bytes: MAX_BYTES,
        };
        tokio::select! {
            biased;
            fetched = session.fetch(request) => fetched,
            () = self.runtime.clock.sleep(RESPONSE_TIMEOUT) => Err(format!("no answer within {RESPONSE_TIMEOUT:?}")),
        }
    }

    /// Positions of the partitions that are not paused.
    fn positions(&mut self) -> Vec<FetchPosition> {
        let mut now = None;
        let mut positions = Vec::with_capacity(self.followed.len());
        for followed in self.followed.values_mut() {
            if let Some(end) = followed.paused_to {
                if *now.get_or_insert_with(|| self.runtime.clock.elapsed()) < end {
                    continue;
                }
                followed.paused_to = None;
            }
            followed.awaits_sync = followed.awaits_sync && awaits_sync(&followed.partition);
            if followed.awaits_sync {
                followed.paused_to = Some(self.runtime.clock.elapsed() + ROLE_PAUSE);
                continue;
            }
            positions.push(followed.position);
        }
        positions
    }

    /// Waits for a new partition or the end of the first pause.
    async fn wait_for_partitions(&mut self) {
        let Some(end) = self
            .followed
            .values()
            .filter_map(|followed| followed.paused_to)
            .min()
        else {
            if self.detached == 0 {
                // No partition follows this leader.
                self.session = None;
            }
            return self.inbox.changed.notified().await;
        };
        let left = end.saturating_sub(self.runtime.clock.elapsed());
        tokio::select! {
            biased;
            () = self.inbox.changed.notified() => {}
            () = self.runtime.clock.sleep(left) => {}
        }
    }

    /// Applies answers to all partitions at the same time. Partitions whose disk is slow continue
    /// in a task.
    async fn apply(&mut self, fetched: Vec<ReplicaFetched>) {
        let mut applying = Applying::new();
        for ReplicaFetched {
            partition: id,
            result,
        } in fetched
        {
            let Some(followed) = self.followed.get_mut(&id) else {
                continue;
            };
            followed.is_applying = true;
            let partition = followed.partition.clone();
            let position = followed.position;
            applying.push(Box::pin(async move {
                (id, replicate::apply(&partition, position, result).await)
            }));
        }
        // Most writes complete at their first poll.
        while let Some(Some(applied)) = applying.next().now_or_never() {
            self.finish_apply(applied);
        }
        if applying.is_empty() {
            return;
        }
        let clock = self.runtime.clock.clone();
        let mut limit = std::pin::pin!(clock.sleep(SLOW_DISK_TIMEOUT));
        loop {
            let applied = tokio::select! {
                biased;
                applied = applying.next() => applied,
                () = &mut limit => break,
            };
            let Some(applied) = applied else { return };
            self.finish_apply(applied);
        }
        self.detach(applying);
    }

    /// Leaves partitions out of the next fetches until their writes complete.
    fn detach(&mut self, mut applying: Applying) {
        let slow: Vec<TopicPartition> = self
            .followed
            .iter()
            .filter(|(_, followed)| followed.is_applying)
            .map(|(id, _)| *id)
            .collect();
        let mut slow: BTreeMap<TopicPartition, Followed> = slow
            .into_iter()
            .filter_map(|id| self.followed.remove_entry(&id))
            .collect();
        self.detached += slow.len();
        let inbox = self.inbox.clone();
        self.tasks.spawn("slow replicas", async move {
            while let Some(applied) = applying.next().await {
                if let Some(followed) = slow.remove(&applied.0) {
                    inbox.put_back(followed, applied);
                }
            }
        });
    }

    /// Records the outcome of applying a fetch response, and the partition's next fetch position.
    fn finish_apply(&mut self, (id, outcome): Applied) {
        let Some(followed) = self.followed.get_mut(&id) else {
            return;
        };
        let Some(position) = position(&followed.partition, self.leader) else {
            self.followed.remove(&id);
            return;
        };
        followed.position = position;
        followed.awaits_sync = awaits_sync(&followed.partition);
        followed.is_applying = false;
        let pause = match outcome {
            Ok(()) => {
                followed.is_failing = false;
                return;
            }
            Err(Failure::Outdated) => return,
            Err(Failure::Refused(refused)) if is_leadership_change(&refused) => ROLE_PAUSE,
            Err(failure) => {
                if matches!(failure, Failure::Damaged(_) | Failure::Epoch { .. }) {
                    *followed.partition.damaged_on_leader.lock() = Some(position.offset);
                }
                if !std::mem::replace(&mut followed.is_failing, true) {
                    tracing::warn!(partition = %followed.partition.name, leader = %self.leader, %failure, "could not copy records of a partition; trying again");
                }
                FAILURE_PAUSE
            }
        };
        followed.paused_to = Some(self.runtime.clock.elapsed() + pause);
    }
}

/// Returns whether a log with `flush.messages=1` has unsynced records: a write of its earlier role
/// is still running, or a sync has failed.
fn awaits_sync(partition: &Partition) -> bool {
    partition.log.unflushed_records() > 0 && partition.log.config().flush_messages == 1
}

/// Returns whether the refusal is temporary and ends once both brokers agree on the leader.
const fn is_leadership_change(refused: &ReplicaRefused) -> bool {
    match refused {
        ReplicaRefused::NotLeader
        | ReplicaRefused::Fenced
        | ReplicaRefused::UnknownEpoch
        // The leader has not begun its epoch yet.
        | ReplicaRefused::Diverged { .. } => true,
        ReplicaRefused::OutOfRange { .. } | ReplicaRefused::Tiered { .. } | ReplicaRefused::Other(_) => false,
    }
}
