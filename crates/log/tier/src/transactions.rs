//! Transactions that have records in the store, but no marker. A restore aborts them.

use crate::error::Error;
use bytes::Bytes;
use millstream_record::Batch;
use millstream_storage::{
    ProducerSnapshotEntry, decode_producer_snapshot, encode_producer_snapshot,
};
use millstream_types::{Offset, ProducerEpoch, ProducerId, TimestampMs};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// A transaction without a marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    pub producer: ProducerId,
    pub epoch: ProducerEpoch,
    /// Offset of its first record.
    pub first: Offset,
}

impl OpenTransaction {
    /// Encodes a producer snapshot in which these transactions are open.
    #[must_use]
    pub fn snapshot(open: &[Self]) -> Bytes {
        let entry = |open: &Self| ProducerSnapshotEntry {
            producer_id: open.producer,
            epoch: open.epoch,
            last_sequence: -1,
            last_offset: Offset::NONE,
            offset_delta: 0,
            timestamp: TimestampMs::NONE,
            coordinator_epoch: -1,
            current_txn_first_offset: Some(open.first),
        };
        encode_producer_snapshot(&open.iter().map(entry).collect::<Vec<_>>())
    }

    pub(crate) fn in_snapshot(object: &str, content: &Bytes) -> Result<Vec<Self>, Error> {
        let entries = decode_producer_snapshot(content, Path::new(object))
            .map_err(|error| Error::corrupt(object, error.to_string()))?;
        let all = entries.iter().map(|entry| Self {
            producer: entry.producer_id,
            epoch: entry.epoch,
            first: entry.current_txn_first_offset.unwrap_or(Offset::NONE),
        });
        Ok(all.filter(|open| open.first != Offset::NONE).collect())
    }
}

/// Effect of one segment on the open transactions.
#[derive(Default)]
pub(crate) struct TransactionChanges {
    ended: BTreeSet<ProducerId>,
    open: BTreeMap<ProducerId, OpenTransaction>,
}

impl TransactionChanges {
    pub fn observe(&mut self, batch: &Batch) {
        let producer = batch.producer_id();
        if batch.is_control() {
            self.ended.insert(producer);
            self.open.remove(&producer);
        } else if batch.is_transactional() {
            self.open.entry(producer).or_insert(OpenTransaction {
                producer,
                epoch: batch.producer_epoch(),
                first: batch.base_offset(),
            });
        }
    }

    /// Returns the transactions that are open after the segment.
    pub fn apply(&self, before: &[OpenTransaction]) -> Vec<OpenTransaction> {
        let mut open = self.open.clone();
        let continued = before
            .iter()
            .filter(|one| !self.ended.contains(&one.producer));
        open.extend(continued.map(|one| (one.producer, *one)));
        open.into_values().collect()
    }
}
