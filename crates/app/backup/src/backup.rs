//! The backup of the cluster in the object store. The controller writes each checkpoint:
//!
//! ```text
//! pause commits --> note the end of every partition --> resume --> leaders copy --> publish
//! ```
//!
//! Without a backup, a checkpoint has only the schemas and ids that topics with remote storage
//! or a table depend on.

mod copies;
mod cut;
mod expiry;
mod writer;

use self::copies::CopyPartition;
use self::cut::{Pause, Resume, TakeCuts};
use self::writer::Writer;
use crate::bucket::{Config, Monitor};
use crate::restore::FillReplica;
use futures::future::BoxFuture;
use millstream_metadata::Image;
use millstream_operations::{BackupStatus, OldTopic};
use millstream_peer::{Api, Call, Handlers, Service};
use millstream_router::{Failure, REPORT_TIMEOUT, Router, STORE_TIMEOUT};
use millstream_task::Error;
use millstream_task::object::Registry;
use millstream_telemetry::catalogue::BACKUP_AGE;
use millstream_tier::UnsavedTopic;
use millstream_types::{ErrorKind, TimestampMs};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::OwnedRwLockWriteGuard;

/// Interval at which a node checks whether it has to write a checkpoint.
const TICK: Duration = Duration::from_secs(1);
/// Pause between the attempts of a checkpoint that a user waits for.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Time after which such a checkpoint is not attempted again.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// Backup and restore on this node. Clones share their state.
#[derive(Clone)]
pub struct Backup {
    router: Router,
    config: Config,
    pub(crate) kinds: Registry,
    /// Unset in a build without SQL.
    pub(crate) tables: Arc<OnceLock<Arc<dyn crate::Tables>>>,
    state: Arc<State>,
}

impl Deref for Backup {
    type Target = Router;

    fn deref(&self) -> &Router {
        &self.router
    }
}

impl Service for Backup {
    type Error = Failure;

    fn prepare(&self, applied: u64) -> BoxFuture<'_, ()> {
        self.router.prepare(applied)
    }
}

#[derive(Default)]
struct State {
    /// Locked during a checkpoint.
    writer: tokio::sync::Mutex<Writer>,
    progress: Arc<Mutex<Progress>>,
    /// Error of the last check of the bucket.
    check_error: Mutex<Option<String>>,
    /// Attempt for which the commits of this node wait.
    pause: Mutex<Option<(u64, OwnedRwLockWriteGuard<()>)>>,
}

/// Outcome of the last attempt. The controller sends it to all nodes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The newest checkpoint, and the last time at which it had everything.
    saved: Option<(u64, TimestampMs)>,
    /// Topics that are older than that.
    old: Vec<UnsavedTopic>,
    error: Option<String>,
}

impl Progress {
    /// Returns `saved`, unless the cluster has ended its backup or lost its bucket since.
    fn valid(&self, image: &Image) -> Option<(u64, TimestampMs)> {
        let is_own = image.bucket_standing().problem().is_none();
        self.saved.filter(|_| is_own && image.has_backup())
    }

    fn age_seconds(&self, image: &Image, now: TimestampMs) -> Option<i64> {
        let (_, time) = self.valid(image)?;
        Some(seconds_between(time, now))
    }

    fn old_topics(&self, image: &Image, now: TimestampMs) -> Vec<OldTopic> {
        let old = self.old.iter().filter(|_| self.valid(image).is_some());
        let old = old.map(|topic| OldTopic {
            topic: topic.name.clone(),
            age_seconds: topic.time.map(|time| seconds_between(time, now)),
            reason: topic.reason.clone(),
        });
        old.collect()
    }
}

/// Rounds up.
fn seconds_between(time: TimestampMs, now: TimestampMs) -> i64 {
    ((now.0 - time.0).max(0) + 999) / 1000
}

impl Backup {
    /// Answers the calls of other nodes from now on, and writes checkpoints whenever this node is
    /// the controller.
    #[must_use]
    pub fn start(router: Router, config: Config, kinds: Registry, handlers: &Handlers) -> Self {
        let backup = Self {
            router,
            config,
            kinds,
            tables: Arc::default(),
            state: Arc::default(),
        };
        let node = &Arc::new(backup.clone());
        handlers.add::<Pause>(node);
        handlers.add::<Resume>(node);
        handlers.add::<TakeCuts>(node);
        handlers.add::<CopyPartition>(node);
        handlers.add::<Progress>(node);
        handlers.add::<GetBackupStatus>(node);
        handlers.add::<WriteCheckpoint>(node);
        handlers.add::<FillReplica>(node);
        backup.spawn_writer();
        backup
    }

