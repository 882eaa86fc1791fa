//! Decides when the controller plans, and starts the moves of a plan a few at a time.

use super::outages::{LostReplicas, Outages, ReplicaOutages};
use super::plan::{Plan, PlanRequest, PlannedMove, needs_repair, partitions, redirections};
use super::{ENABLE, is_paused, option};
use crate::planner::{Goal, State};
use crate::{Image, Partition};
use millstream_types::BrokerId;
use std::collections::BTreeMap;
use std::time::Duration;

/// Pause between two plans for balance while the nodes stay the same.
const BALANCE_INTERVAL: Duration = Duration::from_secs(60);
/// Pause after a plan that could not repair anything.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);
/// Limit of the moves in progress.
const MOVES_MAX: usize = 200;
/// A node gets no further move while the partitions that it is copying have this size.
const INCOMING_BYTES_MAX: u64 = 1 << 30;

/// State of the balancer on the controller. A new controller starts with an empty one.
#[derive(Debug, Default)]
pub struct Schedule {
    outages: Outages,
    replica_outages: ReplicaOutages,
    states: BTreeMap<BrokerId, State>,
    lost: LostReplicas,
    queued: Vec<PlannedMove>,
    running: Vec<PlannedMove>,
    next_balance: Duration,
    next_repair: Duration,
    silent: Option<BrokerId>,
    activity: String,
}

impl Schedule {
    /// Notes the state of the cluster. Returns a request if a plan is due, at most for `goal`.
    pub fn observe(&mut self, image: &Image, now: Duration, goal: Goal) -> Option<PlanRequest> {
        let timeout = option(image, "cluster.balancer.node.timeout.ms").parse();
        let timeout = Duration::from_millis(timeout.unwrap_or(u64::MAX));
        let states = self.outages.observe(image, now, timeout);
        let lost = self.replica_outages.observe(image, now, timeout);
        let halt = halt_reason(image);
        if states != self.states || !lost.is_subset(&self.lost) || halt.is_some() {
            self.states = states;
            self.queued.clear();
            self.next_balance = now;
            self.next_repair = now;
        }
        self.lost = lost;
        let queued = self.queued.len();
        let backlog =
            (queued > 0).then(|| format!("{queued} planned moves wait for the running ones"));
        if let Some(reason) = halt.or(backlog) {
            self.activity = reason;
            return None;
        }
        let damaged = partitions(image)
            .filter(|one| needs_repair(image, (&self.states, &self.lost), *one))
            .count();
        let wait = self.wait_reason(image, timeout);
        let is_balance_due = wait.is_none() && now >= self.next_balance;
        let goal = if wait.is_none() { goal } else { Goal::Repair };
        self.activity = wait.unwrap_or_else(|| match self.silent {
            Some(node) => format!("node {node} does not report its disks"),
            None if is_balance_due => "planning".to_owned(),
            None if damaged > 0 => format!("{damaged} partitions wait for a leader, or for a spare node with free space: start or add a node"),
            None => String::new(),
        });
        (is_balance_due || damaged > 0 && now >= self.next_repair).then(|| PlanRequest {
            states: self.states.clone(),
            lost: self.lost.clone(),
            goal,
        })
    }

    /// Takes the plan that [`Self::observe`] has requested.
    pub fn accept(&mut self, plan: Plan, now: Duration) {
        if !plan.moves.is_empty() {
            self.next_balance = now;
        } else {
            self.next_repair = now + REPAIR_INTERVAL;
            if plan.goal > Goal::Repair {
                self.next_balance = now + BALANCE_INTERVAL;
            }
        }
        self.silent = plan.silent;
        self.queued = plan.moves;
    }

    /// Returns the moves to start now.
    pub fn next_moves(&mut self, image: &Image) -> Vec<PlannedMove> {
        self.running.retain(|one| {
            image
                .partition(one.partition)
                .is_some_and(|state| is_moving(image, state))
        });
        let mut incoming: BTreeMap<BrokerId, u64> = BTreeMap::new();
        for one in &self.running {
            one.receivers()
                .for_each(|node| *incoming.entry(node).or_default() += one.bytes);
        }
        let admitted = self.queued.extract_if(.., |one| {
            let has_room = one
                .receivers()
                .all(|node| incoming.get(&node) < Some(&INCOMING_BYTES_MAX));
            if has_room {
                one.receivers()
                    .for_each(|node| *incoming.entry(node).or_default() += one.bytes);
            }
            has_room
        });
        let mut next: Vec<PlannedMove> = admitted
            .take(MOVES_MAX.saturating_sub(self.running.len()))
            .collect();
        self.running.extend_from_slice(&next);
        if halt_reason(image).is_none() {
            next.extend(redirections(image, &self.states));
        }
        next
    }

    /// Returns the time of the next round if the image does not change. It is zero while something
    /// moves, or while a node or a replica is down.
    #[must_use]
    pub fn next_round(&self, image: &Image) -> Option<Duration> {
        let is_whole = self.states.values().all(|state| *state == State::Up)
            && self.replica_outages.is_empty();
        if is_whole && is_paused(image) {
            return None;
        }
        let is_at_rest = is_whole && self.activity.is_empty() && self.running.is_empty();
        Some(if is_at_rest {
            self.next_balance
        } else {
            Duration::ZERO
        })
    }

    /// Describes what the balancer does or waits for. Empty if it has nothing to do.
    #[must_use]
    pub fn activity(&self) -> &str {
        &self.activity
    }

    /// Nodes that have been down for so long that others take their replicas and votes.
    #[must_use]
    pub fn lost_nodes(&self, image: &Image) -> Vec<BrokerId> {
        self.nodes_in(State::Lost)
            .filter(|_| !is_paused(image))
            .collect()
    }

    fn nodes_in(&self, wanted: State) -> impl Iterator<Item = BrokerId> {
        self.states
            .iter()
            .filter_map(move |(node, state)| (*state == wanted).then_some(*node))
    }

    /// Returns the reason why nothing may move for balance now.
    fn wait_reason(&self, image: &Image, timeout: Duration) -> Option<String> {
        let seconds = timeout.as_secs();
        if let Some(node) = self.nodes_in(State::Away).next() {
            return Some(format!(
                "waiting for node {node}; spare nodes take its replicas once it is down for {seconds} s, or after `millstream cluster remove {node}`"
            ));
        }
        let all = || partitions(image).map(|(_, _, current)| current);
        let moving = all().filter(|one| is_moving(image, one)).count();
        if moving > 0 {
            return Some(format!("{moving} partitions are moving"));
        }
        if let Some(node) = self.outages.flapping() {
            return Some(format!(
                "waiting until node {node} stays up; it was down several times within {seconds} s"
            ));
        }
        let lagging = all().filter(|one| {
            let lags = |node: &BrokerId| {
                !one.isr.contains(node) && !one.offline.contains(node) && image.takes_work(*node)
            };
            one.leader != BrokerId::NONE && one.replicas.iter().any(lags)
        });
        let lagging = lagging.count();
        (lagging > 0).then(|| format!("waiting until {lagging} partitions are in sync"))
    }
}

/// A move that is stalled or has no leader may never end, so it must not delay others.
fn is_moving(image: &Image, partition: &Partition) -> bool {
    partition.reassignment.is_some()
        && partition.leader != BrokerId::NONE
        && !partition.is_stalled(image)
}

/// Returns the reason why nothing may move at all.
fn halt_reason(image: &Image) -> Option<String> {
    is_paused(image).then(|| format!("paused by {ENABLE}=false"))
}
