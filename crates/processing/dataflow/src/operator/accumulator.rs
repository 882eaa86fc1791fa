//! Aggregate functions that support retraction. The state of a function for one group is a cell of
//! bytes.

use super::BatchGroups;
use super::batch_aggregate::{BatchAggregate, Recomputed};
use super::float_sum::FloatSum;
use crate::codec::{Codec, EncodedRows};
use crate::delta::{self, Delta, Expression, conform};
use crate::store::{Blob, Slot, Store, after_number, number};
use arrow::array::{ArrayRef, AsArray, Decimal128Array, Float64Array, Int64Array};
use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType, Decimal128Type, Float64Type};
use datafusion::common::{DataFusionError, Result};
use millstream_sql_dialect::SqlState;
use std::borrow::Cow;
use std::sync::Arc;

pub enum Function {
    /// The cell is the count.
    Count,
    /// `sum` of integers or decimals. The cell is the count and the sum.
    ExactSum,
    /// `sum` or `avg` of floats. The cell is a [`FloatSum`].
    FloatSum { is_average: bool },
    /// `min`, `max`, `first_value` and similar: the last argument of the row that is first in the
    /// order of the codec. The cell is that row.
    First(Codec),
    /// Any function with a state of bounded size, over an append-only input.
    Resumed(Box<BatchAggregate>),
    /// Any other function.
    Recomputed(Box<Recomputed>),
}

pub struct Accumulator {
    pub function: Function,
    /// Sort keys, if any, followed by the value.
    pub arguments: Vec<Expression>,
    pub filter: Option<Expression>,
    pub skips_nulls: bool,
    /// Codec of the value, if only distinct values count.
    pub distinct: Option<Codec>,
    /// Multiset of values: for DISTINCT, for [`Function::Recomputed`], and for [`Function::First`]
    /// if rows can be retracted.
    pub table: usize,
    pub is_append_only: bool,
}

/// A row that contributes to the aggregate.
struct Contribution {
    row: usize,
    group: usize,
    weight: i64,
}

impl Accumulator {
    /// Applies a batch to the cells of its groups.
    pub(super) fn update(
        &self,
        input: &Delta,
        grouped: &BatchGroups,
        cells: &mut [Blob],
        store: &mut Store,
    ) -> Result<()> {
        let (arguments, mut contributions) = self.contributions(input, grouped)?;
        if let Some(codec) = &self.distinct {
            let values = codec.encode_keys(&arguments)?;
            self.keep_distinct(&values, &mut contributions, grouped, store)?;
        }
        match &self.function {
            Function::Count => add_counts(&contributions, cells),
            Function::ExactSum => add_exact(&arguments[0], &contributions, cells)?,
            Function::FloatSum { .. } => add_floats(&arguments[0], &contributions, cells)?,
            Function::Resumed(aggregate) => resume(aggregate, &arguments, &contributions, cells)?,
            Function::Recomputed(function) => {
                let values = function.codec.encode(&arguments)?;
                let changed = self.store_values(&values, &contributions, grouped, store)?;
                for group in changed {
                    cells[group] = function.cell(store, grouped.slot(self.table, group))?;
                }
            }
            Function::First(codec) if self.is_append_only => {
                keep_first(&codec.encode(&arguments)?, &contributions, cells)
            }
            Function::First(codec) => {
                let values = codec.encode(&arguments)?;
                let changed = self.store_values(&values, &contributions, grouped, store)?;
                for group in changed {
                    let first = store.items(grouped.slot(self.table, group))?.first_item()?;
                    cells[group] = Blob::from(&*first.unwrap_or_default());
                }
            }
        }
        Ok(())
    }

    /// Returns the result for each cell.
    pub(super) fn finish(&self, cells: &[&[u8]], result: &DataType) -> Result<ArrayRef> {
        match &self.function {
            Function::Count => Ok(Arc::new(Int64Array::from_iter_values(
                cells.iter().map(|cell| number(cell)),
            ))),
            Function::ExactSum => finish_exact(cells, result),
            Function::Resumed(aggregate) => aggregate.results(cells),
            Function::Recomputed(function) => function.aggregate.results(cells),
            Function::FloatSum { is_average } => {
                let sums = cells.iter().map(|cell| FloatSum::read(cell));
                Ok(Arc::new(
                    sums.map(|sum| {
                        if *is_average {
                            sum.average()
                        } else {
                            sum.total()
                        }
                    })
                    .collect::<Float64Array>(),
                ))
            }
            Function::First(codec) => codec.decode_last_or_null(cells),
        }
    }

    /// Changes the multisets of values, and returns the groups that have contributions.
    fn store_values(
        &self,
        values: &EncodedRows,
        contributions: &[Contribution],
        grouped: &BatchGroups,
        store: &mut Store,
    ) -> Result<Vec<usize>> {
        let mut is_changed = vec![false; grouped.groups.len()];
        for contribution in contributions {
            let slot = grouped.slot(self.table, contribution.group);
            store.add(slot, values.get(contribution.row), contribution.weight)?;
            is_changed[contribution.group] = true;
        }
        Ok((0..is_changed.len()).filter(|at| is_changed[*at]).collect())
    }

