//! The keys of one commit to an upsert table, and the rows that they replace.
//!
//! The rules are those of `latest(topic)`. Within a partition the higher offset is newer. Between
//! partitions the timestamps of their last records decide, and then the higher partition. The table
//! has only the winner, so a key whose new records are older than a dropped one is looked up in the log.

use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::compute::{cast, filter_record_batch};
use arrow::datatypes::{DataType, Int64Type, TimestampMillisecondType};
use arrow::error::ArrowError;
use millstream_runtime::MemorySize;
use millstream_schema::key_identity::KeyIdentity;
use millstream_schema::layout::{HEADERS, KEY, OFFSET, PARTITION, TIMESTAMP};
use millstream_types::TimestampMs;
use std::collections::HashMap;

/// Columns of the stored rows that [`Keys::superseded`] takes.
const SCANNED: [&str; 4] = [KEY, PARTITION, OFFSET, TIMESTAMP];
/// Memory of the keys after which a pass ends.
const BYTES_MAX: usize = 64 << 20;
/// Estimated memory of an entry, without its key.
const ENTRY_BYTES: usize = 128;

/// The last record of a key in one partition. The greatest one has the key's row.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Last {
    timestamp_ms: i64,
    partition: i64,
    offset: i64,
}

pub(super) struct Keys {
    identity: KeyIdentity,
    lasts: HashMap<Box<str>, Vec<Last>>,
    bytes: usize,
    /// Log start by partition. Rows below it are removed.
    pub starts: Vec<i64>,
    /// Set if a key is in several partitions.
    pub is_spread: bool,
    newest_tombstone: Option<i64>,
    /// Set by [`Self::doubt`]: the only keys that are still noted, and whether their row was kept.
    doubted: Option<HashMap<Box<str>, bool>>,
}

impl Keys {
    pub fn new(identity: KeyIdentity) -> Self {
        Self {
            identity,
            lasts: HashMap::new(),
            bytes: 0,
            starts: Vec::new(),
            is_spread: false,
            newest_tombstone: None,
            doubted: None,
        }
    }

