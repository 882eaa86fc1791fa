//! Fencing of dead brokers by the controller, and the order of registrations after a restart.

use crate::controller::sessions::Liveness;
use crate::cuts::graph::Nodes;
use crate::lifecycle::heartbeat::BrokerHeartbeat;
use crate::rpc::network::cluster_address;
use crate::{Error, Handle};
use futures::future::join_all;
use millstream_metadata::{Broker, brokers};
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;

/// Interval between two checks of the broker sessions, while there are other brokers.
const TICK: Duration = Duration::from_millis(100);
/// A tick that is this late means that this process was paused.
const PAUSED_AFTER: Duration = Duration::from_millis(100);

/// Fences brokers without heartbeats while this node is the controller.
pub(crate) async fn watch_sessions(quorum: Handle) {
    let shared = quorum.shared();
    let clock = &shared.runtime.clock;
    // `leader_term` reads these two values, so the task waits for them. The image changes earlier:
    // a task that waited for it could read the old term and never wake again.
    let mut progress = shared.published.progress.subscribe();
    let mut metrics = shared.raft.metrics();
    loop {
        if quorum.leader_term().is_none() || quorum.active_others().is_empty() {
            tokio::select! {
                biased;
                changed = progress.changed() => if changed.is_err() { return },
                changed = metrics.changed() => if changed.is_err() { return },
            }
            continue;
        }
        let before = clock.elapsed();
        clock.sleep(TICK).await;
        let late = (clock.elapsed() - before).saturating_sub(TICK);
        if late >= PAUSED_AFTER {
            shared.sessions.lock().extend_all(late);
        }
        quorum.fence_dead_brokers().await;
    }
}

impl Handle {
    /// Other brokers that are not fenced.
    pub(crate) fn active_others(&self) -> Vec<Arc<Broker>> {
        self.image()
            .brokers()
            .filter(|broker| broker.id != self.node_id() && !broker.fenced)
            .cloned()
            .collect()
    }

    /// Delays the registration of a restarted controller until each other broker was heard or is
    /// fenced. A registration leaves the in-sync replicas. After all nodes were killed, a node that
    /// never returns would otherwise be the last in-sync replica, and its partitions would stay
    /// offline.
    pub(crate) async fn wait_for_fencing_before_registration(&self) {
        let shared = self.shared();
        let is_registered = shared.broker_epoch.borrow().is_some();
        let may_lack_all = shared.lost_writes && self.synced_topics().await.is_empty();
        if is_registered || may_lack_all || self.member_count() < 2 {
            return;
        }
        let clock = &shared.runtime.clock;
        let deadline = clock.elapsed() + shared.config.session_timeout * 2;
        while !(self.leader_term().is_some() && self.has_heard_all_others())
            && clock.elapsed() < deadline
        {
            clock.sleep(TICK).await;
        }
    }

    /// Returns whether another restarted broker has to repeat its registration later, for the
    /// reason given at [`Self::wait_for_fencing_before_registration`]. The controller does not
    /// fence it meanwhile.
    pub(crate) fn defers_registration(&self, request: &brokers::Register) -> bool {
        let image = self.image();
        let shared = self.shared();
        let Some(previous) = image
            .broker(request.broker)
            .filter(|previous| !previous.fenced)
        else {
            return false;
        };
        let may_lack_all = request.lost_writes && request.synced_topics.is_empty();
        let has_records = previous.directory == request.directory && !may_lack_all;
        let is_restart = previous.incarnation != request.incarnation && !request.predecessor_alive;
        let Some(term) = self.leader_term().filter(|_| has_records && is_restart) else {
            return false;
        };
        let mut sessions = shared.sessions.lock();
        sessions.begin_term(term);
        sessions.note_returning(
            request.broker,
            previous.epoch,
            shared.runtime.clock.elapsed(),
        );
        drop(sessions);
        !self.has_heard_all_others()
    }

    fn has_heard_all_others(&self) -> bool {
        let shared = self.shared();
        let now = shared.runtime.clock.elapsed();
        let timeout = shared.config.session_timeout;
        self.active_others().iter().all(|broker| {
            shared
                .sessions
                .lock()
                .was_heard_recently(broker.id, now, timeout)
        })
    }

