//! Reads a topic as insertions, or `latest(topic)` as updates and deletes by key.

use super::Step;
use crate::dataflow::Input;
use crate::dataflow::codec::Codec;
use crate::dataflow::delta::Delta;
use crate::dataflow::store::{Blob, Slot};
use arrow::array::ArrayRef;
use datafusion::common::{HashSet, Result, internal_datafusion_err};

pub(crate) struct Scan {
    pub(crate) source: usize,
    pub(crate) latest: Option<Latest>,
}

/// Newest row of each key.
pub(crate) struct Latest {
    pub(crate) table: usize,
    pub(crate) key_column: String,
    pub(crate) keys: Codec,
    pub(crate) rows: Codec,
}

impl Scan {
    pub(super) fn read(&self, input: Input<'_>, step: &mut Step<'_>) -> Result<()> {
        if input.source != self.source {
            return Ok(());
        }
        let columns = step
            .schema
            .fields()
            .iter()
            .map(|field| column(input, field.name()))
            .collect::<Result<_>>()?;
        let mut delta = Delta::new(step.schema, columns, vec![1; input.rows.num_rows()])?;
        if let Some(latest) = &self.latest {
            return latest.upsert(input, &delta, step);
        }
        if step.is_stream {
            delta.origins = (0..).take(delta.len()).collect();
        }
        step.output.push(delta);
        Ok(())
    }
}

impl Latest {
    fn upsert(&self, input: Input<'_>, delta: &Delta, step: &mut Step<'_>) -> Result<()> {
        let key = column(input, &self.key_column)?;
        let keys = self.keys.encode(std::slice::from_ref(&key))?;
        let rows = self.rows.encode(delta.columns())?;
        let mut seen = HashSet::<&[u8]>::with_capacity(delta.len());
        let mut retracted = Vec::new();
        let mut inserted = Vec::new();
        for row in (0..delta.len())
            .rev()
            .filter(|row| key.is_valid(*row) && seen.insert(keys.get(*row)))
        {
            let slot = Slot::permanent(self.table, keys.get(row));
            let old = step.store.get(slot, &[]);
            let new = (input.tombstones.get(row) != Some(&true)).then(|| rows.get(row));
            if old != new {
                retracted.extend(old.map(Blob::from_slice));
                inserted.extend(new.map(|_| row));
                step.store.set(slot, &[], new);
            }
        }
        step.emit(
            self.rows.decode(retracted.iter().map(Blob::as_slice))?,
            vec![-1; retracted.len()],
        )?;
        inserted.reverse();
        step.output.push(delta.take(&inserted)?);
        Ok(())
    }
}

fn column(input: Input<'_>, name: &str) -> Result<ArrayRef> {
    input
        .rows
        .column_by_name(name)
        .cloned()
        .ok_or_else(|| internal_datafusion_err!("an input lacks the column {name}"))
}
