//! Background work of the controller: it fences dead brokers, and keeps the quorum's membership in line with
//! the registered brokers.

use crate::heartbeat::BrokerHeartbeat;
use crate::members::{Change, Member, next_change};
use crate::network::{address_of, cluster_address};
use crate::raft_types::{Peer, ReplicaId};
use crate::sessions::{Liveness, SUSPICIOUS};
use crate::{Error, Handle};
use futures::future::join_all;
use millstream_metadata::{Broker, Command, GrowReplicas, brokers};
use millstream_types::BrokerId;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Interval between two checks of the broker sessions, while there are other brokers.
const TICK: Duration = Duration::from_millis(100);
/// A tick that is this late means that this process was paused.
const STANDSTILL: Duration = Duration::from_millis(100);
/// Pause after a change of members that failed.
const MEMBERS_RETRY: Duration = Duration::from_secs(1);
/// Number of missing log entries up to which a learner counts as caught up.
const LAG_MAX: u64 = 100;

/// Fences brokers without heartbeats while this node is the controller.
pub(crate) async fn keep_sessions(quorum: Handle) {
    let shared = quorum.shared();
    let clock = &shared.runtime.clock;
    let (mut images, mut leaders) = (quorum.watch(), shared.raft.server_metrics());
    loop {
        images.borrow_and_update();
        if quorum.leading_now().is_none() || quorum.active_others().is_empty() {
            tokio::select! {
                biased;
                changed = images.changed() => if changed.is_err() { return },
                changed = leaders.changed() => if changed.is_err() { return },
            }
            continue;
        }
        let before = clock.elapsed();
        clock.sleep(TICK).await;
        let late = (clock.elapsed() - before).saturating_sub(TICK);
        if late >= STANDSTILL {
            shared.sessions.lock().stood_still(late);
        }
        quorum.fence_the_dead().await;
    }
}

/// Changes the quorum's members while this node is the controller.
pub(crate) async fn keep_members(quorum: Handle) {
    let shared = quorum.shared();
    let (mut images, mut metrics) = (quorum.watch(), shared.raft.metrics());
    // Brokers, each with its fenced flag, as of the last time that the topics had enough replicas.
    let mut grown: Vec<(BrokerId, bool)> = Vec::new();
    loop {
        let brokers: Vec<_> = images.borrow_and_update().brokers().map(|broker| (broker.id, broker.fenced)).collect();
        match quorum.change_members().await {
            Ok(true) => continue,
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(error, "the members of the metadata quorum could not be changed; trying again");
                shared.runtime.clock.sleep(MEMBERS_RETRY).await;
                continue;
            }
        }
        if grown != brokers && quorum.grow_replicas(brokers.len()).await {
            grown = brokers;
        }
        tokio::select! {
            biased;
            changed = images.changed() => if changed.is_err() { return },
            changed = metrics.changed() => if changed.is_err() { return },
        }
    }
}

impl Handle {
    /// Other brokers that are not fenced.
    fn active_others(&self) -> Vec<Arc<Broker>> {
        self.image().brokers().filter(|broker| broker.id != self.node_id() && !broker.fenced).cloned().collect()
    }

    /// Delays the registration of a restarted controller until each other broker was heard or is fenced.
    /// A registration leaves the in-sync replicas. After all nodes were killed, a node that never returns would otherwise
    /// be the last in-sync replica, and its partitions would stay offline.
    pub(crate) async fn wait_for_fencing_before_registration(&self) {
        let shared = self.shared();
        let is_registered = shared.broker_epoch.borrow().is_some();
        if is_registered || shared.lost_writes || self.member_count() < 2 {
            return;
        }
        let clock = &shared.runtime.clock;
        let deadline = clock.elapsed() + shared.config.session_timeout * 2;
        while !(self.leading_now().is_some() && self.has_heard_all_others()) && clock.elapsed() < deadline {
            clock.sleep(TICK).await;
        }
    }

