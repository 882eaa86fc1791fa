//! State of one replica and its transitions.

pub(crate) mod isr;

use crate::followers::Followers;
use crate::{Assignment, Change, Error, Follower};
use millstream_types::{BrokerId, LeaderEpoch, Offset};

/// Kafka's `acks` setting of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acks {
    /// No response.
    None,
    /// Response after the leader has written the batch.
    Leader,
    /// Response after all in-sync replicas have the batch on disk.
    All,
}

/// Progress of an append with `acks=all`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Committed {
    /// An in-sync replica does not have the batch yet.
    Waiting,
    /// The batch is below the high watermark.
    Yes,
}

/// One partition's replica on this broker.
#[derive(Debug, Clone, Hash)]
pub struct Replica {
    local: BrokerId,
    assignment: Assignment,
    log_start: Offset,
    log_end: Offset,
    /// End of the local records that count for the high watermark: those on disk, or all if the
    /// topic does not wait for the disk. Followers fetch up to `log_end` meanwhile.
    synced_end: Offset,
    high_watermark: Offset,
    /// Log end offset at which the leader began its epoch.
    epoch_start: Offset,
    /// The other replicas. Empty on a follower.
    followers: Followers,
    /// In-sync replicas that the leader has requested, until the quorum has decided.
    requested_isr: Option<Vec<BrokerId>>,
}

impl Replica {
    /// Creates a replica on broker `local` whose log holds `log_start..log_end`, with the
    /// checkpointed `high_watermark`. It has no role until [`Replica::assign`].
    #[must_use]
    pub fn new(
        local: BrokerId,
        log_start: Offset,
        log_end: Offset,
        high_watermark: Offset,
    ) -> Self {
        let assignment = Assignment {
            leader: BrokerId::NONE,
            leader_epoch: LeaderEpoch::NONE,
            partition_epoch: -1,
            replicas: Vec::new(),
            isr: Vec::new(),
            min_isr: 0,
            has_eligible: false,
            offline: Vec::new(),
        };
        let high_watermark = high_watermark.max(log_start).min(log_end);
        Self {
            local,
            assignment,
            log_start,
            log_end,
            synced_end: log_end,
            high_watermark,
            epoch_start: log_end,
            followers: Followers::default(),
            requested_isr: None,
        }
    }

    /// Applies an assignment from the quorum.
    ///
    /// # Errors
    /// [`Error::StaleAssignment`] if a newer one was already applied.
    pub fn assign(&mut self, assignment: &Assignment) -> Result<Change, Error> {
        let given = assignment.leader_epoch;
        let current = self.assignment.leader_epoch;
        let is_older = assignment.partition_epoch < self.assignment.partition_epoch;
        if given < current || (given == current && is_older) {
            return Err(Error::StaleAssignment { given, current });
        }
        if *assignment == self.assignment {
            return Ok(Change::None);
        }
        // If only the minimum has changed, the quorum can still accept the requested change.
        if given != current || assignment.partition_epoch != self.assignment.partition_epoch {
            self.requested_isr = None;
        }
        self.assignment = assignment.clone();
        if given == current {
            if self.is_leader() {
                self.followers.set(&assignment.replicas, self.local);
            }
            self.advance();
            return Ok(Change::Members);
        }
        self.followers = Followers::default();
        if !self.is_leader() {
            return Ok(Change::Follows {
                leader: assignment.leader,
                epoch: given,
            });
        }
        self.epoch_start = self.log_end;
        // A follower holds back the high watermark until its first fetch.
        self.followers.set(&assignment.replicas, self.local);
        self.advance();
        Ok(Change::Leads {
            epoch: given,
            start: self.log_end,
        })
    }

    /// Advances the high watermark to the lowest synced end of the in-sync replicas. It never goes
    /// back, and it does not move while fewer than the minimum are in sync (KIP-966). Returns
    /// whether it moved.
    ///
    /// Replicas of a requested change count as in sync until the quorum has decided, because it may
    /// have committed the change already (KIP-497). Followers that keep up count too. Otherwise the
    /// high watermark would always be ahead of a follower, which could never join.
    fn advance(&mut self) -> bool {
        // The controller decides with its own value of the minimum, so both conditions count.
        let is_held =
            self.assignment.has_eligible || self.assignment.isr.len() < self.assignment.min_isr;
        if !self.is_leader() || is_held {
            return false;
        }
        let followers = self.followers.0.iter();
        let counted = followers.filter(|(broker, follower)| {
            self.may_join(**broker, follower) || self.may_be_in_sync(**broker)
        });
        let lowest = counted
            .map(|(_, follower)| follower.log_end)
            .fold(self.synced_end, Offset::min);
        let moved = lowest > self.high_watermark;
        self.high_watermark = self.high_watermark.max(lowest);
        moved
    }

    fn may_join(&self, broker: BrokerId, follower: &Follower) -> bool {
        follower.may_join && !self.assignment.offline.contains(&broker)
    }

    /// Returns whether the replica is in sync, or would be after the requested change (Kafka's
    /// maximal ISR).
    fn may_be_in_sync(&self, broker: BrokerId) -> bool {
        let requested = self
            .requested_isr
            .as_ref()
            .is_some_and(|isr| isr.contains(&broker));
        requested || self.assignment.isr.contains(&broker)
    }

    /// Checks, before a write, that this broker leads and that enough replicas are in sync for
    /// `acks`. Returns the leader epoch for the batch.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::NotEnoughReplicas`].
    pub fn check_append(&self, acks: Acks) -> Result<LeaderEpoch, Error> {
        self.check_leader()?;
        let in_sync = self.assignment.isr.len();
        let required = self.assignment.min_isr;
        if acks == Acks::All && in_sync < required {
            return Err(Error::NotEnoughReplicas { in_sync, required });
        }
        Ok(self.assignment.leader_epoch)
    }

