//! Model of the written records. It knows which of them must, may and must not be in the log.

use millstream_storage::LastRecord;
use millstream_types::{Offset, ProducerEpoch, ProducerId};
use std::collections::{BTreeMap, BTreeSet};

/// Outcome of a record's transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TxnOutcome {
    Open,
    Committed,
    Aborted,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    pub time: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub producer: i64,
    pub outcome: TxnOutcome,
    /// Set after the record was seen to be removed. It must not reappear.
    pub is_gone: bool,
}

#[derive(Debug, Clone, Copy)]
pub struct Marker {
    pub producer: i64,
    pub is_gone: bool,
}

/// Record as returned to a reader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadRecord {
    pub time: i64,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
}

/// Everything that a scan of the log found.
#[derive(Debug, Default)]
pub struct LogScan {
    pub records: BTreeMap<i64, ReadRecord>,
    /// Offsets that a read_committed consumer gets.
    pub committed: BTreeSet<i64>,
    pub markers: BTreeSet<i64>,
    /// Producer and last offset of each batch, including empty ones.
    pub batch_ends: BTreeSet<(i64, i64)>,
}

#[derive(Default)]
pub struct Model {
    pub records: BTreeMap<i64, Written>,
    pub markers: BTreeMap<i64, Marker>,
    /// First offset of each open transaction, by producer.
    pub open: BTreeMap<i64, i64>,
    pub aborted: Vec<(i64, i64, i64)>,
    /// Last record of each producer.
    pub last: BTreeMap<i64, i64>,
    pub end: i64,
}

impl Model {
    pub fn last_stable(&self) -> i64 {
        self.open.values().min().copied().unwrap_or(self.end)
    }

    pub fn last_records(&self) -> BTreeMap<ProducerId, LastRecord> {
        let last = |(producer, offset): (&i64, &i64)| {
            (
                ProducerId(*producer),
                LastRecord {
                    offset: Some(Offset(*offset)),
                    epoch: ProducerEpoch(0),
                },
            )
        };
        self.last
            .iter()
            .filter(|(producer, _)| **producer >= 0)
            .map(last)
            .collect()
    }

    /// Removes the records from `end` on, which a power failure has lost.
    pub fn cut(&mut self, end: i64) {
        self.records.retain(|offset, _| *offset < end);
        self.markers.retain(|offset, _| *offset < end);
        self.end = end;
        self.aborted.retain(|(_, _, marker)| *marker < end);
        self.last.clear();
        for (offset, record) in &self.records {
            self.last.insert(record.producer, *offset);
        }
        // The transactions whose markers were lost are open again.
        for (offset, record) in self
            .records
            .iter_mut()
            .filter(|(_, record)| record.producer >= 10)
        {
            let ended = self
                .markers
                .range(offset..)
                .any(|(_, marker)| marker.producer == record.producer);
            if !ended {
                record.outcome = TxnOutcome::Open;
            }
        }
        self.open.clear();
        for (offset, record) in self
            .records
            .iter()
            .filter(|(_, record)| record.outcome == TxnOutcome::Open)
        {
            self.open.entry(record.producer).or_insert(*offset);
        }
    }

    /// Checks that only records below the cleaner's target have replaced others, also after a crash.
    pub fn check_target(&self, scan: &LogScan, target: i64, context: &str) {
        let mut replaced = BTreeSet::new();
        for (offset, written) in self.records.iter().rev() {
            let Some(key) = written
                .key
                .as_ref()
                .filter(|_| written.outcome == TxnOutcome::Committed)
            else {
                continue;
            };
            let is_kept = written.value.is_none() || scan.records.contains_key(offset);
            assert!(
                is_kept || replaced.contains(key),
                "{context}: {offset} is gone at the target {target}"
            );
            replaced.extend((*offset < target).then_some(key));
        }
    }

