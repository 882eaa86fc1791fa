//! Reads a time with a template, as `to_timestamp` and `to_date` do.

use super::{DAYS, Field, JULIAN, MONTHS, Part, Template};
use crate::functions::time_rows::{SECOND_MICROS, midnight};
use crate::functions::time_text::split_digits;
use crate::functions::time_zone::Zone;
use crate::statement::unsupported;
use crate::{Error, SqlState};
use chrono::{Datelike, NaiveDate, TimeDelta, Weekday};

/// The part of a time that a field sets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Slot {
    Year,
    Quarter,
    Month,
    Week,
    Day,
    DayOfYear,
    Weekday,
    Julian,
    Hour,
    HalfDay,
    Minute,
    Second,
    SecondOfDay,
    Fraction,
    ZoneHour,
    ZoneMinute,
}

/// Returns the slot of a field, and its usual number of digits. A word has none.
fn slot(name: &str) -> Option<(Slot, usize)> {
    Some(match name {
        "YYYY" | "YYY" | "YY" | "Y" | "IYYY" | "IYY" | "IY" | "I" => (Slot::Year, name.len()),
        "Q" => (Slot::Quarter, 1),
        "MM" => (Slot::Month, 2),
        "MON" | "MONTH" => (Slot::Month, 0),
        "WW" | "IW" => (Slot::Week, 2),
        "DD" => (Slot::Day, 2),
        "DDD" | "IDDD" => (Slot::DayOfYear, 3),
        "D" | "ID" => (Slot::Weekday, 1),
        "DAY" | "DY" => (Slot::Weekday, 0),
        "J" => (Slot::Julian, 1),
        "HH24" | "HH12" | "HH" => (Slot::Hour, 2),
        "AM" | "PM" | "A.M." | "P.M." => (Slot::HalfDay, 0),
        "MI" => (Slot::Minute, 2),
        "SS" => (Slot::Second, 2),
        "SSSS" | "SSSSS" => (Slot::SecondOfDay, name.len()),
        "MS" | "FF3" => (Slot::Fraction, 3),
        "US" | "FF6" => (Slot::Fraction, 6),
        "TZH" => (Slot::ZoneHour, 2),
        "TZM" => (Slot::ZoneMinute, 2),
        _ => return None,
    })
}

/// The values that a text has given so far.
#[derive(Default)]
struct Values {
    /// By [`Slot`]. The week starts with Monday as 1.
    numbers: [Option<i32>; Slot::ZoneMinute as usize + 1],
    is_iso: bool,
    is_gregorian: bool,
    has_half_days: bool,
    is_west: bool,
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

    /// Returns the microseconds of a local time, and the zone if the text has one. As in PostgreSQL,
    /// any separator matches another one, and the text can be shorter or longer than the template.
    pub(in crate::functions) fn read(&self, text: &str) -> Result<(i64, Option<Zone>), Error> {
        let malformed = |name: &str| {
            SqlState::InvalidDatetime
                .error(format!("{text:?} has no valid value for the field {name}"))
        };
        let mut values = Values::default();
        let mut rest = text.trim_start();
        // The skipped characters since the last field, minus the separators of the template.
        let mut extra = (text.len() - rest.len()).cast_signed();
        for (at, part) in self.0.iter().enumerate() {
            let field = match part {
                _ if rest.is_empty() => break,
                Part::Field(field) => field,
                Part::Text(literal) => {
                    rest = (literal.chars()).fold(rest, |rest, one| skip(rest, one, &mut extra));
                    continue;
                }
            };
            let mut start = rest.trim_start();
            if field.name == "TZH" {
                // A separator of the template can have taken the minus sign.
                let before = &text[..text.len() - start.len()];
                let unsigned = start.strip_prefix(['+', '-']);
                values.is_west = start.starts_with('-')
                    || (unsigned.is_none() && extra > 0 && before.ends_with('-'));
                start = unsigned.unwrap_or(start);
            }
            let after = values.read(field, start, self.is_packed(at));
            let after = after.ok_or_else(|| malformed(field.name))?;
            let suffix = if field.ordinal.is_some() { 2 } else { 0 };
            let after = after.get(suffix..).unwrap_or_default();
            rest = after.trim_start();
            extra = (after.len() - rest.len()).cast_signed();
        }
        if values.is_iso && values.is_gregorian {
            let reason = "a template cannot mix ISO weeks with other dates; write IYYY with IW";
            return Err(SqlState::InvalidDatetime.error(reason));
        }
        if values.has_half_days && !(1..=12).contains(&values.get(Slot::Hour)) {
            return Err(malformed("HH12"));
        }
        let needs_year = values.get(Slot::DayOfYear) > 0 || values.get(Slot::Week) > 0;
        if needs_year && values.get(Slot::Year) == 0 {
            return Err(malformed("YYYY"));
        }
        let out_of_range = || SqlState::DatetimeOverflow.error(format!("{text:?} is out of range"));
        values.time().ok_or_else(out_of_range)
    }

    /// Returns whether digits follow a field without a separator, so that it has a fixed width.
    fn is_packed(&self, at: usize) -> bool {
        match self.0.get(at + 1) {
            Some(Part::Field(next)) => {
                next.name != "TZH" && slot(next.name).is_some_and(|(_, width)| width > 0)
            }
            Some(Part::Text(next)) => next.starts_with(|one: char| one.is_ascii_digit()),
            None => false,
        }
    }
}

impl Values {
    fn get(&self, slot: Slot) -> i32 {
        self.numbers[slot as usize].unwrap_or(0)
    }

