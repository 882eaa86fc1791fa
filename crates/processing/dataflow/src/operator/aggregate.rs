//! GROUP BY. A batch reads and writes each group that it touches once.
//!
//! The value of a group is its number of rows, followed by one cell per accumulator, each with its
//! length.

use super::accumulator::Accumulator;
use super::{Grouping, Step};
use crate::delta::Delta;
use crate::store::{Blob, Slot, after_number, number};
use datafusion::common::Result;

pub struct Aggregate {
    pub table: usize,
    pub grouping: Grouping,
    pub accumulators: Vec<Accumulator>,
}

/// A group that is inserted into the output or retracted from it.
struct Change<'a> {
    key: &'a [u8],
    cells: Blob,
    weight: i64,
}

impl Aggregate {
    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let grouped = self.grouping.split(input, step.store)?;
        let mut counts = grouped.groups.sums(&input.weights);
        let mut cells: Vec<Vec<Blob>> = self
            .accumulators
            .iter()
            .map(|_| Vec::with_capacity(counts.len()))
            .collect();
        // The old cells of each group, if it has a row in the output.
        let mut olds: Vec<Option<Blob>> = Vec::with_capacity(counts.len());
        for (group, count) in counts.iter_mut().enumerate() {
            let old = step.store.get(grouped.slot(self.table, group), &[])?;
            let emitted = old.as_deref().filter(|_| !self.grouping.is_final);
            olds.push(emitted.map(|value| Blob::from(after_number(value))));
            let value = old.as_deref().unwrap_or_default();
            *count += number(value);
            let mut rest = after_number(value);
            cells
                .iter_mut()
                .for_each(|cells| cells.push(Blob::from(next_cell(&mut rest))));
        }
        for (accumulator, cells) in self.accumulators.iter().zip(&mut cells) {
            accumulator.update(input, &grouped, cells, step.store)?;
        }
        let mut value = Vec::new();
        let mut changes = Vec::new();
        for (group, (count, old)) in counts.into_iter().zip(olds).enumerate() {
            write_group(
                count,
                cells.iter().map(|cells| cells[group].as_slice()),
                &mut value,
            );
            let slot = grouped.slot(self.table, group);
            let new = (count != 0 || self.grouping.keys.is_empty()).then_some(value.as_slice());
            let new_cells = new.map(after_number);
            if !self.grouping.is_final && old.as_deref() != new_cells {
                changes.extend(old.map(|cells| Change {
                    key: slot.key,
                    cells,
                    weight: -1,
                }));
                changes.extend(new_cells.map(|cells| Change::new(slot.key, cells, 1)));
            }
            step.store.set(slot, &[], new);
        }
        self.emit(&changes, step)
    }

    /// Emits the row that an aggregate without GROUP BY has before its first input.
    pub(super) fn start(&self, step: &mut Step<'_>) -> Result<()> {
        let slot = Slot::permanent(self.table, &[]);
        if !self.grouping.keys.is_empty() || step.store.get(slot, &[])?.is_some() {
            return Ok(());
        }
        step.store.set(slot, &[], Some(&0_i64.to_le_bytes()));
        self.emit(&[Change::new(&[], &[], 1)], step)
    }

    pub(super) fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        self.start(step)?;
        for accumulator in &self.accumulators {
            step.expire(accumulator.table, watermark_ms)?;
        }
        let panes = step.expire(self.table, watermark_ms)?;
        let groups = panes
            .iter()
            .filter(|_| self.grouping.is_final)
            .flat_map(|pane| pane.entries());
        self.emit(
            &groups
                .map(|(key, _, value)| Change::new(key, after_number(value), 1))
                .collect::<Vec<_>>(),
            step,
        )
    }

    fn emit(&self, changes: &[Change<'_>], step: &mut Step<'_>) -> Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let mut columns = self
            .grouping
            .codec
            .decode(changes.iter().map(|change| change.key))?;
        let mut rests: Vec<&[u8]> = changes
            .iter()
            .map(|change| change.cells.as_slice())
            .collect();
        for accumulator in &self.accumulators {
            let cells: Vec<&[u8]> = rests.iter_mut().map(next_cell).collect();
            columns.push(accumulator.finish(&cells, step.schema.field(columns.len()).data_type())?);
        }
        step.emit(
            columns,
            changes.iter().map(|change| change.weight).collect(),
        )
    }
}

impl<'a> Change<'a> {
    fn new(key: &'a [u8], cells: &[u8], weight: i64) -> Self {
        Self {
            key,
            cells: Blob::from(cells),
            weight,
        }
    }
}

fn write_group<'a>(count: i64, cells: impl Iterator<Item = &'a [u8]>, value: &mut Vec<u8>) {
    value.clear();
    value.extend_from_slice(&count.to_le_bytes());
    write_cells(cells, value);
}

/// Appends cells, each with its length.
pub(super) fn write_cells<'a>(cells: impl Iterator<Item = &'a [u8]>, value: &mut Vec<u8>) {
    for cell in cells {
        value.extend_from_slice(&(cell.len() as u32).to_le_bytes());
        value.extend_from_slice(cell);
    }
}

/// Splits off the first cell. A new group has empty cells.
pub(super) fn next_cell<'a>(rest: &mut &'a [u8]) -> &'a [u8] {
    let Some((length, tail)) = rest.split_first_chunk() else {
        return &[];
    };
    let (cell, tail) = tail
        .split_at_checked(u32::from_le_bytes(*length) as usize)
        .unwrap_or_default();
    *rest = tail;
    cell
}
