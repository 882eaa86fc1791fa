//! State of all operators, with an undo log.
//!
//! The address of an entry consists of a table, an expiry time, a key and an item. Keys are hashed,
//! and the items of a key are ordered. Entries with the same expiry time form a pane, which is
//! dropped as a whole. In the changelog an address is the table (2 bytes), the expiry (8), the
//! length of the key (4), the key and the item.
//!
//! A table is in memory or on disk as a whole. The table [`TIMES`] is always in memory.

mod cursor;
mod disk;
mod expire;
mod load;
mod pane;
#[cfg(test)]
mod tests;
mod undo;

pub(super) use cursor::{Cursor, Direction, Pair, Stored};
pub use disk::unavailable;
pub(super) use pane::{Blob, Bucket, Pane};

use crate::Error;
use cursor::ItemRange;
use datafusion::common::Result;
use disk::{DELETED, Disk, SET, changed_value};
use millstream_local_copy::LocalCopy;
use pane::{Entry, Items};
use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use undo::{Undo, UndoLog};

/// Expiry of entries that never expire.
pub(super) const NEVER: i64 = i64::MAX;
/// Table of the watermark, the event times of partitions, the counts of late rows and misfits, failed
/// rows, and the sizes of panes.
pub(super) const TIMES: usize = 0;
/// Table that counts the copies of the rows of a result without a key.
pub(super) const COPIES: usize = 1;
/// Number of tables that belong to no operator.
pub(super) const RESERVED_TABLES: usize = 2;
/// Average share of an expiring pane in the B-tree of its table.
const PANE_BYTES: usize = 112;
/// Size of an address without its key and item.
const ADDRESS_BYTES: usize = 14;

/// Receiver of changelog entries. An entry without a value is a deletion.
pub type Visitor<'a> = dyn FnMut(&[u8], Option<&[u8]>) + 'a;

/// Address of a bucket.
#[derive(Clone, Copy)]
pub(super) struct Slot<'a> {
    pub(super) table: usize,
    /// Watermark at which the bucket is dropped.
    pub(super) expiry: i64,
    pub(super) key: &'a [u8],
}

impl<'a> Slot<'a> {
    pub(super) const fn permanent(table: usize, key: &'a [u8]) -> Self {
        Self {
            table,
            expiry: NEVER,
            key,
        }
    }

    fn address(self, item: &[u8]) -> Vec<u8> {
        let mut address = Vec::with_capacity(ADDRESS_BYTES + self.key.len() + item.len());
        self.write(item, &mut address);
        address
    }

    fn write(self, item: &[u8], address: &mut Vec<u8>) {
        address.extend_from_slice(&(self.table as u16).to_be_bytes());
        address.extend_from_slice(&sortable(self.expiry));
        address.extend_from_slice(&(self.key.len() as u32).to_be_bytes());
        address.extend_from_slice(self.key);
        address.extend_from_slice(item);
    }

    fn parse(address: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (table, rest) = address.split_first_chunk()?;
        let (expiry, rest) = rest.split_first_chunk::<8>()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (key, item) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        Some((
            Self {
                table: u16::from_be_bytes(*table).into(),
                expiry: time_of(expiry),
                key,
            },
            item,
        ))
    }
}

/// Table and expiry.
type PaneId = (usize, i64);

/// The panes of a table. If it is on disk, they have only its uncommitted changes.
#[derive(Clone, Default)]
struct Table {
    expiring: BTreeMap<i64, Pane>,
    expiring_bytes: usize,
    permanent: Pane,
    /// Set if the table is on disk: the memory that it needed when it was last loaded, less the
    /// entries that have expired since.
    size_on_disk: Option<usize>,
}

impl Table {
    const fn is_on_disk(&self) -> bool {
        self.size_on_disk.is_some()
    }

    fn bytes(&self) -> usize {
        self.expiring_bytes + self.permanent.bytes()
    }
}

pub(super) struct Store {
    tables: Vec<Table>,
    undo: UndoLog,
    /// Set if the state has a local copy. It also has the panes that are in memory.
    disk: Option<Disk>,
}

