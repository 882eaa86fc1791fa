//! Changes of in-sync replicas: finds late followers, and sends the requested changes of all
//! partitions together to the controller.
//!
//! ```text
//!   fetch, timer, fenced broker --> due partitions --> Replica::request_isr --> one alter_isr --> image --> roles
//! ```

use super::throttle::Throttle;
use crate::partition::Partition;
use crate::port::{Controller, IsrChange};
use crate::service::{Shared, Slot};
use millstream_metadata::Image;
use millstream_replica::IsrRequest;
use millstream_telemetry::catalogue::{ISR_EXPANDS, ISR_SHRINKS};
use millstream_types::{BrokerEpoch, BrokerId, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// Limit of the changes in one request.
const CHANGES_MAX: usize = 5_000;
/// Pause after the controller did not answer or refused a change.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Partitions whose in-sync replicas may have to change.
pub(crate) struct IsrChanges {
    image: watch::Receiver<Arc<Image>>,
    /// `replica.lag.time.max.ms`.
    pub(crate) lag_max: Duration,
    pub(crate) throttle: Mutex<Throttle>,
    due: Mutex<BTreeSet<TopicPartition>>,
    added: Notify,
}

/// A requested change that the controller has not decided yet.
struct Requested {
    partition: Arc<Partition>,
    /// In-sync replicas before the change.
    before: Vec<BrokerId>,
    request: IsrRequest,
}

impl IsrChanges {
    pub(crate) fn new(image: watch::Receiver<Arc<Image>>, lag_max: Duration) -> Self {
        Self {
            image,
            lag_max,
            throttle: Mutex::default(),
            due: Mutex::default(),
            added: Notify::new(),
        }
    }

    /// Returns whether the broker may be in sync: it is registered under this epoch and not fenced
    /// (KIP-841, KIP-903).
    pub(crate) fn is_eligible(&self, broker: BrokerId, epoch: BrokerEpoch) -> bool {
        is_eligible(&self.image.borrow(), broker, epoch)
    }

    /// Latest image of this node.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.image.borrow().clone()
    }

    /// Checks soon whether the in-sync replicas of the partition should change.
    pub(crate) fn add(&self, partition: TopicPartition) {
        if self.due.lock().insert(partition) {
            self.added.notify_one();
        }
    }

    fn take(&self) -> BTreeSet<TopicPartition> {
        std::mem::take(&mut *self.due.lock())
    }
}

fn is_eligible(image: &Image, broker: BrokerId, epoch: BrokerEpoch) -> bool {
    let registered = image.broker(broker).filter(|registered| !registered.fenced);
    registered.is_some_and(|registered| epoch == BrokerEpoch::NONE || epoch == registered.epoch)
}

/// Starts the background tasks if the node can be part of a cluster.
pub(crate) fn spawn(shared: &Arc<Shared>) {
    let Some(cluster) = &shared.cluster else {
        return;
    };
    let owned = shared.clone();
    let controller = cluster.controller.clone();
    shared
        .tasks
        .spawn_until_stopped("followers", check_followers(shared.clone()));
    shared
        .tasks
        .spawn_until_stopped("in-sync replicas", async move {
            send(&owned, &*controller).await
        });
}

/// Checks all followers periodically, and when a broker was fenced, unfenced or registered.
async fn check_followers(shared: Arc<Shared>) {
    let mut image = shared.isr_changes.image.clone();
    let mut known = brokers(&image.borrow_and_update());
    loop {
        let next_check = shared.runtime.clock.sleep(shared.isr_changes.lag_max / 2);
        tokio::pin!(next_check);
        loop {
            tokio::select! {
                () = &mut next_check => break,
                changed = image.changed() => if changed.is_err() { return },
            }
            let now = brokers(&image.borrow_and_update());
            if now != known {
                known = now;
                break;
            }
        }
        let image = image.borrow().clone();
        for replica in shared.open() {
            replica.0.check_followers(&image);
        }
    }
}

fn brokers(image: &Image) -> Vec<(BrokerId, BrokerEpoch, bool)> {
    image
        .brokers()
        .map(|broker| (broker.id, broker.epoch, broker.fenced))
        .collect()
}

