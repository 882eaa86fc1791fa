//! Reads a topic as insertions, or `latest(topic)` as updates and deletes by key.

use super::Step;
use super::latest::Latest;
use crate::Input;
use crate::delta::Delta;
use arrow::array::ArrayRef;
use datafusion::common::{Result, internal_datafusion_err};

pub struct Scan {
    pub source: usize,
    pub latest: Option<Latest>,
}

impl Scan {
    pub fn read(&self, input: Input<'_>, step: &mut Step<'_>) -> Result<()> {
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

pub(super) fn column(input: Input<'_>, name: &str) -> Result<ArrayRef> {
    input
        .rows
        .column_by_name(name)
        .cloned()
        .ok_or_else(|| internal_datafusion_err!("an input lacks the column {name}"))
}
