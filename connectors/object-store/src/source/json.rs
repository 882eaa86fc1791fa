//! Writes the rows of Parquet as JSON without changing a value. Arrow's own writer turns NaN into
//! null and a time outside the calendar into an error text, and its reader wraps `INT96` around and
//! drops the months of an interval.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::buffer::ScalarBuffer;
use arrow::datatypes::{DataType, Decimal128Type, Decimal256Type, Field, TimeUnit};
use arrow::util::display::{ArrayFormatter, FormatOptions};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Buf;
use chrono::DateTime;
use millstream_schema::JSON_TEXT;
use parquet::basic::{ConvertedType, Type as Physical};
use parquet::errors::ParquetError;
use parquet::schema::types::{Type, TypePtr};
use serde::de::IgnoredAny;
use std::fmt::{self, Write};
use std::sync::Arc;

const NANOSECONDS: i128 = 1_000_000_000;
const JULIAN_DAY_OF_EPOCH: i128 = 2_440_588;

/// Appends the value with an index. After an error the text is still JSON, with null for the value.
pub(super) type Writer<'a> = Box<dyn Fn(usize, &mut Vec<u8>) -> Result<(), String> + 'a>;

/// Returns a schema in which `INT96` and intervals are their 12 bytes.
pub(super) fn with_raw_times(kind: &TypePtr) -> Result<TypePtr, ParquetError> {
    let info = kind.get_basic_info();
    if kind.is_group() {
        let fields = kind.get_fields().iter().map(with_raw_times);
        return Ok(Arc::new(Type::GroupType {
            basic_info: info.clone(),
            fields: fields.collect::<Result<_, _>>()?,
        }));
    }
    if kind.get_physical_type() != Physical::INT96
        && info.converted_type() != ConvertedType::INTERVAL
    {
        return Ok(kind.clone());
    }
    let raw = Type::primitive_type_builder(info.name(), Physical::FIXED_LEN_BYTE_ARRAY);
    Ok(Arc::new(
        raw.with_length(12)
            .with_repetition(info.repetition())
            .build()?,
    ))
}

/// Returns the name as JSON and the writer of each column. `fields` have the logical types, and
/// `is_untyped` asks for the forms of release 0.1.0.
pub(super) fn members<'a, 'f>(
    fields: impl IntoIterator<Item = &'f Field>,
    columns: &'a [ArrayRef],
    is_untyped: bool,
) -> Result<Vec<(String, Writer<'a>)>, String> {
    let mut members = Vec::new();
    for (field, column) in fields.into_iter().zip(columns) {
        let name = serde_json::Value::from(field.name().as_str()).to_string();
        let place = format!("column {name}: ");
        let explain = move |why: String| format!("{place}{why}");
        let write = value(column.as_ref(), field, is_untyped).map_err(&explain)?;
        let write: Writer<'a> = Box::new(move |row, out| write(row, out).map_err(&explain));
        members.push((name, write));
    }
    Ok(members)
}

pub(super) fn object(
    members: &[(String, Writer<'_>)],
    row: usize,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    sequence(*b"{}", members.iter(), out, |(name, write), out| {
        out.extend_from_slice(name.as_bytes());
        out.push(b':');
        write(row, out)
    })
}

fn value<'a>(array: &'a dyn Array, field: &Field, is_untyped: bool) -> Result<Writer<'a>, String> {
    let write: Writer<'a> = match field.data_type() {
        DataType::Struct(fields) => {
            let fields = fields.iter().map(|field| &**field);
            let members = members(fields, array.as_struct().columns(), is_untyped)?;
            Box::new(move |row, out| object(&members, row, out))
        }
        DataType::List(item) => {
            let lists = array.as_list::<i32>();
            let item = value(lists.values().as_ref(), item, is_untyped)?;
            Box::new(move |row, out| {
                sequence(*b"[]", items(lists.value_offsets(), row), out, &item)
            })
        }
        DataType::Map(entries, _) => {
            let DataType::Struct(pair) = entries.data_type() else {
                return Err("it is a map without keys".to_owned());
            };
            let maps = array.as_map();
            let key = value(maps.keys().as_ref(), &pair[0], is_untyped)?;
            let item = value(maps.values().as_ref(), &pair[1], is_untyped)?;
            Box::new(move |row, out| {
                sequence(*b"{}", items(maps.value_offsets(), row), out, |at, out| {
                    let start = out.len();
                    let written = key(at, out);
                    if out.get(start) != Some(&b'"') {
                        let name = out.split_off(start);
                        string(&String::from_utf8_lossy(&name), out)?;
                    }
                    out.push(b':');
                    written.and(item(at, out))
                })
            })
        }
        _ => {
            let write = scalar(array, field, is_untyped)?;
            let is_time = field.data_type().is_temporal() && !is_untyped;
            Box::new(move |row, out| {
                let start = out.len();
                write(row, out).inspect_err(|_| {
                    out.truncate(start);
                    out.extend_from_slice(b"null");
                })?;
                // The fraction of a second has no zeros at its end.
                while is_time
                    && out[start..].contains(&b'.')
                    && let Some(last) = out.iter().rposition(u8::is_ascii_digit)
                    && out[last] == b'0'
                {
                    out.remove(last);
                }
                Ok(())
            })
        }
    };
    let nulls = array.logical_nulls();
    Ok(Box::new(move |row, out| {
        if nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
            return text(format_args!("null"), out);
        }
        write(row, out)
    }))
}

