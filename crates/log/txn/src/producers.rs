//! All producers of one partition: the check before an append, the update after it, snapshots and
//! expiry.
//!
//! ```text
//! batch of (pid, epoch, first..=last)         state: epoch e, last sequence s
//!   epoch < e                                 InvalidProducerEpoch
//!   epoch = e, one of the last 5 batches      Duplicate: answered as before, not appended again
//!     of a transaction that has ended         SequenceReused
//!   epoch = e, first = s + 1 (0 after MAX)    Accept
//!   epoch > e, first = 0                      Accept
//!   otherwise                                 OutOfOrderSequence
//!   pid unknown                               Accept any sequence
//!
//! transactions of the log:   [a a b a A b b B c]      A, B: markers; a, b, c: records of three producers
//!                             ^                       first unstable offset: first a, after A first b, after B first c
//! ```
//!
//! A transaction stays unstable until its marker is below the high watermark, so that readers of
//! committed records never see a record that a leader change takes back.

use crate::marker::{Marker, Outcome, Version};
use crate::verification::{Guard, VerificationRequest, Verifications};
use crate::{Error, FullProducerState, Identity, ProducerState, SnapshotEntry};
use millstream_types::{Offset, ProducerEpoch, ProducerId, TimestampMs};
use std::collections::BTreeMap;

/// Producer fields of a batch header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sequenced {
    /// Producer id. [`ProducerId::NONE`] marks a non-idempotent batch, which passes every check.
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    /// Sequence of the first record, or [`NO_SEQUENCE`] for a batch that a coordinator writes for a
    /// producer.
    pub first_sequence: i32,
    /// Number of sequences in the batch: its last offset delta + 1.
    pub records: i32,
    pub is_transactional: bool,
}

impl Sequenced {
    /// Returns whether [`Producers::check`] accepts this batch right after `last` in every state
    /// that accepted `last`. A result of `false` does not mean that the check refuses the batch.
    #[must_use]
    pub fn follows(&self, last: &Self) -> bool {
        let is_next = last.first_sequence != NO_SEQUENCE
            && self.first_sequence
                == next_sequence(last_sequence(last.first_sequence, last.records));
        (is_next || self.first_sequence == NO_SEQUENCE)
            && (self.producer, self.epoch, self.is_transactional)
                == (last.producer, last.epoch, last.is_transactional)
    }
}

/// First sequence of a batch without sequences.
pub const NO_SEQUENCE: i32 = -1;

/// A transaction that a marker ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Completed {
    pub producer: ProducerId,
    /// Offset of the first record.
    pub first_offset: Offset,
    /// Offset of the marker.
    pub last_offset: Offset,
    /// First offset of the transactions that are still open, or the offset after the marker if
    /// there are none.
    pub last_stable: Offset,
    pub outcome: Outcome,
}

/// Position of the original of a repeated batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Duplicate {
    /// First offset.
    pub base_offset: Offset,
    /// Largest timestamp, as appended.
    pub timestamp: TimestampMs,
}

/// Result of [`Producers::check`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The batch is new: append it, then call [`Producers::apply`].
    Accept,
    /// The log already contains the batch: answer with its position.
    Duplicate(Duplicate),
}

/// Complete producer state of a partition, sorted by producer id. A restart continues from it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Memory {
    pub producers: Vec<FullProducerState>,
    /// Transactions whose marker may still be above the high watermark: first offset and marker
    /// offset.
    pub ended: Vec<(Offset, Offset)>,
}

/// Producer state of one partition.
#[derive(Debug, Clone, Default)]
pub struct Producers {
    states: BTreeMap<ProducerId, ProducerState>,
    /// Open transactions by first offset.
    open: BTreeMap<Offset, ProducerId>,
    /// Transactions whose marker may still be above the high watermark: first offset to marker
    /// offset, and whether the producer may be one of the cluster's own.
    ended: BTreeMap<Offset, (Offset, bool)>,
    verifications: Verifications,
}

impl Producers {
    /// Creates a state without producers.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Checks whether a batch can be appended after everything that was applied before. The first
    /// batch of a transaction needs the `guard` that [`Producers::verify`] returned for it and that
    /// no marker has revoked.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`, `OutOfOrderSequence`, `NotTransactional`, `NotInTransaction`,
    /// `SequenceReused`.
    pub fn check(&self, batch: &Sequenced, guard: Option<Guard>) -> Result<Verdict, Error> {
        if batch.producer == ProducerId::NONE {
            return Ok(Verdict::Accept);
        }
        let state = self.states.get(&batch.producer);
        if let Some(duplicate) = state.and_then(|state| state.duplicate(batch)) {
            // librdkafka reuses the sequence of a batch whose response was lost before an abort. An
            // acknowledgement would let it commit a transaction without the new records.
            let open_from = state.and_then(ProducerState::current_txn_first_offset);
            let is_open = open_from.is_some_and(|first| first <= duplicate.base_offset);
            if batch.is_transactional && !is_open {
                return Err(Error::SequenceReused {
                    producer: batch.producer,
                    epoch: batch.epoch,
                    sent: batch.first_sequence,
                });
            }
            return Ok(Verdict::Duplicate(duplicate));
        }
        let producer = batch.producer;
        let epoch = batch.epoch;
        if batch.is_transactional && !self.is_open(producer, epoch) {
            self.check_epoch(producer, epoch)?;
            if !self.verifications.has_guard(producer, guard) {
                return Err(Error::NotInTransaction { producer, epoch });
            }
        }
        let verification = self.verifications.get(batch.producer);
        match state {
            Some(state) => state.check(batch, verification)?,
            None => ProducerState::new().check(batch, verification)?,
        }
        Ok(Verdict::Accept)
    }