    /// Returns whether another restarted broker has to repeat its registration later, for the reason given at
    /// [`Self::wait_for_fencing_before_registration`]. The controller does not fence it meanwhile.
    pub(crate) fn defers_registration(&self, request: &brokers::Register) -> bool {
        let (image, shared) = (self.image(), self.shared());
        let Some(previous) = image.broker(request.broker).filter(|previous| !previous.fenced) else { return false };
        let has_all_records = previous.directory == request.directory && !request.lost_writes;
        let is_restart = previous.incarnation != request.incarnation && !request.predecessor_alive;
        let Some(term) = self.leading_now().filter(|_| has_all_records && is_restart) else { return false };
        let mut sessions = shared.sessions.lock();
        sessions.begin(term);
        sessions.returning(request.broker, previous.epoch, shared.runtime.clock.elapsed());
        drop(sessions);
        !self.has_heard_all_others()
    }

    fn has_heard_all_others(&self) -> bool {
        let shared = self.shared();
        let (now, timeout) = (shared.runtime.clock.elapsed(), shared.config.session_timeout);
        self.active_others().iter().all(|broker| shared.sessions.lock().is_heard(broker.id, now, timeout))
    }

    async fn fence_the_dead(&self) {
        let Some(term) = self.leading_now() else { return };
        let shared = self.shared();
        let timeout = shared.config.session_timeout;
        let judged: Vec<_> = {
            let now = shared.runtime.clock.elapsed();
            let mut sessions = shared.sessions.lock();
            sessions.begin(term);
            let judge = |broker: Arc<Broker>| (sessions.pulse(broker.id, broker.epoch, now, timeout), broker);
            self.active_others().into_iter().map(judge).collect()
        };
        let dead = join_all(judged.into_iter().map(|(pulse, broker)| async move {
            let reason = match (pulse, cluster_address(&broker)) {
                (Liveness::Expired, _) => "it sent no heartbeat in time, or has a disk fault",
                (Liveness::Suspicious, Some(address)) if shared.config.peers.is_dead(&address).await => {
                    "its process has ended"
                }
                (Liveness::Suspicious | Liveness::Regular, _) => return None,
            };
            Some((broker, reason))
        }));
        let mut dead: Vec<_> = dead.await.into_iter().flatten().collect();
        // The replica that is fenced last stays in sync. Nodes that still answer Raft's calls are therefore fenced last.
        dead.sort_by_cached_key(|(broker, _)| {
            self.describe_here().members.iter().any(|one| one.node == broker.id && one.silence < timeout)
        });
        for (broker, reason) in dead {
            match self.decide(|image| brokers::fence(image, broker.id, broker.epoch)).await {
                Ok(()) => tracing::warn!(broker = %broker.id, reason, "fenced a broker"),
                // Either the broker has registered again and is alive, or this controller has no majority and its successor decides.
                Err(error) => tracing::debug!(broker = %broker.id, %error, "a dead broker was not fenced"),
            }
        }
    }

    /// Notes a heartbeat. Returns whether this controller has a majority, and the sender's registration is current.
    pub(crate) fn note_heartbeat(&self, beat: BrokerHeartbeat) -> Result<bool, Error> {
        let shared = self.shared();
        let term = shared.raft.as_leader().map_err(|_| Error::Superseded)?.leader_id().term;
        let has_majority = self.hears_majority(None);
        if has_majority {
            self.confirm_majority();
        }
        let mut sessions = shared.sessions.lock();
        sessions.begin(term);
        if !beat.is_withdrawn {
            sessions.heartbeat(beat.broker, beat.epoch, shared.runtime.clock.elapsed());
        }
        let ahead_ms = beat.sent_at_ms.map(|sent| sent.saturating_sub(shared.runtime.clock.now().0));
        if let Some(ahead_ms) = ahead_ms.filter(|ahead_ms| sessions.needs_clock_warning(beat.broker, *ahead_ms)) {
            warn_of_clock(beat.broker, ahead_ms);
        }
        Ok(has_majority && self.image().broker(beat.broker).is_some_and(|known| known.epoch == beat.epoch))
    }

