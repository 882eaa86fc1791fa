//! Requests to the transaction coordinator from clients, from partitions that transactions write
//! to, and from administrators.

use crate::config::ADD_RETRY_MAX;
use crate::error::Error;
use crate::handle::Handle;
use crate::port::{CoordinatorLog, MarkerError};
use crate::remote::calls::JoinTransaction;
use crate::reserved;
use crate::shard::TransactionalWrite;
use millstream_group::{ByTopic, CommitRequest, PartitionResult, Producer};
use millstream_txn::{
    AddRequest, Effects, EndRequest, Error as TxnError, Identity, InitRequest, ListFilter, Marker,
    NO_SEQUENCE, Now, Outcome, Partition, Shard, Transaction, VerificationRequest, Version, Waiter,
};
use millstream_types::internal_topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use millstream_types::{ErrorKind, LeaderEpoch, PartitionIndex, ProducerId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedRwLockWriteGuard;

const SETTLE_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Transactional producer of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionalProducer {
    /// Transactional id.
    pub id: String,
    /// Producer id and epoch, according to the request.
    pub identity: Identity,
    /// Transaction version of the client.
    pub version: Version,
}

impl Handle {
    /// Starts to lead partition `index` of `__transaction_state`. Its transactions are available
    /// after `log` is loaded.
    pub fn txn_elected(&self, index: PartitionIndex, log: Arc<dyn CoordinatorLog>) {
        self.inner.transactions.elected(index, log);
    }

    /// Stops leading partition `index` of `__transaction_state`. Waiting requests get
    /// NOT_COORDINATOR.
    pub fn txn_resigned(&self, index: PartitionIndex) {
        self.inner.transactions.resigned(index);
    }

    /// Returns whether this node has taken over partition `index` of `__transaction_state`. This
    /// happens shortly after the metadata name it as the leader.
    #[must_use]
    pub fn txn_coordinates(&self, index: PartitionIndex) -> bool {
        self.inner.transactions.leads(index)
    }

    /// Partition of `__transaction_state` whose leader coordinates `id` (FindCoordinator). Creates
    /// the topic if it does not exist.
    ///
    /// # Errors
    /// `Controller` if the topic could not be created.
    pub async fn txn_partition_of(&self, id: &str) -> Result<PartitionIndex, Error> {
        self.inner.transactions.partition_of(id).await
    }

    /// InitProducerId with a transactional id. `expected` is the current identity of a client that
    /// recovers from an error.
    ///
    /// # Errors
    /// The same as in Kafka. After `ConcurrentTransactions` the client retries. Aborting an open
    /// transaction also returns this error.
    pub async fn init_transactional(
        &self,
        id: &str,
        timeout_ms: i32,
        expected: Option<Identity>,
    ) -> Result<Identity, Error> {
        reserved::check_transactional_id(id)?;
        self.init_unchecked(id, timeout_ms, expected).await
    }

    pub(crate) async fn init_unchecked(
        &self,
        id: &str,
        timeout_ms: i32,
        expected: Option<Identity>,
    ) -> Result<Identity, Error> {
        let mut request = InitRequest {
            id: id.to_owned(),
            timeout_ms,
            expected,
            fresh: None,
        };
        let has_client_id = |known: Transaction| !known.producer.is_own();
        if reserved::is_own(id) && self.describe_transaction(id).is_ok_and(has_client_id) {
            request.fresh = Some(self.fresh_id(id).await?);
        }
        loop {
            match self
                .decide(id, |shard, waiter, now| shard.init(&request, waiter, now))
                .await
            {
                Err(Error::Transaction(TxnError::IdsExhausted)) if request.fresh.is_none() => {
                    request.fresh = Some(self.fresh_id(id).await?);
                }
                answer => return answer,
            }
        }
    }

    async fn fresh_id(&self, id: &str) -> Result<ProducerId, Error> {
        let fresh = self.inner.producer_ids.next().await?;
        Ok(if reserved::is_own(id) {
            fresh.as_own()
        } else {
            fresh
        })
    }

    /// Checks that this node coordinates the transactional id. AddOffsetsToTxn needs this before it
    /// creates the offsets topic.
    ///
    /// # Errors
    /// The id is not coordinated here.
    pub fn coordinates_transactions_of(&self, id: &str) -> Result<(), Error> {
        self.inner.transactions.slot_of(id).map(|_| ())
    }

    /// AddPartitionsToTxn and AddOffsetsToTxn.
    ///
    /// # Errors
    /// The same as in Kafka.
    pub async fn add_partitions(
        &self,
        transactional_producer: &TransactionalProducer,
        partitions: BTreeSet<Partition>,
    ) -> Result<(), Error> {
        let TransactionalProducer {
            id,
            identity,
            version,
        } = transactional_producer.clone();
        let request = AddRequest {
            id,
            identity,
            partitions,
            version,
        };
        self.decide(&transactional_producer.id, |shard, waiter, now| {
            shard.add(&request, waiter, now)
        })
        .await
        .map(|_| ())
    }

    /// Subset of `partitions` that belongs to the open transaction.
    ///
    /// # Errors
    /// The same as in Kafka.
    pub fn added_partitions(
        &self,
        transactional_producer: &TransactionalProducer,
        partitions: &BTreeSet<Partition>,
    ) -> Result<BTreeSet<Partition>, Error> {
        let TransactionalProducer { id, identity, .. } = transactional_producer;
        check_id(id)?;
        Ok(self
            .inner
            .transactions
            .slot_of(id)?
            .query(id, |shard, _| shard.verify(id, *identity, partitions))??)
    }

    /// Verifies partitions before their first write in a transaction. Adds the partitions if the
    /// client relies on brokers to add them (KIP-890); otherwise checks that the client has added
    /// them. Waits briefly for the end of the previous transaction. The coordinator can be on any
    /// node.
    ///
    /// # Errors
    /// The same as in Kafka, and `NotAdded`.
    pub async fn join_transaction(
        &self,
        transactional_producer: &TransactionalProducer,
        partitions: &BTreeSet<Partition>,
    ) -> Result<(), Error> {
        let id = &transactional_producer.id;
        check_id(id)?;
        let Some(target) = self.inner.transactions.remote_coordinator(id) else {
            return self.join_here(transactional_producer, partitions).await;
        };
        let request = |_| JoinTransaction(transactional_producer.clone(), partitions.clone());
        Box::pin(self.inner.remote.call(target, request)).await
    }

    pub(crate) async fn join_here(
        &self,
        transactional_producer: &TransactionalProducer,
        partitions: &BTreeSet<Partition>,
    ) -> Result<(), Error> {
        self.retry_while_concurrent(&transactional_producer.id, ADD_RETRY_MAX, || {
            self.try_join(transactional_producer, partitions)
        })
        .await
    }

    pub(crate) async fn try_join(
        &self,
        transactional_producer: &TransactionalProducer,
        partitions: &BTreeSet<Partition>,
    ) -> Result<(), Error> {
        match transactional_producer.version {
            Version::EpochBump => {
                self.add_partitions(transactional_producer, partitions.clone())
                    .await
            }
            Version::Classic => {
                let id = &transactional_producer.id;
                let index = self.inner.transactions.slot_of(id)?.index();
                match self.check_added(transactional_producer, partitions) {
                    Err(Error::Transaction(error)) => Err(self.confirm(id, index, error).await),
                    checked => checked,
                }
            }
        }
    }

    fn check_added(
        &self,
        transactional_producer: &TransactionalProducer,
        partitions: &BTreeSet<Partition>,
    ) -> Result<(), Error> {
        let added = self.added_partitions(transactional_producer, partitions)?;
        partitions
            .iter()
            .find(|partition| !added.contains(partition))
            .map_or(Ok(()), |Partition { topic, index }| {
                let id = transactional_producer.id.clone();
                Err(TxnError::NotAdded {
                    id,
                    topic: topic.clone(),
                    partition: *index,
                }
                .into())
            })
    }

    /// EndTxn. Returns the identity for the next transaction after the decision is stored. The
    /// markers are written afterwards.
    ///
    /// # Errors
    /// The same as in Kafka.
    pub async fn end_transaction(
        &self,
        transactional_producer: &TransactionalProducer,
        outcome: Outcome,
    ) -> Result<Identity, Error> {
        let TransactionalProducer {
            id,
            identity,
            version,
        } = transactional_producer.clone();
        let chains = reserved::is_chained(&id);
        let end = if chains {
            Shard::end_chained
        } else {
            Shard::end
        };
        let _ending = self.inner.endings.read().await;
        let mut request = EndRequest {
            id,
            identity,
            outcome,
            version,
            fresh: None,
        };
        if reserved::is_own(&request.id) && !identity.producer.is_own() {
            request.fresh = Some(self.fresh_id(&request.id).await?);
        }
        loop {
            match self
                .decide(&transactional_producer.id, |shard, waiter, now| {
                    end(shard, &request, waiter, now)
                })
                .await
            {
                Err(Error::Transaction(TxnError::IdsExhausted)) if request.fresh.is_none() => {
                    request.fresh = Some(self.fresh_id(&request.id).await?);
                }
                answer => return answer,
            }
        }
    }

    /// Makes EndTxn wait until the guard is dropped. Returns when every commit in these partitions
    /// of `__transaction_state` has all its markers, so the caller needs a time limit. It does not
    /// wait for markers in the `stalled` partitions, which are given by topic name and index.
    pub async fn pause_commits(
        &self,
        led: &[PartitionIndex],
        stalled: &BTreeSet<(String, i32)>,
    ) -> OwnedRwLockWriteGuard<()> {
        let is_stalled = |one: &Partition| stalled.contains(&(one.topic.clone(), one.index));
        let guard = self.inner.endings.clone().write_owned().await;
        let is_settled = |index: &PartitionIndex| {
            self.inner.transactions.slot(*index).is_some_and(|slot| {
                let found = slot.query_unless_damaged(|shard, _| shard.is_committing(is_stalled));
                matches!(found, Ok(None | Some(false)))
            })
        };
        while !led.iter().all(is_settled) {
            self.inner.runtime.clock.sleep(SETTLE_POLL_INTERVAL).await;
        }
        guard
    }

    /// Takes further producer ids from a new block, because restored records may have the present
    /// ones.
    pub fn discard_producer_ids(&self) {
        self.inner.producer_ids.discard();
    }

    /// TxnOffsetCommit. The offsets take effect when the transaction commits. Returns after they
    /// are stored.
    ///
    /// # Errors
    /// Those of Kafka for groups and for transactions. `GroupIdNotFound` becomes
    /// ILLEGAL_GENERATION.
    pub async fn commit_in_transaction(
        &self,
        transactional_producer: &TransactionalProducer,
        request: CommitRequest,
    ) -> Result<Vec<ByTopic<PartitionResult>>, Error> {
        reserved::check_group(&request.group)?;
        self.commit_in_transaction_unchecked(transactional_producer, request)
            .await
    }

    pub(crate) async fn commit_in_transaction_unchecked(
        &self,
        transactional_producer: &TransactionalProducer,
        request: CommitRequest,
    ) -> Result<Vec<ByTopic<PartitionResult>>, Error> {
        let group = request.group.clone();
        let (slot, log) = self.inner.groups.slot_and_log_of(&group)?;
        let Identity { producer, epoch } = transactional_producer.identity;
        let bumps = transactional_producer.version.bumps();
        let guard = log.verify(&VerificationRequest {
            producer,
            epoch,
            first_sequence: NO_SEQUENCE,
            bumps,
        })?;
        if guard.is_some() {
            let partition = Partition {
                topic: OFFSETS_TOPIC.to_owned(),
                index: slot.index().0,
            };
            self.join_transaction(transactional_producer, &[partition].into_iter().collect())
                .await?;
        }
        let producer = Producer {
            id: producer,
            epoch,
        };
        let transactional = Some(TransactionalWrite::Offsets(producer, guard));
        let receiver = slot.begin_transactional(&group, transactional, |shard, waiter, now| {
            shard.commit_in_transaction(request, producer, waiter, now)
        })?;
        self.offsets_reply(&group, receiver).await
    }

    /// WriteTxnMarkers, for one partition of this node: from an operator who ends a hanging
    /// transaction.
    ///
    /// # Errors
    /// The variant tells whether to retry.
    pub async fn write_marker(
        &self,
        partition: &Partition,
        marker: &Marker,
        version: Version,
    ) -> Result<(), MarkerError> {
        self.inner
            .markers
            .mark(partition, LeaderEpoch::NONE, marker, version)?
            .await
    }

    /// DescribeTransactions, for one id.
    ///
    /// # Errors
    /// `TransactionalIdNotFound`, or an error that the id is not served here.
    pub fn describe_transaction(&self, id: &str) -> Result<Transaction, Error> {
        check_id(id)?;
        Ok(self
            .inner
            .transactions
            .slot_of(id)?
            .query(id, |shard, _| shard.describe(id).cloned())??)
    }

    /// ListTransactions: transactions that this node coordinates, by id. Those in damaged
    /// partitions are left out.
    ///
    /// # Errors
    /// `TxnLoadInProgress` while any partition is loading, because clients would take a partial
    /// list for the complete one.
    pub fn list_transactions(
        &self,
        filter: &ListFilter,
    ) -> Result<Vec<(Arc<str>, Transaction)>, Error> {
        let mut listed = Vec::new();
        for slot in self.inner.transactions.slots() {
            let found = slot.query_unless_damaged(|shard, now| {
                let found = shard.list(filter, now.wall);
                found
                    .into_iter()
                    .map(|(id, transaction)| (id, transaction.clone()))
                    .collect::<Vec<_>>()
            })?;
            listed.extend(found.unwrap_or_default());
        }
        listed.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        Ok(listed)
    }

    async fn decide(
        &self,
        id: &str,
        decide: impl FnOnce(&mut Shard, Waiter, Now) -> Effects,
    ) -> Result<Identity, Error> {
        check_id(id)?;
        let slot = self.inner.transactions.slot_of(id)?;
        let receiver = slot.begin(id, decide)?;
        // The slot was unloaded while the request was waiting.
        let answer = receiver
            .await
            .map_err(|_| TxnError::NotCoordinator { id: id.to_owned() })?;
        match answer {
            Ok(identity) => Ok(identity),
            Err(error) => Err(self.confirm(id, slot.index(), error).await),
        }
    }

    /// Turns an error that ends a producer or its transaction into NOT_COORDINATOR, unless a
    /// majority confirms that this node still leads the partition `index`. A deposed coordinator
    /// lacks the epochs and partitions that its successor has granted.
    async fn confirm(&self, id: &str, index: PartitionIndex, error: TxnError) -> Error {
        let is_final = matches!(error.kind(), ErrorKind::Fenced | ErrorKind::Conflict)
            && !matches!(error, TxnError::ConcurrentTransactions { .. });
        if !is_final {
            return error.into();
        }
        let nodes = &self.inner.remote.nodes;
        let before = nodes.leader(TRANSACTIONS_TOPIC, index);
        let is_confirmed = before.is_none_or(|leader| leader.node == nodes.local())
            && nodes.catch_up().await.is_ok()
            && nodes.leader(TRANSACTIONS_TOPIC, index) == before;
        if is_confirmed {
            error.into()
        } else {
            TxnError::NotCoordinator { id: id.to_owned() }.into()
        }
    }
}

fn check_id(id: &str) -> Result<(), Error> {
    if id.is_empty() {
        Err(TxnError::EmptyTransactionalId.into())
    } else {
        Ok(())
    }
}
