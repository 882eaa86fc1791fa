//! Takes a consistent cut through all partitions.
//!
//! Commits wait meanwhile, so a transaction has all its markers below the cut or none. Positions
//! that are stored without a transaction are cut before the topics that they refer to.

use super::unavailable;
use crate::Backup;
use futures::future::join_all;
use millstream_metadata::Image;
use millstream_metadata::restore::saved_records;
use millstream_peer::{Api, Call};
use millstream_router::{Failure, REPORT_TIMEOUT, STORE_TIMEOUT, partitions_of};
use millstream_task::Error;
use millstream_tier::{Cut, OpenTransaction};
use millstream_types::internal_topics::{
    OFFSETS_TOPIC, RULE_OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC, is_internal,
};
use millstream_types::{BrokerId, Offset, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Longest wait for the commits that have begun.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which commits continue without a call of the controller.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct Cuts {
    /// Cuts of the partitions that have ever had a record.
    pub taken: Vec<Cut>,
    /// Partitions that can't be cut now.
    pub failed: BTreeMap<TopicPartition, Error>,
}

impl Backup {
    /// Cuts the partitions of `image`. Fails if the metadata changes meanwhile. Compaction stays on
    /// hold for `attempt`.
    pub(super) async fn cut(&self, image: &Image, attempt: u64) -> Result<Cuts, Error> {
        let mut pauses: BTreeMap<BrokerId, Pause> = BTreeMap::new();
        let mut steps: [BTreeMap<BrokerId, TakeCuts>; 3] = Default::default();
        let mut cuts = Cuts::default();
        let mut stalled = BTreeMap::new();
        for topic in image.topics() {
            for (id, state) in partitions_of(topic).zip(&topic.partitions) {
                if state.leader == BrokerId::NONE || state.isr.len() < topic.min_isr(state) {
                    stalled.insert(id, (topic.name.to_string(), id.partition.0));
                }
                if state.leader == BrokerId::NONE {
                    cuts.failed.insert(id, self.offline(id));
                    continue;
                }
                let pause = pauses.entry(state.leader).or_default();
                match step_of(&topic.name) {
                    Some(step) => steps[step].entry(state.leader).or_default().0.push(id),
                    None => pause.coordinated.push(id.partition),
                }
            }
        }
        for pause in pauses.values_mut() {
            pause.attempt = attempt;
            pause.stalled = stalled.values().cloned().collect();
        }
        let resumes: BTreeMap<BrokerId, Resume> =
            pauses.keys().map(|node| (*node, Resume(attempt))).collect();
        let taken = async {
            self.on_nodes(&pauses).await?;
            let mut all = Vec::new();
            for step in &steps {
                let found = self.on_nodes(step).await?;
                all.extend(found.into_iter().flatten());
            }
            Ok::<_, Error>(all)
        };
        let taken = taken.await;
        let resumed = self.on_nodes(&resumes).await;
        let taken = taken?;
        resumed?;
        self.confirm_controller().await?;
        if saved_records(&self.quorum.image(), true) != saved_records(image, true) {
            return Err(unavailable(
                "the metadata changed during the checkpoint; the node retries".to_owned(),
            ));
        }
        for (id, cut) in taken {
            match cut {
                // The other partitions of such a transaction may have its commit marker.
                Ok(cut) if stalled.contains_key(&id) && !cut.open.is_empty() => {
                    let name = self.name_of(id);
                    let message =
                        format!("{name}: too few replicas are in sync to end its transactions");
                    cuts.failed.insert(id, unavailable(message));
                }
                Ok(cut) => cuts.taken.extend((cut.end > Offset::ZERO).then_some(cut)),
                Err(error) => {
                    cuts.failed.insert(id, error);
                }
            }
        }
        Ok(cuts)
    }

    async fn on_nodes<C: Call<Service = Self>>(
        &self,
        calls: &BTreeMap<BrokerId, C>,
    ) -> Result<Vec<C::Answer>, Failure> {
        let mut running = Vec::new();
        for (node, call) in calls {
            running.push(self.at_node_with(self, *node, call));
        }
        join_all(running).await.into_iter().collect()
    }

    /// Lets commits continue. Returns whether they have waited for `attempt` until now.
    fn end_pause(&self, attempt: u64) -> bool {
        let mut pause = self.state.pause.lock();
        pause.take_if(|(holder, _)| *holder == attempt).is_some()
    }
}

/// Returns the step in which a topic is cut, or `None` for the transactions, which are not saved.
fn step_of(topic: &str) -> Option<usize> {
    match topic {
        TRANSACTIONS_TOPIC => None,
        // The positions of rules must not be ahead of their retries in another internal topic.
        OFFSETS_TOPIC | SHARE_STATE_TOPIC | RULE_OFFSETS_TOPIC => Some(0),
        _ if is_internal(topic) => Some(1),
        _ => Some(2),
    }
}

/// Pauses the commits and the compaction of a node.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Pause {
    attempt: u64,
    /// Partitions of the transactions topic that the node leads.
    coordinated: Vec<PartitionIndex>,
    /// Partitions that take no markers now, by topic name and index.
    stalled: BTreeSet<(String, i32)>,
}

