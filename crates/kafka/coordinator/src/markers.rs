//! Writes the markers at the end of a transaction, with retries until each partition has its
//! marker. Each attempt makes one call to every other node that leads some of the partitions.

use crate::config::MARKER_BACKOFF;
use crate::error::Error;
use crate::led_partitions::LedPartitions;
use crate::port::{CoordinatorLog, Leader, MarkerError, Marking, Participants};
use crate::remote::calls::RunStep;
use crate::remote::{Remote, Stamp, Target};
use crate::reserved;
use crate::shard::{JobRunner, TransactionalWrite};
use crate::slot::Slot;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use millstream_group::{Producer, Reply, WriteError};
use millstream_runtime::Clock;
use millstream_txn::{Ending, Marker, Partition, Shard, Version};
use millstream_types::internal_topics::OFFSETS_TOPIC;
use millstream_types::{BrokerId, LeaderEpoch, PartitionIndex};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Work for the leader of each partition in a transaction, in the form that nodes of 0.4 also send
/// and read. Their steps without a marker ask for a sync, which every append has made.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Step {
    marker: Option<(Marker, Version)>,
    syncs: bool,
}

/// A partition, and the epoch of its leader.
type Led = (Partition, LeaderEpoch);
type Outcome = Result<(), MarkerError>;

/// Writes markers to all partitions. A marker for the offsets topic goes through the queue of its
/// group shard, so that the shard knows all earlier offsets when the transaction ends.
#[derive(Clone)]
pub(crate) struct Markers {
    pub(crate) groups: Arc<LedPartitions<millstream_group::Shard>>,
    pub(crate) participants: Arc<dyn Participants>,
    pub(crate) remote: Arc<Remote>,
}

impl Markers {
    /// Queues a marker for a partition that this node leads.
    pub(crate) fn mark(
        &self,
        partition: &Partition,
        leader_epoch: LeaderEpoch,
        marker: &Marker,
        version: Version,
    ) -> Result<Marking, MarkerError> {
        if partition.topic == OFFSETS_TOPIC {
            self.mark_offsets(PartitionIndex(partition.index), marker, version)
        } else {
            self.participants
                .mark(partition, leader_epoch, marker, version)
        }
    }

    /// Runs a step once on the leaders of `partitions`. It succeeds for deleted partitions.
    async fn on_leaders(
        &self,
        step: Step,
        partitions: BTreeSet<Partition>,
    ) -> Vec<(Partition, Outcome)> {
        let nodes = &self.remote.nodes;
        let leader_of = |one: &Partition| nodes.leader(&one.topic, PartitionIndex(one.index));
        // Another node may have added a partition of a topic that is too new for this node.
        let deleted = if partitions.iter().any(|one| leader_of(one).is_none()) {
            nodes.catch_up().await.map_err(MarkerError::Retry)
        } else {
            Ok(())
        };
        let mut outcomes = Vec::with_capacity(partitions.len());
        let mut by_node: BTreeMap<BrokerId, Vec<Led>> = BTreeMap::new();
        for partition in partitions {
            match leader_of(&partition) {
                None => outcomes.push((partition, deleted.clone())),
                Some(Leader { node, .. }) if node == BrokerId::NONE => {
                    let why = "the partition has no leader".to_owned();
                    outcomes.push((partition, Err(MarkerError::Retry(why))));
                }
                Some(Leader { node, epoch }) => {
                    by_node.entry(node).or_default().push((partition, epoch))
                }
            }
        }
        let calls = by_node
            .iter()
            .map(|(node, led)| self.on_node(*node, step, led));
        let answers = join_all(calls).await;
        for (led, answer) in by_node.into_values().zip(answers) {
            outcomes.extend(led.into_iter().map(|(partition, _)| partition).zip(answer));
        }
        outcomes
    }

    /// Runs a step for the coordinator on another node. A producer can keep its epoch, so a late
    /// copy of a marker would end its next transaction.
    pub(crate) async fn serve(
        &self,
        stamp: Stamp,
        step: Step,
        led: &[Led],
    ) -> Result<Vec<Outcome>, Error> {
        let begin = || self.begin(step, led);
        let begun = match step.marker {
            Some((marker, _)) => self
                .remote
                .unless_overtaken(stamp, marker.producer.0, begin)?,
            None => begin(),
        };
        Ok(join_all(begun).await)
    }

    async fn on_node(&self, node: BrokerId, step: Step, led: &[Led]) -> Vec<Outcome> {
        let Some((first, epoch)) = led.first().filter(|_| node != self.remote.nodes.local()) else {
            return join_all(self.begin(step, led)).await;
        };
        let target = Target {
            topic: &first.topic,
            index: PartitionIndex(first.index),
            leader: Leader {
                node,
                epoch: *epoch,
            },
        };
        let request = |stamp| RunStep(stamp, step, led.to_vec());
        let answer = self.remote.call(target, request).await;
        answer.unwrap_or_else(|error| vec![Err(MarkerError::Retry(error.to_string())); led.len()])
    }

