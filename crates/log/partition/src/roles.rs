//! Applies the quorum's image. Roles of open replicas change at once, in memory. Logs are opened
//! and removed by another task, so that no change of a leader waits for a disk.
//!
//! ```text
//!   image --> Roles --lead | follow--> Partition
//!               |
//!               +--LogChanges--> open | remove logs, then give new replicas the role of the latest image
//! ```

use crate::config::Config;
use crate::folders::{health, log_dir_moves, scan};
use crate::open::{self, PartitionOperation, ShutdownState};
use crate::partition::Partition;
use crate::service::{Shared, Slot};
use crate::{Error, Meter, PartitionHandle, sync, synced_topics, writer};
use millstream_metadata::{Image, Topic, TopicChange};
use millstream_replica::{Assignment, Change};
use millstream_types::{LeaderEpoch, PartitionIndex, TopicPartition};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{Notify, watch};

/// Logs that have to be opened or removed.
#[derive(Default)]
pub(crate) struct LogChanges {
    /// Replicas of deleted topics, and replicas that are not assigned to this broker any more.
    removed: Vec<(Arc<Topic>, PartitionIndex)>,
    assigned: Vec<(Arc<Topic>, PartitionIndex)>,
}

/// Log changes that are waiting for the task that makes them.
#[derive(Default)]
pub(crate) struct PendingLogChanges {
    changes: Mutex<LogChanges>,
    added: Notify,
}

/// Applies one image after another.
pub(crate) struct Roles {
    shared: Arc<Shared>,
    image: watch::Receiver<Arc<Image>>,
    /// Image that was applied last.
    known: Arc<Image>,
}

impl Roles {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let image = shared.image.clone();
        Self {
            shared,
            image,
            known: Arc::default(),
        }
    }

    /// Scans the data folders. An unusable folder is marked as offline, except for the first one,
    /// which the node needs.
    pub(crate) async fn begin(&mut self) -> Result<(), Error> {
        self.wait_for_registration().await;
        let shared = &self.shared;
        let image = self.image.borrow().clone();
        for folder in shared
            .folders
            .all()
            .iter()
            .filter(|folder| folder.is_online())
        {
            let scan = scan::run(shared, &image, folder);
            match millstream_runtime::waiting_for_files(&shared.runtime.clock, scan).await {
                Err(error) if folder.index == 0 => return Err(error),
                Err(error) => drop(folder.fail(error.to_string())),
                Ok(()) => {}
            }
        }
        let is_known = |id: TopicPartition| {
            image
                .topic(id.topic)
                .is_some_and(|topic| is_local(&shared.config, topic, id.partition))
        };
        shared.folders.retain(is_known);
        log_dir_moves::resolve(shared, true).await;
        shared.folders.report();
        Ok(())
    }

    /// Waits until the image has this broker's registration. The image of a node that was restarted
    /// is older at first, and replicas of topics that it does not have yet would look like remains
    /// of deleted topics.
    async fn wait_for_registration(&mut self) {
        let Some(cluster) = &self.shared.cluster else {
            return;
        };
        let local = self.shared.config.local;
        let epoch = cluster.controller.broker_epoch();
        let is_registered = |image: &Arc<Image>| {
            image
                .broker(local)
                .is_some_and(|broker| broker.epoch >= epoch)
        };
        // The sender lives as long as the quorum, which stops after the partitions.
        let _ = self.image.wait_for(is_registered).await;
    }

    /// Opens the logs of all partitions that the image assigns to this broker.
    pub(crate) async fn open_all(&mut self) {
        let changes = self.apply_latest();
        change_logs(&self.shared, changes, ShutdownState::AtStart).await;
    }

    /// Applies every new image until the node stops.
    pub(crate) async fn run(mut self) {
        let shutdown = self.shared.tasks.shutdown();
        loop {
            let changed = tokio::select! {
                biased;
                () = shutdown.requested() => return,
                changed = self.image.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
            let changes = self.apply_latest();
            self.shared.log_changes.add(changes);
        }
    }

    /// Applies the latest image to the open replicas. Returns the logs that have to be opened or
    /// removed.
    fn apply_latest(&mut self) -> LogChanges {
        let image = self.image.borrow_and_update().clone();
        let shared = self.shared.clone();
        let mut changes = LogChanges::default();
        let mut has_new_leaders = false;
        let known = std::mem::replace(&mut self.known, image.clone());
        for TopicChange { before, after, .. } in image.changed_topics(&known) {
            let Some(topic) = after else {
                changes.removed.extend(before.into_iter().flat_map(|topic| {
                    local_partitions(&shared.config, topic).map(move |index| (topic.clone(), index))
                }));
                continue;
            };
            for index in local_partitions(&shared.config, topic) {
                match open(&shared, TopicPartition::new(topic.id, index)) {
                    Some(_) if before.is_some_and(|before| is_unchanged(before, topic, index)) => {}
                    Some(replica) => has_new_leaders |= apply_assignment(&shared, &replica.0),
                    None => changes.assigned.push((topic.clone(), index)),
                }
            }
            let before = before
                .into_iter()
                .flat_map(|before| local_partitions(&shared.config, before));
            for index in before.filter(|index| !is_local(&shared.config, topic, *index)) {
                if let Some(replica) = open(&shared, TopicPartition::new(topic.id, index)) {
                    apply_assignment(&shared, &replica.0);
                }
                changes.removed.push((topic.clone(), index));
            }
        }
        if changes.is_empty() || has_new_leaders {
            shared.changed();
        }
        changes
    }
}

