//! An open share partition: its state behind a short lock, and notifications for waiting requests.

use crate::codes::Failure;
use crate::shares::writes::Queue;
use millstream_group::share::{Acknowledgement, ShareKey, SharePartition};
use millstream_partition::PartitionHandle;
use millstream_runtime::Publish;
use millstream_types::LeaderEpoch;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::{oneshot, watch};

/// An open share partition.
pub(crate) struct OpenPartition {
    pub(crate) key: ShareKey,
    pub(crate) log: PartitionHandle,
    /// Leader epoch for which the share partition was opened.
    pub(crate) leader_epoch: LeaderEpoch,
    /// State epoch of the loaded state.
    pub(super) state_epoch: i32,
    pub(super) state: Mutex<State>,
    /// Serializes reads. Two concurrent reads would return the same records, and only one could
    /// acquire them.
    pub(super) read_lock: tokio::sync::Mutex<()>,
    /// Incremented whenever new records may be available.
    pub(super) records_available: watch::Sender<u64>,
    /// Time of the last use, in elapsed milliseconds.
    used_at: AtomicU64,
    /// Set when this instance must not be used any more, for example after a newer leader took
    /// over.
    fenced: AtomicBool,
}

/// Decided state, and its pending writes.
pub(super) struct State {
    pub(super) partition: SharePartition,
    pub(super) queue: Queue,
    /// Set if the start offset is stored. Otherwise reopening the share partition may choose a
    /// different start offset.
    pub(super) has_start: bool,
}

/// Result of a write.
pub(crate) type Outcome = Result<(), Failure>;

impl OpenPartition {
    pub(super) fn new(
        key: ShareKey,
        log: PartitionHandle,
        epochs: (LeaderEpoch, i32),
        (partition, has_start): (SharePartition, bool),
    ) -> Self {
        let (leader_epoch, state_epoch) = epochs;
        Self {
            key,
            log,
            leader_epoch,
            state_epoch,
            state: Mutex::new(State {
                partition,
                queue: Queue::default(),
                has_start,
            }),
            read_lock: tokio::sync::Mutex::default(),
            records_available: watch::Sender::new(0),
            used_at: AtomicU64::new(0),
            fenced: AtomicBool::new(false),
        }
    }

    /// Returns whether this instance still belongs to the current leadership of `log`.
    pub(crate) fn is_of(&self, log: &PartitionHandle) -> bool {
        !self.fenced.load(Ordering::Acquire)
            && self.log.is_same(log)
            && log.bounds().leader_epoch == self.leader_epoch
    }

    /// Returns whether this instance is obsolete.
    pub(super) fn is_obsolete(&self) -> bool {
        let bounds = self.log.bounds();
        let is_closed = *self.log.high_watermark().borrow() == millstream_types::Offset::NONE;
        self.fenced.load(Ordering::Acquire)
            || is_closed
            || !bounds.is_leader
            || bounds.leader_epoch != self.leader_epoch
    }

    /// Records a use.
    pub(super) fn touch(&self, now_ms: u64) {
        self.used_at.store(now_ms, Ordering::Relaxed);
    }

    /// Returns whether the share partition was unused for `idle_ms` and all its state is stored.
    pub(super) fn is_idle(&self, now_ms: u64, idle_ms: u64) -> bool {
        if now_ms.saturating_sub(self.used_at.load(Ordering::Relaxed)) < idle_ms {
            return false;
        }
        let state = self.state.lock();
        state.has_start && state.queue.is_empty() && state.partition.is_idle()
    }

    /// Subscribes to notifications that new records may be available.
    pub(crate) fn wakeups(&self) -> watch::Receiver<u64> {
        self.records_available.subscribe()
    }

    /// Marks this instance as obsolete and wakes waiting requests.
    pub(super) fn fence(&self) {
        self.fenced.store(true, Ordering::Release);
        self.notify_readers();
    }

    /// Notifies waiting requests that new records may be available.
    pub(super) fn notify_readers(&self) {
        self.records_available.publish_with(|count| *count += 1);
    }

    /// Applies acknowledgements of `member`. The receiver returns the result of the write; it is
    /// `None` if there is nothing to write.
    ///
    /// # Errors
    /// See [`SharePartition::acknowledge`].
    pub(super) fn acknowledge(
        &self,
        member: &str,
        acks: &[Acknowledgement],
        now_ms: u64,
    ) -> Result<Option<oneshot::Receiver<Outcome>>, Failure> {
        let mut state = self.state.lock();
        let write = state.partition.acknowledge(member, acks, now_ms)?;
        Ok(write.map(|write| state.queue.push(write)))
    }

    /// Releases the records that `member` has acquired.
    pub(super) fn release(&self, member: &str) -> Option<oneshot::Receiver<Outcome>> {
        let mut state = self.state.lock();
        let write = state.partition.release(member)?;
        Some(state.queue.push(write))
    }

    /// Releases records with expired locks, and ends backoffs. Returns the next expiry and whether
    /// there is something to write.
    pub(super) fn expire(&self, now_ms: u64) -> (u64, bool) {
        let mut state = self.state.lock();
        if state.partition.end_backoffs(now_ms) {
            self.notify_readers();
        }
        let write = state.partition.expire(now_ms);
        let writes = write.is_some();
        // No request waits for this write.
        if let Some(write) = write {
            drop(state.queue.push(write));
        }
        (state.partition.next_deadline(), writes)
    }
}
