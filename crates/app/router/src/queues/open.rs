//! The partitions of queues that this node leads: their loading, and the writes of their state.

use super::Part;
use super::acquire::Reader;
use super::settle::COUNT_TIME;
use crate::error::{coordinator_error, unavailable};
use crate::reads::{GetEpochEnd, LeaderBounds};
use crate::{Failure, Router};
use millstream_coordinator::Error as CoordinatorError;
use millstream_coordinator::group::share::{
    QueuePartition, QueueWrite, ShareKey, UNKNOWN, WriteState,
};
use millstream_operations::QueueRef;
use millstream_partition::{PartitionHandle, TimeQuery};
use millstream_peer::Call;
use millstream_runtime::Publish;
use millstream_task::Error;
use millstream_telemetry::catalogue::QUEUE_EXPIRED;
use millstream_types::{ErrorKind, LeaderEpoch, Now, Offset, TimestampMs};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Mutex as AsyncMutex, watch};

/// Time after which an unused partition is closed. It exceeds the longest wait of a request, which
/// therefore learns that its queue was deleted.
const IDLE_TIME: Duration = Duration::from_secs(60);
/// Shortest time between two searches for messages that are older than the retention.
const AGE_CHECK_MS: i64 = 1_000;
/// Time for which expired messages are reported.
const EXPIRED_TIME: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub(crate) struct OpenQueues {
    slots: Mutex<Slots>,
    /// Lines of the requests that wait on this node.
    lines: Mutex<BTreeMap<QueueRef, Arc<AsyncMutex<()>>>>,
}

#[derive(Default)]
struct Slots {
    /// Each slot with the time of its last use.
    by_part: BTreeMap<Part, (Arc<AsyncMutex<Slot>>, Duration)>,
    swept_at: Duration,
}

/// Its lock is held during a load.
#[derive(Default)]
struct Slot {
    open: Option<Arc<OpenQueue>>,
    is_deleted: bool,
    /// No search for old messages is due until records with this timestamp have expired.
    next_expiry_ms: i64,
}

/// A partition of a queue in one leader epoch.
pub(super) struct OpenQueue {
    key: ShareKey,
    leader_epoch: LeaderEpoch,
    pub state: Mutex<QueuePartition>,
    /// Held while a request takes messages.
    pub reader: AsyncMutex<Reader>,
    /// Held during a write. The next write stores all changes that were made meanwhile.
    writer: AsyncMutex<()>,
    is_closed: AtomicBool,
    /// Changes with `state` and `is_closed`.
    pub changed: watch::Sender<()>,
    /// Number of recently expired messages, and the time of the last one.
    expired: Mutex<(u64, Duration)>,
}

impl OpenQueue {
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.changed.publish(());
    }

    /// Adds to the number of recently expired messages, and returns it.
    pub fn count_expired(&self, added: u64, now: Duration) -> u64 {
        let mut expired = self.expired.lock();
        let (count, last_at) = *expired;
        let recent = if now < last_at + EXPIRED_TIME {
            count
        } else {
            0
        };
        if added > 0 {
            *expired = (recent + added, now);
        }
        recent + added
    }
}

impl OpenQueues {
    pub(super) fn line(&self, queue: &QueueRef) -> Arc<AsyncMutex<()>> {
        let mut lines = self.lines.lock();
        if let Some(line) = lines.get(queue) {
            return line.clone();
        }
        lines.retain(|_, line| Arc::strong_count(line) > 1);
        lines.entry(queue.clone()).or_default().clone()
    }

    fn slot(&self, part: &Part, now: Duration) -> Arc<AsyncMutex<Slot>> {
        let mut slots = self.slots.lock();
        if now >= slots.swept_at + IDLE_TIME {
            slots.swept_at = now;
            slots
                .by_part
                .retain(|_, (slot, used_at)| now < *used_at + IDLE_TIME || is_in_use(slot));
        }
        let (slot, used_at) = slots.by_part.entry(part.clone()).or_default();
        *used_at = now;
        slot.clone()
    }
}

fn is_in_use(slot: &Arc<AsyncMutex<Slot>>) -> bool {
    let is_shared = |open: &Arc<OpenQueue>| Arc::strong_count(open) > 1;
    Arc::strong_count(slot) > 1
        || slot
            .try_lock()
            .is_ok_and(|slot| slot.open.as_ref().is_some_and(is_shared))
}

impl Slot {
    /// Returns after the last write of the open partition.
    async fn close(&mut self) {
        if let Some(open) = &self.open {
            open.close();
            drop(open.writer.lock().await);
        }
        self.open = None;
        self.next_expiry_ms = 0;
    }
}

impl Router {
    /// Returns a partition of a queue without the messages that retention has deleted, and its log.
    pub(super) async fn open_queue(
        &self,
        part: &Part,
    ) -> Result<(Arc<OpenQueue>, PartitionHandle), Failure> {
        let slot = self.0.queues.slot(part, self.runtime.clock.elapsed());
        let mut slot = slot.lock().await;
        if slot.is_deleted {
            let message = format!("queue {:?} was deleted", part.name);
            return Err(Error::new(ErrorKind::NotFound, message).into());
        }
        let log = self.led(part.partition)?;
        let bounds = log.bounds();
        let current = slot
            .open
            .clone()
            .filter(|open| open.leader_epoch == bounds.leader_epoch && !open.is_closed());
        let open = match current {
            Some(open) => open,
            None => {
                slot.close().await;
                self.wait_for_high_watermark(&log).await?;
                let open = Box::pin(self.load_queue(part, bounds.into())).await?;
                slot.open.insert(Arc::new(open)).clone()
            }
        };
        let mut expired = open.state.lock().remove_before(bounds.log_start.0);
        if let Some(end) = self.end_of_expired(part, &log, &mut slot).await {
            // Markers and aborted records are no messages.
            let read = Offset(open.state.lock().end()).min(end);
            let deadline = self.runtime.clock.elapsed() + COUNT_TIME;
            expired += log.count_records(read..end, deadline).await.records;
            let mut state = open.state.lock();
            state.skip_to(end.0);
            expired += state.remove_before(end.0);
        }
        if expired > 0 {
            open.count_expired(expired, self.runtime.clock.elapsed());
            self.metrics
                .counter(&QUEUE_EXPIRED, &[&part.name])
                .add(expired);
            tracing::warn!(queue = %part.name, expired, "retention has removed messages that were not deleted");
        }
        Ok((open, log))
    }

