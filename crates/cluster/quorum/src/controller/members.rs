//! Decides the next change of the quorum's members, so that they follow the registered brokers.
//! Pure.
//!
//! One member changes at a time. A new member is a learner, which receives the log without a vote,
//! until it has caught up. The number of voters stays odd while the cluster grows: two voters are
//! less available than one, because both would be needed for every decision.

use crate::raft_types::ReplicaId;
use millstream_types::BrokerId;
use std::collections::BTreeMap;

/// Maximum number of voters. Each decision waits for a majority of them.
const VOTERS_MAX: usize = 5;

/// A member of the quorum as its leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Member {
    pub is_voter: bool,
    /// Set if the member's log is nearly complete and its broker is running.
    pub is_following: bool,
    /// Set if it also has the last change of members.
    pub is_ready: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// Adds a registered broker as a learner.
    Add(ReplicaId),
    /// Gives a learner a vote.
    Promote(ReplicaId),
    /// Removes a member whose broker is not registered any more, or registered with another data
    /// folder.
    Remove(ReplicaId),
    /// Makes a voter a learner.
    Demote(ReplicaId),
    /// Lets another voter lead, which can then demote this one.
    Resign,
}

/// Nodes that should not vote.
#[derive(Debug, Default)]
pub(crate) struct Retiring {
    /// Nodes that an operator removes.
    pub leaving: Vec<BrokerId>,
    /// Nodes that stay down. They keep their votes until a learner can take them.
    pub lost: Vec<BrokerId>,
    /// Racks of the nodes that have one. A rack with a majority of the voters gives up a vote, if a
    /// learner in a rack with fewer votes can take it.
    pub racks: BTreeMap<BrokerId, String>,
}