    /// Returns the columns that [`Self::superseded`] reads.
    pub fn scanned_columns(&self) -> Vec<&'static str> {
        let headers = self.identity.needs_headers().then_some(HEADERS);
        SCANNED.into_iter().chain(headers).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.lasts.is_empty()
    }

    pub const fn is_full(&self, size: MemorySize) -> bool {
        self.bytes >= size.scale(BYTES_MAX)
    }

    /// Returns the greatest timestamp of the tombstones, and of the records that have lost to one of
    /// another partition.
    pub fn newest_dropped(&self) -> Option<i64> {
        let losers = self.lasts.values().filter_map(|lasts| {
            let winner = lasts.iter().max()?;
            lasts.iter().filter(|one| *one != winner).max()
        });
        let newest = losers.map(|last| last.timestamp_ms).max();
        newest.max(self.newest_tombstone)
    }

    /// Limits further notes to the keys that a record of `dropped_ms` can beat. Returns the time from
    /// which their records matter, or `None` if there is no such key.
    pub fn doubt(&mut self, dropped_ms: i64) -> Option<TimestampMs> {
        let mut doubted = HashMap::new();
        let mut since = dropped_ms;
        for (key, lasts) in &self.lasts {
            let newest = lasts
                .iter()
                .max()
                .map_or(i64::MIN, |last| last.timestamp_ms);
            if newest <= dropped_ms {
                doubted.insert(key.clone(), false);
                since = since.min(newest);
            }
        }
        let has_doubt = !doubted.is_empty();
        self.doubted = Some(doubted);
        has_doubt.then_some(TimestampMs(since))
    }

    /// Notes the next rows of a partition, whose last column marks tombstones. Returns the rows to
    /// store, without that column.
    pub fn note(&mut self, rows: &RecordBatch, partition: i32) -> Result<RecordBatch, ArrowError> {
        let column = |name| rows.schema().index_of(name).map(|at| rows.column(at));
        let keys = self
            .identity
            .of_rows(column(KEY)?, rows.column_by_name(HEADERS))?;
        let keys = keys.as_string::<i32>();
        let offsets = column(OFFSET)?.as_primitive::<Int64Type>();
        let times = column(TIMESTAMP)?.as_primitive::<TimestampMillisecondType>();
        let width = rows.num_columns() - 1;
        let tombstones = rows.column(width).as_boolean();
        let mut kept = vec![false; rows.num_rows()];
        for (at, key) in keys.iter().enumerate().rev() {
            let doubted = self.doubted.as_ref();
            let is_wanted = |key: &&str| doubted.is_none_or(|keys| keys.contains_key(*key));
            let Some(key) = key.filter(is_wanted) else {
                continue;
            };
            let last = Last {
                timestamp_ms: times.value(at),
                partition: partition.into(),
                offset: offsets.value(at),
            };
            if tombstones.value(at) {
                self.newest_tombstone = self.newest_tombstone.max(Some(last.timestamp_ms));
            }
            kept[at] = self.insert(key, last) && !tombstones.value(at);
        }
        let stored = rows.project(&Vec::from_iter(0..width))?;
        filter_record_batch(&stored, &BooleanArray::from(kept))
    }

    /// Returns for each stored row whether it must be deleted. The rows of earlier commits must come
    /// first, because one of them can be newer than a noted row of another partition.
    pub fn superseded(&mut self, rows: &RecordBatch) -> Result<Vec<bool>, ArrowError> {
        let keys = self.identity.of_rows(
            &cast(rows.column(0), &DataType::Utf8)?,
            rows.columns().get(SCANNED.len()),
        )?;
        let numbers = |at| {
            let column = cast(rows.column(at), &DataType::Int64)?;
            Ok::<_, ArrowError>(column.as_primitive::<Int64Type>().values().clone())
        };
        let partitions = numbers(1)?;
        let offsets = numbers(2)?;
        let microseconds = numbers(3)?;
        let keys = keys.as_string::<i32>().iter().enumerate();
        let verdicts = keys.map(|(at, key)| {
            let row = Last {
                timestamp_ms: microseconds[at] / 1000,
                partition: partitions[at],
                offset: offsets[at],
            };
            self.is_superseded(key.unwrap_or_default(), row)
        });
        Ok(verdicts.collect())
    }

    /// Returns whether the record is the newest of its key in its partition.
    fn insert(&mut self, key: &str, last: Last) -> bool {
        let Some(lasts) = self.lasts.get_mut(key) else {
            self.bytes += key.len() + ENTRY_BYTES;
            self.lasts.insert(key.into(), vec![last]);
            return true;
        };
        match lasts.iter_mut().find(|one| one.partition == last.partition) {
            Some(known) if known.offset > last.offset => return false,
            Some(known) => *known = last,
            None => {
                self.bytes += ENTRY_BYTES;
                lasts.push(last);
            }
        }
        true
    }

    fn is_superseded(&mut self, key: &str, row: Last) -> bool {
        let start = usize::try_from(row.partition).ok();
        let start = start.and_then(|at| self.starts.get(at));
        if start.is_some_and(|start| row.offset < *start) {
            return true;
        }
        let Some(lasts) = self.lasts.get_mut(key) else {
            return false;
        };
        if lasts.iter().all(|one| one.partition != row.partition) {
            lasts.push(row);
        }
        self.is_spread |= lasts.len() > 1;
        let newest = lasts.iter().max();
        if newest.is_some_and(|one| (one.partition, one.offset) != (row.partition, row.offset)) {
            return true;
        }
        // A record that was read again can have a row in an earlier commit too.
        let doubted = self.doubted.as_mut().and_then(|keys| keys.get_mut(key));
        doubted.is_some_and(|is_kept| std::mem::replace(is_kept, true))
    }
}
