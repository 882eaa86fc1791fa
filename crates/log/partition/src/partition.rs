//! One partition of this broker: replica state, log, and the watchers of its high watermark.

use crate::folders::folder::Folder;
use crate::hold::ReaderPort;
use crate::leader::changes::Observers;
use crate::leader::isr_changes::IsrChanges;
use crate::leader::throttle::Backlog;
use crate::leader::waiting_appends::WaitingAppends;
use crate::{Bounds, ColdReader, Error, Meter, producers};
use millstream_replica::{Assignment, Change, Replica};
use millstream_runtime::{Publish, Runtime};
use millstream_storage::{Cleanup, Log};
use millstream_txn::Producers;
use millstream_types::{BrokerId, Offset, TopicConfig, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};

use crate::offline_replicas::LastWrite;
use crate::record_check::{CheckPort, CheckQueue};
use crate::writer::Queue;

/// Value of `first_unstable` while no transaction is open.
const STABLE: i64 = i64::MAX;

/// Shared state of a partition. No lock except the log's own is held across an await.
pub(crate) struct Partition {
    pub(crate) id: TopicPartition,
    pub(crate) topic: Arc<str>,
    /// `<topic>-<partition>`, for messages.
    pub(crate) name: Arc<str>,
    pub(crate) runtime: Runtime,
    /// Data folder that contains the log.
    pub(crate) folder: Arc<Folder>,
    pub(crate) log: Log,
    pub(crate) cold: Option<Arc<dyn ColdReader>>,
    pub(crate) meter: Meter,
    pub(crate) replica: Mutex<Replica>,
    pub(crate) queue: Mutex<Queue>,
    pub(crate) check_queue: Mutex<CheckQueue>,
    pub(crate) record_check: CheckPort,
    pub(crate) readers: ReaderPort,
    /// Number of consecutive checks of each cleanup that lacked the position of a reader.
    pub(crate) failed_checks: Mutex<BTreeMap<Cleanup, u64>>,
    pub(crate) waiting_appends: WaitingAppends,
    /// Fetch sessions of followers.
    pub(crate) observers: Observers,
    pub(crate) isr_changes: Arc<IsrChanges>,
    /// Backlogs of throttled followers.
    pub(crate) backlogs: Mutex<BTreeMap<BrokerId, Backlog>>,
    /// Notified when a follower has fetched.
    pub(crate) follower_fetched: Notify,
    /// Changed only by the writer, in log order.
    pub(crate) producers: Mutex<Producers>,
    /// Offset up to which the log is applied to `producers`. Changed under the same lock.
    pub(crate) producer_state_end: AtomicI64,
    /// Set while `producers` contains aborted transactions that are missing in the log's index of
    /// aborted transactions. Changed under the same lock.
    pub(crate) has_unindexed_aborts: AtomicBool,
    /// Offset of the producer state in the last checkpoint.
    pub(crate) producer_checkpoint_offset: AtomicI64,
    /// Read-locked while producer state is on its way to a file, and write-locked while the log is
    /// truncated, so that no file describes records that were removed.
    pub(crate) producer_files: Arc<tokio::sync::RwLock<()>>,
    /// Size of the log at the last checkpoint. A recovery checks everything after it.
    pub(crate) checkpointed_bytes: AtomicU64,
    /// First offset of the oldest open transaction, or [`STABLE`]. Readers load it after the high
    /// watermark: it decreases before the high watermark passes a transaction's first record, and
    /// increases after the high watermark has passed its marker.
    pub(crate) first_unstable: AtomicI64,
    /// The same for the transactions of the cluster's own producers.
    first_own_unstable: AtomicI64,
    /// Set while a sync runs in the background.
    pub(crate) is_syncing: AtomicBool,
    /// High watermark. Becomes [`Offset::NONE`] when the partition is closed, which wakes all
    /// waiting tasks.
    pub(crate) high_watermark: watch::Sender<Offset>,
    pub(crate) closed: AtomicBool,
    /// Set while the replica moves to another data folder or broker, and afterwards. Callers have
    /// to retry errors of this log.
    pub(crate) is_moving: AtomicBool,
    /// Offset below which the object store has everything.
    pub(crate) tiered_to: AtomicI64,
    /// Set while the uploads of this leader fail.
    pub(crate) is_upload_failing: AtomicBool,
    /// Time by the clock's `elapsed` until which this follower copies even uploaded records, because
    /// it could not skip them.
    pub(crate) next_skip: Mutex<Option<Duration>>,
    /// First local offset of the leader, as this follower last heard it.
    pub(crate) leader_local_start: AtomicI64,
    /// Set while the log has records from before it was opened. Its disk may have been restored
    /// from an old copy.
    pub(crate) has_earlier_records: AtomicBool,
    /// Number of damaged ranges of the log that were reported.
    pub(crate) counted_damage: AtomicI64,
    /// The next read of a consumer below this offset is verified. It is set once a second in a
    /// cluster, so that the retry of a client that has met damage leads to its repair.
    pub(crate) sample_below: AtomicI64,
    /// Damaged offsets that no other replica has either.
    pub(crate) lost_everywhere: Mutex<Vec<Range<Offset>>>,
    /// Offset at which the leader has sent a damaged batch, until the leader is asked to check it.
    pub(crate) damaged_on_leader: Mutex<Option<Offset>>,
    pub(crate) last_write: LastWrite,
    /// Set once a restore has filled the log. Locked while it does so.
    pub(crate) is_restored: tokio::sync::Mutex<bool>,
}