    /// Returns when all changes so far are stored. If the future is dropped, the next write repeats
    /// them.
    pub(super) async fn store_queue(&self, open: &OpenQueue) -> Result<(), Failure> {
        open.changed.publish(());
        let needed = open.state.lock().version();
        let _writer = open.writer.lock().await;
        let (version, write) = {
            let state = open.state.lock();
            (state.version(), state.unstored(needed))
        };
        let Some(write) = write else {
            return Ok(());
        };
        if open.is_closed() {
            let message = format!("the state {} is loaded again", open.key);
            return Err(Failure::Refused(unavailable(message)));
        }
        let written = self.write_queue(&open.key, open.leader_epoch, write).await;
        match written {
            Ok(()) => open.state.lock().stored(version),
            Err(_) => open.close(),
        }
        written
    }

    pub(super) async fn delete_queue(&self, part: &Part) -> Result<(), Failure> {
        let slot = self.0.queues.slot(part, self.runtime.clock.elapsed());
        let mut slot = slot.lock().await;
        slot.close().await;
        let removed = self.coordinator.remove_share(&part.share_key()).await;
        removed.map_err(state_failure)?;
        slot.is_deleted = true;
        Ok(())
    }

    pub(super) fn now(&self) -> Now {
        let clock = &self.runtime.clock;
        Now {
            wall: clock.now(),
            elapsed_ms: u64::try_from(clock.elapsed().as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// Returns the end of the records in a queue's own topic that are older than its retention, if
    /// a search is due. The log keeps them until their whole segment has expired.
    async fn end_of_expired(
        &self,
        part: &Part,
        log: &PartitionHandle,
        slot: &mut Slot,
    ) -> Option<Offset> {
        let config = log.config();
        let is_own = log.topic().strip_prefix("queue.") == Some(part.name.as_str());
        let expires = is_own && config.log_append_time && config.delete && config.retention_ms >= 0;
        let now = self.runtime.clock.trusted_now()?;
        let oldest_ms = now.0.saturating_sub(config.retention_ms);
        if !expires || oldest_ms <= slot.next_expiry_ms {
            return None;
        }
        let stable = log.bounds().last_stable;
        let query = TimeQuery::At(TimestampMs(oldest_ms));
        let found = Box::pin(log.offset_on_replica(query)).await;
        slot.next_expiry_ms = oldest_ms + AGE_CHECK_MS;
        match found {
            Ok(None) => Some(stable),
            Ok(Some(first)) => Some(first.offset.min(stable)),
            // Damage among old records must not stop the delivery of new ones, or a purge.
            Err(error) => {
                tracing::warn!(queue = %part.name, %error, "could not find the messages that have expired");
                None
            }
        }
    }

    /// Reads the state, which fences former leaders. The first leader creates it.
    async fn load_queue(&self, part: &Part, bounds: LeaderBounds) -> Result<OpenQueue, Failure> {
        let leader_epoch = bounds.leader_epoch;
        let key = part.share_key();
        let summary = self.coordinator.find_share_summary(&key).await;
        let summary = summary.map_err(state_failure)?;
        let former_end = GetEpochEnd(part.partition, LeaderEpoch(summary.leader_epoch));
        if summary.start == UNKNOWN {
            // As the state epoch, the leader epoch fences the same request of a former leader.
            let created = self
                .coordinator
                .create_share(&key, leader_epoch.0, bounds.log_start.0);
            created.await.map_err(state_failure)?;
        } else if let Some(end) = former_end.run(self).await? {
            // This precedes the read, which replaces the former epoch in the state.
            let write = QueueWrite::truncation(summary.start, end.0);
            self.write_queue(&key, leader_epoch, write).await?;
        }
        let state = self.coordinator.load_share(&key, leader_epoch.0).await;
        let state = QueuePartition::loaded(&state.map_err(state_failure)?, self.now());
        Ok(OpenQueue {
            key,
            leader_epoch,
            state: Mutex::new(state),
            reader: AsyncMutex::default(),
            writer: AsyncMutex::default(),
            is_closed: AtomicBool::new(false),
            changed: watch::Sender::new(()),
            expired: Mutex::default(),
        })
    }

    async fn write_queue(
        &self,
        key: &ShareKey,
        leader_epoch: LeaderEpoch,
        write: QueueWrite,
    ) -> Result<(), Failure> {
        let write = WriteState {
            state_epoch: leader_epoch.0,
            leader_epoch: leader_epoch.0,
            start: write.start,
            complete: -1,
            batches: write.batches,
        };
        let stored = self.coordinator.store_share(key, write).await;
        stored.map_err(state_failure)
    }
}

fn state_failure(error: CoordinatorError) -> Failure {
    let message = format!("the state of the queue is unavailable: {error}");
    match error.kind() {
        ErrorKind::Corrupt => Failure::Failed(coordinator_error(&error)),
        // A newer leader has read the state.
        ErrorKind::Fenced => Failure::Refused(unavailable(message)),
        _ => Failure::Failed(unavailable(message)),
    }
}
