//! Requests to the transaction coordinator: Kafka's requests without their wire versions.

use crate::marker::{Outcome, Version};
use crate::state::TransactionState;
use crate::transaction::{Identity, Partition, Transaction};
use millstream_types::{ProducerId, TimestampMs};
use std::collections::BTreeSet;

const DAY_MS: i64 = 24 * 3_600_000;

/// Settings of the transaction coordinator.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// `transaction.max.timeout.ms`.
    pub timeout_ms_max: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub timeout_check_interval_ms: u64,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub id_expiration_check_interval_ms: u64,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            timeout_ms_max: 900_000,
            timeout_check_interval_ms: 10_000,
            id_expiration_ms: 7 * DAY_MS,
            id_expiration_check_interval_ms: 3_600_000,
        }
    }
}

/// InitProducerId with a transactional id.
#[derive(Debug, Clone)]
pub struct InitRequest {
    /// The transactional id.
    pub id: String,
    /// Transaction timeout in milliseconds.
    pub timeout_ms: i32,
    /// Producer id and epoch that the client has, if it continues after an error (KIP-360).
    pub expected: Option<Identity>,
    /// An unused producer id. If the request needs a new id and this is `None`, the answer is
    /// `IdsExhausted`.
    pub fresh: Option<ProducerId>,
}

/// AddPartitionsToTxn.
#[derive(Debug, Clone)]
pub struct AddRequest {
    /// The transactional id.
    pub id: String,
    pub identity: Identity,
    /// Partitions to add.
    pub partitions: BTreeSet<Partition>,
    pub version: Version,
}

/// EndTxn.
#[derive(Debug, Clone)]
pub struct EndRequest {
    /// The transactional id.
    pub id: String,
    pub identity: Identity,
    pub outcome: Outcome,
    pub version: Version,
    /// An unused producer id. If the request needs a new id and this is `None`, the answer is
    /// `IdsExhausted`.
    pub fresh: Option<ProducerId>,
}

/// Filters of ListTransactions. An empty list matches everything.
#[derive(Debug, Clone, Default)]
pub struct ListFilter {
    pub states: Vec<TransactionState>,
    pub producers: Vec<ProducerId>,
    /// Matches only transactions that are open for more than this many milliseconds. A negative
    /// value matches all.
    pub longer_than_ms: i64,
}

impl ListFilter {
    pub(crate) fn matches(&self, transaction: &Transaction, now: TimestampMs) -> bool {
        let since = now.0.saturating_sub(transaction.started_at.0);
        (self.states.is_empty() || self.states.contains(&transaction.state))
            && (self.producers.is_empty() || self.producers.contains(&transaction.producer))
            && (self.longer_than_ms < 0 || since > self.longer_than_ms)
    }
}