/// Arguments of [`Partition::new`].
pub(crate) struct Parts {
    pub(crate) topic: Arc<str>,
    pub(crate) runtime: Runtime,
    pub(crate) folder: Arc<Folder>,
    pub(crate) log: Log,
    pub(crate) cold: Option<Arc<dyn ColdReader>>,
    pub(crate) meter: Meter,
    pub(crate) local: BrokerId,
    pub(crate) record_check: CheckPort,
    pub(crate) readers: ReaderPort,
    pub(crate) isr_changes: Arc<IsrChanges>,
    /// High watermark from the checkpoint, or zero.
    pub(crate) high_watermark: Offset,
}

impl Partition {
    /// Creates a partition for an open log. It is not a leader until it is assigned.
    pub(crate) async fn new(parts: Parts) -> Result<Arc<Self>, Error> {
        let Parts {
            topic,
            runtime,
            folder,
            log,
            cold,
            meter,
            local,
            record_check,
            readers,
            isr_changes,
            high_watermark,
        } = parts;
        let id = log.id().partition;
        let name: Arc<str> = millstream_storage::folder_name(&topic, id.partition).into();
        let failed = |error| Error::Storage {
            name: name.clone(),
            source: Arc::new(error),
        };
        let (producers, producer_checkpoint_offset) =
            producers::load(&log).await.map_err(failed)?;
        let producer_state_end = AtomicI64::new(log.log_end().0);
        let checkpointed_bytes = log.size();
        let replica = Replica::new(local, log.log_start(), log.log_end(), high_watermark);
        let high_watermark = watch::Sender::new(replica.high_watermark());
        let first = |offset: Option<Offset>| AtomicI64::new(offset.map_or(STABLE, |it| it.0));
        Ok(Arc::new(Self {
            id,
            topic,
            name,
            runtime,
            folder,
            log,
            cold,
            meter,
            replica: Mutex::new(replica),
            queue: Mutex::default(),
            check_queue: Mutex::default(),
            record_check,
            readers,
            failed_checks: Mutex::default(),
            waiting_appends: WaitingAppends::default(),
            observers: Observers::default(),
            isr_changes,
            backlogs: Mutex::default(),
            follower_fetched: Notify::new(),
            first_unstable: first(producers.first_unstable()),
            first_own_unstable: first(producers.first_own_unstable()),
            producers: Mutex::new(producers),
            producer_state_end,
            has_unindexed_aborts: AtomicBool::new(false),
            producer_checkpoint_offset: AtomicI64::new(producer_checkpoint_offset.0),
            producer_files: Arc::default(),
            checkpointed_bytes: AtomicU64::new(checkpointed_bytes),
            is_syncing: AtomicBool::new(false),
            high_watermark,
            closed: AtomicBool::new(false),
            is_moving: AtomicBool::new(false),
            has_earlier_records: AtomicBool::new(checkpointed_bytes > 0),
            counted_damage: AtomicI64::new(0),
            sample_below: AtomicI64::new(0),
            lost_everywhere: Mutex::default(),
            damaged_on_leader: Mutex::default(),
            last_write: LastWrite::default(),
            is_restored: tokio::sync::Mutex::new(false),
            tiered_to: AtomicI64::new(Offset::ZERO.0),
            is_upload_failing: AtomicBool::new(false),
            next_skip: Mutex::default(),
            leader_local_start: AtomicI64::new(Offset::ZERO.0),
        }))
    }

