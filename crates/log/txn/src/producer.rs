//! State of one producer in a partition: its epoch and its last batches.

use crate::marker::{Marker, Version};
use crate::producers::{NO_SEQUENCE, Sequenced, last_sequence, next_sequence};
use crate::verification::Verification;
use crate::{Duplicate, Error};
use millstream_types::{Offset, ProducerEpoch, ProducerId, TimestampMs};
use std::collections::VecDeque;

/// Number of batches remembered for each producer. Clients have at most this many in flight, so
/// every retry matches one of them.
pub(crate) const CACHED_BATCHES: usize = 5;

/// An appended batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchMetadata {
    /// Sequence of the last record.
    pub last_sequence: i32,
    pub last_offset: Offset,
    /// Last offset minus first offset.
    pub offset_delta: i32,
    /// Largest timestamp, as appended.
    pub timestamp: TimestampMs,
}

impl BatchMetadata {
    fn first_sequence(&self) -> i32 {
        // The inverse of `last_sequence`: sequences wrap to 0 after i32::MAX.
        let back = self.last_sequence.wrapping_sub(self.offset_delta);
        if back < 0 {
            back.wrapping_sub(i32::MIN)
        } else {
            back
        }
    }

    fn base_offset(&self) -> Offset {
        Offset(self.last_offset.0 - i64::from(self.offset_delta))
    }
}

/// Entry of a partition's snapshot file. Kafka's format has only the last batch of a producer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotEntry {
    pub producer_id: ProducerId,
    /// Newest epoch.
    pub epoch: ProducerEpoch,
    /// Last sequence of the last batch, -1 without one.
    pub last_sequence: i32,
    /// Last offset of the last batch, [`Offset::NONE`] without one.
    pub last_offset: Offset,
    /// Last offset minus first offset of the last batch.
    pub offset_delta: i32,
    /// Largest timestamp of the last batch.
    pub timestamp: TimestampMs,
    /// Epoch of the transaction coordinator that wrote the last marker, -1 without one.
    pub coordinator_epoch: i32,
    /// First offset of the open transaction, [`Offset::NONE`] without one.
    pub current_txn_first_offset: Offset,
}

/// Complete state of a producer. Unlike Kafka's snapshot it includes all remembered batches, so
/// that a retry of any of them is recognized after a restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FullProducerState {
    pub producer_id: ProducerId,
    /// Newest epoch.
    pub epoch: ProducerEpoch,
    /// Last batches of that epoch, oldest first.
    pub batches: Vec<BatchMetadata>,
    /// Largest timestamp of the last batch or marker.
    pub last_timestamp: TimestampMs,
    /// Epoch of the transaction coordinator that wrote the last marker, -1 without one.
    pub coordinator_epoch: i32,
    /// First offset of the open transaction.
    pub current_txn_first_offset: Option<Offset>,
}

/// State of one producer in a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerState {
    epoch: ProducerEpoch,
    /// Batches of the current epoch, oldest first.
    batches: VecDeque<BatchMetadata>,
    last_timestamp: TimestampMs,
    coordinator_epoch: i32,
    current_txn_first_offset: Option<Offset>,
}

impl ProducerState {
    pub(crate) fn new() -> Self {
        Self {
            epoch: ProducerEpoch::NONE,
            batches: VecDeque::with_capacity(CACHED_BATCHES),
            last_timestamp: TimestampMs::NONE,
            coordinator_epoch: -1,
            current_txn_first_offset: None,
        }
    }

    /// Newest epoch.
    #[must_use]
    pub const fn epoch(&self) -> ProducerEpoch {
        self.epoch
    }

    /// Last sequence in the current epoch.
    #[must_use]
    pub fn last_sequence(&self) -> Option<i32> {
        self.batches.back().map(|batch| batch.last_sequence)
    }

    /// Last offset in the current epoch.
    #[must_use]
    pub fn last_offset(&self) -> Option<Offset> {
        self.batches.back().map(|batch| batch.last_offset)
    }