    fn spawn_writer(&self) {
        let progress = self.state.progress.clone();
        let clock = self.runtime.clock.clone();
        let images = self.quorum.watch();
        self.metrics.read_at_export(move |readings| {
            let image = images.borrow().clone();
            if image.has_backup() {
                let age = progress.lock().age_seconds(&image, clock.now());
                readings.gauge(&BACKUP_AGE, &[], age.unwrap_or(-1));
            }
        });
        let tick = TICK.min(self.config.interval / 4);
        let node = self.clone();
        self.runtime
            .tasks
            .spawn_until_stopped("backup", async move {
                let mut monitor = Monitor::default();
                loop {
                    monitor.step(&node).await;
                    node.runtime.clock.sleep(tick).await;
                    let mut writer = node.state.writer.lock().await;
                    if node.is_controller() && writer.is_due(&node, tick) {
                        // The status and the log have the error.
                        let _ = writer.attempt(&node).await;
                    }
                }
            });
    }

    pub(crate) async fn at_controller<C: Call<Service = Self>>(
        &self,
        call: &C,
    ) -> Result<C::Answer, Error> {
        let controller = self.quorum.controller().ok_or_else(no_controller)?;
        Ok(self.at_node_with(self, controller, call).await?)
    }

    /// Returns the status as the controller has last reported it to this node.
    pub(crate) fn known_backup_status(&self) -> BackupStatus {
        let progress = self.state.progress.lock().clone();
        let image = self.quorum.image();
        let problem = image.bucket_standing().problem();
        BackupStatus {
            enabled: image.has_backup(),
            rehearsal: image.is_rehearsal(),
            waiting: image.waits_for_restore(),
            problem: problem.map(str::to_owned),
            checkpoint: progress.valid(&image).map(|(number, _)| number),
            age_seconds: progress.age_seconds(&image, self.runtime.clock.now()),
            old: progress.old_topics(&image, self.runtime.clock.now()),
            error: match problem {
                Some(_) => self.state.check_error.lock().clone(),
                None => progress.error,
            },
        }
    }

    pub(crate) const fn config(&self) -> Config {
        self.config
    }

    pub(crate) fn set_check_error(&self, error: Option<String>) {
        *self.state.check_error.lock() = error;
    }

    /// Interval of the checkpoints, or `None` without a backup.
    #[must_use]
    pub fn backup_interval(&self) -> Option<Duration> {
        let has_backup = self.quorum.image().has_backup();
        has_backup.then_some(self.config.interval)
    }

    /// Checks that the store of this node outlasts its disks.
    pub(crate) fn check_store(&self) -> Result<(), Error> {
        if self.config.has_store {
            return Ok(());
        }
        let message = format!(
            "node {} has no tier.url, so a backup would be in its data folder; give all nodes the same tier.url, or end the backup with `millstream tier backup --end`",
            self.quorum.node_id()
        );
        Err(Error::new(ErrorKind::Invalid, message))
    }

    pub(crate) fn is_controller(&self) -> bool {
        self.quorum.controller() == Some(self.quorum.node_id())
    }

    /// Checks with a majority that this node is the controller and has all metadata.
    async fn confirm_controller(&self) -> Result<(), Error> {
        let is_confirmed = self.quorum.catch_up().await.is_ok() && self.is_controller();
        is_confirmed.then_some(()).ok_or_else(no_controller)
    }
}

fn unavailable(message: String) -> Error {
    Error::new(ErrorKind::Unavailable, message)
}

fn no_controller() -> Error {
    unavailable(
        "the controller is changing, or has no majority; see `millstream cluster status`"
            .to_owned(),
    )
}

impl Call for Progress {
    const API: Api = Api::Progress;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Backup;
    type Answer = ();

    async fn run(&self, node: &Backup) -> Result<(), Failure> {
        *node.state.progress.lock() = self.clone();
        node.partitions.hold_compaction(0, Duration::ZERO);
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct GetBackupStatus;

impl Call for GetBackupStatus {
    const API: Api = Api::GetBackupStatus;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Backup;
    type Answer = BackupStatus;

    async fn run(&self, node: &Backup) -> Result<BackupStatus, Failure> {
        Ok(node.known_backup_status())
    }
}

/// Writes a checkpoint now.
#[derive(Serialize, Deserialize)]
pub(crate) struct WriteCheckpoint;

impl Call for WriteCheckpoint {
    const API: Api = Api::WriteCheckpoint;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = STORE_TIMEOUT;
    type Service = Backup;
    type Answer = BackupStatus;

    async fn run(&self, node: &Backup) -> Result<BackupStatus, Failure> {
        let mut writer = node.state.writer.lock().await;
        let clock = &node.runtime.clock;
        let deadline = clock.elapsed() + RETRY_TIMEOUT;
        while let Err(error) = writer.attempt(node).await {
            if !error.kind.is_retriable() || clock.elapsed() >= deadline {
                return Err(error.into());
            }
            clock.sleep(RETRY_DELAY).await;
        }
        Ok(node.known_backup_status())
    }
}
