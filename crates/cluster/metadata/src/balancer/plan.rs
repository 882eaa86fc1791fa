//! Translates between the metadata and the planner.

use super::outages::LostReplicas;
use crate::planner::{self, Assignment, Goal, Layout, Mobility, Node, State};
use crate::reassignment::{self, Origin, Reassignment, wanted_factor};
use crate::replication::REPLICAS;
use crate::{Decision, Image, Partition, Topic};
use millstream_types::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Replicas leave a node on which they take more of the space that they could use.
const DISK_PERCENT_MAX: u64 = 80;

/// Use of the disks of one node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct DiskReport {
    /// Free space of the data folders that take writes.
    pub free_bytes: u64,
    /// Local size of each replica in bytes.
    pub replicas: Vec<(TopicPartition, u64)>,
}

/// Planned change of the replicas of a partition, or of their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedMove {
    pub(super) partition: TopicPartition,
    pub(super) bytes: u64,
    from: Vec<BrokerId>,
    to: Vec<BrokerId>,
    /// The move in progress that gets `to` as its new target.
    replaces: Option<Box<Reassignment>>,
}

impl PlannedMove {
    pub(super) fn receivers(&self) -> impl Iterator<Item = BrokerId> {
        self.to
            .iter()
            .copied()
            .filter(|one| !self.from.contains(one))
    }
}

/// A plan that is due. Computing it can take seconds.
#[derive(Debug)]
pub struct PlanRequest {
    pub(super) states: BTreeMap<BrokerId, State>,
    pub(super) lost: LostReplicas,
    pub(super) goal: Goal,
}

/// Moves in the order of their urgency.
#[derive(Debug)]
pub struct Plan {
    pub(super) moves: Vec<PlannedMove>,
    pub(super) goal: Goal,
    /// A running node that has sent no report.
    pub(super) silent: Option<BrokerId>,
}

impl PlanRequest {
    /// Computes the plan. `image` must be the one for which it was requested.
    #[must_use]
    pub fn compute(mut self, image: &Image, reports: &BTreeMap<BrokerId, DiskReport>) -> Plan {
        let mut silent = None;
        for (node, state) in &mut self.states {
            if *state == State::Up && !reports.contains_key(node) {
                *state = State::Away;
                self.goal = Goal::Repair;
                silent = Some(*node);
            }
        }
        let ids: Vec<BrokerId> = self.states.keys().copied().collect();
        let planned = planner::plan(&self.layout(image, &ids, reports), self.goal);
        let mut repairs = Vec::new();
        let mut others = Vec::new();
        for ((partition, topic, current), next) in partitions(image).zip(planned.partitions) {
            let to: Vec<BrokerId> = next.replicas.iter().map(|node| ids[*node]).collect();
            if next.mobility == Mobility::Frozen || to == current.replicas {
                continue;
            }
            let one = PlannedMove {
                partition,
                bytes: next.bytes,
                from: current.replicas.clone(),
                to,
                replaces: None,
            };
            if needs_repair(
                image,
                (&self.states, &self.lost),
                (partition, topic, current),
            ) {
                repairs.push(one);
            } else if !current.offline.iter().any(|node| one.to.contains(node)) {
                others.push(one);
            }
        }
        repairs.append(&mut others);
        Plan {
            moves: repairs,
            goal: self.goal,
            silent,
        }
    }

    fn layout(
        &self,
        image: &Image,
        ids: &[BrokerId],
        reports: &BTreeMap<BrokerId, DiskReport>,
    ) -> Layout {
        let mut sizes: BTreeMap<TopicPartition, u64> = BTreeMap::new();
        for (partition, bytes) in reports.values().flat_map(|report| &report.replicas) {
            let largest = sizes.entry(*partition).or_default();
            *largest = (*largest).max(*bytes);
        }
        let rack = |node: &BrokerId| image.broker(*node).map(|broker| &broker.rack);
        let nodes = self.states.iter().map(|(id, state)| {
            let report = reports.get(id);
            let replicas = report.into_iter().flat_map(|report| &report.replicas);
            // A node without free space must not seem to have room for empty replicas.
            let used_bytes = replicas.map(|(_, bytes)| bytes).sum::<u64>().max(1);
            Node {
                state: *state,
                rack: ids
                    .iter()
                    .position(|other| rack(other) == rack(id))
                    .unwrap_or(0),
                used_bytes,
                total_bytes: used_bytes
                    .saturating_add(report.map_or(0, |report| report.free_bytes)),
            }
        });
        let mut topics = 0;
        let assignments = partitions(image).map(|(id, topic, current)| {
            topics += usize::from(id.partition.0 == 0);
            Assignment {
                topic: topics,
                replicas: current
                    .target()
                    .iter()
                    .filter_map(|one| ids.binary_search(one).ok())
                    .collect(),
                lost: (0..ids.len())
                    .filter(|node| self.lost.contains(&(id, ids[*node])))
                    .collect(),
                factor: factor(image, topic, current),
                bytes: sizes.get(&id).copied().unwrap_or(0),
                mobility: mobility(topic, current),
            }
        });
        Layout {
            nodes: nodes.collect(),
            partitions: assignments.collect(),
            disk_percent_max: DISK_PERCENT_MAX,
        }
    }
}

