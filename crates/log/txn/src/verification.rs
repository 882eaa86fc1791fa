//! Verification of transactional batches (KIP-890). Before a partition accepts the first batch of a
//! transaction, its leader asks the transaction coordinator whether the partition belongs to the
//! transaction.
//!
//! ```text
//!   produce --> verify (guard) --> ask the coordinator --> append with the guard --> the transaction is open here
//!                                       |
//!                     a marker in the meantime revokes the guard: the late append is refused
//! ```
//!
//! The marker of the previous transaction does not revoke the guard: a client that bumps epochs
//! continues as soon as the outcome is stored, before the markers are written.

use millstream_types::{ProducerEpoch, ProducerId, TimestampMs};
use std::collections::BTreeMap;

/// Token issued before the leader asks the coordinator. An append with this token proves that the
/// verification is still valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guard(u64);

/// Expected values for the first batch of a transaction.
#[derive(Debug, Clone)]
pub(crate) struct Verification {
    guard: Guard,
    pub(crate) epoch: ProducerEpoch,
    /// Lowest sequence among the batches that requested verification. An unknown producer must not
    /// begin its transaction with a higher one.
    pub(crate) lowest_sequence: i32,
    /// The client bumps epochs and begins each epoch at sequence 0.
    pub(crate) bumps: bool,
    begun: TimestampMs,
}

/// Pending verifications of one partition.
#[derive(Debug, Clone, Default)]
pub(crate) struct Verifications {
    given: u64,
    waiting: BTreeMap<ProducerId, Verification>,
}

/// First batch of a transaction in a partition, which needs verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerificationRequest {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    /// First sequence, -1 for offsets that a coordinator writes.
    pub first_sequence: i32,
    /// Set if the client uses `transaction.version=2`.
    pub bumps: bool,
}

impl Verifications {
    pub(crate) fn begin(&mut self, request: &VerificationRequest, now: TimestampMs) -> Guard {
        let VerificationRequest {
            producer,
            epoch,
            first_sequence,
            bumps,
        } = *request;
        let given = &mut self.given;
        let entry = self.waiting.entry(producer).or_insert_with(|| {
            *given += 1;
            Verification {
                guard: Guard(*given),
                epoch,
                lowest_sequence: first_sequence,
                bumps,
                begun: now,
            }
        });
        if epoch > entry.epoch {
            (entry.epoch, entry.lowest_sequence, entry.bumps) = (epoch, first_sequence, bumps);
        } else if epoch == entry.epoch {
            entry.lowest_sequence = entry.lowest_sequence.min(first_sequence);
        }
        entry.guard
    }

    pub(crate) fn only(&self, producer: ProducerId) -> Self {
        let waiting = self
            .waiting
            .get(&producer)
            .map(|waiting| (producer, waiting.clone()));
        Self {
            given: self.given,
            waiting: waiting.into_iter().collect(),
        }
    }

    pub(crate) fn get(&self, producer: ProducerId) -> Option<&Verification> {
        self.waiting.get(&producer)
    }

    pub(crate) fn has_guard(&self, producer: ProducerId, guard: Option<Guard>) -> bool {
        guard.is_some() && self.waiting.get(&producer).map(|waiting| waiting.guard) == guard
    }

    pub(crate) fn end(&mut self, producer: ProducerId) {
        self.waiting.remove(&producer);
    }

    /// Removes verifications that a marker with this epoch makes obsolete.
    pub(crate) fn end_before(&mut self, producer: ProducerId, epoch: ProducerEpoch) {
        let is_next = |waiting: &Verification| waiting.bumps && waiting.epoch == epoch;
        if !self.waiting.get(&producer).is_some_and(is_next) {
            self.end(producer);
        }
    }

    pub(crate) fn expire(&mut self, now: TimestampMs, expiration_ms: i64) {
        self.waiting
            .retain(|_, waiting| now.0.saturating_sub(waiting.begun.0) < expiration_ms);
    }
}
