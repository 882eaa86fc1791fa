//! Runs any aggregate function of the batch engine. Its accumulators cannot retract, so they either
//! continue from a saved state or start again from the stored values of a group.

use crate::codec::Codec;
use crate::delta::take;
use crate::store::{Blob, Pair, Slot, Store, number};
use arrow::array::{Array, ArrayRef, Float64Array};
use datafusion::common::cast::as_float64_array;
use datafusion::common::{Result, ScalarValue};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use std::sync::Arc;

/// An aggregate whose cell is its result, followed by the accumulator's state if it is resumable.
pub struct BatchAggregate {
    pub(crate) function: Arc<AggregateFunctionExpr>,
    is_resumable: bool,
    pub(crate) cells: Codec,
    /// Cell of a group without rows.
    empty: Blob,
}

impl BatchAggregate {
    pub fn new(function: Arc<AggregateFunctionExpr>, is_resumable: bool) -> Result<Self> {
        let mut fields = vec![function.field()];
        if is_resumable {
            fields.extend(function.state_fields()?);
        }
        let mut aggregate = Self {
            function,
            is_resumable,
            cells: Codec::new(fields.iter().map(|field| field.data_type().clone()))?,
            empty: Blob::new(),
        };
        aggregate.empty = aggregate.add(&[], &[])?;
        Ok(aggregate)
    }

    /// Returns whether the state of a function consists of a few numbers.
    pub fn has_small_state(function: &AggregateFunctionExpr) -> bool {
        let fields = function.state_fields();
        let keeps_one_value = matches!(
            function.fun().name(),
            "min" | "max" | "bool_and" | "bool_or"
        );
        !function.is_distinct()
            && (keeps_one_value
                || fields.is_ok_and(|fields| {
                    fields.iter().all(|field| field.data_type().is_primitive())
                }))
    }

    /// Returns the cell after more rows. `cell` must be empty unless the aggregate is resumable.
    pub(super) fn add(&self, cell: &[u8], arguments: &[ArrayRef]) -> Result<Blob> {
        let mut accumulator = self.function.create_accumulator()?;
        if !cell.is_empty() && cell != self.empty.as_slice() {
            accumulator.merge_batch(&self.cells.decode([cell])?[1..])?;
        }
        if arguments.first().is_some_and(|values| !values.is_empty()) {
            accumulator.update_batch(arguments)?;
        }
        let mut values = vec![accumulator.evaluate()?];
        if self.is_resumable {
            values.extend(accumulator.state()?);
        }
        let columns = values
            .iter()
            .map(ScalarValue::to_array)
            .collect::<Result<Vec<_>>>()?;
        Ok(Blob::from(self.cells.encode(&columns)?.get(0)))
    }

    pub(super) fn results(&self, cells: &[&[u8]]) -> Result<ArrayRef> {
        let cells = cells.iter().map(|cell| {
            if cell.is_empty() {
                self.empty.as_slice()
            } else {
                *cell
            }
        });
        Ok(self.cells.decode(cells)?.swap_remove(0))
    }
}

/// An aggregate over the ordered multiset of a group's arguments.
pub struct Recomputed {
    pub aggregate: BatchAggregate,
    /// Codec of the sort keys followed by the arguments.
    pub codec: Codec,
    pub sort_keys: usize,
    /// Set if the result depends only on the values at one position. The multiset then has single
    /// values without nulls.
    pub percentile: Option<Percentile>,
}

#[derive(Clone, Copy)]
pub enum Percentile {
    Median,
    Discrete(f64),
    Continuous(f64),
}

impl Recomputed {
    /// Returns the cell for the multiset in a bucket.
    pub(super) fn cell(&self, store: &Store, slot: Slot<'_>) -> Result<Blob> {
        let arguments = match self.percentile {
            Some(percentile) => self.values_at(percentile, store, slot)?,
            None => self.all_values(&store.items(slot)?.collect::<Result<Vec<_>>>()?)?,
        };
        if arguments.iter().all(|values| values.is_empty()) {
            return Ok(Blob::new());
        }
        self.aggregate.add(&[], &arguments)
    }

    fn all_values(&self, values: &[Pair<'_>]) -> Result<Vec<ArrayRef>> {
        let function = &self.aggregate.function;
        let mut keys = self.codec.decode(values.iter().map(|(row, _)| &**row))?;
        let mut columns = keys.split_off(self.sort_keys);
        columns.extend(keys.into_iter().take(function.order_bys().len()));
        if function.is_distinct() {
            return Ok(columns);
        }
        let rows = values.iter().enumerate();
        let rows = rows.flat_map(|(row, (_, copies))| (0..number(copies)).map(move |_| row));
        take(&columns, &rows.collect::<Vec<_>>())
    }

    /// Returns one or two values that have the same percentile as all values.
    fn values_at(
        &self,
        percentile: Percentile,
        store: &Store,
        slot: Slot<'_>,
    ) -> Result<Vec<ArrayRef>> {
        let copies = store
            .items(slot)?
            .map(|entry| entry.map(|(_, copies)| number(&copies)));
        let count = copies.sum::<Result<i64>>()? as f64;
        let position = match percentile {
            Percentile::Median => (count - 1.0) / 2.0,
            Percentile::Discrete(fraction) => ((fraction * count).ceil() - 1.0).max(0.0),
            Percentile::Continuous(fraction) => fraction * (count - 1.0),
        };
        let mut nearest = Vec::new();
        let mut seen = 0;
        for entry in store.items(slot)? {
            let (value, copies) = entry?;
            seen += number(&copies);
            nearest.extend((seen > position.floor() as i64).then_some(value));
            if seen > position.ceil() as i64 {
                break;
            }
        }
        let mut columns = self.codec.decode(nearest.iter().map(|value| &**value))?;
        if matches!(percentile, Percentile::Continuous(_)) && columns[0].len() == 2 {
            let ends = as_float64_array(&columns[0])?;
            let value = position
                .fract()
                .mul_add(ends.value(1) - ends.value(0), ends.value(0));
            columns[0] = Arc::new(Float64Array::from(vec![value]));
        }
        Ok(columns)
    }
}
