//! `timezone(zone, time)`, the function behind `AT TIME ZONE`: the local time of an instant, or the
//! instant of a local time.

use super::comparison::with_seconds;
use super::postgres_semantics::text;
use crate::Error;
use crate::semantics::local_time::lacks_zone;
use arrow::array::timezone::Tz;
use arrow::array::{AsArray, TimestampMicrosecondArray};
use arrow::compute::kernels::cast_utils::string_to_datetime;
use arrow::datatypes::{DataType, TimeUnit, TimestampMicrosecondType};
use chrono::{DateTime, Offset, TimeDelta, TimeZone, Utc};
use datafusion::common::Result;
use datafusion::common::utils::take_function_args;
use datafusion::functions::regex::regexp_replace;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility, lit,
};
use millstream_schema::UTC;
use regex::Regex;
use std::sync::{Arc, LazyLock};

/// Matches the end of a time of day, and the offset after it.
const ZONE_PATTERN: &str = r"(:[0-9]{2}(?:\.[0-9]+)?) ?(?:[Zz]|[+-][0-9]{2}(?::?[0-9]{2})?)$";
/// Matches a timestamp up to its minutes, if it has no seconds.
const MINUTES_PATTERN: &str = r"^([0-9-]{10}[ T][0-9]{2}:[0-9]{2})($|[ Zz+-])";

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct AtTimeZone(Signature);

impl AtTimeZone {
    pub(super) fn new() -> Self {
        Self(Signature::user_defined(Volatility::Immutable))
    }
}

impl ScalarUDFImpl for AtTimeZone {
    fn name(&self) -> &'static str {
        "timezone"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let [_, time] = take_function_args(self.name(), types)?;
        Ok(vec![DataType::Utf8, timestamp(is_local(time))])
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        take_function_args(self.name(), types).map(|[_, time]| timestamp(!is_local(time)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [zones, times] =
            take_function_args(self.name(), ColumnarValue::values_to_arrays(&args.args)?)?;
        let is_local = is_local(times.data_type());
        let rows = zones
            .as_string::<i32>()
            .iter()
            .zip(times.as_primitive::<TimestampMicrosecondType>());
        let converted = rows.map(|(zone, time)| {
            zone.zip(time)
                .map(|(zone, time)| convert(zone, time, is_local))
                .transpose()
        });
        let converted: TimestampMicrosecondArray = converted.collect::<Result<_, Error>>()?;
        Ok(ColumnarValue::Array(Arc::new(
            converted.with_data_type(timestamp(!is_local)),
        )))
    }
}

/// Reads a text like a literal of the type `timestamptz` in `zone`, and returns its microseconds.
///
/// # Errors
/// The text is not a time.
pub fn parse_instant(text: &str, zone: &str) -> Result<i64, Error> {
    let complete = with_seconds(text);
    let time = string_to_datetime(&Utc, complete.as_deref().unwrap_or(text)).map_err(|error| {
        Error::Invalid {
            reason: error.to_string(),
        }
    })?;
    if lacks_zone(text) {
        convert(zone, time.timestamp_micros(), true)
    } else {
        Ok(time.timestamp_micros())
    }
}

/// Returns a text without its time zone, which the types `timestamp` and `date` ignore.
#[must_use]
pub fn wall_clock_text(text: &str) -> String {
    static ZONE: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(ZONE_PATTERN).ok());
    let local = ZONE
        .as_ref()
        .map_or(text.into(), |zone| zone.replace(text, "$1"));
    with_seconds(&local).unwrap_or_else(|| local.into_owned())
}

/// Like [`wall_clock_text`], for the operand of a cast.
pub(super) fn wall_clock(value: &Expr) -> Option<Expr> {
    match text(value) {
        Some(text) => Some(lit(wall_clock_text(text))),
        None => {
            Some(regexp_replace().call(vec![with_all_parts(value)?, lit(ZONE_PATTERN), lit("\\1")]))
        }
    }
}

/// Like [`with_seconds`], for the operand of a cast. Returns `None` if it needs no change.
pub(super) fn with_all_parts(value: &Expr) -> Option<Expr> {
    match (value, text(value)) {
        (_, Some(text)) => with_seconds(text).map(lit),
        (Expr::ScalarFunction(call), _)
            if matches!(
                call.args.get(1).and_then(text),
                Some(ZONE_PATTERN | MINUTES_PATTERN)
            ) =>
        {
            None
        }
        _ => {
            Some(regexp_replace().call(vec![value.clone(), lit(MINUTES_PATTERN), lit("\\1:00\\2")]))
        }
    }
}

const fn is_local(time: &DataType) -> bool {
    matches!(time, DataType::Timestamp(_, None))
}

fn timestamp(is_local: bool) -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, (!is_local).then(|| UTC.into()))
}

fn convert(name: &str, micros: i64, is_local: bool) -> Result<i64, Error> {
    let name = if name.eq_ignore_ascii_case("utc") {
        UTC
    } else {
        name
    };
    let zone: Tz = name.parse().map_err(|_| Error::Invalid {
        reason: format!(
            "the time zone {name:?} does not exist; write a name such as 'Europe/Oslo'"
        ),
    })?;
    let out_of_range = || Error::Invalid {
        reason: format!("the timestamp of {micros} microseconds is out of range"),
    };
    let time = DateTime::from_timestamp_micros(micros)
        .ok_or_else(out_of_range)?
        .naive_utc();
    let seconds = if is_local {
        // At a daylight saving change, an ambiguous time resolves to the later instant, and a
        // skipped time uses the offset before the change.
        let before = time
            .checked_sub_signed(TimeDelta::days(1))
            .ok_or_else(out_of_range)?;
        let offset = zone.offset_from_local_datetime(&time).latest();
        -offset
            .unwrap_or_else(|| zone.offset_from_utc_datetime(&before))
            .fix()
            .local_minus_utc()
    } else {
        zone.offset_from_utc_datetime(&time).fix().local_minus_utc()
    };
    Ok(micros + i64::from(seconds) * 1_000_000)
}
