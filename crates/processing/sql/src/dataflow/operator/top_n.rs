//! First rows of each group in an order: `row_number() <= N`, `rank() <= N`, and ORDER BY with LIMIT.

use super::window_function::Ranking;
use super::{Grouping, Step, sorted};
use crate::dataflow::codec::Codec;
use crate::dataflow::delta::{Delta, Expression};
use crate::dataflow::store::{Blob, Bucket, Slot, Store, number};
use arrow::array::UInt64Array;
use datafusion::common::Result;
use std::ops::Bound;
use std::sync::Arc;

pub(crate) struct TopN {
    /// Multiset of the rows of each group. With an append-only input it has only the first rows.
    pub(crate) table: usize,
    pub(crate) grouping: Grouping,
    pub(crate) order: Vec<Expression>,
    /// Codec of the sort keys followed by the row.
    pub(crate) codec: Codec,
    pub(crate) ranking: Ranking,
    /// Codec of the sort keys, if rows that tie share a rank. The items are then [`sorted`] ones.
    pub(crate) ties: Option<Codec>,
    /// `None` only while the compiler has not reached the filter.
    pub(crate) limit: Option<usize>,
    /// Set if the output has the rank as its last column.
    pub(crate) is_numbered: bool,
    pub(crate) is_append_only: bool,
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
        let grouped = self.grouping.split(input)?;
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
            let old = self.first_rows(step.store.bucket(slot));
            let cutoff = old
                .last()
                .filter(|_| self.is_append_only && ties.is_none() && Some(old.len()) == self.limit);
            for row in members
                .into_iter()
                .filter(|row| cutoff.is_none_or(|last| rows.get(*row) < last.0.as_slice()))
            {
                let tied = ties
                    .as_ref()
                    .map(|keys| sorted::item(keys.get(row), rows.get(row)));
                step.store.add(
                    slot,
                    tied.as_deref().unwrap_or(rows.get(row)),
                    input.weights[row],
                );
            }
            let new = self.first_rows(step.store.bucket(slot));
            if self.is_append_only {
                remove_after(
                    step.store,
                    slot,
                    new.last().map(|last| last.0.as_slice()).unwrap_or_default(),
                );
            }
            if !self.grouping.is_final {
                changes.extend(difference(&old, &new, -1).chain(difference(&new, &old, 1)));
            }
        }
        self.emit(&changes, step)
    }

    pub(super) fn close(&self, watermark_ms: i64, step: &mut Step<'_>) -> Result<()> {
        let panes = step.store.expire(self.table, watermark_ms);
        let mut changes = Vec::new();
        for bucket in panes
            .iter()
            .filter(|_| self.grouping.is_final)
            .flat_map(|pane| pane.buckets.values())
        {
            changes.extend(difference(&self.first_rows(Some(bucket)), &[], 1));
        }
        self.emit(&changes, step)
    }

    fn first_rows(&self, bucket: Option<&Bucket>) -> Vec<Ranked> {
        let rows = bucket
            .into_iter()
            .flat_map(Bucket::iter)
            .flat_map(|(row, copies)| (0..number(copies)).map(move |_| row));
        let mut first: Vec<Ranked> = Vec::new();
        let mut rank = 0;
        for (row, position) in rows.zip(1..) {
            let is_peer = self.ties.is_some()
                && first
                    .last()
                    .is_some_and(|last| sorted::key(&last.0) == sorted::key(row));
            rank = self.ranking.next(rank, position, is_peer);
            if rank as usize > self.limit.unwrap_or_default() {
                break;
            }
            first.push((Blob::from_slice(row), rank as u64));
        }
        first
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

fn remove_after(store: &mut Store, slot: Slot<'_>, last: &[u8]) {
    let Some(bucket) = store.bucket(slot) else {
        return;
    };
    let rows: Vec<Blob> = bucket
        .range((Bound::Excluded(last), Bound::Unbounded))
        .map(|(row, _)| row.into())
        .collect();
    rows.iter().for_each(|row| store.set(slot, row, None));
}