impl LogChanges {
    fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.assigned.is_empty()
    }
}

impl PendingLogChanges {
    fn add(&self, changes: LogChanges) {
        if changes.is_empty() {
            return;
        }
        let mut pending = self.changes.lock();
        pending.removed.extend(changes.removed);
        pending.assigned.extend(changes.assigned);
        self.added.notify_one();
    }
}

/// Opens and removes logs until the node stops.
pub(crate) async fn run_log_changes(shared: Arc<Shared>) {
    let shutdown = shared.tasks.shutdown();
    loop {
        tokio::select! {
            biased;
            () = shutdown.requested() => return,
            () = shared.log_changes.added.notified() => {}
        }
        let changes = std::mem::take(&mut *shared.log_changes.changes.lock());
        // Partitions that are opened after the start of the node were created by this process.
        change_logs(&shared, changes, ShutdownState::New).await;
    }
}

async fn change_logs(shared: &Arc<Shared>, changes: LogChanges, shutdown_state: ShutdownState) {
    let _open_guard = shared.open_lock.lock().await;
    for (topic, index) in changes.removed {
        remove(shared, &topic, index).await;
    }
    health::check_others(shared).await;
    let mut assigned = changes.assigned;
    assigned.retain(|(topic, index)| is_assigned(shared, TopicPartition::new(topic.id, *index)));
    shared
        .folders
        .choose(
            assigned
                .iter()
                .map(|(topic, index)| TopicPartition::new(topic.id, *index)),
            &[],
        )
        .await;
    open::run_in_batches(shared, assigned, PartitionOperation::Open(shutdown_state)).await;
    shared.changed();
}

/// Closes a replica that does not belong to this broker any more, and deletes its log.
async fn remove(shared: &Shared, topic: &Topic, index: PartitionIndex) {
    let id = TopicPartition::new(topic.id, index);
    if is_assigned(shared, id) {
        // The partition was assigned to this broker again meanwhile.
        return;
    }
    let has_moved = shared.image.borrow().topic(topic.id).is_some();
    if !has_moved {
        Meter::forget(&shared.metrics, &topic.name);
    }
    shared.fetchers.forget(id);
    shared.closed_logs.lock().remove(&id);
    let slot = shared.partitions.write().remove(&id);
    let folder = shared.folders.folder_of(id, &topic.name);
    shared.folders.forget([id]);
    let Some(Slot::Open(replica)) = slot else {
        if has_moved && let Ok(folder) = folder {
            scan::remove_replica(shared, &folder, (&topic.name, id)).await;
        }
        return;
    };
    replica.0.is_moving.fetch_or(has_moved, Ordering::AcqRel);
    replica.0.close();
    if let Err(error) = replica.0.log.delete().await {
        tracing::error!(partition = %replica.0.name, %error, "could not delete the log of a partition that is not on this broker any more; the next start sets it aside");
    }
}

