//! Encodes Arrow rows with scalar columns as Avro records, and derives their schema. Every field is
//! nullable.

use crate::decimal::shortest;
use crate::{Error, wire};
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType, Decimal128Type, Field, Float32Type, Float64Type, Int64Type, Schema, TimeUnit,
};
use millstream_record::BinaryColumn;
use serde_json::{Value, json};

/// Returns the text of the schema of a record with this name.
///
/// # Errors
/// `Mismatch` if Avro does not allow the name of a column, or if its type is not supported.
pub fn avro_schema(name: &str, schema: &Schema) -> Result<String, Error> {
    let field = |field: &Field| {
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
        Ok(json!({"name": name, "type": ["null", type_of(field)?], "default": null}))
    };
    let fields = schema
        .fields()
        .iter()
        .map(|one| field(one))
        .collect::<Result<Vec<_>, _>>()?;
    Ok(
        json!({"type": "record", "name": name, "namespace": "millstream", "fields": fields})
            .to_string(),
    )
}

/// Appends one value per row, with the prefix of schema `id`.
///
/// # Errors
/// `Mismatch` if the type of a column is not supported.
pub fn encode_avro(id: i32, batch: &RecordBatch, out: &mut BinaryColumn) -> Result<(), Error> {
    let mut columns = Vec::new();
    for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        type_of(field)?;
        columns.push(if column.data_type().is_temporal() {
            cast(column, &DataType::Int64)?
        } else {
            column.clone()
        });
    }
    let mut value = wire::prefix(id).to_vec();
    for row in 0..batch.num_rows() {
        value.truncate(wire::PREFIX_BYTES);
        columns
            .iter()
            .for_each(|column| put(column, row, &mut value));
        out.push(Some(&value));
    }
    Ok(())
}

fn type_of(field: &Field) -> Result<Value, Error> {
    let timestamp =
        |unit: &str| json!({"type": "long", "logicalType": format!("timestamp-{unit}")});
    Ok(match field.data_type() {
        DataType::Boolean => json!("boolean"),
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
            &shortest(column.as_primitive::<Decimal128Type>().value(row)),
            out,
        ),
        _ => put_long(column.as_primitive::<Int64Type>().value(row), out),
    }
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
