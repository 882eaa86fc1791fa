//! A deployment on this node: its current run, and how it follows the store.

use super::stopped::Measurement;
use super::verify::Checker;
use super::{Host, Inner, cluster};
use crate::context::Context;
use crate::deployment::shards::Shard;
use crate::fan_out::Lanes;
use crate::input::latest;
use crate::notes::Notes;
use crate::repeats::RepeatFilter;
use crate::runner::Runner;
use crate::source::gauges::SourceGauges;
use crate::source::positions::Positions;
use crate::stateful::changelog;
use crate::status::StatusBoard;
use crate::status::error_log::ErrorLog;
use crate::status::instruments;
use crate::supervisor::panicked;
use crate::{Deployment, DeploymentKey, DeploymentState, Error, Kind, Owner, State};
use millstream_runtime::Tasks;
use millstream_types::ErrorKind;
use parking_lot::Mutex;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::sync::MutexGuard;

/// Additional time for a run to stop, on top of the grace period of its tasks.
const STOP_SLACK: Duration = Duration::from_secs(3);

/// A deployment on this node. Starting, stopping or resetting it requires the lock on its slot.
pub(super) struct Entry {
    /// Key of the deployment, or of one of its shards.
    pub key: DeploymentKey,
    pub shard: Shard,
    /// An entry lasts for one owner epoch, which all writes of `context` and `positions` carry.
    pub owner: Owner,
    pub context: Arc<Context>,
    pub positions: Arc<Positions>,
    pub lanes: Arc<Lanes>,
    pub slot: tokio::sync::Mutex<Option<Run>>,
    /// Held during a [`crate::ReplayStep`], which can take the slot several times.
    pub replay_turn: tokio::sync::Mutex<()>,
    board: Mutex<Arc<StatusBoard>>,
    /// Survives runs, so that errors are still available after a restart.
    pub errors: Arc<ErrorLog>,
    pub source_gauges: Mutex<SourceGauges>,
    /// The last measurement of a source that does not read.
    pub measurement: Mutex<Option<Measurement>>,
    /// Set once the deployment has gauges, which must then stay current.
    pub has_gauges: AtomicBool,
}

/// A running generation of the deployment.
pub(super) struct Run {
    generation: u32,
    restarts: u32,
    tasks: Tasks,
}

impl Run {
    const fn is_of(&self, deployment: &Deployment) -> bool {
        self.generation == deployment.generation && self.restarts == deployment.restarts
    }
}

impl Entry {
    pub fn new(host: &Inner, key: &DeploymentKey, deployment: &Deployment, owner: Owner) -> Self {
        let mut context = Context::clone(&host.context);
        context.checks = crate::Checks::default();
        if let Some(owners) = host.owners.get() {
            context.topics = owners.topics(key, owner);
        }
        let context = Arc::new(context);
        let lanes = Arc::new(Lanes {
            shared: host.fan_out.clone(),
            context: context.clone(),
            key: deployment.key.clone(),
            owner,
            owners: host.owners.get().cloned(),
        });
        let errors = Arc::new(ErrorLog::new(host.stops_of(key).cloned()));
        let board = Arc::new(StatusBoard::new(
            deployment,
            State::Starting,
            errors.clone(),
        ));
        Self {
            key: key.clone(),
            shard: Shard {
                key: key.clone(),
                owner,
                owners: host.owners.get().cloned(),
                context: context.clone(),
                reconcile_needed: host.reconcile_needed.clone(),
            },
            owner,
            positions: Arc::new(host.positions.with_topics(context.topics.clone())),
            context,
            lanes,
            has_gauges: AtomicBool::new(false),
            slot: tokio::sync::Mutex::new(None),
            replay_turn: tokio::sync::Mutex::new(()),
            board: Mutex::new(board),
            source_gauges: Mutex::default(),
            measurement: Mutex::default(),
            errors,
        }
    }

    /// Returns the status of the last run. The previous generation's status is shown until a new
    /// generation has started.
    pub fn board(&self) -> Arc<StatusBoard> {
        self.board.lock().clone()
    }

    /// Returns the context in which a generation reads its inputs.
    pub fn context_of(&self, kind: &dyn Kind, deployment: &Deployment) -> Arc<Context> {
        let starts = kind.starts(deployment);
        let Some(replay) = deployment.replay.as_ref().filter(|it| it.until.is_some()) else {
            return starts.map_or_else(|| self.context.clone(), |it| self.context.with_starts(it));
        };
        // A replay also reads the records that only the tables of its inputs still have.
        let mut starts = starts.unwrap_or_default();
        for input in replay.until.iter().flat_map(|until| until.keys()) {
            starts.inputs.entry(input.clone()).or_default();
        }
        let mut context = Context::clone(&self.context);
        context.replay = Some(Arc::new(replay.clone()));
        context.with_starts(starts)
    }

    pub fn notes(&self) -> Notes {
        Notes::new(&self.context, &self.positions, &self.key.deployment())
    }

    fn set_board(&self, board: Arc<StatusBoard>) {
        *self.board.lock() = board;
    }
}

