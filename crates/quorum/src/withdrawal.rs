//! Failover of a node whose process runs, but whose disk is full, has failed or hangs.
//!
//! Such a node withdraws: its heartbeats ask the controller to fence it, and it gives up the controller's role. This needs no
//! write to its disk. It withdraws only while the others can do without it, because disks of equal size fill up at about the same
//! time, and their records must stay readable.

use crate::Handle;
use futures::future::join_all;
use millstream_metadata::Image;
use millstream_types::BrokerId;
use std::time::Duration;

/// Pause between two checks of the disks.
const PAUSE: Duration = Duration::from_secs(1);
/// Time without a check after which the node withdraws, because writes to a hanging disk have blocked its threads.
const CHECK_OVERDUE: Duration = Duration::from_secs(20);

/// Result of the last check of this node's disks.
#[derive(Debug, Clone)]
pub(crate) struct DiskCheck {
    /// Time by the clock's `elapsed`.
    at: Duration,
    problem: Option<String>,
}

/// Returns whether the `healthy` nodes have a majority, and can lead each replicated partition that `own` is in sync for.
fn can_do_without(own: BrokerId, healthy: &[BrokerId], voters: &[BrokerId], image: &Image) -> bool {
    let partitions = image.topics().flat_map(|topic| &topic.partitions);
    let mut needed = partitions.filter(|partition| partition.replicas.len() > 1 && partition.isr.contains(&own));
    voters.iter().filter(|voter| healthy.contains(voter)).count() * 2 > voters.len()
        && needed.all(|partition| healthy.iter().any(|node| partition.is_eligible(*node)))
}

impl Handle {
    /// Withdraws this node while `problem` describes a fault of one of its disks. Never returns.
    pub async fn watch_disks(&self, problem: impl Fn() -> Option<String>) {
        let shared = self.shared();
        self.until_several_brokers().await;
        loop {
            let check = DiskCheck { at: shared.runtime.clock.elapsed(), problem: problem() };
            let earlier = shared.disk_check.lock().replace(check.clone());
            let lasting = check.problem.filter(|_| earlier.is_some_and(|earlier| earlier.problem.is_some()));
            let withdraws = lasting.is_some() && self.others_can_do_without().await;
            match (shared.is_withdrawn.send_replace(withdraws), withdraws) {
                (false, true) => {
                    tracing::error!(problem = lasting, "the other nodes take over until this node's disks work again");
                }
                (true, false) => tracing::info!(problem = lasting, "this node takes part in its cluster again"),
                _ => {}
            }
            if withdraws {
                self.hand_over().await;
            }
            shared.runtime.clock.sleep(PAUSE).await;
        }
    }

    async fn others_can_do_without(&self) -> bool {
        let (image, own) = (self.image(), self.node_id());
        let others = image.brokers().filter(|broker| broker.id != own && !broker.fenced).map(|broker| broker.id);
        let healthy = join_all(others.map(|node| async move { self.has_working_disks(node).await.then_some(node) }));
        let healthy: Vec<BrokerId> = healthy.await.into_iter().flatten().collect();
        can_do_without(own, &healthy, &self.state().voters, &image)
    }

    pub(crate) fn own_disk_problem(&self) -> Option<String> {
        self.shared().disk_check.lock().as_ref()?.problem.clone()
    }

    /// Returns whether the controller should fence this broker although it gets its heartbeats.
    pub(crate) fn is_withdrawn(&self) -> bool {
        let shared = self.shared();
        let is_overdue = |check: &DiskCheck| shared.runtime.clock.elapsed().saturating_sub(check.at) > CHECK_OVERDUE;
        *shared.is_withdrawn.borrow() || shared.disk_check.lock().as_ref().is_some_and(is_overdue)
    }
}