    /// Applies the partition's state from the quorum. This changes only memory: the caller updates
    /// the log. Returns `None` if a newer state was already applied.
    pub(crate) fn assign(
        &self,
        assignment: &Assignment,
        config: &Arc<TopicConfig>,
    ) -> Option<Change> {
        self.log.set_config(config.clone());
        let mut replica = self.replica.lock();
        // The new options may ask for no sync.
        self.count_synced(&mut replica);
        let change = replica.assign(assignment).ok()?;
        self.publish_high_watermark(&replica);
        self.notify_role_change(&replica, change);
        Some(change)
    }

    /// Publishes the high watermark if it has moved.
    pub(crate) fn publish_high_watermark(&self, replica: &Replica) {
        let now = replica.high_watermark();
        if self.first_unstable.load(Ordering::Acquire) != STABLE {
            let mut producers = self.producers.lock();
            producers.replicated_to(now);
            self.update_first_unstable(&producers);
        }
        let mut moved = false;
        self.high_watermark.publish_if(|published| {
            moved = *published != now && !self.closed.load(Ordering::Acquire);
            if moved {
                *published = now;
            }
            // Waking has a cost even without receivers. A new receiver reads the current value,
            // because the change happens under the lock.
            moved && self.high_watermark.receiver_count() > 0
        });
        if moved {
            self.waiting_appends.confirm(now);
            // Followers get the high watermark with their next records.
            self.observers.note(false);
            if replica.assignment().replicas.len() > 1 {
                self.folder.high_watermark_moved.notify_one();
            }
        }
    }

    /// Updates the first offset of the oldest open transaction.
    pub(crate) fn update_first_unstable(&self, producers: &Producers) {
        let first = producers.first_unstable().map_or(STABLE, |offset| offset.0);
        self.first_unstable.store(first, Ordering::Release);
        let own = producers.first_own_unstable().map_or(STABLE, |it| it.0);
        self.first_own_unstable.store(own, Ordering::Release);
    }

    /// Updates the replica's log start offset after records were deleted.
    pub(crate) fn update_log_start(&self) -> Offset {
        let mut replica = self.replica.lock();
        let before = replica.log_start();
        replica.start_at(self.log.log_start());
        self.publish_high_watermark(&replica);
        if replica.log_start() > before {
            // Followers delete the same records.
            self.observers.note(true);
        }
        replica.log_start()
    }

    /// Closes the partition on this broker. Waiting requests fail with `Closed`.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.high_watermark.publish(Offset::NONE);
        self.waiting_appends.wake_all();
        self.observers.note(true);
    }

    pub(crate) fn check_open(&self) -> Result<(), Error> {
        if self.closed.load(Ordering::Acquire) {
            Err(Error::Closed {
                name: self.name.clone(),
            })
        } else {
            Ok(())
        }
    }

    pub(crate) fn bounds(&self) -> Bounds {
        let local_start = self.log.local_start();
        let replica = self.replica.lock();
        let log_start = replica.log_start();
        let high_watermark = replica.high_watermark();
        let stable = |first: &AtomicI64| {
            high_watermark.min(Offset(first.load(Ordering::Acquire)).max(log_start))
        };
        Bounds {
            log_start,
            local_start,
            last_stable: stable(&self.first_unstable),
            own_stable: stable(&self.first_own_unstable),
            high_watermark,
            log_end: replica.log_end(),
            leader_epoch: replica.leader_epoch(),
            is_leader: replica.is_leader(),
        }
    }

    pub(crate) fn refused(&self, source: millstream_replica::Error) -> Error {
        Error::Replica {
            name: self.name.clone(),
            source,
        }
    }

    pub(crate) fn failed(&self, error: millstream_storage::Error) -> Error {
        if self.is_moving.load(Ordering::Acquire) {
            return Error::Closed {
                name: self.name.clone(),
            };
        }
        let is_repairable = self.is_repairable(&error);
        let name = self.name.clone();
        let source = Arc::new(error);
        if is_repairable {
            Error::Healing { name, source }
        } else {
            Error::Storage { name, source }
        }
    }

    /// Returns whether another replica may have the damaged records. Readers must then wait, and
    /// neither stop nor skip them.
    fn is_repairable(&self, error: &millstream_storage::Error) -> bool {
        let millstream_storage::Error::Corrupt { offsets, .. } = error else {
            return false;
        };
        let image = self.isr_changes.image();
        let state = image.partition(self.id);
        if state.is_none_or(|state| state.replicas.len() == 1) {
            return false;
        }
        let lost = [self.lost_everywhere.lock().clone(), self.log.missing()].concat();
        match offsets {
            Some(offsets) => lost.iter().all(|lost| !lost.contains(&offsets.start)),
            None => lost.is_empty() && self.log.damage_count() > 0,
        }
    }
}
