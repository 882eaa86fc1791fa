//! Converts the rows of one file for a rebuild. A row with bytes goes through the decoder, like a
//! record of the log. Any other row keeps its values, and fills the columns that replace its own.

use super::pass::Pass;
use crate::raw::{self, REASON, Run};
use crate::rewrite::{Keep, kept};
use crate::scan::Visitor;
use crate::{Error, Progress, convert_batch, former};
use arrow::array::{Array, BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use millstream_schema::layout::{Layout, METADATA, TYPED_KEY, VALUE};
use millstream_types::Offset;
use std::collections::BTreeMap;

pub(super) struct Converter {
    pub pass: Pass,
    pub layout: Layout,
    pub keep: Keep,
    /// Progress of the old table.
    pub progress: Progress,
    pub accepts_loss: bool,
    /// End of the rows that were not decoded, by partition.
    pub former_ends: BTreeMap<i32, Offset>,
}

impl Visitor for Converter {
    fn visit(&mut self, _: i64, batch: &RecordBatch) -> Result<(), Error> {
        let batch = filter_record_batch(batch, &BooleanArray::from(kept(batch, &self.keep)?))?;
        for run in raw::records(&batch, &self.progress)? {
            let rows = batch.slice(run.rows.start, run.rows.len());
            // Without a schema, `_value` has always had the whole value.
            let is_text = || rows.column_by_name(VALUE).is_some() && !self.has_fields(&rows);
            if self.pass.keeps_bytes && (run.has_bytes || is_text()) {
                self.decode(&run, &rows)?;
                continue;
            }
            let rows = convert_batch(&rows, self.pass.files.stored())?;
            let rows = former::filled(&rows.into(), self.layout.schema.fields())?;
            self.pass.files.write(&rows.into())?;
            let end = self.former_ends.entry(run.partition.0).or_default();
            let ends = run.records.offsets.iter().map(|offset| Offset(offset + 1));
            *end = ends.fold(*end, Offset::max);
        }
        Ok(())
    }
}

impl Converter {
    fn decode(&mut self, run: &Run, old: &RecordBatch) -> Result<(), Error> {
        let position = self.progress.partitions.get(&run.partition);
        let raw_start = position.map_or(0, |position| position.raw_start().0);
        let reasons = old.column_by_name(REASON);
        let mut lost = (self.layout.values.is_none() && self.has_fields(old)).then_some(0);
        for bad in self.pass.convert(run.partition.0, &run.records)? {
            let row = bad.index as usize;
            let offset = run.records.offsets[row];
            // The rebuild keeps the former count of the records below the start of the bytes.
            if offset >= raw_start || reasons.is_none_or(|reasons| reasons.is_null(row)) {
                self.pass.tally.add_bad(run.partition.0, offset);
            }
            lost = lost.or_else(|| self.has_fields(&old.slice(row, 1)).then_some(row));
        }
        match lost.filter(|_| !self.accepts_loss) {
            None => Ok(()),
            Some(row) => Err(Error::Loss {
                table: self.layout.topic.clone(),
                loss: format!(
                    "the fields of rows that only the table has and the latest schema can't read, such as offset {} of partition {}. Only their bytes would stay. Register a schema that fits them, or restore the one that they were written with",
                    run.records.offsets[row], run.partition
                ),
            }),
        }
    }

    /// Returns whether any of the rows has a value that a schema has decoded.
    fn has_fields(&self, rows: &RecordBatch) -> bool {
        let is_field = |name: &str| match name {
            VALUE => {
                self.layout.values.is_some() && self.layout.schema.fields().find(VALUE).is_some()
            }
            _ => !raw::is_raw(name) && !METADATA.contains(&name) && !name.starts_with(TYPED_KEY),
        };
        let mut columns = rows.schema_ref().fields().iter().zip(rows.columns());
        columns.any(|(field, values)| values.null_count() < values.len() && is_field(field.name()))
    }
}
