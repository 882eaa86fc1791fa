//! Evens out the replicas or the leaders of the running nodes.
//!
//! Each step takes one from a node and gives one to a node that has at least two fewer. If no
//! partition can move directly, a chain of moves does it: an augmenting path, as in a flow network.
//! Each step lowers the sum of the squared counts, so the steps end.

use super::{Layout, Mobility, State};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Number of possible moves among which the cheapest is taken.
const CANDIDATES_MAX: usize = 128;
/// Limit of a disk for a replica that restores the replication factor.
const REPAIR_DISK_PERCENT: u64 = 98;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Replica,
    Leader,
}

/// A topic, or `None` for the totals.
type Scope = Option<usize>;

#[derive(Debug, Clone, Copy)]
struct Step {
    partition: usize,
    from: usize,
    to: usize,
}

/// Chains of steps by the node at which they end.
type Chains = BTreeMap<usize, Vec<Step>>;

/// A layout with an index of one role.
pub(super) struct Spread<'a> {
    pub layout: &'a mut Layout,
    pub has_changed: bool,
    /// Layout before the plan. Changing a planned move costs nothing.
    original: &'a Layout,
    role: Role,
    /// Partitions by node and topic.
    held: Vec<BTreeMap<usize, BTreeSet<usize>>>,
    totals: Vec<usize>,
}

impl Role {
    fn holders(self, layout: &Layout, partition: usize) -> &[usize] {
        let replicas = &layout.partitions[partition].replicas;
        match self {
            Self::Replica => replicas,
            Self::Leader => replicas.get(..1).unwrap_or_default(),
        }
    }
}

impl<'a> Spread<'a> {
    pub(super) fn new(role: Role, layout: &'a mut Layout, original: &'a Layout) -> Self {
        let mut held = vec![BTreeMap::<usize, BTreeSet<usize>>::new(); layout.nodes.len()];
        let mut totals = vec![0; layout.nodes.len()];
        for (partition, assignment) in layout.partitions.iter().enumerate() {
            for node in role.holders(layout, partition) {
                held[*node]
                    .entry(assignment.topic)
                    .or_default()
                    .insert(partition);
                totals[*node] += 1;
            }
        }
        Self {
            layout,
            has_changed: false,
            original,
            role,
            held,
            totals,
        }
    }

    pub(super) fn held_by(&self, node: usize) -> impl Iterator<Item = usize> {
        self.held[node].values().flatten().copied()
    }

    /// Key that orders nodes from the emptiest to the fullest.
    pub(super) fn load(&self, scope: Scope, node: usize) -> (usize, usize) {
        (self.count(scope, node), self.totals[node])
    }

    /// Chooses the node for a new replica, which replaces the one on `from`.
    pub(super) fn best_target(
        &self,
        partition: usize,
        from: Option<usize>,
        is_allowed: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let layout = &*self.layout;
        let assignment = &layout.partitions[partition];
        let spare = layout.running().filter(|to| {
            is_allowed(*to)
                && !assignment.replicas.contains(to)
                && !assignment.lost.contains(to)
                && layout.nodes[*to].fits(assignment.bytes, REPAIR_DISK_PERCENT)
        });
        spare.min_by_key(|to| {
            (
                layout.shares_rack(partition, *to, from),
                !layout.has_room(partition, *to),
                self.load(Some(assignment.topic), *to),
            )
        })
    }

