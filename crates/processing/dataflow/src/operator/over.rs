//! Window functions (`OVER`). A partition keeps its rows in order, with their results, and a change
//! evaluates only the rows whose frames can contain it.
//!
//! An item consists of the sort key, the row and the number of the copy. Its value has one cell per
//! function, and is empty until the row is evaluated.
//!
//! If the order is that of event time, no row arrives behind the watermark. A partition then keeps
//! only those of its old rows that a frame can still reach.

mod as_of;

pub use as_of::AsOf;

use super::aggregate::{next_cell, write_cells};
use super::window_function::{Slice, WindowFunction};
use super::{Grouping, Step, sorted};
use crate::codec::Codec;
use crate::delta::{Delta, Expression};
use crate::expiry::Expiry;
use crate::store::{Blob, Direction, Slot, Store, Stored};
use arrow::datatypes::SchemaRef;
use datafusion::common::{HashMap, Result, ScalarValue, internal_err};
use std::ops::Bound::{Excluded, Included, Unbounded};

pub struct Over {
    pub table: usize,
    pub grouping: Grouping,
    pub order: Vec<Expression>,
    pub sort_keys: Codec,
    /// Direction of the first sort key.
    pub is_ascending: bool,
    pub input_schema: SchemaRef,
    pub rows: Codec,
    pub functions: Vec<WindowFunction>,
    /// Earlier rows that each function reads.
    pub preceding: Vec<Reach>,
    /// Later rows that each function reads.
    pub following: Vec<Reach>,
    pub pruning: Option<Pruning>,
    /// Set for the window function of an `ASOF JOIN` with a lateness.
    pub as_of: Option<AsOf>,
}

/// Timers for the deletion of old rows.
pub struct Pruning {
    /// For each batch and partition, the highest sort key as an item without a row.
    pub timers: usize,
    /// Time from which all changes have a higher sort key than a row.
    pub expiry: Expiry,
}

/// Extent of a frame on one side of the current row.
pub enum Reach {
    Rows(usize),
    /// Rows with the same sort key.
    Peers,
    /// Rows whose sort key differs by at most this value.
    Distance(ScalarValue),
    All,
}

/// The stored rows of one partition.
#[derive(Clone, Copy)]
struct Partition<'a> {
    store: &'a Store,
    slot: Slot<'a>,
}

struct Change {
    item: Blob,
    cells: Blob,
    weight: i64,
}

