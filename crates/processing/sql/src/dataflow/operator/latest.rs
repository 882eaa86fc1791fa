//! The newest row of each key, by the rule of [`crate::topic::latest`].
//!
//! A key has one item for each partition in which it occurs. The value is the timestamp of the last
//! record there, a flag that is 0 for a tombstone, and the row. A tombstone stays while an older
//! record of its key can be unread; panes of the same table index the tombstones by time. Earlier
//! versions stored only the row, under an empty item, and their queries still do.

use super::Step;
use super::scan::column;
use crate::dataflow::Input;
use crate::dataflow::codec::Codec;
use crate::dataflow::delta::Delta;
use crate::dataflow::store::{Blob, NEVER, Slot, Store, after_number, number};
use crate::topic::key_identity::KeyIdentity;
use datafusion::common::{HashSet, Result};
use std::collections::BTreeMap;

/// Rounds the time of a tombstone up, so that those of about one second share a pane.
const PANE_MASK_MS: i64 = 1023;

pub(crate) struct Latest {
    pub(crate) table: usize,
    pub(crate) key_column: String,
    pub(crate) identity: KeyIdentity,
    pub(crate) keys: Codec,
    pub(crate) rows: Codec,
}

impl Latest {
    pub(super) fn upsert(
        &self,
        input: Input<'_>,
        delta: &Delta,
        step: &mut Step<'_>,
    ) -> Result<()> {
        let key = self.identity.identities(&column(input, &self.key_column)?);
        let keys = self.keys.encode(std::slice::from_ref(&key))?;
        let rows = self.rows.encode(delta.columns())?;
        let mut seen = HashSet::<&[u8]>::with_capacity(delta.len());
        let mut retracted = Vec::new();
        let mut uncovered = Vec::new();
        let mut inserted = Vec::new();
        for at in (0..delta.len())
            .rev()
            .filter(|at| key.is_valid(*at) && seen.insert(keys.get(*at)))
        {
            let slot = Slot::permanent(self.table, keys.get(at));
            let row = (!input.tombstones[at]).then(|| rows.get(at));
            let old = newest(step.store, slot).map(Blob::from_slice);
            let origin = (input.partition, input.timestamps[at]);
            put(step.store, slot, origin, row);
            let new = newest(step.store, slot);
            if old.as_deref() == new {
                continue;
            }
            retracted.extend(old);
            if new == row {
                inserted.extend(new.map(|_| at));
            } else {
                uncovered.extend(new.map(Blob::from_slice));
            }
        }
        for (rows, weight) in [(retracted, -1), (uncovered, 1)] {
            step.emit(
                self.rows.decode(rows.iter().map(Blob::as_slice))?,
                vec![weight; rows.len()],
            )?;
        }
        inserted.reverse();
        step.output.push(delta.take(&inserted)?);
        Ok(())
    }

    /// Deletes the keys that have only tombstones before `time_ms`.
    pub(in crate::dataflow) fn forget_tombstones(&self, store: &mut Store, time_ms: i64) {
        let panes = store.expire(self.table, time_ms.saturating_sub(1));
        for (key, _, _) in panes.iter().flat_map(|pane| pane.entries()) {
            let slot = Slot::permanent(self.table, key);
            let items = store
                .bucket(slot)
                .into_iter()
                .flat_map(|bucket| bucket.iter());
            let old: Option<Vec<Blob>> = items
                .map(|(item, value)| {
                    (row_of(value).is_none() && number(value) < time_ms)
                        .then(|| Blob::from_slice(item))
                })
                .collect();
            for item in old.unwrap_or_default() {
                store.set(slot, &item, None);
            }
        }
    }
}

/// Record time that each partition has reached, by source and partition; [`NEVER`] if it is idle.
#[derive(Default)]
pub(crate) struct ReadTimes(BTreeMap<(usize, i32), i64>);

impl ReadTimes {
    pub(crate) fn set_idle(&mut self, source: usize, partition: i32, is_idle: bool) {
        self.0
            .insert((source, partition), if is_idle { NEVER } else { i64::MIN });
    }

    pub(crate) fn observe(&mut self, input: Input<'_>) {
        if let Some(time) = self
            .0
            .get_mut(&(input.source, input.partition))
            .filter(|time| **time != NEVER)
        {
            *time = input.timestamps.iter().copied().min().unwrap_or(*time);
        }
    }

    /// Returns the time before which no unread record of a source competes with a read one.
    pub(crate) fn slowest(&self, source: usize) -> i64 {
        let times = self
            .0
            .range((source, 0)..(source + 1, 0))
            .map(|(_, time)| *time);
        let has_several = times.clone().count() > 1;
        times.min().filter(|_| has_several).unwrap_or(NEVER)
    }
}

/// Stores the last record of a key in a partition.
fn put(store: &mut Store, slot: Slot<'_>, (partition, time_ms): (i32, i64), row: Option<&[u8]>) {
    let flag = [u8::from(row.is_some())];
    let value = [
        &time_ms.to_le_bytes()[..],
        &flag[..],
        row.unwrap_or_default(),
    ]
    .concat();
    store.set(slot, &partition.to_be_bytes(), Some(&value));
    if row.is_none() {
        let expiry = (time_ms | PANE_MASK_MS).min(NEVER - 1);
        store.set(Slot { expiry, ..slot }, &[], Some(&[]));
    }
}

fn newest<'a>(store: &'a Store, slot: Slot<'_>) -> Option<&'a [u8]> {
    // Of equal timestamps, the last item wins, which is that of the highest partition.
    let (_, value) = store
        .bucket(slot)?
        .iter()
        .max_by_key(|(_, value)| number(value))?;
    row_of(value)
}

fn row_of(value: &[u8]) -> Option<&[u8]> {
    after_number(value).strip_prefix(&[1_u8])
}
