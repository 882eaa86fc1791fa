//! Progress of the quorum's members, which only the controller knows. Other nodes ask it.

use crate::network::cluster_address;
use crate::{Handle, QuorumState, wire};
use bytes::Bytes;
use millstream_types::BrokerId;
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Time that the controller has to answer.
const LIMIT: Duration = Duration::from_secs(5);
/// Time that a node has to show that it runs.
const PROBE_LIMIT: Duration = Duration::from_millis(500);
/// Number of session timeouts within which the voters replace a controller that has become unreachable.
const FAILOVER_SESSIONS: u32 = 2;

/// Progress of a member's metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProgress {
    pub node: BrokerId,
    /// Log end offset of the member.
    pub log_end: i64,
    /// Time since the controller last heard from the member.
    pub silence: Duration,
}

/// State of the quorum with the progress of its members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumDescription {
    pub state: QuorumState,
    /// Members that the controller has heard from.
    pub members: Vec<MemberProgress>,
}

impl Handle {
    /// State of the quorum as known to the controller. If it does not answer, this is the state as known to this node, with
    /// no other members.
    pub async fn describe(&self) -> QuorumDescription {
        let controller = self.controller().filter(|controller| *controller != self.node_id());
        let Some(controller) = controller else { return self.describe_here() };
        self.describe_at(controller, LIMIT).await.unwrap_or_else(|error| {
            tracing::debug!(%controller, error, "the controller did not describe the quorum");
            self.describe_here()
        })
    }

    /// Returns whether the node with this id answers a call within half a second.
    pub async fn answers(&self, node: BrokerId) -> bool {
        // A node lists itself first. Another node may have taken over the address.
        let is_from_node = |answer: QuorumDescription| answer.members.first().is_some_and(|own| own.node == node);
        node == self.node_id() || self.describe_at(node, PROBE_LIMIT).await.is_ok_and(is_from_node)
    }

    async fn describe_at(&self, node: BrokerId, limit: Duration) -> Result<QuorumDescription, String> {
        let address = self.image().broker(node).and_then(|broker| cluster_address(broker));
        let address = address.ok_or("its address is unknown")?;
        let answer = self.shared().config.peers.call(&address, wire::DESCRIBE, Bytes::new(), limit).await;
        wire::from_json(&answer.map_err(|error| error.to_string())?)
    }

    /// Returns whether this node is, or has recently reached, a controller that hears from a majority of the voters.
    /// Otherwise its image may be outdated, and dead brokers are not fenced.
    #[must_use]
    pub fn reaches_majority(&self) -> bool {
        self.time_without_majority() < self.shared().config.session_timeout
    }

    /// Checks that the node has not been without a majority for longer than a failover takes.
    ///
    /// # Errors
    /// Returns the reason for an operator.
    pub fn check_majority(&self) -> Result<(), String> {
        let time = self.time_without_majority();
        if time < self.shared().config.session_timeout * FAILOVER_SESSIONS {
            return Ok(());
        }
        let voters: Vec<String> = self.state().voters.iter().map(ToString::to_string).collect();
        Err(format!(
            "this node has not reached a controller with a majority of the voters {} for {} s; start more of them, or repair the network. Until then writes wait, and records can be read only while the home node runs",
            voters.join(", "),
            time.as_secs()
        ))
    }

    /// Notes that a controller has a majority now.
    pub(crate) fn confirm_majority(&self) {
        *self.shared().confirmed_at.lock() = self.shared().runtime.clock.elapsed();
    }

    /// Returns whether a majority of the voters, not counting the node `without`, has recently answered this node.
    pub(crate) fn hears_majority(&self, without: Option<BrokerId>) -> bool {
        let QuorumDescription { state, members } = self.describe_here();
        let timeout = self.shared().config.session_timeout;
        let heard = members.iter().filter(|member| member.silence < timeout && Some(member.node) != without);
        heard.filter(|member| state.voters.contains(&member.node)).count() * 2 > state.voters.len()
    }

    fn time_without_majority(&self) -> Duration {
        if self.hears_majority(None) {
            return Duration::ZERO;
        }
        let confirmed_at = *self.shared().confirmed_at.lock();
        self.shared().runtime.clock.elapsed().saturating_sub(confirmed_at)
    }

    pub(crate) fn describe_here(&self) -> QuorumDescription {
        let state = self.state();
        let own = MemberProgress { node: self.node_id(), log_end: state.log_end, silence: Duration::ZERO };
        let metrics = self.shared().raft.metrics();
        let metrics = metrics.borrow_watched();
        let heard = |id| Some((**metrics.heartbeat.as_ref()?.get(id)?.as_ref()?).elapsed());
        let others = metrics.replication.iter().flatten().filter(|(id, _)| id.node != own.node);
        let others = others.filter_map(|(id, matched)| {
            let log_end = matched.as_ref().map_or(0, |entry| i64::try_from(entry.index() + 1).unwrap_or(i64::MAX));
            Some(MemberProgress { node: id.node, log_end, silence: heard(id)? })
        });
        QuorumDescription { members: std::iter::once(own).chain(others).collect(), state }
    }
}
