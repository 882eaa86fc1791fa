//! State of one transactional id and its transitions. [`crate::Shard`] stores the results and
//! answers the requests.

use crate::Error;
use crate::marker::{Outcome, Version};
use crate::state::TransactionState;
use millstream_types::{ProducerEpoch, ProducerId, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A partition with the name of its topic, as in Kafka's record layout.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Partition {
    pub topic: String,
    pub index: i32,
}

/// Highest epoch that a client gets. The coordinator reserves the next epoch for fencing.
const EPOCH_MAX: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// Returns whether no client epoch is left after `epoch`.
pub(crate) const fn is_exhausted(epoch: ProducerEpoch) -> bool {
    epoch.0 >= EPOCH_MAX.0
}

/// Producer id and epoch of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
}

impl Identity {
    /// Identity of a client that has no producer id yet.
    pub const NONE: Self = Self {
        producer: ProducerId::NONE,
        epoch: ProducerEpoch::NONE,
    };
}

/// State of one transactional id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    pub producer: ProducerId,
    /// Producer id before the last change, or [`ProducerId::NONE`].
    pub previous_producer: ProducerId,
    /// Producer id to use after the prepared commit or abort, if the current producer id has no
    /// epochs left.
    pub next_producer: ProducerId,
    /// Producer epoch, [`ProducerEpoch::NONE`] until the first initialization is stored.
    pub epoch: ProducerEpoch,
    /// Previous epoch, with which a client can repeat its initialization.
    pub last_epoch: ProducerEpoch,
    /// Transaction timeout.
    pub timeout_ms: i32,
    pub state: TransactionState,
    /// Partitions that have, or may have, records of the open transaction.
    pub partitions: BTreeSet<Partition>,
    /// Start of the transaction, [`TimestampMs::NONE`] before the first one.
    pub started_at: TimestampMs,
    /// Time of the last change.
    pub updated_at: TimestampMs,
    /// `transaction.version` of the client that made the last change.
    pub version: Version,
    /// Set if the current epoch began with [`crate::Shard::end_chained`], which has committed.
    pub is_chained: bool,
}

impl Transaction {
    /// Creates the state of a new transactional id.
    pub(crate) const fn new(producer: ProducerId, timeout_ms: i32, now: TimestampMs) -> Self {
        Self {
            producer,
            previous_producer: ProducerId::NONE,
            next_producer: ProducerId::NONE,
            epoch: ProducerEpoch::NONE,
            last_epoch: ProducerEpoch::NONE,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            started_at: TimestampMs::NONE,
            updated_at: now,
            version: Version::Classic,
            is_chained: false,
        }
    }

    #[must_use]
    pub const fn identity(&self) -> Identity {
        Identity {
            producer: self.producer,
            epoch: self.epoch,
        }
    }

    /// Returns whether a client with the identity `expected` can initialize the id (KIP-360).
    /// Besides the current producer id, the previous id is accepted with an exhausted epoch,
    /// because the client may have missed the change.
    pub(crate) fn accepts_identity(&self, expected: Identity) -> bool {
        self.epoch == ProducerEpoch::NONE
            || expected.producer == self.producer
            || (expected.producer == self.previous_producer && is_exhausted(expected.epoch))
    }

    /// Returns whether an initialization needs an unused producer id.
    pub(crate) fn needs_producer_id(&self, expected: Option<Identity>) -> bool {
        is_exhausted(self.epoch) && expected.is_none_or(|expected| expected.epoch == self.epoch)
    }

    /// Returns whether `fresh` replaces the id at once. Release 0.4 gave the cluster's own producers
    /// the ids of clients.
    pub(crate) fn becomes_own(&self, fresh: Option<ProducerId>) -> bool {
        fresh.is_some_and(ProducerId::is_own) && !self.producer.is_own()
    }

    /// State after an initialization without an open transaction. The bumped epoch fences older
    /// instances.
    pub(crate) fn initialized(
        &self,
        expected: Option<Identity>,
        timeout_ms: i32,
        now: TimestampMs,
        fresh: Option<ProducerId>,
    ) -> Result<Self, Error> {
        let (producer, epoch, last_epoch) = self.after_init(expected, fresh)?;
        Ok(Self {
            producer,
            previous_producer: self.producer,
            epoch,
            last_epoch,
            timeout_ms,
            state: TransactionState::Empty,
            partitions: BTreeSet::new(),
            started_at: TimestampMs::NONE,
            is_chained: false,
            updated_at: now,
            ..self.clone()
        })
    }