impl Over {
    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let changes = self.change(input, step)?;
        if self.grouping.is_final {
            return Ok(());
        }
        self.emit(&changes, step)
    }

    /// Applies rows to their partitions, and returns the changes of the results.
    fn change(&self, input: &Delta, step: &mut Step<'_>) -> Result<Vec<Change>> {
        let input = input.consolidated(&self.rows)?.expanded()?;
        if input.is_empty() {
            return Ok(Vec::new());
        }
        let grouped = self.grouping.split(&input, step.store)?;
        let keys = self
            .sort_keys
            .encode_keys(&input.evaluate_all(&self.order)?)?;
        let rows = self.rows.encode(input.columns())?;
        let expiries = self
            .pruning
            .as_ref()
            .map(|pruning| pruning.expiry.of(&input));
        let expiries = expiries.transpose()?.unwrap_or_default();
        let mut changes = Vec::new();
        for (group, members) in grouped.groups.members().into_iter().enumerate() {
            let slot = grouped.slot(self.table, group);
            if let Some(pruning) = &self.pruning
                && let Some(last) = members.iter().max_by_key(|row| keys.get(**row))
            {
                let timer = Slot {
                    table: pruning.timers,
                    expiry: expiries[*last],
                    ..slot
                };
                step.store
                    .set(timer, &sorted::item(keys.get(*last), &[]), Some(&[]));
            }
            let mut touched = Vec::new();
            for row in members {
                let item = |copy: u32| {
                    sorted::item(
                        keys.get(row),
                        &[rows.get(row), copy.to_be_bytes().as_slice()].concat(),
                    )
                };
                let change = change_copies(step.store, slot, &item, input.weights[row])?;
                touched.push(change.item.clone());
                changes.extend((change.weight < 0).then_some(change));
            }
            let (Some(low), Some(high)) = (touched.iter().min(), touched.iter().max()) else {
                continue;
            };
            let partition = Partition {
                store: step.store,
                slot,
            };
            let corrections = self.evaluate(partition, [low.as_slice(), high.as_slice()])?;
            for change in corrections.iter().filter(|change| change.weight > 0) {
                step.store
                    .set(slot, &change.item, Some(change.cells.as_slice()));
            }
            changes.extend(corrections);
        }
        Ok(changes)
    }

    pub(super) fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        if let Some(pruning) = &self.pruning {
            self.prune(pruning.timers, watermark_ms, step)?;
        }
        let panes = step.expire(self.table, watermark_ms)?;
        let changes: Vec<Change> = panes
            .iter()
            .filter(|_| self.grouping.is_final)
            .flat_map(|pane| pane.entries())
            .map(|(_, item, cells)| Change::new(item, cells, 1))
            .collect();
        self.emit(&changes, step)
    }

    /// Deletes the rows that no later change reads.
    fn prune(&self, timers: usize, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        let panes = step.expire(timers, watermark_ms)?;
        let bytes_max = step.store.uncommitted_bytes() + step.closing_bytes_max();
        // Each search starts after the rows that the last one of its partition has deleted.
        let mut starts = HashMap::<&[u8], Blob>::new();
        for (key, passed, _) in panes.iter().flat_map(|pane| pane.entries()) {
            if step.store.uncommitted_bytes() > bytes_max {
                let timer = Slot {
                    table: timers,
                    expiry: watermark_ms,
                    key,
                };
                step.store.set(timer, passed, Some(&[]));
                step.postpone(watermark_ms);
                continue;
            }
            let slot = Slot::permanent(self.table, key);
            let partition = Partition {
                store: step.store,
                slot,
            };
            let first = self.first_affected(partition, passed)?;
            let start = self.farthest(partition, &first, &self.preceding, Direction::Back)?;
            let from = starts
                .get(key)
                .map_or(Unbounded, |item| Included(item.as_slice()));
            let old = step
                .store
                .range(slot, (from, Unbounded), Direction::Forward)?;
            let old = old.collect_while(|item| item < start.as_slice())?;
            let old = old
                .into_iter()
                .map(|(item, cells)| Change::new(&item, &cells, -1));
            let old = Vec::from_iter(old);
            for change in &old {
                step.store.set(slot, &change.item, None);
            }
            self.summarize(&old, key, step.store)?;
            starts.insert(key, start);
        }
        Ok(())
    }

    /// Returns the changes of results after rows between two items were inserted or deleted.
    fn evaluate(&self, partition: Partition<'_>, [low, high]: [&[u8]; 2]) -> Result<Vec<Change>> {
        let first = self.first_affected(partition, low)?;
        let last = self.last_affected(partition, high)?;
        let start = self.farthest(partition, &first, &self.preceding, Direction::Back)?;
        let end = self.farthest(partition, &last, &self.following, Direction::Forward)?;
        let range = (Included(start.as_slice()), Included(end.as_slice()));
        let entries = partition
            .store
            .range(partition.slot, range, Direction::Forward)?;
        let entries = entries.collect::<Result<Vec<_>>>()?;
        let (items, values): (Vec<&[u8]>, Vec<&[u8]>) = entries
            .iter()
            .map(|(item, value)| (&**item, &**value))
            .unzip();
        let affected = items.partition_point(|item| *item < first.as_slice())
            ..items.partition_point(|item| *item <= last.as_slice());
        if affected.is_empty() {
            return Ok(Vec::new());
        }
        let columns = self.rows.decode(items.iter().map(|item| split(item).0))?;
        let slice = Slice {
            items: &items,
            rows: Delta::new(&self.input_schema, columns, vec![1; items.len()])?,
            affected: affected.clone(),
        };
        let mut previous = values[..affected.start].last().copied().unwrap_or_default();
        let mut cells = Vec::new();
        for function in &self.functions {
            cells.push(function.cells(&slice, next_cell(&mut previous))?);
        }
        let mut changes = Vec::new();
        let mut new = Vec::new();
        for (position, row) in affected.enumerate() {
            new.clear();
            write_cells(
                cells.iter().map(|cells| cells[position].as_slice()),
                &mut new,
            );
            let old = values[row];
            if old != new.as_slice() {
                changes.extend((!old.is_empty()).then(|| Change::new(items[row], old, -1)));
                changes.push(Change::new(items[row], &new, 1));
            }
        }
        Ok(changes)
    }

    /// Returns the first item whose result can depend on an item.
    fn first_affected(&self, partition: Partition<'_>, item: &[u8]) -> Result<Blob> {
        let mut first = self.farthest(partition, item, &self.following, Direction::Back)?;
        for function in &self.functions {
            if matches!(function, WindowFunction::Running(running) if running.includes_peers) {
                first = self.farthest(partition, &first, &[Reach::Peers], Direction::Back)?;
            }
        }
        Ok(first)
    }

    /// Returns the last item whose result can depend on an item.
    fn last_affected(&self, partition: Partition<'_>, item: &[u8]) -> Result<Blob> {
        let mut last = self.farthest(partition, item, &self.preceding, Direction::Forward)?;
        if self
            .functions
            .iter()
            .all(|one| matches!(one, WindowFunction::Framed(..)))
        {
            return Ok(last);
        }
        let later = (Excluded(last.as_slice()), Unbounded);
        for entry in partition
            .store
            .range(partition.slot, later, Direction::Forward)?
        {
            let (item, value) = entry?;
            let mut cells = &*value;
            if self
                .functions
                .iter()
                .all(|one| one.starts_over(next_cell(&mut cells)))
            {
                break;
            }
            last = Blob::from(&*item);
        }
        Ok(last)
    }

    /// Returns the farthest item within any of the reaches, or `from`, which need not exist.
    fn farthest(
        &self,
        partition: Partition<'_>,
        from: &[u8],
        reaches: &[Reach],
        direction: Direction,
    ) -> Result<Blob> {
        let range = match direction {
            Direction::Back => (Unbounded, Excluded(from)),
            Direction::Forward => (Excluded(from), Unbounded),
        };
        let is_beyond = |one: &[u8], other: &[u8]| match direction {
            Direction::Back => one < other,
            Direction::Forward => one > other,
        };
        let mut farthest = Stored::Memory(from);
        for reach in reaches {
            let count = if let Reach::Rows(count) = reach {
                *count
            } else {
                usize::MAX
            };
            let limit = match reach {
                Reach::Peers => Some(Blob::from(sorted::key(from))),
                // A key that overflows is no limit.
                Reach::Distance(distance) => {
                    self.shifted(sorted::key(from), distance, direction).ok()
                }
                Reach::Rows(_) | Reach::All => None,
            };
            let entries = partition.store.range(partition.slot, range, direction)?;
            for entry in entries.take(count) {
                let (item, _) = entry?;
                if limit
                    .as_deref()
                    .is_some_and(|limit| is_beyond(sorted::key(&item), limit))
                {
                    break;
                }
                if is_beyond(&item, &farthest) {
                    farthest = item;
                }
            }
        }
        Ok(Blob::from(&*farthest))
    }

    /// Moves a sort key by twice the distance, because months and local days differ in length.
    fn shifted(&self, key: &[u8], distance: &ScalarValue, direction: Direction) -> Result<Blob> {
        let value = ScalarValue::try_from_array(&self.sort_keys.decode([key])?[0], 0)?;
        let value = if self.is_ascending == (direction == Direction::Forward) {
            value.add_checked(distance)?.add_checked(distance)?
        } else {
            value.sub_checked(distance)?.sub_checked(distance)?
        };
        Ok(Blob::from(
            self.sort_keys.encode_keys(&[value.to_array()?])?.get(0),
        ))
    }

    fn emit(&self, changes: &[Change], step: &mut Step<'_>) -> Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        let mut columns = self
            .rows
            .decode(changes.iter().map(|change| split(&change.item).0))?;
        let mut rests: Vec<&[u8]> = changes
            .iter()
            .map(|change| change.cells.as_slice())
            .collect();
        for function in &self.functions {
            let cells: Vec<&[u8]> = rests.iter_mut().map(next_cell).collect();
            columns.push(function.results(&cells)?);
        }
        step.emit(
            columns,
            changes.iter().map(|change| change.weight).collect(),
        )
    }
}

