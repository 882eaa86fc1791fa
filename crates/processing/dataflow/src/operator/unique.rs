//! Enforces a declared key whose uniqueness does not follow from the query.

use super::Step;
use crate::codec::{Codec, Groups};
use crate::delta::Delta;
use crate::store::Slot;
use arrow::util::display::array_value_to_string;
use datafusion::common::{Result, exec_err};

pub struct Unique {
    /// Number of rows by key.
    pub table: usize,
    pub columns: Vec<usize>,
    pub codec: Codec,
}

impl Unique {
    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let columns = input.rows.project(&self.columns)?;
        let keys = self.codec.encode(columns.columns())?;
        let groups = Groups::for_reading(&keys, input.len(), step.store);
        for (row, weight) in groups.firsts.iter().zip(groups.sums(&input.weights)) {
            let slot = Slot::permanent(self.table, keys.get(*row));
            if weight != 0 && step.store.add(slot, &[], weight)? + weight > 1 {
                let values = columns
                    .columns()
                    .iter()
                    .map(|column| array_value_to_string(column, *row));
                let key = values.collect::<Result<Vec<_>, _>>()?.join(", ");
                return exec_err!(
                    "several rows have the key ({key}); declare a key that is unique"
                );
            }
        }
        step.emit_for(input, input.columns().to_vec())
    }
}
