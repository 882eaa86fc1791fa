//! Parses dates and times.

use crate::settings::TimestampFormat;
use arrow::compute::kernels::cast_utils::string_to_datetime;
use chrono::{DateTime, Utc};
use millstream_schema::ColumnType;

const DATE_BYTES: usize = 10;

/// Returns the JSON form of a date or timestamp, if it fits the type. Only a declared type takes a
/// time without a zone for one in UTC.
pub(crate) fn form(text: &str, kind: &ColumnType, is_declared: bool) -> Option<String> {
    let clock = text.get(DATE_BYTES..)?;
    let time = rfc3339(text)?;
    let has_zone = !clock
        .bytes()
        .skip(1)
        .all(|it| matches!(it, b'0'..=b':' | b'.'));
    let (digits, zone) = match *kind {
        ColumnType::Date if clock.is_empty() => return Some(text.to_owned()),
        ColumnType::Timestamp(digits) if !has_zone => (digits, ""),
        ColumnType::TimestampTz(digits) if has_zone || is_declared => (digits, "Z"),
        _ => return None,
    };
    let mut form = format!("{:?}", time.naive_utc());
    if let Some(point) = form.find('.') {
        form.truncate(form.trim_end_matches('0').len());
        if form.len() - point - 1 > digits as usize && !(is_declared && digits >= 6) {
            return None;
        }
    }
    Some(form + zone)
}

/// Returns milliseconds since the Unix epoch. The error says what was expected.
pub(crate) fn parse(text: &str, format: TimestampFormat) -> Result<i64, &'static str> {
    // A record can't have a negative timestamp: it would get the time of reading instead.
    Some(signed(text, format)?)
        .filter(|time| *time >= 0)
        .ok_or("a time in 1970 or later")
}

fn signed(text: &str, format: TimestampFormat) -> Result<i64, &'static str> {
    match format {
        TimestampFormat::Rfc3339 => rfc3339(text)
            .map(|time| time.timestamp_millis())
            .ok_or("a time such as 2013-01-01T10:00:00Z"),
        TimestampFormat::Seconds => {
            let seconds: f64 = text.parse().map_err(|_| "seconds since the Unix epoch")?;
            let milliseconds = (seconds * 1000.0).round();
            // Reject numbers outside any calendar, which the conversion to i64 would clamp.
            if milliseconds.is_finite() && milliseconds.abs() < 9e15 {
                Ok(milliseconds as i64)
            } else {
                Err("seconds since the Unix epoch")
            }
        }
        TimestampFormat::Milliseconds => text
            .parse()
            .map_err(|_| "milliseconds since the Unix epoch"),
    }
}

fn rfc3339(text: &str) -> Option<DateTime<Utc>> {
    // Spreadsheets leave out the seconds.
    if text.len() == "2026-01-31 10:00".len() {
        return rfc3339(&format!("{text}:00"));
    }
    text.is_ascii()
        .then(|| string_to_datetime(&Utc, text).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_without_a_zone_are_utc() {
        let cases = [
            ("2013-01-01T10:00:00Z", 1_357_034_400_000),
            ("2013-01-01T10:00:00.250+01:00", 1_357_030_800_250),
            ("2013-01-01 10:00:00", 1_357_034_400_000),
            ("2013-01-01", 1_356_998_400_000),
        ];
        for (text, expected) in cases {
            assert_eq!(
                parse(text, TimestampFormat::Rfc3339),
                Ok(expected),
                "{text}"
            );
        }
        assert_eq!(
            parse("1969-07-20", TimestampFormat::Rfc3339),
            Err("a time in 1970 or later")
        );
        assert!(parse("01/02/2013", TimestampFormat::Rfc3339).is_err());
    }

    #[test]
    fn numbers_use_the_configured_unit() {
        assert_eq!(parse("1.5", TimestampFormat::Seconds), Ok(1500));
        assert_eq!(parse("1500", TimestampFormat::Milliseconds), Ok(1500));
        assert!(parse("1e300", TimestampFormat::Seconds).is_err());
        assert!(parse("NaN", TimestampFormat::Seconds).is_err());
        assert!(parse("1.5", TimestampFormat::Milliseconds).is_err());
    }
}
