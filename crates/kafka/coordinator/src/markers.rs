//! Writes the markers at the end of a transaction, with retries until each partition has its
//! marker.

use crate::config::{MARKER_BACKOFF, MARKER_BACKOFF_MAX};
use crate::led_partitions::LedPartitions;
use crate::partitioner::OFFSETS_TOPIC;
use crate::port::{CoordinatorLog, MarkerError, Participants};
use crate::reserved;
use crate::shard::{JobRunner, TransactionalWrite};
use crate::slot::Slot;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use millstream_group::{Producer, Reply, WriteError};
use millstream_runtime::Clock;
use millstream_txn::{Ending, Marker, Partition, Shard, Version};
use millstream_types::PartitionIndex;
use std::sync::Arc;

/// Writes markers to all partitions. A marker for the offsets topic goes through the queue of its
/// group shard, so that the shard knows all earlier offsets when the transaction ends.
#[derive(Clone)]
pub(crate) struct Markers {
    pub(crate) groups: Arc<LedPartitions<millstream_group::Shard>>,
    pub(crate) participants: Arc<dyn Participants>,
}

impl Markers {
    pub(crate) async fn mark(
        &self,
        partition: &Partition,
        marker: &Marker,
        version: Version,
    ) -> Result<(), MarkerError> {
        if partition.topic == OFFSETS_TOPIC {
            self.write_offsets_marker(PartitionIndex(partition.index), marker, version)
                .await
        } else {
            self.participants.mark(partition, marker, version).await
        }
    }

    async fn write_offsets_marker(
        &self,
        index: PartitionIndex,
        marker: &Marker,
        version: Version,
    ) -> Result<(), MarkerError> {
        let retry =
            |why: &str| MarkerError::Retry(format!("partition {index} of {OFFSETS_TOPIC}: {why}"));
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
        match receiver.map_err(|error| retry(&error.to_string()))?.await {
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
        }
    }

    /// Writes the marker to every partition of a transaction, and reports each success to the slot.
    async fn end(
        self,
        ending: Ending,
        slot: Arc<Slot<Shard>>,
        log: Arc<dyn CoordinatorLog>,
        clock: Arc<dyn Clock>,
    ) {
        // A marker that outlives its decision would commit only a part of the transaction.
        while reserved::is_durable(&ending.id)
            && let Err(error) = log.sync().await
        {
            tracing::warn!(transactional_id = %ending.id, %error, "could not sync the outcome of a transaction; trying again");
            clock.sleep(MARKER_BACKOFF_MAX).await;
        }
        let marking = ending
            .partitions
            .iter()
            .map(|partition| self.end_one(&ending, partition, &slot, &*clock));
        join_all(marking).await;
    }

    async fn end_one(
        &self,
        ending: &Ending,
        partition: &Partition,
        slot: &Slot<Shard>,
        clock: &dyn Clock,
    ) {
        let Ending {
            id,
            marker,
            version,
            ..
        } = ending;
        let Partition { topic, index } = partition;
        let mut backoff = MARKER_BACKOFF;
        loop {
            let mut marked = self.mark(partition, marker, *version).await;
            if marked.is_ok() && reserved::is_durable(id) {
                marked = self.participants.sync(partition).await;
            }
            match marked {
                Ok(()) => {
                    slot.decide(|shard, now| shard.marked(id, marker, partition, now));
                    slot.wake.notify_one();
                    return;
                }
                Err(MarkerError::Refused(why) | MarkerError::Superseded(why)) => {
                    tracing::error!(transactional_id = %id, topic, partition = index, why, "a partition rejected a transaction marker; the coordinator gives up on this partition");
                    return;
                }
                Err(MarkerError::Retry(why)) => {
                    tracing::warn!(transactional_id = %id, topic, partition = index, why, "could not write a transaction marker; trying again");
                }
            }
            clock.sleep(backoff).await;
            backoff = MARKER_BACKOFF_MAX.min(backoff * 2);
        }
    }
}

impl JobRunner<Shard> for Markers {
    fn run(
        &self,
        ending: Ending,
        slot: &Arc<Slot<Shard>>,
        log: &Arc<dyn CoordinatorLog>,
        clock: &Arc<dyn Clock>,
    ) -> BoxFuture<'static, ()> {
        self.clone()
            .end(ending, slot.clone(), log.clone(), clock.clone())
            .boxed()
    }
}
