//! Interface of the quorum for other services: the image, decisions and the registration of this
//! broker.

use crate::controller::proposals::{Controller, QueuedDecision, Wait, is_applied};
use crate::controller::sessions::Sessions;
use crate::cuts::reports::Reports;
use crate::lifecycle::withdrawal::DiskCheck;
use crate::log::hard_state::HardState;
use crate::log::retrying_disk::FreeSpace;
use crate::log::state_machine::{Published, StateMachine};
use crate::log::store::LogReader;
use crate::log::writer::Command;
use crate::raft_types::{ReplicaId, TypeConfig};
use crate::restore::member_check::{StartState, forked};
use crate::rpc::inbound::{Inbound, IncomingSnapshot};
use crate::{BalancerState, Config, Error};
use millstream_metadata::{Decision, Image, brokers};
use millstream_runtime::{DiskFile, Publish, Runtime, Tasks};
use millstream_types::{
    BrokerEpoch, BrokerId, ClusterId, DirectoryId, FolderIdentity, TimestampMs,
};
use openraft::Raft;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};

/// Time that a clean shutdown waits for the quorum's tasks.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Time that a controller waits for a majority of the voters.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that a stopping controller waits for its successor.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(500);

/// Handle to the quorum. Clones share one quorum.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

/// State of the quorum as known to this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumState {
    /// Current controller.
    pub leader: Option<BrokerId>,
    /// Current Raft term.
    pub term: i32,
    /// Log end offset of this node's metadata log.
    pub log_end: i64,
    /// High watermark: the offset after the last committed entry.
    pub committed: i64,
    /// Nodes that vote.
    pub voters: Vec<BrokerId>,
    /// Nodes that replicate the log without a vote.
    pub learners: Vec<BrokerId>,
    /// Set while a change of the voters is not finished. Decisions may need more nodes until then.
    pub is_changing: bool,
}

pub(crate) struct Shared {
    pub runtime: Runtime,
    pub tasks: Tasks,
    pub config: Config,
    pub identity: FolderIdentity,
    pub raft: Raft<TypeConfig, StateMachine>,
    pub published: Published,
    pub controller: Mutex<Controller>,
    pub proposals: mpsc::Sender<QueuedDecision>,
    pub log: LogReader,
    pub log_commands: mpsc::Sender<Command>,
    pub free_space: Arc<FreeSpace>,
    pub hard_state: Arc<HardState>,
    /// Set if a power failure may have lost the newest records of this node's logs.
    pub lost_writes: bool,
    /// Set after this node has learned that it runs alone on an old copy of its data folder.
    pub diverged: watch::Sender<bool>,
    /// Set after this node has learned that its cluster has overwritten committed entries.
    pub forked: watch::Sender<bool>,
    /// State of the disk at the start.
    pub start_state: StartState,
    pub broker_epoch: watch::Sender<Option<BrokerEpoch>>,
    /// Set while this broker wants to lead partitions.
    pub is_active: watch::Sender<bool>,
    /// `None` until [`Handle::watch_disks`] runs in a cluster.
    pub disk_check: Mutex<Option<DiskCheck>>,
    /// Set while this broker leaves its partitions to the others because it can't store metadata.
    pub is_withdrawn: watch::Sender<bool>,
    /// Heartbeats of the other brokers, if this node is the controller.
    pub sessions: Mutex<Sessions>,
    pub reports: Mutex<Reports>,
    /// See [`Handle::until_cut_off`].
    pub is_cut_off: watch::Sender<bool>,
    /// See [`Handle::watch_standing`].
    pub standing: watch::Sender<u64>,
    pub balancer: Mutex<BalancerState>,
    /// Median of the voters' clocks at their last comparison, with the clock's `elapsed` then.
    pub majority_time: Mutex<Option<(TimestampMs, Duration)>>,
    /// Last time that this node knew of a controller with a majority, by the clock's `elapsed`.
    pub confirmed_at: Mutex<Duration>,
    /// Snapshot that is being received.
    pub incoming: Mutex<Option<IncomingSnapshot>>,
    pub lock: Mutex<Option<Arc<dyn DiskFile>>>,
}

impl Handle {
    pub(crate) fn new(shared: Shared) -> Self {
        Self(Arc::new(shared))
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.0
    }

