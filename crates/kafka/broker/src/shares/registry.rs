//! Registry of the share partitions that are open on this broker.

use crate::codes::Failure;
use crate::config::Settings;
use crate::shares::open_partition::{OpenPartition, Outcome};
use crate::shares::options::ShareOptions;
use crate::shares::session::Member;
use millstream_coordinator::{Error as CoordinatorError, Handle as Coordinator};
use millstream_group::Error as GroupError;
use millstream_group::share::{Acknowledgement, ShareKey, SharePartition, UNKNOWN};
use millstream_partition::{PartitionHandle, Partitions};
use millstream_protocol::ResponseError;
use millstream_quorum::Handle as Quorum;
use millstream_runtime::Runtime;
use millstream_telemetry::Metrics;
use millstream_types::{BrokerId, ErrorKind, LeaderEpoch};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Notify, OnceCell, oneshot};

/// Idle time in milliseconds after which a share partition is closed, if no member of its group has
/// a session on this broker.
const IDLE_MS: u64 = 60_000;

/// Concurrent requests wait for the same initialization.
type Cell = Arc<OnceCell<Arc<OpenPartition>>>;

/// Registry of open share partitions.
pub(crate) struct Registry {
    pub(super) runtime: Runtime,
    pub(super) metrics: Metrics,
    pub(super) coordinator: Coordinator,
    pub(super) partitions: Partitions,
    pub(super) quorum: Quorum,
    pub(super) node: BrokerId,
    /// Broker options as given at startup.
    pub(super) given: BTreeMap<String, String>,
    opened: Mutex<BTreeMap<ShareKey, Cell>>,
    /// Next lock expiry known to the task that releases locks, in elapsed milliseconds.
    pub(super) next_expiry: AtomicU64,
    /// Wakes that task if a lock expires earlier or a share partition was opened.
    pub(super) expiry_changed: Notify,
}

/// Dependencies of the registry.
pub(crate) struct RegistryPorts {
    pub(crate) runtime: Runtime,
    pub(crate) metrics: Metrics,
    pub(crate) coordinator: Coordinator,
    pub(crate) partitions: Partitions,
    pub(crate) quorum: Quorum,
    pub(crate) settings: Settings,
}

impl Registry {
    /// Creates an empty registry.
    pub(crate) fn new(ports: RegistryPorts) -> Arc<Self> {
        let RegistryPorts {
            runtime,
            metrics,
            coordinator,
            partitions,
            quorum,
            settings,
        } = ports;
        Arc::new(Self {
            runtime,
            metrics,
            coordinator,
            partitions,
            quorum,
            node: settings.node,
            given: settings.given,
            opened: Mutex::default(),
            next_expiry: AtomicU64::new(u64::MAX),
            expiry_changed: Notify::new(),
        })
    }

