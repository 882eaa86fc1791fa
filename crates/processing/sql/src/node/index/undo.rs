//! The undo log of one partition of an index: the former values of its recently edited entries.
//! With it, a statement reads at its own offsets after others have moved the index beyond them.

use super::entries::{Converter, Edit, Entries, VERSION};
use crate::Error;
use millstream_local_copy::{Bytes, LocalCopy};
use millstream_record::Columns;
use millstream_task::Error as TaskError;
use millstream_types::Offset;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

/// Estimated memory of an entry without its key and value.
const ENTRY_BYTES: usize = 96;

/// Values that replace those of a snapshot. `None` hides an entry.
pub(crate) type Overlay = BTreeMap<Bytes, Option<Bytes>>;

pub(crate) struct UndoLog {
    converter: Arc<Converter>,
    partition: i32,
    /// The log has the edits of all records with these offsets.
    offsets: Range<Offset>,
    /// The offset of each edit's record, with the key and the former value.
    edits: VecDeque<(i64, Bytes, Option<Bytes>)>,
    bytes: usize,
    bytes_max: usize,
    /// The records before this offset are loaded with this much memory, and are not logged.
    pub(crate) load: Option<(Offset, usize)>,
}

/// A copy whose edits are logged.
struct Logged<'a> {
    copy: &'a mut LocalCopy,
    log: &'a mut UndoLog,
    growth: isize,
}

impl UndoLog {
    pub(crate) const fn new(converter: Arc<Converter>, partition: i32, bytes_max: usize) -> Self {
        Self {
            converter,
            partition,
            offsets: Offset::ZERO..Offset::ZERO,
            edits: VecDeque::new(),
            bytes: 0,
            bytes_max,
            load: None,
        }
    }

    /// Applies the records with these offsets to a copy. Returns the bytes by which it has grown.
    pub(crate) fn apply(
        &mut self,
        copy: &mut LocalCopy,
        records: &Columns,
        offsets: Range<Offset>,
    ) -> Result<isize, Error> {
        let converter = self.converter.clone();
        let load = self.load.filter(|(end, _)| offsets.end <= *end);
        copy.set_load(load.map(|(_, bytes)| bytes))
            .map_err(TaskError::from)?;
        let is_new = copy.get(VERSION).map_err(TaskError::from)?.is_none();
        if is_new {
            copy.put(VERSION, Some(converter.version().as_bytes()));
        }
        if is_new || self.offsets.end != offsets.start {
            self.edits.clear();
            self.bytes = 0;
            self.offsets = offsets.start..offsets.start;
        }
        let partition = self.partition;
        if load.is_some() {
            // The next logged records find the gap, and empty the log.
            return converter
                .apply(copy, partition, records, offsets.end.0)
                .map(|()| 0);
        }
        let mut logged = Logged {
            copy,
            log: self,
            growth: 0,
        };
        let applied = converter.apply(&mut logged, partition, records, offsets.end.0);
        let growth = logged.growth;
        match applied {
            Ok(()) => self.offsets.end = offsets.end,
            // The records come again, out of order with those that were applied.
            Err(_) => self.forget_before(offsets.end),
        }
        applied.map(|()| growth)
    }

    pub(crate) fn forget_before(&mut self, offset: Offset) {
        self.offsets.start = self.offsets.start.max(offset);
    }

    /// Returns the values that take back the last records of a copy, if the log has all of them.
    pub(crate) fn undo(&self, offsets: Range<Offset>) -> Option<Overlay> {
        let mut overlay = Overlay::new();
        if offsets.start == offsets.end {
            return Some(overlay);
        }
        if offsets.end != self.offsets.end || !self.offsets.contains(&offsets.start) {
            return None;
        }
        let newest_first = self.edits.iter().rev();
        for (_, key, old) in newest_first.take_while(|(offset, ..)| *offset >= offsets.start.0) {
            overlay.insert(key.clone(), old.clone());
        }
        Some(overlay)
    }
}

impl Entries for LocalCopy {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, TaskError> {
        Ok(Self::get(self, key)?)
    }

    fn edit(&mut self, _offset: i64, edit: Edit) {
        self.put(&edit.key, edit.new.as_deref());
    }
}

impl Entries for Logged<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, TaskError> {
        Entries::get(self.copy, key)
    }

    fn edit(&mut self, offset: i64, Edit { key, old, new }: Edit) {
        self.copy.put(&key, new.as_deref());
        let stored = |value: &Option<Bytes>| {
            if value.is_some() {
                size(&key, value) as isize
            } else {
                0
            }
        };
        self.growth += stored(&new) - stored(&old);
        let log = &mut *self.log;
        log.bytes += size(&key, &old);
        // A value from the files would keep its whole block in memory.
        log.edits
            .push_back((offset, key, old.as_deref().map(Bytes::from)));
        while log.bytes > log.bytes_max
            && let Some((offset, key, old)) = log.edits.pop_front()
        {
            log.bytes -= size(&key, &old);
            log.forget_before(Offset(offset + 1));
        }
    }
}

fn size(key: &[u8], value: &Option<Bytes>) -> usize {
    ENTRY_BYTES + key.len() + value.as_deref().map_or(0, <[u8]>::len)
}