    /// Reads a field at the start of a text, and returns the rest.
    fn read<'a>(&mut self, field: &Field, text: &'a str, is_packed: bool) -> Option<&'a str> {
        let name = field.name;
        let (slot, width) = slot(name)?;
        let (number, rest) = if width == 0 {
            word(name, text)?
        } else if is_packed && !field.is_unpadded && field.ordinal.is_none() {
            let (digits, rest) = text.split_at_checked(width)?;
            (digits.parse().ok()?, rest)
        } else {
            let rest = split_digits(text.strip_prefix(['+', '-']).unwrap_or(text)).1;
            (text[..text.len() - rest.len()].parse().ok()?, rest)
        };
        let length = text.len() - rest.len();
        let is_short_year = slot == Slot::Year && width < 4 && length < 4;
        self.numbers[slot as usize] = Some(match (slot, number) {
            (_, 70..100) if is_short_year => number + 1900,
            (_, ..520) if is_short_year => number + 2000,
            _ if is_short_year => number + 1000,
            (Slot::Fraction, _) => {
                let digits = 6 - length.min(width) as u32;
                number.saturating_mul(10_i32.pow(digits))
            }
            (Slot::Weekday, _) if width == 0 => (number + 5) % 7 + 1,
            _ => number,
        });
        self.is_iso |= name.starts_with('I');
        self.is_gregorian |= name.starts_with(['Y', 'W'])
            || matches!(slot, Slot::Month | Slot::Day)
            || matches!(name, "D" | "DDD");
        self.has_half_days |= slot == Slot::HalfDay || matches!(name, "HH" | "HH12");
        Some(rest)
    }

    fn time(&self) -> Option<(i64, Option<Zone>)> {
        let below = |slot: Slot, end: i32| Some(self.get(slot)).filter(|it| (0..end).contains(it));
        let mut hour = below(Slot::Hour, 24)?;
        if self.has_half_days {
            hour = hour % 12 + 12 * i32::from(self.get(Slot::HalfDay) == 2);
        }
        let seconds = match hour * 3600 + below(Slot::Minute, 60)? * 60 + below(Slot::Second, 60)? {
            0 => below(Slot::SecondOfDay, 86_400)?,
            seconds => seconds,
        };
        let micros =
            i64::from(seconds) * SECOND_MICROS + i64::from(below(Slot::Fraction, 1_000_000)?);
        let offset = below(Slot::ZoneHour, 16)? * 3600 + below(Slot::ZoneMinute, 60)? * 60;
        let zone = Zone::Fixed(if self.is_west { -offset } else { offset });
        let zone = self.numbers[Slot::ZoneHour as usize].map(|_| zone);
        Some((midnight(self.date()?) + micros, zone))
    }

    /// Without a year, the date is in the year before 1, as in PostgreSQL.
    fn date(&self) -> Option<NaiveDate> {
        let positive = |slot: Slot| u32::try_from(self.get(slot)).ok();
        let year = positive(Slot::Year)?.cast_signed();
        let week = i64::from(positive(Slot::Week)?);
        let ordinal = positive(Slot::DayOfYear)?;
        if let julian @ 1.. = positive(Slot::Julian)?.cast_signed() {
            return NaiveDate::from_num_days_from_ce_opt(julian - JULIAN);
        }
        if self.is_iso && (week > 0 || ordinal > 0) {
            let days = match week {
                0 => i64::from(ordinal),
                _ => (week - 1) * 7 + i64::from(self.get(Slot::Weekday).max(1)),
            };
            let first = NaiveDate::from_isoywd_opt(year, 1, Weekday::Mon)?;
            return first.checked_add_signed(TimeDelta::try_days(days - 1)?);
        }
        let ordinal = match week {
            0 => ordinal.max(1),
            _ => (week * 7 - 6).try_into().ok()?,
        };
        let counted = NaiveDate::from_yo_opt(year, ordinal)?;
        let or_counted = |number: u32, other: u32| if number > 1 { number } else { other };
        let month = or_counted(positive(Slot::Month)?, counted.month());
        NaiveDate::from_ymd_opt(year, month, or_counted(positive(Slot::Day)?, counted.day()))
    }
}

/// Skips the character of a text that stands for a literal character of the template. A separator
/// skips only a separator, and a letter skips nothing in the place of an `extra` space.
fn skip<'a>(text: &'a str, literal: char, extra: &mut isize) -> &'a str {
    let is_separator = |one: char| one.is_ascii() && !one.is_ascii_alphanumeric();
    let rest = if is_separator(literal) {
        text.strip_prefix(is_separator)
    } else {
        text.strip_prefix(|_: char| *extra <= 0)
    };
    *extra -= isize::from(rest.is_none());
    rest.unwrap_or(text)
}

/// Splits off the name of a month, a day or half a day, and returns its position from 1.
fn word<'a>(name: &str, text: &'a str) -> Option<(i32, &'a str)> {
    let words: &[&str] = match name {
        "MON" | "MONTH" => &MONTHS,
        "DY" | "DAY" => &DAYS,
        "AM" | "PM" => &["am", "pm"],
        _ => &["a.m.", "p.m."],
    };
    let is_short = matches!(name, "MON" | "DY");
    words.iter().zip(1..).find_map(|(word, number)| {
        let word = if is_short { &word[..3] } else { word };
        let (start, rest) = text.split_at_checked(word.len())?;
        start.eq_ignore_ascii_case(word).then_some((number, rest))
    })
}
