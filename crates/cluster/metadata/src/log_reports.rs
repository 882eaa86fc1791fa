//! Reports of the replicas' logs, which keep a replica that has lost records from leading (KIP-966,
//! unclean recovery).
//!
//! - A replica that finds records missing when it opens its log reports that before it takes a
//!   role, and is not eligible any more. If it was the last eligible one, the partition has no
//!   leader until every replica has reported its log. The longest intact log then leads, but only
//!   if it reaches every reported high watermark.
//! - A replica cannot see the loss after a power failure, or on a restored disk snapshot. All
//!   running replicas therefore report their logs while a partition has no leader, and a log that
//!   continues that of an eligible replica takes its place.

use crate::election::{Election, RecordLoss, changes};
use crate::record::LogReport;
use crate::{Decision, Error, Image, Partition, Record, Topic, brokers};
use millstream_types::{BrokerEpoch, BrokerId, LeaderEpoch, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Request of a broker that describes some of its logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportLogs {
    pub broker: BrokerId,
    /// Epoch from the broker's registration.
    pub broker_epoch: BrokerEpoch,
    /// Each report counts only in its leader epoch, because the log can change under the next
    /// leader.
    pub logs: Vec<(TopicPartition, LeaderEpoch, LogReport)>,
}

/// Brokers that a starting broker waits for, if they run, before it leads the partitions that it is
/// eligible for.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct AwaitedBrokers {
    /// Replicas of partitions without a leader that have not reported their logs. The starting
    /// broker can be one of them.
    pub reporters: BTreeSet<BrokerId>,
    /// Leaders of the other partitions. If one of them has restarted, its registration will end its
    /// leadership.
    pub leaders: BTreeSet<BrokerId>,
}

impl AwaitedBrokers {
    /// Returns the brokers that the fenced `broker` waits for.
    #[must_use]
    pub fn of(image: &Image, broker: BrokerId) -> Self {
        let mut awaited = Self::default();
        for state in image
            .topics()
            .flat_map(|topic| &topic.partitions)
            .filter(|state| state.is_eligible(broker))
        {
            if state.needs_log_reports() {
                let is_missing = |replica: &&BrokerId| {
                    state.log_reports.iter().all(|log| log.broker != **replica)
                };
                awaited
                    .reporters
                    .extend(state.replicas.iter().filter(is_missing));
            } else if ![BrokerId::NONE, broker].contains(&state.leader) {
                awaited.leaders.insert(state.leader);
            }
        }
        awaited
    }
}

/// Applies reports of logs. Returns whether all of them were of the current leader epochs.
///
/// # Errors
/// [`Error::UnknownBroker`] or [`Error::StaleBrokerEpoch`].
pub fn report_logs(image: &Image, request: &ReportLogs) -> Result<Decision<bool>, Error> {
    brokers::check_epoch(image, request.broker, request.broker_epoch)?;
    let mut records = Vec::new();
    let mut are_current = true;
    let mut seen = BTreeSet::new();
    for (id, leader_epoch, report) in &request.logs {
        let Some((topic, current)) = image.topic(id.topic).zip(image.partition(*id)) else {
            continue;
        };
        if current.leader_epoch != *leader_epoch {
            are_current = false;
        } else if report.broker == request.broker
            && current.replicas.contains(&report.broker)
            && seen.insert(*id)
        {
            records.extend(changes(
                topic,
                id.partition,
                current,
                next(image, topic, current, report.clone()),
            ));
        }
    }
    Ok(Decision::new(records, are_current))
}

fn next(image: &Image, topic: &Topic, current: &Partition, report: LogReport) -> Partition {
    let broker = report.broker;
    let election = Election::new(image);
    let leaves = report.has_lost_records && current.is_eligible(broker);
    if !leaves && !current.needs_log_reports() {
        return current.clone();
    }
    let mut reported = current.clone();
    reported.log_reports.retain(|known| known.broker != broker);
    reported.log_reports.push(report);
    let lost = if leaves {
        RecordLoss::All(broker)
    } else {
        RecordLoss::None
    };
    let isr = current
        .isr
        .iter()
        .copied()
        .filter(|one| !leaves || *one != broker)
        .collect();
    let mut next =
        Election { lost, ..election }.next(topic, &reported, lost.replicas(current), isr);
    while let Some((short, long)) = shorter_eligible(&next) {
        // If committed records are missing, the longer log may lack some too. Another eligible
        // replica has all of them.
        let has_better = long.high_watermark > short.log_end && next.isr.len() + next.elr.len() > 1;
        let isr = if has_better && !next.is_eligible(long.broker) {
            Vec::new()
        } else {
            vec![long.broker]
        };
        next = Election {
            lost: RecordLoss::Newest(short.broker),
            ..election
        }
        .next(topic, &next, next.replicas.clone(), isr);
    }
    next
}

