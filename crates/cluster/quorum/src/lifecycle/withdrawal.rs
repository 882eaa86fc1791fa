//! Failover of a node whose process runs, but which can't store metadata: the disk has failed,
//! hangs, or is full and has no reserve.
//!
//! Such a node can't learn of new leaders. It withdraws: its heartbeats ask the controller to fence
//! it, and it gives up the controller's role. This needs no write to its disk. It withdraws only
//! while the others can do without it, so that records stay readable. Other disk faults concern
//! only the replicas on that disk: see `millstream_metadata`'s `offline_replicas.rs`.

use crate::{Error, Handle};
use futures::future::join_all;
use millstream_metadata::Image;
use millstream_runtime::Publish;
use millstream_types::BrokerId;
use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Pause between two checks of the disks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a check after which the node withdraws, because writes to a hanging disk have
/// blocked its threads.
const CHECK_OVERDUE: Duration = Duration::from_secs(20);

/// State of a node's data folders.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskHealth {
    /// Description of a folder that takes no writes.
    pub problem: Option<String>,
    /// Set if the node can't store metadata.
    pub blocks_metadata: bool,
}

/// Result of the last check of this node's disks.
#[derive(Debug, Clone)]
pub(crate) struct DiskCheck {
    /// Time by the clock's `elapsed`.
    at: Duration,
    health: DiskHealth,
}

/// Returns whether the `healthy` nodes have a majority, and can lead each replicated partition that
/// `own` is in sync for.
fn can_fail_over(own: BrokerId, healthy: &[BrokerId], voters: &[BrokerId], image: &Image) -> bool {
    let partitions = image.topics().flat_map(|topic| &topic.partitions);
    let mut needed =
        partitions.filter(|partition| partition.replicas.len() > 1 && partition.isr.contains(&own));
    voters
        .iter()
        .filter(|voter| healthy.contains(voter))
        .count()
        * 2
        > voters.len()
        && needed.all(|partition| healthy.iter().any(|node| partition.is_eligible(*node)))
}

impl Handle {
    /// Withdraws this node while it can't store metadata, according to `check` or to the quorum's
    /// own writes. Never returns.
    pub async fn watch_disks(&self, check: impl Fn() -> DiskHealth) {
        let shared = self.shared();
        self.until_several_brokers().await;
        loop {
            let at = shared.runtime.clock.elapsed();
            let mut health = check();
            health.blocks_metadata |= shared.free_space.is_full();
            let earlier = shared.disk_check.lock().replace(DiskCheck {
                at,
                health: health.clone(),
            });
            let is_lasting = health.blocks_metadata
                && earlier.is_some_and(|earlier| earlier.health.blocks_metadata);
            let withdraws = is_lasting && self.others_can_take_over().await;
            match (shared.is_withdrawn.publish(withdraws), withdraws) {
                (false, true) => {
                    tracing::error!(
                        problem = health.problem,
                        "the other nodes take over until this node can store metadata again"
                    );
                }
                (true, false) => tracing::info!(
                    problem = health.problem,
                    "this node takes part in its cluster again"
                ),
                _ => {}
            }
            if withdraws {
                self.transfer_leadership().await;
            }
            shared.runtime.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether this node has withdrawn. Its image may be outdated then.
    #[must_use]
    pub fn has_withdrawn(&self) -> bool {
        *self.shared().is_withdrawn.borrow()
    }

    /// Returns once a disk error has stopped the Raft library of a member. Only a new process can
    /// take part again.
    pub(crate) async fn until_raft_fails(&self) -> Error {
        self.until_several_brokers().await;
        let mut metrics = self.shared().raft.metrics();
        while metrics.borrow_watched().running_state.is_ok() && metrics.changed().await.is_ok() {}
        let cause = metrics.borrow_watched().running_state.clone().err();
        let cause = cause.map_or_else(|| "it has ended".to_owned(), |fatal| fatal.to_string());
        Error::Stopped {
            reason: format!(
                "this node can't store metadata ({cause}); repair its disk and start it again"
            ),
        }
    }

    async fn others_can_take_over(&self) -> bool {
        let image = self.image();
        let own = self.node_id();
        let others = image
            .brokers()
            .filter(|broker| broker.id != own && !broker.fenced)
            .map(|broker| broker.id);
        let healthy = async |node| {
            self.health_of(node)
                .await
                .filter(|one| !one.disks.blocks_metadata)
                .map(|_| node)
        };
        let healthy: Vec<BrokerId> = join_all(others.map(healthy))
            .await
            .into_iter()
            .flatten()
            .collect();
        can_fail_over(own, &healthy, &self.state().voters, &image)
    }

    pub(crate) fn disk_health(&self) -> DiskHealth {
        self.shared()
            .disk_check
            .lock()
            .as_ref()
            .map(|check| check.health.clone())
            .unwrap_or_default()
    }

    /// Returns whether the controller should fence this broker although it gets its heartbeats.
    pub(crate) fn wants_fence(&self) -> bool {
        let shared = self.shared();
        let is_overdue = |check: &DiskCheck| {
            shared.runtime.clock.elapsed().saturating_sub(check.at) > CHECK_OVERDUE
        };
        self.has_withdrawn() || shared.disk_check.lock().as_ref().is_some_and(is_overdue)
    }
}
