//! Encodes Arrow columns in PostgreSQL's text and binary formats. `arrow-pg` is not used for it,
//! because it fails on decimals of more than 28 digits and on the results of `->`, and turns null
//! intervals into zeros.

mod numeric;
pub(crate) mod parameter;
pub(crate) mod types;

use crate::error::{Error, code};
use arrow::array::timezone::Tz;
use arrow::array::{
    Array, ArrayRef, AsArray, IntervalMonthDayNanoArray, ListArray, StringArray,
    Time64MicrosecondArray,
};
use arrow::buffer::NullBuffer;
use arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{
    DataType, Date32Type, FieldRef, Float32Type, Float64Type, Int64Type, IntervalMonthDayNanoType,
    IntervalUnit, Schema, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use arrow::error::ArrowError;
use bytes::{BufMut, BytesMut};
use millstream_schema::{Encoder, FREE_NUMERIC, without_trailing_zeros};
use millstream_sql_dialect::{interval_text, time_text, value_text as text};
use pgwire::api::Type;
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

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

/// One column of a batch, in the Arrow type from which its PostgreSQL type is encoded.
pub(crate) struct Values {
    data_type: Type,
    array: ArrayRef,
    nulls: Option<NullBuffer>,
    /// Elements of all lists, if the type is an array.
    elements: Option<Box<Self>>,
    /// Time zone of the text format; `None` for UTC.
    zone: Option<Tz>,
}

impl Values {
    pub(crate) fn new(field: &FieldRef, array: &ArrayRef, zone: Option<Tz>) -> Result<Self, Error> {
        Self::of_type(types::of_field(field), field, array, zone).map_err(|error| {
            Error::new(
                code::DATA_EXCEPTION,
                format!(
                    "the column {:?} can't be sent: {error}; cast it to text",
                    field.name()
                ),
            )
        })
    }

    fn of_type(
        data_type: Type,
        field: &FieldRef,
        array: &ArrayRef,
        zone: Option<Tz>,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let nulls = array.logical_nulls();
        let mut elements = None;
        let array = match (
            types::list_item(array.data_type()),
            types::element(&data_type),
        ) {
            (Some(item), Some(element)) => {
                let lists = cast(array, &DataType::List(item.clone()))?;
                let items = lists.as_list::<i32>().values();
                elements = Some(Box::new(Self::of_type(element.clone(), item, items, zone)?));
                lists
            }
            _ if array.data_type().is_nested() => {
                Arc::new(Encoder::for_results().texts(field, array.as_ref())?)
            }
            _ => plain_values(array, &data_type)?,
        };
        Ok(Self {
            data_type,
            array,
            nulls,
            elements,
            zone,
        })
    }

    /// Appends the value of a row with its length prefix.
    pub(crate) fn write(
        &self,
        row: usize,
        is_binary: bool,
        out: &mut BytesMut,
    ) -> Result<(), Error> {
        self.put(row, is_binary, out).ok_or_else(|| {
            Error::new(
                code::DATA_EXCEPTION,
                format!(
                    "a value is out of the range of the type {}",
                    self.data_type.name()
                ),
            )
        })
    }

    fn put(&self, row: usize, is_binary: bool, out: &mut BytesMut) -> Option<()> {
        out.put_i32(-1);
        if self.is_null(row) {
            return Some(());
        }
        let start = out.len();
        if is_binary {
            self.binary(row, out)?;
        } else {
            out.put_slice(self.text(row)?.as_bytes());
        }
        let length = i32::try_from(out.len() - start).ok()?;
        out[start - 4..start].copy_from_slice(&length.to_be_bytes());
        Some(())
    }

    fn is_null(&self, row: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row))
    }

    fn text(&self, row: usize) -> Option<Cow<'_, str>> {
        let array = &self.array;
        if let Some(elements) = &self.elements {
            let element = |index| {
                if elements.is_null(index) {
                    Some("NULL".to_owned())
                } else {
                    elements.text(index).map(|one| text::element(&one))
                }
            };
            let texts: Vec<String> = range(array.as_list(), row)?
                .map(element)
                .collect::<Option<_>>()?;
            return Some(format!("{{{}}}", texts.join(",")).into());
        }
        Some(match self.data_type {
            Type::BOOL => if array.as_boolean().value(row) {
                "t"
            } else {
                "f"
            }
            .into(),
            Type::INT2 | Type::INT4 | Type::INT8 => array
                .as_primitive::<Int64Type>()
                .value(row)
                .to_string()
                .into(),
            Type::FLOAT4 => text::float(array.as_primitive::<Float32Type>().value(row), 6).into(),
            Type::FLOAT8 => text::float(array.as_primitive::<Float64Type>().value(row), 15).into(),
            Type::BYTEA => {
                format!("\\x{}", hex::encode(array.as_binary::<i32>().value(row))).into()
            }
            Type::DATE => text::date(array.as_primitive::<Date32Type>().value(row))?.into(),
            Type::TIME => {
                text::time(array.as_primitive::<Time64MicrosecondType>().value(row)).into()
            }
            Type::TIMESTAMP => text::timestamp(self.micros(row))?.into(),
            Type::TIMESTAMPTZ => text::instant(self.micros(row), self.zone)?.into(),
            Type::INTERVAL => {
                text::interval(array.as_primitive::<IntervalMonthDayNanoType>().value(row)).into()
            }
            _ => array.as_string::<i32>().value(row).into(),
        })
    }

    fn binary(&self, row: usize, out: &mut BytesMut) -> Option<()> {
        let array = &self.array;
        if let Some(elements) = &self.elements {
            return elements.binary_array(range(array.as_list(), row)?, out);
        }
        let integer = || array.as_primitive::<Int64Type>().value(row);
        match self.data_type {
            Type::BOOL => out.put_u8(array.as_boolean().value(row).into()),
            Type::INT2 => out.put_i16(integer().try_into().ok()?),
            Type::INT4 => out.put_i32(integer().try_into().ok()?),
            Type::INT8 => out.put_i64(integer()),
            Type::FLOAT4 => out.put_f32(array.as_primitive::<Float32Type>().value(row)),
            Type::FLOAT8 => out.put_f64(array.as_primitive::<Float64Type>().value(row)),
            Type::NUMERIC => numeric::encode(array.as_string::<i32>().value(row), out)?,
            Type::BYTEA => out.put_slice(array.as_binary::<i32>().value(row)),
            Type::DATE => out.put_i32(
                array
                    .as_primitive::<Date32Type>()
                    .value(row)
                    .checked_sub(EPOCH_DAYS)?,
            ),
            Type::TIME => out.put_i64(array.as_primitive::<Time64MicrosecondType>().value(row)),
            Type::TIMESTAMP | Type::TIMESTAMPTZ => {
                out.put_i64(self.micros(row).checked_sub(EPOCH_MICROS)?)
            }
            Type::INTERVAL => {
                let interval = array.as_primitive::<IntervalMonthDayNanoType>().value(row);
                out.put_i64(interval.nanoseconds / 1_000);
                out.put_i32(interval.days);
                out.put_i32(interval.months);
            }
            Type::UUID => {
                let digits = array.as_string::<i32>().value(row).replace('-', "");
                out.put_u128(u128::from_str_radix(&digits, 16).ok()?);
            }
            Type::JSONB => {
                // The version of the format.
                out.put_u8(1);
                out.put_slice(array.as_string::<i32>().value(row).as_bytes());
            }
            _ => out.put_slice(array.as_string::<i32>().value(row).as_bytes()),
        }
        Some(())
    }

    /// Appends the number of dimensions, a flag for nulls, the type, length and first index, and
    /// the elements.
    fn binary_array(&self, mut rows: Range<usize>, out: &mut BytesMut) -> Option<()> {
        out.put_i32((!rows.is_empty()).into());
        out.put_i32(rows.clone().any(|row| self.is_null(row)).into());
        out.put_u32(self.data_type.oid());
        if !rows.is_empty() {
            out.put_i32(rows.len().try_into().ok()?);
            out.put_i32(1);
        }
        rows.try_for_each(|row| self.put(row, true, out))
    }

    fn micros(&self, row: usize) -> i64 {
        self.array
            .as_primitive::<TimestampMicrosecondType>()
            .value(row)
    }
}