    fn after_init(
        &self,
        expected: Option<Identity>,
        fresh: Option<ProducerId>,
    ) -> Result<(ProducerId, ProducerEpoch, ProducerEpoch), Error> {
        if self.becomes_own(fresh) || self.needs_producer_id(expected) {
            let last_epoch = if expected.is_some() {
                self.epoch
            } else {
                ProducerEpoch::NONE
            };
            return Ok((
                fresh.ok_or(Error::IdsExhausted)?,
                ProducerEpoch::FIRST,
                last_epoch,
            ));
        }
        match expected {
            // A repeated request gets the same answer.
            Some(expected) if self.epoch != ProducerEpoch::NONE && expected.epoch != self.epoch => {
                if expected.epoch == self.last_epoch {
                    return Ok((self.producer, self.epoch, self.last_epoch));
                }
                Err(Error::ProducerFenced {
                    sent: expected.epoch,
                    current: self.epoch,
                })
            }
            Some(_) => Ok((self.producer, self.epoch.next(), self.epoch)),
            None => Ok((self.producer, self.epoch.next(), ProducerEpoch::NONE)),
        }
    }

    /// State with more partitions in the transaction.
    pub(crate) fn with_partitions(
        &self,
        added: &BTreeSet<Partition>,
        version: Version,
        now: TimestampMs,
    ) -> Self {
        Self {
            previous_producer: self.producer,
            state: TransactionState::Ongoing,
            partitions: self.partitions.union(added).cloned().collect(),
            started_at: if self.state == TransactionState::Ongoing {
                self.started_at
            } else {
                now
            },
            updated_at: now,
            version,
            ..self.clone()
        }
    }

    /// State with a final outcome. `fresh` is the next producer id if the epochs are used up.
    pub(crate) fn prepared(
        &self,
        outcome: Outcome,
        version: Version,
        now: TimestampMs,
        fresh: Option<ProducerId>,
    ) -> Self {
        let (epoch, last_epoch) = match version {
            // No client gets the largest epoch, because it could not be bumped.
            Version::EpochBump if is_exhausted(self.epoch) && fresh.is_none() => {
                (ProducerEpoch(i16::MAX), ProducerEpoch::NONE)
            }
            Version::EpochBump => (self.epoch.next(), self.epoch),
            Version::Classic => (self.epoch, self.last_epoch),
        };
        Self {
            previous_producer: self.producer,
            next_producer: fresh.unwrap_or(ProducerId::NONE),
            is_chained: false,
            epoch,
            last_epoch,
            state: match outcome {
                Outcome::Commit => TransactionState::PrepareCommit,
                Outcome::Abort => TransactionState::PrepareAbort,
            },
            // An abort of an empty transaction begins and ends now.
            started_at: if self.state == TransactionState::Ongoing {
                self.started_at
            } else {
                now
            },
            updated_at: now,
            version,
            ..self.clone()
        }
    }

    /// State after every partition has its marker.
    pub(crate) fn completed(&self, now: TimestampMs) -> Self {
        let is_rotated = self.version.bumps() && self.next_producer != ProducerId::NONE;
        Self {
            producer: if is_rotated {
                self.next_producer
            } else {
                self.producer
            },
            previous_producer: self.producer,
            next_producer: ProducerId::NONE,
            epoch: if is_rotated {
                ProducerEpoch::FIRST
            } else {
                self.epoch
            },
            state: match self.state {
                TransactionState::PrepareCommit => TransactionState::CompleteCommit,
                _ => TransactionState::CompleteAbort,
            },
            partitions: BTreeSet::new(),
            updated_at: now,
            ..self.clone()
        }
    }

    /// Producer id and epoch that the client continues with.
    pub(crate) fn identity_after(&self) -> Identity {
        self.completed(self.updated_at).identity()
    }

    /// Prepared outcome, if any.
    pub(crate) const fn outcome(&self) -> Option<Outcome> {
        match self.state {
            TransactionState::PrepareCommit => Some(Outcome::Commit),
            TransactionState::PrepareAbort => Some(Outcome::Abort),
            _ => None,
        }
    }
}
