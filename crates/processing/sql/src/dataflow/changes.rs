//! Converts rows with weights to upserts and deletes by key.

use super::codec::{Codec, Groups};
use super::delta::Delta;
use super::store::{COPIES, Slot, Store};
use super::{Key, Program};
use arrow::array::RecordBatch;
use datafusion::common::{Result, internal_err};

/// Changes of a result, at most one per key.
pub(crate) struct Changes {
    pub(crate) rows: RecordBatch,
    /// One flag per row. A deleted row has its old values.
    pub(crate) deleted: Vec<bool>,
    /// With [`Key::Row`], the number of each row among the rows that equal it. Otherwise empty.
    pub(crate) copies: Vec<u32>,
}

impl Changes {
    pub(super) fn of(program: &Program, store: &mut Store, delta: Delta) -> Result<Self> {
        let (delta, copies) = match (&program.codec, &program.key) {
            (None, _) => (delta.expanded()?, Vec::new()),
            (Some(codec), Key::Columns(key)) => {
                (by_key(&delta.consolidated(codec)?, key)?, Vec::new())
            }
            (Some(codec), Key::Row | Key::Append) => {
                by_copy(&delta.consolidated(codec)?, codec, store)?
            }
        };
        Ok(Self {
            deleted: delta.weights.iter().map(|weight| *weight < 0).collect(),
            rows: delta.rows,
            copies,
        })
    }
}

/// Removes the retractions of keys that also have a new row.
fn by_key(delta: &Delta, key: &[usize]) -> Result<Delta> {
    let keys = delta.rows.project(key)?;
    let groups = Groups::of(
        &Codec::of(keys.schema_ref())?.encode(keys.columns())?,
        delta.len(),
    );
    if groups.sums(&delta.weights).iter().any(|sum| sum.abs() > 1) {
        return internal_err!("two rows of a view have the same key");
    }
    let mut chosen = groups.firsts;
    for (row, group) in groups
        .group_of_row
        .iter()
        .enumerate()
        .filter(|(row, _)| delta.weights[*row] > 0)
    {
        chosen[*group] = row;
    }
    delta.take(&chosen)
}

fn by_copy(delta: &Delta, codec: &Codec, store: &mut Store) -> Result<(Delta, Vec<u32>)> {
    let expanded = delta.expanded()?;
    let rows = codec.encode(delta.columns())?;
    let mut copies = Vec::new();
    for (row, weight) in delta.weights.iter().enumerate() {
        let old = store.add(Slot::permanent(COPIES, rows.get(row)), &[], *weight);
        let (Ok(old), Ok(new)) = (u32::try_from(old), u32::try_from(old + weight)) else {
            return internal_err!("a view has {} copies of a row", old + weight);
        };
        copies.extend(old.min(new)..old.max(new));
    }
    Ok((expanded, copies))
}
