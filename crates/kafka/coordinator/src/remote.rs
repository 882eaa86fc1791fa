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

pub(crate) mod calls;
mod wire;

pub(crate) use wire::{ShareRequest, Stamp};

use crate::config::{LEADER_CHECK_INTERVAL, ORDER_SLOTS};
use crate::error::Error;
use crate::handle::Handle;
use crate::port::{Leader, Nodes};
use millstream_peer::Call;
use millstream_runtime::Clock;
use millstream_types::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionIndex};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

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
    pub(crate) async fn call<C: Call<Service = Handle>>(
        &self,
        target: Target<'_>,
        request: impl FnOnce(Stamp) -> C,
    ) -> Result<C::Answer, Error> {
        let Leader { node, epoch } = target.leader;
        let call = request(Stamp {
            sender: self.nodes.local(),
            sender_epoch: self.nodes.local_epoch(),
            sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            leader_epoch: epoch,
        });
        let why = tokio::select! {
            biased;
            answer = millstream_peer::call(&*self.nodes, node, &call) => match answer {
                Ok(outcome) => return outcome.map_err(|error| error.into_error(node)),
                Err(error) => error.to_string(),
            },
            () = self.until_replaced(target) => "it is no longer the leader".to_owned(),
        };
        let Target { topic, index, .. } = target;
        let why = format!("the call about partition {index} of {topic} failed: {why}");
        Err(Error::NotServed { node, why })
    }

    async fn until_replaced(&self, target: Target<'_>) {
        loop {
            self.clock.sleep(LEADER_CHECK_INTERVAL).await;
            if self.nodes.leader(target.topic, target.index) != Some(target.leader) {
                return;
            }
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
