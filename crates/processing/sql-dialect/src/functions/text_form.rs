//! PostgreSQL's texts of values, which Arrow spells differently, and the booleans and UUIDs that
//! it reads from texts.

use super::kernel::{Kernel, map_texts};
use super::keys::uuid_key;
use crate::{Error, SqlState, jsonb_text, value_text};
use arrow::array::timezone::Tz;
use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType, Date32Type, Float32Type, Float64Type, Int64Type, IntervalMonthDayNanoType,
};
use arrow::util::display::array_value_to_string;
use datafusion::common::Result;
use millstream_schema::{FREE_NUMERIC, without_trailing_zeros};
use std::sync::Arc;

/// Most characters of a text that an error quotes.
const QUOTED_CHARACTERS_MAX: usize = 40;
/// The words for booleans, each with the length of its shortest abbreviation.
const BOOLEANS: [(&str, usize, bool); 8] = [
    ("true", 1, true),
    ("false", 1, false),
    ("yes", 1, true),
    ("no", 1, false),
    ("on", 2, true),
    ("off", 2, false),
    ("1", 1, true),
    ("0", 1, false),
];

pub(super) const KERNELS: &[&Kernel] = &[&TEXT_FORM, &JSONB_FORM, &BOOLEAN_INPUT, &UUID_INPUT];

/// `text_form(value [, time zone])`. Times have their canonical layouts.
pub(crate) static TEXT_FORM: Kernel = Kernel {
    name: "text_form",
    body: |args| {
        let zone = args.constant(1).and_then(|zone| zone.try_as_str()?);
        let style = Style {
            zone: zone.map(str::parse).transpose()?,
            is_jsonb: false,
        };
        Ok(Arc::new(style.texts(&args.column(0)?)?))
    },
};

/// Like [`TEXT_FORM`], for `jsonb` and its arrays.
pub(crate) static JSONB_FORM: Kernel = Kernel {
    name: "jsonb_text_form",
    body: |args| {
        let style = Style {
            zone: None,
            is_jsonb: true,
        };
        Ok(Arc::new(style.texts(&args.column(0)?)?))
    },
};

pub(crate) static BOOLEAN_INPUT: Kernel = Kernel {
    name: "text_as_boolean",
    body: |args| {
        map_texts::<BooleanArray, _>(&args.column(0)?, |text| {
            let start = text.trim_ascii().to_ascii_lowercase();
            let mut words = BOOLEANS.into_iter();
            let found =
                words.find(|(word, least, _)| start.len() >= *least && word.starts_with(&start));
            let invalid = || invalid_text(text, "a boolean; write 'true' or 'false'");
            found.map(|(_, _, value)| value).ok_or_else(invalid)
        })
    },
};

pub(crate) static UUID_INPUT: Kernel = Kernel {
    name: "text_as_uuid",
    body: |args| {
        map_texts::<StringArray, _>(&args.column(0)?, |text| {
            uuid_key(text).ok_or_else(|| invalid_text(text, "a uuid; write 32 hexadecimal digits"))
        })
    },
};

/// Returns the error for a text that a type cannot read. `expected` names the type and its form.
pub(super) fn invalid_text(text: &str, expected: &str) -> Error {
    let start = String::from_iter(text.chars().take(QUOTED_CHARACTERS_MAX));
    SqlState::InvalidText.error(format!("the text {start:?} is not {expected}"))
}

/// The part of a type's text that its layout does not tell.
#[derive(Clone, Copy, Default)]
struct Style {
    /// `None` for the zone of the layout.
    zone: Option<Tz>,
    is_jsonb: bool,
}

impl Style {
    fn texts(self, values: &ArrayRef) -> Result<StringArray> {
        let nulls = values.logical_nulls();
        let is_valid = |row: usize| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
        let each = |text: &dyn Fn(usize) -> Result<String>| -> Result<StringArray> {
            (0..values.len())
                .map(|row| is_valid(row).then(|| text(row)).transpose())
                .collect()
        };
        let times = |text: &dyn Fn(i64) -> Option<String>| {
            let ticks = cast(values, &DataType::Int64)?;
            each(&|row| {
                let ticks = ticks.as_primitive::<Int64Type>().value(row);
                let failure = || out_of_range(&format!("time {ticks} (Microseconds)"));
                Ok(text(ticks).ok_or_else(failure)?)
            })
        };
        match values.data_type() {
            DataType::Timestamp(_, None) => times(&value_text::timestamp),
            DataType::Timestamp(_, Some(zone)) => {
                let zone = self.zone.or(Some(zone.parse()?));
                times(&|micros| value_text::instant(micros, zone))
            }
            DataType::Time64(_) => times(&|micros| Some(value_text::time(micros))),
            _ => each(&|row| self.text(values, row)),
        }
    }

    fn text(self, values: &ArrayRef, row: usize) -> Result<String> {
        if let Some(intervals) = values.as_primitive_opt::<IntervalMonthDayNanoType>() {
            return Ok(value_text::interval(intervals.value(row)));
        }
        let plain = || array_value_to_string(values, row);
        Ok(match values.data_type() {
            DataType::Float32 => {
                value_text::float(values.as_primitive::<Float32Type>().value(row), 6)
            }
            DataType::Float64 => {
                value_text::float(values.as_primitive::<Float64Type>().value(row), 15)
            }
            DataType::Date32 => {
                let days = values.as_primitive::<Date32Type>().value(row);
                value_text::date(days).ok_or_else(|| out_of_range(&format!("day {days}")))?
            }
            DataType::Boolean if values.as_boolean().value(row) => "t".to_owned(),
            DataType::Boolean => "f".to_owned(),
            DataType::List(item) => {
                let elements = self.texts(&values.as_list::<i32>().value(row))?;
                let elements = elements.iter().map(|element| match element {
                    None => "NULL".to_owned(),
                    Some(inner) if item.data_type().is_nested() => inner.to_owned(),
                    Some(plain) => value_text::element(plain),
                });
                format!("{{{}}}", Vec::from_iter(elements).join(","))
            }
            free if *free == FREE_NUMERIC => without_trailing_zeros(&plain()?).to_owned(),
            bytes if bytes.is_binary() => format!("\\x{}", plain()?),
            // A record's JSON can be too deep to parse, and is shown as it is.
            _ if self.is_jsonb => jsonb_text(&plain()?).or_else(|_| plain())?,
            _ => plain()?,
        })
    }
}

fn out_of_range(what: &str) -> Error {
    SqlState::DatetimeOverflow.error(format!("the {what} is out of range"))
}
