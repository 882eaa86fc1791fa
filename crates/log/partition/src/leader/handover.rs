//! Planned change of a leader that loses no record, even with `acks=1`.
//!
//! Appends wait in the queue until the successor has the whole log and leads. They are then refused
//! before the write, so that their producers can repeat them without duplicates.

use crate::partition::Partition;
use crate::writer::{self, Turn};
use crate::{Partitions, roles};
use futures::future::join_all;
use millstream_metadata::balancer::LeaderMove;
use millstream_types::BrokerId;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Interval at which a leader that holds appends checks its followers.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A partition that takes no appends.
struct Held {
    planned: LeaderMove,
    partition: Arc<Partition>,
    _turn: Turn,
}

impl Partitions {
    /// Holds the appends to the partitions, and passes those moves to `elect` whose successors have
    /// the whole log within `limit`. `elect` must return after this node's image has the outcome.
    pub async fn hand_over<F: Future<Output = ()>>(
        &self,
        moves: Vec<LeaderMove>,
        limit: Duration,
        elect: impl FnOnce(Vec<LeaderMove>) -> F,
    ) {
        let held = join_all(moves.into_iter().map(|planned| self.hold(planned, limit))).await;
        let held: Vec<Held> = held.into_iter().flatten().collect();
        if held.is_empty() {
            return;
        }
        let ready = held.iter().map(|one| one.planned).collect();
        elect(ready).await;
        for one in held {
            // The task that applies images may run later than the waiting appends.
            roles::apply_assignment(&self.0, &one.partition);
        }
        self.0.changed();
    }

    async fn hold(&self, planned: LeaderMove, limit: Duration) -> Option<Held> {
        let clock = &self.0.runtime.clock;
        let deadline = clock.elapsed() + limit;
        let partition = roles::open(&self.0, planned.partition)?.0;
        let turn = tokio::select! {
            biased;
            turn = writer::pause(&partition) => turn,
            () = clock.sleep(limit) => return None,
        };
        loop {
            // Waiting for the sync and the other followers completes the appends with `acks=all`.
            let lagging = lagging_followers(&partition, planned)?;
            let is_syncing =
                partition.is_sync_due() || partition.is_syncing.load(Ordering::Acquire);
            if (lagging.is_empty() && !is_syncing) || clock.elapsed() >= deadline {
                let is_ready = !lagging.contains(&planned.successor);
                return is_ready.then_some(Held {
                    planned,
                    partition,
                    _turn: turn,
                });
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the in-sync followers that lack records, or `None` if the move is outdated.
fn lagging_followers(partition: &Partition, planned: LeaderMove) -> Option<Vec<BrokerId>> {
    let replica = partition.replica.lock();
    let isr = &replica.assignment().isr;
    if replica.leader_epoch() != planned.leader_epoch || !isr.contains(&planned.successor) {
        return None;
    }
    let lagging = replica
        .followers()
        .filter(|(broker, follower)| isr.contains(broker) && follower.log_end < replica.log_end());
    Some(lagging.map(|(broker, _)| broker).collect())
}
