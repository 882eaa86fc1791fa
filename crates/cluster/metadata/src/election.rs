//! Next state of one partition: in-sync replicas, eligible leader replicas and leader.
//!
//! The rules are those of Kafka's `PartitionChangeBuilder` with eligible leader replicas (KIP-966),
//! with one difference: the last in-sync replica stays in the list while it is fenced, so that the
//! list is empty only after that replica has lost records.
//!
//! A replica that leaves the in-sync replicas has all committed records at that moment. It stays
//! eligible as long as the high watermark does not move, which is while fewer replicas than
//! `min.insync.replicas` are in sync.

use crate::record::{EligibleLeaders, LogReport, PartitionChange};
use crate::{Image, Partition, Record, Topic, log_reports, reassignment};
use millstream_types::{BrokerId, PartitionIndex};

/// Records that a broker has lost since it was in sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordLoss {
    None,
    /// The broker's machine failed, so the newest records may be missing.
    Newest(BrokerId),
    /// The broker has an empty data folder, or files of the log are missing.
    All(BrokerId),
}

impl RecordLoss {
    fn affects(self, broker: BrokerId) -> bool {
        matches!(self, Self::Newest(lost) | Self::All(lost) if lost == broker)
    }

    /// Replicas of a partition in the order of an unclean election: an empty replica comes last.
    pub(crate) fn replicas(self, partition: &Partition) -> Vec<BrokerId> {
        let mut replicas = partition.replicas.clone();
        if let Self::All(lost) = self {
            replicas.sort_by_key(|broker| *broker == lost);
        }
        replicas
    }
}

/// Rules for the next state of partitions.
#[derive(Clone, Copy)]
pub(crate) struct Election<'a> {
    /// Image with the new states of the brokers.
    pub image: &'a Image,
    /// Broker that replaces even a running leader if it is in sync.
    pub candidate: Option<BrokerId>,
    pub lost: RecordLoss,
    /// Allows a leader that may not have all committed records, even if the topic does not.
    pub unclean: bool,
}

impl<'a> Election<'a> {
    pub(crate) fn new(image: &'a Image) -> Self {
        Self {
            image,
            candidate: None,
            lost: RecordLoss::None,
            unclean: false,
        }
    }

    /// Returns the next state of a partition that now has the in-sync replicas `isr`, without
    /// fenced ones.
    pub(crate) fn next(
        &self,
        topic: &Topic,
        current: &Partition,
        replicas: Vec<BrokerId>,
        isr: Vec<BrokerId>,
    ) -> Partition {
        let offline = current
            .offline
            .iter()
            .copied()
            .filter(|one| replicas.contains(one))
            .collect();
        let adding = current.adding_after(&replicas, &isr);
        let mut next = Partition {
            replicas,
            isr,
            offline,
            adding,
            ..current.clone()
        };
        let required = topic.min_isr(&next);
        // Offline replicas stay as far as the minimum needs them. Otherwise the high watermark
        // would stop, and reads with it.
        if next
            .isr
            .iter()
            .filter(|one| !next.offline.contains(one))
            .count()
            >= required
        {
            next.isr.retain(|one| !next.offline.contains(one));
        }
        let former = current.isr.iter().chain(&current.elr).copied();
        let has_left = |one: &BrokerId| next.replicas.contains(one) && !next.isr.contains(one);
        next.elr = former
            .filter(|one| has_left(one) && !self.lost.affects(*one))
            .collect();
        if next.isr.is_empty() {
            self.keep_last_isr_member(current, &mut next);
        }
        self.elect(topic, &mut next);
        // The new leader can be a replica that was being added.
        next.adding.retain(|one| !next.isr.contains(one));
        let has_removed = reassignment::advance(self.image, &mut next);
        if next.isr.len() >= required.min(topic.min_isr(&next)) {
            next.elr.clear();
        }
        // A removed replica deletes its log. The new epoch outdates its fetches, which would
        // otherwise count if it were added again.
        if next.leader != current.leader || has_removed {
            next.leader_epoch = current.leader_epoch.next();
        }
        if next.leader != BrokerId::NONE {
            next.log_reports.clear();
        }
        if next != *current {
            next.partition_epoch = current.partition_epoch + 1;
        }
        next
    }

