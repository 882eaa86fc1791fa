//! Progress of the quorum's members, which only the controller knows. Other nodes ask it.

use crate::rpc::remote_peers::node_address;
use crate::rpc::wire;
use crate::{DiskHealth, Handle, QuorumState};
use bytes::Bytes;
use millstream_metadata::features::LEVEL_SUPPORTED;
use millstream_peer::{Api, Error as CallError};
use millstream_runtime::Memory;
use millstream_types::{BrokerEpoch, BrokerId, TimestampMs};
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Time that the controller has to answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a node has to show that it runs.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The same for a node that may be busy with its start.
const STARTING_PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of session timeouts within which the voters replace a controller that has become
/// unreachable.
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
    /// Registration of the describing node's process.
    broker_epoch: Option<BrokerEpoch>,
    health: NodeHealth,
    /// Highest feature level that the describing node supports.
    feature_level: i16,
    /// Wall clock of the describing node.
    time: TimestampMs,
}

/// State that a running node reports of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHealth {
    pub disks: DiskHealth,
    /// [`crate::BalancerState::activity`].
    pub balancer: String,
    /// Bytes by their use, with the `limit` and the `available` ones.
    pub memory: BTreeMap<String, u64>,
}

impl QuorumDescription {
    /// Returns whether `node` has written the description. Another node may have taken over its
    /// address.
    fn is_from(&self, node: BrokerId) -> bool {
        self.members.first().is_some_and(|own| own.node == node)
    }
}

/// State of another node's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessState {
    Absent,
    Starting,
    Registered(BrokerEpoch),
}

impl Handle {
    /// State of the quorum as known to the controller. If it does not answer, this is the state as
    /// known to this node, with no other members.
    pub async fn describe(&self) -> QuorumDescription {
        let controller = self
            .controller()
            .filter(|controller| *controller != self.node_id());
        let Some(controller) = controller else {
            return self.describe_locally();
        };
        self.describe_at(controller, TIMEOUT)
            .await
            .unwrap_or_else(|error| {
                tracing::debug!(%controller, %error, "the controller did not describe the quorum");
                self.describe_locally()
            })
    }

    /// Calls the node with this id. Returns `None` if it does not answer within half a second.
    pub async fn health_of(&self, node: BrokerId) -> Option<NodeHealth> {
        if node == self.node_id() {
            return Some(self.describe_locally().health);
        }
        self.describe_at(node, PROBE_TIMEOUT)
            .await
            .ok()
            .filter(|answer| answer.is_from(node))
            .map(|answer| answer.health)
    }

    /// Returns the registration of a node that answers, and supports this version's feature level.
    pub(crate) async fn upgraded_registration(
        &self,
        node: BrokerId,
    ) -> Option<(BrokerId, BrokerEpoch)> {
        let answer = if node == self.node_id() {
            self.describe_locally()
        } else {
            self.describe_at(node, PROBE_TIMEOUT).await.ok()?
        };
        let is_upgraded = answer.is_from(node) && answer.feature_level >= LEVEL_SUPPORTED;
        is_upgraded.then_some((node, answer.broker_epoch?))
    }

    /// Returns the wall clock of a node that answers.
    pub(crate) async fn time_of(&self, node: BrokerId) -> Option<TimestampMs> {
        if node == self.node_id() {
            return Some(self.shared().runtime.clock.now());
        }
        let answer = self.describe_at(node, PROBE_TIMEOUT).await.ok()?;
        answer.is_from(node).then_some(answer.time)
    }

    pub(crate) async fn process_state_of(&self, node: BrokerId) -> ProcessState {
        match self.describe_at(node, STARTING_PROBE_TIMEOUT).await {
            Ok(answer) if answer.is_from(node) => answer
                .broker_epoch
                .map_or(ProcessState::Starting, ProcessState::Registered),
            // The node has accepted the call, but its quorum does not run yet.
            Err(CallError::Failed(_)) => ProcessState::Starting,
            Ok(_) | Err(_) => ProcessState::Absent,
        }
    }