    /// Moves the role. A replica is added without `from`, and removed without `to`.
    pub(super) fn transfer(&mut self, partition: usize, from: Option<usize>, to: Option<usize>) {
        self.has_changed = true;
        let assignment = &mut self.layout.partitions[partition];
        let replicas = &mut assignment.replicas;
        let place_of = |node| replicas.iter().position(|one| Some(*one) == node);
        match (place_of(from), place_of(to)) {
            (Some(old), Some(new)) => replicas.swap(old, new),
            (Some(old), None) => drop(replicas.splice(old..=old, to)),
            (None, _) => replicas.extend(to),
        }
        let bytes = match self.role {
            Role::Replica => assignment.bytes,
            Role::Leader => 0,
        };
        if let Some(from) = from {
            self.held[from]
                .entry(assignment.topic)
                .or_default()
                .remove(&partition);
            self.totals[from] -= 1;
            let used = &mut self.layout.nodes[from].used_bytes;
            *used = used.saturating_sub(bytes);
        }
        if let Some(to) = to {
            self.held[to]
                .entry(assignment.topic)
                .or_default()
                .insert(partition);
            self.totals[to] += 1;
            self.layout.nodes[to].used_bytes += bytes;
        }
    }

    /// Evens out each topic, and then the totals.
    pub(super) fn even_out(&mut self) {
        let several = self
            .held
            .iter()
            .flatten()
            .filter(|(_, held)| held.len() > 1);
        let topics: BTreeSet<usize> = several.map(|(topic, _)| *topic).collect();
        for scope in topics.into_iter().map(Some).chain([None]) {
            self.even_scope(scope);
        }
    }

    /// Evens out the total leaders where no order of the replicas can, which happens if topics
    /// differ in their factors: a leader's replica moves, and a follower's replica moves back.
    /// Returns whether there was such an exchange.
    pub(super) fn exchange_replicas(self) -> bool {
        let mut layout = self.layout.clone();
        let mut replicas = Spread::new(Role::Replica, &mut layout, self.original);
        let mut nodes: Vec<usize> = self.layout.running().collect();
        nodes.sort_by_key(|node| self.totals[*node]);
        let exchange = nodes.iter().rev().find_map(|&from| {
            let mut targets = nodes.iter().filter(|to| self.has_surplus(None, from, **to));
            targets.find_map(|&to| {
                let leads =
                    |step: &Step| self.layout.partitions[step.partition].replicas[0] == step.from;
                let forth = replicas.steps(None, from, to).find(|step| {
                    let topic = Some(self.layout.partitions[step.partition].topic);
                    leads(step) && self.count(topic, from) > self.count(topic, to)
                })?;
                if replicas.totals[from] > replicas.totals[to] {
                    return Some(vec![forth]);
                }
                Some(vec![
                    forth,
                    replicas.steps(None, to, from).find(|step| !leads(step))?,
                ])
            })
        });
        let Some(steps) = exchange else { return false };
        replicas.apply(&steps);
        *self.layout = layout;
        true
    }

    fn even_scope(&mut self, scope: Scope) {
        let mut nodes: Vec<usize> = self.layout.running().collect();
        let mut without_direct_step = BTreeSet::new();
        loop {
            nodes.sort_by_cached_key(|node| (self.load(scope, *node), *node));
            let fullest = nodes.last().copied();
            let Some(from) = fullest.filter(|from| self.has_surplus(scope, *from, nodes[0])) else {
                return;
            };
            let mut targets = nodes
                .iter()
                .take_while(|to| self.has_surplus(scope, from, **to));
            let direct = targets.find_map(|&to| {
                if without_direct_step.contains(&(from, to)) {
                    return None;
                }
                let steps = self.steps(scope, from, to).take(CANDIDATES_MAX);
                let cheapest = steps.min_by_key(|step| self.cost(*step));
                without_direct_step.extend(cheapest.is_none().then_some((from, to)));
                cheapest
            });
            match direct.map_or_else(|| self.find_chain(scope, from), |step| Ok(vec![step])) {
                Ok(steps) => self.apply(&steps),
                // These nodes have no more than `from`, and reach no other nodes than it does.
                Err(reached) => nodes.retain(|node| !reached.contains_key(node)),
            }
        }
    }

