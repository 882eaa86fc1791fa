//! A projection or filter that calls a guest on rows which can be retracted.
//!
//! A guest may return another result for the retraction of a row, which would then cancel nothing.
//! So the operator stores the results of each distinct row, until its last copy is retracted.

use super::Step;
use crate::codec::{Codec, Groups};
use crate::delta::{Delta, Expression, take};
use crate::expiry::Expiry;
use crate::store::{Slot, Store, after_number, number};
use arrow::array::ArrayRef;
use datafusion::common::Result;
use datafusion::common::cast::as_boolean_array;

pub struct Memoized {
    /// Number of copies and results, by row.
    pub table: usize,
    pub rows: Codec,
    /// Time after which a row is not retracted.
    pub expiry: Expiry,
    /// Expressions that call a guest. A filter has only its condition.
    pub calls: Vec<Expression>,
    pub results: Codec,
    /// Columns of a projection, where `None` stands for the next of `calls`; `None` for a filter.
    pub projection: Option<Vec<Option<Expression>>>,
}

impl Memoized {
    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let results = self.evaluate(input, step.store)?;
        let Some(projection) = &self.projection else {
            let mask = as_boolean_array(&results[0])?.iter().enumerate();
            let rows = mask.filter_map(|(row, matches)| matches?.then_some(row));
            let kept = input.take(&Vec::from_iter(rows))?;
            return step.emit_for(&kept, kept.columns().to_vec());
        };
        let mut results = results.into_iter();
        let mut columns = Vec::new();
        for column in projection {
            match column {
                Some(expression) => columns.push(input.evaluate(expression)?),
                None => columns.extend(results.next()),
            }
        }
        step.emit_for(input, columns)
    }

    /// Returns the results of `calls`, and evaluates them only for new rows.
    fn evaluate(&self, input: &Delta, store: &mut Store) -> Result<Vec<ArrayRef>> {
        let rows = self.rows.encode(input.columns())?;
        let expiries = self.expiry.of(input)?;
        let slot = |row: usize| Slot {
            table: self.table,
            expiry: expiries[row],
            key: rows.get(row),
        };
        let groups = Groups::for_reading(&rows, input.len(), store);
        let mut entries = Vec::with_capacity(groups.len());
        let mut new = Vec::new();
        for row in &groups.firsts {
            let entry = store.get(slot(*row), &[])?;
            new.extend(entry.is_none().then_some(*row));
            entries.push(entry.unwrap_or_default().to_vec());
        }
        let computed = self
            .results
            .encode(&input.take(&new)?.evaluate_all(&self.calls)?)?;
        let mut next_new = 0;
        let changes = groups.firsts.iter().zip(groups.sums(&input.weights));
        for ((row, weight), entry) in changes.zip(&mut entries) {
            let results = if entry.is_empty() {
                next_new += 1;
                computed.get(next_new - 1)
            } else {
                after_number(entry)
            };
            let copies = number(entry) + weight;
            *entry = [&copies.to_le_bytes()[..], results].concat();
            store.set(slot(*row), &[], (copies != 0).then_some(entry.as_slice()));
        }
        let results = self
            .results
            .decode(entries.iter().map(|entry| after_number(entry)))?;
        take(&results, &groups.group_of_row)
    }
}
