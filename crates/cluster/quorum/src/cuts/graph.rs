//! Choice of the nodes that serve while links are broken. Pure.

use millstream_metadata::Image;
use millstream_types::BrokerId;
use std::collections::BTreeSet;

/// Limit of the steps of one search. It is exhaustive while broken links touch at most ten nodes.
const STEPS_MAX: usize = 1_024;

pub(crate) type Nodes = BTreeSet<BrokerId>;

/// Calls of one node to the cluster listener of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Link {
    pub from: BrokerId,
    pub to: BrokerId,
}

/// The nodes that report, and the broken links between them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Graph {
    pub running: Nodes,
    pub broken: BTreeSet<Link>,
}

impl Graph {
    /// Returns the serving set, or `None` if no majority of `voters` can all reach each other.
    ///
    /// The set that needs the fewest new fences wins, so a choice stays once it is carried out.
    /// After that the partitions decide, and then the size and the controller.
    pub(crate) fn serving_set(
        &self,
        image: &Image,
        voters: &[BrokerId],
        controller: Option<BrokerId>,
    ) -> Option<Nodes> {
        let sets = self.connected_majorities(voters);
        let unfenced = |set: &Nodes| set.iter().filter(|node| image.is_alive(**node)).count();
        let most = sets.iter().map(unfenced).max()?;
        let rank = |set: &Nodes| {
            let has_controller = controller.is_some_and(|node| set.contains(&node));
            (Coverage::of(image, set), set.len(), has_controller)
        };
        sets.into_iter()
            .filter(|set| unfenced(set) == most)
            .max_by_key(rank)
    }

    /// Takes the node with the most broken links, and tries both to leave it out and to leave out
    /// the other ends of these links.
    fn connected_majorities(&self, voters: &[BrokerId]) -> Vec<Nodes> {
        let mut found = Vec::new();
        let mut open = vec![self.running.clone()];
        for _ in 0..STEPS_MAX {
            let Some(mut set) = open.pop() else { break };
            if voters.iter().filter(|node| set.contains(node)).count() * 2 <= voters.len() {
                continue;
            }
            let worst = set
                .iter()
                .map(|node| (*node, self.cut_from(*node, &set)))
                .max_by_key(|(_, others)| others.len());
            match worst {
                Some((node, others)) if !others.is_empty() => {
                    open.push(&set - &others);
                    set.remove(&node);
                    open.push(set);
                }
                _ => found.push(set),
            }
        }
        found
    }

    /// Returns the members of `set` that have a broken link from or to `node`.
    fn cut_from(&self, node: BrokerId, set: &Nodes) -> Nodes {
        let is_broken = |from, to| self.broken.contains(&Link { from, to });
        set.iter()
            .copied()
            .filter(|other| is_broken(node, *other) || is_broken(*other, node))
            .collect()
    }
}

/// Numbers of partitions that a set of nodes serves, the most important first.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Coverage {
    /// Partitions that take writes once their replicas in the set have caught up.
    writable: usize,
    with_leader: usize,
    writable_at_once: usize,
}

impl Coverage {
    fn of(image: &Image, set: &Nodes) -> Self {
        let count = |nodes: &[BrokerId]| nodes.iter().filter(|node| set.contains(node)).count();
        let mut coverage = Self::default();
        for topic in image.topics() {
            for (_, partition) in topic.partitions() {
                if count(&partition.isr) + count(&partition.elr) == 0 {
                    continue;
                }
                let needed = topic.min_isr(partition);
                coverage.with_leader += 1;
                coverage.writable += usize::from(count(&partition.replicas) >= needed);
                coverage.writable_at_once += usize::from(count(&partition.isr) >= needed);
            }
        }
        coverage
    }
}