/// Starts the moves whose partitions are still as they were planned. The next plan covers the rest.
#[must_use]
pub fn start_moves(image: &Image, moves: &[PlannedMove]) -> Decision<()> {
    let start = |one: &PlannedMove| {
        let topic = image.topic(one.partition.topic)?;
        let current = image.partition(one.partition)?;
        let may_move = match mobility(topic, current) {
            _ if one.replaces.is_some() => one.replaces == current.reassignment,
            Mobility::Frozen => false,
            Mobility::RepairOnly => one
                .from
                .iter()
                .any(|node| !image.takes_work(*node) || current.offline.contains(node)),
            Mobility::Free => true,
        };
        if !may_move || current.replicas != one.from {
            return None;
        }
        reassignment::start(image, one.partition, one.to.clone(), Origin::Balancer).ok()
    };
    Decision::new(moves.iter().filter_map(start).flatten().collect(), ())
}

/// Returns new targets for the balancer's moves that wait for a replica that is lost or has a disk
/// fault. Such a move gives up that replica, and keeps an in-sync one that it was going to remove.
pub(super) fn redirections(image: &Image, states: &BTreeMap<BrokerId, State>) -> Vec<PlannedMove> {
    partitions(image)
        .filter_map(|(partition, _, current)| {
            let to = reachable_target(image, states, current)?;
            Some(PlannedMove {
                partition,
                bytes: 0,
                from: current.replicas.clone(),
                to,
                replaces: current.reassignment.clone(),
            })
        })
        .collect()
}

fn reachable_target(
    image: &Image,
    states: &BTreeMap<BrokerId, State>,
    current: &Partition,
) -> Option<Vec<BrokerId>> {
    if current.reassignment.as_ref()?.origin != Origin::Balancer {
        return None;
    }
    let is_gone = |node: BrokerId| {
        !image.is_alive(node) && matches!(states.get(&node), Some(State::Lost | State::Leaving))
    };
    let failed = current
        .awaited()
        .find(|node| is_gone(*node) || current.offline.contains(node))?;
    let kept = current.removing().find(|node| {
        current.isr.contains(node)
            && !current.offline.contains(node)
            && image.is_alive(*node)
            && (is_gone(failed) || image.takes_work(*node))
    })?;
    let mut target = current.target().to_vec();
    target.retain(|node| *node != failed);
    target.push(kept);
    Some(target)
}

/// Returns whether a partition that is not moving has the wrong number of replicas, one that is
/// lost, or one on a node that is lost or leaves.
pub(super) fn needs_repair(
    image: &Image,
    (states, lost): (&BTreeMap<BrokerId, State>, &LostReplicas),
    (id, topic, current): (TopicPartition, &Topic, &Partition),
) -> bool {
    let goes = |node: &BrokerId| {
        matches!(states.get(node), Some(State::Lost | State::Leaving))
            || lost.contains(&(id, *node))
    };
    let wanted = factor(image, topic, current);
    let possible = states
        .keys()
        .filter(|node| !goes(node))
        .take(wanted)
        .count();
    current.reassignment.is_none()
        && (current.replicas.len() != possible || current.replicas.iter().any(goes))
}

pub(super) fn partitions(
    image: &Image,
) -> impl Iterator<Item = (TopicPartition, &Topic, &Partition)> {
    image.topics().flat_map(|topic| {
        topic
            .partitions()
            .map(move |(index, current)| (TopicPartition::new(topic.id, index), &**topic, current))
    })
}

fn factor(image: &Image, topic: &Topic, current: &Partition) -> usize {
    if topic.fixed_replication {
        wanted_factor(image, topic, current)
    } else {
        REPLICAS
    }
}

fn mobility(topic: &Topic, current: &Partition) -> Mobility {
    if topic.is_restoring || current.reassignment.is_some() || current.leader == BrokerId::NONE {
        Mobility::Frozen
    } else if topic.manual_assignment {
        Mobility::RepairOnly
    } else {
        Mobility::Free
    }
}
