//! Encodes Arrow rows as Avro records, and derives their schema. Every field and item is nullable.

use crate::decimal::shortest;
use crate::{Comparison, Error, keyword, wire};
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Decimal128Type, Field, Fields, Float32Type,
    Float64Type, Int32Type, Int64Type, Schema, Time32MillisecondType, Time64MicrosecondType,
    Time64NanosecondType, TimeUnit, TimestampMicrosecondType, TimestampMillisecondType,
    TimestampNanosecondType,
};
use millstream_record::BinaryColumn;
use serde_json::{Value, json};

/// Returns the text of the schema of a record with this name.
///
/// # Errors
/// `Mismatch` if Avro does not allow the name of a column, or if its type is not supported.
pub fn avro_schema(name: &str, schema: &Schema) -> Result<String, Error> {
    Ok(record(name, schema.fields(), &mut 0)?.to_string())
}

/// Appends one value per row, with the prefix of schema `id`.
///
/// # Errors
/// `Mismatch` if the type of a column is not supported.
pub fn encode_avro(id: i32, batch: &RecordBatch, out: &mut BinaryColumn) -> Result<(), Error> {
    for field in batch.schema_ref().fields() {
        type_of(field, &mut 0)?;
    }
    let mut value = wire::prefix(id).to_vec();
    for row in 0..batch.num_rows() {
        value.truncate(wire::PREFIX_BYTES);
        batch
            .columns()
            .iter()
            .for_each(|column| put(column, row, &mut value));
        out.push(Some(&value));
    }
    Ok(())
}

/// Returns the schema of a record. `nested` counts the records within it, which need unique names.
fn record(name: &str, fields: &Fields, nested: &mut usize) -> Result<Value, Error> {
    let mut field = |field: &Field| {
        let name = field.name();
        let is_letter = |letter: char| letter.is_ascii_alphabetic() || letter == '_';
        if !name.starts_with(is_letter)
            || !name
                .chars()
                .all(|letter| is_letter(letter) || letter.is_ascii_digit())
        {
            let reason = format!(
                "the column {name:?} has no valid Avro name: use letters, digits and underscores"
            );
            return Err(Error::Mismatch { reason });
        }
        let mut entry =
            json!({"name": name, "type": ["null", type_of(field, nested)?], "default": null});
        if let Some(comparison) = Comparison::of(field) {
            entry[Comparison::KEYWORD] = json!(comparison.name());
        }
        if let Some(kind) = field.metadata().get(keyword::TYPE) {
            entry[keyword::TYPE] = json!(kind);
        }
        Ok(entry)
    };
    let fields = fields
        .iter()
        .map(|one| field(one))
        .collect::<Result<Vec<_>, _>>()?;
    Ok(json!({"type": "record", "name": name, "namespace": "millstream", "fields": fields}))
}

fn type_of(field: &Field, nested: &mut usize) -> Result<Value, Error> {
    let is_local = matches!(field.data_type(), DataType::Timestamp(_, None));
    let zone = if is_local { "local-" } else { "" };
    let timestamp =
        |unit: &str| json!({"type": "long", "logicalType": format!("{zone}timestamp-{unit}")});
    Ok(match field.data_type() {
        DataType::Boolean => json!("boolean"),
        DataType::Int32 => json!("int"),
        DataType::Int64 => json!("long"),
        DataType::Float32 => json!("float"),
        DataType::Float64 => json!("double"),
        DataType::Utf8 => json!("string"),
        DataType::Binary => json!("bytes"),
        DataType::Date32 => json!({"type": "int", "logicalType": "date"}),
        DataType::Timestamp(TimeUnit::Millisecond, _) => timestamp("millis"),
        DataType::Timestamp(TimeUnit::Microsecond, _) => timestamp("micros"),
        DataType::Timestamp(TimeUnit::Nanosecond, _) => timestamp("nanos"),
        DataType::Decimal128(precision, scale @ 0..) => {
            json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
        }
        DataType::Time32(TimeUnit::Millisecond) => {
            json!({"type": "int", "logicalType": "time-millis"})
        }
        DataType::Time64(_) => json!({"type": "long", "logicalType": "time-micros"}),
        DataType::List(item) => {
            let item = item.as_ref().clone().with_name(field.name());
            json!({"type": "array", "items": ["null", type_of(&item, nested)?]})
        }
        DataType::Struct(fields) => {
            *nested += 1;
            record(&format!("_nested{nested}"), fields, nested)?
        }
        other => {
            let reason = format!(
                "the column {:?} has the type {other}, which is not written as Avro",
                field.name()
            );
            return Err(Error::Mismatch { reason });
        }
    })
}

