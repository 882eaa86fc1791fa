//! The newest row of each key, by the rule of `latest(topic)` in a batch query.
//!
//! The value of a key has one cell for each partition in which it occurs: the timestamp of the last
//! record there, the partition, a flag that is 0 for a tombstone, and the row. A tombstone stays
//! while an older record of its key can be unread. The bucket with the empty key indexes the
//! tombstones: its items are a timestamp and a key.
//!
//! If the input is a view with an event time, each row is final from some watermark on. The pane
//! with that expiry has a copy of the row. When it expires, the key is deleted if its row is the same.

use super::Step;
use super::aggregate::{next_cell, write_cells};
use super::scan::column;
use crate::Input;
use crate::codec::Codec;
use crate::delta::Delta;
use crate::expiry::Expiry;
use crate::store::{Blob, NEVER, Slot, Store, after_number, number, sortable, time_of};
use datafusion::common::{HashSet, Result};
use millstream_schema::key_identity::KeyIdentity;
use std::collections::BTreeMap;

/// Number of tombstones that one call forgets, which limits the size of a transaction.
const FORGOTTEN_MAX: usize = 1 << 17;

pub struct Latest {
    pub table: usize,
    pub key_column: String,
    pub identity: KeyIdentity,
    pub keys: Codec,
    pub rows: Codec,
    /// Time after which a row does not change.
    pub expiry: Expiry,
}

impl Latest {
    pub(super) fn upsert(
        &self,
        input: Input<'_>,
        delta: &Delta,
        step: &mut Step<'_>,
    ) -> Result<()> {
        let plain = self.identity.identities(&column(input, &self.key_column)?);
        let named = self.identity.with_headers(&plain, input.records);
        let key = named.unwrap_or(plain);
        let keys = self.keys.encode(std::slice::from_ref(&key))?;
        let rows = self.rows.encode(delta.columns())?;
        let mut seen = HashSet::<&[u8]>::with_capacity(delta.len());
        let mut retracted = Vec::new();
        let mut uncovered = Vec::new();
        let mut inserted = Vec::new();
        let last = (0..delta.len()).rev();
        let mut last =
            Vec::from_iter(last.filter(|at| key.is_valid(*at) && seen.insert(keys.get(*at))));
        step.store.sort_for_reading(&mut last, |at| keys.get(at));
        let mut cell = Vec::new();
        let mut value = Vec::new();
        for at in last {
            let slot = Slot::permanent(self.table, keys.get(at));
            let row = (!input.tombstones[at]).then(|| rows.get(at));
            let time_ms = input.records.timestamps[at];
            write_cell((time_ms, input.partition), row, &mut cell);
            let stored = step.store.get(slot, &[])?.unwrap_or_default();
            let others = cells(&stored).filter(|other| partition_of(other) != input.partition);
            value.clear();
            write_cells(others.chain([cell.as_slice()]), &mut value);
            let old = newest(&stored);
            let new = newest(&value);
            if old != new {
                retracted.extend(old.map(Blob::from));
                if new == row {
                    inserted.extend(new.map(|_| at));
                } else {
                    uncovered.extend(new.map(Blob::from));
                }
            }
            step.store.set(slot, &[], Some(&value));
            if row.is_none() {
                let item = [&sortable(time_ms)[..], slot.key].concat();
                step.store.set(self.tombstones(), &item, Some(&[]));
            }
        }
        for (rows, weight) in [(retracted, -1), (uncovered, 1)] {
            step.emit(
                self.rows.decode(rows.iter().map(Blob::as_slice))?,
                vec![weight; rows.len()],
            )?;
        }
        inserted.sort_unstable();
        let new = delta.take(&inserted)?;
        if !self.expiry.is_never() {
            let expiries = inserted.iter().zip(self.expiry.of(&new)?);
            for (at, expiry) in expiries.filter(|(_, expiry)| *expiry != NEVER) {
                let slot = Slot {
                    table: self.table,
                    expiry,
                    key: keys.get(*at),
                };
                step.store.set(slot, &[], Some(rows.get(*at)));
            }
        }
        step.output.push(new);
        Ok(())
    }

    pub(super) fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        let panes = step.expire(self.table, watermark_ms)?;
        for (key, _, row) in panes.iter().flat_map(|pane| pane.entries()) {
            let slot = Slot::permanent(self.table, key);
            if step
                .store
                .get(slot, &[])?
                .is_some_and(|value| newest(&value) == Some(row))
            {
                step.store.set(slot, &[], None);
            }
        }
        Ok(())
    }

    /// Deletes the keys that have only tombstones before `time_ms`.
    pub fn forget_tombstones(&self, store: &mut Store, time_ms: i64) -> Result<()> {
        let mut due = Vec::new();
        for entry in store.items(self.tombstones())?.take(FORGOTTEN_MAX) {
            let (item, _) = entry?;
            if time_of(&item) >= time_ms {
                break;
            }
            due.push(Blob::from(&*item));
        }
        for item in due {
            let slot = Slot::permanent(self.table, after_number(&item));
            let is_old = |cell: &[u8]| row_of(cell).is_none() && number(cell) < time_ms;
            if store
                .get(slot, &[])?
                .is_some_and(|value| cells(&value).all(is_old))
            {
                store.set(slot, &[], None);
            }
            store.set(self.tombstones(), &item, None);
        }
        Ok(())
    }

    const fn tombstones(&self) -> Slot<'static> {
        Slot::permanent(self.table, &[])
    }
}

/// Record time that each partition has reached, by source and partition; [`NEVER`] if it is idle.
#[derive(Default)]
pub struct ReadTimes(BTreeMap<(usize, i32), i64>);

impl ReadTimes {
    pub fn set_idle(&mut self, source: usize, partition: i32, is_idle: bool) {
        self.0
            .insert((source, partition), if is_idle { NEVER } else { i64::MIN });
    }

    pub fn observe(&mut self, input: Input<'_>) {
        if let Some(time) = self
            .0
            .get_mut(&(input.source, input.partition))
            .filter(|time| **time != NEVER)
        {
            *time = input
                .records
                .timestamps
                .iter()
                .copied()
                .min()
                .unwrap_or(*time);
        }
    }

    /// Returns the time before which no unread record of a source competes with a read one.
    pub fn slowest(&self, source: usize) -> i64 {
        let times = self
            .0
            .range((source, 0)..(source + 1, 0))
            .map(|(_, time)| *time);
        let has_several = times.clone().count() > 1;
        times.min().filter(|_| has_several).unwrap_or(NEVER)
    }
}

fn write_cell((time_ms, partition): (i64, i32), row: Option<&[u8]>, cell: &mut Vec<u8>) {
    cell.clear();
    cell.extend_from_slice(&time_ms.to_le_bytes());
    cell.extend_from_slice(&partition.to_le_bytes());
    cell.push(u8::from(row.is_some()));
    cell.extend_from_slice(row.unwrap_or_default());
}

fn cells(mut value: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || (!value.is_empty()).then(|| next_cell(&mut value)))
}

/// Of equal timestamps, that of the highest partition wins.
fn newest(value: &[u8]) -> Option<&[u8]> {
    row_of(cells(value).max_by_key(|cell| (number(cell), partition_of(cell)))?)
}

fn partition_of(cell: &[u8]) -> i32 {
    let bytes = after_number(cell).first_chunk();
    bytes.map_or(0, |bytes| i32::from_le_bytes(*bytes))
}

fn row_of(cell: &[u8]) -> Option<&[u8]> {
    let flagged = after_number(cell).get(size_of::<i32>()..)?;
    flagged.strip_prefix(&[1_u8])
}
