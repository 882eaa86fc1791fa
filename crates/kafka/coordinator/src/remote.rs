//! Calls to the coordinators and partition leaders on other nodes.
//!
//! ```text
//!   partition leader, group coordinator --join--> transaction coordinator --markers--> leaders
//!   partition leader, group coordinator --share state--> share coordinator
//!   task --offsets--> group coordinator        task --init, commit--> transaction coordinator
//! ```
//!
//! A call without an answer is repeated, and its first copy can still arrive later. Producer epochs
//! make that harmless for most requests. Markers and changes of share state also pass
//! [`Remote::unless_overtaken`].

mod serve;
mod wire;

pub(crate) use wire::{Request, ShareRequest, Stamp};

use crate::config::{LEADER_CHECK_INTERVAL, ORDER_SLOTS};
use crate::error::Error;
use crate::port::{Leader, Nodes};
use millstream_runtime::Clock;
use millstream_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionIndex};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use wire::{Call, WireError};

/// Number of the calls to a coordinator.
pub const COORDINATOR_CALL: u16 = 500;
/// Number of the calls with markers. Calls to a coordinator may wait for these.
pub const MARKER_CALL: u16 = 501;

/// A partition that another node leads.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) topic: &'a str,
    pub(crate) index: PartitionIndex,
    pub(crate) leader: Leader,
}

/// Broker epoch and sequence of the newest accepted call, by sender and slot.
type NewestCalls = BTreeMap<(BrokerId, i64), (BrokerEpoch, u64)>;

pub(crate) struct Remote {
    pub(crate) nodes: Arc<dyn Nodes>,
    clock: Arc<dyn Clock>,
    sequence: AtomicU64,
    newest: Mutex<NewestCalls>,
}

impl Remote {
    pub(crate) fn new(nodes: Arc<dyn Nodes>, clock: Arc<dyn Clock>) -> Self {
        Self {
            nodes,
            clock,
            sequence: AtomicU64::new(0),
            newest: Mutex::default(),
        }
    }

    /// Returns `None` unless another node leads the partition.
    pub(crate) fn target<'a>(&self, topic: &'a str, index: PartitionIndex) -> Option<Target<'a>> {
        let leader = self.nodes.leader(topic, index)?;
        let is_remote = ![BrokerId::NONE, self.nodes.local()].contains(&leader.node);
        is_remote.then_some(Target {
            topic,
            index,
            leader,
        })
    }

    /// Returns whether the metadata name this node as the leader in `epoch`.
    pub(crate) fn leads(&self, topic: &str, index: PartitionIndex, epoch: LeaderEpoch) -> bool {
        let node = self.nodes.local();
        self.nodes.leader(topic, index) == Some(Leader { node, epoch })
    }

    /// Sends a request once. Stops waiting when the partition has a new leader, because the former
    /// one may be paused or cut off.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        target: Target<'_>,
        request: Request,
    ) -> Result<T, Error> {
        let Target {
            topic,
            index,
            leader,
        } = target;
        let (api, limit) = request.api_and_time_limit();
        let stamp = Stamp {
            sender: self.nodes.local(),
            sender_epoch: self.nodes.local_epoch(),
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            leader_epoch: leader.epoch,
        };
        let called = async {
            let body = wire::encode(&Call { stamp, request })?;
            let answer = self.nodes.call(leader.node, api, body, limit);
            wire::decode::<Result<T, WireError>>(&answer.await?)
        };
        let replaced = async {
            loop {
                self.clock.sleep(LEADER_CHECK_INTERVAL).await;
                if self.nodes.leader(topic, index) != Some(leader) {
                    return "it is no longer the leader".to_owned();
                }
            }
        };
        let answer = tokio::select! {
            biased;
            answer = called => answer,
            why = replaced => Err(why),
        };
        match answer {
            Ok(answer) => answer.map_err(|error| error.into_error(leader.node)),
            Err(why) => Err(Error::NotServed {
                node: leader.node,
                why: format!("the call about partition {index} of {topic} failed: {why}"),
            }),
        }
    }

    /// Runs `enqueue`, unless this call or a later one of its sender about `subject` was accepted
    /// before. Subjects share a limited number of slots, which at worst causes a retry.
    ///
    /// The later call may have gone to another leader, so `enqueue` must check [`Self::leads`].
    pub(crate) fn unless_overtaken<T>(
        &self,
        stamp: Stamp,
        subject: i64,
        enqueue: impl FnOnce() -> T,
    ) -> Result<T, Error> {
        let slot = (stamp.sender, subject.rem_euclid(ORDER_SLOTS));
        let order = (stamp.sender_epoch, stamp.sequence);
        let mut newest = self.newest.lock();
        if newest.get(&slot).is_some_and(|newest| *newest >= order) {
            return Err(self.not_served("a later call has overtaken this one"));
        }
        newest.insert(slot, order);
        // The lock is still held, so that writes are queued in the order of these checks.
        Ok(enqueue())
    }

    pub(crate) fn not_served(&self, why: impl Into<String>) -> Error {
        Error::NotServed {
            node: self.nodes.local(),
            why: why.into(),
        }
    }
}