    /// Metadata image as applied on this node.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        self.0.published.image.borrow().clone()
    }

    /// Watches the metadata image.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<Image>> {
        self.0.published.image.subscribe()
    }

    /// Waits until a second broker has registered. A single node needs no timers for a cluster.
    pub(crate) async fn until_several_brokers(&self) {
        // The handle keeps the sender alive.
        let _ = self
            .watch()
            .wait_for(|image| image.has_several_brokers())
            .await
            .map(drop);
    }

    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.0.identity.cluster_id
    }

    #[must_use]
    pub fn node_id(&self) -> BrokerId {
        self.0.identity.node_id
    }

    /// Identity of the node's data folder.
    #[must_use]
    pub fn identity(&self) -> FolderIdentity {
        self.0.identity
    }

    /// Directory id of the node's data folder.
    #[must_use]
    pub fn directory_id(&self) -> DirectoryId {
        self.0.identity.directory
    }

    /// Id of this node as a quorum member.
    #[must_use]
    pub fn replica_id(&self) -> ReplicaId {
        ReplicaId {
            node: self.0.identity.node_id,
            directory: self.0.identity.directory,
        }
    }

    /// Current controller as known to this node.
    #[must_use]
    pub fn controller(&self) -> Option<BrokerId> {
        self.0
            .raft
            .metrics()
            .borrow_watched()
            .current_leader
            .map(|leader| leader.node)
    }

    /// State of the quorum as known to this node.
    #[must_use]
    pub fn state(&self) -> QuorumState {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let after = |index: u64| i64::try_from(index + 1).unwrap_or(i64::MAX);
        let membership = metrics.membership_config.membership();
        QuorumState {
            leader: metrics.current_leader.map(|leader| leader.node),
            term: i32::try_from(metrics.current_term).unwrap_or(i32::MAX),
            log_end: metrics.last_log_index.map_or(0, after),
            committed: metrics.last_applied.map_or(0, |entry| after(entry.index())),
            voters: membership.voter_ids().map(|id| id.node).collect(),
            learners: membership.non_write_voter_ids().map(|id| id.node).collect(),
            is_changing: metrics.membership_config != metrics.committed_membership_config
                || membership.get_joint_config().len() > 1,
        }
    }

    /// Epoch of this broker's registration, or `None` before it is registered.
    #[must_use]
    pub fn broker_epoch(&self) -> Option<BrokerEpoch> {
        *self.0.broker_epoch.borrow()
    }

    /// Checks that the quorum can make decisions.
    ///
    /// # Errors
    /// [`Error::Stopped`], [`Error::OldCopy`], [`Error::Forked`], and [`Error::DiskFull`] until
    /// there is free space.
    pub fn health(&self) -> Result<(), Error> {
        if *self.0.diverged.borrow() {
            return Err(self.old_copy());
        }
        if *self.0.forked.borrow() {
            return Err(forked(&self.0.config));
        }
        if self.0.free_space.is_full() {
            return Err(self.disk_full_error());
        }
        self.0
            .raft
            .metrics()
            .borrow_watched()
            .running_state
            .clone()
            .map_err(|fatal| stopped(&fatal))
    }

    /// Makes a decision as the controller. `decide` sees all previous decisions, and its records
    /// are committed after theirs. Returns after the records are committed and visible in
    /// [`Handle::image`].
    ///
    /// Cancel safe: the decision may still be committed afterwards.
    ///
    /// # Errors
    /// [`Error::Refused`] from `decide` itself; [`Error::NotLeader`], [`Error::NoLeader`] and
    /// [`Error::Superseded`] if no decision was made; [`Error::Unknown`] and [`Error::NoMajority`]
    /// if it may have been made; [`Error::Stopped`].
    pub async fn decide<T>(
        &self,
        decide: impl FnOnce(&Image) -> Result<Decision<T>, millstream_metadata::Error> + Send,
    ) -> Result<T, Error> {
        let shared = &*self.0;
        if shared.free_space.is_full() {
            return Err(self.disk_full_error());
        }
        let permit = shared
            .proposals
            .reserve()
            .await
            .map_err(|_| self.stopped())?;
        let term = self.wait_for_leader_term().await?;
        let committed = self.image();
        let (answer, wait) = shared
            .controller
            .lock()
            .decide(term, &committed, decide, permit)?;
        let applied = async {
            match wait.await.map_err(|_| self.dropped_error())? {
                Wait::Applied(reply) => outcome_of(reply.await.map_err(|_| self.stopped())?),
                Wait::Answered(answer) => outcome_of(answer),
                Wait::Proposals(count) => self.proposals_applied(term, count).await,
            }
        };
        tokio::select! {
            biased;
            applied = applied => applied.map(|()| answer),
            () = shared.free_space.until_full() => Err(self.disk_full_error()),
            error = self.no_majority() => Err(error),
        }
    }

    /// Completes with an error when the other voters have not confirmed a decision in time.
    async fn no_majority(&self) -> Error {
        let waited = MAJORITY_TIMEOUT.min(self.0.config.leader_wait);
        loop {
            self.0.runtime.clock.sleep(waited).await;
            let voters = self.state().voters;
            // A single voter waits for its disk only.
            if voters.len() > 1 {
                let voters = voters
                    .iter()
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join(", ");
                return Error::NoMajority { waited, voters };
            }
        }
    }

    fn disk_full_error(&self) -> Error {
        Error::DiskFull {
            path: self.0.config.data_dir.clone(),
        }
    }

    /// Tells the controller that this broker is ready to lead partitions or, with `want_fence`,
    /// that it is not. Returns whether the broker is fenced.
    ///
    /// # Errors
    /// As [`Handle::ask`]; [`Error::Refused`] if the broker has registered again since.
    pub async fn heartbeat(&self, want_fence: bool) -> Result<bool, Error> {
        let epoch = self.broker_epoch().unwrap_or(BrokerEpoch::NONE);
        if want_fence {
            self.0.is_active.publish(false);
        }
        let request = brokers::Heartbeat {
            broker: self.node_id(),
            epoch,
            want_fence,
        };
        let is_fenced = match self.ask(request).await {
            // A change of the controller must not end the start of this node. The request is
            // idempotent.
            Err(Error::Unknown) => self.ask(request).await?,
            outcome => outcome?,
        };
        self.0.is_active.publish(!want_fence);
        Ok(is_fenced)
    }

    /// Handler for calls from other members.
    #[must_use]
    pub fn inbound(&self) -> Inbound {
        Inbound(self.clone())
    }

    /// Makes a snapshot now, regardless of the number of log entries.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn snapshot(&self) -> Result<(), Error> {
        self.0
            .raft
            .trigger()
            .snapshot()
            .await
            .map_err(|error| stopped(&error))
    }

    /// Transfers leadership to another voter, so that the cluster need not wait to detect that this
    /// node has stopped.
    pub async fn transfer_leadership(&self) {
        self.transfer_leadership_among(|_| true).await;
    }

    /// Transfers leadership to the candidate with the longest log.
    pub(crate) async fn transfer_leadership_among(&self, is_candidate: impl Fn(BrokerId) -> bool) {
        let shared = &*self.0;
        let mut leaders = shared.raft.server_metrics();
        let next = {
            let members = leaders.borrow_watched().membership_config.clone();
            let replication = shared
                .raft
                .metrics()
                .borrow_watched()
                .replication
                .clone()
                .unwrap_or_default();
            let others = members
                .membership()
                .voter_ids()
                .filter(|id| *id != self.replica_id() && is_candidate(id.node));
            others.max_by_key(|id| replication.get(id).cloned().flatten())
        };
        let Some(next) = next.filter(|_| shared.raft.as_leader().is_ok()) else {
            return;
        };
        if shared.raft.trigger().transfer_leader(next).await.is_err() {
            return;
        }
        let replaced = async {
            while leaders
                .borrow_watched()
                .current_leader
                .is_none_or(|leader| leader == self.replica_id())
            {
                if leaders.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = replaced => {}
            () = shared.runtime.clock.sleep(TRANSFER_TIMEOUT) => {}
        }
    }

    /// Stops the quorum and releases the data folder. Committed decisions persist. Waiting callers
    /// get [`Error::Stopped`].
    ///
    /// # Errors
    /// [`Error::Disk`] if the clean end of the log could not be written. The next start then
    /// recovers as after a crash.
    pub async fn stop(&self) -> Result<(), Error> {
        let shared = &*self.0;
        shared.free_space.set_waits(false);
        self.transfer_leadership().await;
        if shared.raft.shutdown().await.is_err() {
            tracing::error!(
                "the Raft library's task panicked while it stopped; this is a bug in Millstream"
            );
        }
        let (done, closed) = oneshot::channel();
        let is_sent = shared
            .log_commands
            .send(Command::Close { done })
            .await
            .is_ok();
        let closed = if is_sent {
            closed.await.unwrap_or(Ok(()))
        } else {
            Ok(())
        };
        if !shared.tasks.stop_and_wait(STOP_TIMEOUT).await {
            tracing::warn!(limit = ?STOP_TIMEOUT, "tasks of the metadata quorum did not stop in time");
        }
        shared.lock.lock().take();
        closed.map_err(|source| Error::Disk {
            action: "close the log in",
            path: shared.config.data_dir.clone(),
            source,
        })
    }

    /// Waits until this node is the controller and has applied everything from earlier terms.
    /// Returns the term.
    pub(crate) async fn wait_for_leader_term(&self) -> Result<u64, Error> {
        let wait = self.0.config.leader_wait;
        tokio::select! {
            biased;
            term = self.wait_to_lead() => term,
            () = self.0.runtime.clock.sleep(wait) => Err(Error::NoLeader { waited: wait }),
        }
    }

    /// Term in which this node is the controller and has applied everything from earlier terms.
    pub(crate) fn leader_term(&self) -> Option<u64> {
        let term = self.0.raft.as_leader().ok()?.leader_id().term;
        (term > self.0.start_state.term() && self.0.published.progress.borrow().term == term)
            .then_some(term)
    }

    async fn wait_to_lead(&self) -> Result<u64, Error> {
        let shared = &*self.0;
        let mut metrics = shared.raft.metrics();
        let mut progress = shared.published.progress.subscribe();
        loop {
            self.health()?;
            let leading = shared
                .raft
                .as_leader()
                .map(|leader| leader.leader_id().term);
            match leading {
                // When the first entry of a term is applied, all entries of earlier terms are
                // applied too.
                Ok(term)
                    if term > shared.start_state.term()
                        && progress.borrow_and_update().term == term =>
                {
                    return Ok(term);
                }
                Ok(_) => {}
                Err(other) => match other.leader_id {
                    Some(leader) if leader != self.replica_id() => {
                        return Err(Error::NotLeader {
                            leader: leader.node,
                        });
                    }
                    _ => {}
                },
            }
            tokio::select! {
                biased;
                changed = progress.changed() => changed.map_err(|_| self.stopped())?,
                changed = metrics.changed() => changed.map_err(|_| self.stopped())?,
            }
        }
    }

    /// Returns the error of a decision that was dropped from the queue.
    fn dropped_error(&self) -> Error {
        if self.0.proposals.is_closed() || self.health().is_err() {
            self.stopped()
        } else {
            Error::Superseded
        }
    }

    async fn proposals_applied(&self, term: u64, count: u64) -> Result<(), Error> {
        let mut progress = self.0.published.progress.subscribe();
        let mut running = self.0.raft.metrics();
        loop {
            let now = *progress.borrow_and_update();
            if now.term == term && now.proposals >= count {
                return Ok(());
            }
            if now.term > term {
                return Err(Error::Superseded);
            }
            self.health()?;
            tokio::select! {
                biased;
                changed = progress.changed() => changed.map_err(|_| self.stopped())?,
                changed = running.changed() => changed.map_err(|_| self.stopped())?,
            }
        }
    }

    pub(crate) fn stopped(&self) -> Error {
        self.health().err().unwrap_or_else(|| Error::Stopped {
            reason: "this node is stopping".into(),
        })
    }
}

fn outcome_of(answer: ClientWriteResult<TypeConfig>) -> Result<(), Error> {
    match answer {
        Ok(response) if is_applied(response.data) => Ok(()),
        Ok(_)
        | Err(ClientWriteError::ForwardToLeader(_) | ClientWriteError::PreconditionFailed(_)) => {
            Err(Error::Superseded)
        }
        Err(ClientWriteError::LogEntryDiscarded(_)) => Err(Error::Unknown),
        Err(ClientWriteError::ChangeMembershipError(error)) => Err(Error::Stopped {
            reason: error.to_string(),
        }),
    }
}

fn stopped(fatal: &openraft::errors::Fatal<TypeConfig>) -> Error {
    Error::Stopped {
        reason: fatal.to_string(),
    }
}