    /// Largest timestamp of the last batch.
    #[must_use]
    pub const fn last_timestamp(&self) -> TimestampMs {
        self.last_timestamp
    }

    /// First offset of the open transaction.
    #[must_use]
    pub const fn current_txn_first_offset(&self) -> Option<Offset> {
        self.current_txn_first_offset
    }

    /// Finds the remembered batch that `batch` repeats.
    pub(crate) fn duplicate(&self, batch: &Sequenced) -> Option<Duplicate> {
        if batch.epoch != self.epoch || batch.first_sequence == NO_SEQUENCE {
            return None;
        }
        let last = last_sequence(batch.first_sequence, batch.records);
        self.batches
            .iter()
            .find(|known| {
                known.first_sequence() == batch.first_sequence && known.last_sequence == last
            })
            .map(|known| Duplicate {
                base_offset: known.base_offset(),
                timestamp: known.timestamp,
            })
    }

    /// Checks that the epoch is not older than the newest known one.
    pub(crate) fn check_epoch(
        &self,
        producer: ProducerId,
        sent: ProducerEpoch,
    ) -> Result<(), Error> {
        let current = self.epoch;
        if sent < current {
            Err(Error::InvalidProducerEpoch {
                producer,
                sent,
                current,
            })
        } else {
            Ok(())
        }
    }

    /// Checks that `batch` is the next one in sequence.
    pub(crate) fn check(
        &self,
        batch: &Sequenced,
        verification: Option<&Verification>,
    ) -> Result<(), Error> {
        self.check_epoch(batch.producer, batch.epoch)?;
        if batch.first_sequence != NO_SEQUENCE {
            self.check_sequence(batch, verification)?;
        }
        if self.current_txn_first_offset.is_some() && !batch.is_transactional {
            return Err(Error::NotTransactional {
                producer: batch.producer,
            });
        }
        Ok(())
    }

    fn check_sequence(
        &self,
        batch: &Sequenced,
        verification: Option<&Verification>,
    ) -> Result<(), Error> {
        let producer = batch.producer;
        let epoch = batch.epoch;
        let sent = batch.first_sequence;
        let refused = |expected| {
            Err(Error::OutOfOrderSequence {
                producer,
                epoch,
                sent,
                expected,
            })
        };
        if let Some(verification) = verification.filter(|_| batch.is_transactional) {
            // A client that bumps epochs starts each epoch at sequence 0. A higher first sequence
            // means that an earlier batch is still on its way.
            if verification.bumps && self.batches.is_empty() && sent != 0 {
                return refused(0);
            }
            // A known producer has its next sequence below. There, the lowest one can be that of a
            // late request, which is refused and must not keep the right batch out.
            let is_first = self.epoch == ProducerEpoch::NONE && epoch == verification.epoch;
            if is_first && sent > verification.lowest_sequence {
                return refused(verification.lowest_sequence);
            }
        }
        // An unknown producer can start at any sequence: its records were deleted or its state
        // expired.
        if self.epoch == ProducerEpoch::NONE {
            return Ok(());
        }
        let expected = match self.last_sequence() {
            Some(last) if epoch == self.epoch => next_sequence(last),
            _ => 0,
        };
        if sent == expected {
            Ok(())
        } else {
            refused(expected)
        }
    }

    /// Checks that the marker can be appended.
    pub(crate) fn check_marker(&self, marker: &Marker, version: Version) -> Result<(), Error> {
        // With bumped epochs, a marker's epoch is above that of the records. A repeated marker ends
        // nothing.
        let is_again = marker.epoch == self.epoch && self.current_txn_first_offset.is_none();
        let is_stale = match version {
            Version::EpochBump => marker.epoch <= self.epoch && !is_again,
            Version::Classic => marker.epoch < self.epoch,
        };
        if is_stale {
            let producer = marker.producer;
            let sent = marker.epoch;
            let current = self.epoch;
            return Err(Error::InvalidProducerEpoch {
                producer,
                sent,
                current,
            });
        }
        if marker.coordinator_epoch < self.coordinator_epoch {
            let sent = marker.coordinator_epoch;
            let current = self.coordinator_epoch;
            return Err(Error::CoordinatorFenced {
                producer: marker.producer,
                sent,
                current,
            });
        }
        Ok(())
    }

