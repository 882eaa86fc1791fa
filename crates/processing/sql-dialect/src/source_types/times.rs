//! Reads times and intervals that are stored as text, and gives them one spelling.

use crate::syntax::time_calls::clock_in_words;
use arrow::array::IntervalMonthDayNanoArray;
use arrow::compute::kernels::cast_utils::{
    parse_interval_month_day_nano, string_to_time_nanoseconds,
};
use arrow::datatypes::IntervalMonthDayNano;
use arrow::util::display::array_value_to_string;

const END_OF_DAY: &str = "24:00:00";

/// Returns PostgreSQL's spelling of a time of day, or `None` for any other text.
#[must_use]
pub fn time_text(text: &str) -> Option<String> {
    if matches!(text, "24:00" | END_OF_DAY) {
        return Some(END_OF_DAY.to_owned());
    }
    // Arrow takes a number for nanoseconds.
    let text = Some(text.trim()).filter(|text| text.contains(':'))?;
    let micros = (string_to_time_nanoseconds(text).ok()? + 500) / 1000;
    let seconds = micros / 1_000_000;
    let fraction = format!(".{:06}", micros % 1_000_000);
    Some(format!(
        "{:02}:{:02}:{:02}{}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60,
        fraction.trim_end_matches(['0', '.'])
    ))
}

/// Returns the spelling of an interval that a cast reads, or `None` for any other text.
#[must_use]
pub fn interval_text(text: &str) -> Option<String> {
    array_value_to_string(&IntervalMonthDayNanoArray::from(vec![interval(text)?]), 0).ok()
}

/// Returns the nanoseconds of an interval. As in PostgreSQL, a month has 30 days.
pub(super) fn interval_nanos(text: &str) -> Option<i128> {
    let parts = interval(text)?;
    let days = i128::from(parts.months) * 30 + i128::from(parts.days);
    Some(days * 86_400_000_000_000 + i128::from(parts.nanoseconds))
}

fn interval(text: &str) -> Option<IntervalMonthDayNano> {
    let text = text.trim();
    let words = match text.parse::<f64>() {
        Ok(_) => Some(format!("{text} seconds")),
        Err(_) => iso_in_words(text).or_else(|| clock_in_words(text)),
    };
    parse_interval_month_day_nano(words.as_deref().unwrap_or(text)).ok()
}

/// Converts a duration of ISO 8601, such as `P1DT2S`, to words.
fn iso_in_words(text: &str) -> Option<String> {
    let sign = if text.starts_with('-') { "-" } else { "" };
    let rest = text[sign.len()..].strip_prefix('P')?;
    let (date, time) = rest.split_once('T').unwrap_or((rest, ""));
    let mut words = Vec::new();
    for (part, is_time) in [(date, false), (time, true)] {
        for item in part.split_inclusive(char::is_alphabetic) {
            let (count, letter) = item.split_at_checked(item.len() - 1)?;
            let unit = match (letter, is_time) {
                ("Y", false) => "years",
                ("M", false) => "months",
                ("W", false) => "weeks",
                ("D", false) => "days",
                ("H", true) => "hours",
                ("M", true) => "minutes",
                ("S", true) => "seconds",
                _ => return None,
            };
            words.push(format!("{sign}{count} {unit}"));
        }
    }
    Some(words.join(" "))
}
