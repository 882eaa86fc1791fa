//! Tells the controller which replicas take no writes, so that other replicas lead and no producer
//! waits for them.
//!
//! A replica is offline if its log can't be opened, if its own writes fail, if it has damaged
//! records, or if its data folder is full, has failed or hangs.

use crate::partition::Partition;
use crate::service::{Shared, Slot};
use millstream_metadata::{ReplicaHealth, ReportOffline};
use millstream_storage::Error as LogError;
use millstream_types::{ErrorKind, TopicPartition};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

/// Pause between two checks. A change is reported when two checks in a row have found it.
const PAUSE: Duration = Duration::from_secs(1);
/// Time for which a failed write counts if no other write follows. Followers and producers retry
/// more often.
const FAILURE_EXPIRY: Duration = Duration::from_secs(10);

/// Outcome of the last write to a log.
#[derive(Default)]
pub(crate) struct LastWrite {
    /// Second until which its failure counts, by the clock's `elapsed`, or 0.
    failed_until: AtomicU64,
    /// Set if it has failed for another reason than a full disk.
    had_io_error: AtomicBool,
}

impl LastWrite {
    pub(crate) fn failed(&self, error: &LogError, now: Duration) {
        self.failed_until
            .store((now + FAILURE_EXPIRY).as_secs(), Ordering::Relaxed);
        self.had_io_error
            .store(error.kind() != ErrorKind::Exhausted, Ordering::Relaxed);
    }

    pub(crate) fn succeeded(&self) {
        self.failed_until.store(0, Ordering::Relaxed);
        self.had_io_error.store(false, Ordering::Relaxed);
    }

    pub(crate) fn had_io_error(&self) -> bool {
        self.had_io_error.load(Ordering::Relaxed)
    }

    fn has_failed(&self, now: Duration) -> bool {
        now.as_secs() < self.failed_until.load(Ordering::Relaxed)
    }
}

/// Starts the reporting task if the node can be part of a cluster.
pub(crate) fn spawn(shared: &Arc<Shared>) {
    if shared.cluster.is_some() {
        shared
            .tasks
            .spawn_until_stopped("offline replicas", report_changes(shared.clone()));
    }
}

async fn report_changes(shared: Arc<Shared>) {
    let mut images = shared.image.clone();
    let mut earlier = BTreeSet::new();
    // A single node needs no timer.
    while images
        .wait_for(|image| image.has_several_brokers())
        .await
        .is_ok()
    {
        shared.runtime.clock.sleep(PAUSE).await;
        let unreported = unreported(&shared);
        report(
            &shared,
            unreported.intersection(&earlier).copied().collect(),
        )
        .await;
        earlier = unreported;
    }
}

/// Returns the replicas whose state differs from the image.
fn unreported(shared: &Shared) -> BTreeSet<(TopicPartition, ReplicaHealth)> {
    let image = shared.image.borrow().clone();
    let now = shared.runtime.clock.elapsed();
    let change = |(id, slot): (&TopicPartition, &Slot)| {
        let state = image.partition(*id)?;
        // No other replica could take over from the only one.
        let health = if state.replicas.len() > 1 {
            health(slot, now)
        } else {
            ReplicaHealth::Online
        };
        health
            .changes(state, shared.config.local)
            .then_some((*id, health))
    };
    shared.partitions.read().iter().filter_map(change).collect()
}

fn health(slot: &Slot, now: Duration) -> ReplicaHealth {
    let Slot::Open(replica) = slot else {
        return ReplicaHealth::Failed;
    };
    let Partition {
        last_write,
        log,
        folder,
        ..
    } = &*replica.0;
    if folder.is_broken(now) {
        ReplicaHealth::Failed
    } else if last_write.has_failed(now)
        || log.failure().is_some()
        || folder.is_full()
        || log.damage_count() > 0
    {
        ReplicaHealth::ReadOnly
    } else {
        ReplicaHealth::Online
    }
}

async fn report(shared: &Shared, replicas: Vec<(TopicPartition, ReplicaHealth)>) {
    let Some(cluster) = shared.cluster.as_ref().filter(|_| !replicas.is_empty()) else {
        return;
    };
    let offline = replicas
        .iter()
        .filter(|(_, health)| *health != ReplicaHealth::Online)
        .count();
    let online = replicas.len() - offline;
    let request = ReportOffline {
        broker: shared.config.local,
        broker_epoch: cluster.controller.broker_epoch(),
        replicas,
    };
    match cluster.controller.report_offline(request).await {
        Ok(()) if offline > 0 => {
            tracing::error!(
                offline,
                online,
                "replicas take no writes or are damaged; other nodes take over until they work again"
            );
        }
        Ok(()) => tracing::info!(online, "replicas take writes again"),
        Err(error) => {
            tracing::debug!(%error, "the controller did not answer a report of offline replicas")
        }
    }
}
