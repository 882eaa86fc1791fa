//! Shard of transactions. None of its writes needs its own append.

use super::{QueuedWrite, Refusal, Shard, ShardEffects, Unavailable};
use crate::error::Error;
use crate::port::{CoordinatorLog, LogError};
use async_trait::async_trait;
use millstream_record::StoredRecord;
use millstream_txn::{
    Change, Config, Effects, Ending, Reply, Shard as Transactions, Write, WriteError,
};
use millstream_types::internal_topics::TRANSACTIONS_TOPIC;
use millstream_types::{LeaderEpoch, Now, ProducerId, Ticket, TimestampMs};
use std::convert::Infallible;
use std::fmt::Display;

impl QueuedWrite for Write {
    fn ticket(&self) -> Ticket {
        self.ticket
    }

    fn records(&self) -> &[StoredRecord] {
        std::slice::from_ref(&self.record)
    }

    fn is_transactional(&self) -> bool {
        false
    }
}

impl From<Refusal> for WriteError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::TooLarge => Self::TooLarge,
            Refusal::NotAvailable => Self::NotAvailable,
        }
    }
}

#[async_trait]
impl Shard for Transactions {
    const TOPIC: &'static str = TRANSACTIONS_TOPIC;
    const ENTRY_NAME: &'static str = "transactional ids";

    type Config = Config;
    type Change = Change;
    type Effects = Effects;
    type Write = Write;
    type Reply = Reply;
    type WriteError = WriteError;
    type TransactionalWrite = Infallible;
    type Job = Ending;

    fn open(config: &Config, epoch: LeaderEpoch) -> Self {
        Self::new(*config, epoch.0)
    }

    fn decode(key: &[u8], value: Option<&[u8]>, _: TimestampMs) -> Result<Change, impl Display> {
        Change::decode(key, value)
    }

    fn replay(&mut self, change: Change) {
        Self::replay(self, change);
    }

    /// This topic has no transactional writes, so the record is applied like any other.
    fn replay_in_transaction(&mut self, _: ProducerId, change: Change) {
        Self::replay(self, change);
    }

    fn replay_end(&mut self, _: ProducerId, _: bool) {}

    fn count(&self) -> usize {
        self.len()
    }

    fn loaded(&mut self, now: Now) -> Effects {
        Self::loaded(self, now)
    }

    fn unload(&mut self, _: Now) -> Effects {
        Self::unload(self)
    }

    fn postpone_expiry(&mut self, now: Now) {
        Self::postpone_expiry(self, now);
    }

    fn tick(&mut self, now: Now) -> Effects {
        Self::tick(self, now)
    }

    fn next_deadline(&self) -> u64 {
        Self::next_deadline(self)
    }

    fn written(&mut self, ticket: Ticket, outcome: Result<(), WriteError>, now: Now) -> Effects {
        Self::written(self, ticket, outcome, now)
    }

    fn transactional_written(
        &mut self,
        transactional: Infallible,
        _: Ticket,
        _: Result<(), WriteError>,
        _: Now,
    ) -> Effects {
        match transactional {}
    }

    fn split_effects(effects: Effects) -> ShardEffects<Self> {
        let Effects {
            writes,
            replies,
            endings,
        } = effects;
        ShardEffects {
            writes,
            replies,
            jobs: endings,
        }
    }

    fn unavailable(name: &str, why: Unavailable) -> Error {
        let id = name.to_owned();
        match why {
            Unavailable::NoTopic => Error::NoTransactionsTopic { id },
            Unavailable::NotLed(partition) => Error::NotTxnCoordinator { id, partition },
            Unavailable::Loading(partition) => Error::TxnLoadInProgress { id, partition },
        }
    }

    #[expect(unreachable_code, reason = "the type of `transactional` has no value")]
    async fn append_transactional(
        _: &dyn CoordinatorLog,
        _: &Write,
        transactional: Infallible,
        _: TimestampMs,
    ) -> Result<(), LogError> {
        match transactional {}
    }
}
