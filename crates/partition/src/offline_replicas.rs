//! Tells the controller which replicas take no writes, so that other replicas lead and no producer waits for them.
//!
//! A replica is offline if its log can't be opened, if its own writes fail, or if its data folder is full, has failed or hangs.

use crate::partition::Partition;
use crate::service::{Shared, Slot};
use millstream_metadata::ReportOffline;
use millstream_types::TopicPartition;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Pause between two checks. A change is reported when two checks in a row have found it.
const PAUSE: Duration = Duration::from_secs(1);
/// Time for which a failed write counts if no other write follows. Followers and producers retry more often.
const FAILURE_LASTS: Duration = Duration::from_secs(10);

/// Outcome of the last write to a log: the second until which its failure counts, by the clock's `elapsed`, or 0.
#[derive(Default)]
pub(crate) struct LastWrite(AtomicU64);

impl LastWrite {
    pub(crate) fn failed(&self, now: Duration) {
        self.0.store((now + FAILURE_LASTS).as_secs(), Ordering::Relaxed);
    }

    pub(crate) fn succeeded(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    fn has_failed(&self, now: Duration) -> bool {
        now.as_secs() < self.0.load(Ordering::Relaxed)
    }
}

/// Starts the reporting task if the node can be part of a cluster.
pub(crate) fn spawn(shared: &Arc<Shared>) {
    if shared.cluster.is_some() {
        shared.tasks.spawn_until_stopped("offline replicas", report_changes(shared.clone()));
    }
}

async fn report_changes(shared: Arc<Shared>) {
    let (mut images, mut earlier) = (shared.image.clone(), BTreeSet::new());
    // A single node needs no timer.
    while images.wait_for(|image| image.has_several_brokers()).await.is_ok() {
        shared.runtime.clock.sleep(PAUSE).await;
        let unreported = unreported(&shared);
        report(&shared, unreported.intersection(&earlier).copied().collect()).await;
        earlier = unreported;
    }
}

/// Returns the replicas whose state differs from the image, each with whether it is offline.
fn unreported(shared: &Shared) -> BTreeSet<(TopicPartition, bool)> {
    let (image, now) = (shared.image.borrow().clone(), shared.runtime.clock.elapsed());
    let change = |(id, slot): (&TopicPartition, &Slot)| {
        let state = image.partition(*id)?;
        // No other replica could take over from the only one.
        let is_offline = state.replicas.len() > 1
            && match slot {
                Slot::Open(replica) => refuses_writes(&replica.0, now),
                Slot::Failed(_) => true,
            };
        (is_offline != state.offline.contains(&shared.config.local)).then_some((*id, is_offline))
    };
    shared.partitions.read().iter().filter_map(change).collect()
}

fn refuses_writes(replica: &Partition, now: Duration) -> bool {
    let Partition { last_write, log, folder, .. } = replica;
    last_write.has_failed(now) || log.failure().is_some() || folder.is_full() || folder.is_broken(now)
}

async fn report(shared: &Shared, replicas: Vec<(TopicPartition, bool)>) {
    let Some(cluster) = shared.cluster.as_ref().filter(|_| !replicas.is_empty()) else { return };
    let offline = replicas.iter().filter(|(_, is_offline)| *is_offline).count();
    let online = replicas.len() - offline;
    let request =
        ReportOffline { broker: shared.config.local, broker_epoch: cluster.controller.broker_epoch(), replicas };
    match cluster.controller.report_offline(request).await {
        Ok(()) if offline > 0 => {
            tracing::error!(offline, online, "replicas take no writes; other nodes take over until they work again");
        }
        Ok(()) => tracing::info!(online, "replicas take writes again"),
        Err(error) => tracing::debug!(%error, "the controller did not answer a report of offline replicas"),
    }
}
