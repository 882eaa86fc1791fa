//! The next records of one partition, collected from row groups in any order.

use millstream_record::Columns;
use millstream_types::Offset;
use std::collections::BTreeSet;
use std::ops::Range;

/// Memory of a record without its payload.
pub(super) const RECORD_BYTES: usize = 32;

/// All records of a partition within `offsets`, once every row group that overlaps them is added.
/// The buffer bounds its size by lowering the end of `offsets`.
#[derive(Default)]
pub(super) struct Buffer {
    pub offsets: Range<Offset>,
    /// End of the last read.
    pub next: Offset,
    /// Names of the files that the records come from.
    pub files: BTreeSet<String>,
    pub records: Columns,
}

impl Buffer {
    pub fn new(offsets: Range<Offset>) -> Self {
        Self {
            next: offsets.start,
            offsets,
            ..Self::default()
        }
    }

    pub fn is_half_read(&self) -> bool {
        self.next - self.offsets.start >= self.offsets.end - self.next
    }

    /// Adds the sorted records of a row group.
    pub fn add(&mut self, file: &str, group: &Columns, bytes_max: usize) {
        self.offsets.end = copy(group, &self.offsets, bytes_max, &mut self.records);
        self.files.insert(file.to_owned());
        if size(&self.records) >= bytes_max.saturating_mul(2) {
            self.trim(bytes_max);
        }
    }

    /// Sorts the records, and keeps the first ones.
    pub fn trim(&mut self, bytes_max: usize) {
        let mut all = std::mem::take(&mut self.records);
        sort(&mut all);
        self.offsets.end = copy(&all, &self.offsets, bytes_max, &mut self.records);
    }

    /// Returns the first records within `offsets`, after [`Self::trim`].
    pub fn read(&mut self, offsets: Range<Offset>, bytes_max: usize) -> Columns {
        let offsets = offsets.start..offsets.end.min(self.offsets.end);
        let mut records = Columns::default();
        copy(&self.records, &offsets, bytes_max, &mut records);
        self.next = records
            .offsets
            .last()
            .map_or(offsets.end, |last| Offset(last + 1));
        records
    }
}

pub(super) fn sort(records: &mut Columns) {
    if !records.offsets.is_sorted() {
        let all = std::mem::take(records);
        let mut order = Vec::from_iter(0..all.len());
        order.sort_by_key(|at| all.offsets[*at]);
        for at in order {
            records.push_from(&all, at);
        }
    }
}

pub(super) fn size(records: &Columns) -> usize {
    records.payload_bytes() + records.len() * RECORD_BYTES
}

/// Copies the first records within `offsets`, up to the one that reaches `bytes_max`. Returns the
/// end of the offsets that are copied.
fn copy(sorted: &Columns, offsets: &Range<Offset>, bytes_max: usize, to: &mut Columns) -> Offset {
    let index = |offset: Offset| sorted.offsets.partition_point(|one| *one < offset.0);
    let before = size(to);
    for at in index(offsets.start)..index(offsets.end) {
        to.push_from(sorted, at);
        if size(to) - before >= bytes_max {
            return Offset(sorted.offsets[at] + 1);
        }
    }
    offsets.end
}
