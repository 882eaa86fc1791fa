//! Converts the values of `COPY FROM` to columns. Most stay text, which the topic's writer casts.

use super::decode::Row;
use super::malformed;
use crate::error::Error;
use crate::values::{parameter, types};
use arrow::array::{ArrayRef, BinaryArray, ListBuilder, RecordBatch, StringArray, StringBuilder};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, FieldRef, TimeUnit};
use pgwire::api::Type;
use serde_json::Value;
use std::sync::Arc;

/// Converts rows with one value per field. Times without an offset are in `zone`.
pub(crate) fn batch(
    fields: &[FieldRef],
    rows: &[Row],
    is_binary: bool,
    zone: &str,
) -> Result<RecordBatch, Error> {
    let mut columns = Vec::new();
    for (index, field) in fields.iter().enumerate() {
        let data_type = types::of_field(field);
        let decode = |row: &Row| match &row[index] {
            Some(bytes) => parameter::value(&data_type, bytes, is_binary),
            None => Some(Value::Null),
        };
        let values: Option<Vec<Value>> = rows.iter().map(decode).collect();
        let column = values
            .ok_or_else(|| "it can't be decoded".to_owned())
            .and_then(|values| column(field, &data_type, &values, zone));
        let column = column.map_err(|reason| {
            let expected = types::sql_name(&data_type, -1);
            malformed(&format!(
                "a value of the column {:?} does not have the type {expected} ({reason})",
                field.name()
            ))
        })?;
        columns.push((field.name(), column));
    }
    RecordBatch::try_from_iter(columns).map_err(|error| malformed(&error.to_string()))
}

fn column(
    field: &FieldRef,
    data_type: &Type,
    values: &[Value],
    zone: &str,
) -> Result<ArrayRef, String> {
    let strict = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    let cast = |array: ArrayRef, to: &DataType| {
        cast_with_options(&array, to, &strict).map_err(|error| error.to_string())
    };
    if types::element(data_type).is_some() {
        let mut lists = ListBuilder::new(StringBuilder::new());
        for value in values {
            lists.append_option(
                value
                    .as_array()
                    .map(|items| items.iter().map(Value::as_str)),
            );
        }
        return cast(Arc::new(lists.finish()), field.data_type());
    }
    let texts = values.iter().map(Value::as_str);
    match *data_type {
        Type::BYTEA => Ok(Arc::new(
            texts
                .map(|digits| hex::decode(digits?).ok())
                .collect::<BinaryArray>(),
        )),
        Type::TIMESTAMPTZ => cast(
            Arc::new(texts.collect::<StringArray>()),
            &DataType::Timestamp(TimeUnit::Microsecond, Some(zone.into())),
        ),
        _ => Ok(Arc::new(texts.collect::<StringArray>())),
    }
}