impl Store {
    pub(super) fn new(tables: usize) -> Result<Self, Error> {
        let limit = usize::from(u16::MAX);
        if tables > limit {
            return Err(Error::TooComplex {
                what: "a number of state tables of",
                value: tables,
                limit,
            });
        }
        Ok(Self {
            tables: vec![Table::default(); tables],
            undo: UndoLog::default(),
            disk: None,
        })
    }

    /// Memory of the panes that are not on disk.
    pub(super) fn bytes(&self) -> usize {
        let loaded = self.tables.iter().filter(|table| !table.is_on_disk());
        loaded.map(Table::bytes).sum()
    }

    /// Memory of the panes that cannot move to disk.
    pub(super) fn pinned_bytes(&self) -> usize {
        self.tables[TIMES].bytes()
    }

    /// Memory that the next commit frees.
    pub(super) fn uncommitted_bytes(&self) -> usize {
        let on_disk = self.tables.iter().filter(|table| table.is_on_disk());
        self.undo.memory_bytes() + on_disk.map(Table::bytes).sum::<usize>()
    }

    pub(super) fn copy(&self) -> Option<&LocalCopy> {
        self.disk.as_ref().map(|disk| &disk.copy)
    }

    pub(super) fn copy_mut(&mut self) -> Option<&mut LocalCopy> {
        self.disk.as_mut().map(|disk| &mut disk.copy)
    }

