//! Reads intervals as PostgreSQL's `DecodeInterval` does.

use super::time_fields::Unit;
use super::time_rows::interval;
use crate::statement::unsupported;
use crate::value_text::DAY_MICROS;
use crate::{Error, SqlState};
use arrow::array::IntervalMonthDayNanoArray;
use arrow::datatypes::IntervalMonthDayNano;
use arrow::util::display::array_value_to_string;
use datafusion::sql::sqlparser::ast::{DateTimeField, Expr, Interval, Value};

/// Returns the spelling in which a table stores an interval, or `None` for any other text.
#[must_use]
pub fn interval_text(text: &str) -> Option<String> {
    stored_text(parse_interval(text).ok()?)
}

pub(crate) fn stored_text(interval: IntervalMonthDayNano) -> Option<String> {
    array_value_to_string(&IntervalMonthDayNanoArray::from(vec![interval]), 0).ok()
}

pub(super) fn parse_interval(text: &str) -> Result<IntervalMonthDayNano, Error> {
    parse(text, [Unit::Second; 2])
}

/// Reads `INTERVAL '1 2:03' DAY TO MINUTE`. The last field is the unit of a bare number, and
/// smaller parts are cut off.
pub(crate) fn interval_literal(literal: &Interval) -> Result<IntervalMonthDayNano, Error> {
    let refused = || unsupported(&literal.to_string(), "write count * INTERVAL '1 day'");
    let text = match literal.value.as_ref() {
        Expr::Value(value) if !matches!(value.value, Value::Placeholder(_)) => {
            (value.value.clone().into_string()).unwrap_or_else(|| value.to_string())
        }
        signed @ Expr::UnaryOp { .. } => signed.to_string(),
        _ => return Err(refused()),
    };
    let unit = |field: Option<&DateTimeField>| {
        field.map_or(Ok(Unit::Second), |field| Unit::named(&field.to_string()))
    };
    let first = literal.leading_field.as_ref();
    let last = unit(literal.last_field.as_ref().or(first))?;
    let whole = parse(&text, [unit(first)?, last])?;
    let digits = (literal.fractional_seconds_precision)
        .or(literal.leading_precision.filter(|_| last == Unit::Second));
    match (last, digits) {
        (Unit::Year | Unit::Month | Unit::Day | Unit::Hour | Unit::Minute, _) => {
            last.truncate_interval(whole)
        }
        (_, Some(digits @ ..6)) => {
            let step = 10_i64.pow(6 - digits as u32);
            let micros = whole.nanoseconds / 1000;
            let rounded = (micros + micros.signum() * step / 2) / step * step;
            interval(whole.months.into(), whole.days.into(), rounded.into())
        }
        _ => Ok(whole),
    }
}

fn parse(text: &str, fields: [Unit; 2]) -> Result<IntervalMonthDayNano, Error> {
    let mut sum = Sum::default();
    let trimmed = text.trim();
    let read = match trimmed.split_once('P') {
        Some((sign @ ("" | "-"), rest)) => {
            sum.is_negated = sign == "-";
            sum.read_iso(rest)
        }
        _ => sum.read_words(trimmed, fields),
    };
    if read.is_none() || sum.units.is_empty() {
        return Err(SqlState::InvalidDatetime.error(format!(
            "{text:?} is not an interval; expected a text such as '1 day 02:30:00' or 'P1DT2H'"
        )));
    }
    let sign = if sum.is_negated { -1 } else { 1 };
    let parts = interval(sign * sum.months, sign * sum.days, sign * sum.micros);
    parts.ok().filter(|_| !sum.has_overflow).ok_or_else(|| {
        SqlState::IntervalOverflow.error(format!("a part of the interval {text:?} is out of range"))
    })
}

/// The parts that have been read. Its functions return `None` for a text that is no interval.
#[derive(Default)]
struct Sum {
    months: i128,
    days: i128,
    micros: i128,
    /// Each unit can occur once.
    units: Vec<Unit>,
    is_negated: bool,
    has_overflow: bool,
}

impl Sum {
    /// Reads from the end, because a unit follows its number.
    fn read_words(&mut self, text: &str, fields: [Unit; 2]) -> Option<()> {
        let mut unit = fields[1];
        let mut needs_number = false;
        for token in tokens(text)?.iter().rev() {
            let is_word = token.starts_with(char::is_alphabetic);
            let (sign, digits) = match token.strip_prefix('-') {
                Some(digits) => (-1, digits),
                None => (1, token.trim_start_matches('+')),
            };
            if is_word && needs_number {
                return None;
            } else if token.eq_ignore_ascii_case("ago") {
                self.is_negated = true;
                continue;
            } else if is_word {
                unit = Unit::named(token).ok().filter(|it| *it != Unit::Quarter)?;
            } else if digits.contains(':') {
                self.add_clock(sign, digits, fields == [Unit::Minute, Unit::Second])?;
                unit = Unit::Day;
            } else if let Some((years, months)) = digits.split_once('-') {
                let months = i128::from(months.parse::<u32>().ok()?);
                self.has_overflow |= months > 11;
                self.add("0", Unit::Month)?;
                self.months += sign * (i128::from(years.parse::<u64>().ok()?) * 12 + months);
                unit = Unit::Month;
            } else {
                self.add(token, unit)?;
                if unit == Unit::Hour {
                    unit = Unit::Day;
                }
            }
            needs_number = is_word;
        }
        (!needs_number).then_some(())
    }

