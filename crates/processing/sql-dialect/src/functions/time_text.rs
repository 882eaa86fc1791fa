//! Reads dates, times and timestamps from texts, and builds them from their fields.

mod fields;

use super::interval_text::{parse_interval, stored_text};
use super::kernel::{Arguments, Kernel};
use super::time_rows::{
    HOUR_MICROS, MINUTE_MICROS, SECOND_MICROS, in_range, interval, midnight, out_of_range,
};
use super::time_zone::{Zone, session_zone};
use crate::statement::unsupported;
use crate::value_text::{self, DAY_MICROS};
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, AsArray, StringArray};
use arrow::datatypes::{DataType, Float64Type};
use chrono::NaiveDate;
use datafusion::common::Result;
use fields::{Fields, malformed, written_zone};
use std::sync::Arc;

pub(super) const KERNELS: &[&Kernel] = &[
    &PARSE_TIME,
    &STORED_TIME,
    &MAKE_DATE,
    &MAKE_TIME,
    &MAKE_TIMESTAMP,
    &MAKE_INTERVAL,
    &TO_TIMESTAMP,
];

/// `parse_time(text, zone)` reads a value of its result's type. The zone is optional.
pub(crate) static PARSE_TIME: Kernel = Kernel {
    name: "parse_time",
    body: parse_column,
};

/// Writes a time or an interval as a table stores it.
pub(crate) static STORED_TIME: Kernel = Kernel {
    name: "stored_time",
    body: |args| {
        let texts: StringArray = if matches!(args.values[0].data_type(), DataType::Interval(_)) {
            let intervals = args.intervals(0)?;
            intervals.iter().map(|one| stored_text(one?)).collect()
        } else {
            let times = args.ticks(0)?;
            times.iter().map(|one| one.map(value_text::time)).collect()
        };
        Ok(Arc::new(texts))
    },
};

static MAKE_DATE: Kernel = Kernel {
    name: "make_date",
    body: |args| {
        let date = dates(args)?;
        args.strict_ticks(|row| Ok(date(row)? / DAY_MICROS))
    },
};

static MAKE_TIME: Kernel = Kernel {
    name: "make_time",
    body: |args| args.strict_ticks(clocks(args, 0)?),
};

/// A seventh argument is the zone, in which an offset counts east of Greenwich.
pub(crate) static MAKE_TIMESTAMP: Kernel = Kernel {
    name: "make_timestamp",
    body: |args| {
        let date = dates(args)?;
        let clock = clocks(args, 3)?;
        let mut zones = match args.values.len() {
            7 => args.parsed(6, written_zone)?,
            _ => args.zones(6)?,
        };
        args.strict_ticks(|row| zones.get(row)?.instant(date(row)? + clock(row)?))
    },
};

static MAKE_INTERVAL: Kernel = Kernel {
    name: "make_interval",
    body: |args| {
        let counts = (0..6).map(|at| args.ticks(at));
        let counts = counts.collect::<Result<Vec<_>>>()?;
        let seconds = args.primitives::<Float64Type>(6)?;
        args.strict_intervals(|row| {
            let count = |at: usize| i128::from(counts[at].value(row));
            let clock = (count(4) * 60 + count(5)) * i128::from(MINUTE_MICROS);
            let micros = clock + i128::from(whole_micros(seconds.value(row))?);
            interval(count(0) * 12 + count(1), count(2) * 7 + count(3), micros)
        })
    },
};

/// Converts the seconds since 1970.
pub(crate) static TO_TIMESTAMP: Kernel = Kernel {
    name: "to_timestamp",
    body: |args| {
        if args.values[0].data_type().is_integer() {
            let seconds = args.ticks(0)?;
            return args
                .strict_ticks(|row| in_range(seconds.value(row).checked_mul(SECOND_MICROS)));
        }
        // PostgreSQL rounds the seconds since 2000.
        let seconds = args.primitives::<Float64Type>(0)?;
        args.strict_ticks(|row| {
            let since = whole_micros(seconds.value(row) - Y2K_SECONDS as f64)?;
            in_range(since.checked_add(Y2K_SECONDS * SECOND_MICROS))
        })
    },
};

/// Unix time of 2000-01-01, from which PostgreSQL counts.
pub(super) const Y2K_SECONDS: i64 = 946_684_800;

/// Returns PostgreSQL's spelling of a time of day, or `None` for any other text.
#[must_use]
pub fn time_text(text: &str) -> Option<String> {
    parse_time(text).ok().map(value_text::time)
}

