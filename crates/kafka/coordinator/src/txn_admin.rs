//! Transaction requests from tasks of this node. Unlike requests from clients, they wait while the
//! previous transaction completes instead of returning an error, and they reach coordinators on
//! any node. The methods that end in `_here` run on the node of the coordinator.

use crate::config::{ADD_RETRY_BACKOFF, INTERNAL_WAIT};
use crate::error::Error;
use crate::handle::Handle;
use crate::remote::Stamp;
use crate::remote::calls::{
    AbortTransaction, CommitOffsets, CommitTransaction, InitProducer, JoinAsAdmin,
};
use crate::reserved;
use crate::transactions::TransactionalProducer;
use millstream_group::CommitRequest;
use millstream_txn::{Error as TxnError, Identity, Outcome, Partition, TransactionState};
use millstream_types::BrokerId;
use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

impl Handle {
    /// InitProducerId. Creates the topic if necessary, waits for the id to load, and waits until
    /// the open transaction of a previous producer has ended.
    ///
    /// # Errors
    /// As [`Handle::init_transactional`].
    pub async fn init_as_admin(&self, id: &str, timeout_ms: i32) -> Result<Identity, Error> {
        let request = |stamp: Stamp| InitProducer {
            sender: stamp.sender,
            id: id.to_owned(),
            timeout_ms,
        };
        let here = || self.init_here(self.nodes().local(), id, timeout_ms);
        self.inner.transactions.route(id, request, here).await
    }

    pub(crate) async fn init_here(
        &self,
        sender: BrokerId,
        id: &str,
        timeout_ms: i32,
    ) -> Result<Identity, Error> {
        self.retry_while_concurrent(id, INTERNAL_WAIT, || async {
            // The sender retries, because the metadata of this node may be the older ones.
            if !self.nodes().may_fence(sender, id) {
                let why = format!("node {sender} does not run the deployment of {id:?}");
                return Err(self.inner.remote.not_served(why));
            }
            self.init_unchecked(id, timeout_ms, None).await
        })
        .await
    }

    /// Aborts the open transaction of an id and fences its producer. Does nothing for an unknown
    /// id.
    ///
    /// # Errors
    /// As [`Handle::init_transactional`].
    pub async fn abort_as_admin(&self, id: &str) -> Result<(), Error> {
        if !self.inner.transactions.has_topic() {
            return Ok(());
        }
        let request = |stamp: Stamp| AbortTransaction {
            sender: stamp.sender,
            id: id.to_owned(),
        };
        let here = || self.abort_here(self.nodes().local(), id);
        self.inner.transactions.route(id, request, here).await
    }

    pub(crate) async fn abort_here(&self, sender: BrokerId, id: &str) -> Result<(), Error> {
        match self.describe_transaction(id) {
            Err(Error::Transaction(TxnError::TransactionalIdNotFound { .. })) => Ok(()),
            Err(error) => Err(error),
            Ok(known) => self
                .init_here(sender, id, known.timeout_ms)
                .await
                .map(|_| ()),
        }
    }

    /// Like [`Handle::join_transaction`], but waits longer for the end of the previous transaction.
    ///
    /// # Errors
    /// As [`Handle::join_transaction`].
    pub async fn join_as_admin(
        &self,
        transactional_producer: &TransactionalProducer,
        partitions: &BTreeSet<Partition>,
    ) -> Result<(), Error> {
        let id = &transactional_producer.id;
        let request = |_| JoinAsAdmin(transactional_producer.clone(), partitions.clone());
        let here = || self.join_as_admin_here(transactional_producer, partitions);
        self.inner.transactions.route(id, request, here).await
    }

    pub(crate) async fn join_as_admin_here(
        &self,
        transactional_producer: &TransactionalProducer,
        partitions: &BTreeSet<Partition>,
    ) -> Result<(), Error> {
        let id = &transactional_producer.id;
        self.retry_while_concurrent(id, INTERNAL_WAIT, || {
            self.try_join(transactional_producer, partitions)
        })
        .await
    }

