//! MySQL's dates and times, and their binary forms (`my_time.cc`).

use super::reader::{Malformed, Reader};
use chrono::{Datelike, NaiveDate, Timelike};
use std::fmt;

const MICROS_PER_SECOND: i64 = 1_000_000;

/// A date that may have zero parts, or a day that its month lacks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Date {
    pub year: u16,
    pub month: u8,
    pub day: u8,
}

impl Date {
    pub fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let bits = reader.little(3)?;
        Ok(Self {
            year: (bits >> 9) as u16,
            month: (bits >> 5 & 15) as u8,
            day: (bits & 31) as u8,
        })
    }

    pub fn is_valid(self) -> bool {
        NaiveDate::from_ymd_opt(self.year.into(), self.month.into(), self.day.into()).is_some()
    }
}

/// A time of day, or a duration of up to 839 hours with a sign.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Time {
    pub micros: i64,
}

impl Time {
    pub fn new(hours: i64, minutes: i64, seconds: i64, micros: i64) -> Self {
        Self {
            micros: ((hours * 60 + minutes) * 60 + seconds) * MICROS_PER_SECOND + micros,
        }
    }

    pub fn read(reader: &mut Reader<'_>, digits: u8) -> Result<Self, Malformed> {
        let (width, unit) = fraction_format(digits);
        let bits = 8 * width;
        // The seconds and the fraction together are one number with an offset.
        let number = reader.big(3 + width)?.cast_signed() - (0x80_0000 << bits);
        let micros = (number.abs() & ((1 << bits) - 1)) * unit;
        Ok(Self::unpack(
            number.signum() * (number.abs() >> bits << 24 | micros),
        ))
    }

    /// Converts the server's packed form.
    pub fn unpack(packed: i64) -> Self {
        let bits = packed.saturating_abs();
        let time = Self::new(
            bits >> 36 & 1023,
            bits >> 30 & 63,
            bits >> 24 & 63,
            bits & 0xff_ffff,
        );
        Self {
            micros: time.micros * packed.signum(),
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct DateTime {
    pub date: Date,
    pub time: Time,
}

impl DateTime {
    pub fn read(reader: &mut Reader<'_>, digits: u8) -> Result<Self, Malformed> {
        let seconds = reader.big(5)?.cast_signed() & 0x7f_ffff_ffff;
        Ok(Self::unpack(seconds << 24 | fraction(reader, digits)?))
    }

    /// Reads a `TIMESTAMP` as a time in UTC.
    pub fn read_timestamp(reader: &mut Reader<'_>, digits: u8) -> Result<Self, Malformed> {
        let micros = reader.big(4)?.cast_signed() * MICROS_PER_SECOND + fraction(reader, digits)?;
        let Some(utc) = chrono::DateTime::from_timestamp_micros(micros).filter(|_| micros > 0)
        else {
            return Ok(Self::default());
        };
        let date = Date {
            year: utc.year() as u16,
            month: utc.month() as u8,
            day: utc.day() as u8,
        };
        let seconds = utc.num_seconds_from_midnight().into();
        let time = Time::new(0, 0, seconds, micros % MICROS_PER_SECOND);
        Ok(Self { date, time })
    }

    /// Converts the server's packed form.
    pub fn unpack(packed: i64) -> Self {
        let months = packed >> 46;
        let date = Date {
            year: (months / 13) as u16,
            month: (months % 13) as u8,
            day: (packed >> 41 & 31) as u8,
        };
        let time = Time::unpack(packed & ((1 << 41) - 1));
        Self { date, time }
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}-{:02}", self.year, self.month, self.day)
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.micros < 0 { "-" } else { "" };
        let seconds = self.micros.abs() / MICROS_PER_SECOND;
        let micros = self.micros.abs() % MICROS_PER_SECOND;
        let [hours, minutes, seconds] = [seconds / 3600, seconds / 60 % 60, seconds % 60];
        write!(f, "{sign}{hours:02}:{minutes:02}:{seconds:02}.{micros:06}")
    }
}

impl fmt::Display for DateTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.date, self.time)
    }
}

/// Returns the size of a fraction with this many digits, and its unit in microseconds.
fn fraction_format(digits: u8) -> (usize, i64) {
    match digits {
        0 => (0, 0),
        1 | 2 => (1, 10_000),
        3 | 4 => (2, 100),
        _ => (3, 1),
    }
}

fn fraction(reader: &mut Reader<'_>, digits: u8) -> Result<i64, Malformed> {
    let (width, unit) = fraction_format(digits);
    Ok(reader.big(width)?.cast_signed() * unit)
}