    /// Returns whether the producer has an open transaction in that epoch.
    #[must_use]
    pub fn is_open(&self, producer: ProducerId, epoch: ProducerEpoch) -> bool {
        self.states.get(&producer).is_some_and(|state| {
            state.epoch() == epoch && state.current_txn_first_offset().is_some()
        })
    }

    /// Copies the state of one producer, to check and apply batches that are not in the log yet.
    #[must_use]
    pub fn only(&self, producer: ProducerId) -> Self {
        let mut only = Self::default();
        if let Some(state) = self.states.get(&producer) {
            only.open.extend(
                state
                    .current_txn_first_offset()
                    .map(|first| (first, producer)),
            );
            only.states.insert(producer, state.clone());
        }
        only.verifications = self.verifications.only(producer);
        only
    }

    /// Starts the verification of a batch that may begin a transaction: the caller asks the
    /// transaction coordinator and appends with the returned guard. Returns `None` if the
    /// transaction is already open here.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`. The sequence of a fenced producer is not recorded.
    pub fn verify(
        &mut self,
        request: &VerificationRequest,
        now: TimestampMs,
    ) -> Result<Option<Guard>, Error> {
        self.check_epoch(request.producer, request.epoch)?;
        Ok((!self.is_open(request.producer, request.epoch))
            .then(|| self.verifications.begin(request, now)))
    }

    /// Checks that no newer epoch of the producer is known.
    fn check_epoch(&self, producer: ProducerId, epoch: ProducerEpoch) -> Result<(), Error> {
        self.states
            .get(&producer)
            .map_or(Ok(()), |state| state.check_epoch(producer, epoch))
    }

    /// Applies a batch whose offsets are assigned. Leaders, followers and recovery all use this
    /// method.
    pub fn apply(&mut self, batch: &Sequenced, base_offset: Offset, timestamp: TimestampMs) {
        if batch.producer == ProducerId::NONE {
            return;
        }
        let state = self
            .states
            .entry(batch.producer)
            .or_insert_with(ProducerState::new);
        let was_open = state.current_txn_first_offset().is_some();
        state.apply(batch, base_offset, timestamp);
        if batch.is_transactional {
            self.verifications.end(batch.producer);
            if !was_open {
                self.open.insert(base_offset, batch.producer);
            }
        }
    }

    /// Checks whether a coordinator's marker can be appended. A marker can arrive again after it
    /// ended its transaction.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`, `CoordinatorFenced`.
    pub fn check_marker(&self, marker: &Marker, version: Version) -> Result<(), Error> {
        self.states
            .get(&marker.producer)
            .map_or(Ok(()), |state| state.check_marker(marker, version))
    }

    /// Applies a marker whose offset is assigned. Returns the transaction that it ended, if one was
    /// open.
    pub fn end(
        &mut self,
        marker: &Marker,
        offset: Offset,
        timestamp: TimestampMs,
    ) -> Option<Completed> {
        let state = self
            .states
            .entry(marker.producer)
            .or_insert_with(ProducerState::new);
        self.verifications.end_before(marker.producer, marker.epoch);
        let first_offset = state.end(marker, timestamp)?;
        self.open.remove(&first_offset);
        self.ended
            .insert(first_offset, (offset, marker.producer.is_own()));
        let last_stable = self.open.keys().next().copied().unwrap_or(offset + 1);
        let Marker {
            producer, outcome, ..
        } = *marker;
        Some(Completed {
            producer,
            first_offset,
            last_offset: offset,
            last_stable,
            outcome,
        })
    }

    /// Removes transactions whose marker is below the high watermark: no leader change can undo
    /// them.
    pub fn replicated_to(&mut self, high_watermark: Offset) {
        if !self.ended.is_empty() {
            self.ended
                .retain(|_, (marker, _)| *marker >= high_watermark);
        }
    }

    /// First offset of a transaction that is not over. Readers of committed records stop before it.
    #[must_use]
    pub fn first_unstable(&self) -> Option<Offset> {
        let open = self.open.keys().next();
        let ended = self.ended.keys().next();
        open.into_iter().chain(ended).min().copied()
    }