    pub(super) fn now_ms(&self) -> u64 {
        u64::try_from(self.runtime.clock.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the share partition of `key` over `log`, and opens it if necessary.
    pub(crate) async fn open(
        &self,
        key: &ShareKey,
        log: &PartitionHandle,
        options: &ShareOptions,
    ) -> Result<Arc<OpenPartition>, Failure> {
        loop {
            let cell = self.opened.lock().entry(key.clone()).or_default().clone();
            match cell.get_or_try_init(|| self.load(key, log, options)).await {
                Ok(opened) if opened.is_of(log) => {
                    opened.touch(self.now_ms());
                    // The task may have looked before the loaded backoffs were registered.
                    self.note_lock_expiry(opened.state.lock().partition.next_deadline());
                    return Ok(opened.clone());
                }
                Ok(opened) => self.close(opened),
                Err(failure) => {
                    self.forget(key, &cell);
                    return Err(failure);
                }
            }
        }
    }

    /// Returns the share partition of `key` if it is open and its log is still led by this broker.
    pub(crate) fn get(&self, key: &ShareKey) -> Option<Arc<OpenPartition>> {
        let opened = self.opened.lock().get(key)?.get().cloned();
        let opened = opened.filter(|opened| !opened.is_obsolete())?;
        opened.touch(self.now_ms());
        Some(opened)
    }

    /// Closes idle share partitions whose state is fully stored, unless `is_read` reports that
    /// their group has sessions. Returns the number of share partitions that stay open.
    pub(super) fn close_idle(&self, now_ms: u64, is_read: impl Fn(&Arc<str>) -> bool) -> usize {
        let mut known = self.opened.lock();
        known.retain(|key, cell| {
            // Every user holds a reference to the share partition or its cell, and new references
            // require this lock.
            let is_free = |opened: &Arc<OpenPartition>| {
                Arc::strong_count(cell) == 1 && Arc::strong_count(opened) == 1
            };
            let is_idle =
                |opened: &Arc<OpenPartition>| is_free(opened) && opened.is_idle(now_ms, IDLE_MS);
            !cell
                .get()
                .is_some_and(|opened| is_idle(opened) && !is_read(&key.group))
        });
        known.len()
    }

    /// Returns all open share partitions.
    pub(super) fn all(&self) -> Vec<Arc<OpenPartition>> {
        self.opened
            .lock()
            .values()
            .filter_map(|cell| cell.get().cloned())
            .collect()
    }

    /// Applies acknowledgements of a member. The receiver returns when they are stored; it is
    /// `None` if there is nothing to store.
    pub(crate) fn acknowledge(
        self: &Arc<Self>,
        opened: &Arc<OpenPartition>,
        member: &str,
        acks: &[Acknowledgement],
    ) -> Result<Option<oneshot::Receiver<Outcome>>, Failure> {
        let pending = opened.acknowledge(member, acks, self.now_ms())?;
        self.write(opened);
        Ok(pending)
    }

    /// Releases the records that a member has acquired. The receivers return when that is stored.
    pub(crate) fn release(self: &Arc<Self>, member: &Member) -> Vec<oneshot::Receiver<Outcome>> {
        let mut pending = Vec::new();
        for opened in self
            .all()
            .iter()
            .filter(|opened| opened.key.group == member.group)
        {
            pending.extend(opened.release(&member.id));
            self.write(opened);
        }
        pending
    }

    /// Closes a share partition. The next use opens it from its stored state.
    pub(super) fn close(&self, opened: &OpenPartition) {
        opened.fence();
        let mut known = self.opened.lock();
        let is_same = |cell: &Cell| {
            cell.get()
                .is_some_and(|known| std::ptr::eq(&**known, opened))
        };
        if known.get(&opened.key).is_some_and(is_same) {
            known.remove(&opened.key);
        }
    }

    /// Closes the share partitions of a group whose stored states were changed or deleted.
    pub(super) fn close_group(&self, group: &str) {
        for opened in self
            .all()
            .iter()
            .filter(|opened| *opened.key.group == *group)
        {
            self.close(opened);
        }
    }

    fn forget(&self, key: &ShareKey, cell: &Cell) {
        let mut known = self.opened.lock();
        if known
            .get(key)
            .is_some_and(|known| Arc::ptr_eq(known, cell) && known.get().is_none())
        {
            known.remove(key);
        }
    }

    async fn load(
        &self,
        key: &ShareKey,
        log: &PartitionHandle,
        options: &ShareOptions,
    ) -> Result<Arc<OpenPartition>, Failure> {
        let leader_epoch = log.bounds().leader_epoch;
        let state = self
            .coordinator
            .load_share(key, leader_epoch.0)
            .await
            .map_err(load_failure)?;
        let start = match state.start {
            UNKNOWN => self.initial_offset(log, leader_epoch, options).await?,
            start => start,
        };
        let mut partition = SharePartition::loaded(start, &state.batches, options.limits)?;
        partition.update_log_start(log.bounds().log_start.0);
        partition.restart_backoffs(self.now_ms());
        let epochs = (leader_epoch, state.state_epoch);
        let opened = OpenPartition::new(
            key.clone(),
            log.clone(),
            epochs,
            (partition, state.start != UNKNOWN),
        );
        self.expiry_changed.notify_one();
        Ok(Arc::new(opened))
    }

    /// Returns the initial offset for a group that has no stored start offset.
    async fn initial_offset(
        &self,
        log: &PartitionHandle,
        epoch: LeaderEpoch,
        options: &ShareOptions,
    ) -> Result<i64, Failure> {
        let query = options.initial_position.query(self.runtime.clock.now());
        let found = log.offset_for_time(query, epoch).await?;
        // No record is young enough.
        Ok(found.map_or_else(|| log.bounds().high_watermark.0, |at| at.offset.0))
    }

    /// Wakes the task that releases locks if `deadline` is earlier than the expiry it waits for.
    pub(super) fn note_lock_expiry(&self, deadline: u64) {
        if deadline < self.next_expiry.load(Ordering::Acquire) {
            self.expiry_changed.notify_one();
        }
    }
}

/// Java's share consumer throws on `COORDINATOR_NOT_AVAILABLE` in a fetch, so a temporary failure
/// gets a code after which it fetches again.
fn load_failure(error: CoordinatorError) -> Failure {
    let is_damaged = error.kind() == ErrorKind::Corrupt;
    let mut failure = persister_failure(error);
    if failure.code == ResponseError::CoordinatorNotAvailable && !is_damaged {
        failure.code = ResponseError::ReplicaNotAvailable;
    }
    failure
}

/// Converts an error of the share coordinator to the error that members get, as in Kafka.
pub(super) fn persister_failure(error: CoordinatorError) -> Failure {
    let code = match &error {
        CoordinatorError::Group(
            GroupError::FencedShareLeader { .. } | GroupError::FencedStateEpoch { .. },
        ) => ResponseError::NotLeaderOrFollower,
        CoordinatorError::Group(GroupError::NoShareState { .. }) => {
            ResponseError::UnknownServerError
        }
        _ => {
            let failure = Failure::from(error);
            let is_away = matches!(
                failure.code,
                ResponseError::NotCoordinator | ResponseError::CoordinatorLoadInProgress
            );
            return if is_away {
                Failure {
                    code: ResponseError::CoordinatorNotAvailable,
                    ..failure
                }
            } else {
                failure
            };
        }
    };
    Failure::new(code, error.to_string())
}
