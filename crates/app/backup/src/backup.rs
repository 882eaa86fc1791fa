//! The backup of the cluster in the object store. The controller writes each checkpoint:
//!
//! ```text
//! pause commits --> note the end of every partition --> resume --> leaders copy --> publish
//! ```
//!
//! Without `tier.backup.enable`, a checkpoint has only the schemas and ids that topics with remote
//! storage depend on.

mod cut;
mod expiry;
mod writer;

use self::cut::{Pause, Resume, TakeCuts};
use self::writer::{CopyPartition, Writer};
use crate::restore::FillReplica;
use futures::future::BoxFuture;
use millstream_operations::BackupStatus;
use millstream_peer::{Api, Call, Handlers, Service};
use millstream_router::{Failure, REPORT_TIMEOUT, Router, STORE_TIMEOUT};
use millstream_task::Error;
use millstream_telemetry::catalogue::BACKUP_AGE;
use millstream_types::{ErrorKind, TimestampMs};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::ops::Deref;
use std::sync::Arc;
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
    /// Attempt for which the commits of this node wait.
    pause: Mutex<Option<(u64, OwnedRwLockWriteGuard<()>)>>,
}

/// Outcome of the last attempt. The controller sends it to all nodes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The newest checkpoint, and the last time at which it had everything.
    saved: Option<(u64, TimestampMs)>,
    error: Option<String>,
}

impl Progress {
    fn age_seconds(&self, now: TimestampMs) -> Option<i64> {
        let (_, time) = self.saved?;
        Some(((now.0 - time.0).max(0) + 999) / 1000)
    }
}

impl Backup {
    /// Answers the calls of other nodes from now on, and writes checkpoints whenever this node is
    /// the controller.
    #[must_use]
    pub fn start(router: Router, handlers: &Handlers) -> Self {
        let backup = Self {
            router,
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
        let interval = self.tier.backup_interval();
        if interval.is_some() {
            let progress = self.state.progress.clone();
            let clock = self.runtime.clock.clone();
            self.metrics.read_at_export(move |readings| {
                let age = progress.lock().age_seconds(clock.now());
                readings.gauge(&BACKUP_AGE, &[], age.unwrap_or(-1));
            });
        }
        let tick = interval.map_or(TICK, |interval| TICK.min(interval / 4));
        let node = self.clone();
        self.runtime
            .tasks
            .spawn_until_stopped("backup", async move {
                loop {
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
        BackupStatus {
            enabled: self.tier.backup_interval().is_some(),
            rehearsal: self.quorum.image().is_rehearsal(),
            checkpoint: progress.saved.map(|(number, _)| number),
            age_seconds: progress.age_seconds(self.runtime.clock.now()),
            error: progress.error,
        }
    }

    fn is_controller(&self) -> bool {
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
