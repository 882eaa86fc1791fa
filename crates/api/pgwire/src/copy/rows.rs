//! Converts the values of `COPY FROM` to columns. Most stay text, which the topic's writer casts.

use super::decode::Row;
use super::malformed;
use crate::error::Error;
use crate::values::{parameter, types};
use arrow::array::{
    ArrayRef, BinaryArray, ListBuilder, RecordBatch, StringArray, StringBuilder,
    TimestampMicrosecondArray, TimestampMicrosecondBuilder,
};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, FieldRef};
use millstream_schema::UTC;
use millstream_sql::parse_instant;
use millstream_sql_dialect::wall_clock_text;
use postgres_types::Type;
use serde_json::Value;
use std::sync::Arc;

/// Converts rows with one value per field, which follow `rows_before` others. Times without an
/// offset are in `zone`.
pub(crate) fn batch(
    fields: &[FieldRef],
    (rows, rows_before): (&[Row], usize),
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
        let convert = |rows: &[Row]| {
            let values: Option<Vec<Value>> = rows.iter().map(decode).collect();
            values
                .ok_or_else(|| "it can't be decoded".to_owned())
                .and_then(|values| column(field, &data_type, &values, zone))
        };
        let column = convert(rows).map_err(|reason| {
            let mut singles = rows.chunks(1).enumerate();
            let (row, reason) = singles
                .find_map(|(row, one)| Some((row, convert(one).err()?)))
                .unwrap_or((0, reason));
            let expected = types::sql_name(&data_type, -1);
            malformed(&format!(
                "row {}: the column {:?} does not have the type {expected} ({reason})",
                rows_before + row + 1,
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
    let instant = |value: &Value| {
        let parsed = value.as_str().map(|text| parse_instant(text.trim(), zone));
        parsed.transpose().map_err(|error| error.to_string())
    };
    if *data_type == Type::TIMESTAMPTZ_ARRAY {
        let mut lists = ListBuilder::new(TimestampMicrosecondBuilder::new().with_timezone(UTC));
        for value in values {
            for item in value.as_array().into_iter().flatten() {
                lists.values().append_option(instant(item)?);
            }
            lists.append(value.is_array());
        }
        return cast(Arc::new(lists.finish()), field.data_type());
    }
    if types::element(data_type).is_some() {
        let spelled = |item: &Value| match *data_type {
            Type::DATE_ARRAY | Type::TIMESTAMP_ARRAY => item.as_str().map(wall_clock_text),
            _ => item.as_str().map(str::to_owned),
        };
        let mut lists = ListBuilder::new(StringBuilder::new());
        for value in values {
            let items = value.as_array();
            lists.append_option(items.map(|items| items.iter().map(spelled)));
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
        Type::TIMESTAMPTZ => {
            let times: TimestampMicrosecondArray =
                values.iter().map(instant).collect::<Result<_, _>>()?;
            Ok(Arc::new(times.with_timezone(UTC)))
        }
        // pandas writes the integers of a column with nulls as `1.0`.
        Type::INT2 | Type::INT4 | Type::INT8 => {
            let whole = texts.map(|text| text.map(|text| text.strip_suffix(".0").unwrap_or(text)));
            Ok(Arc::new(whole.collect::<StringArray>()))
        }
        _ => Ok(Arc::new(texts.collect::<StringArray>())),
    }
}
