//! Limits the vote of a restarted member until it has registered, because its disk may be a restored snapshot.
//!
//! The check before the start (`restored_folder.rs`) reaches only the members that run at that moment. The member therefore
//! keeps asking, and votes for a candidate, including itself, only if both of these hold:
//!
//! - The candidate has answered, and remembers nothing that this disk lacks.
//! - No voter that answers has a newer log than the candidate. Its newest entries may have been committed with this member.
//!
//! `unconfirmed_disk.rs` protects entries that only absent members have. Even if a snapshot is confirmed by mistake, the member
//! does not vote twice in a term that they remember: before an election without them, it raises its term to the number of
//! seconds since 2025. A cluster holds less than one election per second, so no earlier election has reached that term.
//! An absent member then loses every election, and can see what was overwritten.

use crate::error::DiskContext;
use crate::hard_state::Stored;
use crate::raft_types::{LogPosition, ReplicaId, Vote, log_id};
use crate::unconfirmed_disk::{DiskWait, Support};
use crate::{Error, Handle};
use millstream_types::BrokerId;
use openraft::raft::VoteRequest;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Pause between two rounds of questions.
const PAUSE: Duration = Duration::from_millis(200);
/// Duration of a stalled election after which the member no longer compares the logs of the running voters. It may not know the
/// address of the candidate, or the voter with the newest log may be unable to win.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time without a refused candidate that ends a stall. Candidates ask again after an election timeout.
const STALL_GAP: Duration = Duration::from_secs(4);
/// Unix time in seconds that corresponds to term 0. Terms fit Kafka's 32-bit epochs until 2093.
const FIRST_TERM_AT: i64 = 1_735_689_600;

/// Answers of the other members in one round of questions.
#[derive(Debug, Default)]
pub(crate) struct Round {
    pub answered: BTreeSet<ReplicaId>,
    /// Set if one of the members that have answered is the leader.
    pub has_leader: bool,
    /// Set if a member remembers more than the disk had at the start.
    pub has_forgotten: bool,
    /// Last log entry of each node that has answered. `None` if its log does not count: the node is no voter, waits on a copy, or
    /// is returning under a new directory id.
    pub log_ends: BTreeMap<BrokerId, Option<LogPosition>>,
    /// Last entry of the newest log among all members that have answered, learners included.
    pub newest_of_all: Option<LogPosition>,
    /// Voters according to the newest log. More of them may have joined since a snapshot was made.
    pub newest_voters: Vec<ReplicaId>,
    /// Last log entry of a controller that has a majority without this member.
    pub controller_log_end: Option<LogPosition>,
}

impl Round {
    /// Returns the last entry of the newest log among the voters that have answered.
    fn newest(&self) -> Option<LogPosition> {
        self.log_ends.values().copied().max().flatten()
    }
}

/// Decides on the votes of a restarted member. Pure: the caller passes the time.
#[derive(Debug, Default)]
pub(crate) struct VoteGuard {
    pub support: Support,
    round: Round,
    /// Times of the first and the latest refusal in a stalled election.
    stall: Option<(Duration, Duration)>,
    /// Set once a leader has called. It can change the log, so that the members' memories no longer fit the disk of the start.
    pub has_heard_leader: bool,
}

impl VoteGuard {
    pub(crate) fn new(support: Support) -> Self {
        Self { support, ..Self::default() }
    }

    /// Returns whether the member may vote for another member, whose log ends at `last`.
    pub(crate) fn allows(&mut self, candidate: ReplicaId, last: Option<LogPosition>, now: Duration) -> bool {
        self.support.covers(last)
            && (self.round.answered.contains(&candidate) && last >= self.round.newest() || self.is_stalled(now))
    }

    /// Returns whether the member may be a candidate. Without a majority that answers, it could not win.
    fn allows_own(&mut self, has_majority: bool, last: Option<LogPosition>, now: Duration) -> bool {
        has_majority && self.support.covers(last) && (last >= self.round.newest() || self.is_stalled(now))
    }

