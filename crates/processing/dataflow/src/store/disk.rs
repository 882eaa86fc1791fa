//! The committed state in a local copy, whose keys are the addresses of the changelog.
//!
//! A table on disk keeps its uncommitted changes in its panes. Their values start with
//! [`SET`] or [`DELETED`], and they hide the entries of the copy.

use super::cursor::{Direction, ItemRange, Pair, Stored};
use super::pane::{Blob, Items};
use super::{NEVER, Slot};
use crate::Error;
use datafusion::common::{HashMap, Result};
use millstream_local_copy::{self as local_copy, Bytes, LocalCopy, prefix_end};
use std::cell::RefCell;
use std::cmp::Ordering;
use std::iter::Peekable;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::RangeInclusive;

pub(super) const DELETED: u8 = 0;
pub(super) const SET: u8 = 1;
/// Number of floors at which they are forgotten, except those of the permanent empty key. Such a
/// bucket is the queue of a whole operator, which has the most tombstones.
pub(super) const FLOORS_MAX: usize = 1 << 14;
/// Limits the keys that get a floor, and the length of a floor.
const FLOOR_BYTES_MAX: usize = 128;

pub(super) struct Disk {
    pub(super) copy: LocalCopy,
    /// Entries of all tables that the copy gets at the commit.
    flushed: Vec<(Blob, Option<Blob>)>,
    /// For buckets that were read from their start: a lower bound of their items in the copy, or
    /// `None` if there are none. `min`, top-N, sessions and `now()` delete their first items, and
    /// each read would cross all these tombstones again.
    floors: RefCell<HashMap<Vec<u8>, Option<Blob>>>,
    /// For each table that was read by expiry: a lower bound of the expiries in the copy, which
    /// spares the reads the tombstones of closed windows.
    first_expiries: RefCell<HashMap<usize, i64>>,
}

impl Disk {
    pub(super) fn new(copy: LocalCopy) -> Self {
        Self {
            copy,
            flushed: Vec::new(),
            floors: RefCell::default(),
            first_expiries: RefCell::default(),
        }
    }

    pub(super) fn get(&self, slot: Slot<'_>, item: &[u8]) -> Result<Option<Stored<'static>>> {
        let value = self.copy.get(&slot.address(item)).map_err(unavailable)?;
        Ok(value.map(|value| Stored::Disk(value, 0)))
    }

    /// Returns a range of a bucket. `changes` has the same range and direction.
    pub(super) fn range<'a>(
        &self,
        slot: Slot<'_>,
        (from, to): ItemRange<'_>,
        direction: Direction,
        changes: Items<'a>,
    ) -> Result<Merge<'a>> {
        let bucket = slot.address(&[]);
        let after = |item: &[u8]| [bucket.as_slice(), item, &[0]].concat();
        let end = match to {
            Included(item) => Some(after(item)),
            Excluded(item) => Some(slot.address(item)),
            Unbounded => prefix_end(&bucket),
        };
        let floor = self.floors.borrow().get(&bucket).cloned();
        let start = match (from, floor) {
            (_, Some(None)) => None,
            (Included(item), _) => Some(slot.address(item)),
            (Excluded(item), _) => Some(after(item)),
            (Unbounded, floor) => Some(slot.address(&floor.flatten().unwrap_or_default())),
        };
        let start = start.filter(|start| end.as_ref().is_none_or(|end| start < end));
        let mut merge = Merge {
            changes: changes.peekable(),
            committed: start.map(|start| match direction {
                Direction::Forward => self.copy.range(&start, end.as_deref()),
                Direction::Back => self.copy.range_back(&start, end.as_deref()),
            }),
            next_committed: None,
            item_offset: bucket.len(),
            direction,
        };
        let is_whole = (from, to) == (Unbounded, Unbounded) && direction == Direction::Forward;
        if is_whole && slot.key.len() <= FLOOR_BYTES_MAX {
            let floor = merge.peek_committed()?.map(shortened);
            let mut floors = self.floors.borrow_mut();
            if floors.len() >= FLOORS_MAX {
                floors.retain(|bucket, _| {
                    Slot::parse(bucket)
                        .is_some_and(|(slot, _)| slot.key.is_empty() && slot.expiry == NEVER)
                });
            }
            floors.insert(bucket, floor);
        }
        Ok(merge)
    }

    /// Returns the committed entries of a table in a range of expiries, without the permanent ones.
    pub(super) fn expiring(
        &self,
        table: usize,
        expiries: RangeInclusive<i64>,
    ) -> Result<impl Iterator<Item = Result<(Bytes, Bytes), local_copy::Error>> + use<>> {
        let start_of = |expiry| {
            Slot {
                table,
                expiry,
                key: &[],
            }
            .address(&[])
        };
        let mut first_expiries = self.first_expiries.borrow_mut();
        let first = first_expiries.entry(table).or_insert(i64::MIN);
        let from = (*first).max(*expiries.start());
        let end = expiries.end().saturating_add(1);
        let entries = (from < end).then(|| self.copy.range(&start_of(from), Some(&start_of(end))));
        let mut entries = entries.into_iter().flatten();
        let head = entries.next().transpose().map_err(unavailable)?;
        if from == *first {
            let slot = head.as_ref().and_then(|(address, _)| Slot::parse(address));
            *first = slot.map_or(end.max(from), |(slot, _)| slot.expiry);
        }
        Ok(head.map(Ok).into_iter().chain(entries))
    }

    pub(super) fn flush(&mut self, address: &[u8], value: Option<&[u8]>) {
        self.flushed
            .push((Blob::from(address), value.map(Blob::from)));
    }

    pub(super) fn commit(&mut self) {
        let floors = self.floors.get_mut();
        for (address, value) in std::mem::take(&mut self.flushed) {
            self.copy.put(&address, value.as_deref());
            let Some((slot, item)) = Slot::parse(&address).filter(|_| value.is_some()) else {
                continue;
            };
            if let Some(first) = self.first_expiries.get_mut().get_mut(&slot.table) {
                *first = slot.expiry.min(*first);
            }
            if let Some(floor) = floors.get_mut(&address[..address.len() - item.len()])
                && floor.as_deref().is_none_or(|floor| item < floor)
            {
                *floor = Some(shortened(item));
            }
        }
    }

    pub(super) fn abort(&mut self) {
        self.flushed = Vec::new();
    }
}