    async fn fence_dead_brokers(&self) {
        let Some(term) = self.leader_term() else {
            return;
        };
        let shared = self.shared();
        let timeout = shared.config.session_timeout;
        let states: Vec<_> = {
            let now = shared.runtime.clock.elapsed();
            let mut sessions = shared.sessions.lock();
            sessions.begin_term(term);
            let judge = |broker: Arc<Broker>| {
                (
                    sessions.liveness(broker.id, broker.epoch, now, timeout),
                    broker,
                )
            };
            self.active_others().into_iter().map(judge).collect()
        };
        if states.iter().any(|(state, _)| *state == Liveness::Expired) {
            let unheard = self.unheard_voters();
            if unheard.len() * 2 > self.state().voters.len() {
                return self.step_down(&unheard, "most voters can't reach it").await;
            }
        }
        let dead = join_all(states.into_iter().map(|(liveness, broker)| async move {
            let reason = match (liveness, cluster_address(&broker)) {
                (Liveness::Expired, _) => "it sent no heartbeat in time, or has a disk fault",
                (Liveness::Suspicious, Some(address))
                    if shared.config.peers.is_dead(&address).await =>
                {
                    "its process has ended"
                }
                (Liveness::Suspicious | Liveness::Regular, _) => return None,
            };
            Some((broker, reason))
        }));
        let mut dead: Vec<_> = dead.await.into_iter().flatten().collect();
        // The replica that is fenced last stays in sync. Nodes that still answer Raft's calls are
        // therefore fenced last.
        dead.sort_by_cached_key(|(broker, _)| {
            self.describe_locally()
                .members
                .iter()
                .any(|one| one.node == broker.id && one.silence < timeout)
        });
        for (broker, reason) in dead {
            self.fence(&broker, reason).await;
        }
    }

    pub(crate) async fn fence(&self, broker: &Broker, reason: &str) {
        match self
            .decide(|image| brokers::fence(image, broker.id, broker.epoch))
            .await
        {
            Ok(()) => tracing::warn!(broker = %broker.id, reason, "fenced a broker"),
            // Either the broker has registered again and is alive, or this controller has no
            // majority and its successor decides.
            Err(error) => tracing::debug!(broker = %broker.id, %error, "a broker was not fenced"),
        }
    }

    /// Gives the controller's role to one of `successors`, if one of them answers and votes.
    pub(crate) async fn step_down(&self, successors: &Nodes, reason: &str) {
        let successors = successors & &self.answering_voters();
        if !successors.is_empty() {
            tracing::warn!(reason, "the controller steps down");
            self.transfer_leadership_among(|node| successors.contains(&node))
                .await;
        }
    }

    /// Returns the other voters that have just answered this node as their Raft leader.
    pub(crate) fn answering_voters(&self) -> Nodes {
        let quorum = self.describe_locally();
        let recent = self.shared().config.session_timeout / 2;
        let members = quorum.members.iter().filter(|one| one.silence < recent);
        members
            .map(|one| one.node)
            .filter(|node| *node != self.node_id() && quorum.state.voters.contains(node))
            .collect()
    }

    /// Returns the running voters that answer this controller, but whose heartbeats do not arrive.
    fn unheard_voters(&self) -> Nodes {
        let shared = self.shared();
        let mut voters = &self.answering_voters() & &self.link_graph().running;
        let now = shared.runtime.clock.elapsed();
        let recent = shared.config.session_timeout / 2;
        let sessions = shared.sessions.lock();
        voters.retain(|node| !sessions.was_heard_recently(*node, now, recent));
        voters
    }

    /// Notes a heartbeat. Returns whether this controller has a majority and can send metadata to
    /// the sender, and the sender's registration is current.
    pub(crate) fn note_heartbeat(&self, heartbeat: BrokerHeartbeat) -> Result<bool, Error> {
        let shared = self.shared();
        let term = shared
            .raft
            .as_leader()
            .map_err(|_| Error::Superseded)?
            .leader_id()
            .term;
        let has_majority = self.has_majority_contact(None);
        if has_majority {
            self.note_majority();
        }
        let mut sessions = shared.sessions.lock();
        sessions.begin_term(term);
        if !heartbeat.is_withdrawn {
            sessions.heartbeat(
                heartbeat.broker,
                heartbeat.epoch,
                shared.runtime.clock.elapsed(),
            );
        }
        drop(sessions);
        Ok(has_majority
            && !shared.reports.lock().is_silent(heartbeat.broker)
            && self
                .image()
                .broker(heartbeat.broker)
                .is_some_and(|known| known.epoch == heartbeat.epoch))
    }

    /// Returns whether another process of the registering broker is alive. A process that has the
    /// same data folder *and* the same address as its predecessor has replaced it, because two
    /// processes cannot share either.
    pub(crate) fn is_predecessor_alive(&self, request: &brokers::Register) -> bool {
        let image = self.image();
        let Some(previous) = image
            .broker(request.broker)
            .filter(|previous| !previous.fenced)
        else {
            return false;
        };
        let address = cluster_address(previous);
        let has_replaced = previous.directory == request.directory
            && address.is_some()
            && address == crate::rpc::network::listener_address(&request.listeners);
        let shared = self.shared();
        let now = shared.runtime.clock.elapsed();
        let timeout = shared.config.session_timeout;
        !has_replaced
            && shared
                .sessions
                .lock()
                .is_alive(request.broker, now, timeout)
    }
}
