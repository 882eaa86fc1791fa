//! Rows with weights: the change of a relation.

use super::codec::{Codec, Groups};
use arrow::array::{Array, ArrayRef, BooleanArray, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::compute::{CastOptions, cast_with_options, concat_batches, take_arrays};
use arrow::datatypes::{DataType, SchemaRef};
use datafusion::common::cast::as_boolean_array;
use datafusion::common::{Result, exec_err};
use datafusion::physical_expr::PhysicalExpr;
use millstream_sql_dialect::array_bytes;
use std::sync::Arc;

/// Maximum memory for the copies of rows whose weight is above one.
const REPEATED_BYTES_MAX: u128 = 1 << 30;

pub(super) type Expression = Arc<dyn PhysicalExpr>;

#[derive(Clone)]
pub(super) struct Delta {
    pub(super) rows: RecordBatch,
    /// Number of copies that each row adds. Negative numbers retract.
    pub(super) weights: Vec<i64>,
    /// In a stream, the index of the input row that caused each row. Empty in a view.
    pub(super) origins: Vec<u32>,
}

impl Delta {
    pub(super) fn new(
        schema: &SchemaRef,
        columns: Vec<ArrayRef>,
        weights: Vec<i64>,
    ) -> Result<Self> {
        let columns = columns
            .into_iter()
            .zip(schema.fields())
            .map(|(array, field)| conform(array, field.data_type()));
        let options = RecordBatchOptions::new().with_row_count(Some(weights.len()));
        let rows = RecordBatch::try_new_with_options(
            schema.clone(),
            columns.collect::<Result<_>>()?,
            &options,
        )?;
        Ok(Self {
            rows,
            weights,
            origins: Vec::new(),
        })
    }

    pub(super) fn concat(schema: &SchemaRef, mut parts: Vec<Self>) -> Result<Self> {
        parts.retain(|part| !part.is_empty());
        if parts.len() == 1 {
            return Ok(parts.remove(0));
        }
        Ok(Self {
            rows: concat_batches(schema, parts.iter().map(|part| &part.rows))?,
            weights: parts
                .iter()
                .flat_map(|part| &part.weights)
                .copied()
                .collect(),
            origins: parts
                .iter()
                .flat_map(|part| &part.origins)
                .copied()
                .collect(),
        })
    }

    pub(super) const fn len(&self) -> usize {
        self.weights.len()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.weights.is_empty()
    }

    pub(super) fn columns(&self) -> &[ArrayRef] {
        self.rows.columns()
    }

    /// Average memory of a row with its weight.
    pub(super) fn row_bytes(&self) -> usize {
        let bytes: usize = self
            .columns()
            .iter()
            .map(|column| array_bytes(column))
            .sum();
        bytes / self.len().max(1) + size_of::<i64>()
    }

    /// Returns a delta with the given columns and the same weights and origins.
    pub(super) fn with_columns(&self, schema: &SchemaRef, columns: Vec<ArrayRef>) -> Result<Self> {
        Ok(Self {
            origins: self.origins.clone(),
            ..Self::new(schema, columns, self.weights.clone())?
        })
    }

    pub(super) fn take(&self, rows: &[usize]) -> Result<Self> {
        if rows.iter().copied().eq(0..self.len()) {
            return Ok(self.clone());
        }
        let weights = rows.iter().map(|row| self.weights[*row]).collect();
        let origins = rows
            .iter()
            .filter_map(|row| self.origins.get(*row).copied())
            .collect();
        Ok(Self {
            origins,
            ..Self::new(self.rows.schema_ref(), take(self.columns(), rows)?, weights)?
        })
    }

    pub(super) fn evaluate(&self, expression: &Expression) -> Result<ArrayRef> {
        expression.evaluate(&self.rows)?.into_array(self.len())
    }

    pub(super) fn evaluate_all(&self, expressions: &[Expression]) -> Result<Vec<ArrayRef>> {
        expressions
            .iter()
            .map(|expression| self.evaluate(expression))
            .collect()
    }

    /// Returns the indexes of the rows for which a condition is true.
    pub(super) fn matching(&self, condition: &Expression) -> Result<Vec<usize>> {
        let mask = conform(self.evaluate(condition)?, &DataType::Boolean)?;
        let mask: &BooleanArray = as_boolean_array(&mask)?;
        Ok(mask
            .values()
            .set_indices()
            .filter(|row| mask.is_valid(*row))
            .collect())
    }

    /// Adds up the weights of equal rows, and removes rows whose weights cancel.
    pub(super) fn consolidated(&self, codec: &Codec) -> Result<Self> {
        let groups = Groups::of(&codec.encode(self.columns())?, self.len());
        let sums = groups.sums(&self.weights);
        let (rows, weights): (Vec<usize>, _) = groups
            .firsts
            .into_iter()
            .zip(sums)
            .filter(|(_, sum)| *sum != 0)
            .unzip();
        Ok(Self {
            weights,
            ..self.take(&rows)?
        })
    }

    /// Repeats each row as often as its weight says, in the order of the origins.
    pub(super) fn expanded(&self) -> Result<Self> {
        let repeats: u128 = self
            .weights
            .iter()
            .map(|weight| u128::from(weight.unsigned_abs().saturating_sub(1)))
            .sum();
        if repeats > 0 && repeats * self.row_bytes() as u128 > REPEATED_BYTES_MAX {
            return exec_err!(
                "the result would repeat equal rows {repeats} times; narrow its join, or use DISTINCT"
            );
        }
        let copies =
            |(row, weight): (usize, &i64)| std::iter::repeat_n(row, weight.unsigned_abs() as usize);
        let mut rows: Vec<usize> = self.weights.iter().enumerate().flat_map(copies).collect();
        rows.sort_by_key(|row| self.origins.get(*row));
        let mut expanded = self.take(&rows)?;
        expanded
            .weights
            .iter_mut()
            .for_each(|weight| *weight = weight.signum());
        Ok(expanded)
    }
}

pub(super) fn take(columns: &[ArrayRef], rows: &[usize]) -> Result<Vec<ArrayRef>> {
    Ok(take_arrays(
        columns,
        &UInt32Array::from_iter_values(rows.iter().map(|row| *row as u32)),
        None,
    )?)
}

/// Converts an array to a type, and fails if a value does not fit.
pub fn conform(array: ArrayRef, data_type: &DataType) -> Result<ArrayRef> {
    if array.data_type() == data_type {
        return Ok(array);
    }
    Ok(cast_with_options(
        &array,
        data_type,
        &CastOptions {
            safe: false,
            ..CastOptions::default()
        },
    )?)
}