/// The uncommitted changes of a bucket over its entries in the copy.
pub struct Merge<'a> {
    changes: Peekable<Items<'a>>,
    /// `None` after its end.
    committed: Option<local_copy::Cursor>,
    next_committed: Option<(Bytes, Bytes)>,
    /// Start of the item in an address.
    item_offset: usize,
    direction: Direction,
}

impl<'a> Merge<'a> {
    pub(super) fn next_entry(&mut self) -> Result<Option<Pair<'a>>> {
        loop {
            let changed = self.changes.peek().map(|(item, _)| *item);
            let direction = self.direction;
            let order = match (changed, self.peek_committed()?) {
                (None, None) => return Ok(None),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(changed), Some(committed)) => match direction {
                    Direction::Forward => changed.cmp(committed),
                    Direction::Back => committed.cmp(changed),
                },
            };
            let committed = self.next_committed.take_if(|_| order.is_ge());
            if order.is_gt() {
                return Ok(committed.map(|(address, value)| {
                    (
                        Stored::Disk(address, self.item_offset),
                        Stored::Disk(value, 0),
                    )
                }));
            }
            if let Some((item, change)) = self.changes.next()
                && let Some(value) = changed_value(change)
            {
                return Ok(Some((Stored::Memory(item), Stored::Memory(value))));
            }
        }
    }

    /// Returns the next item of the copy.
    fn peek_committed(&mut self) -> Result<Option<&[u8]>> {
        if self.next_committed.is_none()
            && let Some(cursor) = &mut self.committed
        {
            self.next_committed = cursor.next().transpose().map_err(unavailable)?;
            self.committed.take_if(|_| self.next_committed.is_none());
        }
        let next = self.next_committed.as_ref();
        Ok(next.map(|(address, _)| &address[self.item_offset..]))
    }
}

/// Returns the value that an uncommitted change sets, or `None` for a deletion.
pub(super) fn changed_value(change: &[u8]) -> Option<&[u8]> {
    change.strip_prefix(&[SET])
}

/// Converts an error of the copy to `Unavailable`, for which `on_error` drops no record.
pub fn unavailable(error: local_copy::Error) -> Error {
    millstream_task::Error::from(error).into()
}

fn shortened(item: &[u8]) -> Blob {
    Blob::from(&item[..item.len().min(FLOOR_BYTES_MAX)])
}