    /// Keeps one eligible replica in sync, although it is fenced: only such a replica may lead
    /// later.
    fn keep_last_isr_member(&self, current: &Partition, next: &mut Partition) {
        if !next.elr.is_empty() {
            next.isr = vec![next.elr.remove(0)];
        } else if let Some(complete) = log_reports::most_complete(next) {
            next.isr = vec![complete];
        } else if !matches!(self.lost, RecordLoss::All(_)) || next.replicas.len() == 1 {
            // The replica that lost its newest records stays the candidate until another one
            // reports a longer log.
            next.isr = current
                .isr
                .iter()
                .copied()
                .filter(|one| next.replicas.contains(one))
                .take(1)
                .collect();
        } else if next.log_reports.is_empty() {
            next.log_reports.push(LogReport::LOST_DISK);
        }
    }

    /// Elects an in-sync replica, or else an eligible one. If the topic allows unclean elections,
    /// any running replica is the last resort.
    fn elect(&self, topic: &Topic, next: &mut Partition) {
        let mut others = next.replicas.clone();
        others.sort_by_key(|one| !self.image.takes_work(*one));
        let mut by_preference = [self.candidate.as_slice(), &[next.leader], &others[..]].concat();
        by_preference.sort_by_key(|one| next.offline.contains(one));
        let first = |pool: &[BrokerId]| {
            by_preference
                .iter()
                .copied()
                .find(|one| pool.contains(one) && self.image.is_alive(*one))
        };
        let running = log_reports::longest_running(self.image, next);
        next.leader = if let Some(leader) = first(&next.isr) {
            leader
        } else if let Some(leader) = first(&next.elr) {
            // The former in-sync replicas are fenced. They have all committed records, too.
            next.elr.retain(|one| *one != leader);
            next.elr.append(&mut next.isr);
            next.isr = vec![leader];
            leader
        } else if let Some(leader) =
            running.filter(|_| self.unclean || topic.config.unclean_leader_election_enable)
        {
            // The new leader truncates the others, so nobody else has its records.
            next.isr = vec![leader];
            next.elr.clear();
            leader
        } else {
            BrokerId::NONE
        };
    }
}

/// Records that change a partition from `now` to `next`.
pub(crate) fn changes(
    topic: &Topic,
    index: PartitionIndex,
    current: &Partition,
    next: Partition,
) -> Vec<Record> {
    if next == *current {
        return Vec::new();
    }
    let change = Record::PartitionChange(PartitionChange {
        topic: topic.id,
        partition: index,
        partition_epoch: next.partition_epoch,
        leader: (next.leader_epoch != current.leader_epoch)
            .then_some((next.leader, next.leader_epoch)),
        isr: (next.isr != current.isr).then_some(next.isr),
        replicas: (next.replicas != current.replicas).then_some(next.replicas),
    });
    let eligible = (next.elr != current.elr).then_some(Record::EligibleLeaders(EligibleLeaders {
        topic: topic.id,
        partition: index,
        replicas: next.elr,
    }));
    let reports = (next.log_reports != current.log_reports).then_some(Record::LogReports {
        topic: topic.id,
        partition: index,
        reports: next.log_reports,
    });
    let offline = (next.offline != current.offline).then_some(Record::OfflineReplicas {
        topic: topic.id,
        partition: index,
        replicas: next.offline,
    });
    let adding = (next.adding != current.adding).then_some(Record::AddingReplicas {
        topic: topic.id,
        partition: index,
        replicas: next.adding,
    });
    let moving = (next.reassignment != current.reassignment).then_some(Record::Reassignment {
        topic: topic.id,
        partition: index,
        reassignment: next.reassignment,
    });
    std::iter::once(change)
        .chain(eligible)
        .chain(reports)
        .chain(offline)
        .chain(adding)
        .chain(moving)
        .collect()
}
