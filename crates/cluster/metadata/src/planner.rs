//! The planner of the balancer: from the replicas that partitions have to those they should have.
//!
//! Its goals, of which none undoes an earlier one: the replication factor on nodes that stay,
//! racks, disks below their limit, even replicas, even leaders. Counts are even for each topic
//! first, and then in total. Nodes, racks, topics and partitions are indexes here.

mod spread;
#[cfg(test)]
mod tests;

use spread::{Role, Spread};
use std::cmp::Reverse;

/// Distance to the disk limit that a move for balance keeps, so that replicas do not move back.
const DISK_MARGIN_PERCENT: u64 = 5;
/// Limit of the passes over all goals. A pass can make room for an earlier goal.
const PASSES_MAX: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Up,
    /// The node keeps its replicas, and gets no more.
    Away,
    /// The node loses the replicas that another node can take.
    Lost,
    /// The node loses all replicas.
    Leaving,
}

#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub state: State,
    pub rack: usize,
    pub used_bytes: u64,
    pub total_bytes: u64,
}

impl Node {
    /// Returns whether the disk is at most `percent` full with `bytes` more.
    fn fits(&self, bytes: u64, percent: u64) -> bool {
        self.used_bytes.saturating_add(bytes) <= self.total_bytes / 100 * percent
    }
}

/// Reasons for which a partition may move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mobility {
    Frozen,
    RepairOnly,
    Free,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub topic: usize,
    /// The preferred leader is first.
    pub replicas: Vec<usize>,
    /// Nodes whose replica has been offline for so long that it counts as lost.
    pub lost: Vec<usize>,
    /// Number of replicas, if there are enough nodes.
    pub factor: usize,
    pub bytes: u64,
    pub mobility: Mobility,
}

#[derive(Debug, Clone)]
pub(crate) struct Layout {
    pub nodes: Vec<Node>,
    pub partitions: Vec<Assignment>,
    pub disk_percent_max: u64,
}

/// The last goal of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// Every partition has its replicas, on nodes that stay.
    Repair,
    /// Also racks, disks and even numbers of replicas.
    Replicas,
    /// Also even numbers of preferred leaders.
    Leaders,
}

/// Returns the layout that `current` should become. A plan for the result changes nothing.
pub(crate) fn plan(current: &Layout, goal: Goal) -> Layout {
    let mut layout = current.clone();
    for _ in 0..PASSES_MAX {
        let mut replicas = Spread::new(Role::Replica, &mut layout, current);
        (0..current.partitions.len()).for_each(|partition| repair(&mut replicas, partition));
        if goal >= Goal::Replicas {
            (0..current.partitions.len()).for_each(|one| separate_racks(&mut replicas, one));
            (0..current.nodes.len()).for_each(|node| relieve_disk(&mut replicas, node));
            replicas.even_out();
        }
        if replicas.has_changed {
            continue;
        }
        if goal < Goal::Leaders {
            break;
        }
        let mut leaders = Spread::new(Role::Leader, &mut layout, current);
        leaders.even_out();
        if !leaders.has_changed && !leaders.exchange_replicas() {
            break;
        }
    }
    layout
}

impl Layout {
    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].state == State::Up)
    }

    /// Returns whether a replica other than `except` is in the rack of `node`.
    fn shares_rack(&self, partition: usize, node: usize, except: Option<usize>) -> bool {
        let mut replicas = self.partitions[partition].replicas.iter();
        replicas.any(|one| Some(*one) != except && self.nodes[*one].rack == self.nodes[node].rack)
    }

    fn has_room(&self, partition: usize, node: usize) -> bool {
        let percent = self.disk_percent_max.saturating_sub(DISK_MARGIN_PERCENT);
        self.nodes[node].fits(self.partitions[partition].bytes, percent)
    }

    /// Returns whether a replica may move for balance.
    fn can_move(&self, partition: usize, from: usize, to: usize) -> bool {
        let assignment = &self.partitions[partition];
        assignment.mobility == Mobility::Free
            && self.nodes[to].state == State::Up
            && !assignment.replicas.contains(&to)
            && !assignment.lost.contains(&to)
            && self.has_room(partition, to)
            && (!self.shares_rack(partition, to, Some(from))
                || self.shares_rack(partition, from, Some(from)))
    }
}

/// Removes surplus replicas, replaces lost ones and those of leaving nodes, and adds missing ones.
fn repair(spread: &mut Spread<'_>, partition: usize) {
    let assignment = spread.layout.partitions[partition].clone();
    if assignment.mobility == Mobility::Frozen {
        return;
    }
    for _ in assignment.factor..assignment.replicas.len() {
        let layout = &*spread.layout;
        let replicas = layout.partitions[partition].replicas.iter().copied();
        let surplus = replicas.max_by_key(|one| {
            (
                layout.nodes[*one].state != State::Up || assignment.lost.contains(one),
                layout.shares_rack(partition, *one, Some(*one)),
                spread.load(Some(assignment.topic), *one),
            )
        });
        spread.transfer(partition, surplus, None);
    }
    for from in spread.layout.partitions[partition].replicas.clone() {
        let state = spread.layout.nodes[from].state;
        if matches!(state, State::Up | State::Away) && !assignment.lost.contains(&from) {
            continue;
        }
        let to = spread.best_target(partition, Some(from), |_| true);
        if to.is_some() || state == State::Leaving && is_on_all_staying(spread.layout, partition) {
            spread.transfer(partition, Some(from), to);
        }
    }
    while spread.layout.partitions[partition].replicas.len() < assignment.factor
        && let Some(to) = spread.best_target(partition, None, |_| true)
    {
        spread.transfer(partition, None, Some(to));
    }
}

/// Returns whether all nodes that stay run and have a replica. Only then may the factor drop.
fn is_on_all_staying(layout: &Layout, partition: usize) -> bool {
    let replicas = &layout.partitions[partition].replicas;
    layout.running().next().is_some()
        && layout.nodes.iter().enumerate().all(|(index, node)| {
            node.state == State::Leaving || node.state == State::Up && replicas.contains(&index)
        })
}

fn separate_racks(spread: &mut Spread<'_>, partition: usize) {
    let layout = &*spread.layout;
    let assignment = &layout.partitions[partition];
    let replicas = assignment.replicas.iter().copied();
    let crowded = replicas.filter(|one| layout.shares_rack(partition, *one, Some(*one)));
    let Some(from) = crowded.max_by_key(|one| spread.load(Some(assignment.topic), *one)) else {
        return;
    };
    let adds_rack =
        |to| !layout.shares_rack(partition, to, None) && layout.can_move(partition, from, to);
    if let Some(to) = spread.best_target(partition, Some(from), adds_rack) {
        spread.transfer(partition, Some(from), Some(to));
    }
}

/// Moves the largest replicas of a node away until its disk is within the limit.
fn relieve_disk(spread: &mut Spread<'_>, node: usize) {
    let is_full = |layout: &Layout| !layout.nodes[node].fits(0, layout.disk_percent_max);
    if !is_full(spread.layout) {
        return;
    }
    let mut held: Vec<usize> = spread.held_by(node).collect();
    held.sort_by_key(|one| Reverse(spread.layout.partitions[*one].bytes));
    for partition in held {
        let layout = &*spread.layout;
        if !is_full(layout) || layout.partitions[partition].bytes == 0 {
            return;
        }
        let can_take = |to| layout.can_move(partition, node, to);
        if let Some(to) = spread.best_target(partition, Some(node), can_take) {
            spread.transfer(partition, Some(node), Some(to));
        }
    }
}