/// Appends the branch of the union with null, then the value.
fn put(column: &dyn Array, row: usize, out: &mut Vec<u8>) {
    put_long(i64::from(column.is_valid(row)), out);
    match column.data_type() {
        _ if column.is_null(row) => {}
        DataType::Boolean => out.push(u8::from(column.as_boolean().value(row))),
        DataType::Float32 => out.extend(
            column
                .as_primitive::<Float32Type>()
                .value(row)
                .to_le_bytes(),
        ),
        DataType::Float64 => out.extend(
            column
                .as_primitive::<Float64Type>()
                .value(row)
                .to_le_bytes(),
        ),
        DataType::Utf8 => put_bytes(column.as_string::<i32>().value(row).as_bytes(), out),
        DataType::Binary => put_bytes(column.as_binary::<i32>().value(row), out),
        DataType::Decimal128(..) => put_bytes(
            &shortest(
                &column
                    .as_primitive::<Decimal128Type>()
                    .value(row)
                    .to_be_bytes(),
            ),
            out,
        ),
        DataType::List(_) => {
            let items = column.as_list::<i32>().value(row);
            if !items.is_empty() {
                put_long(i64::try_from(items.len()).unwrap_or(i64::MAX), out);
                (0..items.len()).for_each(|item| put(&items, item, out));
            }
            put_long(0, out);
        }
        DataType::Struct(_) => {
            let fields = column.as_struct().columns();
            fields.iter().for_each(|field| put(field, row, out));
        }
        _ => put_long(integer(column, row), out),
    }
}

/// Returns a value that Avro writes as an int or a long.
fn integer(column: &dyn Array, row: usize) -> i64 {
    use TimeUnit::{Microsecond, Millisecond, Nanosecond};
    match column.data_type() {
        DataType::Int32 => value::<Int32Type>(column, row).into(),
        DataType::Date32 => value::<Date32Type>(column, row).into(),
        DataType::Time32(_) => value::<Time32MillisecondType>(column, row).into(),
        // Avro has no time of day in nanoseconds.
        DataType::Time64(Nanosecond) => value::<Time64NanosecondType>(column, row) / 1000,
        DataType::Time64(_) => value::<Time64MicrosecondType>(column, row),
        DataType::Timestamp(Millisecond, _) => value::<TimestampMillisecondType>(column, row),
        DataType::Timestamp(Microsecond, _) => value::<TimestampMicrosecondType>(column, row),
        DataType::Timestamp(..) => value::<TimestampNanosecondType>(column, row),
        _ => value::<Int64Type>(column, row),
    }
}

fn value<T: ArrowPrimitiveType>(column: &dyn Array, row: usize) -> T::Native {
    column.as_primitive::<T>().value(row)
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_long(i64::try_from(bytes.len()).unwrap_or(i64::MAX), out);
    out.extend_from_slice(bytes);
}

/// Appends a variable-length zig-zag number.
pub(crate) fn put_long(value: i64, out: &mut Vec<u8>) {
    let mut bits = ((value << 1) ^ (value >> 63)) as u64;
    while bits > 0x7f {
        out.push((bits & 0x7f) as u8 | 0x80);
        bits >>= 7;
    }
    out.push(bits as u8);
}

#[cfg(test)]
mod tests {
    use super::*;
    use apache_avro::reader::datum::GenericDatumReader;
    use arrow::array::{ArrayRef, Int32Array, ListArray, StructArray, Time64NanosecondArray};
    use std::sync::Arc;

    #[test]
    fn another_library_reads_times_lists_and_structs() {
        let days = [Some(vec![Some(3), None]), Some(vec![]), None];
        let days: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Date32Type, _, _>(days));
        let x: ArrayRef = Arc::new(Int32Array::from(vec![Some(-1), None, Some(2)]));
        let point: ArrayRef = Arc::new(StructArray::try_from(vec![("x", x)]).unwrap());
        let at: ArrayRef = Arc::new(Time64NanosecondArray::from(vec![7_000, 0, 1_000]));
        let columns = [
            ("days", days),
            ("a", point.clone()),
            ("b", point),
            ("at", at),
        ];
        let batch = RecordBatch::try_from_iter(columns).unwrap();
        let schema = avro_schema("row", &batch.schema()).unwrap();
        let schema = apache_avro::Schema::parse_str(&schema).unwrap();
        let reader = GenericDatumReader::builder(&schema).build().unwrap();
        let mut values = BinaryColumn::new();
        encode_avro(1, &batch, &mut values).unwrap();
        let read = |value: &[u8]| {
            let row = reader.read_value(&mut wire::split(value).payload).unwrap();
            Value::try_from(row).unwrap()
        };
        let row = |days: Value, x: Value, at: i64| json!({"days": days, "a": {"x": x}, "b": {"x": x}, "at": at});
        assert_eq!(
            values.iter().flatten().map(read).collect::<Vec<_>>(),
            [
                row(json!([3, null]), json!(-1), 7),
                row(json!([]), Value::Null, 0),
                row(Value::Null, json!(2), 1)
            ]
        );
    }
}