/// Reads a text like a literal of the type `timestamptz` in `zone`, and returns its microseconds.
///
/// # Errors
/// The text is not a time.
pub fn parse_instant(text: &str, zone: &str) -> Result<i64, Error> {
    instant(text, Zone::named(session_zone(zone))?)
}

/// Returns a text in ISO order and without its time zone, which the types `timestamp` and `date` ignore.
#[must_use]
pub fn wall_clock_text(text: &str) -> String {
    let local = match Fields::parse(text, "timestamp") {
        Ok(Fields {
            date: Some(date),
            clock,
            ..
        }) => value_text::timestamp(date + clock.unwrap_or(0)),
        _ => None,
    };
    local.unwrap_or_else(|| text.to_owned())
}

/// Returns the microseconds of the start of a day.
pub(super) fn date_micros(year: i64, month: i64, day: i64) -> Result<i64, Error> {
    if year < 0 {
        return Err(unsupported("a year before Christ", "use the years from 1"));
    }
    let date = || {
        let year = i32::try_from(year).ok().filter(|year| *year > 0)?;
        NaiveDate::from_ymd_opt(year, month.try_into().ok()?, day.try_into().ok()?)
    };
    date().map(midnight).ok_or_else(|| {
        SqlState::DatetimeOverflow.error(format!("{year}-{month:02}-{day:02} is not a valid date"))
    })
}

/// Returns the microseconds of a time of day, which can be 24:00:00 or have a leap second.
pub(super) fn clock_micros(hour: i64, minute: i64, seconds: f64) -> Result<i64, Error> {
    let micros = whole_micros(seconds).unwrap_or(-1);
    if (0..=24).contains(&hour)
        && (0..60).contains(&minute)
        && (0..=MINUTE_MICROS).contains(&micros)
    {
        let clock = hour * HOUR_MICROS + minute * MINUTE_MICROS + micros;
        if clock <= DAY_MICROS {
            return Ok(clock);
        }
    }
    let reason = format!("{hour}:{minute:02}:{seconds:02} is not a valid time of day");
    Err(SqlState::DatetimeOverflow.error(reason))
}

/// Splits off the digits at the start of a text.
pub(super) fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

fn parse_column(args: &Arguments<'_>) -> Result<ArrayRef> {
    let texts = args.column(0)?;
    let texts = texts.as_string::<i32>();
    let mut zones = args.zones(1)?;
    if matches!(args.result, DataType::Interval(_)) {
        return args.strict_intervals(|row| parse_interval(texts.value(row)));
    }
    args.strict_ticks(|row| {
        let text = texts.value(row);
        match args.result {
            DataType::Date32 => {
                let date = Fields::parse(text, "date")?.date;
                Ok(date.ok_or_else(|| malformed(text, "date"))? / DAY_MICROS)
            }
            DataType::Timestamp(_, None) => Ok(Fields::timestamp(text)?.0),
            DataType::Timestamp(..) => instant(text, *zones.get(row)?),
            _ => parse_time(text),
        }
    })
}

fn parse_time(text: &str) -> Result<i64, Error> {
    let clock = Fields::parse(text, "time")?.clock;
    clock.ok_or_else(|| malformed(text, "time"))
}

fn instant(text: &str, default: Zone) -> Result<i64, Error> {
    let (local, zone) = Fields::timestamp(text)?;
    zone.unwrap_or(default).instant(local)
}

fn whole_micros(seconds: f64) -> Result<i64, Error> {
    let micros = (seconds * 1e6).round_ties_even();
    (micros.abs() < i64::MAX as f64)
        .then_some(micros as i64)
        .ok_or_else(out_of_range)
}

/// Reads the dates in the first three arguments.
fn dates(args: &Arguments<'_>) -> Result<impl Fn(usize) -> Result<i64, Error>> {
    let [year, month, day] = [args.ticks(0)?, args.ticks(1)?, args.ticks(2)?];
    Ok(move |row| date_micros(year.value(row), month.value(row), day.value(row)))
}

/// Reads the times of day in three arguments.
fn clocks(args: &Arguments<'_>, first: usize) -> Result<impl Fn(usize) -> Result<i64, Error>> {
    let [hour, minute] = [args.ticks(first)?, args.ticks(first + 1)?];
    let seconds = args.primitives::<Float64Type>(first + 2)?;
    Ok(move |row| clock_micros(hour.value(row), minute.value(row), seconds.value(row)))
}
