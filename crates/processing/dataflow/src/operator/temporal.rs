//! Filters and projections that depend on `now()`.
//!
//! A threshold is an expression of the clock alone, such as `now() - INTERVAL '1 hour'`. Rows are
//! indexed by the values that they compare with thresholds. When the clock moves, only the rows
//! between a threshold's old and new value are evaluated again, so a threshold may also go back, as
//! local times do.

use super::{Event, Step, sorted};
use crate::codec::Codec;
use crate::delta::{Delta, Expression, take};
use crate::store::{Blob, Direction, Pair, Slot, Store, number};
use arrow::array::{Array, ArrayRef, TimestampMicrosecondArray};
use arrow::datatypes::SchemaRef;
use datafusion::common::{HashMap, Result};
use millstream_schema::UTC;
use std::ops::Bound;
use std::sync::Arc;

pub struct Temporal {
    /// Holds the time for which the output is valid.
    pub table: usize,
    pub input_schema: SchemaRef,
    pub rows: Codec,
    /// Never empty. Each index has all rows.
    pub indexes: Vec<Index>,
    /// Schema of the single column over which thresholds are evaluated.
    pub clock_schema: SchemaRef,
    pub thresholds: Vec<Threshold>,
    pub floor: Option<Floor>,
    /// Columns of the input, followed by one for each threshold.
    pub extended_schema: SchemaRef,
    /// The condition of a filter or the columns of a projection, over `extended_schema`.
    pub expressions: Vec<Expression>,
    pub is_filter: bool,
}

/// Multiset of rows in the order of a value.
pub struct Index {
    pub table: usize,
    pub value: Expression,
    pub codec: Codec,
}

pub struct Threshold {
    pub value: Expression,
    /// Index of the compared value. Without one, a change of the threshold can affect any row.
    pub index: Option<usize>,
}

/// A rising threshold below which rows never pass the filter again, and are forgotten.
pub struct Floor {
    pub threshold: usize,
    pub index: usize,
    /// The threshold never falls below the value that it had this long ago.
    pub delay_ms: i64,
}