impl Inner {
    pub(super) fn stored(&self, key: &DeploymentKey) -> Option<Deployment> {
        self.with_stored(key, Deployment::clone)
    }

    /// Reads a stored deployment without a copy. The store cannot change during `read`.
    pub(super) fn with_stored<T>(
        &self,
        key: &DeploymentKey,
        read: impl FnOnce(&Deployment) -> T,
    ) -> Option<T> {
        let key = &key.deployment();
        let stored = self.store.watch();
        let all = stored.borrow();
        let at = all.binary_search_by(|one| one.key.cmp(key)).ok()?;
        Some(read(&all[at]))
    }

    /// Returns whether a deployment certainly needs no step: it runs as stored, or on another node.
    pub(super) fn is_settled(&self, key: &DeploymentKey, deployment: &Deployment) -> bool {
        let owner = self.ownership(key);
        let Some(entry) = self.entries.lock().get(key).cloned() else {
            return owner.is_none();
        };
        let runs = entry
            .slot
            .try_lock()
            .is_ok_and(|slot| slot.as_ref().is_some_and(|run| run.is_of(deployment)));
        runs && owner == Some(entry.owner)
            && deployment.state == DeploymentState::Running
            && deployment.failure.is_none()
            && deployment.pending.is_none()
            && !deployment.is_held()
            && self.require_author(deployment).is_ok()
    }

    /// Starts, stops or restarts a deployment to match the store.
    pub(super) async fn reconcile(&self, entry: &Entry) {
        let Ok(mut slot) = self.lock_owned(entry).await else {
            return;
        };
        // A new owner must know the pending command of the previous one.
        self.store.refresh();
        if self.pause_if_unauthorized(entry, &mut slot).await {
            return;
        }
        // Read after the slot is locked, because the previous owner of the lock may have changed
        // the deployment.
        let Some(deployment) = self.stored(&entry.key) else {
            return;
        };
        let runs = slot.as_ref().is_some_and(|run| run.is_of(&deployment));
        match (deployment.state, self.check_membership()) {
            _ if deployment.pending.is_some() => self.stop_run(slot.take()).await,
            (DeploymentState::Running, _) if deployment.failure.is_some() => {
                self.stop_run(slot.take()).await;
                self.suspend_checks(entry, &deployment);
                self.show_failure(entry, &deployment);
            }
            (DeploymentState::Running, _) if deployment.is_held() => {
                self.stop_run(slot.take()).await;
                self.suspend_checks(entry, &deployment);
            }
            (DeploymentState::Running, Err(error)) => {
                if slot.is_some() {
                    self.stop_run(slot.take()).await;
                    entry
                        .board()
                        .error(State::Retrying, &error, self.context.runtime.clock.now());
                }
            }
            (DeploymentState::Running, Ok(())) if runs => {}
            (DeploymentState::Running, Ok(())) => {
                self.stop_run(slot.take()).await;
                if !self.tasks.shutdown().is_requested() {
                    *slot = self.start_run(entry, deployment);
                }
            }
            (DeploymentState::Paused, _) => {
                self.stop_run(slot.take()).await;
                self.suspend_checks(entry, &deployment);
                self.show_paused(entry, &deployment);
            }
        }
    }

    /// Shows the stored failure of a deployment whose tasks have stopped.
    fn show_failure(&self, entry: &Entry, deployment: &Deployment) {
        let shown = entry.board().status();
        if shown.state == State::Failed
            && shown.error.map(|error| error.message) == deployment.failure
        {
            return;
        }
        let board = StatusBoard::new(deployment, State::Failed, entry.errors.clone());
        board.update(|head| head.recomputing = shown.recomputing);
        let error = Error::new(
            ErrorKind::Exhausted,
            deployment.failure.clone().unwrap_or_default(),
        );
        board.error(State::Failed, &error, self.context.runtime.clock.now());
        entry.set_board(Arc::new(board));
    }