impl Change {
    fn new(item: &[u8], cells: &[u8], weight: i64) -> Self {
        Self {
            item: Blob::from(item),
            cells: Blob::from(cells),
            weight,
        }
    }
}

/// Adds a copy of a row, or removes its last copy. `item` returns the item of a copy.
fn change_copies(
    store: &mut Store,
    slot: Slot<'_>,
    item: &dyn Fn(u32) -> Blob,
    weight: i64,
) -> Result<Change> {
    let ends = [item(0), item(u32::MAX)];
    let copies = (Included(ends[0].as_slice()), Included(ends[1].as_slice()));
    let last = store
        .range(slot, copies, Direction::Back)?
        .next()
        .transpose()?;
    let change = match last {
        Some((last, cells)) if weight < 0 => Change::new(&last, &cells, -1),
        None if weight < 0 => return internal_err!("a window function retracts an unknown row"),
        Some((last, _)) => Change::new(&item(split(&last).1 + 1), &[], 1),
        None => Change::new(&ends[0], &[], 1),
    };
    store.set(
        slot,
        &change.item,
        (weight > 0).then_some(change.cells.as_slice()),
    );
    Ok(change)
}

/// Returns the row of an item and the number of its copy.
fn split(item: &[u8]) -> (&[u8], u32) {
    let parts = sorted::rest(item).split_last_chunk();
    parts
        .map(|(row, copy)| (row, u32::from_be_bytes(*copy)))
        .unwrap_or_default()
}
