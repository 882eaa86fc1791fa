//! The service that owns every partition of this broker, from opening to a clean shutdown.

use crate::config::{CleanerConfig, Config};
use crate::folders::folder::Folder;
use crate::folders::log_dir_moves::Moves;
use crate::folders::{log_dir_moves, reopen};
use crate::follower::Fetchers;
use crate::hold::ReaderPort;
use crate::leader::isr_changes::{self, IsrChanges};
use crate::leader::status;
use crate::maintenance::checkpoint_file;
use crate::maintenance::cleaner::Cleaners;
use crate::maintenance::scrub::Scrubber;
use crate::maintenance::{cleaner, scrub};
use crate::record_check::CheckPort;
use crate::roles::{PendingLogChanges, Roles};
use crate::{
    ClusterPorts, ColdReader, Error, FolderStatus, Folders, PartitionHandle, lost_records,
    maintenance, meter, offline_replicas, roles, synced_topics,
};
use futures::future::join_all;
use millstream_metadata::Image;
use millstream_runtime::{Publish, Runtime, Tasks};
use millstream_telemetry::Metrics;
use millstream_types::{PartitionIndex, TopicId, TopicPartition};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// Time that background tasks have to end at shutdown.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// Dependencies of the service.
pub struct Deps {
    pub runtime: Runtime,
    pub metrics: Metrics,
    /// Image of the quorum, updated on every change.
    pub image: watch::Receiver<Arc<Image>>,
    /// Reader of records that are no longer on local disk, if tiered storage is enabled.
    pub cold: Option<Arc<dyn ColdReader>>,
    /// Ports to the other nodes, or `None` on a node that cannot be part of a cluster.
    pub cluster: Option<ClusterPorts>,
}

/// The partitions of this broker. Clones share one service.
#[derive(Clone)]
pub struct Partitions(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) config: Config,
    pub(crate) runtime: Runtime,
    pub(crate) metrics: Metrics,
    pub(crate) folders: Folders,
    pub(crate) cold: Option<Arc<dyn ColdReader>>,
    pub(crate) cluster: Option<ClusterPorts>,
    pub(crate) isr_changes: Arc<IsrChanges>,
    pub(crate) record_check: CheckPort,
    pub(crate) readers: ReaderPort,
    pub(crate) image: watch::Receiver<Arc<Image>>,
    pub(crate) partitions: RwLock<BTreeMap<TopicPartition, Slot>>,
    /// High watermarks from the checkpoints of the last process. Entries are removed as logs are
    /// opened.
    pub(crate) high_watermarks: Mutex<checkpoint_file::Offsets>,
    /// Checkpointed high watermarks by topic id. A log never assigns an offset below its entry.
    pub(crate) committed_ends: Mutex<checkpoint_file::Offsets>,
    /// Logs that were closed after a disk failure, until they are open again.
    pub(crate) closed_logs: Mutex<BTreeMap<TopicPartition, reopen::ClosedLog>>,
    /// Replicas that have lost records. They get no role until the controller knows that.
    pub(crate) unreported_losses: Mutex<BTreeSet<TopicPartition>>,
    /// Topics whose logs sync every write, because the stored list of `synced_topics.rs` may name
    /// them.
    pub(crate) synced_topics: Mutex<BTreeSet<TopicId>>,
    pub(crate) cleaners: Cleaners,
    pub(crate) scrubber: Scrubber,
    pub(crate) moves: Moves,
    /// Current value of [`Config::producer_expiry`] in milliseconds. It can change at runtime.
    pub(crate) producer_expiry_ms: AtomicI64,
    pub(crate) changes: watch::Sender<u64>,
    pub(crate) fetchers: Fetchers,
    pub(crate) log_changes: PendingLogChanges,
    /// Held while a replica gets its role.
    pub(crate) assignment_lock: Mutex<()>,
    /// Held while logs are opened or removed.
    pub(crate) open_lock: tokio::sync::Mutex<()>,
    pub(crate) tasks: Tasks,
}

/// State of a partition that is assigned to this broker.
pub(crate) enum Slot {
    Open(PartitionHandle),
    /// The log could not be opened. `folders/reopen.rs` retries after a disk error, and the next
    /// change of the metadata after other errors.
    Failed(Error),
}

