//! State of all operators, with an undo log.
//!
//! The address of an entry consists of a table, an expiry time, a key and an item. Keys are hashed,
//! and the items of a key are ordered. Entries with the same expiry time form a pane, which is
//! dropped as a whole. In the changelog an address is the table (2 bytes), the expiry (8), the
//! length of the key (4), the key and the item.

mod pane;

pub(super) use pane::{Blob, Bucket, Pane};

use crate::Error;
use datafusion::common::HashSet;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// Expiry of entries that never expire.
pub(super) const NEVER: i64 = i64::MAX;
/// Table of the watermark, the event times of partitions, the count of late rows, and failed rows.
pub(super) const TIMES: usize = 0;
/// Table that counts the copies of the rows of a result without a key.
pub(super) const COPIES: usize = 1;
/// Number of tables that belong to no operator.
pub(super) const RESERVED_TABLES: usize = 2;

/// Receiver of changelog entries. An entry without a value is a deletion.
pub(crate) type Visitor<'a> = dyn FnMut(&[u8], Option<&[u8]>) + 'a;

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

    fn write(self, item: &[u8], address: &mut Vec<u8>) {
        address.extend_from_slice(&(self.table as u16).to_be_bytes());
        address.extend_from_slice(&self.expiry.to_be_bytes());
        address.extend_from_slice(&(self.key.len() as u32).to_be_bytes());
        address.extend_from_slice(self.key);
        address.extend_from_slice(item);
    }

    fn parse(address: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (table, rest) = address.split_first_chunk()?;
        let (expiry, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (key, item) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        Some((
            Self {
                table: u16::from_be_bytes(*table).into(),
                expiry: i64::from_be_bytes(*expiry),
                key,
            },
            item,
        ))
    }
}

/// Table and expiry.
type PaneId = (usize, i64);

enum Undo {
    /// An entry changed. The fields are its address, as a range of `Store::addresses`, and its old
    /// value.
    Set(Range<usize>, Option<Blob>),
    Created(PaneId),
    Expired(PaneId, Arc<Pane>),
}

