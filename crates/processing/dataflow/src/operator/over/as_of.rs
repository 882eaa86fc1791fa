//! Late versions in the window function of an `ASOF JOIN`.
//!
//! Its partitions mix *versions*, from the right side, with *rows*, from the left side. A late version
//! takes its place by its own time, and the rows after it inherit its values. The changes of final
//! rows are not emitted. Pruning deletes those rows, so each key keeps a summary of its deleted items.

use super::{Change, Over, split};
use crate::delta::Delta;
use crate::expiry::Expiry;
use crate::operator::aggregate::next_cell;
use crate::operator::{Step, sorted};
use crate::store::{Blob, Slot, Store};
use crate::watermark;
use arrow::array::ArrayRef;
use datafusion::common::Result;

/// Item of a summary: the sort key and the cells of the last deleted version.
const VERSION: &[u8] = b"v";
/// Item of a summary: the sort key of the last deleted row.
const ROW: &[u8] = b"r";
/// Item of a summary: the value that [`ROW`] had when [`VERSION`] was deleted.
const EARLIER_ROW: &[u8] = b"e";

pub struct AsOf {
    /// Table with the summary of each key.
    pub summaries: usize,
    /// Watermark from which a row is final, even if its partition is still open.
    pub finality: Expiry,
}

impl Over {
    /// Applies one late version to the rows that are not final. Returns whether it would have changed
    /// a final row, or the state cannot rule that out.
    pub fn apply_late(&self, as_of: &AsOf, version: &Delta, step: &mut Step<'_>) -> Result<bool> {
        let watermark_ms = watermark::get(step.store).unwrap_or(i64::MIN);
        let grouped = self.grouping.split(version, step.store)?;
        let slot = grouped.slot(self.table, 0);
        if slot.expiry <= watermark_ms {
            return Ok(true);
        }
        let order = version.evaluate_all(&self.order)?;
        let keys = self.sort_keys.encode_keys(&order)?;
        let key = keys.get(0);
        let summary = Slot::permanent(as_of.summaries, slot.key);
        let deleted = read(step.store, summary, VERSION)?;
        if key < sorted::key(&deleted) {
            return Ok(key < read(step.store, summary, EARLIER_ROW)?.as_slice());
        }
        let changes = self.change(version, step)?;
        // The first change is the version itself.
        let values = self.values(&changes[0].cells)?;
        let mut is_missed = key < read(step.store, summary, ROW)?.as_slice()
            && values != self.values(sorted::rest(&deleted))?;
        let rows = changes.iter().map(|change| split(&change.item).0);
        let columns = self.rows.decode(rows)?;
        let rows = Delta::new(&self.input_schema, columns, vec![1; changes.len()])?;
        let mut open = Vec::new();
        for (change, expiry) in changes.into_iter().zip(as_of.finality.of(&rows)?) {
            if expiry > watermark_ms {
                open.push(change);
            } else if change.weight < 0 && !is_missed {
                is_missed = values != self.values(&change.cells)?;
            }
        }
        if !self.grouping.is_final {
            self.emit(&open, step)?;
        }
        Ok(is_missed)
    }

    /// Adds deleted items, in ascending order, to the summary of their key.
    pub(super) fn summarize(
        &self,
        deleted: &[Change],
        key: &[u8],
        store: &mut Store,
    ) -> Result<()> {
        let Some(as_of) = &self.as_of else {
            return Ok(());
        };
        let summary = Slot::permanent(as_of.summaries, key);
        let is_version = |change: &Change| {
            self.functions[0].starts_over(next_cell(&mut change.cells.as_slice()))
        };
        let last_row = |changes: &[Change]| {
            let row = changes.iter().rfind(|change| !is_version(change))?;
            Some(Blob::from(sorted::key(&row.item)))
        };
        if let Some(at) = deleted.iter().rposition(is_version) {
            let earlier = last_row(&deleted[..at]).map_or_else(|| read(store, summary, ROW), Ok)?;
            let version = sorted::item(sorted::key(&deleted[at].item), &deleted[at].cells);
            store.set(summary, EARLIER_ROW, Some(earlier.as_slice()));
            store.set(summary, VERSION, Some(version.as_slice()));
        }
        if let Some(row) = last_row(deleted) {
            store.set(summary, ROW, Some(row.as_slice()));
        }
        Ok(())
    }

    /// Returns the columns of the right side in the cells of an item. They are NULL without cells.
    fn values(&self, mut cells: &[u8]) -> Result<Vec<ArrayRef>> {
        let functions = self.functions.iter();
        functions
            .map(|function| function.results(&[next_cell(&mut cells)]))
            .collect()
    }
}

/// Returns an item of a summary. A missing one is empty, which is below every sort key.
fn read(store: &Store, summary: Slot<'_>, item: &[u8]) -> Result<Blob> {
    let value = store.get(summary, item)?;
    Ok(Blob::from(&*value.unwrap_or_default()))
}
