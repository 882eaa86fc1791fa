//! Finds the date, the time of day and the zone in a text, as PostgreSQL does with its default
//! `DateStyle`: a date starts with its month, unless it starts with a year of three or more digits.

use super::{clock_micros, date_micros, split_digits};
use crate::functions::template::{DAYS, MONTHS};
use crate::functions::time_zone::{Zone, offset_seconds};
use crate::statement::unsupported;
use crate::{Error, SqlState};

/// The parts of a text, in microseconds.
pub(super) struct Fields {
    pub(super) date: Option<i64>,
    pub(super) clock: Option<i64>,
    zone: Option<Zone>,
}

impl Fields {
    /// `kind` names the type in errors.
    pub(super) fn parse(text: &str, kind: &str) -> Result<Self, Error> {
        let mut rest = text.trim();
        if rest.eq_ignore_ascii_case("epoch") {
            rest = "1970-01-01 00:00 UTC";
        }
        let mut found = Found::default();
        while !rest.is_empty() {
            let after = if rest.starts_with(|one: char| one.is_ascii_digit()) {
                found.digits(rest, kind)
            } else {
                found.word(rest)?
            };
            let after = after.ok_or_else(|| malformed(text, kind))?;
            rest = after.trim_start_matches(|one: char| one == ',' || one.is_whitespace());
        }
        let date = found.date();
        if date.is_none() && (found.month.is_some() || !found.numbers[0].is_empty()) {
            return Err(malformed(text, kind));
        }
        let date = date.map(|[year, month, day]| date_micros(year, month, day));
        let clock = found.clock.map(|(hour, minute, seconds)| match found.half {
            Some(_) if hour > 12 => Err(SqlState::DatetimeOverflow
                .error(format!("{text:?} has an hour above 12 with AM or PM"))),
            Some(half) => clock_micros(hour % 12 + half, minute, seconds),
            None => clock_micros(hour, minute, seconds),
        });
        Ok(Self {
            date: date.transpose()?,
            clock: clock.transpose()?,
            zone: found.zone,
        })
    }

    /// Returns the date and time, and the zone if the text has one.
    pub(super) fn timestamp(text: &str) -> Result<(i64, Option<Zone>), Error> {
        let fields = Self::parse(text, "timestamp")?;
        let date = fields.date.ok_or_else(|| malformed(text, "timestamp"))?;
        Ok((date + fields.clock.unwrap_or(0), fields.zone))
    }
}

/// The parts of a text so far. Each method reads one part and returns the rest, or `None` if the
/// part does not fit the earlier ones.
#[derive(Default)]
struct Found<'a> {
    /// The numbers of the date in the order of the text.
    numbers: [&'a str; 3],
    /// A month that was written as a name.
    month: Option<i64>,
    /// Set after `-`, `/` or `.` in a date, where no time of day can follow.
    is_inside_date: bool,
    clock: Option<(i64, i64, f64)>,
    /// The hours that `AM` or `PM` adds.
    half: Option<i64>,
    zone: Option<Zone>,
}

impl<'a> Found<'a> {
    fn has_date(&self) -> bool {
        !self.numbers[if self.month.is_some() { 1 } else { 2 }].is_empty()
    }

    fn date(&self) -> Option<[i64; 3]> {
        let [first, second, third] = self.numbers;
        let (year, month, day) = match (self.month, first.len() > 2) {
            (Some(_), _) if !third.is_empty() => return None,
            (Some(month), true) => (first, month, second),
            (Some(month), false) => (second, month, first),
            (None, true) if second.len() > 2 => return None,
            (None, true) => (first, second.parse().ok()?, third),
            (None, false) => (third, first.parse().ok()?, second),
        };
        let year = match (year.len(), year.parse().ok()?) {
            (..=2, short @ ..70) => short + 2000,
            (..=2, short) => short + 1900,
            (_, year) => year,
        };
        (day.len() <= 2).then_some([year, month, day.parse().ok()?])
    }

