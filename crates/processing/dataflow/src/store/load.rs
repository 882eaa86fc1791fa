//! Fills a new store: from the changelog, or from a local copy with the tables that fit in memory.

use super::disk::{Disk, unavailable};
use super::pane::{Pane, estimated_bytes};
use super::{ADDRESS_BYTES, Slot, Store, TIMES, number};
use crate::Error;
use millstream_local_copy::LocalCopy;

/// Size of each table when it was last in memory.
const SIZES: Slot<'static> = Slot::permanent(TIMES, b"s");
/// Unit of the recorded sizes, so that a small state records none.
const SIZE_UNIT_BYTES: usize = 64 << 10;

impl Store {
    /// Applies an entry of the changelog.
    pub fn restore(&mut self, address: &[u8], value: Option<&[u8]>) -> Result<(), Error> {
        let Some((slot, item)) =
            Slot::parse(address).filter(|(slot, _)| slot.table < self.tables.len())
        else {
            let reason = "the changelog has an entry that does not belong to this view; drop the view and create it again";
            return Err(Error::Invalid {
                reason: reason.to_owned(),
            });
        };
        self.replace(slot, item, value);
        if value.is_none() && self.pane(slot).is_some_and(Pane::is_empty) {
            self.remove_pane((slot.table, slot.expiry));
        }
        Ok(())
    }

    /// Loads the tables, smallest first, while the state has less than `bytes_max`. The others stay
    /// on disk.
    pub fn open(&mut self, copy: LocalCopy, bytes_max: usize) -> Result<(), Error> {
        self.load(&copy, TIMES, usize::MAX)?;
        let tables = TIMES + 1..self.tables.len();
        let mut sizes = Vec::from_iter(tables.map(|table| (self.recorded_size(table), table)));
        sizes.sort_unstable();
        for (size, table) in sizes {
            let room = bytes_max.saturating_sub(self.bytes());
            self.tables[table].size_on_disk = if size < room {
                self.load(&copy, table, room)?
            } else {
                Some(size)
            };
        }
        self.disk = Some(Disk::new(copy));
        Ok(())
    }

    pub(super) fn record_sizes(&mut self) {
        for table in TIMES + 1..self.tables.len() {
            let of_table = &self.tables[table];
            let size = of_table.size_on_disk.unwrap_or(of_table.bytes());
            let units = size / SIZE_UNIT_BYTES;
            if units != self.recorded_size(table) / SIZE_UNIT_BYTES {
                let value = (units as i64).to_le_bytes();
                let value = (units > 0).then_some(value.as_slice());
                self.set(SIZES, &(table as u16).to_be_bytes(), value);
            }
        }
    }

    fn recorded_size(&self, table: usize) -> usize {
        let units = self.get_in_memory(SIZES, &(table as u16).to_be_bytes());
        units.map_or(0, number) as usize * SIZE_UNIT_BYTES
    }

    /// Loads a table. If it has grown beyond `room` on disk, returns the size that was
    /// read instead.
    fn load(
        &mut self,
        copy: &LocalCopy,
        table: usize,
        room: usize,
    ) -> Result<Option<usize>, Error> {
        let prefix = (table as u16).to_be_bytes();
        // The allocator keeps the memory of a table that was loaded in vain, in small pieces.
        let mut size = 0;
        for entry in copy.prefix(&prefix) {
            let (address, value) = entry.map_err(unavailable)?;
            size += estimated_bytes(address.len().saturating_sub(ADDRESS_BYTES) + value.len());
            if size > room {
                return Ok(Some(size.next_multiple_of(SIZE_UNIT_BYTES)));
            }
        }
        for entry in copy.prefix(&prefix) {
            let (address, value) = entry.map_err(unavailable)?;
            self.restore(&address, Some(&value))?;
            let loaded = &mut self.tables[table];
            if loaded.bytes() > room {
                let size = std::mem::take(loaded).bytes();
                return Ok(Some(size.next_multiple_of(SIZE_UNIT_BYTES)));
            }
        }
        Ok(None)
    }
}
