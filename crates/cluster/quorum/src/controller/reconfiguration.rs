//! Background work of the controller that keeps the quorum's members in line with the registered
//! brokers.

use crate::Handle;
use crate::controller::members::{Change, Member, Retiring, next_change};
use crate::controller::sessions::SUSPICIOUS_AFTER;
use crate::raft_types::{Peer, ReplicaId};
use crate::rpc::network::address_of;
use millstream_metadata::Broker;
use millstream_types::BrokerId;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Pause after a change of members that failed.
const MEMBERS_RETRY: Duration = Duration::from_secs(1);
/// Delay of a check that only the Raft metrics cause, unless a learner may be ready for a vote.
const METRICS_DELAY: Duration = Duration::from_millis(200);
/// Number of missing log entries up to which a learner counts as caught up.
const LAG_MAX: u64 = 100;

/// State of the balancer on this node. It is empty unless the node is the controller.
#[derive(Debug, Clone, Default)]
pub struct BalancerState {
    /// The balancer's work or its reason to wait, for operators.
    pub activity: String,
    /// Nodes whose votes go to spare nodes, because they stay down.
    pub lost_nodes: Vec<BrokerId>,
}

/// Changes the quorum's members while this node is the controller.
pub(crate) async fn reconcile_members(quorum: Handle) {
    let shared = quorum.shared();
    // `leader_term` reads the progress, which also follows each image. The metrics change at each
    // tick of the Raft library, so they cover the members' silence and the balancer's state.
    let mut progress = shared.published.progress.subscribe();
    let mut metrics = shared.raft.metrics();
    loop {
        progress.mark_unchanged();
        match quorum.change_members().await {
            Ok(true) => continue,
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(
                    error,
                    "the members of the metadata quorum could not be changed; trying again"
                );
                shared.runtime.clock.sleep(MEMBERS_RETRY).await;
                continue;
            }
        }
        let metrics_changed = async {
            let is_running = metrics.changed().await.is_ok();
            if is_running && quorum.state().learners.is_empty() {
                shared.runtime.clock.sleep(METRICS_DELAY).await;
            }
            is_running
        };
        tokio::select! {
            biased;
            changed = progress.changed() => if changed.is_err() { return },
            is_running = metrics_changed => if !is_running { return },
        }
    }
}

impl Handle {
    /// Publishes the state of the balancer.
    pub fn set_balancer_state(&self, state: BalancerState) {
        *self.shared().balancer.lock() = state;
    }

    /// Makes the next change of members. Returns whether there was one.
    async fn change_members(&self) -> Result<bool, String> {
        let image = self.image();
        if self.leader_term().is_none() || !image.has_several_brokers() && self.member_count() < 2 {
            return Ok(false);
        }
        let id = |broker: &Arc<Broker>| ReplicaId {
            node: broker.id,
            directory: broker.directory,
        };
        let registered: Vec<ReplicaId> = image.brokers().map(id).collect();
        let retiring = Retiring {
            leaving: registered
                .iter()
                .map(|id| id.node)
                .filter(|node| image.is_removed(*node))
                .collect(),
            lost: self.shared().balancer.lock().lost_nodes.clone(),
            racks: image
                .brokers()
                .filter_map(|broker| Some((broker.id, broker.rack.clone()?)))
                .collect(),
        };
        let Some(change) = next_change(self.replica_id(), &self.members(), &registered, &retiring)
        else {
            return Ok(false);
        };
        let members = match change {
            Change::Add(id) => {
                let address = address_of(&image, id, &Peer::default()).unwrap_or_default();
                ChangeMembers::AddNodes(BTreeMap::from([(id, Peer { address })]))
            }
            Change::Resign => {
                self.transfer_leadership().await;
                self.shared().runtime.clock.sleep(MEMBERS_RETRY).await;
                return Ok(true);
            }
            Change::Demote(id) => ChangeMembers::RemoveVoters(BTreeSet::from([id])),
            Change::Promote(id) => ChangeMembers::AddVoterIds(BTreeSet::from([id])),
            Change::Remove(id)
                if self
                    .members()
                    .get(&id)
                    .is_some_and(|member| member.is_voter) =>
            {
                ChangeMembers::RemoveVoters(BTreeSet::from([id]))
            }
            Change::Remove(id) => ChangeMembers::RemoveNodes(BTreeSet::from([id])),
        };
        self.shared()
            .raft
            .change_membership(members, matches!(change, Change::Demote(_)))
            .await
            .map_err(|error| error.to_string())?;
        tracing::info!(?change, "changed the members of the metadata quorum");
        Ok(true)
    }

    pub(super) fn member_count(&self) -> usize {
        self.shared()
            .raft
            .metrics()
            .borrow_watched()
            .membership_config
            .membership()
            .nodes()
            .count()
    }

    fn members(&self) -> BTreeMap<ReplicaId, Member> {
        let heard = self.describe_locally().members;
        let metrics = self.shared().raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<ReplicaId> = membership.voter_ids().collect();
        let image = self.image();
        let member = |id: &ReplicaId| {
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|all| all.get(id)?.as_ref().map(|last| last.index));
            let is_near =
                matched.is_some_and(|matched| metrics.last_log_index <= Some(matched + LAG_MAX));
            // A node that has just died is not fenced yet. As the second voter it would stop all
            // decisions. It must therefore have answered recently, and since the last change of
            // members.
            let answers = heard
                .iter()
                .any(|one| one.node == id.node && one.silence < SUSPICIOUS_AFTER);
            let is_following = is_near && answers && image.is_alive(id.node);
            let last_change = metrics.membership_config.log_id().as_ref();
            Member {
                is_voter: voters.contains(id),
                is_following,
                is_ready: is_following && matched >= last_change.map(|change| change.index),
            }
        };
        membership
            .nodes()
            .map(|(id, _)| (*id, member(id)))
            .collect()
    }
}