impl Call for Pause {
    const API: Api = Api::Pause;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Backup;
    type Answer = ();

    async fn run(&self, node: &Backup) -> Result<(), Failure> {
        let attempt = self.attempt;
        let guard = tokio::select! {
            biased;
            guard = node.coordinator.pause_commits(&self.coordinated, &self.stalled) => guard,
            () = node.runtime.clock.sleep(SETTLE_TIMEOUT) => return Err(too_slow(node)),
        };
        *node.state.pause.lock() = Some((attempt, guard));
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
    const API: Api = Api::Resume;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Backup;
    type Answer = ();

    async fn run(&self, node: &Backup) -> Result<(), Failure> {
        node.end_pause(self.0)
            .then_some(())
            .ok_or_else(|| too_slow(node))
    }
}

fn too_slow(node: &Backup) -> Failure {
    Failure::Failed(unavailable(format!(
        "node {} could not pause its transactions in time; the node retries: check `millstream cluster status`",
        node.quorum.node_id()
    )))
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct TakeCuts(Vec<TopicPartition>);

impl Call for TakeCuts {
    const API: Api = Api::TakeCuts;
    const IS_REPEATABLE: bool = true;
    const TIMEOUT: Duration = REPORT_TIMEOUT;
    type Service = Backup;
    type Answer = Vec<(TopicPartition, Result<Cut, Error>)>;

    async fn run(&self, node: &Backup) -> Result<Self::Answer, Failure> {
        let cut = |id: &TopicPartition| (*id, cut_of(node, *id).map_err(Error::from));
        Ok(self.0.iter().map(cut).collect())
    }
}

fn cut_of(node: &Backup, partition: TopicPartition) -> Result<Cut, Failure> {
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
        swept_at: handle.log().swept_at(),
        has_remote_storage: handle.config().remote_storage_enable,
        open: open.collect(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_types::internal_topics::{RULE_RETRIES_TOPIC, SOURCE_POSITIONS_TOPIC};

    #[test]
    fn positions_are_cut_before_the_records_that_they_refer_to() {
        for (earlier, later) in [
            (OFFSETS_TOPIC, "orders"),
            (SHARE_STATE_TOPIC, "orders"),
            (SOURCE_POSITIONS_TOPIC, "orders"),
            (RULE_OFFSETS_TOPIC, RULE_RETRIES_TOPIC),
            (RULE_RETRIES_TOPIC, "__of_a_user"),
        ] {
            let steps = [earlier, later].map(|topic| step_of(topic).unwrap());
            assert!(steps[0] < steps[1], "{earlier} before {later}");
        }
    }

    #[test]
    fn transactions_are_not_cut() {
        assert_eq!(step_of(TRANSACTIONS_TOPIC), None);
    }
}