/// Returns the next change, or `None` if the members are as they should be. `own` is the leader.
pub(crate) fn next_change(
    own: ReplicaId,
    members: &BTreeMap<ReplicaId, Member>,
    registered: &[ReplicaId],
    retiring: &Retiring,
) -> Option<Change> {
    let gone = members
        .keys()
        .find(|id| **id != own && !registered.contains(id));
    if let Some(gone) = gone {
        return Some(Change::Remove(*gone));
    }
    if let Some(new) = registered.iter().find(|id| !members.contains_key(id)) {
        return Some(Change::Add(*new));
    }
    let leaves = |id: &ReplicaId| retiring.leaving.contains(&id.node);
    let is_ready = |id: &ReplicaId| *id == own || members[id].is_ready;
    let (voters, mut spare): (Vec<ReplicaId>, Vec<ReplicaId>) =
        members.keys().copied().partition(|id| members[id].is_voter);
    spare.retain(|id| is_ready(id) && !leaves(id));
    let rack = |id: &ReplicaId| retiring.racks.get(&id.node);
    let neighbours = |id: &ReplicaId| {
        let others = voters.iter().filter(|other| *other != id);
        others
            .filter(|other| rack(id).is_some() && rack(other) == rack(id))
            .count()
    };
    // A demoted voter often has that change before a learner in another rack does. If its vote
    // returned to it for that reason, the two changes would repeat without end.
    let learners = members
        .iter()
        .filter(|(id, one)| !one.is_voter && one.is_following && !leaves(id));
    let fewest = learners.map(|(id, _)| neighbours(id)).min();
    let successor = spare
        .iter()
        .copied()
        .find(|id| Some(neighbours(id)) == fewest);
    let promotion = successor.map(Change::Promote);
    let is_settled = voters.len() % 2 == 1 && voters.iter().all(is_ready);
    let is_crowded = |id: &ReplicaId| {
        (neighbours(id) + 1) * 2 > voters.len()
            && successor.is_some_and(|successor| neighbours(&successor) < neighbours(id))
    };
    let retires = |id: &ReplicaId| {
        leaves(id)
            || !spare.is_empty() && retiring.lost.contains(&id.node)
            || is_settled && is_crowded(id)
    };
    let retirees = voters.iter().copied().filter(retires);
    let Some(retiree) = retirees.min_by_key(|id| (*id == own, is_ready(id))) else {
        let makes_odd = voters.len() % 2 == 0 || spare.len() > 1;
        return promotion.filter(|_| makes_odd && voters.len() < VOTERS_MAX);
    };
    let remaining = voters.iter().filter(|id| **id != retiree && is_ready(id));
    if remaining.count() * 2 < voters.len() {
        // The remaining voters would have no majority.
        promotion
    } else if retiree == own {
        Some(Change::Resign)
    } else {
        Some(Change::Demote(retiree))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> ReplicaId {
        ReplicaId::from(number)
    }

    fn member(is_voter: bool, is_ready: bool) -> Member {
        Member {
            is_voter,
            is_following: is_ready,
            is_ready,
        }
    }

    /// Applies changes until there are none. All learners catch up at once.
    fn settle(members: &mut BTreeMap<ReplicaId, Member>, registered: &[u64]) -> Vec<Change> {
        let registered: Vec<_> = registered.iter().copied().map(id).collect();
        let mut changes = Vec::new();
        while let Some(change) = next_change(id(1), members, &registered, &Retiring::default()) {
            changes.push(change);
            match change {
                Change::Add(id) => drop(members.insert(id, member(false, true))),
                Change::Promote(id) => drop(members.insert(id, member(true, true))),
                Change::Remove(id) => drop(members.remove(&id)),
                Change::Demote(_) | Change::Resign => panic!("no node retires"),
            }
            assert!(changes.len() < 50, "{changes:?}");
        }
        changes
    }

    fn voters(members: &BTreeMap<ReplicaId, Member>) -> usize {
        members.values().filter(|member| member.is_voter).count()
    }

    #[test]
    fn voters_go_from_one_to_three_to_five_and_no_further() {
        let mut members = BTreeMap::from([(id(1), member(true, true))]);
        assert_eq!(settle(&mut members, &[1]), []);
        for (brokers, expected) in (1..=8).zip([1, 1, 3, 3, 5, 5, 5, 5]) {
            settle(&mut members, &(1..=brokers).collect::<Vec<_>>());
            assert_eq!(
                (members.len() as u64, voters(&members)),
                (brokers, expected)
            );
        }
    }

    #[test]
    fn a_learner_gets_no_vote_before_it_has_caught_up() {
        let voter = member(true, true);
        let learner = member(false, true);
        let mut members = BTreeMap::from([
            (id(1), voter),
            (id(2), learner),
            (id(3), member(false, false)),
        ]);
        let registered = [id(1), id(2), id(3)];
        assert_eq!(
            next_change(id(1), &members, &registered, &Retiring::default()),
            None
        );
        members.insert(id(3), learner);
        assert_eq!(
            next_change(id(1), &members, &registered, &Retiring::default()),
            Some(Change::Promote(id(2)))
        );
    }

    #[test]
    fn a_vote_is_taken_only_if_a_majority_remains() {
        // V is a voter, D a dead voter and L a learner. The first member leads.
        for (kinds, leaving, lost, expected) in [
            ("VVV", 3, 0, Some(Change::Demote(id(3)))),
            ("VV", 1, 0, Some(Change::Resign)),
            ("VL", 1, 0, Some(Change::Promote(id(2)))),
            ("VVL", 3, 0, None),
            ("VDV", 3, 0, None),
            ("VDVL", 3, 0, Some(Change::Promote(id(4)))),
            ("VDV", 0, 2, None),
            ("VDVL", 0, 0, None),
            ("VDVL", 0, 2, Some(Change::Demote(id(2)))),
        ] {
            let member = |kind| member(kind != 'L', kind != 'D');
            let members: BTreeMap<_, _> = (1..).map(id).zip(kinds.chars().map(member)).collect();
            let registered: Vec<_> = members.keys().copied().collect();
            let retiring = Retiring {
                leaving: vec![BrokerId(leaving)],
                lost: vec![BrokerId(lost)],
                ..Retiring::default()
            };
            assert_eq!(
                next_change(id(1), &members, &registered, &retiring),
                expected,
                "{kinds} {retiring:?}"
            );
        }
    }

    #[test]
    fn no_rack_keeps_a_majority_that_others_can_share() {
        // Each letter is the rack of a node. The first nodes vote.
        for (racks, count, expected) in [
            ("aabc", 3, "abc"),
            ("aaabc", 3, "aaabc"),
            ("aaabcbc", 5, "aabbc"),
            ("aaaaabbcc", 5, "aabbc"),
            ("aaab", 3, "aab"),
            ("aabb", 3, "aab"),
            ("abca", 1, "abc"),
        ] {
            let nodes = Vec::from_iter((1..).map(id).zip(racks.chars()));
            let registered = Vec::from_iter(nodes.iter().map(|(id, _)| *id));
            let member = |is_voter| member(is_voter, true);
            let votes = (0..).map(|index| member(index < count));
            let mut members: BTreeMap<_, _> = registered.iter().copied().zip(votes).collect();
            let retiring = Retiring {
                racks: nodes
                    .iter()
                    .map(|(id, rack)| (id.node, rack.to_string()))
                    .collect(),
                ..Retiring::default()
            };
            for step in 0.. {
                assert!(step < 20, "{racks}");
                // Each change reaches the leader's rack before the learners of other racks.
                let mut early = members.clone();
                for (id, rack) in &nodes {
                    early
                        .entry(*id)
                        .and_modify(|one| one.is_ready = one.is_voter || *rack == 'a');
                }
                let next = |members| next_change(id(1), members, &registered, &retiring);
                match next(&early).or_else(|| next(&members)) {
                    Some(Change::Promote(id)) => members.insert(id, member(true)),
                    Some(Change::Demote(id)) => members.insert(id, member(false)),
                    None => break,
                    other => panic!("{racks}: {other:?}"),
                };
            }
            let voting = nodes.iter().filter(|(id, _)| members[id].is_voter);
            let mut voting = Vec::from_iter(voting.map(|(_, rack)| *rack));
            voting.sort_unstable();
            assert_eq!(String::from_iter(voting), expected, "{racks}");
        }
    }

    #[test]
    fn a_learner_replaces_a_removed_voter() {
        let voter = member(true, true);
        let mut members = BTreeMap::from([(id(1), voter), (id(2), voter), (id(3), voter)]);
        // Broker 3 came back with a new data folder, which is member 9.
        assert_eq!(
            settle(&mut members, &[1, 2, 9]),
            [
                Change::Remove(id(3)),
                Change::Add(id(9)),
                Change::Promote(id(9))
            ]
        );
        assert_eq!(settle(&mut members, &[1, 2]), [Change::Remove(id(9))]);
        assert_eq!(voters(&members), 2);
    }
}
