//! Reads a time with a template, as `to_timestamp` and `to_date` do.

use super::{DAYS, MONTHS, Part, Template};
use crate::functions::time_text::{clock_micros, date_micros, split_digits};
use crate::statement::unsupported;
use crate::value_text::DAY_MICROS;
use crate::{Error, SqlState};

/// The part of a time that a field sets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Slot {
    Year,
    Month,
    Day,
    DayOfYear,
    Weekday,
    Hour,
    HalfDay,
    Minute,
    Second,
    Fraction,
}

/// Returns the slot of a field, and its usual number of digits.
fn slot(name: &str) -> Option<(Slot, usize)> {
    Some(match name {
        "YYYY" => (Slot::Year, 4),
        "YY" => (Slot::Year, 2),
        "MM" | "MON" | "MONTH" => (Slot::Month, 2),
        "DD" => (Slot::Day, 2),
        "DDD" => (Slot::DayOfYear, 3),
        "DAY" | "DY" => (Slot::Weekday, 0),
        "HH24" | "HH12" | "HH" => (Slot::Hour, 2),
        "AM" | "PM" => (Slot::HalfDay, 0),
        "MI" => (Slot::Minute, 2),
        "SS" => (Slot::Second, 2),
        "MS" | "FF3" => (Slot::Fraction, 3),
        "US" | "FF6" => (Slot::Fraction, 6),
        _ => return None,
    })
}

impl Template {
    /// Parses a template, and checks that [`Self::read`] knows its fields.
    pub(crate) fn readable(text: &str) -> Result<Self, Error> {
        let template = Self::parse(text);
        let mut slots = Vec::new();
        let instead = "write a template such as 'YYYY-MM-DD HH24:MI:SS'";
        for name in template.names() {
            let Some((slot, _)) = slot(name).filter(|_| !text.contains('%')) else {
                let instead =
                    format!("to_date and to_timestamp can't read the field {name}; {instead}");
                return Err(unsupported(&format!("the template {text:?}"), &instead));
            };
            // Java's `HH:mm` has the month a second time.
            if slots.contains(&slot) {
                let what = format!("the template {text:?}, which repeats the field {name},");
                return Err(unsupported(&what, instead));
            }
            slots.push(slot);
        }
        Ok(template)
    }

    /// Returns the microseconds of a local time. As in PostgreSQL, any separator matches another
    /// one, and the text can be shorter or longer than the template.
    pub(in crate::functions) fn read(&self, text: &str) -> Result<i64, Error> {
        let malformed = |name: &str| {
            SqlState::InvalidDatetime
                .error(format!("{text:?} has no valid value for the field {name}"))
        };
        let mut values = [0; Slot::Fraction as usize + 1];
        let mut rest = text.trim_start();
        let mut has_hour = false;
        for (at, part) in self.0.iter().enumerate() {
            match part {
                _ if rest.is_empty() => break,
                Part::Text(literal) => rest = literal.chars().fold(rest, skip),
                Part::Field(field) => {
                    let is_packed = matches!(self.0.get(at + 1), Some(Part::Field(_)));
                    let found = value(
                        field.name,
                        rest.trim_start(),
                        is_packed && !field.is_unpadded,
                    );
                    let (slot, value, after) = found.ok_or_else(|| malformed(field.name))?;
                    values[slot as usize] = value;
                    has_hour |= slot == Slot::Hour;
                    let suffix = if field.ordinal.is_some() { 2 } else { 0 };
                    rest = after.get(suffix..).unwrap_or_default();
                }
            }
        }
        let [
            year,
            month,
            day,
            day_of_year,
            _,
            mut hour,
            half,
            minute,
            second,
            micros,
        ] = values;
        if self.has("HH12") || self.has("HH") || half > 0 {
            if hour > 12 || (hour == 0 && has_hour) {
                return Err(malformed("HH12"));
            }
            hour = hour % 12 + if half == 2 { 12 } else { 0 };
        }
        let mut date = date_micros(year, month.max(1), day.max(1))?;
        if day_of_year > 0 && day == 0 {
            date = date_micros(year, 1, 1)? + (day_of_year.min(367) - 1) * DAY_MICROS;
        }
        if hour > 23 || second > 59 || date > date_micros(year, 12, 31)? {
            return Err(SqlState::DatetimeOverflow.error(format!("{text:?} is out of range")));
        }
        Ok(date + clock_micros(hour, minute, second as f64)? + micros)
    }
}

/// Skips the character of a text that stands for a literal character of the template.
fn skip(text: &str, literal: char) -> &str {
    let matches = |one: char| literal.is_alphanumeric() || !one.is_alphanumeric();
    text.strip_prefix(matches).unwrap_or(text)
}

/// Splits off the value of a field. A packed field has no separator after it.
fn value<'a>(name: &str, text: &'a str, is_packed: bool) -> Option<(Slot, i64, &'a str)> {
    let (slot, width) = slot(name)?;
    let words: &[&str] = match name {
        "MON" | "MONTH" => &MONTHS,
        "DY" | "DAY" => &DAYS,
        "AM" | "PM" => &["am", "pm"],
        _ => &[],
    };
    if !words.is_empty() {
        return words.iter().zip(1..).find_map(|(word, number)| {
            let word = if matches!(name, "MON" | "DY") {
                &word[..3]
            } else {
                word
            };
            let (start, rest) = text.split_at_checked(word.len())?;
            start
                .eq_ignore_ascii_case(word)
                .then_some((slot, number, rest))
        });
    }
    let length = split_digits(text).0.len();
    let length = if is_packed { length.min(width) } else { length };
    let number = i64::from(text[..length].parse::<i32>().ok()?);
    let number = match (name, number) {
        ("YY", ..70) if length < 4 => number + 2000,
        ("YY", 70..100) if length < 4 => number + 1900,
        ("YY", _) if length < 4 => return None,
        _ if slot == Slot::Fraction && length > width => return None,
        _ if slot == Slot::Fraction => number * 10_i64.pow(6 - length as u32),
        _ => number,
    };
    Some((slot, number, &text[length..]))
}
