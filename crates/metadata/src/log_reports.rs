//! Reports of replicas that have lost records, and the election that follows if the last eligible replica is one of them.
//!
//! A replica that finds records missing when it opens its log reports that before it takes a role, and is not eligible any
//! more. If it was the last eligible one, the partition has no leader until every replica has reported its log. The longest
//! intact log then leads, as in the unclean recovery of KIP-966, but only if it reaches every reported high watermark.

use crate::election::{Election, Lost, changes};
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
    /// Each report counts only in its leader epoch, because the log can change under the next leader.
    pub logs: Vec<(TopicPartition, LeaderEpoch, LogReport)>,
}

/// Applies reports of logs. Returns whether all of them were of the current leader epochs.
///
/// # Errors
/// [`Error::UnknownBroker`] or [`Error::StaleBrokerEpoch`].
pub fn report_logs(image: &Image, request: &ReportLogs) -> Result<Decision<bool>, Error> {
    brokers::check_epoch(image, request.broker, request.broker_epoch)?;
    let (mut records, mut are_current, mut seen) = (Vec::new(), true, BTreeSet::new());
    for (id, leader_epoch, report) in &request.logs {
        let Some((topic, now)) = image.topic(id.topic).zip(image.partition(*id)) else { continue };
        if now.leader_epoch != *leader_epoch {
            are_current = false;
        } else if report.broker == request.broker && now.replicas.contains(&report.broker) && seen.insert(*id) {
            records.extend(changes(topic, id.partition, now, next(image, topic, now, *report)));
        }
    }
    Ok(Decision::new(records, are_current))
}

fn next(image: &Image, topic: &Topic, now: &Partition, report: LogReport) -> Partition {
    let broker = report.broker;
    let leaves = report.has_lost_records && (now.isr.contains(&broker) || now.elr.contains(&broker));
    if !leaves && now.log_reports.is_empty() {
        return now.clone();
    }
    let mut reported = now.clone();
    reported.log_reports.retain(|known| known.broker != broker);
    reported.log_reports.push(report);
    let lost = if leaves { Lost::All(broker) } else { Lost::None };
    let isr = now.isr.iter().copied().filter(|one| *one != broker).collect();
    Election { lost, ..Election::new(image, image.home()) }.next(topic, &reported, lost.replicas(now), isr)
}

/// Returns the replica that may lead according to the reports, once all replicas have sent theirs.
pub(crate) fn most_complete(partition: &Partition) -> Option<BrokerId> {
    let of = |broker: &BrokerId| partition.log_reports.iter().find(|report| report.broker == *broker);
    let reports: Vec<&LogReport> = partition.replicas.iter().map(of).collect::<Option<_>>()?;
    let committed = partition.log_reports.iter().map(|report| report.high_watermark).max()?;
    // If no log is intact, the partition accepts the loss and continues, like a partition with a single replica.
    let have_all_lost = reports.iter().all(|report| report.has_lost_records);
    let complete =
        reports.into_iter().filter(|report| (have_all_lost || !report.has_lost_records) && report.log_end >= committed);
    complete.max_by_key(|report| (report.last_epoch, report.log_end)).map(|report| report.broker)
}

/// Records that restore the reports of a topic from a snapshot.
pub(crate) fn records(topic: &Topic) -> impl Iterator<Item = Record> {
    let some = topic.partitions().filter(|(_, state)| !state.log_reports.is_empty());
    some.map(|(partition, state)| Record::LogReports { topic: topic.id, partition, reports: state.log_reports.clone() })
}