impl Partitions {
    /// Opens the logs of all partitions that the image assigns to this broker, then follows the
    /// image. If a log cannot be opened, only its partition fails.
    ///
    /// # Errors
    /// The first data folder is unusable.
    pub async fn start(config: Config, folders: Folders, deps: Deps) -> Result<Self, Error> {
        let Deps {
            runtime,
            metrics,
            image,
            cold,
            cluster,
        } = deps;
        let tasks = runtime.tasks.child();
        let cleaners = Cleaners::new(config.cleaner, &runtime, &tasks);
        let scrubber = Scrubber::new(config.scrub, &runtime, &tasks);
        let moves = Moves::new(config.move_bytes_per_second, &runtime, &tasks);
        let lag_max = config.replica_lag_max;
        let leaders = cluster.as_ref().map(|ports| ports.leaders.clone());
        let fetchers = Fetchers::new(leaders, &runtime, &tasks);
        let producer_expiry_ms = AtomicI64::new(milliseconds(config.producer_expiry));
        let shared = Arc::new(Shared {
            readers: config.has_readers.then(|| watch::Sender::new(None)),
            config,
            runtime,
            metrics,
            folders,
            cold,
            cluster,
            isr_changes: Arc::new(IsrChanges::new(image.clone(), lag_max)),
            image,
            record_check: watch::Sender::new(None),
            partitions: RwLock::default(),
            high_watermarks: Mutex::default(),
            committed_ends: Mutex::default(),
            closed_logs: Mutex::default(),
            unreported_losses: Mutex::default(),
            synced_topics: Mutex::default(),
            cleaners,
            scrubber,
            moves,
            producer_expiry_ms,
            changes: watch::Sender::new(0),
            fetchers,
            log_changes: PendingLogChanges::default(),
            assignment_lock: Mutex::default(),
            open_lock: tokio::sync::Mutex::new(()),
            tasks,
        });
        let known = Arc::downgrade(&shared);
        shared.metrics.read_at_export(move |readings| {
            known.upgrade().into_iter().for_each(|shared| {
                maintenance::read_gauges(&shared, readings);
                meter::read(&shared, readings);
                status::read(&shared, readings);
            });
        });
        synced_topics::load(&shared).await;
        let mut roles = Roles::new(shared.clone());
        roles.begin().await?;
        roles.open_all().await;
        log_dir_moves::restart_interrupted(&shared);
        shared.tasks.spawn("roles follow the image", roles.run());
        shared.tasks.spawn(
            "logs follow the image",
            roles::run_log_changes(shared.clone()),
        );
        maintenance::spawn(&shared);
        isr_changes::spawn(&shared);
        lost_records::spawn(&shared);
        offline_replicas::spawn(&shared);
        synced_topics::spawn(&shared);
        cleaner::spawn(&shared);
        scrub::spawn(&shared);
        Ok(Self(shared))
    }

    /// Returns an open partition.
    ///
    /// # Errors
    /// `NotHere`, `NotOpen`, or the error that prevented the log from opening.
    pub fn get(&self, partition: TopicPartition) -> Result<PartitionHandle, Error> {
        match self.0.partitions.read().get(&partition) {
            Some(Slot::Open(handle)) => return Ok(handle.clone()),
            Some(Slot::Failed(error)) => return Err(error.clone()),
            None => {}
        }
        let image = self.0.image.borrow();
        let is_local = image
            .partition(partition)
            .is_some_and(|state| state.replicas.contains(&self.0.config.local));
        Err(if is_local {
            Error::NotOpen { partition }
        } else {
            Error::NotHere { partition }
        })
    }

    /// Looks up a partition by topic name. Returns `None` if the partition does not exist on any
    /// broker.
    ///
    /// # Errors
    /// As [`Partitions::get`].
    pub fn named(
        &self,
        topic: &str,
        index: PartitionIndex,
    ) -> Result<Option<PartitionHandle>, Error> {
        let found = self
            .0
            .image
            .borrow()
            .topic_named(topic)
            .filter(|topic| topic.partition(index).is_some())
            .cloned();
        found
            .map(|topic| self.get(TopicPartition::new(topic.id, index)))
            .transpose()
    }

    /// Returns whether a link still copies the topic of this name.
    #[must_use]
    pub fn is_linked(&self, topic: &str) -> bool {
        let image = self.0.image.borrow();
        let link = image.topic_named(topic).and_then(|one| one.link.as_ref());
        link.is_some_and(millstream_metadata::links::Link::is_copying)
    }

    /// Returns a partition and waits up to `limit` until it is open.
    ///
    /// # Errors
    /// As [`Partitions::get`], after the wait.
    pub async fn ready(
        &self,
        partition: TopicPartition,
        limit: Duration,
    ) -> Result<PartitionHandle, Error> {
        let mut changes = self.changes();
        let opened = async {
            while matches!(
                self.get(partition),
                Err(Error::NotOpen { .. } | Error::NotHere { .. })
            ) {
                if changes.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            () = opened => {}
            () = self.0.runtime.clock.sleep(limit) => {}
        }
        self.get(partition)
    }

    /// All open partitions, in order.
    #[must_use]
    pub fn all(&self) -> Vec<PartitionHandle> {
        self.0.open()
    }

    /// Counter that increases whenever a partition is opened or closed here or its leadership
    /// changes.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changes.subscribe()
    }

    /// Returns whether the replica is in a data folder that is offline or missing.
    #[must_use]
    pub fn is_offline(&self, replica: TopicPartition) -> bool {
        self.0.folders.is_offline(replica)
    }

    /// Describes what is wrong with the log of a partition on this broker, and what to do about it.
    #[must_use]
    pub fn problem(&self, partition: TopicPartition) -> Option<String> {
        match self.0.partitions.read().get(&partition)? {
            Slot::Failed(error) => Some(error.to_string()),
            Slot::Open(handle) => handle.0.log.problem(),
        }
    }

