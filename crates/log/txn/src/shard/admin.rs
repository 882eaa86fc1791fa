//! DescribeTransactions and ListTransactions.

use super::{Shard, Step};
use crate::Error;
use crate::request::ListFilter;
use crate::state::TransactionState;
use crate::transaction::{Partition, Transaction};
use millstream_types::TimestampMs;
use std::sync::Arc;

impl Shard {
    /// Describes one transactional id.
    ///
    /// # Errors
    /// `EmptyTransactionalId`, `TransactionalIdNotFound`.
    pub fn describe(&self, id: &str) -> Result<&Transaction, Error> {
        if id.is_empty() {
            return Err(Error::EmptyTransactionalId);
        }
        let found = self.entries.get(id).map(|entry| &entry.transaction);
        found.ok_or_else(|| Error::TransactionalIdNotFound { id: id.to_owned() })
    }

    /// Lists transactions, sorted by id.
    #[must_use]
    pub fn list(&self, filter: &ListFilter, now: TimestampMs) -> Vec<(Arc<str>, &Transaction)> {
        self.entries
            .iter()
            .map(|(id, entry)| (id.clone(), &entry.transaction))
            .filter(|(_, transaction)| filter.matches(transaction, now))
            .collect()
    }

    /// Returns whether a commit is being stored, or some of its partitions may lack their marker.
    /// The markers of partitions that are `ignored` do not count.
    #[must_use]
    pub fn is_committing(&self, ignored: impl Fn(&Partition) -> bool) -> bool {
        let stored = self.entries.values().filter(
            |entry| !matches!(&entry.step, Step::WritingMarkers(left) if left.iter().all(&ignored)),
        );
        let pending = self
            .pending_writes
            .iter()
            .filter_map(|write| write.next.as_ref());
        stored
            .map(|entry| &entry.transaction)
            .chain(pending)
            .any(|transaction| transaction.state == TransactionState::PrepareCommit)
    }

    /// Number of ids.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether there are no ids.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}
