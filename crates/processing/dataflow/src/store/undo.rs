//! The undo log: the changes of the store since the last commit. It also yields the changelog.

use super::disk::changed_value;
use super::pane::{Entry, Pane};
use super::{PaneId, Slot, Store, Table, Visitor};
use datafusion::common::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct UndoLog {
    pub(super) changes: Vec<Undo>,
    /// Addresses and values to which the changes point.
    pub(super) bytes: Vec<u8>,
    /// Memory of the replaced entries.
    pub(super) old_bytes: usize,
    /// Number of changes that `take_changed` has reported.
    reported: usize,
}

pub(super) enum Undo {
    /// The address of a changed entry, and the old entry.
    Set(Range<usize>, Option<Entry>),
    /// The address of a new permanent entry, and the end of its value, which follows. Such an entry
    /// rarely changes again before the commit, so the changelog gets it without a lookup.
    Inserted(Range<usize>, usize),
    Created(PaneId),
    Expired(PaneId, Arc<Pane>),
}

impl UndoLog {
    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val(self.changes.as_slice()) + self.bytes.len() + self.old_bytes
    }

    fn clear(&mut self) {
        // The buffers keep room for a transaction like this one, so that a burst does not hold
        // memory for ever.
        self.changes.shrink_to(2 * self.changes.len());
        self.bytes.shrink_to(2 * self.bytes.len());
        self.changes.clear();
        self.bytes.clear();
        self.old_bytes = 0;
        self.reported = 0;
    }
}

impl Store {
    pub const fn savepoint(&self) -> usize {
        self.undo.changes.len()
    }

    /// Undoes the changes since a savepoint. They must not have been reported.
    pub fn roll_back(&mut self, savepoint: usize) {
        let mut bytes = std::mem::take(&mut self.undo.bytes);
        for change in self.undo.changes.split_off(savepoint).into_iter().rev() {
            let (address, old) = match change {
                Undo::Set(address, old) => (address, old),
                Undo::Inserted(address, _) => (address, None),
                Undo::Created(id) => {
                    self.remove_pane(id);
                    continue;
                }
                Undo::Expired(id, pane) => {
                    self.insert_pane(id, Arc::unwrap_or_clone(pane));
                    continue;
                }
            };
            if let Some((slot, item)) = Slot::parse(&bytes[address.clone()]) {
                self.replace(slot, item, old.as_ref().map(Entry::value));
            }
            self.undo.old_bytes -= old.as_ref().map_or(0, Entry::bytes);
            bytes.truncate(address.start);
        }
        self.undo.bytes = bytes;
    }

    pub fn abort(&mut self) {
        self.roll_back(0);
        self.undo.clear();
        if let Some(disk) = &mut self.disk {
            disk.abort();
        }
    }

    /// Commits the changes, all of which [`Self::take_changed`] must have reported.
    pub fn commit(&mut self) {
        self.undo.clear();
        if let Some(disk) = &mut self.disk {
            disk.commit();
            let on_disk = self.tables.iter_mut().filter(|table| table.is_on_disk());
            for table in on_disk {
                *table = Table {
                    size_on_disk: table.size_on_disk,
                    ..Table::default()
                };
            }
        }
    }

    /// Visits the entries that changed since the last call. A pane that was created and expired in
    /// between costs nothing.
    pub fn take_changed(&mut self, visit: &mut Visitor<'_>) {
        self.record_sizes();
        let mut disk = self.disk.take();
        self.visit_changed(&mut |address, mut value| {
            if let Some(disk) = &mut disk {
                if Slot::parse(address).is_some_and(|(slot, _)| self.is_on_disk(slot)) {
                    value = value.and_then(changed_value);
                }
                disk.flush(address, value);
            }
            visit(address, value);
        });
        self.disk = disk;
        self.undo.reported = self.undo.changes.len();
    }

    fn visit_changed(&self, visit: &mut Visitor<'_>) {
        let changes = &self.undo.changes[self.undo.reported..];
        let bytes = &self.undo.bytes;
        let mut created = HashSet::<PaneId>::new();
        // The index and the old value of the first change of each address.
        let mut firsts = HashMap::<&[u8], (usize, Option<&[u8]>)>::new();
        for (index, change) in changes.iter().enumerate() {
            match change {
                Undo::Created(id) => drop(created.insert(*id)),
                Undo::Set(address, old) => {
                    let address = &bytes[address.clone()];
                    if let Some((slot, _)) = Slot::parse(address)
                        && !created.contains(&(slot.table, slot.expiry))
                    {
                        let old = old.as_ref().map(Entry::value);
                        firsts.entry(address).or_insert((index, old));
                    }
                }
                Undo::Expired(id, pane) if !created.contains(id) => {
                    visit_pane(*id, pane, &mut |address, _| {
                        if !firsts.contains_key(address) {
                            visit(address, None);
                        }
                    });
                }
                Undo::Expired(..) | Undo::Inserted(..) => {}
            }
        }
        for (index, change) in changes.iter().enumerate() {
            if let Undo::Inserted(address, end) = change {
                let value = &bytes[address.end..*end];
                let address = &bytes[address.clone()];
                match firsts.get_mut(address) {
                    None => visit(address, Some(value)),
                    Some(first) if index < first.0 => *first = (index, None),
                    Some(_) => {}
                }
            }
        }
        for (address, (_, old)) in firsts {
            if let Some((slot, item)) = Slot::parse(address)
                && let value = self.get_in_memory(slot, item)
                && value != old
            {
                visit(address, value);
            }
        }
        for id in created {
            if let Some(pane) = self.tables[id.0].expiring.get(&id.1) {
                visit_pane(id, pane, &mut |address, value| visit(address, Some(value)));
            }
        }
    }
}

pub(super) fn visit_pane(
    (table, expiry): PaneId,
    pane: &Pane,
    visit: &mut dyn FnMut(&[u8], &[u8]),
) {
    let mut address = Vec::new();
    for (key, item, value) in pane.entries() {
        address.clear();
        Slot { table, expiry, key }.write(item, &mut address);
        visit(&address, value);
    }
}
