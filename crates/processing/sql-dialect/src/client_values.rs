//! Columns as PostgreSQL's clients and web pages get them: their types, and their text.

use crate::{Error, Type, interval_text, time_text, value_text as text};
use arrow::array::timezone::Tz;
use arrow::array::{
    Array, ArrayRef, AsArray, IntervalMonthDayNanoArray, StringArray, Time64MicrosecondArray,
};
use arrow::buffer::NullBuffer;
use arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{
    DataType, Date32Type, FieldRef, Float32Type, Float64Type, Int64Type, IntervalMonthDayNanoType,
    IntervalUnit, Time64MicrosecondType, TimeUnit, TimestampMicrosecondType,
};
use arrow::error::ArrowError;
use millstream_schema::{Encoder, FREE_NUMERIC, without_trailing_zeros};
use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

/// One column of a batch, in the Arrow type from which a client's type is encoded.
pub struct ClientValues {
    /// See [`Type::announced`].
    pub kind: Type,
    /// Integers have 64 bits, times count microseconds, and numerics and JSON are text.
    pub array: ArrayRef,
    nulls: Option<NullBuffer>,
    /// Elements of all lists, if the type is an array.
    elements: Option<Box<Self>>,
    /// Time zone of the text; `None` for UTC.
    zone: Option<Tz>,
}

impl Type {
    /// Returns the type that a client sees. Arrays of plain values are arrays, and all other nested
    /// values are `jsonb`.
    #[must_use]
    pub fn announced(&self) -> Self {
        match self {
            Self::Unknown | Self::RecordKey | Self::RecordValue | Self::Captured(_) => Self::Text,
            Self::Array(item)
                if !matches!(**item, Self::Array(_) | Self::Struct(_) | Self::Map(_)) =>
            {
                item.announced().array()
            }
            Self::Array(_) | Self::Struct(_) | Self::Map(_) => Self::Jsonb,
            plain => plain.clone(),
        }
    }

    /// Returns `pg_type.typname` of an announced type, or of the elements of an array.
    #[must_use]
    pub fn catalog_name(&self) -> &'static str {
        match self.innermost() {
            Self::Boolean => "bool",
            Self::SmallInt => "int2",
            Self::Integer => "int4",
            Self::BigInt => "int8",
            Self::Numeric => "numeric",
            Self::Real => "float4",
            Self::Double => "float8",
            Self::Bytea => "bytea",
            Self::Date => "date",
            Self::Time => "time",
            Self::Timestamp => "timestamp",
            Self::TimestampTz => "timestamptz",
            Self::Interval => "interval",
            Self::Json => "json",
            Self::Jsonb => "jsonb",
            Self::Uuid => "uuid",
            _ => "text",
        }
    }
}

impl ClientValues {
    /// # Errors
    /// A value has no form in the announced type.
    pub fn new(field: &FieldRef, array: &ArrayRef, zone: Option<Tz>) -> Result<Self, Error> {
        let values = Self::of_type(Type::of(field).announced(), field, array, zone);
        values.map_err(|error| Error::Invalid {
            reason: format!(
                "the column {:?} can't be sent: {error}; cast it to text",
                field.name()
            ),
        })
    }