/// Converts values to the [`arrow_type`]. A table has its times and intervals as text.
fn plain_values(array: &ArrayRef, data_type: &Type) -> Result<ArrayRef, ArrowError> {
    let is_text = array.data_type().is_string();
    Ok(match *data_type {
        Type::NUMERIC if *array.data_type() == FREE_NUMERIC => {
            let trimmed = |number: &str| Some(without_trailing_zeros(number).to_owned());
            Arc::new(read_texts::<_, StringArray>(array, trimmed)?)
        }
        Type::TIME if is_text => {
            Arc::new(read_texts::<_, Time64MicrosecondArray>(array, parse_time)?)
        }
        Type::INTERVAL if is_text => {
            let parse = |text: &str| parse_interval_month_day_nano(&interval_text(text)?).ok();
            Arc::new(read_texts::<_, IntervalMonthDayNanoArray>(array, parse)?)
        }
        _ => cast(array, &arrow_type(data_type))?,
    })
}

fn read_texts<T, A: FromIterator<Option<T>>>(
    array: &ArrayRef,
    read: fn(&str) -> Option<T>,
) -> Result<A, ArrowError> {
    let value = |text| read(text).ok_or_else(|| ArrowError::ParseError(format!("{text:?}")));
    let texts = cast(array, &DataType::Utf8)?;
    let values = texts.as_string::<i32>().iter();
    values.map(|text| text.map(value).transpose()).collect()
}

/// Returns the microseconds of a time of day. Unlike Arrow's cast, it reads `24:00:00`.
fn parse_time(text: &str) -> Option<i64> {
    let add = |sum: f64, part: &str| Some(sum * 60.0 + part.parse::<f64>().ok()?);
    let seconds = time_text(text)?.split(':').try_fold(0.0, add)?;
    Some((seconds * 1e6).round() as i64)
}

fn cast(array: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    let options = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    cast_with_options(array, to, &options)
}

fn arrow_type(data_type: &Type) -> DataType {
    match *data_type {
        Type::BOOL => DataType::Boolean,
        Type::INT2 | Type::INT4 | Type::INT8 => DataType::Int64,
        Type::FLOAT4 => DataType::Float32,
        Type::FLOAT8 => DataType::Float64,
        Type::BYTEA => DataType::Binary,
        Type::DATE => DataType::Date32,
        Type::TIME => DataType::Time64(TimeUnit::Microsecond),
        Type::TIMESTAMP | Type::TIMESTAMPTZ => DataType::Timestamp(TimeUnit::Microsecond, None),
        Type::INTERVAL => DataType::Interval(IntervalUnit::MonthDayNano),
        _ => DataType::Utf8,
    }
}

fn range(lists: &ListArray, row: usize) -> Option<Range<usize>> {
    let offset = |index: usize| usize::try_from(*lists.value_offsets().get(index)?).ok();
    Some(offset(row)?..offset(row + 1)?)
}
