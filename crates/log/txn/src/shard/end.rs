//! EndTxn. The outcome of a transaction is decided once and stored before any client or partition
//! learns it.
//!
//! With `transaction.version=2` the decision bumps the epoch, so that a repeated request (old
//! epoch) differs from a request to end the next transaction (new epoch).

use super::add::unknown;
use super::{Entry, Shard, concurrent};
use crate::Error;
use crate::effects::Effects;
use crate::marker::{Outcome, Version};
use crate::request::EndRequest;
use crate::state::TransactionState;
use crate::transaction::{Identity, is_exhausted};
use millstream_types::{Now, ProducerEpoch, ProducerId, Waiter};

/// Decision about an EndTxn request.
enum Decision {
    /// Store the outcome.
    Prepare,
    /// The transaction already ended with this outcome.
    Done,
}

impl Shard {
    /// Ends the transaction of an id. The answer follows after the outcome is stored and contains
    /// the producer id and epoch to continue with.
    pub fn end(&mut self, request: &EndRequest, waiter: Waiter, now: Now) -> Effects {
        self.decide_end(request, false, waiter, now)
    }

    /// Like [`Self::end`], for a producer that commits to the same partitions again and again. If it
    /// is idle after a change of the coordinator, its transaction timeout can fence it.
    pub fn end_chained(&mut self, request: &EndRequest, waiter: Waiter, now: Now) -> Effects {
        let chains = request.version.bumps() && request.outcome == Outcome::Commit;
        self.decide_end(request, chains, waiter, now)
    }

    fn decide_end(
        &mut self,
        request: &EndRequest,
        chains: bool,
        waiter: Waiter,
        now: Now,
    ) -> Effects {
        let Some((id, entry)) = self.find(&request.id) else {
            return Effects::answer(waiter, Err(unknown(&request.id, request.identity)));
        };
        let decision = match request.version {
            Version::Classic => entry.check_end(request),
            Version::EpochBump => entry.check_bumping_end(request),
        };
        let transaction = &entry.transaction;
        match decision {
            Err(error) => Effects::answer(waiter, Err(error)),
            Ok(Decision::Done) => Effects::answer(waiter, Ok(transaction.identity())),
            Ok(Decision::Prepare) => {
                let is_last = request.version.bumps()
                    && (is_exhausted(transaction.epoch) || transaction.becomes_own(request.fresh));
                if is_last && request.fresh.is_none() {
                    return Effects::answer(waiter, Err(Error::IdsExhausted));
                }
                let fresh = request.fresh.filter(|_| is_last);
                let mut next =
                    transaction.prepared(request.outcome, request.version, now.wall, fresh);
                next.is_chained = chains && !is_last;
                let after = next.identity_after();
                self.write(&id, Some(next), Some((waiter, Ok(after))))
            }
        }
    }
}

impl Entry {
    fn check_end(&self, request: &EndRequest) -> Result<Decision, Error> {
        self.check_identity(&request.id, request.identity)?;
        if self.is_busy() {
            return Err(concurrent(&request.id));
        }
        match (self.transaction.state, request.outcome) {
            (TransactionState::Ongoing, _) => Ok(Decision::Prepare),
            (TransactionState::CompleteCommit, Outcome::Commit)
            | (TransactionState::CompleteAbort, Outcome::Abort) => Ok(Decision::Done),
            (TransactionState::PrepareCommit, Outcome::Commit)
            | (TransactionState::PrepareAbort, Outcome::Abort) => Err(concurrent(&request.id)),
            _ => Err(self.invalid_transition(request)),
        }
    }

    fn check_bumping_end(&self, request: &EndRequest) -> Result<Decision, Error> {
        // Like Kafka 4.3, check this before the client's identity: the pending write may change the
        // identity.
        if self.is_busy() {
            return Err(concurrent(&request.id));
        }
        let Identity { producer, epoch } = request.identity;
        let current = self.transaction.epoch;
        // The client did not receive the answer that changed its producer id or epoch.
        let is_rotated = self.transaction.previous_producer == producer
            && (is_exhausted(epoch) || self.transaction.producer.is_own() != producer.is_own())
            && epoch.0 < i16::MAX
            && current == ProducerEpoch::FIRST;
        // No client ever receives the largest epoch. If the state has that epoch and no next
        // producer id, this client was fenced.
        let has_learned_epoch =
            current.0 < i16::MAX || self.transaction.next_producer != ProducerId::NONE;
        let is_bumped = epoch.0 < i16::MAX && current == epoch.next() && has_learned_epoch;
        if self.transaction.producer != producer && !is_rotated {
            return Err(unknown(&request.id, request.identity));
        }
        use TransactionState as S;
        if is_bumped && self.transaction.is_chained && request.outcome == Outcome::Commit {
            return Ok(Decision::Done);
        }
        let is_valid = match self.transaction.state {
            S::Ongoing | S::Empty | S::Dead | S::PrepareEpochFence => epoch == current,
            S::PrepareCommit | S::PrepareAbort => is_bumped,
            S::CompleteCommit | S::CompleteAbort => is_bumped || is_rotated || epoch == current,
        };
        if !is_valid {
            return Err(Error::ProducerFenced {
                sent: epoch,
                current,
            });
        }
        let is_again = is_bumped || is_rotated;
        match (self.transaction.state, request.outcome) {
            (S::Ongoing, _) => Ok(Decision::Prepare),
            (S::CompleteCommit, Outcome::Commit) | (S::CompleteAbort, Outcome::Abort)
                if is_again =>
            {
                Ok(Decision::Done)
            }
            (S::PrepareCommit, Outcome::Commit) | (S::PrepareAbort, Outcome::Abort) => {
                Err(concurrent(&request.id))
            }
            // A client can abort without knowing whether the transaction had begun.
            (S::CompleteCommit | S::CompleteAbort | S::Empty, Outcome::Abort) if !is_again => {
                Ok(Decision::Prepare)
            }
            _ => Err(self.invalid_transition(request)),
        }
    }

    fn invalid_transition(&self, request: &EndRequest) -> Error {
        let requested = match request.outcome {
            Outcome::Commit => "commit",
            Outcome::Abort => "abort",
        };
        Error::InvalidTxnState {
            id: request.id.clone(),
            state: self.transaction.state,
            requested,
        }
    }
}
