//! PostgreSQL's text forms of floats, times and the elements of arrays.

use crate::functions::time_zone::with_rules;
use arrow::array::timezone::Tz;
use arrow::datatypes::IntervalMonthDayNano;
use chrono::{DateTime, Offset, TimeZone};
use std::fmt::{Display, LowerExp};

pub(crate) const DAY_MICROS: i64 = 86_400_000_000;

/// Writes the shortest digits that round-trip. Uses scientific notation if the exponent is below -4
/// or at least `digits`.
pub fn float(value: impl Display + LowerExp, digits: i32) -> String {
    let scientific = format!("{value:e}");
    match scientific
        .split_once('e')
        .map(|(mantissa, exponent)| (mantissa, exponent.parse::<i32>()))
    {
        Some((mantissa, Ok(exponent))) if !(-4..digits).contains(&exponent) => {
            format!("{mantissa}e{exponent:+03}")
        }
        Some(_) => value.to_string(),
        None => scientific.replace("inf", "Infinity"),
    }
}

pub fn date(days: i32) -> Option<String> {
    let date = DateTime::from_timestamp(i64::from(days) * 86_400, 0)?.date_naive();
    Some(date.to_string().trim_start_matches('+').to_owned())
}

/// Writes a time of day or a duration, without trailing zeros in its fraction.
pub fn time(micros: i64) -> String {
    let sign = if micros < 0 { "-" } else { "" };
    let seconds = micros.unsigned_abs() / 1_000_000;
    let fraction = format!(".{:06}", micros.unsigned_abs() % 1_000_000);
    let fraction = fraction.trim_end_matches(['0', '.']);
    format!(
        "{sign}{:02}:{:02}:{:02}{fraction}",
        seconds / 3_600,
        seconds / 60 % 60,
        seconds % 60
    )
}

pub fn timestamp(micros: i64) -> Option<String> {
    Some(format!(
        "{} {}",
        date(micros.div_euclid(DAY_MICROS).try_into().ok()?)?,
        time(micros.rem_euclid(DAY_MICROS))
    ))
}

/// Writes the local time of an instant with its offset, such as `+01` or `+05:30`.
pub fn instant(micros: i64, zone: Option<Tz>) -> Option<String> {
    let Some(zone) = zone else {
        return Some(timestamp(micros)? + "+00");
    };
    let time = with_rules(DateTime::from_timestamp_micros(micros)?.naive_utc());
    let offset = zone.offset_from_utc_datetime(&time).fix();
    let local = timestamp(micros + i64::from(offset.local_minus_utc()) * 1_000_000)?;
    Some(local + offset.to_string().trim_end_matches(":00"))
}

/// Writes an interval in the style `postgres`, in which a positive part after a negative one has a
/// sign.
pub fn interval(
    IntervalMonthDayNano {
        months,
        days,
        nanoseconds,
    }: IntervalMonthDayNano,
) -> String {
    let mut parts = Vec::new();
    let mut plus = "";
    for (count, unit) in [(months / 12, "year"), (months % 12, "mon"), (days, "day")] {
        if count != 0 {
            parts.push(format!(
                "{}{count} {unit}{}",
                if count > 0 { plus } else { "" },
                if count == 1 { "" } else { "s" }
            ));
            plus = if count < 0 { "+" } else { "" };
        }
    }
    let micros = nanoseconds / 1_000;
    if micros != 0 || parts.is_empty() {
        parts.push(format!(
            "{}{}",
            if micros > 0 { plus } else { "" },
            time(micros)
        ));
    }
    parts.join(" ")
}

/// Quotes an element of an array if necessary.
pub fn element(text: &str) -> String {
    let is_special =
        |character: char| character.is_ascii_whitespace() || "{},\"\\".contains(character);
    if text.is_empty() || text.eq_ignore_ascii_case("null") || text.contains(is_special) {
        return format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    }
    text.to_owned()
}