    #[must_use]
    pub fn is_null(&self, row: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row))
    }

    /// Returns the elements of all arrays and the range of those in `row`, if the type is an array.
    #[must_use]
    pub fn elements(&self, row: usize) -> Option<(&Self, Range<usize>)> {
        let elements = self.elements.as_deref()?;
        let offsets = self.array.as_list::<i32>().value_offsets();
        Some((elements, offsets[row] as usize..offsets[row + 1] as usize))
    }

    /// Returns the text of a value that is not null, or `None` if it is out of its type's range.
    #[must_use]
    pub fn text(&self, row: usize) -> Option<Cow<'_, str>> {
        let array = &self.array;
        if let Some((elements, rows)) = self.elements(row) {
            let element = |index| {
                if elements.is_null(index) {
                    Some("NULL".to_owned())
                } else {
                    elements.text(index).map(|one| text::element(&one))
                }
            };
            let texts: Vec<String> = rows.map(element).collect::<Option<_>>()?;
            return Some(format!("{{{}}}", texts.join(",")).into());
        }
        Some(match self.kind {
            Type::Boolean if array.as_boolean().value(row) => "t".into(),
            Type::Boolean => "f".into(),
            Type::SmallInt | Type::Integer | Type::BigInt => array
                .as_primitive::<Int64Type>()
                .value(row)
                .to_string()
                .into(),
            Type::Real => text::float(array.as_primitive::<Float32Type>().value(row), 6).into(),
            Type::Double => text::float(array.as_primitive::<Float64Type>().value(row), 15).into(),
            Type::Bytea => {
                format!("\\x{}", hex::encode(array.as_binary::<i32>().value(row))).into()
            }
            Type::Date => text::date(array.as_primitive::<Date32Type>().value(row))?.into(),
            Type::Time => {
                text::time(array.as_primitive::<Time64MicrosecondType>().value(row)).into()
            }
            Type::Timestamp => text::timestamp(self.micros(row))?.into(),
            Type::TimestampTz => text::instant(self.micros(row), self.zone)?.into(),
            Type::Interval => {
                text::interval(array.as_primitive::<IntervalMonthDayNanoType>().value(row)).into()
            }
            _ => array.as_string::<i32>().value(row).into(),
        })
    }

    /// Returns the value of a timestamp.
    #[must_use]
    pub fn micros(&self, row: usize) -> i64 {
        self.array
            .as_primitive::<TimestampMicrosecondType>()
            .value(row)
    }

    fn of_type(
        kind: Type,
        field: &FieldRef,
        array: &ArrayRef,
        zone: Option<Tz>,
    ) -> Result<Self, Box<dyn std::error::Error>> {
        use DataType::{FixedSizeList, LargeList, List};
        let nulls = array.logical_nulls();
        let mut elements = None;
        let array = match (array.data_type(), kind.element()) {
            (List(item) | LargeList(item) | FixedSizeList(item, _), Some(element)) => {
                let lists = cast(array, &List(item.clone()))?;
                let items = lists.as_list::<i32>().values();
                elements = Some(Box::new(Self::of_type(element.clone(), item, items, zone)?));
                lists
            }
            _ if array.data_type().is_nested() => {
                Arc::new(Encoder::for_results().texts(field, array.as_ref())?)
            }
            _ => plain_values(array, &kind)?,
        };
        Ok(Self {
            kind,
            array,
            nulls,
            elements,
            zone,
        })
    }
}

/// Converts values to the [`arrow_type`]. A table has its times and intervals as text.
fn plain_values(array: &ArrayRef, kind: &Type) -> Result<ArrayRef, ArrowError> {
    let is_text = array.data_type().is_string();
    Ok(match kind {
        Type::Numeric if *array.data_type() == FREE_NUMERIC => {
            let trimmed = |number: &str| Some(without_trailing_zeros(number).to_owned());
            Arc::new(read_texts::<_, StringArray>(array, trimmed)?)
        }
        Type::Time if is_text => {
            Arc::new(read_texts::<_, Time64MicrosecondArray>(array, parse_time)?)
        }
        Type::Interval if is_text => {
            let parse = |text: &str| parse_interval_month_day_nano(&interval_text(text)?).ok();
            Arc::new(read_texts::<_, IntervalMonthDayNanoArray>(array, parse)?)
        }
        _ => cast(array, &arrow_type(kind))?,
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

fn arrow_type(kind: &Type) -> DataType {
    match kind {
        Type::Boolean => DataType::Boolean,
        Type::SmallInt | Type::Integer | Type::BigInt => DataType::Int64,
        Type::Real => DataType::Float32,
        Type::Double => DataType::Float64,
        Type::Bytea => DataType::Binary,
        Type::Date => DataType::Date32,
        Type::Time => DataType::Time64(TimeUnit::Microsecond),
        Type::Timestamp | Type::TimestampTz => DataType::Timestamp(TimeUnit::Microsecond, None),
        Type::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
        _ => DataType::Utf8,
    }
}
