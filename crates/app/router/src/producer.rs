//! A transactional producer inside the node. It follows the same rules as a client's producer.
//!
//! A transaction waits for the disks three times: for its records and offsets, for its decision, and
//! for its markers. So an append returns when the leader has written it, and the commit *settles*
//! each partition: it checks that the present leader has all batches, and waits for its replicas.

use crate::Router;
use crate::appends::{Append, InTransaction, Settle};
use crate::conditional_appends::ConditionalAppend;
use crate::error::coordinator_error;
use crate::offsets::Commit;
use async_trait::async_trait;
use futures::future::try_join_all;
use millstream_coordinator::TransactionalProducer;
use millstream_coordinator::group::CommitRequest;
use millstream_metadata::features::LEVEL_OF_SYNCS;
use millstream_record::{BatchBuilder, Columns};
use millstream_task::{CommittedOffset, Error, Producer};
use millstream_txn::{Identity, Version, last_sequence, next_sequence};
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Owner of a transactional id. Every transaction ends with a new producer epoch, so each one
/// starts at sequence 0.
pub(crate) struct LogProducer {
    log: Router,
    id: String,
    current: Mutex<ProducerState>,
}

struct ProducerState {
    identity: Identity,
    sequences: BTreeMap<TopicPartition, Sequence>,
}

/// Next sequence number of a partition. The lock is held during an append, so that batches arrive
/// in sequence order.
type Sequence = Arc<tokio::sync::Mutex<i32>>;

impl LogProducer {
    /// Fences the previous owner of the id and aborts its open transaction.
    pub async fn take_over(log: Router, id: String, timeout: Duration) -> Result<Self, Error> {
        let timeout_ms = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
        let identity = log
            .coordinator
            .init_as_admin(&id, timeout_ms)
            .await
            .map_err(|error| coordinator_error(&error))?;
        Ok(Self {
            log,
            id,
            current: Mutex::new(ProducerState {
                identity,
                sequences: BTreeMap::new(),
            }),
        })
    }

    fn transactional_producer(&self) -> TransactionalProducer {
        TransactionalProducer {
            id: self.id.clone(),
            identity: self.current.lock().identity,
            version: Version::EpochBump,
        }
    }

    fn begin_next(&self, identity: Identity) {
        *self.current.lock() = ProducerState {
            identity,
            sequences: BTreeMap::new(),
        };
    }

    /// Returns whether all nodes know [`Settle`].
    fn is_upgraded(&self) -> bool {
        self.log.quorum.image().feature_level() >= LEVEL_OF_SYNCS
    }

    async fn settle(&self, partition: TopicPartition, next: Sequence) -> Result<(), Error> {
        let sequence = *next.lock().await;
        if sequence == 0 || !self.is_upgraded() {
            return Ok(());
        }
        let identity = self.current.lock().identity;
        let call = Settle {
            partition,
            identity,
            sequence,
        };
        match self.log.at_leader(partition, &call).await {
            // A deleted topic gets no marker either.
            Err(error) if error.kind == ErrorKind::NotFound => Ok(()),
            settled => settled,
        }
    }

    fn sequence_of(&self, partition: TopicPartition) -> Sequence {
        self.current
            .lock()
            .sequences
            .entry(partition)
            .or_default()
            .clone()
    }

    /// Returns the call that appends records from `sequence` on, and the sequence after them.
    fn call(
        &self,
        partition: TopicPartition,
        records: &Columns,
        sequence: i32,
    ) -> Result<(Append, i32), Error> {
        let Identity { producer, epoch } = self.current.lock().identity;
        let mut builder = BatchBuilder::new(self.log.codec(partition, records))
            .producer(producer, epoch, sequence)
            .transactional();
        builder.push_columns(&self.log.stamped(partition, records), 0..records.len());
        let batch = builder
            .build(Offset::ZERO, LeaderEpoch::NONE)
            .map_err(|error| Error::new(ErrorKind::Invalid, error.to_string()))?;
        let count = batch.last_offset_delta().saturating_add(1);
        let call = Append {
            partition,
            sender: self.log.sender()?,
            transaction: Some(InTransaction {
                id: self.id.clone(),
                producer,
                epoch,
                first_sequence: sequence,
                is_settled_later: self.is_upgraded(),
            }),
            batch: batch.into_bytes(),
        };
        Ok((call, next_sequence(last_sequence(sequence, count))))
    }
}

#[async_trait]
impl Producer for LogProducer {
    async fn append(&self, partition: TopicPartition, records: &Columns) -> Result<Offset, Error> {
        self.log.check_keys(partition, records)?;
        let next = self.sequence_of(partition);
        let mut sequence = next.lock().await;
        let (call, after) = self.call(partition, records, *sequence)?;
        let base_offset = call.send(&self.log).await?;
        *sequence = after;
        Ok(base_offset)
    }

    async fn append_unless_changed(
        &self,
        partition: TopicPartition,
        records: &Columns,
        seen: Offset,
    ) -> Result<bool, Error> {
        let next = self.sequence_of(partition);
        let mut sequence = next.lock().await;
        let (append, after) = self.call(partition, records, *sequence)?;
        let call = ConditionalAppend { append, seen };
        let is_written = self.log.at_leader(partition, &call).await?;
        if is_written {
            *sequence = after;
        }
        Ok(is_written)
    }

    async fn commit(&self, group: &str, offsets: &[CommittedOffset]) -> Result<(), Error> {
        let offsets = Commit::new(&self.log, group, offsets)?.by_topic();
        let request = CommitRequest::without_member(group, offsets);
        let producer = self.transactional_producer();
        let coordinator = &self.log.coordinator;
        let failed = |error| coordinator_error(&error);
        // The records are on their way to the disks meanwhile.
        let added = coordinator.add_offsets_as_admin(&producer, request);
        added.await.map_err(failed)?;
        let written = self.current.lock().sequences.clone().into_iter();
        try_join_all(written.map(|(partition, next)| self.settle(partition, next))).await?;
        let committed = coordinator.commit_transaction_as_admin(&producer);
        self.begin_next(committed.await.map_err(failed)?);
        Ok(())
    }
}