    /// Returns whether another process of the registering broker is alive. A process that has the same data folder *and*
    /// the same address as its predecessor has replaced it, because two processes cannot share either.
    pub(crate) fn is_predecessor_alive(&self, request: &brokers::Register) -> bool {
        let image = self.image();
        let Some(previous) = image.broker(request.broker).filter(|previous| !previous.fenced) else { return false };
        let address = cluster_address(previous);
        let has_replaced = previous.directory == request.directory
            && address.is_some()
            && address == crate::network::listener_address(&request.listeners);
        let shared = self.shared();
        let (now, timeout) = (shared.runtime.clock.elapsed(), shared.config.session_timeout);
        !has_replaced && shared.sessions.lock().is_alive(request.broker, now, timeout)
    }

    /// Adds replicas to topics whose replication factor can grow now. Returns whether the growth is complete.
    async fn grow_replicas(&self, brokers: usize) -> bool {
        if brokers < 2 || self.leading_now().is_none() {
            return false;
        }
        loop {
            match self.decide(|image| GrowReplicas.decide(image)).await {
                Ok(0) => return true,
                Ok(partitions) => tracing::info!(partitions, "added replicas for new brokers"),
                Err(error) => {
                    tracing::debug!(%error, "replicas for new brokers were not added yet");
                    return false;
                }
            }
        }
    }

    /// Makes the next change of members. Returns whether there was one.
    async fn change_members(&self) -> Result<bool, String> {
        let image = self.image();
        if self.leading_now().is_none() || !image.has_several_brokers() && self.member_count() < 2 {
            return Ok(false);
        }
        let id = |broker: &Arc<Broker>| ReplicaId { node: broker.id, directory: broker.directory };
        let registered: Vec<ReplicaId> = image.brokers().map(id).collect();
        let Some(change) = next_change(self.replica_id(), &self.members(), &registered) else { return Ok(false) };
        let members = match change {
            Change::Add(id) => {
                let address = address_of(&image, id, &Peer::default()).unwrap_or_default();
                ChangeMembers::AddNodes(BTreeMap::from([(id, Peer { address })]))
            }
            Change::Promote(id) => ChangeMembers::AddVoterIds(BTreeSet::from([id])),
            Change::Remove(id) if self.members().get(&id).is_some_and(|member| member.is_voter) => {
                ChangeMembers::RemoveVoters(BTreeSet::from([id]))
            }
            Change::Remove(id) => ChangeMembers::RemoveNodes(BTreeSet::from([id])),
        };
        self.shared().raft.change_membership(members, false).await.map_err(|error| error.to_string())?;
        tracing::info!(?change, "changed the members of the metadata quorum");
        Ok(true)
    }

    fn member_count(&self) -> usize {
        self.shared().raft.metrics().borrow_watched().membership_config.membership().nodes().count()
    }

    fn members(&self) -> BTreeMap<ReplicaId, Member> {
        let heard = self.describe_here().members;
        let metrics = self.shared().raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<ReplicaId> = membership.voter_ids().collect();
        let image = self.image();
        let is_ready = |id: &ReplicaId| {
            let matched = metrics.replication.as_ref().and_then(|all| all.get(id)?.as_ref().map(|last| last.index));
            let is_near = matched.is_some_and(|matched| metrics.last_log_index <= Some(matched + LAG_MAX));
            // A node that has just died is not fenced yet. As the second voter it would stop all decisions. It must therefore have
            // answered recently, and since the last change of members.
            let answers = heard.iter().any(|one| one.node == id.node && one.silence < SUSPICIOUS)
                && matched >= metrics.membership_config.log_id().as_ref().map(|change| change.index);
            is_near && answers && image.is_alive(id.node)
        };
        let member = |id: &ReplicaId| Member { is_voter: voters.contains(id), is_ready: is_ready(id) };
        membership.nodes().map(|(id, _)| (*id, member(id))).collect()
    }
}

fn warn_of_clock(node: BrokerId, ahead_ms: i64) {
    let (seconds, direction) = (ahead_ms.unsigned_abs() / 1_000, if ahead_ms > 0 { "ahead of" } else { "behind" });
    tracing::warn!(
        "the clock of node {node} is {seconds} s {direction} the clock of this node; synchronize the clocks, for example with NTP. Otherwise a failover can abort open transactions, and retention can delete records too early"
    );
}
