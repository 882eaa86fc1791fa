//! Heartbeats of this broker to the controller, and its reaction if the controller's process has
//! ended.

use crate::controller::sessions::INTERVAL;
use crate::raft_types::{ReplicaId, Vote};
use crate::rpc::network::address_of;
use crate::rpc::wire;
use crate::{Handle, Peers};
use millstream_peer::Api;
use millstream_types::{BrokerEpoch, BrokerId};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Maximum duration of a heartbeat call.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Difference between the times at which two voters try to replace a dead controller, so that they
/// do not split the votes.
const STAGGER: Duration = Duration::from_millis(100);
/// Pause before another attempt to return after the controller has fenced this broker.
const UNFENCE_RETRY: Duration = Duration::from_millis(500);
/// Maximum duration of that attempt. The controller and the links can change meanwhile.
const UNFENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a node without a majority asks whether it was removed.
const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A heartbeat.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct BrokerHeartbeat {
    pub broker: BrokerId,
    /// Epoch of the sender's registration.
    pub epoch: BrokerEpoch,
    /// Set if the heartbeat must not extend the session: see `lifecycle/withdrawal.rs`.
    pub is_withdrawn: bool,
}

/// Another node that is the controller.
struct Controller {
    id: ReplicaId,
    address: String,
    /// Vote that made it the leader.
    vote: Vote,
}

/// Sends heartbeats while another node is the controller. They have a thread and connections of
/// their own, so that a busy node does not seem dead.
pub(crate) async fn send_heartbeats(quorum: Handle) {
    let shared = quorum.shared();
    let mut leaders = shared.raft.server_metrics();
    // The controller's address can come from the image.
    let mut images = quorum.watch();
    // A single-node cluster needs no heartbeat thread.
    while quorum.other_controller().is_none() {
        tokio::select! {
            biased;
            changed = leaders.changed() => if changed.is_err() { return },
            changed = images.changed() => if changed.is_err() { return },
        }
    }
    let thread = shared.runtime.compute.low_latency("heartbeats");
    let peers = shared.config.peers.separate();
    // The heartbeat loop ends only when the node stops.
    let _ = thread.run(heartbeat_loop(quorum.clone(), peers)).await;
}

async fn heartbeat_loop(quorum: Handle, peers: Arc<dyn Peers>) {
    let shared = quorum.shared();
    let mut leaders = shared.raft.server_metrics();
    let mut epochs = shared.broker_epoch.subscribe();
    let mut images = quorum.watch();
    loop {
        let epoch = *epochs.borrow_and_update();
        if let (Some(controller), Some(epoch)) = (quorum.other_controller(), epoch) {
            quorum.send_heartbeat(&*peers, &controller, epoch).await;
            tokio::select! {
                biased;
                changed = leaders.changed() => if changed.is_err() { return },
                () = shared.runtime.clock.sleep(INTERVAL) => {}
            }
        } else {
            tokio::select! {
                biased;
                changed = leaders.changed() => if changed.is_err() { return },
                changed = epochs.changed() => if changed.is_err() { return },
                changed = images.changed() => if changed.is_err() { return },
            }
        }
    }
}

/// Unfences the broker after the controller has fenced it, for example because this process was
/// paused. By then the image of this node shows the broker as fenced, so the broker knows that it
/// leads no partition.
pub(crate) async fn unfence_when_fenced(quorum: Handle) {
    let mut images = quorum.watch();
    let mut is_active = quorum.shared().is_active.subscribe();
    let mut is_withdrawn = quorum.shared().is_withdrawn.subscribe();
    loop {
        // The handle keeps the senders alive.
        let _ = is_active.wait_for(|is_active| *is_active).await.map(drop);
        let _ = is_withdrawn
            .wait_for(|is_withdrawn| !is_withdrawn)
            .await
            .map(drop);
        let is_fenced = {
            let image = images.borrow_and_update();
            let own = image
                .broker(quorum.node_id())
                .filter(|own| Some(own.epoch) == quorum.broker_epoch());
            own.is_some_and(|own| own.fenced)
        };
        if !*is_active.borrow() {
            continue;
        }
        if is_fenced && (!quorum.reaches_majority() || quorum.excluding_link().is_some()) {
            quorum.shared().runtime.clock.sleep(UNFENCE_RETRY).await;
            continue;
        }
        if is_fenced {
            tracing::warn!("the controller had fenced this broker; the broker returns");
            let returned = tokio::select! {
                biased;
                returned = quorum.heartbeat(false) => returned,
                () = quorum.shared().runtime.clock.sleep(UNFENCE_TIMEOUT) => continue,
            };
            if let Err(error) = returned {
                tracing::warn!(%error, "the broker could not return yet");
                quorum.shared().runtime.clock.sleep(UNFENCE_RETRY).await;
                continue;
            }
        }
        if images.changed().await.is_err() {
            return;
        }
    }
}

