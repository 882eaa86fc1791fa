//! Takes a consistent cut through all partitions.
//!
//! Commits wait meanwhile, so a transaction has all its markers below the cut or none. Positions
//! that are stored without a transaction are cut before the topics that they refer to.

use crate::error::unavailable;
use crate::report::{REPORT_TIMEOUT, partitions_of};
use crate::tiering::STORE_TIMEOUT;
use crate::{Call, Failure, Router};
use futures::future::join_all;
use millstream_coordinator::{OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use millstream_metadata::Image;
use millstream_metadata::restore::{is_internal, saved_records};
use millstream_task::Error;
use millstream_tier::{Cut, OpenTransaction};
use millstream_types::{BrokerId, Offset, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Positions of rules, which must not be ahead of their retries in another internal topic.
const RULE_OFFSETS_TOPIC: &str = "__millstream_rule_offsets";
/// Longest wait for the commits that have begun.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which commits continue without a call of the controller.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(3);

impl Router {
    /// Returns the cuts of the partitions of `image` that have ever had a record. Fails if the
    /// metadata changes meanwhile. Compaction stays on hold for `attempt`.
    pub(super) async fn cut(&self, image: &Image, attempt: u64) -> Result<Vec<Cut>, Error> {
        let mut pauses: BTreeMap<BrokerId, Pause> = BTreeMap::new();
        let mut steps: [BTreeMap<BrokerId, TakeCuts>; 3] = Default::default();
        for topic in image.topics() {
            for (id, state) in partitions_of(topic).zip(&topic.partitions) {
                if state.leader == BrokerId::NONE {
                    return Err(self.offline(id));
                }
                let pause = pauses.entry(state.leader).or_default();
                pause.attempt = attempt;
                let step = match &*topic.name {
                    TRANSACTIONS_TOPIC => {
                        pause.coordinated.push(id.partition);
                        continue;
                    }
                    OFFSETS_TOPIC | SHARE_STATE_TOPIC | RULE_OFFSETS_TOPIC => 0,
                    name if is_internal(name) => 1,
                    _ => 2,
                };
                steps[step].entry(state.leader).or_default().0.push(id);
            }
        }
        let resumes: BTreeMap<BrokerId, Resume> =
            pauses.keys().map(|node| (*node, Resume(attempt))).collect();
        let taken = async {
            self.on_nodes(&pauses).await?;
            let mut cuts = Vec::new();
            for step in &steps {
                let found = self.on_nodes(step).await?;
                cuts.extend(found.into_iter().flatten());
            }
            Ok::<Vec<Cut>, Error>(cuts)
        };
        let taken = taken.await;
        let resumed = self.on_nodes(&resumes).await;
        let mut cuts = taken?;
        resumed?;
        self.confirm_controller().await?;
        if saved_records(&self.quorum.image(), true) != saved_records(image, true) {
            return Err(unavailable(
                "the metadata changed during the checkpoint; the node retries".to_owned(),
            ));
        }
        cuts.retain(|cut| cut.end > Offset::ZERO);
        Ok(cuts)
    }

    async fn on_nodes<C: Call>(
        &self,
        calls: &BTreeMap<BrokerId, C>,
    ) -> Result<Vec<C::Answer>, Failure> {
        let mut running = Vec::new();
        for (node, call) in calls {
            running.push(self.at_node(*node, call));
        }
        join_all(running).await.into_iter().collect()
    }

    /// Lets commits continue. Returns whether they have waited for `attempt` until now.
    fn end_pause(&self, attempt: u64) -> bool {
        let mut pause = self.0.backup.pause.lock();
        pause.take_if(|(holder, _)| *holder == attempt).is_some()
    }
}

/// Pauses the commits and the compaction of a node.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Pause {
    attempt: u64,
    /// Partitions of the transactions topic that the node leads.
    coordinated: Vec<PartitionIndex>,
}

impl Call for Pause {
    const API: u16 = 433;
    const IS_REPEATABLE: bool = false;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        let attempt = self.attempt;
        let guard = tokio::select! {
            biased;
            guard = node.coordinator.pause_commits(&self.coordinated) => guard,
            () = node.runtime.clock.sleep(SETTLE_TIMEOUT) => return Err(too_slow(node)),
        };
        *node.0.backup.pause.lock() = Some((attempt, guard));
        node.partitions.hold_compaction(attempt, STORE_TIMEOUT);
        let owned = node.clone();
        node.runtime
            .tasks
            .spawn_until_stopped("pause of commits", async move {
                owned.runtime.clock.sleep(PAUSE_TIMEOUT).await;
                owned.end_pause(attempt);
            });
        Ok(())
    }
}

/// Ends the pause of commits. Fails if it has ended by itself.
#[derive(Serialize, Deserialize)]
pub(crate) struct Resume(u64);

impl Call for Resume {
    const API: u16 = 434;
    const IS_REPEATABLE: bool = false;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Answer = ();

    async fn run(&self, node: &Router) -> Result<(), Failure> {
        node.end_pause(self.0)
            .then_some(())
            .ok_or_else(|| too_slow(node))
    }
}

fn too_slow(node: &Router) -> Failure {
    Failure::Failed(unavailable(format!(
        "node {} could not pause its transactions in time; the node retries: check `millstream cluster status`",
        node.quorum.node_id()
    )))
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct TakeCuts(Vec<TopicPartition>);

impl Call for TakeCuts {
    const API: u16 = 435;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Answer = Vec<Cut>;

    async fn run(&self, node: &Router) -> Result<Vec<Cut>, Failure> {
        self.0.iter().map(|id| cut_of(node, *id)).collect()
    }
}

fn cut_of(node: &Router, partition: TopicPartition) -> Result<Cut, Failure> {
    let handle = node.led(partition)?;
    let bounds = handle.bounds();
    // The high watermark of a new leader can be below committed records, so the cut is at the log
    // end.
    let (end, open) = handle.open_transactions();
    let open = open.iter().map(|entry| OpenTransaction {
        producer: entry.producer_id,
        epoch: entry.epoch,
        first: entry.current_txn_first_offset,
    });
    Ok(Cut {
        partition,
        leader_epoch: bounds.leader_epoch,
        log_start: bounds.log_start,
        end,
        bytes: handle.size(),
        has_remote_storage: handle.config().remote_storage_enable,
        open: open.collect(),
    })
}
