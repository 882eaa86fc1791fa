//! Reads the raw columns of an append table, which have the original bytes of each record. A row
//! with a `_reason` did not match the schema, so it belongs to `"topic$quarantine"` and not to the
//! topic. The bytes are read only for a query that names `_value` or `_raw_value`.

use arrow::array::{ArrayRef, BinaryArray, RecordBatch, StringArray};
use arrow::compute::{filter_record_batch, is_not_null, is_null};
use arrow::datatypes::{Field, Schema, SchemaRef};
use arrow::error::ArrowError;
use millstream_lake::{Progress, convert_batch, field_id, raw};
use millstream_schema::SchemaLookup;
use millstream_schema::layout::{Layout, RAW_VALUE, REASON, Rows, VALUE};
use millstream_schema::rows::RowBuilder;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct RawColumns {
    layout: Arc<Layout>,
    /// The stored columns that the scan needs beside those of its result.
    needed: SchemaRef,
}

impl RawColumns {
    /// `wanted` has the columns of the result.
    pub(crate) fn new(layout: Arc<Layout>, stored: &Schema, wanted: &Schema) -> Self {
        let reason = Vec::from_iter(stored.field_with_name(raw::REASON).cloned());
        let needed = Arc::new(Schema::new(reason));
        let mut columns = Self { layout, needed };
        let is_read = |name: &str| columns.gives(name) && wanted.index_of(name).is_ok();
        if is_read(VALUE) || is_read(RAW_VALUE) {
            columns.needed = raw::record_columns(stored);
        }
        columns
    }

    /// Returns whether a column of the result comes from [`Self::column`].
    pub(crate) fn gives(&self, name: &str) -> bool {
        self.layout.added_values().any(|added| added == name)
            || self.layout.rows == Rows::Quarantined && [VALUE, REASON].contains(&name)
    }

    pub(crate) fn needs(&self, of_file: &Field) -> bool {
        let mut needed = self.needed.fields().iter();
        needed.any(|one| field_id(one) == field_id(of_file))
    }

    /// Returns those rows of a file that belong to the scanned table.
    pub(crate) fn select(&self, rows: RecordBatch) -> Result<RecordBatch, ArrowError> {
        let stored = convert_batch(&rows, &self.needed)?;
        match (stored.column_by_name(raw::REASON), self.layout.rows) {
            (None, _) => Ok(rows),
            (Some(reasons), Rows::Valid) => filter_record_batch(&rows, &is_null(reasons)?),
            (Some(reasons), _) => filter_record_batch(&rows, &is_not_null(reasons)?),
        }
    }

    pub(crate) fn column(
        &self,
        name: &str,
        rows: &RecordBatch,
        schemas: Arc<dyn SchemaLookup>,
    ) -> Result<ArrayRef, ArrowError> {
        let rows = convert_batch(rows, &self.needed)?;
        if name == REASON {
            return Ok(rows.column(self.needed.index_of(raw::REASON)?).clone());
        }
        // A row without bytes gets null, of which the planner has warned.
        let runs = raw::records(&rows, &Progress::default())?;
        if name == RAW_VALUE {
            let values = runs.iter().flat_map(|run| run.records.values.iter());
            return Ok(Arc::new(BinaryArray::from_iter(values)));
        }
        let builder = RowBuilder::new(&self.layout, &[], schemas);
        let parts = Vec::from_iter(
            runs.iter()
                .map(|run| builder.values(&run.records, 0..run.rows.len())),
        );
        Ok(Arc::new(StringArray::from_iter(parts.iter().flatten())))
    }
}
