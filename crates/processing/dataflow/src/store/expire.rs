//! Finds and removes the panes that expire. After a backlog they can be larger than the memory, so
//! each removal has a limit.

use super::disk::{changed_value, unavailable};
use super::pane::{Pane, estimated_bytes};
use super::undo::Undo;
use super::{PANE_BYTES, Slot, Store};
use datafusion::common::Result;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Result of [`Store::expire`].
#[derive(Default)]
pub struct Expired {
    /// The removed panes, oldest first. The last one can lack some of its buckets.
    pub panes: Vec<Arc<Pane>>,
    /// Expiry of the oldest entry that is due, but was left for a later call.
    pub rest: Option<i64>,
}

/// Committed entries that are due.
#[derive(Default)]
struct Due {
    panes: BTreeMap<i64, Pane>,
    /// Address of the first bucket that was not read.
    end: Option<Vec<u8>>,
}

impl Store {
    /// Returns the ascending expiries of a table's panes in a range, without the permanent pane.
    pub fn expiries(&self, table: usize, range: RangeInclusive<i64>) -> Result<Vec<i64>> {
        let (mut from, to) = range.into_inner();
        let of_table = &self.tables[table];
        let loaded = of_table.expiring.range(from..).map(|(expiry, _)| *expiry);
        let mut expiries = BTreeSet::from_iter(loaded.take_while(|expiry| *expiry <= to));
        while let Some(disk) = self.disk.as_ref().filter(|_| of_table.is_on_disk())
            && let Some(entry) = disk.expiring(table, from..=to)?.next()
            && let Some((slot, _)) = Slot::parse(&entry.map_err(unavailable)?.0)
        {
            expiries.insert(slot.expiry);
            from = slot.expiry + 1;
        }
        Ok(Vec::from_iter(expiries))
    }

    /// Removes the entries of a table that expire at or before the watermark, until they have about
    /// `bytes_max`. It never splits a bucket, or a pane in memory.
    pub fn expire(&mut self, table: usize, watermark_ms: i64, bytes_max: usize) -> Result<Expired> {
        if self.tables[table].is_on_disk() {
            return self.expire_on_disk(table, watermark_ms, bytes_max);
        }
        let mut expired = Expired::default();
        let mut bytes = 0;
        while let Some(expiry) = self.tables[table].expiring.keys().next().copied()
            && expiry <= watermark_ms
        {
            if bytes > bytes_max {
                expired.rest = Some(expiry);
                break;
            }
            let pane = Arc::new(self.remove_pane((table, expiry)).unwrap_or_default());
            bytes += PANE_BYTES + pane.bytes();
            let change = Undo::Expired((table, expiry), pane.clone());
            self.undo.changes.push(change);
            expired.panes.push(pane);
        }
        Ok(expired)
    }

    fn expire_on_disk(
        &mut self,
        table: usize,
        watermark_ms: i64,
        bytes_max: usize,
    ) -> Result<Expired> {
        let Due { mut panes, end } = self.read_due(table, watermark_ms, bytes_max)?;
        let rest = end
            .as_deref()
            .and_then(Slot::parse)
            .map(|(slot, _)| slot.expiry);
        let changed = self.tables[table]
            .expiring
            .range(..=rest.unwrap_or(watermark_ms));
        for (&expiry, changes) in changed {
            for (key, item, change) in changes.entries() {
                let slot = Slot { table, expiry, key };
                if end.as_ref().is_none_or(|end| slot.address(&[]) < *end) {
                    let pane = panes.entry(expiry).or_default();
                    pane.replace(key, item, changed_value(change));
                }
            }
        }
        for (&expiry, pane) in &panes {
            for (key, item, _) in pane.entries() {
                self.set(Slot { table, expiry, key }, item, None);
            }
            // The next start can then load a table whose backlog has passed.
            let size = &mut self.tables[table].size_on_disk;
            *size = size.map(|size| size.saturating_sub(PANE_BYTES + pane.bytes()));
        }
        let panes = panes.into_values().map(Arc::new).collect();
        Ok(Expired { panes, rest })
    }

    /// Leaves out the entries that an uncommitted change hides.
    fn read_due(&self, table: usize, watermark_ms: i64, bytes_max: usize) -> Result<Due> {
        let mut due = Due::default();
        let Some(disk) = &self.disk else {
            return Ok(due);
        };
        let mut bytes = 0;
        for entry in disk.expiring(table, i64::MIN..=watermark_ms)? {
            let (address, value) = entry.map_err(unavailable)?;
            let Some((slot, item)) = Slot::parse(&address) else {
                continue;
            };
            let pane = due.panes.entry(slot.expiry).or_default();
            if bytes > bytes_max && pane.bucket(slot.key).is_none() {
                due.end = Some(slot.address(&[]));
                break;
            }
            if self.get_in_memory(slot, item).is_none() {
                bytes += PANE_BYTES * usize::from(pane.is_empty());
                bytes += estimated_bytes(address.len() + value.len());
                pane.replace(slot.key, item, Some(&value));
            }
        }
        Ok(due)
    }
}