    /// Ends the open transaction and returns its first offset.
    pub(crate) fn end(&mut self, marker: &Marker, timestamp: TimestampMs) -> Option<Offset> {
        self.advance_epoch(marker.epoch);
        self.coordinator_epoch = marker.coordinator_epoch;
        self.last_timestamp = timestamp;
        self.current_txn_first_offset.take()
    }

    fn advance_epoch(&mut self, epoch: ProducerEpoch) {
        if epoch != self.epoch {
            self.batches.clear();
            self.epoch = epoch;
        }
    }

    pub(crate) fn apply(&mut self, batch: &Sequenced, base_offset: Offset, timestamp: TimestampMs) {
        self.advance_epoch(batch.epoch);
        if self.batches.len() == CACHED_BATCHES {
            self.batches.pop_front();
        }
        let offset_delta = batch.records.saturating_sub(1);
        // Like Kafka, remember batches that a coordinator writes for a producer as if they started
        // at sequence 0.
        let first_sequence = if batch.first_sequence == NO_SEQUENCE {
            0
        } else {
            batch.first_sequence
        };
        self.batches.push_back(BatchMetadata {
            last_sequence: last_sequence(first_sequence, batch.records),
            last_offset: base_offset + i64::from(offset_delta),
            offset_delta,
            timestamp,
        });
        self.last_timestamp = timestamp;
        if batch.is_transactional && self.current_txn_first_offset.is_none() {
            self.current_txn_first_offset = Some(base_offset);
        }
    }

    pub(crate) fn to_entry(&self, producer_id: ProducerId) -> SnapshotEntry {
        let last = self.batches.back();
        SnapshotEntry {
            producer_id,
            epoch: self.epoch,
            last_sequence: last.map_or(-1, |batch| batch.last_sequence),
            last_offset: last.map_or(Offset::NONE, |batch| batch.last_offset),
            offset_delta: last.map_or(0, |batch| batch.offset_delta),
            timestamp: self.last_timestamp,
            coordinator_epoch: self.coordinator_epoch,
            current_txn_first_offset: self.current_txn_first_offset.unwrap_or(Offset::NONE),
        }
    }

    pub(crate) fn to_memory(&self, producer_id: ProducerId) -> FullProducerState {
        FullProducerState {
            producer_id,
            epoch: self.epoch,
            batches: self.batches.iter().cloned().collect(),
            last_timestamp: self.last_timestamp,
            coordinator_epoch: self.coordinator_epoch,
            current_txn_first_offset: self.current_txn_first_offset,
        }
    }

    pub(crate) fn from_memory(memory: &FullProducerState) -> Self {
        let newest = memory.batches.len().saturating_sub(CACHED_BATCHES);
        let mut state = Self::new();
        state.epoch = memory.epoch;
        state
            .batches
            .extend(memory.batches[newest..].iter().cloned());
        state.last_timestamp = memory.last_timestamp;
        state.coordinator_epoch = memory.coordinator_epoch;
        state.current_txn_first_offset = memory.current_txn_first_offset;
        state
    }

    pub(crate) fn from_entry(entry: &SnapshotEntry) -> Self {
        let mut state = Self::new();
        state.epoch = entry.epoch;
        state.last_timestamp = entry.timestamp;
        state.coordinator_epoch = entry.coordinator_epoch;
        state.current_txn_first_offset =
            Some(entry.current_txn_first_offset).filter(|&offset| offset != Offset::NONE);
        if entry.last_offset != Offset::NONE {
            state.batches.push_back(BatchMetadata {
                last_sequence: entry.last_sequence,
                last_offset: entry.last_offset,
                offset_delta: entry.offset_delta,
                timestamp: entry.timestamp,
            });
        }
        state
    }
}