    /// Reads a duration of ISO 8601 after its `P`, such as `1DT2S`.
    fn read_iso(&mut self, text: &str) -> Option<()> {
        let (date, time) = text.split_once('T').unwrap_or((text, ""));
        for (part, is_time) in [(date, false), (time, true)] {
            for item in part.split_inclusive(char::is_alphabetic) {
                let (count, letter) = item.split_at_checked(item.len() - 1)?;
                let unit = match (letter, is_time) {
                    ("Y", false) => Unit::Year,
                    ("M", false) => Unit::Month,
                    ("W", false) => Unit::Week,
                    ("D", false) => Unit::Day,
                    ("H", true) => Unit::Hour,
                    ("M", true) => Unit::Minute,
                    ("S", true) => Unit::Second,
                    _ => return None,
                };
                self.add(count, unit)?;
            }
        }
        Some(())
    }

    fn add_clock(&mut self, sign: i128, text: &str, starts_with_minutes: bool) -> Option<()> {
        let [hours, minutes, seconds] = match Vec::from_iter(text.split(':'))[..] {
            [minutes, seconds] if starts_with_minutes || seconds.contains('.') => {
                ["0", minutes, seconds]
            }
            [hours, minutes] => [hours, minutes, "0"],
            [hours, minutes, seconds] => [hours, minutes, seconds],
            _ => return None,
        };
        hours.parse::<u64>().ok()?;
        self.has_overflow |= minutes.parse::<u64>().ok()? > 59;
        self.has_overflow |= !(0.0..61.0).contains(&seconds.parse::<f64>().ok()?);
        let before = std::mem::take(&mut self.micros);
        self.add(hours, Unit::Hour)?;
        self.add(minutes, Unit::Minute)?;
        self.add(seconds, Unit::Second)?;
        self.micros = before + sign * self.micros;
        Some(())
    }

    /// Adds a number of units. The fraction of a year becomes months, and others days and a time.
    fn add(&mut self, number: &str, unit: Unit) -> Option<()> {
        if self.units.contains(&unit) {
            return None;
        }
        self.units.push(unit);
        let (whole, digits) = number.split_at(number.find('.').unwrap_or(number.len()));
        let sign = if whole.starts_with('-') { -1.0 } else { 1.0 };
        let fraction = match digits {
            "" | "." => 0.0,
            digits => sign * digits.parse::<f64>().ok()?,
        };
        let whole = match whole {
            "" | "-" | "+" if digits.len() > 1 => 0,
            whole => whole.parse::<i128>().ok()?,
        };
        let whole = whole.clamp(i64::MIN.into(), i64::MAX.into());
        let rounded = |count: f64| count.round_ties_even() as i128;
        if let Some(months) = unit.months() {
            self.months += whole * i128::from(months);
            if unit != Unit::Month {
                self.months += rounded(fraction * f64::from(months));
                return Some(());
            }
        }
        let (whole_days, days) = match unit {
            Unit::Month => (0, fraction * 30.0),
            Unit::Week => (whole * 7, fraction * 7.0),
            Unit::Day => (whole, fraction),
            _ => {
                self.micros += match unit {
                    Unit::Nanosecond => (whole + whole.signum() * 500) / 1000,
                    _ => {
                        let micros = unit.micros()?;
                        whole * i128::from(micros) + rounded(fraction * micros as f64)
                    }
                };
                return Some(());
            }
        };
        self.days += whole_days + days as i128;
        self.micros += rounded(days.fract() * DAY_MICROS as f64);
        Some(())
    }
}

/// Splits a text into words, and numbers with their signs.
fn tokens(text: &str) -> Option<Vec<String>> {
    let is_blank = |one: char| one.is_whitespace() || matches!(one, '@' | ',');
    let mut tokens = Vec::new();
    let mut rest = text.trim_start_matches(is_blank);
    while let Some(first) = rest.chars().next() {
        let (sign, body) = rest.split_at(usize::from(matches!(first, '+' | '-')));
        let body = body.trim_start();
        let is_part = |one: char| match first {
            'a'..='z' | 'A'..='Z' => one.is_ascii_alphabetic(),
            _ => matches!(one, '0'..='9' | '.' | ':' | '-'),
        };
        let (token, after) = body.split_at(body.find(|one| !is_part(one)).unwrap_or(body.len()));
        if token.is_empty() {
            return None;
        }
        tokens.push(format!("{sign}{token}"));
        rest = after.trim_start_matches(is_blank);
    }
    Some(tokens)
}