    /// Sorts rows by the addresses of their keys if the state is on disk, so that reads of one
    /// block follow each other.
    pub(super) fn sort_for_reading<'k>(&self, rows: &mut [usize], key: impl Fn(usize) -> &'k [u8]) {
        if self.disk.is_some() {
            rows.sort_by_key(|row| (key(*row).len(), key(*row)));
        }
    }

    /// Returns all panes of [`TIMES`].
    pub(super) fn panes_of_times(&self) -> impl Iterator<Item = (i64, &Pane)> {
        let expiring = self.tables[TIMES].expiring.iter();
        expiring
            .map(|(expiry, pane)| (*expiry, pane))
            .chain([(NEVER, &self.tables[TIMES].permanent)])
    }

    #[inline]
    pub(super) fn get(&self, slot: Slot<'_>, item: &[u8]) -> Result<Option<Stored<'_>>> {
        match (self.get_in_memory(slot, item), self.disk_of(slot)) {
            (value, None) => Ok(value.map(Stored::Memory)),
            (Some(change), Some(_)) => Ok(changed_value(change).map(Stored::Memory)),
            (None, Some(disk)) => disk.get(slot, item),
        }
    }

    /// Like [`Self::get`] for a pane that is never on disk.
    #[inline]
    pub(super) fn get_in_memory(&self, slot: Slot<'_>, item: &[u8]) -> Option<&[u8]> {
        self.pane(slot)?.bucket(slot.key)?.get(item)
    }

    /// Returns the number at the start of a value, or zero without a value.
    pub(super) fn count(&self, slot: Slot<'_>, item: &[u8]) -> Result<i64> {
        Ok(self.get(slot, item)?.as_deref().map_or(0, number))
    }

    /// Returns all items of a bucket in ascending order. On disk the bucket gets a floor.
    pub(super) fn items(&self, slot: Slot<'_>) -> Result<Cursor<'_>> {
        self.range(slot, (Unbounded, Unbounded), Direction::Forward)
    }

    /// Like [`Self::items`] without a floor, for the many buckets that are read to their end.
    pub(super) fn all_items(&self, slot: Slot<'_>) -> Result<Cursor<'_>> {
        self.range(slot, (Included(&[]), Unbounded), Direction::Forward)
    }

    pub(super) fn range(
        &self,
        slot: Slot<'_>,
        range: ItemRange<'_>,
        direction: Direction,
    ) -> Result<Cursor<'_>> {
        let bucket = self.pane(slot).and_then(|pane| pane.bucket(slot.key));
        let items = bucket.map_or_else(Items::default, |bucket| bucket.range(range, direction));
        Ok(match self.disk_of(slot) {
            Some(disk) => Cursor::Disk(Box::new(disk.range(slot, range, direction, items)?)),
            None => Cursor::Memory(items),
        })
    }

    pub(super) fn set(&mut self, slot: Slot<'_>, item: &[u8], value: Option<&[u8]>) {
        let change;
        let value = if self.is_on_disk(slot) {
            change = value.map_or_else(|| vec![DELETED], |value| [&[SET][..], value].concat());
            Some(change.as_slice())
        } else {
            value
        };
        if self.pane(slot).is_none() {
            let id = (slot.table, slot.expiry);
            self.undo.changes.push(Undo::Created(id));
        }
        let old = self.replace(slot, item, value);
        let undo = &mut self.undo;
        let start = undo.bytes.len();
        slot.write(item, &mut undo.bytes);
        let address = start..undo.bytes.len();
        undo.old_bytes += old.as_ref().map_or(0, Entry::bytes);
        undo.changes.push(match (old, value) {
            (None, Some(value)) if slot.expiry == NEVER => {
                undo.bytes.extend_from_slice(value);
                Undo::Inserted(address, undo.bytes.len())
            }
            (old, _) => Undo::Set(address, old),
        });
    }

    /// Adds to the count of an item, removes the item at zero, and returns the old count.
    pub(super) fn add(&mut self, slot: Slot<'_>, item: &[u8], weight: i64) -> Result<i64> {
        let old = self.count(slot, item)?;
        self.set_count(slot, item, old + weight);
        Ok(old)
    }

    pub(super) fn set_count(&mut self, slot: Slot<'_>, item: &[u8], count: i64) {
        self.set(slot, item, (count != 0).then_some(&count.to_le_bytes()));
    }

    #[inline]
    fn is_on_disk(&self, slot: Slot<'_>) -> bool {
        self.tables[slot.table].is_on_disk()
    }

    #[inline]
    fn disk_of(&self, slot: Slot<'_>) -> Option<&Disk> {
        self.disk.as_ref().filter(|_| self.is_on_disk(slot))
    }

    #[inline]
    fn pane(&self, slot: Slot<'_>) -> Option<&Pane> {
        let table = &self.tables[slot.table];
        if slot.expiry == NEVER {
            Some(&table.permanent)
        } else {
            table.expiring.get(&slot.expiry)
        }
    }

    fn insert_pane(&mut self, (table, expiry): PaneId, pane: Pane) {
        self.tables[table].expiring_bytes += PANE_BYTES + pane.bytes();
        self.tables[table].expiring.insert(expiry, pane);
    }

    /// Removes a pane unless it is permanent.
    fn remove_pane(&mut self, (table, expiry): PaneId) -> Option<Pane> {
        let pane = self.tables[table].expiring.remove(&expiry)?;
        self.tables[table].expiring_bytes -= PANE_BYTES + pane.bytes();
        Some(pane)
    }

    fn replace(&mut self, slot: Slot<'_>, item: &[u8], value: Option<&[u8]>) -> Option<Entry> {
        let table = &mut self.tables[slot.table];
        if slot.expiry == NEVER {
            return table.permanent.replace(slot.key, item, value);
        }
        let pane = table.expiring.entry(slot.expiry).or_insert_with(|| {
            table.expiring_bytes += PANE_BYTES;
            Pane::default()
        });
        table.expiring_bytes -= pane.bytes();
        let old = pane.replace(slot.key, item, value);
        table.expiring_bytes += pane.bytes();
        old
    }
}

/// Reads the number at the start of a value. An empty value counts as zero.
pub(super) fn number(value: &[u8]) -> i64 {
    value
        .first_chunk()
        .map_or(0, |bytes| i64::from_le_bytes(*bytes))
}

/// Returns the bytes after the number at the start of a value.
pub(super) fn after_number(value: &[u8]) -> &[u8] {
    value.get(size_of::<i64>()..).unwrap_or_default()
}

/// Encodes a time so that the bytes have its order.
pub(super) const fn sortable(time: i64) -> [u8; 8] {
    (time ^ i64::MIN).to_be_bytes()
}

/// Reads the result of [`sortable`] at the start of an item.
pub(super) fn time_of(item: &[u8]) -> i64 {
    item.first_chunk()
        .map_or(0, |bytes| i64::from_be_bytes(*bytes) ^ i64::MIN)
}