fn scalar<'a>(array: &'a dyn Array, field: &Field, is_untyped: bool) -> Result<Writer<'a>, String> {
    let write: Writer<'a> = match (array.data_type(), field.data_type()) {
        (DataType::Utf8, _) => {
            let is_json = field.metadata().contains_key(JSON_TEXT);
            let texts = array.as_string::<i32>();
            Box::new(move |row, out| match texts.value(row) {
                json if is_json && serde_json::from_str::<IgnoredAny>(json).is_ok() => {
                    text(format_args!("{json}"), out)
                }
                other => string(other, out),
            })
        }
        (DataType::Binary, DataType::Utf8) => Box::new(move |row, out| {
            let name = std::str::from_utf8(array.as_binary::<i32>().value(row));
            string(name.map_err(|_| "it is not UTF-8")?, out)
        }),
        (DataType::FixedSizeBinary(12 | 16), DataType::Utf8 | DataType::Timestamp(..)) => {
            let is_text = field.data_type().is_string();
            Box::new(move |row, out| packed(array.as_fixed_size_binary().value(row), is_text, out))
        }
        (_, DataType::Binary) if !is_untyped => Box::new(move |row, out| {
            let bytes = array.as_binary_opt::<i32>().map(|all| all.value(row));
            let bytes = bytes.unwrap_or_else(|| array.as_fixed_size_binary().value(row));
            string(&BASE64_STANDARD.encode(bytes), out)
        }),
        (DataType::Decimal256(39.., _), _) if !is_untyped => formatted(array, b"\"")?,
        (DataType::Timestamp(unit, zone), _) => {
            let data = array.to_data();
            let ticks =
                ScalarBuffer::<i64>::new(data.buffers()[0].clone(), data.offset(), data.len());
            let tick: i128 = match unit {
                TimeUnit::Second => NANOSECONDS,
                TimeUnit::Millisecond => 1_000_000,
                TimeUnit::Microsecond => 1_000,
                TimeUnit::Nanosecond => 1,
            };
            let zone = if zone.is_some() { "Z" } else { "" };
            Box::new(move |row, out| time(i128::from(ticks[row]) * tick, zone, out))
        }
        (DataType::Decimal128(_, scale), _) => {
            let numbers = array.as_primitive::<Decimal128Type>();
            Box::new(move |row, out| decimal(&numbers.value(row).to_string(), *scale, out))
        }
        (DataType::Decimal256(_, scale), _) => {
            let numbers = array.as_primitive::<Decimal256Type>();
            Box::new(move |row, out| decimal(&numbers.value(row).to_string(), *scale, out))
        }
        (kind, _) if kind.is_integer() || kind.is_floating() => formatted(array, b"")?,
        (DataType::Boolean | DataType::Null, _) => formatted(array, b"")?,
        (
            DataType::Binary
            | DataType::FixedSizeBinary(_)
            | DataType::Date32
            | DataType::Time32(_)
            | DataType::Time64(_),
            _,
        ) => formatted(array, b"\"")?,
        (other, _) => return Err(format!("its type {other} has no exact form in JSON")),
    };
    Ok(write)
}