    fn digits(&mut self, text: &'a str, kind: &str) -> Option<&'a str> {
        let (digits, rest) = split_digits(text);
        let is_alone = !self.is_inside_date && !rest.starts_with(['-', '/']);
        let is_packed_clock = kind == "time" && matches!(digits.len(), 4 | 6);
        if self.has_date() || (is_alone && (is_packed_clock || rest.starts_with(':'))) {
            let (clock, rest) = split_clock(text)?;
            return self.clock.replace(clock).is_none().then_some(rest);
        }
        if digits.len() == 8 && is_alone && self.numbers[0].is_empty() {
            self.numbers = [&digits[..4], &digits[4..6], &digits[6..]];
            return Some(rest);
        }
        *self.numbers.iter_mut().find(|one| one.is_empty())? = digits;
        Some(self.after_date_part(rest))
    }

    /// Skips the separator in a date, or the colon after the date of an access log.
    fn after_date_part(&mut self, rest: &'a str) -> &'a str {
        let inner = rest.strip_prefix(['-', '/', '.']);
        let inner = inner.filter(|_| !self.has_date());
        let outer = rest.strip_prefix(':').filter(|_| self.is_inside_date);
        self.is_inside_date = inner.is_some();
        inner.or(outer).unwrap_or(rest)
    }

    fn word(&mut self, text: &'a str) -> Result<Option<&'a str>, Error> {
        let (word, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_alphabetic).count());
        let is_one_of = |all: &str| all.split(' ').any(|one| one.eq_ignore_ascii_case(word));
        let is_name = |name: &&str| is_one_of(name) || is_one_of(&name[..3]);
        if word.is_empty() && !text.eq_ignore_ascii_case("-infinity") {
            return self.zone(text);
        }
        if is_one_of("t at on ad") {
            return Ok(Some(rest));
        }
        if word.is_empty() || is_one_of("bc infinity now today tomorrow yesterday") {
            let instead = "write a date from the year 1, or use now() or current_date";
            return Err(unsupported(&format!("{text:?} in a date or time"), instead));
        }
        if is_one_of("am pm") && self.clock.is_some() {
            let earlier = self.half.replace(if is_one_of("pm") { 12 } else { 0 });
            return Ok(earlier.is_none().then_some(rest));
        }
        let month = MONTHS.iter().position(is_name);
        if let Some(month) = month.or_else(|| is_one_of("sept").then_some(8)) {
            let earlier = self.month.replace(month as i64 + 1);
            return Ok(earlier.is_none().then(|| self.after_date_part(rest)));
        }
        if DAYS.iter().any(is_name) || is_one_of("tues weds thur thurs") {
            return Ok(Some(rest));
        }
        self.zone(text)
    }

    fn zone(&mut self, text: &'a str) -> Result<Option<&'a str>, Error> {
        if self.zone.is_some() || !(self.has_date() || self.clock.is_some()) {
            return Ok(None);
        }
        // A space can follow the sign of an offset.
        let name = text.trim_start_matches(['+', '-', ' ']);
        let rest = name.trim_start_matches(|one: char| !one.is_whitespace());
        match written_zone(&text[..text.len() - rest.len()]) {
            Ok(zone) => self.zone = Some(zone),
            Err(error) if text.starts_with(char::is_alphabetic) && text.contains('/') => {
                return Err(error);
            }
            Err(_) => return Ok(None),
        }
        Ok(Some(rest))
    }
}

pub(super) fn malformed(text: &str, kind: &str) -> Error {
    let example = match kind {
        "date" => "2026-01-31",
        "time" => "10:30",
        _ => "2026-01-31 10:30:00",
    };
    SqlState::InvalidDatetime.error(format!("{text:?} is not a {kind} such as '{example}'"))
}

/// Reads the zone after a time, in which `+02` is east of Greenwich.
pub(super) fn written_zone(text: &str) -> Result<Zone, Error> {
    let offset = offset_seconds(text).filter(|_| text.starts_with(['+', '-']));
    match offset {
        Some(seconds) if seconds.abs() < 16 * 3600 => Ok(Zone::Fixed(seconds)),
        None if text.starts_with(char::is_alphabetic) => Zone::named(text),
        _ => Err(SqlState::InvalidParameter.error(format!(
            "the time zone {text:?} is not valid; expected a name, or an offset from -15:59 to +15:59"
        ))),
    }
}

/// Splits off `10:30`, `10:30:15.5`, `1030` or `103015`.
fn split_clock(text: &str) -> Option<((i64, i64, f64), &str)> {
    let (hour, rest) = split_digits(text);
    let (hour, minute, seconds, rest) = match rest.strip_prefix(':').map(split_digits) {
        Some((minute, rest)) => (hour, minute, rest.strip_prefix(':'), rest),
        None if hour.len() == 4 => (&hour[..2], &hour[2..], None, rest),
        None if hour.len() == 6 => (&hour[..2], &hour[2..4], Some(&text[4..]), rest),
        None => return None,
    };
    let is_part = |byte: &u8| byte.is_ascii_digit() || *byte == b'.';
    let (seconds, rest) = seconds.map_or(("0", rest), |text| {
        text.split_at(text.bytes().take_while(is_part).count())
    });
    let hour = hour.parse::<i32>().ok()?.into();
    Some(((hour, minute.parse().ok()?, seconds.parse().ok()?), rest))
}
