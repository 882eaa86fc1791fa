//! Decides the next change of the quorum's members, so that they follow the registered brokers.
//! Pure.
//!
//! One member changes at a time. A new member is a learner, which receives the log without a vote,
//! until it has caught up. The number of voters stays odd while the cluster grows: two voters are
//! less available than one, because both would be needed for every decision.

use crate::raft_types::ReplicaId;
use std::collections::BTreeMap;

/// Maximum number of voters. Each decision waits for a majority of them.
const VOTERS_MAX: usize = 5;

/// A member of the quorum as its leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Member {
    pub is_voter: bool,
    /// Set if the member's log is nearly complete and its broker is running.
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
}

/// Returns the next change, or `None` if the members are as they should be. `own` is the leader.
pub(crate) fn next_change(
    own: ReplicaId,
    members: &BTreeMap<ReplicaId, Member>,
    registered: &[ReplicaId],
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
    let voters = members.values().filter(|member| member.is_voter).count();
    let mut ready = members
        .iter()
        .filter(|(_, member)| !member.is_voter && member.is_ready)
        .map(|(id, _)| *id);
    let first = ready.next()?;
    let makes_odd = voters % 2 == 0 || ready.next().is_some();
    (makes_odd && voters < VOTERS_MAX).then_some(Change::Promote(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u64) -> ReplicaId {
        ReplicaId::from(number)
    }

    /// Applies changes until there are none. All learners catch up at once.
    fn settle(members: &mut BTreeMap<ReplicaId, Member>, registered: &[u64]) -> Vec<Change> {
        let registered: Vec<_> = registered.iter().copied().map(id).collect();
        let mut changes = Vec::new();
        while let Some(change) = next_change(id(1), members, &registered) {
            changes.push(change);
            match change {
                Change::Add(id) => drop(members.insert(
                    id,
                    Member {
                        is_voter: false,
                        is_ready: true,
                    },
                )),
                Change::Promote(id) => drop(members.insert(
                    id,
                    Member {
                        is_voter: true,
                        is_ready: true,
                    },
                )),
                Change::Remove(id) => drop(members.remove(&id)),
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
        let mut members = BTreeMap::from([(
            id(1),
            Member {
                is_voter: true,
                is_ready: true,
            },
        )]);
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
        let voter = Member {
            is_voter: true,
            is_ready: true,
        };
        let learner = Member {
            is_voter: false,
            is_ready: true,
        };
        let mut members = BTreeMap::from([
            (id(1), voter),
            (id(2), learner),
            (
                id(3),
                Member {
                    is_ready: false,
                    ..learner
                },
            ),
        ]);
        let registered = [id(1), id(2), id(3)];
        assert_eq!(next_change(id(1), &members, &registered), None);
        members.insert(id(3), learner);
        assert_eq!(
            next_change(id(1), &members, &registered),
            Some(Change::Promote(id(2)))
        );
    }

    #[test]
    fn a_learner_replaces_a_removed_voter() {
        let voter = Member {
            is_voter: true,
            is_ready: true,
        };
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
