//! The follower's half of replication: copies the logs of other leaders.
//!
//! ```text
//!   roles --follow--> Fetcher (per leader and kind) --fetch--> LeaderSession
//!                        |
//!                        +--> replicate: append | truncate after a divergence | restart at the leader's log start
//! ```
//!
//! All changes of a log happen in the writer's turn and only while the replica still follows in the
//! epoch of the fetch. A partition whose disk is slow or broken is left out of the fetches until
//! its pending write completes.

mod fetcher;
mod replicate;
mod truncation;

use crate::partition::Partition;
use crate::port::{FetchPosition, Leaders};
use crate::writer;
use fetcher::{Fetcher, Inboxes};
use millstream_runtime::{Runtime, Tasks};
use millstream_types::{BrokerId, LeaderEpoch, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Each kind of fetcher has its own connection to a leader.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FetcherKind {
    Local,
    /// New replicas, and replicas of tiered topics outside the ISR. The leader reads old records
    /// for them, which must not delay the replicas that producers wait for.
    Cold,
}

impl FetcherKind {
    fn of(partition: &Partition) -> Self {
        let is_tiered = partition.log.config().remote_storage_enable;
        let image = partition.isr_changes.image();
        let replica = partition.replica.lock();
        let local = replica.local();
        let is_new = image
            .partition(partition.id)
            .is_some_and(|state| state.adding.contains(&local));
        if (is_tiered || is_new) && !replica.assignment().isr.contains(&local) {
            Self::Cold
        } else {
            Self::Local
        }
    }
}

/// Fetchers of this broker, one per leader and kind.
pub(crate) struct Fetchers {
    /// `None` on a node that cannot be part of a cluster.
    leaders: Option<Arc<dyn Leaders>>,
    runtime: Runtime,
    tasks: Tasks,
    inboxes: Mutex<BTreeMap<BrokerId, Arc<Inboxes>>>,
}

impl Fetchers {
    pub(crate) fn new(leaders: Option<Arc<dyn Leaders>>, runtime: &Runtime, tasks: &Tasks) -> Self {
        Self {
            leaders,
            runtime: runtime.clone(),
            tasks: tasks.clone(),
            inboxes: Mutex::default(),
        }
    }

    /// Copies the partition from its current leader from now on, and no longer from an earlier one.
    pub(crate) fn follow(&self, partition: &Arc<Partition>, leader: BrokerId) {
        let Some(leaders) = self.leaders.as_ref().filter(|_| leader != BrokerId::NONE) else {
            return self.forget(partition.id);
        };
        let mut inboxes = self.inboxes.lock();
        inboxes.entry(leader).or_insert_with(|| {
            let inbox = Arc::new(Inboxes::default());
            for kind in [FetcherKind::Local, FetcherKind::Cold] {
                let fetcher = Fetcher::new(
                    (leader, kind),
                    leaders.clone(),
                    &self.runtime,
                    &self.tasks,
                    &inbox,
                );
                self.tasks.spawn("replica fetcher", fetcher.run());
            }
            inbox
        });
        for (other, inbox) in &*inboxes {
            if *other != leader {
                inbox.put(partition.id, None);
            } else if partition.log.missing().is_empty() {
                inbox.put(partition.id, Some(partition.clone()));
            } else {
                writer::run_eagerly(
                    partition,
                    "missing records",
                    fetch_missing(partition.clone(), inbox.clone()),
                );
            }
        }
    }

    /// Lets the fetchers of a leader exchange partitions, after an ISR or an option has changed.
    pub(crate) fn review_partitions(&self, leader: BrokerId) {
        if let Some(inboxes) = self.inboxes.lock().get(&leader) {
            inboxes.review_partitions();
        }
    }

    /// Stops copying the partition.
    pub(crate) fn forget(&self, partition: TopicPartition) {
        self.inboxes
            .lock()
            .values()
            .for_each(|inbox| inbox.put(partition, None));
    }
}

/// Removes everything after the first missing record of a replica, so that it is copied again.
async fn fetch_missing(partition: Arc<Partition>, inbox: Arc<Inboxes>) {
    if let Err(error) = replicate::remove_after_missing(&partition).await {
        tracing::warn!(partition = %partition.name, %error, "could not remove the records after missing ones, which the leader may have");
    }
    inbox.put(partition.id, Some(partition));
}

/// Position of the next fetch, or `None` if the replica does not follow that leader any more.
fn position(partition: &Partition, leader: BrokerId) -> Option<FetchPosition> {
    let leader_epoch = {
        let replica = partition.replica.lock();
        (replica.assignment().leader == leader && !replica.is_leader())
            .then(|| replica.leader_epoch())?
    };
    let log = &partition.log;
    let next_skip = *partition.next_skip.lock();
    (!partition.closed.load(Ordering::Acquire)).then(|| FetchPosition {
        partition: partition.id,
        offset: log.log_end(),
        log_start: log.log_start(),
        leader_epoch,
        last_fetched_epoch: log.latest_epoch().unwrap_or(LeaderEpoch::NONE),
        copies_tiered: next_skip.is_some_and(|at| partition.runtime.clock.elapsed() < at),
    })
}
