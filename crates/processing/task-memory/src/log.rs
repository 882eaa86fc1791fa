//! In-memory log of one partition with Kafka's transaction semantics: markers take an offset, and
//! readers stop at the last stable offset.

use crate::batch::{self, encode};
use bytes::Bytes;
use millstream_record::Columns;
use millstream_task::{Bounds, Error};
use millstream_types::{LeaderEpoch, Offset};
use std::ops::Range;

/// Transactional state of a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TxnState {
    /// The batch is not transactional.
    Plain,
    /// The batch belongs to this open transaction.
    Open(u64),
    Committed,
    Aborted,
    /// Transaction marker.
    Marker,
}

struct Batch {
    /// Records with their offsets. A marker has one record, which readers do not see.
    records: Columns,
    txn_state: TxnState,
}

impl Batch {
    fn last(&self) -> i64 {
        self.records.offsets.last().copied().unwrap_or(-1)
    }
}

/// In-memory log of one partition.
#[derive(Default)]
pub(super) struct Log {
    pub(super) beginning: Offset,
    pub(super) start: i64,
    pub(super) end: i64,
    batches: Vec<Batch>,
    /// Offsets of damaged batches.
    pub(super) damaged: Range<i64>,
    /// End of the last compaction; `None` if the log is not compacted.
    pub(super) cleaned_to: Option<i64>,
    /// End of each leader epoch that is over.
    pub(super) epoch_ends: Vec<Offset>,
}

impl Log {
    pub(super) fn bounds(&self) -> Bounds {
        let log_start = Offset(self.start);
        let high_watermark = Offset(self.stable());
        Bounds {
            beginning: self.beginning,
            log_start,
            high_watermark,
            leader_epoch: LeaderEpoch(i32::try_from(self.epoch_ends.len()).unwrap_or(i32::MAX)),
        }
    }

    pub(super) fn stable(&self) -> i64 {
        let open = self
            .batches
            .iter()
            .find(|batch| matches!(batch.txn_state, TxnState::Open(_)));
        open.and_then(|batch| batch.records.offsets.first().copied())
            .unwrap_or(self.end)
    }

    /// Returns the number of open transactions with records in this partition.
    pub(super) fn open(&self) -> usize {
        let mut open: Vec<u64> = self
            .batches
            .iter()
            .filter_map(|batch| {
                if let TxnState::Open(transaction) = batch.txn_state {
                    Some(transaction)
                } else {
                    None
                }
            })
            .collect();
        open.sort_unstable();
        open.dedup();
        open.len()
    }

    /// Returns the records that are visible to readers of committed records.
    pub(super) fn committed(&self) -> impl Iterator<Item = &Columns> {
        let seen = self
            .batches
            .iter()
            .filter(|batch| matches!(batch.txn_state, TxnState::Plain | TxnState::Committed));
        seen.map(|batch| &batch.records)
    }

    pub(super) fn elect(&mut self, end: Offset) {
        self.end = end.0;
        self.batches.retain_mut(|batch| {
            let all = std::mem::take(&mut batch.records);
            let kept = all.offsets.partition_point(|offset| *offset < end.0);
            (0..kept).for_each(|at| batch.records.push_from(&all, at));
            kept > 0
        });
        self.epoch_ends.push(end);
        for earlier in &mut self.epoch_ends {
            *earlier = end.min(*earlier);
        }
    }

    pub(super) fn delete_before(&mut self, offset: i64) {
        self.start = self.start.max(offset.min(self.end));
        let start = self.start;
        self.batches.retain(|batch| batch.last() >= start);
    }

    pub(super) fn compact(&mut self, offsets: Range<i64>) {
        self.batches
            .retain(|batch| !offsets.contains(&batch.last()));
        self.cleaned_to = Some(offsets.end);
    }

    pub(super) fn append(&mut self, records: &Columns, txn_state: TxnState) -> Offset {
        let base = self.end;
        let mut records = records.clone();
        records.offsets = (base..).take(records.len()).collect();
        self.end = base + i64::try_from(records.len()).unwrap_or(i64::MAX);
        if !records.is_empty() {
            self.batches.push(Batch { records, txn_state });
        }
        Offset(base)
    }

    /// Ends a transaction that has records in this partition.
    pub(super) fn end(&mut self, transaction: u64, commits: bool) {
        let mut was_open = false;
        for batch in self
            .batches
            .iter_mut()
            .filter(|batch| batch.txn_state == TxnState::Open(transaction))
        {
            batch.txn_state = if commits {
                TxnState::Committed
            } else {
                TxnState::Aborted
            };
            was_open = true;
        }
        if was_open {
            let mut marker = Columns::default();
            marker.push(0, None, None, []);
            self.append(&marker, TxnState::Marker);
        }
    }

    /// Reads up to a damaged batch. A read that starts at one fails.
    pub(super) fn read(&self, from: i64, bytes_max: usize) -> Result<Vec<Bytes>, Error> {
        if self.damaged.contains(&from) {
            let Range { start, end } = self.damaged.clone();
            return Err(Error::damaged(
                Offset(start)..Offset(end),
                format!("offsets {start} to {end} are damaged"),
            ));
        }
        let first = self.batches.partition_point(|batch| batch.last() < from);
        let stable = self.stable();
        let mut read = Vec::new();
        let mut bytes = 0;
        for batch in self.batches[first..]
            .iter()
            .take_while(|batch| batch.last() < stable)
        {
            if batch.last() >= self.damaged.start && from < self.damaged.start {
                break;
            }
            let whole = match batch.txn_state {
                TxnState::Plain => encode(&batch.records),
                TxnState::Committed | TxnState::Open(_) => batch::transactional(&batch.records),
                TxnState::Aborted => batch::encode_empty(&batch.records),
                TxnState::Marker => batch::marker(&batch.records),
            };
            if !read.is_empty() && bytes + whole.len() > bytes_max {
                break;
            }
            bytes += whole.len();
            read.push(whole);
        }
        Ok(read)
    }
}
