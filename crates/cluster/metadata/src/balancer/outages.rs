//! Outages of nodes and replicas as one controller has seen them. A new controller counts from
//! zero.

use super::plan::partitions;
use crate::Image;
use crate::planner::State;
use millstream_types::{BrokerId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Number of recent outages from which a node counts as flapping.
const FLAPPING_OUTAGES: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<BrokerId, History>);

#[derive(Debug, Default)]
struct History {
    /// A node is fenced during its first start, which is no outage.
    has_run: bool,
    down_since: Option<Duration>,
    /// Ends of the recent outages.
    returns: Vec<Duration>,
}

impl Outages {
    /// Returns the state of each node. An outage is recent for `timeout`, and a node is lost once
    /// it is down for that long.
    pub(super) fn observe(
        &mut self,
        image: &Image,
        now: Duration,
        timeout: Duration,
    ) -> BTreeMap<BrokerId, State> {
        self.0.retain(|node, _| image.broker(*node).is_some());
        let states = image.brokers().map(|broker| {
            let history = self.0.entry(broker.id).or_default();
            history.returns.retain(|at| now - *at < timeout);
            if broker.fenced {
                history.down_since.get_or_insert(now);
            } else if history.down_since.take().is_some() && history.has_run {
                history.returns.push(now);
            }
            history.has_run |= !broker.fenced;
            let state = match history.down_since {
                _ if image.is_removed(broker.id) => State::Leaving,
                Some(since) if now - since >= timeout => State::Lost,
                None if !broker.draining => State::Up,
                Some(_) | None => State::Away,
            };
            (broker.id, state)
        });
        states.collect()
    }

    pub(super) fn flapping(&self) -> Option<BrokerId> {
        let mut nodes = self.0.iter();
        nodes.find_map(|(node, history)| {
            (history.returns.len() >= FLAPPING_OUTAGES).then_some(*node)
        })
    }
}

/// Replicas on running nodes that spare nodes take, like those of a lost node.
pub(super) type LostReplicas = BTreeSet<(TopicPartition, BrokerId)>;

/// Time since which each replica is offline.
#[derive(Debug, Default)]
pub(super) struct ReplicaOutages(BTreeMap<(TopicPartition, BrokerId), Duration>);

impl ReplicaOutages {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the replicas that have been offline for `timeout`. A partition whose leader is
    /// offline too has no replica from which a new one is sure to get all records.
    pub(super) fn observe(
        &mut self,
        image: &Image,
        now: Duration,
        timeout: Duration,
    ) -> LostReplicas {
        let earlier = std::mem::take(&mut self.0);
        let mut lost = LostReplicas::new();
        for (id, _, current) in partitions(image) {
            for node in &current.offline {
                let replica = (id, *node);
                let since = earlier.get(&replica).copied().unwrap_or(now);
                self.0.insert(replica, since);
                if now - since >= timeout && !current.offline.contains(&current.leader) {
                    lost.insert(replica);
                }
            }
        }
        lost
    }
}
