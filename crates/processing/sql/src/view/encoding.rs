//! Encodes the rows of a view as the keys and values of records.

use super::options::RecordFormat;
use crate::dataflow::{Changes, Key};
use crate::{Error, StreamSpec};
use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, RecordBatchOptions};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Field, Float32Type, Float64Type, Schema, TimeUnit};
use arrow::error::ArrowError;
use millstream_record::BinaryColumn;
use millstream_schema::{Encoder, Forms, UTC, avro_schema, encode_avro};
use std::sync::Arc;

/// Last key column of a view without unique columns. It numbers equal rows.
pub(super) const COPY: &str = "_copy";

/// Encoder for the keys or the values of a topic.
#[derive(Debug, Clone, Copy)]
pub(super) enum RowEncoder {
    Json,
    Avro { schema_id: i32 },
}

impl RowEncoder {
    pub(super) fn of(spec: &StreamSpec, subject: &str) -> Self {
        let avro = spec
            .view
            .as_ref()
            .filter(|view| view.format == RecordFormat::Avro);
        avro.and_then(|view| view.schema_ids.get(subject))
            .map_or(Self::Json, |id| Self::Avro { schema_id: *id })
    }

    pub(super) fn encode(self, rows: &RecordBatch) -> Result<BinaryColumn, Error> {
        let rows = to_stored_types(rows).map_err(encoding_error)?;
        let mut values = BinaryColumn::new();
        match self {
            Self::Json => Encoder::new()
                .encode(&rows, &mut values)
                .map_err(encoding_error)?,
            Self::Avro { schema_id } => {
                encode_avro(schema_id, &rows, &mut values).map_err(encoding_error)?
            }
        }
        Ok(values)
    }

    /// Encodes keys. JSON writes NaN and infinities as null, so their rows would overwrite each
    /// other.
    pub(super) fn encode_keys(self, keys: &RecordBatch) -> Result<BinaryColumn, Error> {
        if matches!(self, Self::Json)
            && let Some(at) = keys.columns().iter().position(has_non_finite)
        {
            return Err(encoding_error(format!(
                "the key column {:?} has NaN or an infinity, which JSON lacks; exclude it with WHERE, or use WITH (format = 'avro')",
                keys.schema_ref().field(at).name()
            )));
        }
        self.encode(keys)
    }

    /// Returns the start of all keys whose first columns have the values of `row`.
    pub(super) fn prefix(self, row: &RecordBatch, is_whole_key: bool) -> Result<Vec<u8>, Error> {
        let mut prefix = self.encode(row)?.data().to_vec();
        if let (Self::Json, Some(brace), false) = (self, prefix.last_mut(), is_whole_key) {
            *brace = b',';
        }
        Ok(prefix)
    }
}

fn has_non_finite(column: &ArrayRef) -> bool {
    match column.data_type() {
        DataType::Float32 => column
            .as_primitive::<Float32Type>()
            .iter()
            .flatten()
            .any(|value| !value.is_finite()),
        DataType::Float64 => column
            .as_primitive::<Float64Type>()
            .iter()
            .flatten()
            .any(|value| !value.is_finite()),
        _ => false,
    }
}

/// Returns the schema of rows like these. Fails if they cannot be encoded.
pub(super) fn schema_text(
    format: RecordFormat,
    name: &str,
    rows: &RecordBatch,
) -> Result<String, Error> {
    let schema = to_stored_types(rows).map_err(encoding_error)?.schema();
    match format {
        RecordFormat::Json => RowEncoder::Json
            .encode(rows)
            .map(|_| Forms::Original.json_schema(name, &schema)),
        RecordFormat::Avro => avro_schema(name, &schema).map_err(|error| Error::Invalid {
            reason: format!("{error}; rename it with AS, cast it, or use WITH (format = 'json')"),
        }),
    }
}

/// Returns the key columns of changes, or `None` if the rows have no key.
pub(super) fn key_rows(key: &Key, changes: &Changes) -> Result<Option<RecordBatch>, Error> {
    let rows = match key {
        Key::Append => return Ok(None),
        Key::Columns(columns) => changes.rows.project(columns),
        Key::Row => {
            let mut fields = changes.rows.schema().fields().to_vec();
            let mut columns = changes.rows.columns().to_vec();
            fields.push(Arc::new(Field::new(COPY, DataType::Int64, true)));
            columns.push(Arc::new(Int64Array::from_iter_values(
                changes.copies.iter().map(|copy| i64::from(*copy)),
            )));
            RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)
        }
    };
    rows.map(Some).map_err(encoding_error)
}

/// Casts columns to the types that a reader of the topic gets, so that a lookup encodes the same
/// key as the writer.
fn to_stored_types(rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let mut fields = Vec::new();
    let mut columns = Vec::new();
    for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        let data_type = match field.data_type() {
            DataType::Timestamp(unit, _) => {
                DataType::Timestamp((*unit).max(TimeUnit::Millisecond), Some(UTC.into()))
            }
            DataType::Utf8View | DataType::LargeUtf8 => DataType::Utf8,
            integer if integer.is_integer() => DataType::Int64,
            other => other.clone(),
        };
        columns.push(cast_with_options(
            column,
            &data_type,
            &CastOptions {
                safe: false,
                ..CastOptions::default()
            },
        )?);
        fields.push(field.as_ref().clone().with_data_type(data_type));
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)
}

pub(super) fn encoding_error(error: impl std::fmt::Display) -> Error {
    Error::Invalid {
        reason: format!("the result can't be written as records: {error}"),
    }
}