    async fn describe_at(
        &self,
        node: BrokerId,
        limit: Duration,
    ) -> Result<QuorumDescription, CallError> {
        let address = node_address(&self.image(), node).ok_or(CallError::NoAddress)?;
        let peers = &self.shared().config.peers;
        let answer = peers
            .call(&address, Api::DescribeQuorum, Bytes::new(), limit)
            .await?;
        wire::from_json(&answer).map_err(CallError::Failed)
    }

    /// Returns whether this node is, or has recently reached, a controller that hears from a
    /// majority of the voters. Otherwise its image may be outdated, and dead brokers are not
    /// fenced.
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
        let voters: Vec<String> = self
            .state()
            .voters
            .iter()
            .map(ToString::to_string)
            .collect();
        Err(format!(
            "this node has not reached a controller with a majority of the voters {} for {} s; start more of them, or repair the network. Until then it sends Kafka clients away, and its records can be old",
            voters.join(", "),
            time.as_secs()
        ))
    }

    /// Notes that a controller has a majority now.
    pub(crate) fn note_majority(&self) {
        let now = self.shared().runtime.clock.elapsed();
        let before = std::mem::replace(&mut *self.shared().confirmed_at.lock(), now);
        // A task may have seen the loss, even if it was too short for an announcement.
        if now.saturating_sub(before) >= self.shared().config.session_timeout {
            self.announce_standing();
        }
        self.set_cut_off(false);
    }

    /// Returns whether a majority of the voters, not counting the node `without`, has recently
    /// answered this node.
    pub(crate) fn has_majority_contact(&self, without: Option<BrokerId>) -> bool {
        let QuorumDescription { state, members, .. } = self.describe_locally();
        let timeout = self.shared().config.session_timeout;
        let heard = members
            .iter()
            .filter(|member| member.silence < timeout && Some(member.node) != without);
        heard
            .filter(|member| state.voters.contains(&member.node))
            .count()
            * 2
            > state.voters.len()
    }

    fn time_without_majority(&self) -> Duration {
        if self.has_majority_contact(None) {
            return Duration::ZERO;
        }
        let confirmed_at = *self.shared().confirmed_at.lock();
        self.shared()
            .runtime
            .clock
            .elapsed()
            .saturating_sub(confirmed_at)
    }

    pub(crate) fn describe_locally(&self) -> QuorumDescription {
        let state = self.state();
        let own = MemberProgress {
            node: self.node_id(),
            log_end: state.log_end,
            silence: Duration::ZERO,
        };
        let metrics = self.shared().raft.metrics();
        let metrics = metrics.borrow_watched();
        let heard = |id| Some((**metrics.heartbeat.as_ref()?.get(id)?.as_ref()?).elapsed());
        let others = metrics
            .replication
            .iter()
            .flatten()
            .filter(|(id, _)| id.node != own.node);
        let others = others.filter_map(|(id, matched)| {
            let log_end = matched.as_ref().map_or(0, |entry| {
                i64::try_from(entry.index() + 1).unwrap_or(i64::MAX)
            });
            Some(MemberProgress {
                node: id.node,
                log_end,
                silence: heard(id)?,
            })
        });
        QuorumDescription {
            members: std::iter::once(own).chain(others).collect(),
            state,
            broker_epoch: self.broker_epoch(),
            feature_level: LEVEL_SUPPORTED,
            time: self.shared().runtime.clock.now(),
            health: NodeHealth {
                disks: self.disk_health(),
                balancer: self.shared().balancer.lock().activity.clone(),
                memory: describe_memory(&self.shared().runtime.memory),
            },
        }
    }
}

fn describe_memory(memory: &Memory) -> BTreeMap<String, u64> {
    let usage = memory.usage();
    let totals = [
        ("limit", memory.size().0),
        ("available", usage.available_bytes),
    ];
    let all = usage.by_use().into_iter().chain(totals);
    all.map(|(name, bytes)| (name.to_owned(), bytes as u64))
        .collect()
}