/// Returns a writer of Arrow's text for a value, between two `quote`.
fn formatted<'a>(array: &'a dyn Array, quote: &'static [u8]) -> Result<Writer<'a>, String> {
    let formatter = ArrayFormatter::try_new(array, &FormatOptions::new());
    let formatter = formatter.map_err(|error| error.to_string())?;
    Ok(Box::new(move |row, out| {
        let start = out.len();
        out.extend_from_slice(quote);
        let written = formatter.value(row).write(&mut Appender(out));
        written.map_err(|error| error.to_string())?;
        out.extend_from_slice(quote);
        let name = match &out[start..] {
            b"NaN" => "NaN",
            b"inf" => "Infinity",
            b"-inf" => "-Infinity",
            _ => return Ok(()),
        };
        out.truncate(start);
        string(name, out)
    }))
}

/// Writes all items between brackets, and returns the first error.
fn sequence<T>(
    [open, close]: [u8; 2],
    items: impl Iterator<Item = T>,
    out: &mut Vec<u8>,
    write: impl Fn(T, &mut Vec<u8>) -> Result<(), String>,
) -> Result<(), String> {
    let mut outcome = Ok(());
    out.push(open);
    for (at, item) in items.enumerate() {
        if at > 0 {
            out.push(b',');
        }
        outcome = outcome.and(write(item, out));
    }
    out.push(close);
    outcome
}

fn items(offsets: &[i32], row: usize) -> std::ops::Range<usize> {
    offsets[row] as usize..offsets[row + 1] as usize
}

/// Writes a UUID, an interval or an `INT96`.
fn packed(mut bytes: &[u8], is_text: bool, out: &mut Vec<u8>) -> Result<(), String> {
    match bytes.len() {
        16 => text(
            format_args!("\"{}\"", uuid::Uuid::from_u128(bytes.get_u128())),
            out,
        ),
        _ if is_text => {
            let [months, days, millis] = std::array::from_fn(|_| bytes.get_u32_le());
            let seconds = millis / 1000;
            text(
                format_args!("\"P{months}M{days}DT{seconds}.{:03}S\"", millis % 1000),
                out,
            )
        }
        _ => {
            let of_day = i128::from(bytes.get_i64_le());
            let days = i128::from(bytes.get_i32_le()) - JULIAN_DAY_OF_EPOCH;
            time(days * 86_400 * NANOSECONDS + of_day, "", out)
        }
    }
}

fn time(nanoseconds: i128, zone: &str, out: &mut Vec<u8>) -> Result<(), String> {
    let seconds = nanoseconds.div_euclid(NANOSECONDS);
    let fraction = nanoseconds.rem_euclid(NANOSECONDS) as u32;
    let time = i64::try_from(seconds)
        .ok()
        .and_then(|seconds| DateTime::from_timestamp(seconds, fraction));
    let time =
        time.ok_or_else(|| format!("{seconds} seconds after 1970 is outside the calendar"))?;
    text(format_args!("\"{:?}{zone}\"", time.naive_utc()), out)
}

/// Writes an integer with a decimal point before its last `scale` digits.
fn decimal(integer: &str, scale: i8, out: &mut Vec<u8>) -> Result<(), String> {
    let scale = usize::try_from(scale).map_err(|_| "its scale is negative")?;
    let sign = if integer.starts_with('-') { "-" } else { "" };
    let digits = format!("{:0>width$}", &integer[sign.len()..], width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    let point = if scale > 0 { "." } else { "" };
    text(format_args!("{sign}{whole}{point}{fraction}"), out)
}

fn string(value: &str, out: &mut Vec<u8>) -> Result<(), String> {
    serde_json::to_writer(out, value).map_err(|error| error.to_string())
}

fn text(value: fmt::Arguments<'_>, out: &mut Vec<u8>) -> Result<(), String> {
    Appender(out)
        .write_fmt(value)
        .map_err(|error| error.to_string())
}

struct Appender<'a>(&'a mut Vec<u8>);

impl Write for Appender<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.extend_from_slice(text.as_bytes());
        Ok(())
    }
}