    /// TxnOffsetCommit: adds offsets to the open transaction.
    ///
    /// # Errors
    /// As [`Handle::commit_in_transaction`], including the error of any partition.
    pub async fn add_offsets_as_admin(
        &self,
        transactional_producer: &TransactionalProducer,
        offsets: CommitRequest,
    ) -> Result<(), Error> {
        let id = &transactional_producer.id;
        let request = |_| CommitOffsets(transactional_producer.clone(), offsets.clone());
        let here = || self.commit_offsets_here(transactional_producer, offsets.clone());
        // A task without offsets has appended records, so its transaction has begun.
        if offsets.topics.is_empty() && reserved::is_chained(id) {
            return Ok(());
        }
        self.inner.groups.route(&offsets.group, request, here).await
    }

    /// EndTxn: commits the open transaction. Returns the identity for the next one after every
    /// partition has its marker, so that readers of committed records see the result. If the markers
    /// take too long, the transaction is committed nevertheless.
    ///
    /// # Errors
    /// As [`Handle::end_transaction`].
    pub async fn commit_transaction_as_admin(
        &self,
        transactional_producer: &TransactionalProducer,
    ) -> Result<Identity, Error> {
        let id = &transactional_producer.id;
        let request = |_| CommitTransaction(transactional_producer.clone());
        let here = || self.commit_here(transactional_producer);
        self.inner.transactions.route(id, request, here).await
    }

    pub(crate) async fn commit_offsets_here(
        &self,
        transactional_producer: &TransactionalProducer,
        offsets: CommitRequest,
    ) -> Result<(), Error> {
        let answers = self
            .commit_in_transaction_unchecked(transactional_producer, offsets)
            .await?;
        answers
            .into_iter()
            .flat_map(|topic| topic.partitions)
            .try_for_each(|partition| partition.result)?;
        Ok(())
    }

    pub(crate) async fn commit_here(
        &self,
        transactional_producer: &TransactionalProducer,
    ) -> Result<Identity, Error> {
        let id = &transactional_producer.id;
        let identity = self
            .retry_while_concurrent(id, INTERNAL_WAIT, || {
                self.end_transaction(transactional_producer, Outcome::Commit)
            })
            .await?;
        if let Err(error) = self
            .retry_while_concurrent(id, INTERNAL_WAIT, || async { self.check_ended(id) })
            .await
        {
            if error.is_coordinator_change() {
                // The repeated request waits for the markers at the next coordinator.
                return Err(error);
            }
            tracing::warn!(transactional_id = %id, %error, "a transaction is committed, but some partitions do not have its marker yet");
        }
        Ok(identity)
    }

    /// Returns `ConcurrentTransactions` while markers of a completed transaction are missing.
    fn check_ended(&self, id: &str) -> Result<(), Error> {
        match self.describe_transaction(id)?.state {
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => {
                Err(TxnError::ConcurrentTransactions { id: id.to_owned() }.into())
            }
            _ => Ok(()),
        }
    }

    /// Retries for up to `limit` while the previous transaction is completing.
    pub(crate) async fn retry_while_concurrent<T, F>(
        &self,
        id: &str,
        limit: Duration,
        mut attempt: impl FnMut() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let clock = &self.inner.runtime.clock;
        let started = clock.elapsed();
        loop {
            let slot = self.inner.transactions.slot_of(id)?;
            // Subscribe before the request, so that a change in between is not missed.
            let state_changed = slot.state_changed.notified();
            tokio::pin!(state_changed);
            state_changed.as_mut().enable();
            let answer = attempt().await;
            let is_busy = answer.as_ref().is_err_and(Error::is_concurrent);
            if !is_busy || clock.elapsed().saturating_sub(started) >= limit {
                return answer;
            }
            tokio::select! {
                biased;
                () = state_changed => {}
                () = clock.sleep(ADD_RETRY_BACKOFF) => {}
            }
        }
    }
}
