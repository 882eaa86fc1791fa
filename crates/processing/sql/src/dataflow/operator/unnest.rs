//! Repeats each row for the elements of a list. Hopping windows and table functions use this too.

use super::Step;
use crate::dataflow::delta::{Delta, take};
use arrow::array::{Array, ArrayRef, RecordBatch, UInt32Builder};
use arrow::datatypes::DataType;
use datafusion::common::cast::as_list_array;
use datafusion::common::{NullHandling, Result};
use datafusion::logical_expr::Unnest as UnnestPlan;
use millstream_sql_dialect::array_bytes;

pub(crate) struct Unnest {
    /// Column whose lists are replaced by their elements.
    pub(crate) column: usize,
    /// Set if a row without elements stays, with NULL, as in a left join.
    keeps_empty: bool,
}

impl Unnest {
    /// Returns the operator for a plan that unnests exactly one array.
    pub(crate) fn of(plan: &UnnestPlan) -> Option<Self> {
        let [(column, list)] = plan.list_type_columns.as_slice() else {
            return None;
        };
        let keeps_empty = match plan.options.null_handling {
            NullHandling::Drop => false,
            NullHandling::PreserveAndExpandEmpty => true,
            NullHandling::Preserve => return None,
        };
        let is_list = matches!(
            plan.input.schema().field(*column).data_type(),
            DataType::List(_)
        );
        let is_plain = is_list && list.depth == 1 && plan.struct_type_columns.is_empty();
        is_plain.then_some(Self {
            column: *column,
            keeps_empty,
        })
    }

    /// Returns the input row of each output row, and the output columns. `check_size` gets the size
    /// of the repeated values before they are copied.
    pub(crate) fn expand(
        &self,
        input: &RecordBatch,
        check_size: impl Fn(usize) -> Result<()>,
    ) -> Result<(Vec<usize>, Vec<ArrayRef>)> {
        let mut others = input.columns().to_vec();
        let lists = others.remove(self.column);
        let lists = as_list_array(&lists)?;
        let mut rows = Vec::new();
        let mut elements = UInt32Builder::new();
        for (row, ends) in lists.offsets().windows(2).enumerate() {
            if lists.is_valid(row) && ends[0] < ends[1] {
                for element in ends[0]..ends[1] {
                    elements.append_value(element.unsigned_abs());
                    rows.push(row);
                }
            } else if self.keeps_empty {
                elements.append_null();
                rows.push(row);
            }
        }
        let bytes: usize = others.iter().map(|column| array_bytes(column)).sum();
        let row_bytes = bytes / input.num_rows().max(1) + size_of::<i64>();
        check_size(row_bytes.saturating_mul(rows.len()))?;
        let mut columns = take(&others, &rows)?;
        let elements = arrow::compute::take(lists.values().as_ref(), &elements.finish(), None)?;
        columns.insert(self.column, elements);
        Ok((rows, columns))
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
