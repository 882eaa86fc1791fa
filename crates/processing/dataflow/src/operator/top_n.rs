//! First rows of each group in an order: `row_number() <= N`, `rank() <= N`, and ORDER BY with LIMIT.

use super::window_function::Ranking;
use super::{Grouping, Step, sorted};
use crate::codec::Codec;
use crate::delta::{Delta, Expression};
use crate::store::{Blob, Cursor, number};
use arrow::array::UInt64Array;
use datafusion::common::Result;
use std::sync::Arc;

pub struct TopN {
    /// Multiset of the rows of each group. With an append-only input it has only the first rows.
    pub table: usize,
    pub grouping: Grouping,
    pub order: Vec<Expression>,
    /// Codec of the sort keys followed by the row.
    pub codec: Codec,
    pub ranking: Ranking,
    /// Codec of the sort keys, if rows that tie share a rank. The items are then [`sorted`] ones.
    pub ties: Option<Codec>,
    /// `None` only while the compiler has not reached the filter.
    pub limit: Option<usize>,
    /// Set if the output has the rank as its last column.
    pub is_numbered: bool,
    pub is_append_only: bool,
}

/// An item with its rank.
type Ranked = (Blob, u64);

struct Change {
    row: Blob,
    number: u64,
    weight: i64,
}

impl TopN {
    pub(super) fn apply(&self, input: &Delta, step: &mut Step<'_>) -> Result<()> {
        let grouped = self.grouping.split(input, step.store)?;
        let keys = input.evaluate_all(&self.order)?;
        let rows = self
            .codec
            .encode(&[keys.as_slice(), input.columns()].concat())?;
        let ties = self
            .ties
            .as_ref()
            .map(|codec| codec.encode_keys(&keys))
            .transpose()?;
        let mut changes = Vec::new();
        for (group, members) in grouped.groups.members().into_iter().enumerate() {
            let slot = grouped.slot(self.table, group);
            let old = self.first_rows(step.store.items(slot)?)?;
            let mut added = Vec::new();
            let cutoff = old
                .last()
                .filter(|_| self.is_append_only && ties.is_none() && Some(old.len()) == self.limit);
            for row in members
                .into_iter()
                .filter(|row| cutoff.is_none_or(|last| rows.get(*row) < last.0.as_slice()))
            {
                let item = match &ties {
                    Some(keys) => sorted::item(keys.get(row), rows.get(row)),
                    None => Blob::from(rows.get(row)),
                };
                step.store.add(slot, &item, input.weights[row])?;
                added.push(item);
            }
            if added.is_empty() {
                continue;
            }
            let new = self.first_rows(step.store.items(slot)?)?;
            if self.is_append_only {
                // A scan for these rows would cross the tombstones of all earlier ones.
                let stored = old.iter().map(|(item, _)| item).chain(&added);
                for item in stored.filter(|item| new.last().is_none_or(|last| **item > last.0)) {
                    step.store.set(slot, item, None);
                }
            }
            if !self.grouping.is_final {
                changes.extend(difference(&old, &new, -1).chain(difference(&new, &old, 1)));
            }
        }
        self.emit(&changes, step)
    }

    pub(super) fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        let panes = step.expire(self.table, watermark_ms)?;
        let mut changes = Vec::new();
        for bucket in panes
            .iter()
            .filter(|_| self.grouping.is_final)
            .flat_map(|pane| pane.buckets())
        {
            changes.extend(difference(&self.first_rows(Cursor::of(bucket))?, &[], 1));
        }
        self.emit(&changes, step)
    }

    fn first_rows(&self, rows: Cursor<'_>) -> Result<Vec<Ranked>> {
        let limit = self.limit.unwrap_or_default();
        let mut first: Vec<Ranked> = Vec::new();
        let mut rank = 0;
        for entry in rows {
            let (row, copies) = entry?;
            for _ in 0..number(&copies) {
                let is_peer = self.ties.is_some()
                    && first
                        .last()
                        .is_some_and(|last| sorted::key(&last.0) == sorted::key(&row));
                rank = self.ranking.next(rank, first.len() as i64 + 1, is_peer);
                if rank as usize > limit {
                    return Ok(first);
                }
                first.push((Blob::from(&*row), rank as u64));
            }
            if self.ties.is_none() && first.len() == limit {
                break;
            }
        }
        Ok(first)
    }

    fn emit(&self, changes: &[Change], step: &mut Step<'_>) -> Result<()> {
        let mut columns = self
            .codec
            .decode(changes.iter().map(|change| match self.ties {
                Some(_) => sorted::rest(&change.row),
                None => change.row.as_slice(),
            }))?
            .split_off(self.order.len());
        if self.is_numbered {
            columns.push(Arc::new(UInt64Array::from_iter_values(
                changes.iter().map(|change| change.number),
            )));
        }
        step.emit(
            columns,
            changes.iter().map(|change| change.weight).collect(),
        )
    }
}

/// Returns the rows that `others` does not have at the same position.
fn difference(rows: &[Ranked], others: &[Ranked], weight: i64) -> impl Iterator<Item = Change> {
    let differing = rows
        .iter()
        .enumerate()
        .filter(|(index, row)| others.get(*index) != Some(*row));
    differing.map(move |(_, (row, rank))| Change {
        row: row.clone(),
        number: *rank,
        weight,
    })
}
