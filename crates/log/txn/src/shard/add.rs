//! AddPartitionsToTxn, from clients and from brokers, and the verification of added partitions
//! (KIP-890).

use super::{Entry, Shard, concurrent};
use crate::Error;
use crate::effects::Effects;
use crate::request::AddRequest;
use crate::state::TransactionState;
use crate::transaction::{Identity, Partition};
use millstream_types::{Now, Waiter};
use std::collections::BTreeSet;

impl Shard {
    /// Adds partitions to the transaction of an id. The first partition begins the transaction.
    pub fn add(&mut self, request: &AddRequest, waiter: Waiter, now: Now) -> Effects {
        let (id, next) = match self.find(&request.id) {
            None => {
                let error = unknown(&request.id, request.identity);
                return Effects::answer(waiter, Err(error));
            }
            Some((id, entry)) => match entry.check_add(request) {
                Err(error) => return Effects::answer(waiter, Err(error)),
                Ok(()) if entry.has(&request.partitions) => {
                    return Effects::answer(waiter, Ok(request.identity));
                }
                Ok(()) => (
                    id,
                    entry.transaction.with_partitions(
                        &request.partitions,
                        request.version,
                        now.wall,
                    ),
                ),
            },
        };
        if self.is_in_chain(&id, &request.partitions)
            && let Some(entry) = self.entries.get_mut(&id)
        {
            entry.transaction = next;
            return Effects::answer(waiter, Ok(request.identity));
        }
        self.write(&id, Some(next), Some((waiter, Ok(request.identity))))
    }

    /// Returns whether the record of the id's last commit lets `partitions` join without another.
    fn is_in_chain(&self, id: &str, partitions: &BTreeSet<Partition>) -> bool {
        let entry = self.entries.get(id);
        !partitions.is_empty() && entry.is_some_and(|entry| partitions.is_subset(&entry.chained))
    }

    /// Returns those of `partitions` that are part of the id's open transaction.
    ///
    /// # Errors
    /// `InvalidProducerIdMapping`, `ProducerFenced`, `ConcurrentTransactions`.
    pub fn verify(
        &self,
        id: &str,
        identity: Identity,
        partitions: &BTreeSet<Partition>,
    ) -> Result<BTreeSet<Partition>, Error> {
        let (_, entry) = self.find(id).ok_or_else(|| unknown(id, identity))?;
        entry.check_identity(id, identity)?;
        match entry.transaction.outcome() {
            Some(_) => Err(concurrent(id)),
            None => Ok(entry
                .transaction
                .partitions
                .intersection(partitions)
                .cloned()
                .collect()),
        }
    }
}

impl Entry {
    fn check_add(&self, request: &AddRequest) -> Result<(), Error> {
        // Like Kafka 4.3, check this before the client's identity.
        if self.is_busy() || self.transaction.outcome().is_some() {
            return Err(concurrent(&request.id));
        }
        self.check_identity(&request.id, request.identity)
    }

    fn has(&self, partitions: &BTreeSet<Partition>) -> bool {
        self.transaction.state == TransactionState::Ongoing
            && partitions.is_subset(&self.transaction.partitions)
    }

    /// Checks that the request comes from the current producer of the id.
    pub(super) fn check_identity(&self, id: &str, identity: Identity) -> Result<(), Error> {
        if self.transaction.producer != identity.producer {
            return Err(unknown(id, identity));
        }
        if self.transaction.epoch != identity.epoch {
            return Err(Error::ProducerFenced {
                sent: identity.epoch,
                current: self.transaction.epoch,
            });
        }
        Ok(())
    }
}

pub(super) fn unknown(id: &str, identity: Identity) -> Error {
    Error::InvalidProducerIdMapping {
        id: id.to_owned(),
        sent: identity.producer,
    }
}
