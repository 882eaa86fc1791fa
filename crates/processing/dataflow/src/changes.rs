//! Converts rows with weights to upserts and deletes by key.

use super::codec::{Codec, Groups};
use super::delta::Delta;
use super::expiry::Expiry;
use super::store::{COPIES, Slot, Store};
use super::{Key, Program};
use arrow::array::RecordBatch;
use datafusion::common::{Result, internal_err};
use hashbrown::DefaultHashBuilder;
use std::hash::BuildHasher;

/// Number of rows that [`split`] distributes at once.
const SLICE_ROWS: usize = 1 << 15;
/// Size of the parts of independent rows. The allocator reuses buffers of this size, but gets new
/// pages from the kernel for large ones.
const SMALL_PART_BYTES: usize = 1 << 20;

/// Changes of a result, at most one per key.
pub struct Changes {
    pub rows: RecordBatch,
    /// One flag per row. A deleted row has its old values.
    pub deleted: Vec<bool>,
    /// With [`Key::Row`], the number of each row among the rows that equal it. Otherwise empty.
    pub copies: Vec<u32>,
}

impl Changes {
    pub(super) fn of(program: &Program, store: &mut Store, delta: Delta) -> Result<Self> {
        let delta = match &program.codec {
            Some(codec) if delta.weights.iter().any(|weight| *weight < 0) => {
                delta.consolidated(codec)?
            }
            _ => delta,
        };
        let (delta, copies) = match (&program.codec, &program.key) {
            (None, _) => (delta.expanded()?, Vec::new()),
            (Some(_), Key::Columns(key)) => (by_key(&delta, key)?, Vec::new()),
            (Some(codec), Key::Row | Key::Append) => {
                by_copy(&delta, codec, &program.expiry, store)?
            }
        };
        Ok(Self {
            deleted: delta.weights.iter().map(|weight| *weight < 0).collect(),
            rows: delta.rows,
            copies,
        })
    }
}

/// Splits deltas of `bytes` into parts that can be converted one after the other. All changes of a
/// key are in one part, and rows without a key keep their order.
pub(super) fn split(
    program: &Program,
    store: &Store,
    deltas: Vec<Delta>,
    bytes: usize,
) -> Result<Vec<Vec<Delta>>> {
    // Each new copy of a row has its own key. On disk, large parts share the reads of their counts.
    let counts_in_memory = matches!(program.key, Key::Row) && store.copy().is_none();
    let mut weights = deltas.iter().flat_map(|delta| &delta.weights);
    let are_independent =
        (program.codec.is_none() || counts_in_memory) && weights.all(|weight| *weight == 1);
    let count = if are_independent {
        bytes / program.options.part_bytes.min(SMALL_PART_BYTES)
    } else {
        bytes / program.options.part_bytes
    };
    if count < 3 {
        return Ok(vec![deltas]);
    }
    let key = match &program.key {
        Key::Columns(key) => key.clone(),
        Key::Row | Key::Append => Vec::from_iter(0..program.schema.fields().len()),
    };
    let codec = program
        .codec
        .as_ref()
        .filter(|_| !are_independent)
        .map(|_| Codec::of(&program.schema.project(&key)?));
    let codec = codec.transpose()?;
    let hasher = DefaultHashBuilder::default();
    let total: usize = deltas.iter().map(Delta::len).sum();
    let mut position = 0;
    let mut parts = vec![Vec::new(); count];
    let slice_rows = total.div_ceil(count).clamp(1, SLICE_ROWS);
    for delta in deltas {
        for start in (0..delta.len()).step_by(slice_rows) {
            let slice = delta.take(&Vec::from_iter(start..delta.len().min(start + slice_rows)))?;
            let Some(codec) = &codec else {
                let part = position * count / total;
                position += slice.len();
                parts[part].push(slice);
                continue;
            };
            let keys = codec.encode(slice.rows.project(&key)?.columns())?;
            let mut members = vec![Vec::new(); count];
            for row in 0..slice.len() {
                members[hasher.hash_one(keys.get(row)) as usize % count].push(row);
            }
            for (part, rows) in parts.iter_mut().zip(members) {
                part.push(slice.take(&rows)?);
            }
        }
    }
    parts.retain(|part| !part.is_empty());
    Ok(parts)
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

fn by_copy(
    delta: &Delta,
    codec: &Codec,
    expiry: &Expiry,
    store: &mut Store,
) -> Result<(Delta, Vec<u32>)> {
    let expanded = delta.expanded()?;
    let rows = codec.encode(delta.columns())?;
    let mut order = Vec::from_iter(0..delta.len());
    store.sort_for_reading(&mut order, |row| rows.get(row));
    let expiries = expiry.of(delta)?;
    let mut olds = vec![0; delta.len()];
    for row in order {
        let slot = Slot {
            table: COPIES,
            expiry: expiries[row],
            key: rows.get(row),
        };
        olds[row] = store.add(slot, &[], delta.weights[row])?;
    }
    let mut copies = Vec::new();
    for (old, weight) in olds.into_iter().zip(&delta.weights) {
        let (Ok(old), Ok(new)) = (u32::try_from(old), u32::try_from(old + weight)) else {
            return internal_err!("a view has {} copies of a row", old + weight);
        };
        copies.extend(old.min(new)..old.max(new));
    }
    Ok((expanded, copies))
}