/// Sends requested changes until the node stops.
async fn send(shared: &Shared, controller: &dyn Controller) {
    let mut requested: Vec<Requested> = Vec::new();
    loop {
        // A request is finished once its partition has a new state.
        requested.retain(Requested::is_open);
        if requested.is_empty() {
            shared.isr_changes.added.notified().await;
        }
        requested.extend(request(shared, shared.isr_changes.take()));
        let sent: Vec<IsrChange> = requested
            .iter()
            .take(CHANGES_MAX)
            .map(|one| one.change(controller.broker_epoch()))
            .collect();
        if sent.is_empty() {
            continue;
        }
        match controller.alter_isr(sent).await {
            Ok(outcomes) => {
                let mut needs_pause = false;
                let mut accepted = 0;
                for (one, (_, outcome)) in requested
                    .drain(..outcomes.len().min(requested.len()))
                    .zip(outcomes)
                {
                    match outcome {
                        Ok(()) => {
                            accepted += 1;
                            one.accepted(shared);
                        }
                        Err(refused) => {
                            needs_pause = true;
                            tracing::debug!(partition = %one.partition.name, %refused, "the controller refused a change of in-sync replicas");
                        }
                    }
                    needs_pause |= !one.end(shared);
                }
                if accepted > 0 {
                    tracing::info!(
                        partitions = accepted,
                        "in-sync replicas have changed; the log level debug shows each"
                    );
                }
                if needs_pause {
                    shared.runtime.clock.sleep(RETRY_PAUSE).await;
                }
            }
            Err(error) => {
                tracing::debug!(%error, changes = requested.len(), "the controller did not answer a change of in-sync replicas; sending it again");
                shared.runtime.clock.sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Starts the changes that are needed now.
fn request(shared: &Shared, due: BTreeSet<TopicPartition>) -> Vec<Requested> {
    let partitions = shared.partitions.read();
    let open = due.into_iter().filter_map(|id| match partitions.get(&id) {
        Some(Slot::Open(replica)) => Some(replica.0.clone()),
        Some(Slot::Failed(_)) | None => None,
    });
    open.filter_map(|partition| {
        let (before, request) = {
            let mut replica = partition.replica.lock();
            (replica.assignment().isr.clone(), replica.request_isr()?)
        };
        Some(Requested {
            partition,
            before,
            request,
        })
    })
    .collect()
}

impl Requested {
    fn is_open(&self) -> bool {
        let replica = self.partition.replica.lock();
        let state = replica.assignment();
        (state.leader_epoch, state.partition_epoch)
            == (self.request.leader_epoch, self.request.partition_epoch)
    }

    fn change(&self, local_epoch: BrokerEpoch) -> IsrChange {
        let local = self.partition.replica.lock().local();
        let epoch = |(broker, epoch)| (broker, if broker == local { local_epoch } else { epoch });
        IsrChange {
            partition: self.partition.id,
            leader_epoch: self.request.leader_epoch,
            partition_epoch: self.request.partition_epoch,
            isr: self.request.isr.iter().copied().map(epoch).collect(),
        }
    }

    fn accepted(&self, shared: &Shared) {
        let isr: Vec<BrokerId> = self.request.isr.iter().map(|(broker, _)| *broker).collect();
        tracing::debug!(partition = %self.partition.name, ?isr, "the in-sync replicas have changed");
        if self.before.iter().any(|broker| !isr.contains(broker)) {
            shared.metrics.counter(&ISR_SHRINKS, &[]).inc();
        }
        if isr.iter().any(|broker| !self.before.contains(broker)) {
            shared.metrics.counter(&ISR_EXPANDS, &[]).inc();
        }
    }

    /// Ends a change that the controller has decided. Returns whether the partition has a new
    /// state. The image of this node already has that state, but the replica may get it later.
    fn end(&self, shared: &Shared) -> bool {
        let current = shared
            .image
            .borrow()
            .partition(self.partition.id)
            .map(|state| state.partition_epoch);
        if current != Some(self.request.partition_epoch) {
            return true;
        }
        let IsrRequest {
            leader_epoch,
            partition_epoch,
            ..
        } = self.request;
        self.partition
            .replica
            .lock()
            .forget_isr_request(leader_epoch, partition_epoch);
        shared.isr_changes.add(self.partition.id);
        false
    }
}

impl Partition {
    /// Finds late followers of a leader.
    fn check_followers(&self, image: &Image) {
        let mut replica = self.replica.lock();
        if !replica.has_followers() {
            return;
        }
        let now = self.runtime.clock.elapsed();
        let progress = replica.check_followers(self.isr_changes.lag_max, now, |broker, epoch| {
            is_eligible(image, broker, epoch) && !self.is_throttled(broker)
        });
        if progress.is_advanced {
            self.publish_high_watermark(&replica);
        }
        if progress.needs_isr_change {
            self.isr_changes.add(self.id);
        }
    }
}