    /// Notes a refusal. Returns whether refusals have lasted for too long.
    fn is_stalled(&mut self, now: Duration) -> bool {
        let first =
            self.stall.filter(|(_, latest)| now.saturating_sub(*latest) < STALL_GAP).map_or(now, |(first, _)| first);
        self.stall = Some((first, now));
        now.saturating_sub(first) >= PATIENCE
    }
}

impl Handle {
    /// Asks the other members again and again. Returns only with an error, or if they show that the data folder is old.
    pub(crate) async fn guard_votes(&self, stored_voters: &[ReplicaId]) -> Error {
        let shared = self.shared();
        let unused_term = u64::try_from(shared.runtime.clock.now().0 / 1_000 - FIRST_TERM_AT).unwrap_or(0);
        let mut wait = DiskWait::new(shared);
        if self.support() != Support::Any {
            wait.allow_confirmation().await;
        }
        loop {
            let round = shared.past.ask_again(self).await;
            let has_heard_leader = shared.vote_guard.lock().as_ref().is_none_or(|guard| guard.has_heard_leader);
            if round.has_forgotten && !has_heard_leader {
                let (stored, path) = (shared.hard.update(Stored::note_outdated).await, &shared.config.data_dir);
                return stored.while_at("write", path).err().unwrap_or_else(|| Error::Outdated { path: path.clone() });
            }
            self.widen_support(&round, stored_voters, &mut wait).await;
            let voters: Vec<ReplicaId> = shared.raft.voter_ids().collect();
            let present = voters.iter().filter(|voter| **voter == self.replica_id() || round.answered.contains(voter));
            let present = present.count();
            let has_majority = present * 2 > voters.len() && self.support() != Support::Nobody;
            let lacks_voters = has_majority && present < voters.len() && !has_heard_leader && !round.has_leader;
            if lacks_voters && !self.raise_term(unused_term).await {
                shared.runtime.clock.sleep(PAUSE).await;
                continue;
            }
            let may_lead = shared.vote_guard.lock().as_mut().is_none_or(|guard| {
                guard.round = round;
                guard.allows_own(has_majority, shared.log.last_position(), shared.runtime.clock.elapsed())
            });
            shared.raft.runtime_config().elect(may_lead);
            shared.runtime.clock.sleep(PAUSE).await;
        }
    }

    /// Raises the term by a vote for nobody. Returns `false` while the lease of the last known leader forbids that.
    async fn raise_term(&self, term: u64) -> bool {
        let shared = self.shared();
        if shared.log.voted_term() >= term {
            return true;
        }
        let nobody = ReplicaId { node: BrokerId::NONE, ..self.replica_id() };
        let last = shared.log.last_position().map(|(term, index)| log_id(term, index));
        shared.raft.vote(VoteRequest::new(Vote::new(term, nobody), last)).await.is_ok_and(|answer| answer.vote_granted)
    }

    /// Lets the member vote by Raft's rules alone.
    pub(crate) fn release_votes(&self) {
        self.shared().vote_guard.lock().take();
        self.shared().raft.runtime_config().elect(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEWEST: Option<LogPosition> = Some((3, 20));

    fn guard() -> VoteGuard {
        let (answered, log_ends) = ([ReplicaId::from(1)].into(), [(BrokerId(1), NEWEST)].into());
        let round = Round { answered, log_ends, ..Round::default() };
        VoteGuard { round, ..VoteGuard::default() }
    }

    #[test]
    fn a_candidate_needs_an_answer_and_the_newest_log() {
        let allows = |candidate: u64, last| guard().allows(candidate.into(), last, Duration::ZERO);
        assert!(allows(1, NEWEST) && allows(1, Some((4, 5))));
        assert!(!allows(1, Some((3, 19))) && !allows(1, Some((2, 30))) && !allows(2, NEWEST));
    }

    #[test]
    fn only_an_uninterrupted_stall_ends_the_refusals() {
        let mut guard = guard();
        let mut allows = |second| guard.allows(2.into(), NEWEST, Duration::from_secs(second));
        assert!(!(0..5).chain(100..110).any(&mut allows));
        assert!(allows(110) && allows(111));
        assert!(!allows(200));
    }
}