    /// Searches a chain to a node that has two fewer. Otherwise returns all chains.
    fn find_chain(&self, scope: Scope, start: usize) -> Result<Vec<Step>, Chains> {
        let mut reached = Chains::from([(start, Vec::new())]);
        let mut visited = BTreeSet::new();
        let mut queue = VecDeque::from([start]);
        while let Some(from) = queue.pop_front() {
            for (&topic, _) in self.topics(scope, from) {
                for (to, steps) in self.chains_within(topic, from, &mut visited) {
                    let keeps_topic_even =
                        self.count(Some(topic), to) < self.count(Some(topic), from);
                    if reached.contains_key(&to) || scope.is_none() && !keeps_topic_even {
                        continue;
                    }
                    let chain = [&reached[&from][..], &steps[..]].concat();
                    if self.has_surplus(scope, start, to) {
                        return Ok(chain);
                    }
                    reached.insert(to, chain);
                    queue.push_back(to);
                }
            }
        }
        Err(reached)
    }

    /// Returns the shortest chains in one topic. They avoid the `visited` pairs of topic and node.
    fn chains_within(
        &self,
        topic: usize,
        start: usize,
        visited: &mut BTreeSet<(usize, usize)>,
    ) -> Chains {
        if !visited.insert((topic, start)) {
            return Chains::new();
        }
        let mut chains = Chains::from([(start, Vec::new())]);
        let running = self.layout.running();
        let mut open: Vec<usize> = running
            .filter(|to| !visited.contains(&(topic, *to)))
            .collect();
        let mut queue = VecDeque::from([start]);
        while let Some(from) = queue.pop_front() {
            for &partition in self.held[from].get(&topic).into_iter().flatten() {
                let step = |to| Step {
                    partition,
                    from,
                    to,
                };
                for to in open.extract_if(.., |to| self.allows(step(*to))) {
                    let chain = [&chains[&from][..], &[step(to)]].concat();
                    chains.insert(to, chain);
                    visited.insert((topic, to));
                    queue.push_back(to);
                }
            }
        }
        chains
    }

    /// Returns the direct steps that make no topic less even.
    fn steps(&self, scope: Scope, from: usize, to: usize) -> impl Iterator<Item = Step> {
        self.topics(scope, from)
            .filter(move |(topic, held)| held.len() > self.count(Some(**topic), to))
            .flat_map(|(_, held)| held)
            .map(move |&partition| Step {
                partition,
                from,
                to,
            })
            .filter(|step| self.allows(*step))
    }

    fn allows(
        &self,
        Step {
            partition,
            from,
            to,
        }: Step,
    ) -> bool {
        let assignment = &self.layout.partitions[partition];
        match self.role {
            Role::Replica => self.layout.can_move(partition, from, to),
            Role::Leader => {
                assignment.mobility == Mobility::Free
                    && assignment.replicas.contains(&to)
                    && self.layout.nodes[to].state == State::Up
            }
        }
    }

    /// Number of moves that a step adds to the plan, and then its bytes.
    fn cost(&self, step: Step) -> (i8, u64) {
        let before = self.role.holders(self.original, step.partition);
        (
            i8::from(before.contains(&step.from)) - i8::from(before.contains(&step.to)),
            self.layout.partitions[step.partition].bytes,
        )
    }

    fn apply(&mut self, steps: &[Step]) {
        for step in steps {
            self.transfer(step.partition, Some(step.from), Some(step.to));
        }
    }

    fn topics(
        &self,
        scope: Scope,
        node: usize,
    ) -> impl Iterator<Item = (&usize, &BTreeSet<usize>)> {
        self.held[node].range(scope.unwrap_or(0)..=scope.unwrap_or(usize::MAX))
    }

    fn has_surplus(&self, scope: Scope, from: usize, to: usize) -> bool {
        self.count(scope, from) > self.count(scope, to) + 1
    }

    fn count(&self, scope: Scope, node: usize) -> usize {
        scope.map_or(self.totals[node], |topic| {
            self.held[node].get(&topic).map_or(0, BTreeSet::len)
        })
    }
}