    /// Queues the markers of a step on this node. The futures complete the step.
    fn begin<'a>(&'a self, step: Step, led: &'a [Led]) -> Vec<BoxFuture<'a, Outcome>> {
        let begin_one = |(partition, epoch): &'a Led| {
            let index = PartitionIndex(partition.index);
            let queued = if self.remote.leads(&partition.topic, index, *epoch) {
                let mark = |(marker, version)| self.mark(partition, *epoch, &marker, version);
                step.marker.map(mark).transpose()
            } else {
                let why = format!("the node does not lead the partition in epoch {epoch}");
                Err(MarkerError::Retry(why))
            };
            let complete = async move {
                match queued? {
                    Some(marking) => marking.await,
                    None => Ok(()),
                }
            };
            complete.boxed()
        };
        led.iter().map(begin_one).collect()
    }

    fn mark_offsets(
        &self,
        index: PartitionIndex,
        marker: &Marker,
        version: Version,
    ) -> Result<Marking, MarkerError> {
        let retry = move |why: &str| {
            MarkerError::Retry(format!("partition {index} of {OFFSETS_TOPIC}: {why}"))
        };
        let slot = self
            .groups
            .slot(index)
            .ok_or_else(|| retry("this node does not lead it now"))?;
        let producer = Producer {
            id: marker.producer,
            epoch: marker.epoch,
        };
        let transactional = Some(TransactionalWrite::Marker(*marker, version));
        let receiver = slot.begin_transactional("", transactional, |shard, waiter, _| {
            shard.end_transaction(producer, waiter)
        });
        let receiver = receiver.map_err(|error| retry(&error.to_string()))?;
        let outcome = receiver.map(move |reply| match reply {
            Ok(Reply::Ended(Ok(()))) => Ok(()),
            Ok(Reply::Ended(Err(WriteError::CoordinatorFenced))) => Err(MarkerError::Superseded(
                format!("partition {index} of {OFFSETS_TOPIC} has seen a later coordinator"),
            )),
            Ok(Reply::Ended(Err(WriteError::ProducerFenced | WriteError::NotInTransaction))) => {
                Err(MarkerError::Refused(format!(
                    "partition {index} of {OFFSETS_TOPIC} has seen a newer epoch"
                )))
            }
            Ok(_) | Err(_) => Err(retry("the marker could not be written")),
        });
        Ok(outcome.boxed())
    }

    /// Writes the marker to every partition of a transaction, and reports each success to the slot.
    async fn end(self, ending: Ending, slot: Arc<Slot<Shard>>, clock: Arc<dyn Clock>) {
        let Ending {
            id,
            marker,
            version,
            partitions: mut left,
        } = ending;
        let step = Step {
            marker: Some((marker, version)),
            syncs: false,
        };
        let mut backoff = MARKER_BACKOFF;
        loop {
            for (partition, outcome) in self.on_leaders(step, std::mem::take(&mut left)).await {
                let Partition { topic, index } = &partition;
                match outcome {
                    Ok(()) => slot.decide(|shard, now| shard.marked(&id, &marker, &partition, now)),
                    // The partition has the marker, and records of the next transaction after it.
                    Err(MarkerError::Refused(_)) if reserved::is_chained(&id) => {
                        slot.decide(|shard, now| shard.marked(&id, &marker, &partition, now));
                    }
                    Err(MarkerError::Refused(why) | MarkerError::Superseded(why)) => {
                        tracing::error!(transactional_id = %id, topic, partition = index, why, "a partition rejected a transaction marker; the coordinator gives up on this partition");
                    }
                    Err(MarkerError::Retry(why)) => {
                        // A few retries are normal while a leader moves.
                        if backoff.is_at_max() {
                            tracing::warn!(transactional_id = %id, topic, partition = index, why, "could not write a transaction marker; trying again");
                        }
                        left.insert(partition);
                    }
                }
            }
            slot.wake.notify_one();
            slot.state_changed.notify_waiters();
            if left.is_empty() {
                return;
            }
            clock.sleep(backoff.next_delay()).await;
        }
    }
}

impl JobRunner<Shard> for Markers {
    fn run(
        &self,
        ending: Ending,
        slot: &Arc<Slot<Shard>>,
        _: &Arc<dyn CoordinatorLog>,
        clock: &Arc<dyn Clock>,
    ) -> BoxFuture<'static, ()> {
        self.clone()
            .end(ending, slot.clone(), clock.clone())
            .boxed()
    }
}