/// Returns whether the latest image assigns the partition to this broker.
fn is_assigned(shared: &Shared, id: TopicPartition) -> bool {
    shared
        .image
        .borrow()
        .topic(id.topic)
        .is_some_and(|topic| is_local(&shared.config, topic, id.partition))
}

pub(crate) fn is_local(config: &Config, topic: &Topic, index: PartitionIndex) -> bool {
    topic
        .partition(index)
        .is_some_and(|partition| partition.replicas.contains(&config.local))
}

/// Returns whether two versions of a topic share their options and the state of a partition.
fn is_unchanged(before: &Topic, now: &Topic, index: PartitionIndex) -> bool {
    let states = before.partition(index).zip(now.partition(index));
    Arc::ptr_eq(&before.config, &now.config)
        && before.is_restoring == now.is_restoring
        && states.is_some_and(|(before, now)| std::ptr::eq(before, now))
}

pub(crate) fn local_partitions<'a>(
    config: &'a Config,
    topic: &'a Topic,
) -> impl Iterator<Item = PartitionIndex> + 'a {
    topic
        .partitions()
        .filter(|(_, partition)| partition.replicas.contains(&config.local))
        .map(|(index, _)| index)
}

pub(crate) fn open(shared: &Shared, id: TopicPartition) -> Option<PartitionHandle> {
    match shared.partitions.read().get(&id) {
        Some(Slot::Open(replica)) => Some(replica.clone()),
        Some(Slot::Failed(_)) | None => None,
    }
}

/// Applies the state and the options that a partition has in the latest image to its replica.
/// Returns whether the leader has changed.
pub(crate) fn apply_assignment(shared: &Shared, partition: &Arc<Partition>) -> bool {
    if shared.unreported_losses.lock().contains(&partition.id) {
        return false;
    }
    // Without the lock, one of two callers could apply an older image after a newer one.
    let _guard = shared.assignment_lock.lock();
    let topic = shared.image.borrow().topic(partition.id.topic).cloned();
    let state = topic
        .as_ref()
        .filter(|topic| !topic.is_restoring)
        .and_then(|topic| Some((topic, topic.partition(partition.id.partition)?)));
    let Some((topic, state)) = state else {
        return false;
    };
    let assignment = Assignment {
        leader: state.leader,
        leader_epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        replicas: state.replicas.clone(),
        isr: state.isr.clone(),
        min_isr: topic.min_isr(state),
        has_eligible: !state.elr.is_empty(),
        offline: state.offline.clone(),
    };
    let change = partition.assign(&assignment, &synced_topics::log_config(shared, topic));
    // The new options may ask for a sync of earlier records.
    sync::start(partition);
    match change {
        Some(Change::Leads { epoch, .. }) => {
            shared.fetchers.forget(partition.id);
            begin_epoch(partition, epoch);
            true
        }
        Some(Change::Follows { leader, .. }) => {
            if assignment.replicas.contains(&shared.config.local) {
                shared.fetchers.follow(partition, leader);
            } else {
                shared.fetchers.forget(partition.id);
            }
            true
        }
        Some(Change::None | Change::Members) | None => {
            shared.fetchers.review_partitions(assignment.leader);
            false
        }
    }
}

/// Starts the epoch of a new leader at the end of its log, after the last write of its earlier
/// role.
fn begin_epoch(partition: &Arc<Partition>, epoch: LeaderEpoch) {
    let owned = partition.clone();
    writer::run_eagerly(partition, "leader epoch", async move {
        let turn = writer::pause(&owned).await;
        let is_current = {
            let replica = owned.replica.lock();
            replica.is_leader() && replica.leader_epoch() == epoch
        };
        // The first append would also start the epoch, but followers need the epoch earlier.
        let begun = if is_current {
            owned.log.assign_epoch(epoch).await
        } else {
            Ok(())
        };
        turn.drain();
        if let Err(error) = begun {
            tracing::warn!(partition = %owned.name, %error, "could not start a leader epoch");
        }
    });
}
