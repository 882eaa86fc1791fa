//! Encodes Arrow columns in PostgreSQL's text and binary formats. `arrow-pg` is not used for it,
//! because it fails on decimals of more than 28 digits and on the results of `->`, and turns null
//! intervals into zeros.

mod numeric;
pub(crate) mod parameter;
pub(crate) mod types;

use crate::error::{Error, code};
use arrow::array::timezone::Tz;
use arrow::array::{ArrayRef, AsArray};
use arrow::datatypes::{
    Date32Type, FieldRef, Float32Type, Float64Type, Int64Type, IntervalMonthDayNanoType, Schema,
    Time64MicrosecondType,
};
use bytes::{BufMut, BytesMut};
use millstream_sql_dialect::{ClientValues, Type as SqlType, value_text as text};
use postgres_types::Type;
use std::ops::Range;

/// Days from the Unix epoch to PostgreSQL's epoch, 2000-01-01.
const EPOCH_DAYS: i32 = 10_957;
const EPOCH_MICROS: i64 = EPOCH_DAYS as i64 * 86_400_000_000;

/// A column as a client sees it.
#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) data_type: Type,
    /// Precision and scale of a numeric, or -1.
    pub(crate) modifier: i32,
}

impl Column {
    pub(crate) fn all(schema: &Schema) -> Vec<Self> {
        let column = |field: &FieldRef| Self {
            name: field.name().clone(),
            data_type: types::of_field(field),
            modifier: types::modifier(field.data_type()),
        };
        schema.fields().iter().map(column).collect()
    }
}

/// One column of a batch.
pub(crate) struct Values(ClientValues);

impl Values {
    pub(crate) fn new(field: &FieldRef, array: &ArrayRef, zone: Option<Tz>) -> Result<Self, Error> {
        let values = ClientValues::new(field, array, zone).map(Self);
        values.map_err(|error| Error::new(code::DATA_EXCEPTION, error.to_string()))
    }

    /// Appends the value of a row with its length prefix.
    pub(crate) fn write(
        &self,
        row: usize,
        is_binary: bool,
        out: &mut BytesMut,
    ) -> Result<(), Error> {
        put(&self.0, row, is_binary, out).ok_or_else(|| {
            Error::new(
                code::DATA_EXCEPTION,
                format!(
                    "a value is out of the range of the type {}",
                    types::of_announced(&self.0.kind).name()
                ),
            )
        })
    }
}

fn put(values: &ClientValues, row: usize, is_binary: bool, out: &mut BytesMut) -> Option<()> {
    out.put_i32(-1);
    if values.is_null(row) {
        return Some(());
    }
    let start = out.len();
    if is_binary {
        binary(values, row, out)?;
    } else {
        out.put_slice(values.text(row)?.as_bytes());
    }
    let length = i32::try_from(out.len() - start).ok()?;
    out[start - 4..start].copy_from_slice(&length.to_be_bytes());
    Some(())
}

fn binary(values: &ClientValues, row: usize, out: &mut BytesMut) -> Option<()> {
    use SqlType as T;
    let array = &values.array;
    if let Some((elements, rows)) = values.elements(row) {
        return binary_array(elements, rows, out);
    }
    let integer = || array.as_primitive::<Int64Type>().value(row);
    match values.kind {
        T::Boolean => out.put_u8(array.as_boolean().value(row).into()),
        T::SmallInt => out.put_i16(integer().try_into().ok()?),
        T::Integer => out.put_i32(integer().try_into().ok()?),
        T::BigInt => out.put_i64(integer()),
        T::Real => out.put_f32(array.as_primitive::<Float32Type>().value(row)),
        T::Double => out.put_f64(array.as_primitive::<Float64Type>().value(row)),
        T::Numeric => numeric::encode(array.as_string::<i32>().value(row), out)?,
        T::Bytea => out.put_slice(array.as_binary::<i32>().value(row)),
        T::Date => out.put_i32(
            array
                .as_primitive::<Date32Type>()
                .value(row)
                .checked_sub(EPOCH_DAYS)?,
        ),
        T::Time => out.put_i64(array.as_primitive::<Time64MicrosecondType>().value(row)),
        T::Timestamp | T::TimestampTz => out.put_i64(values.micros(row).checked_sub(EPOCH_MICROS)?),
        T::Interval => {
            let interval = array.as_primitive::<IntervalMonthDayNanoType>().value(row);
            out.put_i64(interval.nanoseconds / 1_000);
            out.put_i32(interval.days);
            out.put_i32(interval.months);
        }
        T::Uuid => {
            let digits = array.as_string::<i32>().value(row).replace('-', "");
            out.put_u128(u128::from_str_radix(&digits, 16).ok()?);
        }
        T::Jsonb => {
            // The version of the format.
            out.put_u8(1);
            out.put_slice(array.as_string::<i32>().value(row).as_bytes());
        }
        _ => out.put_slice(array.as_string::<i32>().value(row).as_bytes()),
    }
    Some(())
}

/// Appends the number of dimensions, a flag for nulls, the type, length and first index, and the
/// elements.
fn binary_array(elements: &ClientValues, mut rows: Range<usize>, out: &mut BytesMut) -> Option<()> {
    out.put_i32((!rows.is_empty()).into());
    out.put_i32(rows.clone().any(|row| elements.is_null(row)).into());
    out.put_u32(types::of_announced(&elements.kind).oid());
    if !rows.is_empty() {
        out.put_i32(rows.len().try_into().ok()?);
        out.put_i32(1);
    }
    rows.try_for_each(|row| put(elements, row, true, out))
}
