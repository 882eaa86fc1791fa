//! The leader's view of its followers: their progress, and requests to change the in-sync replicas
//! (KIP-497, KIP-903).
//!
//! ```text
//!   fetch of a follower --fetched--------+--> request_isr --> quorum --> assign | forget_isr_request
//!   timer, fenced broker --check_followers-+
//! ```

use crate::{Assignment, Error, Fetched, Follower, Replica};
use millstream_types::{BrokerEpoch, BrokerId, LeaderEpoch, Offset};
use std::time::Duration;

/// Effect of a fetch or a check on the partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// The high watermark has moved.
    pub is_advanced: bool,
    /// The in-sync replicas should change: see [`Replica::request_isr`].
    pub needs_isr_change: bool,
}

/// In-sync replicas that the leader requests from the quorum, based on `partition_epoch`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrRequest {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: i32,
    /// Replicas, each with the epoch of its broker's registration or `NONE`.
    pub isr: Vec<(BrokerId, BrokerEpoch)>,
}

impl Replica {
    /// Notes the position of a follower at the time `now`.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::NotAReplica`].
    pub fn fetched(
        &mut self,
        fetched: &Fetched,
        lag_max: Duration,
        now: Duration,
    ) -> Result<Progress, Error> {
        self.check_leader()?;
        let Fetched { broker, .. } = *fetched;
        if !self
            .followers
            .fetched(fetched, lag_max, (self.log_end, now))
        {
            return Err(Error::NotAReplica {
                broker,
                epoch: self.assignment.leader_epoch,
            });
        }
        let is_advanced = self.advance();
        let follower = self.followers.0.get(&broker);
        let changes = |follower| self.can_join(broker, follower) || self.must_leave(broker);
        let needs_isr_change = self.requested_isr.is_none() && follower.is_some_and(changes);
        Ok(Progress {
            is_advanced,
            needs_isr_change,
        })
    }

    /// Finds out which followers are late at the time `now`. `is_eligible` returns whether a broker
    /// is registered under that epoch and not fenced. Must run more often than
    /// `replica.lag.time.max.ms`.
    pub fn check_followers(
        &mut self,
        lag_max: Duration,
        now: Duration,
        is_eligible: impl Fn(BrokerId, BrokerEpoch) -> bool,
    ) -> Progress {
        let isr = &self.assignment.isr;
        self.followers.check(
            lag_max,
            (self.log_end, now),
            |broker| isr.contains(&broker),
            is_eligible,
        );
        let is_advanced = self.advance();
        Progress {
            is_advanced,
            needs_isr_change: self.requested_isr.is_none() && self.next_isr().is_some(),
        }
    }

    /// Returns whether the follower is not in sync and has everything that an in-sync replica must
    /// have: all committed records, and those that the leader had at the start of its epoch.
    fn can_join(&self, broker: BrokerId, follower: &Follower) -> bool {
        let needed = self.high_watermark.max(self.epoch_start);
        self.may_join(broker, follower)
            && follower.log_end >= needed
            && !self.assignment.isr.contains(&broker)
    }

    /// Returns whether an in-sync follower is late, or fetches below the high watermark. The second
    /// happens only after it has lost committed records, for example with its disk: it must not be
    /// elected before it has copied them again.
    fn must_leave(&self, broker: BrokerId) -> bool {
        let has_lost =
            |follower: &Follower| (Offset::ZERO..self.high_watermark).contains(&follower.log_end);
        let follower = self
            .followers
            .0
            .get(&broker)
            .filter(|_| self.assignment.isr.contains(&broker));
        follower.is_some_and(|follower| follower.is_late || has_lost(follower))
    }

    /// Returns the in-sync replicas after late followers have left and others have joined, if that
    /// is a change.
    fn next_isr(&self) -> Option<Vec<BrokerId>> {
        let isr = &self.assignment.isr;
        let staying = isr
            .iter()
            .copied()
            .filter(|broker| !self.must_leave(*broker));
        let followers = self.followers.0.iter();
        let joining = followers
            .filter(|(broker, follower)| self.can_join(**broker, follower))
            .map(|(broker, _)| *broker);
        let next: Vec<BrokerId> = staying.chain(joining).collect();
        (self.is_leader() && next != *isr).then_some(next)
    }

    /// Begins a change of the in-sync replicas if they should change. The caller retries until the
    /// quorum decides. A change ends with the next assignment or with
    /// [`Replica::forget_isr_request`].
    pub fn request_isr(&mut self) -> Option<IsrRequest> {
        if self.requested_isr.is_some() {
            return None;
        }
        let next = self.next_isr()?;
        let epoch = |broker: &BrokerId| {
            self.followers
                .0
                .get(broker)
                .map_or(BrokerEpoch::NONE, |f| f.broker_epoch)
        };
        let isr = next.iter().map(|broker| (*broker, epoch(broker))).collect();
        self.requested_isr = Some(next);
        let Assignment {
            leader_epoch,
            partition_epoch,
            ..
        } = self.assignment;
        Some(IsrRequest {
            leader_epoch,
            partition_epoch,
            isr,
        })
    }

    /// Ends a change that the quorum has refused or that changed nothing.
    pub fn forget_isr_request(&mut self, leader_epoch: LeaderEpoch, partition_epoch: i32) {
        if (
            self.assignment.leader_epoch,
            self.assignment.partition_epoch,
        ) == (leader_epoch, partition_epoch)
        {
            self.requested_isr = None;
        }
    }

    /// Lowest log start offset of the online replicas on running brokers (Kafka's low watermark).
    /// `NONE` while it is unknown.
    #[must_use]
    pub fn low_watermark(&self, is_running: impl Fn(BrokerId) -> bool) -> Offset {
        let is_online =
            |broker: &BrokerId| is_running(*broker) && !self.assignment.offline.contains(broker);
        let running = self
            .followers
            .0
            .iter()
            .filter(|(broker, _)| is_online(broker));
        running
            .map(|(_, follower)| follower.log_start)
            .fold(self.log_start, Offset::min)
    }

    /// Followers with their progress. Empty on a broker that does not lead.
    pub fn followers(&self) -> impl Iterator<Item = (BrokerId, &Follower)> {
        self.followers
            .0
            .iter()
            .map(|(broker, follower)| (*broker, follower))
    }

    /// Returns whether this broker leads the partition and others have replicas of it.
    #[must_use]
    pub fn has_followers(&self) -> bool {
        !self.followers.0.is_empty()
    }
}

#[cfg(test)]
#[path = "isr_tests.rs"]
mod tests;
