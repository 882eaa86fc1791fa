//! Repeats each row for the elements of a list. Hopping windows and table functions use this too.

use super::Step;
use crate::delta::{Delta, take};
use arrow::array::{Array, ArrayRef, Int32Builder, ListArray, RecordBatch};
use arrow::datatypes::DataType;
use datafusion::common::cast::as_list_array;
use datafusion::common::{NullHandling, Result};
use datafusion::logical_expr::Unnest as UnnestPlan;
use millstream_sql_dialect::array_bytes;
use std::iter::{repeat, repeat_n};
use std::ops::Range;

pub struct Unnest {
    /// Columns whose lists are replaced by their elements. Shorter lists are padded with NULL.
    pub columns: Vec<usize>,
    /// Number of nested calls, each of which removes one level of lists.
    pub(crate) depth: usize,
    /// Set if a row without elements stays, with NULL, as in a left join.
    pub(crate) keeps_empty: bool,
}

impl Unnest {
    /// Returns the operator for a plan that unnests only arrays.
    pub fn of(plan: &UnnestPlan) -> Option<Self> {
        // The dialect has refused lists of different depths.
        let depth = plan.list_type_columns.first()?.1.depth;
        let columns = Vec::from_iter(plan.list_type_columns.iter().map(|(column, _)| *column));
        let keeps_empty = match plan.options.null_handling {
            NullHandling::Drop => false,
            NullHandling::PreserveAndExpandEmpty => true,
            NullHandling::Preserve => return None,
        };
        let input = plan.input.schema().fields();
        let is_list = |column: &usize| matches!(input[*column].data_type(), DataType::List(_));
        let is_plain = columns.iter().all(is_list)
            && plan.struct_type_columns.is_empty()
            && plan.schema.fields().len() == input.len();
        is_plain.then_some(Self {
            columns,
            depth,
            keeps_empty,
        })
    }

    /// Returns the input row of each output row, and the output columns. `check_size` gets the size
    /// of the repeated values before they are copied.
    pub fn expand(
        &self,
        input: &RecordBatch,
        check_size: impl Fn(usize) -> Result<()>,
    ) -> Result<(Vec<usize>, Vec<ArrayRef>)> {
        let mut rows = Vec::from_iter(0..input.num_rows());
        let mut lists = input.project(&self.columns)?.columns().to_vec();
        for _ in 0..self.depth {
            rows = self.remove_level(&mut lists, &rows)?;
        }
        let mut others = input.columns().to_vec();
        for column in self.columns.iter().rev() {
            others.remove(*column);
        }
        let bytes: usize = others.iter().map(|column| array_bytes(column)).sum();
        let row_bytes = bytes / input.num_rows().max(1) + size_of::<i64>();
        check_size(row_bytes.saturating_mul(rows.len()))?;
        let mut columns = take(&others, &rows)?;
        for (column, elements) in self.columns.iter().zip(lists) {
            columns.insert(*column, elements);
        }
        Ok((rows, columns))
    }

    /// Replaces lists by their elements, and repeats each of `rows` for its longest list.
    fn remove_level(&self, columns: &mut [ArrayRef], rows: &[usize]) -> Result<Vec<usize>> {
        let mut counts = vec![usize::from(self.keeps_empty); rows.len()];
        for column in &*columns {
            let lists = as_list_array(column)?;
            for (row, count) in counts.iter_mut().enumerate() {
                *count = positions(lists, row).len().max(*count);
            }
        }
        for column in columns {
            let lists = as_list_array(column.as_ref())?;
            let mut elements = Int32Builder::new();
            for (row, count) in counts.iter().enumerate() {
                elements.extend(
                    positions(lists, row)
                        .map(Some)
                        .chain(repeat(None))
                        .take(*count),
                );
            }
            *column = arrow::compute::take(lists.values().as_ref(), &elements.finish(), None)?;
        }
        let repeated = rows.iter().zip(counts);
        Ok(repeated
            .flat_map(|(row, count)| repeat_n(*row, count))
            .collect())
    }

    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let (rows, columns) = self.expand(&input.rows, |bytes| step.check_size(bytes))?;
        let weights = Delta {
            rows: input.rows.project(&[])?,
            ..input.clone()
        };
        step.emit_for(&weights.take(&rows)?, columns)
    }
}

/// Returns the positions of a list's elements.
fn positions(lists: &ListArray, row: usize) -> Range<i32> {
    if lists.is_valid(row) {
        lists.offsets()[row]..lists.offsets()[row + 1]
    } else {
        0..0
    }
}
