//! Repeats each row for the elements of a list. Hopping windows use this too.

use super::Step;
use crate::dataflow::delta::{Delta, take};
use arrow::array::Array;
use datafusion::common::Result;
use datafusion::common::cast::as_list_array;

pub(crate) struct Unnest {
    /// Column whose lists are replaced by their elements.
    pub(crate) column: usize,
}

impl Unnest {
    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let mut others = input.clone();
        let lists = others.rows.remove_column(self.column);
        let lists = as_list_array(&lists)?;
        let mut rows = Vec::new();
        let mut elements = Vec::new();
        for (row, ends) in lists
            .offsets()
            .windows(2)
            .enumerate()
            .filter(|(row, _)| lists.is_valid(*row))
        {
            elements.extend(ends[0] as usize..ends[1] as usize);
            rows.resize(elements.len(), row);
        }
        step.check_size(others.row_bytes().saturating_mul(rows.len()))?;
        let repeated = others.take(&rows)?;
        let mut columns = repeated.columns().to_vec();
        columns.splice(
            self.column..self.column,
            take(std::slice::from_ref(lists.values()), &elements)?,
        );
        step.emit_for(&repeated, columns)
    }
}
