//! InitProducerId: a producer takes over its transactional id and fences the previous instance.

use super::{Entry, Shard, Step, concurrent};
use crate::Error;
use crate::effects::Effects;
use crate::marker::{Outcome, Version};
use crate::request::InitRequest;
use crate::state::TransactionState;
use crate::transaction::Transaction;
use millstream_types::{Now, Waiter};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Shard {
    /// Assigns the producer id of the transactional id with a new epoch. An open transaction is
    /// aborted first; the client gets `ConcurrentTransactions` and retries.
    pub fn init(&mut self, request: &InitRequest, waiter: Waiter, now: Now) -> Effects {
        if let Err(error) = self.check_init(request) {
            return Effects::answer(waiter, Err(error));
        }
        let Some((id, entry)) = self.find(&request.id) else {
            return self.create_id(request, waiter, now);
        };
        let next = match entry.after_init(request, now) {
            Ok(next) => next,
            Err(error) => return Effects::answer(waiter, Err(error)),
        };
        match next {
            Some(next) => {
                let identity = next.identity();
                self.write(&id, Some(next), Some((waiter, Ok(identity))))
            }
            None => self.fence(&id, Some(waiter), now),
        }
    }

    fn check_init(&self, request: &InitRequest) -> Result<(), Error> {
        if request.id.is_empty() {
            return Err(Error::EmptyTransactionalId);
        }
        let max_ms = self.config.timeout_ms_max;
        if request.timeout_ms <= 0 || request.timeout_ms > max_ms {
            return Err(Error::InvalidTransactionTimeout {
                sent_ms: request.timeout_ms,
                max_ms,
            });
        }
        Ok(())
    }

    fn create_id(&mut self, request: &InitRequest, waiter: Waiter, now: Now) -> Effects {
        let Some(producer) = request.fresh else {
            return Effects::answer(waiter, Err(Error::IdsExhausted));
        };
        let id: Arc<str> = request.id.as_str().into();
        let transaction = Transaction::new(producer, request.timeout_ms, now.wall);
        self.entries.insert(
            id.clone(),
            Entry {
                transaction,
                step: Step::Idle,
                chained: BTreeSet::new(),
            },
        );
        // The id has no epoch yet, so the second call initializes it.
        self.init(request, waiter, now)
    }

    /// Aborts the open transaction of `id` with a new epoch, which fences the producer under every
    /// `transaction.version`. The producer can continue by initializing again with its old epoch.
    /// `waiter` is told to retry.
    pub(super) fn fence(&mut self, id: &Arc<str>, waiter: Option<Waiter>, now: Now) -> Effects {
        let Some(entry) = self.entries.get(id) else {
            return Effects::default();
        };
        let next = entry
            .transaction
            .prepared(Outcome::Abort, Version::EpochBump, now.wall, None);
        self.write(
            id,
            Some(next),
            waiter.map(|waiter| (waiter, Err(concurrent(id)))),
        )
    }
}

impl Entry {
    /// State to write, or `None` if a transaction must be aborted first.
    fn after_init(&self, request: &InitRequest, now: Now) -> Result<Option<Transaction>, Error> {
        let transaction = &self.transaction;
        if self.is_busy() {
            return Err(concurrent(&request.id));
        }
        if let Some(expected) = request
            .expected
            .filter(|expected| !transaction.accepts_identity(*expected))
        {
            return Err(Error::ProducerFenced {
                sent: expected.epoch,
                current: transaction.epoch,
            });
        }
        match transaction.state {
            TransactionState::PrepareCommit | TransactionState::PrepareAbort => {
                Err(concurrent(&request.id))
            }
            TransactionState::Ongoing => Ok(None),
            TransactionState::Empty
            | TransactionState::CompleteCommit
            | TransactionState::CompleteAbort
            | TransactionState::Dead
            | TransactionState::PrepareEpochFence => transaction
                .initialized(
                    request.expected,
                    request.timeout_ms,
                    now.wall,
                    request.fresh,
                )
                .map(Some),
        }
    }
}