impl Temporal {
    /// Evaluates rows for the stored time. The tick before the next commit brings them up to date.
    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let time_ms = self.time_ms(step)?;
        let mut rows: Vec<usize> = (0..input.len()).collect();
        if let Some((index, floor)) = self.floor_at(time_ms)? {
            let values = index.codec.encode_keys(&[input.evaluate(&index.value)?])?;
            rows.retain(|row| values.get(*row) >= floor.as_slice());
        }
        let input = input.take(&rows)?;
        self.store(&input, step.store)?;
        self.emit(&input, &self.thresholds_at(time_ms)?, step)
    }

    /// Moves the output to a later time. It writes nothing if no row is affected.
    pub(super) fn tick(&self, now_ms: i64, step: &mut Step<'_>) -> Result<()> {
        let time_ms = self.time_ms(step)?;
        if now_ms <= time_ms {
            return Ok(());
        }
        let old = self.thresholds_at(time_ms)?;
        let new = self.thresholds_at(now_ms)?;
        let crossed = self.crossed(&old, &new, step.store)?;
        let forgotten = self.below_floor(now_ms, step.store)?;
        if crossed.is_empty() && forgotten.is_empty() {
            return Ok(());
        }
        self.emit(&crossed, &new, step)?;
        self.emit(&negated(crossed), &old, step)?;
        self.store(&negated(forgotten), step.store)?;
        self.set_time(now_ms, step.store);
        step.consolidate()
    }

    pub fn stored_ms(&self, store: &Store) -> Result<Option<i64>> {
        let time = store.get(Slot::permanent(self.table, &[]), &[])?;
        Ok(time.as_deref().map(number))
    }

    /// Returns the stored time, which the first event sets.
    fn time_ms(&self, step: &mut Step<'_>) -> Result<i64> {
        if let Some(time) = self.stored_ms(step.store)? {
            return Ok(time);
        }
        let time_ms = match step.event {
            Event::Rows(input) => input.now_ms,
            Event::Clock(now_ms) => now_ms,
            Event::Watermark(_) => 0,
        };
        self.set_time(time_ms, step.store);
        Ok(time_ms)
    }

    fn set_time(&self, time_ms: i64, store: &mut Store) {
        let slot = Slot::permanent(self.table, &[]);
        store.set(slot, &[], Some(&time_ms.to_le_bytes()));
    }

    fn thresholds_at(&self, time_ms: i64) -> Result<Vec<ArrayRef>> {
        let time = TimestampMicrosecondArray::from(vec![time_ms.saturating_mul(1_000)]);
        let time: ArrayRef = Arc::new(time.with_timezone(UTC));
        let clock = Delta::new(&self.clock_schema, vec![time], vec![1])?;
        self.thresholds
            .iter()
            .map(|threshold| clock.evaluate(&threshold.value))
            .collect()
    }

    fn floor_at(&self, time_ms: i64) -> Result<Option<(&Index, Blob)>> {
        let Some(floor) = &self.floor else {
            return Ok(None);
        };
        let index = &self.indexes[floor.index];
        let thresholds = self.thresholds_at(time_ms - floor.delay_ms)?;
        Ok(Some((index, index.key(&thresholds[floor.threshold])?)))
    }

    /// Returns the rows whose result can differ between two sets of thresholds.
    fn crossed(&self, old: &[ArrayRef], new: &[ArrayRef], store: &Store) -> Result<Delta> {
        let mut items = Vec::new();
        for (threshold, (old, new)) in self.thresholds.iter().zip(old.iter().zip(new)) {
            if old.to_data() == new.to_data() {
                continue;
            }
            let Some(index) = threshold
                .index
                .filter(|_| old.is_valid(0) && new.is_valid(0))
            else {
                let all = store.items(self.indexes[0].slot())?;
                return self.decode(&all.collect::<Result<Vec<_>>>()?);
            };
            let index = &self.indexes[index];
            let mut ends = [index.key(old)?, index.key(new)?];
            ends.sort();
            let range = (Bound::Included(ends[0].as_slice()), Bound::Unbounded);
            let from = store.range(index.slot(), range, Direction::Forward)?;
            items.extend(from.collect_while(|item| sorted::key(item) <= ends[1].as_slice())?);
        }
        self.decode(&items)
    }

    fn below_floor(&self, time_ms: i64, store: &Store) -> Result<Delta> {
        let Some((index, floor)) = self.floor_at(time_ms)? else {
            return self.decode(&[]);
        };
        let items = store.items(index.slot())?;
        self.decode(&items.collect_while(|item| sorted::key(item) < floor.as_slice())?)
    }

    /// Converts entries of indexes to rows. A row that was found several times counts once.
    fn decode(&self, items: &[Pair<'_>]) -> Result<Delta> {
        let rows: HashMap<&[u8], i64> = items
            .iter()
            .map(|(item, copies)| (sorted::rest(item), number(copies)))
            .collect();
        let (rows, weights): (Vec<&[u8]>, Vec<i64>) = rows.into_iter().unzip();
        Delta::new(&self.input_schema, self.rows.decode(rows)?, weights)
    }

    fn store(&self, delta: &Delta, store: &mut Store) -> Result<()> {
        if delta.is_empty() {
            return Ok(());
        }
        let rows = self.rows.encode(delta.columns())?;
        for index in &self.indexes {
            let values = index.codec.encode_keys(&[delta.evaluate(&index.value)?])?;
            for (row, weight) in delta.weights.iter().enumerate() {
                let item = sorted::item(values.get(row), rows.get(row));
                store.add(index.slot(), &item, *weight)?;
            }
        }
        Ok(())
    }

    fn emit(&self, rows: &Delta, thresholds: &[ArrayRef], step: &mut Step<'_>) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let mut columns = rows.columns().to_vec();
        columns.extend(take(thresholds, &vec![0; rows.len()])?);
        let extended = rows.with_columns(&self.extended_schema, columns)?;
        if !self.is_filter {
            return step.emit_for(rows, extended.evaluate_all(&self.expressions)?);
        }
        let passed = rows.take(&extended.matching(&self.expressions[0])?)?;
        step.emit_for(&passed, passed.columns().to_vec())
    }
}

impl Index {
    fn key(&self, threshold: &ArrayRef) -> Result<Blob> {
        let keys = self.codec.encode_keys(std::slice::from_ref(threshold))?;
        Ok(Blob::from(keys.get(0)))
    }

    const fn slot(&self) -> Slot<'static> {
        Slot::permanent(self.table, &[])
    }
}

fn negated(mut delta: Delta) -> Delta {
    delta
        .weights
        .iter_mut()
        .for_each(|weight| *weight = -*weight);
    delta
}