    /// Evaluates the arguments for the rows that pass the filter.
    fn contributions(
        &self,
        input: &Delta,
        grouped: &BatchGroups,
    ) -> Result<(Vec<ArrayRef>, Vec<Contribution>)> {
        let mut input = Cow::Borrowed(input);
        let mut groups = Cow::Borrowed(grouped.groups.group_of_row.as_slice());
        if let Some(filter) = &self.filter {
            let rows = input.matching(filter)?;
            groups = rows.iter().map(|row| groups[*row]).collect();
            input = Cow::Owned(input.take(&rows)?);
        }
        let arguments = input.evaluate_all(&self.arguments)?;
        let contribution = |(row, (group, weight)): (usize, (&usize, &i64))| Contribution {
            row,
            group: *group,
            weight: *weight,
        };
        let mut contributions: Vec<Contribution> = groups
            .iter()
            .zip(&input.weights)
            .enumerate()
            .map(contribution)
            .collect();
        if let Some(nulls) = arguments
            .last()
            .filter(|_| self.skips_nulls)
            .and_then(|value| value.logical_nulls())
        {
            contributions.retain(|contribution| nulls.is_valid(contribution.row));
        }
        Ok((arguments, contributions))
    }

    /// Keeps the terms that add the first copy of a value to a group, or retract the last.
    fn keep_distinct(
        &self,
        values: &EncodedRows,
        contributions: &mut Vec<Contribution>,
        grouped: &BatchGroups,
        store: &mut Store,
    ) -> Result<()> {
        let mut key = Vec::new();
        for contribution in contributions.iter_mut() {
            let group = grouped.slot(self.table, contribution.group);
            key.clear();
            key.extend_from_slice(group.key);
            key.extend_from_slice(values.get(contribution.row));
            let slot = Slot { key: &key, ..group };
            let old = store.count(slot, &[])?;
            let new = old + contribution.weight;
            if old == 0 || !self.is_append_only {
                store.set_count(slot, &[], new);
            }
            contribution.weight = i64::from(new > 0) - i64::from(old > 0);
        }
        contributions.retain(|contribution| contribution.weight != 0);
        Ok(())
    }
}

fn resume(
    aggregate: &BatchAggregate,
    arguments: &[ArrayRef],
    contributions: &[Contribution],
    cells: &mut [Blob],
) -> Result<()> {
    let mut members: Vec<Vec<usize>> = vec![Vec::new(); cells.len()];
    for contribution in contributions {
        members[contribution.group].extend((0..contribution.weight).map(|_| contribution.row));
    }
    for (cell, rows) in cells.iter_mut().zip(members) {
        *cell = aggregate.add(cell, &delta::take(arguments, &rows)?)?;
    }
    Ok(())
}

fn add_counts(contributions: &[Contribution], cells: &mut [Blob]) {
    let mut counts: Vec<i64> = cells.iter().map(|cell| number(cell)).collect();
    contributions
        .iter()
        .for_each(|contribution| counts[contribution.group] += contribution.weight);
    cells
        .iter_mut()
        .zip(counts)
        .for_each(|(cell, count)| *cell = Blob::from(&count.to_le_bytes()));
}

fn keep_first(rows: &EncodedRows, contributions: &[Contribution], cells: &mut [Blob]) {
    for contribution in contributions {
        let row = rows.get(contribution.row);
        let cell = &mut cells[contribution.group];
        if cell.is_empty() || row < cell.as_slice() {
            cell.clear();
            cell.extend(row);
        }
    }
}

fn add_floats(values: &ArrayRef, contributions: &[Contribution], cells: &mut [Blob]) -> Result<()> {
    let values = conform(values.clone(), &DataType::Float64)?;
    let values = values.as_primitive::<Float64Type>();
    let mut sums: Vec<FloatSum> = cells.iter().map(|cell| FloatSum::read(cell)).collect();
    for contribution in contributions {
        sums[contribution.group]
            .add(values.value(contribution.row), contribution.weight)
            .ok_or_else(out_of_range)?;
    }
    cells
        .iter_mut()
        .zip(sums)
        .for_each(|(cell, sum)| *cell = sum.write());
    Ok(())
}

fn add_exact(values: &ArrayRef, contributions: &[Contribution], cells: &mut [Blob]) -> Result<()> {
    let values = match values.as_primitive_opt::<Decimal128Type>() {
        Some(decimals) => decimals.clone(),
        None => millstream_sql_dialect::windows::ticks(values)?.unary(i128::from),
    };
    let mut sums: Vec<(i64, i128)> = cells.iter().map(|cell| read_exact(cell)).collect();
    for contribution in contributions {
        let (count, sum) = &mut sums[contribution.group];
        let product = values
            .value(contribution.row)
            .checked_mul(contribution.weight.into());
        *sum = product
            .and_then(|product| sum.checked_add(product))
            .ok_or_else(out_of_range)?;
        *count += contribution.weight;
    }
    for (cell, (count, sum)) in cells.iter_mut().zip(sums) {
        *cell = Blob::from(&count.to_le_bytes());
        cell.extend(sum.to_le_bytes());
    }
    Ok(())
}

fn read_exact(cell: &[u8]) -> (i64, i128) {
    (
        number(cell),
        after_number(cell)
            .first_chunk()
            .map_or(0, |sum| i128::from_le_bytes(*sum)),
    )
}

fn finish_exact(cells: &[&[u8]], result: &DataType) -> Result<ArrayRef> {
    let (precision, scale) = match result {
        DataType::Decimal128(precision, scale) => (*precision, *scale),
        _ => (DECIMAL128_MAX_PRECISION, 0),
    };
    let sums = cells.iter().map(|cell| read_exact(cell));
    let values = Decimal128Array::from_iter(sums.map(|(count, sum)| (count != 0).then_some(sum)));
    let values = Arc::new(values.with_precision_and_scale(precision, scale)?);
    values.validate_decimal_precision(precision)?;
    if matches!(result, DataType::Decimal128(..)) {
        Ok(values)
    } else {
        conform(values, &DataType::Int64)
    }
}

fn out_of_range() -> DataFusionError {
    let reason = "a sum is out of the range of its type; scale its argument down";
    SqlState::OutOfRange.error(reason).into()
}