pub(super) struct Store {
    tables: Vec<BTreeMap<i64, Pane>>,
    bytes: usize,
    /// Changes since the last commit.
    undo: Vec<Undo>,
    addresses: Vec<u8>,
    /// Length of the part of `undo` that `take_changed` has reported.
    reported: usize,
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
            tables: vec![BTreeMap::new(); tables],
            bytes: 0,
            undo: Vec::new(),
            addresses: Vec::new(),
            reported: 0,
        })
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn bucket(&self, slot: Slot<'_>) -> Option<&Bucket> {
        self.tables[slot.table]
            .get(&slot.expiry)?
            .buckets
            .get(slot.key)
    }

    pub(super) fn panes(
        &self,
        table: usize,
        expiries: RangeInclusive<i64>,
    ) -> impl Iterator<Item = (&i64, &Pane)> {
        self.tables[table]
            .range(*expiries.start()..)
            .take_while(move |(expiry, _)| *expiry <= expiries.end())
    }

    pub(super) fn get(&self, slot: Slot<'_>, item: &[u8]) -> Option<&[u8]> {
        self.bucket(slot)?.get(item)
    }

    pub(super) fn set(&mut self, slot: Slot<'_>, item: &[u8], value: Option<&[u8]>) {
        if !self.tables[slot.table].contains_key(&slot.expiry) {
            self.undo.push(Undo::Created((slot.table, slot.expiry)));
        }
        let old = self.replace(slot, item, value);
        let start = self.addresses.len();
        slot.write(item, &mut self.addresses);
        self.undo.push(Undo::Set(start..self.addresses.len(), old));
    }

    /// Adds to the count of an item, removes the item at zero, and returns the old count.
    pub(super) fn add(&mut self, slot: Slot<'_>, item: &[u8], weight: i64) -> i64 {
        let old = self.get(slot, item).map_or(0, number);
        let new = old + weight;
        self.set(slot, item, (new != 0).then_some(&new.to_le_bytes()));
        old
    }

    /// Removes and returns the panes of a table that expire at or before the watermark, oldest
    /// first.
    pub(super) fn expire(&mut self, table: usize, watermark_ms: i64) -> Vec<Arc<Pane>> {
        let mut expired = Vec::new();
        while let Some(first) = self.tables[table].first_entry()
            && *first.key() <= watermark_ms.min(NEVER - 1)
        {
            let (expiry, pane) = first.remove_entry();
            self.bytes -= pane.bytes;
            let pane = Arc::new(pane);
            self.undo.push(Undo::Expired((table, expiry), pane.clone()));
            expired.push(pane);
        }
        expired
    }

    pub(super) const fn savepoint(&self) -> usize {
        self.undo.len()
    }

    pub(super) fn roll_back(&mut self, savepoint: usize) {
        let mut addresses = std::mem::take(&mut self.addresses);
        for undo in self.undo.split_off(savepoint).into_iter().rev() {
            match undo {
                Undo::Set(address, old) => {
                    if let Some((slot, item)) = Slot::parse(&addresses[address.clone()]) {
                        self.replace(slot, item, old.as_deref());
                    }
                    addresses.truncate(address.start);
                }
                Undo::Created((table, expiry)) => drop(self.tables[table].remove(&expiry)),
                Undo::Expired((table, expiry), pane) => {
                    self.bytes += pane.bytes;
                    self.tables[table].insert(expiry, Arc::unwrap_or_clone(pane));
                }
            }
        }
        self.addresses = addresses;
        self.reported = self.reported.min(savepoint);
    }

    pub(super) fn commit(&mut self) {
        // The buffers keep room for a transaction like this one, so that a burst does not hold
        // memory for ever.
        self.undo.shrink_to(2 * self.undo.len());
        self.addresses.shrink_to(2 * self.addresses.len());
        self.undo.clear();
        self.addresses.clear();
        self.reported = 0;
    }

    /// Visits the entries that changed since the last call. A pane that was created and expired in
    /// between costs nothing.
    pub(super) fn take_changed(&mut self, visit: &mut Visitor<'_>) {
        let from = std::mem::replace(&mut self.reported, self.undo.len());
        let mut created = HashSet::<PaneId>::new();
        let mut seen = HashSet::<&[u8]>::new();
        for undo in &self.undo[from..] {
            match undo {
                Undo::Created(id) => drop(created.insert(*id)),
                Undo::Set(address, old) => {
                    let address = &self.addresses[address.clone()];
                    if let Some((slot, item)) = Slot::parse(address)
                        && !created.contains(&(slot.table, slot.expiry))
                        && seen.insert(address)
                        && let value = self.get(slot, item)
                        && value != old.as_deref()
                    {
                        visit(address, value);
                    }
                }
                Undo::Expired(id, _) if created.contains(id) => {}
                Undo::Expired(id, pane) => visit_pane(*id, pane, &mut |address, _| {
                    if !seen.contains(address) {
                        visit(address, None);
                    }
                }),
            }
        }
        for (id, pane) in created
            .into_iter()
            .filter_map(|id| Some((id, self.tables[id.0].get(&id.1)?)))
        {
            visit_pane(id, pane, &mut |address, value| visit(address, Some(value)));
        }
    }

    #[cfg(test)]
    pub(super) fn snapshot(&self, visit: &mut dyn FnMut(&[u8], &[u8])) {
        for (table, panes) in self.tables.iter().enumerate() {
            panes
                .iter()
                .for_each(|(expiry, pane)| visit_pane((table, *expiry), pane, visit));
        }
    }

    pub(super) fn restore(&mut self, address: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        let Some((slot, item)) =
            Slot::parse(address).filter(|(slot, _)| slot.table < self.tables.len())
        else {
            let reason = "the changelog has an entry that does not belong to this view; drop the view and create it again";
            return Err(Error::Invalid {
                reason: reason.to_owned(),
            });
        };
        self.replace(slot, item, value);
        let panes = &mut self.tables[slot.table];
        if value.is_none()
            && panes
                .get(&slot.expiry)
                .is_some_and(|pane| pane.buckets.is_empty())
        {
            panes.remove(&slot.expiry);
        }
        Ok(())
    }

    fn replace(&mut self, slot: Slot<'_>, item: &[u8], value: Option<&[u8]>) -> Option<Blob> {
        let pane = self.tables[slot.table].entry(slot.expiry).or_default();
        self.bytes -= pane.bytes;
        let old = pane.replace(slot.key, item, value);
        self.bytes += pane.bytes;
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

fn visit_pane((table, expiry): PaneId, pane: &Pane, visit: &mut dyn FnMut(&[u8], &[u8])) {
    let mut address = Vec::new();
    for (key, item, value) in pane.entries() {
        address.clear();
        Slot { table, expiry, key }.write(item, &mut address);
        visit(&address, value);
    }
}