impl Handle {
    /// Asks the members while this node has no majority. No controller calls a node that was
    /// removed or replaced while it was paused or cut off.
    pub(crate) async fn until_removed(&self) {
        self.until_several_brokers().await;
        loop {
            self.shared()
                .runtime
                .clock
                .sleep(REMOVAL_CHECK_INTERVAL)
                .await;
            let Some(epoch) = self.broker_epoch().filter(|_| !self.reaches_majority()) else {
                continue;
            };
            if self.has_registration_ended(epoch).await {
                return;
            }
        }
    }

    fn other_controller(&self) -> Option<Controller> {
        let metrics = self.shared().raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics
            .current_leader
            .filter(|id| *id != self.replica_id())?;
        let peer = metrics
            .membership_config
            .membership()
            .get_node(&id)
            .cloned()
            .unwrap_or_default();
        Some(Controller {
            id,
            address: address_of(&self.image(), id, &peer)?,
            vote: metrics.vote,
        })
    }

    async fn send_heartbeat(&self, peers: &dyn Peers, controller: &Controller, epoch: BrokerEpoch) {
        let heartbeat = BrokerHeartbeat {
            broker: self.node_id(),
            epoch,
            is_withdrawn: self.wants_fence(),
        };
        let Ok(body) = wire::to_json(&heartbeat) else {
            return;
        };
        let error = match peers
            .call(&controller.address, Api::Heartbeat, body, TIMEOUT)
            .await
        {
            Ok(answer) => {
                if wire::from_json::<bool>(&answer) == Ok(true) {
                    self.note_majority();
                }
                return;
            }
            Err(error) => error,
        };
        tracing::debug!(controller = %controller.id, %error, "heartbeat failed");
        if peers.is_dead(&controller.address).await {
            self.replace_controller(controller).await;
        }
    }

    /// Starts an election without waiting for the timeout, because the controller's process has
    /// ended.
    ///
    /// The library lets a leader name its successor, who is then elected at once. Each voter does
    /// this in the name of the dead leader, one after the other. The voters still elect only a
    /// member whose log has all committed entries.
    async fn replace_controller(&self, dead: &Controller) {
        let raft = &self.shared().raft;
        let clock = &self.shared().runtime.clock;
        let own = self.replica_id();
        let rank = {
            let metrics = raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics
                .membership_config
                .membership()
                .voter_ids()
                .filter(|id| *id != dead.id)
                .position(|id| id == own)
        };
        let Some(rank) = rank.and_then(|rank| u32::try_from(rank).ok()) else {
            return;
        };
        clock.sleep(STAGGER * rank).await;
        if raft.server_metrics().borrow_watched().vote != dead.vote {
            return;
        }
        tracing::info!(controller = %dead.id, "the controller's process has ended; this node starts an election");
        let succession = TransferLeaderRequest::new(dead.vote, own, None);
        if raft.handle_transfer_leader(succession).await.is_err() {
            return;
        }
        // Another voter may have voted for itself at the same time, or may have the longer log.
        clock.sleep(STAGGER * (rank + 2)).await;
        if raft
            .server_metrics()
            .borrow_watched()
            .current_leader
            .is_none()
        {
            // This call fails only if the node is stopping.
            let _ = raft.trigger().elect(false).await;
        }
    }
}