    /// Locks the slot, and fails if the deployment has moved to another node meanwhile.
    pub(super) async fn lock_owned<'a>(
        &self,
        entry: &'a Entry,
    ) -> Result<MutexGuard<'a, Option<Run>>, Error> {
        let slot = entry.slot.lock().await;
        if self.ownership(&entry.key) != Some(entry.owner) {
            return Err(cluster::moved(&entry.key));
        }
        Ok(slot)
    }

    fn start_run(&self, entry: &Entry, deployment: Deployment) -> Option<Run> {
        let board = Arc::new(StatusBoard::new(
            &deployment,
            State::Starting,
            entry.errors.clone(),
        ));
        if self.shard_counts(&deployment.key).known > 1 || deployment.shards() > 1 {
            // Other nodes may run these tasks from now on.
            for task in entry.board().status().tasks {
                instruments::forget_task(&self.context.metrics, &deployment.key, &task.task);
            }
        }
        entry.set_board(board.clone());
        let Some(kind) = self.kinds.lock().get(&deployment.key.kind).cloned() else {
            let message = format!(
                "this node was built without {}s: use a binary that includes them",
                deployment.key.kind.as_str()
            );
            board.error(
                State::Failed,
                &Error::new(ErrorKind::Unavailable, message),
                self.context.runtime.clock.now(),
            );
            return None;
        };
        // A panic of the kind must not end the loop that starts all deployments of the node.
        let Ok((context, own)) = catch_unwind(AssertUnwindSafe(|| {
            let context = entry.context_of(kind.as_ref(), &deployment);
            (context, kind.footprint(&deployment))
        })) else {
            board.error(State::Failed, &panicked(), self.context.runtime.clock.now());
            return None;
        };
        let tasks = self.tasks.child();
        let run = Run {
            generation: deployment.generation,
            restarts: deployment.restarts,
            tasks: tasks.clone(),
        };
        let host = Host {
            inner: self.this.upgrade()?,
        };
        // The copies differ during a replay, whose end starts a new run.
        if deployment.replay.iter().any(|it| it.until.is_some()) {
            self.suspend_checks(entry, &deployment);
        } else if entry.shard.is_first() && kind.has_copies(&deployment) {
            let checker = Checker {
                host: host.clone(),
                context: context.clone(),
                notes: entry.notes(),
                kind: kind.clone(),
                deployment: deployment.clone(),
            };
            tasks.spawn_until_stopped("checks", checker.run());
        }
        let runner = Runner {
            host,
            context,
            positions: entry.positions.clone(),
            lanes: entry.lanes.clone(),
            repeats: Arc::new(RepeatFilter {
                own,
                all: self.footprints.clone(),
                notes: entry.notes(),
            }),
            kind,
            deployment,
            shard: entry.shard.clone(),
            board,
            shutdown: tasks.shutdown(),
        };
        tasks.spawn("deployment", Box::pin(Box::new(runner).run()));
        Some(run)
    }

    async fn stop_run(&self, run: Option<Run>) {
        let Some(run) = run else { return };
        run.tasks
            .stop_and_wait(self.context.config.stop_grace + STOP_SLACK)
            .await;
    }

    /// Stops the current run.
    pub(super) async fn stop_deployment(&self, entry: &Entry) {
        let run = entry.slot.lock().await.take();
        self.stop_run(run).await;
    }

    /// Stops the current run while the caller holds the lock on the slot.
    pub(super) async fn stop_locked(&self, slot: &mut Option<Run>) {
        self.stop_run(slot.take()).await;
    }

    /// Removes a deployment that is no longer stored, or has another owner.
    pub(super) async fn remove_if_gone(&self, entry: &Entry) {
        let mut slot = entry.slot.lock().await;
        let is_owned = self.ownership(&entry.key) == Some(entry.owner);
        if is_owned && self.stored(&entry.key).is_some() {
            return;
        }
        self.stop_run(slot.take()).await;
        if is_owned
            && entry.shard.is_first()
            && let Err(error) = self.forget_progress(entry).await
        {
            tracing::warn!(name = %entry.key.name, %error, "the progress of a deleted deployment could not be deleted");
        }
        let metrics = &self.context.metrics;
        let status = entry.board().status();
        let mut entries = self.entries.lock();
        entry
            .source_gauges
            .lock()
            .update(metrics, &entry.key.name, None);
        entries.remove(&entry.key);
        // The shards on a node share the metrics of their deployment, and follow it in key order.
        let next = entries.range(status.key.clone()..).next();
        if next.is_some_and(|(key, _)| key.deployment() == status.key) {
            for task in &status.tasks {
                instruments::forget_task(metrics, &status.key, &task.task);
            }
        } else {
            instruments::forget(metrics, &status);
        }
    }

    /// Deletes the group's offsets and the sources' positions. An open transaction is aborted
    /// first: otherwise its offsets could be committed after the deletion.
    pub(super) async fn forget_progress(&self, entry: &Entry) -> Result<(), Error> {
        let key = &entry.key;
        entry.context.topics.abort(&key.group()).await?;
        entry.context.topics.delete_group(&key.group()).await?;
        if key.kind.has_positions() {
            entry
                .positions
                .forget(key, self.context.runtime.clock.now())
                .await?;
        }
        if key.kind.has_lanes() {
            entry.lanes.forget_except(&[]).await?;
        }
        // After the positions, because it would wait for an open transaction of the source.
        let ports = (entry.context.topics.as_ref(), entry.positions.as_ref());
        latest::forget(ports, key, self.context.runtime.clock.now()).await?;
        entry.notes().forget(|_| true).await?;
        entry.context.checks.forget().await;
        self.forget_state(entry).await
    }

    /// Deletes the changelog of a deployment, and the progress that its kind stores itself.
    pub(super) async fn forget_state(&self, entry: &Entry) -> Result<(), Error> {
        let key = &entry.key;
        changelog::delete(entry.context.topics.as_ref(), key).await?;
        let kind = self.kinds.lock().get(&key.kind).cloned();
        match kind {
            Some(kind) => kind.forget(key).await,
            None => Ok(()),
        }
    }
}
