//! Encodes the rows of a view as the keys and values of records.

use super::options::RecordFormat;
use crate::{Error, Meaning, StreamSpec};
use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, RecordBatchOptions};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Field, FieldRef, Float32Type, Float64Type, Schema, TimeUnit};
use arrow::error::ArrowError;
use millstream_dataflow::{Changes, Key};
use millstream_record::BinaryColumn;
use millstream_schema::{
    ColumnType, Encoder, JSON_TEXT, UTC, avro_schema, encode_avro, json_schema,
};
use std::sync::Arc;

/// Last key column of a view without unique columns. It numbers equal rows.
pub(crate) const COPY: &str = "_copy";

/// Encoder for the keys or the values of a topic.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RowEncoder {
    /// Id of the schema, if it is Avro.
    avro_id: Option<i32>,
    meaning: Meaning,
}

impl RowEncoder {
    pub(crate) const JSON: Self = Self {
        avro_id: None,
        meaning: Meaning::FIRST,
    };

    pub(crate) fn of(spec: &StreamSpec, subject: &str) -> Self {
        let avro = spec
            .view
            .as_ref()
            .filter(|view| view.format == RecordFormat::Avro);
        Self {
            avro_id: avro.and_then(|view| view.schema_ids.get(subject).copied()),
            meaning: spec.semantics.meaning,
        }
    }

    pub(crate) fn encode(self, rows: &RecordBatch) -> Result<BinaryColumn, Error> {
        let rows = to_stored_types(rows, self.meaning).map_err(encoding_error)?;
        let mut values = BinaryColumn::new();
        let encoded = match self.avro_id {
            None => json_encoder(self.meaning).encode(&rows, &mut values),
            Some(id) => encode_avro(id, &rows, &mut values),
        };
        encoded.map(|()| values).map_err(encoding_error)
    }

    /// Encodes keys. It refuses a float that has the JSON of another value, because their rows
    /// would overwrite each other.
    pub(crate) fn encode_keys(self, keys: &RecordBatch) -> Result<BinaryColumn, Error> {
        if self.avro_id.is_none()
            && let Some(at) = keys.columns().iter().position(has_negative_nan)
        {
            return Err(encoding_error(format!(
                "the key column {:?} has a NaN with a sign, which JSON lacks; exclude it with WHERE, or use WITH (format = 'avro')",
                keys.schema_ref().field(at).name()
            )));
        }
        self.encode(keys)
    }
}

/// Returns the encoder of the records of a stream or view with this version of meaning.
pub(crate) fn json_encoder(meaning: Meaning) -> Encoder {
    if meaning <= Meaning::OF_0_1 {
        Encoder::for_results()
    } else {
        Encoder::with_json_nulls(meaning >= Meaning::TABLES)
    }
}

fn has_negative_nan(column: &ArrayRef) -> bool {
    match column.data_type() {
        DataType::Float32 => column
            .as_primitive::<Float32Type>()
            .iter()
            .flatten()
            .any(|value| value.is_nan() && value.is_sign_negative()),
        DataType::Float64 => column
            .as_primitive::<Float64Type>()
            .iter()
            .flatten()
            .any(|value| value.is_nan() && value.is_sign_negative()),
        _ => false,
    }
}

/// Returns the schema of rows like these. Fails if they cannot be encoded.
pub(crate) fn schema_text(
    format: RecordFormat,
    name: &str,
    rows: &RecordBatch,
) -> Result<String, Error> {
    let schema = to_stored_types(rows, Meaning::FIRST)
        .map_err(encoding_error)?
        .schema();
    match format {
        RecordFormat::Json => RowEncoder::JSON
            .encode(rows)
            .map(|_| json_schema(name, &schema)),
        RecordFormat::Avro => {
            avro_schema(name, &with_json_strings(&schema)).map_err(|error| Error::Invalid {
                reason: format!(
                    "{error}; rename it with AS, cast it, or use WITH (format = 'json')"
                ),
            })
        }
    }
}

/// Names the type of columns with JSON text, which Avro stores as strings.
fn with_json_strings(schema: &Schema) -> Schema {
    let column = |field: &FieldRef| {
        let mut field = field.as_ref().clone();
        match field.metadata_mut().remove(JSON_TEXT) {
            Some(_) => ColumnType::Json.mark(field),
            None => field,
        }
    };
    Schema::new(Vec::from_iter(schema.fields().iter().map(column)))
}

/// Returns the key columns of changes, or `None` if the rows have no key.
pub(crate) fn key_rows(key: &Key, changes: &Changes) -> Result<Option<RecordBatch>, Error> {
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

/// Casts columns to the types that a reader of the topic gets. 0.1 wrote all timestamps with a zone.
fn to_stored_types(rows: &RecordBatch, meaning: Meaning) -> Result<RecordBatch, ArrowError> {
    let mut fields = Vec::new();
    let mut columns = Vec::new();
    for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        let data_type = match field.data_type() {
            DataType::Timestamp(unit, zone) => DataType::Timestamp(
                (*unit).max(TimeUnit::Millisecond),
                (zone.is_some() || meaning <= Meaning::OF_0_1).then(|| UTC.into()),
            ),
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
        let stored = field.as_ref().clone().with_data_type(data_type);
        fields.push(ColumnType::of(field).mark(stored));
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)
}

pub(crate) fn encoding_error(error: impl std::fmt::Display) -> Error {
    Error::Invalid {
        reason: format!("the result can't be written as records: {error}"),
    }
}