    /// Like [`Self::first_unstable`], among the cluster's own producers. All readers stop before it.
    #[must_use]
    pub fn first_own_unstable(&self) -> Option<Offset> {
        let open = self.open.iter().find(|(_, producer)| producer.is_own());
        let ended = self.ended.iter().find(|(_, (_, is_own))| *is_own);
        let firsts = [
            open.map(|(first, _)| *first),
            ended.map(|(first, _)| *first),
        ];
        firsts.into_iter().flatten().min()
    }

    /// Returns the offset after the records of an open transaction, if the log has all of them
    /// before `sequence`. A partition accepts no gap in the sequences of such a producer.
    ///
    /// # Errors
    /// `InvalidProducerEpoch`.
    pub fn end_of(&self, identity: Identity, sequence: i32) -> Result<Option<Offset>, Error> {
        let Identity { producer, epoch } = identity;
        self.check_epoch(producer, epoch)?;
        let is_whole = |state: &&ProducerState| {
            self.is_open(producer, epoch)
                && state.last_sequence().map(next_sequence) == Some(sequence)
        };
        let state = self.states.get(&producer).filter(is_whole);
        Ok(state
            .and_then(ProducerState::last_offset)
            .map(|last| last + 1))
    }

    /// Removes producers that were idle for `expiration_ms` (`producer.id.expiration.ms`) and
    /// returns their number.
    pub fn expire(&mut self, now: TimestampMs, expiration_ms: i64) -> usize {
        let before = self.states.len();
        self.states.retain(|_, state| {
            state.current_txn_first_offset().is_some()
                || now.0.saturating_sub(state.last_timestamp().0) < expiration_ms
        });
        self.verifications.expire(now, expiration_ms);
        before - self.states.len()
    }

    /// Entries for a snapshot file, sorted by producer id.
    #[must_use]
    pub fn snapshot(&self) -> Vec<SnapshotEntry> {
        self.states
            .iter()
            .map(|(id, state)| state.to_entry(*id))
            .collect()
    }

    /// Restores the state of a snapshot file. The caller then applies the batches after it in log
    /// order.
    #[must_use]
    pub fn restore(entries: &[SnapshotEntry]) -> Self {
        Self::from_states(
            entries
                .iter()
                .map(|entry| (entry.producer_id, ProducerState::from_entry(entry)))
                .collect(),
        )
    }

    /// Returns the complete state except pending verifications, which are repeated when their
    /// clients retry.
    #[must_use]
    pub fn memory(&self) -> Memory {
        Memory {
            producers: self
                .states
                .iter()
                .map(|(id, state)| state.to_memory(*id))
                .collect(),
            ended: self
                .ended
                .iter()
                .map(|(first, (marker, _))| (*first, *marker))
                .collect(),
        }
    }

    /// Restores the state that [`Producers::memory`] returned. The caller then applies the batches
    /// after it in log order.
    #[must_use]
    pub fn recall(memory: &Memory) -> Self {
        let states: BTreeMap<ProducerId, ProducerState> = memory
            .producers
            .iter()
            .map(|one| (one.producer_id, ProducerState::from_memory(one)))
            .collect();
        let ended = memory.ended.iter();
        Self {
            ended: ended
                .map(|(first, marker)| (*first, (*marker, true)))
                .collect(),
            ..Self::from_states(states)
        }
    }

    fn from_states(states: BTreeMap<ProducerId, ProducerState>) -> Self {
        let open = states
            .iter()
            .filter_map(|(id, state)| Some((state.current_txn_first_offset()?, *id)))
            .collect();
        Self {
            states,
            open,
            ..Self::default()
        }
    }

    /// State of one producer.
    #[must_use]
    pub fn get(&self, producer: ProducerId) -> Option<&ProducerState> {
        self.states.get(&producer)
    }

    /// All producers, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = (ProducerId, &ProducerState)> {
        self.states.iter().map(|(id, state)| (*id, state))
    }

    /// Number of producers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// Returns whether there are no producers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.states.is_empty()
    }
}

/// Sequence after `last`: 0 follows i32::MAX.
#[must_use]
pub const fn next_sequence(last: i32) -> i32 {
    if last == i32::MAX { 0 } else { last + 1 }
}

/// Sequence of the last of `records` records when the first one has the sequence `first`.
#[must_use]
pub const fn last_sequence(first: i32, records: i32) -> i32 {
    let last = first.wrapping_add(records.saturating_sub(1));
    // Adding past i32::MAX continues at 0, not at i32::MIN.
    if last < 0 && first >= 0 {
        last.wrapping_sub(i32::MIN)
    } else {
        last
    }
}

#[cfg(test)]
#[path = "producers_tests.rs"]
mod tests;