    /// Names of the partitions with damaged or missing records, and of those that could not be
    /// opened, each with its problem: at most `limit`.
    #[must_use]
    pub fn problems(&self, limit: usize) -> Vec<(String, String)> {
        let ids: Vec<TopicPartition> = self.0.partitions.read().keys().copied().collect();
        let image = self.0.image.borrow().clone();
        let named = |id: TopicPartition| {
            let topic = image.topic(id.topic)?;
            Some((
                millstream_storage::folder_name(&topic.name, id.partition),
                self.problem(id)?,
            ))
        };
        ids.into_iter().filter_map(named).take(limit).collect()
    }

    /// State of the data folders, in order.
    #[must_use]
    pub fn folders(&self) -> Vec<FolderStatus> {
        self.0.folders.statuses()
    }

    /// Applies retention now instead of at the next interval.
    pub async fn retain_now(&self) {
        join_all(
            self.0
                .folders
                .all()
                .iter()
                .map(|folder| maintenance::apply_retention(&self.0, folder)),
        )
        .await;
    }

    /// Reopens logs now that were closed after a disk failure. Returns the number of reopened logs.
    pub async fn reopen_failed_now(&self) -> usize {
        join_all(
            self.0
                .folders
                .all()
                .iter()
                .map(|folder| reopen::reopen(&self.0, folder)),
        )
        .await
        .into_iter()
        .sum()
    }

    /// Replaces the compaction settings.
    pub fn set_cleaner(&self, config: CleanerConfig) {
        self.0.cleaners.configure(config);
    }

    /// Replaces the expiration time of idempotent producers.
    pub fn set_producer_expiry(&self, expiry: Duration) {
        self.0
            .producer_expiry_ms
            .store(milliseconds(expiry), Ordering::Relaxed);
    }

    /// Replaces the rate limit for moves between data folders.
    pub fn set_move_rate(&self, bytes_per_second: f64) {
        self.0.moves.set_rate(bytes_per_second);
    }

    /// Lets no compaction begin for `time`, in place of an earlier hold. A compaction could remove
    /// records of a checkpoint because of newer ones.
    pub fn hold_compaction(&self, holder: u64, time: Duration) {
        let until = self.0.runtime.clock.elapsed() + time;
        *self.0.cleaners.hold.lock() = Some((holder, until));
    }

    /// Returns whether the hold of `holder` still lasts.
    #[must_use]
    pub fn holds_compaction(&self, holder: u64) -> bool {
        let now = self.0.runtime.clock.elapsed();
        let hold = *self.0.cleaners.hold.lock();
        hold.is_some_and(|(current, until)| current == holder && now < until)
    }

    /// Compacts all eligible logs now.
    pub async fn clean_now(&self) {
        cleaner::clean_all(&self.0).await;
    }

    /// Scrubs all logs now. Returns the number of damaged batches.
    pub async fn scrub_now(&self) -> usize {
        scrub::scrub_all(&self.0).await
    }

    /// Syncs all logs now.
    pub async fn flush_now(&self) {
        join_all(
            self.0
                .folders
                .all()
                .iter()
                .map(|folder| maintenance::flush(&self.0, folder)),
        )
        .await;
    }

    /// Writes checkpoints now: recovery points and producer state.
    pub async fn checkpoint_now(&self) {
        join_all(
            self.0
                .folders
                .all()
                .iter()
                .map(|folder| maintenance::checkpoint_now(&self.0, folder)),
        )
        .await;
    }

    /// Stops the service. Syncs and closes every log, and marks each data folder as cleanly shut
    /// down if it had no error. Later appends fail.
    ///
    /// # Errors
    /// The first error. The next start recovers the logs of that data folder.
    pub async fn close(&self) -> Result<(), Error> {
        // The ports refer to these partitions.
        self.0.record_check.publish(None);
        self.set_readers(None);
        let in_time = self.0.tasks.stop_and_wait(STOP_LIMIT).await;
        let closing = self
            .0
            .folders
            .all()
            .iter()
            .map(|folder| maintenance::close_folder(&self.0, folder, in_time));
        join_all(closing).await.into_iter().collect()
    }
}

impl Shared {
    pub(crate) fn open(&self) -> Vec<PartitionHandle> {
        let partitions = self.partitions.read();
        let open = partitions.values().filter_map(|slot| match slot {
            Slot::Open(handle) => Some(handle.clone()),
            Slot::Failed(_) => None,
        });
        open.collect()
    }

    /// Returns whether a restore may be writing the log. The producer state in memory is empty until
    /// it ends, so a snapshot of it would hide aborted transactions.
    pub(crate) fn is_restoring(&self, id: TopicPartition) -> bool {
        let image = self.image.borrow();
        image.topic(id.topic).is_some_and(|it| it.is_restoring)
    }

    /// Open partitions of a data folder.
    pub(crate) fn open_in(&self, folder: &Arc<Folder>) -> Vec<PartitionHandle> {
        let mut open = self.open();
        open.retain(|handle| Arc::ptr_eq(&handle.0.folder, folder));
        open
    }

    /// Notifies the receivers of [`Partitions::changes`].
    pub(crate) fn changed(&self) {
        self.changes.publish_with(|count| *count += 1);
    }
}

fn milliseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