    /// Compares a client's leader epoch with the current one. `LeaderEpoch::NONE` always passes.
    ///
    /// # Errors
    /// [`Error::FencedEpoch`], [`Error::UnknownEpoch`].
    pub fn check_epoch(&self, requested: LeaderEpoch) -> Result<(), Error> {
        let current = self.assignment.leader_epoch;
        match requested {
            LeaderEpoch::NONE => Ok(()),
            older if older < current => Err(Error::FencedEpoch { requested, current }),
            newer if newer > current => Err(Error::UnknownEpoch { requested, current }),
            _ => Ok(()),
        }
    }

    /// Checks that this broker leads.
    ///
    /// # Errors
    /// [`Error::NotLeader`].
    pub fn check_leader(&self) -> Result<(), Error> {
        if self.is_leader() {
            return Ok(());
        }
        let Assignment {
            leader,
            leader_epoch: epoch,
            ..
        } = self.assignment;
        Err(Error::NotLeader {
            local: self.local,
            leader,
            epoch,
        })
    }

    /// Checks that a consumer can fetch from `offset`.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`].
    pub fn check_readable(&self, offset: Offset) -> Result<(), Error> {
        // Offsets between the high watermark and the log end are valid, but consumers cannot read
        // them yet: Kafka returns an empty response.
        let start = self.log_start;
        let end = self.log_end;
        if offset < start || offset > end {
            return Err(Error::OffsetOutOfRange { offset, start, end });
        }
        Ok(())
    }

    /// Updates the log end after a local append. Its records count after [`Replica::synced`].
    pub const fn written(&mut self, log_end: Offset) {
        self.log_end = log_end;
    }

    /// Counts the local records before `end`. Returns whether the high watermark moved.
    pub fn synced(&mut self, end: Offset) -> bool {
        self.synced_end = self.synced_end.max(end).min(self.log_end);
        self.advance()
    }

    /// Updates the log end with records that count at once. Returns whether the high watermark moved.
    pub fn appended(&mut self, log_end: Offset) -> bool {
        self.written(log_end);
        self.synced(log_end)
    }

    /// Updates the log end after a local truncation. If a replica lost its oldest records and
    /// fetches them again, the new end is below its former log start.
    pub fn truncated(&mut self, log_end: Offset) {
        self.log_start = self.log_start.min(log_end);
        self.log_end = log_end;
        self.synced_end = self.synced_end.min(log_end);
        self.high_watermark = self.high_watermark.min(log_end);
    }

    /// Checks that the high watermark is known. A new leader knows only a lower bound until its
    /// followers have fetched, so that its offsets would go back for clients (KIP-207).
    ///
    /// # Errors
    /// [`Error::OffsetNotAvailable`].
    pub fn check_high_watermark(&self) -> Result<(), Error> {
        if self.is_leader() && self.high_watermark < self.epoch_start {
            let high_watermark = self.high_watermark;
            let needed = self.epoch_start;
            return Err(Error::OffsetNotAvailable {
                high_watermark,
                needed,
            });
        }
        Ok(())
    }

    /// Takes over the leader's high watermark on a follower, limited by the local log end.
    pub fn learn_high_watermark(&mut self, leaders: Offset) {
        if !self.is_leader() {
            self.high_watermark = leaders.min(self.log_end).max(self.high_watermark);
        }
    }

    /// Moves the log start forward. It never goes back.
    pub fn start_at(&mut self, log_start: Offset) {
        self.log_start = self.log_start.max(log_start);
        self.log_end = self.log_end.max(self.log_start);
        self.synced_end = self.synced_end.max(self.log_start);
        self.high_watermark = self.high_watermark.max(self.log_start);
    }

    /// Returns whether an append that ends before `next` satisfies `acks=all`.
    ///
    /// # Errors
    /// [`Error::NotLeader`] after a leader change, [`Error::NotEnoughReplicasAfterAppend`].
    pub fn committed(&self, next: Offset) -> Result<Committed, Error> {
        self.check_leader()?;
        if self.high_watermark < next {
            return Ok(Committed::Waiting);
        }
        // As in Kafka, a replica that is about to join counts.
        let in_sync = self
            .assignment
            .isr
            .len()
            .max(self.requested_isr.as_ref().map_or(0, Vec::len));
        let required = self.assignment.min_isr;
        if in_sync < required {
            return Err(Error::NotEnoughReplicasAfterAppend { in_sync, required });
        }
        Ok(Committed::Yes)
    }

    /// Id of this broker.
    #[must_use]
    pub const fn local(&self) -> BrokerId {
        self.local
    }

    /// Returns whether this broker leads the partition.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.assignment.leader == self.local
    }

    /// Last applied assignment.
    #[must_use]
    pub const fn assignment(&self) -> &Assignment {
        &self.assignment
    }

    /// Current leader epoch, `NONE` before the first assignment.
    #[must_use]
    pub const fn leader_epoch(&self) -> LeaderEpoch {
        self.assignment.leader_epoch
    }

    #[must_use]
    pub const fn log_start(&self) -> Offset {
        self.log_start
    }

    #[must_use]
    pub const fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Offset up to which all in-sync replicas have the log.
    #[must_use]
    pub const fn high_watermark(&self) -> Offset {
        self.high_watermark
    }
}

#[cfg(test)]
#[path = "state_tests.rs"]
mod tests;
