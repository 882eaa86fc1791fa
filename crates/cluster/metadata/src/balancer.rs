//! The balancer: keeps replicas and leaders complete and even.
//!
//! ```text
//!   controller:  Schedule --> PlanRequest + DiskReport --> planner --> start_moves
//!   each leader: leader_moves --> holds appends until the successor has them all --> MoveLeaders
//! ```
//!
//! The leader makes each move, because only it knows when no record can be lost, even with `acks=1`.

mod outages;
mod plan;
mod schedule;

pub use crate::planner::Goal;
pub use plan::{DiskReport, Plan, PlanRequest, PlannedMove, start_moves};
pub use schedule::Schedule;

use crate::election::{Election, changes};
use crate::{Decision, Image, Partition, Topic, automatic_factor};
use millstream_types::{BROKER_CONFIGS, BrokerId, LeaderEpoch, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const ENABLE: &str = "cluster.balancer.enable";

/// Planned change of a partition's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeaderMove {
    pub partition: TopicPartition,
    /// Epoch of the leader that gives up the partition.
    pub leader_epoch: LeaderEpoch,
    pub successor: BrokerId,
}

/// Request of a leader to give up partitions. Moves that are outdated or impossible are ignored, so
/// the request can be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveLeaders(pub Vec<LeaderMove>);

/// Returns the partitions that `leader` should give up now: all of them if it is draining, and
/// otherwise those whose preferred replica can lead, or whose move waits for that.
#[must_use]
pub fn leader_moves(image: &Image, leader: BrokerId) -> Vec<LeaderMove> {
    if !image.is_spread() {
        return Vec::new();
    }
    let is_draining = !image.takes_work(leader);
    let mut moves = Vec::new();
    for topic in image.topics() {
        let led = topic
            .partitions()
            .filter(|(_, state)| state.leader == leader);
        moves.extend(led.filter_map(|(index, state)| {
            let candidates: &[BrokerId] = match state.reassignment {
                _ if is_draining => &state.replicas,
                Some(_) if state.awaits_handover() => state.target(),
                Some(_) => return None,
                None => state.replicas.get(..1)?,
            };
            let mut replicas = candidates.iter().copied();
            Some(LeaderMove {
                partition: TopicPartition::new(topic.id, index),
                leader_epoch: state.leader_epoch,
                successor: replicas.find(|one| *one != leader && can_lead(image, state, *one))?,
            })
        }));
    }
    moves
}

/// Returns whether all partitions have their replicas in sync, on brokers that take work.
/// Stalled moves do not count.
#[must_use]
pub fn is_settled(image: &Image) -> bool {
    let factor = automatic_factor(image);
    let is_complete = |topic: &Topic, state: &Partition| {
        (topic.fixed_replication || state.replicas.len() >= factor)
            && state
                .replicas
                .iter()
                .all(|one| can_lead(image, state, *one))
    };
    image.is_spread()
        && image.topics().all(|topic| {
            topic
                .partitions
                .iter()
                .all(|state| is_complete(topic, state) || state.is_stalled(image))
        })
}

/// Returns whether an operator has paused the balancer.
#[must_use]
pub fn is_paused(image: &Image) -> bool {
    option(image, ENABLE).eq_ignore_ascii_case("false")
}

pub(crate) fn move_leaders(image: &Image, request: &MoveLeaders) -> Decision<()> {
    let mut records = Vec::new();
    let mut seen = BTreeSet::new();
    for one in &request.0 {
        let id = one.partition;
        let Some((topic, current)) = image.topic(id.topic).zip(image.partition(id)) else {
            continue;
        };
        let is_current = seen.insert(id) && current.leader_epoch == one.leader_epoch;
        if is_current && can_lead(image, current, one.successor) {
            let election = Election {
                candidate: Some(one.successor),
                ..Election::new(image)
            };
            let next = election.next(
                topic,
                current,
                current.replicas.clone(),
                current.isr.clone(),
            );
            records.extend(changes(topic, id.partition, current, next));
        }
    }
    Decision::new(records, ())
}

fn can_lead(image: &Image, partition: &Partition, broker: BrokerId) -> bool {
    // A move to nodes that were removed meanwhile has to end before the next one can empty them.
    let ends_move = || {
        let target = partition.target();
        image.is_alive(broker)
            && partition.awaits_handover()
            && target.contains(&broker)
            && target.iter().all(|one| image.is_removed(*one))
    };
    (image.takes_work(broker) || ends_move())
        && partition.isr.contains(&broker)
        && !partition.offline.contains(&broker)
}

/// Value of a broker option on the node that holds `image`.
fn option<'a>(image: &'a Image, name: &str) -> &'a str {
    let default = || {
        BROKER_CONFIGS
            .iter()
            .find(|one| one.name == name)
            .map(|one| one.default)
    };
    image
        .broker_option(image.node().unwrap_or(BrokerId::NONE), name)
        .or(image.static_configs().get(name).map(String::as_str))
        .or(default())
        .unwrap_or_default()
        .trim()
}