/// Returns the report of an eligible replica whose log another one continues, and the report of the
/// longest such log.
fn shorter_eligible(partition: &Partition) -> Option<(LogReport, LogReport)> {
    let is_usable = |log: &&LogReport| {
        // After a restore of the metadata, a log can have epochs that the controller will assign
        // again.
        !log.has_lost_records
            && partition.replicas.contains(&log.broker)
            && log.last_epoch <= partition.leader_epoch
    };
    partition
        .log_reports
        .iter()
        .filter(|log| partition.is_eligible(log.broker))
        .find_map(|short| {
            let longer = partition
                .log_reports
                .iter()
                .filter(is_usable)
                .filter(|long| continues(long, short));
            Some((
                short.clone(),
                longer
                    .max_by_key(|long| (long.last_epoch, long.log_end))?
                    .clone(),
            ))
        })
}

/// Returns whether `long` has every committed record of `short`, and more records.
///
/// Two logs are equal up to an offset if their records there have the same epoch. It is not enough
/// that `long` ends in a later epoch: that leader may never have committed a record (Raft, figure
/// 8). If `long` ends in an earlier epoch, its further records were discarded by a later leader.
fn continues(long: &LogReport, short: &LogReport) -> bool {
    let is_prefix = match long
        .epochs
        .iter()
        .rfind(|(_, start)| *start < short.log_end)
    {
        Some((epoch, _)) => *epoch == short.last_epoch,
        // The longer log starts where the shorter one ends, or later, unless its list of epochs was
        // cut.
        None => (1..LogReport::EPOCHS_MAX).contains(&long.epochs.len()),
    };
    let is_longer = long.last_epoch >= short.last_epoch && long.log_end > short.log_end;
    is_longer && (is_prefix || long.high_watermark > short.log_end)
}

/// Returns the running replica for an unclean election: the one with the longest intact log, as far
/// as the reports show.
pub(crate) fn longest_running(image: &Image, partition: &Partition) -> Option<BrokerId> {
    let length = |broker: &BrokerId| {
        let log = partition
            .log_reports
            .iter()
            .find(|log| log.broker == *broker)?;
        Some((!log.has_lost_records, log.last_epoch, log.log_end))
    };
    partition
        .replicas
        .iter()
        .copied()
        .filter(|one| image.is_alive(*one))
        .rev()
        .max_by_key(length)
}

/// Records that drop the reports of a broker's partitions, because it has stopped or restarted.
/// Running replicas report again.
pub(crate) fn forget(image: &Image, broker: BrokerId) -> impl Iterator<Item = Record> {
    // Without an eligible replica, the reported high watermarks are the only trace of the lost
    // records.
    let is_outdated = move |state: &Partition| {
        !state.log_reports.is_empty() && !state.isr.is_empty() && state.replicas.contains(&broker)
    };
    image.topics().flat_map(move |topic| {
        let outdated = topic
            .partitions()
            .filter(move |(_, state)| is_outdated(state));
        outdated.map(|(partition, _)| Record::LogReports {
            topic: topic.id,
            partition,
            reports: Vec::new(),
        })
    })
}

/// Returns the replica that may lead according to the reports, once all replicas have sent theirs.
pub(crate) fn most_complete(partition: &Partition) -> Option<BrokerId> {
    let of = |broker: &BrokerId| {
        partition
            .log_reports
            .iter()
            .find(|report| report.broker == *broker)
    };
    let reports: Vec<&LogReport> = partition.replicas.iter().map(of).collect::<Option<_>>()?;
    let committed = partition
        .log_reports
        .iter()
        .map(|report| report.high_watermark)
        .max()?;
    // If no log is intact, the partition accepts the loss and continues, like a partition with a
    // single replica.
    let have_all_lost = reports.iter().all(|report| report.has_lost_records);
    let complete = reports.into_iter().filter(|report| {
        (have_all_lost || !report.has_lost_records) && report.log_end >= committed
    });
    complete
        .max_by_key(|report| (report.last_epoch, report.log_end))
        .map(|report| report.broker)
}

/// Records that restore the reports of a topic from a snapshot.
pub(crate) fn records(topic: &Topic) -> impl Iterator<Item = Record> {
    let some = topic
        .partitions()
        .filter(|(_, state)| !state.log_reports.is_empty());
    some.map(|(partition, state)| Record::LogReports {
        topic: topic.id,
        partition,
        reports: state.log_reports.clone(),
    })
}
