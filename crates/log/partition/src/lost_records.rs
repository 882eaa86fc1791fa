//! Reports logs to the controller, so that a replica that has lost records is not elected. Intact
//! followers would truncate their logs to match it.
//!
//! ```text
//!   open log --records are missing--> no role --report--> not eligible any more --> role: copies the records again
//!   image: the partition has no leader --> every replica reports its log --> election
//! ```

use crate::partition::Partition;
use crate::service::{Shared, Slot};
use crate::{roles, writer};
use millstream_metadata::{Image, LogReport, ReportLogs, Topic, TopicFilter};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicPartition};
use std::sync::Arc;
use std::time::Duration;

/// Pause before reports are sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

type Report = (TopicPartition, LeaderEpoch, LogReport);

/// Keeps a replica that was just opened from taking a role if it has lost records that others may
/// have.
pub(crate) fn hold_back_if_lost(shared: &Shared, topic: &Topic, id: TopicPartition, slot: &Slot) {
    let has_others = topic
        .partition(id.partition)
        .is_some_and(|state| state.replicas.len() > 1);
    if has_others
        && shared.cluster.is_some()
        && describe(shared, id, slot).is_some_and(|log| log.has_lost_records)
    {
        shared.unreported_losses.lock().insert(id);
    }
}

/// Reports replicas with lost records until the controller has answered, and then gives them their
/// roles.
pub(crate) async fn report_losses(shared: &Shared) {
    let lost: Vec<TopicPartition> = shared.unreported_losses.lock().iter().copied().collect();
    let reported = async {
        loop {
            let image = shared.image.borrow().clone();
            if send(
                shared,
                lost.iter()
                    .filter_map(|id| report(shared, &image, *id))
                    .collect(),
            )
            .await
            {
                return;
            }
        }
    };
    let shutdown = shared.tasks.shutdown();
    tokio::select! {
        biased;
        () = reported => {}
        () = shutdown.requested() => return,
    }
    for id in lost {
        shared.unreported_losses.lock().remove(&id);
        let Some(replica) = roles::open(shared, id) else {
            continue;
        };
        roles::apply_assignment(shared, &replica.0);
        if replica.0.replica.lock().assignment().isr.is_empty() {
            tracing::error!(partition = %replica.0.name, "the last in-sync replica has lost records; another replica leads once all replicas run, if it has every committed record. Otherwise restore the files, or run `millstream cluster accept-loss`");
        }
    }
}

/// Starts the reporting task if the node can be part of a cluster.
pub(crate) fn spawn(shared: &Arc<Shared>) {
    if shared.cluster.is_some() {
        shared
            .tasks
            .spawn_until_stopped("log reports", report_for_elections(shared.clone()));
    }
}

/// Sends log reports for partitions whose election needs them, until the node stops.
async fn report_for_elections(shared: Arc<Shared>) {
    let mut images = shared.image.clone();
    let mut opened = shared.changes.subscribe();
    let mut electing = TopicFilter::new(|topic| {
        topic
            .partitions
            .iter()
            .any(|state| state.needs_log_reports())
    });
    loop {
        let image = images.borrow_and_update().clone();
        let (reports, is_complete) = pending_reports(&shared, &image, &electing.apply(&image));
        if !send(&shared, reports).await {
            continue;
        }
        tokio::select! {
            biased;
            () = shared.runtime.clock.sleep(RETRY_PAUSE), if !is_complete => {}
            changed = images.changed() => if changed.is_err() { return },
            changed = opened.changed() => if changed.is_err() { return },
        }
    }
}

/// Returns the reports that the controller needs for an election and does not have, and whether no
/// log had to be left out because it can still change.
fn pending_reports(shared: &Shared, image: &Image, topics: &[Arc<Topic>]) -> (Vec<Report>, bool) {
    let mut reports = Vec::new();
    let mut is_complete = true;
    for topic in topics {
        for (index, state) in topic
            .partitions()
            .filter(|(_, state)| state.needs_log_reports())
        {
            let id = TopicPartition::new(topic.id, index);
            if roles::open(shared, id)
                .is_none_or(|replica| is_quiescent(&replica.0, state.leader_epoch))
            {
                reports.extend(
                    report(shared, image, id)
                        .filter(|(_, _, log)| !state.log_reports.contains(log)),
                );
            } else {
                is_complete = false;
            }
        }
    }
    (reports, is_complete)
}

/// Returns whether a replica has left its role from before `epoch`, in which it could still
/// acknowledge or truncate records.
fn is_quiescent(partition: &Partition, epoch: LeaderEpoch) -> bool {
    let has_role = partition.replica.lock().leader_epoch() == epoch;
    has_role && !writer::is_busy(partition)
}

/// Returns whether the controller has accepted all reports. Pauses after a failure.
async fn send(shared: &Shared, logs: Vec<Report>) -> bool {
    let Some(cluster) = shared.cluster.as_ref().filter(|_| !logs.is_empty()) else {
        return true;
    };
    let request = ReportLogs {
        broker: shared.config.local,
        broker_epoch: cluster.controller.broker_epoch(),
        logs,
    };
    match cluster.controller.report_logs(request).await {
        Ok(true) => return true,
        Ok(false) => {}
        Err(error) => {
            tracing::debug!(%error, "the controller did not answer a report of logs; sending it again")
        }
    }
    shared.runtime.clock.sleep(RETRY_PAUSE).await;
    false
}

fn report(shared: &Shared, image: &Image, id: TopicPartition) -> Option<Report> {
    Some((
        id,
        image.partition(id)?.leader_epoch,
        describe(shared, id, shared.partitions.read().get(&id)?)?,
    ))
}

/// Describes a log. Returns `None` while its disk cannot be read.
fn describe(shared: &Shared, id: TopicPartition, slot: &Slot) -> Option<LogReport> {
    let broker = shared.config.local;
    match slot {
        Slot::Open(replica) => {
            let log = replica.log();
            let bounds = replica.bounds();
            let mut epochs: Vec<_> = log
                .epochs()
                .iter()
                .filter(|(_, start)| *start < bounds.log_end)
                .collect();
            // Without its first epoch, the list would make the log seem to start later.
            let has_first_epoch = epochs
                .first()
                .is_some_and(|(_, start)| *start <= bounds.log_start);
            if !has_first_epoch && epochs.len() < LogReport::EPOCHS_MAX {
                epochs.insert(0, (LeaderEpoch::NONE, bounds.log_start));
            }
            Some(LogReport {
                broker,
                epochs: epochs.split_off(epochs.len().saturating_sub(LogReport::EPOCHS_MAX)),
                last_epoch: log
                    .epochs()
                    .at(bounds.log_end + -1)
                    .unwrap_or(LeaderEpoch::NONE),
                log_end: bounds.log_end,
                high_watermark: bounds.high_watermark,
                has_lost_records: !log.missing().is_empty(),
            })
        }
        Slot::Failed(error) => (error.kind() == ErrorKind::Corrupt).then(|| {
            let stored = shared
                .committed_ends
                .lock()
                .get(&(id.topic.to_string(), id.partition.0))
                .copied();
            let last_epoch = LeaderEpoch::NONE;
            let high_watermark = stored.unwrap_or_default();
            LogReport {
                broker,
                last_epoch,
                log_end: Offset::ZERO,
                high_watermark,
                has_lost_records: true,
                epochs: Vec::new(),
            }
        }),
    }
}