    /// Checks a scan of a log that was compacted below `cleaned_to`. Returns the observed events
    /// for the statistics.
    pub fn check(&mut self, scan: &LogScan, cleaned_to: i64, context: &str) -> Vec<&'static str> {
        let mut did = Vec::new();
        self.check_records(scan, context);
        let mut latest: BTreeMap<&[u8], i64> = BTreeMap::new();
        for (offset, written) in self
            .records
            .range(..cleaned_to)
            .filter(|(_, written)| written.outcome == TxnOutcome::Committed)
        {
            if let Some(key) = &written.key {
                latest.insert(key, *offset);
            }
        }
        let latest: BTreeSet<i64> = latest.into_values().collect();
        let mut gone = Vec::new();
        for (offset, written) in &self.records {
            let is_there = scan.records.contains_key(offset);
            let is_tombstone = written.value.is_none();
            if *offset >= cleaned_to {
                // A kill may have occurred after the swap and before the end of the compaction.
                let must = written.outcome != TxnOutcome::Aborted
                    && !self.has_later(*offset, written)
                    && written.key.is_some();
                assert!(
                    is_there || !must || is_tombstone,
                    "{context}: {offset} is missing"
                );
            } else if !latest.contains(offset) {
                assert!(
                    !is_there,
                    "{context}: {offset} {written:?} is still there below {cleaned_to}"
                );
                did.push(if written.outcome == TxnOutcome::Aborted {
                    "aborted data gone"
                } else {
                    "overwritten gone"
                });
                did.extend(written.key.is_none().then_some("record without key gone"));
            } else {
                // An interrupted compaction may have known a later record of the key.
                let must = !is_tombstone && !self.has_later(*offset, written);
                assert!(
                    is_there || !must,
                    "{context}: the latest of its key, {offset}, is missing"
                );
                did.extend(is_tombstone.then_some(if is_there {
                    "tombstone kept"
                } else {
                    "tombstone gone"
                }));
            }
            if !is_there {
                gone.push(*offset);
            }
        }
        for offset in gone {
            self.records.get_mut(&offset).unwrap().is_gone = true;
        }
        self.check_markers(scan, context, &mut did);
        for (producer, last) in self.last.iter().filter(|(producer, _)| **producer >= 0) {
            assert!(
                scan.batch_ends.contains(&(*producer, *last)),
                "{context}: the last batch of {producer}, {last}"
            );
        }
        did
    }

    /// Checks that each record in the log is as it was written.
    fn check_records(&self, scan: &LogScan, context: &str) {
        for (offset, seen) in &scan.records {
            let written = self
                .records
                .get(offset)
                .unwrap_or_else(|| panic!("{context}: {offset} was never written"));
            assert!(!written.is_gone, "{context}: {offset} came back");
            let known = ReadRecord {
                time: written.time,
                key: written.key.clone(),
                value: written.value.clone(),
            };
            assert_eq!(*seen, known, "{context}: {offset} changed");
            let is_given_out = scan.committed.contains(offset);
            assert_eq!(
                is_given_out,
                written.outcome == TxnOutcome::Committed,
                "{context}: {offset} {:?}",
                written.outcome
            );
        }
    }

    fn has_later(&self, offset: i64, written: &Written) -> bool {
        self.records
            .range(offset + 1..)
            .any(|(_, later)| later.key == written.key && later.outcome == TxnOutcome::Committed)
    }

    fn check_markers(&mut self, scan: &LogScan, context: &str, did: &mut Vec<&'static str>) {
        for offset in &scan.markers {
            assert!(
                !self.markers[offset].is_gone,
                "{context}: marker {offset} came back"
            );
        }
        let mut before: BTreeMap<i64, i64> = BTreeMap::new();
        for (offset, marker) in &mut self.markers {
            let since = before.insert(marker.producer, *offset).unwrap_or(0);
            if scan.markers.contains(offset) {
                continue;
            }
            marker.is_gone = true;
            did.push("marker gone");
            let mut data = scan
                .records
                .range(since..*offset)
                .map(|(at, _)| &self.records[at]);
            assert!(
                !data.any(|record| record.producer == marker.producer),
                "{context}: marker {offset} is gone and its data is not"
            );
        }
    }
}
