//! Parses times as users write them: an age such as `1h`, a date such as `2026-01-31T12:00:00Z`, or
//! a number since the epoch.

use millstream_task::Error;
use millstream_types::{ErrorKind, TimestampMs, parse_duration_ms};

/// Numbers at or above this value are milliseconds since the epoch (from 1973), smaller ones are
/// seconds (up to the year 5138).
const MILLIS_MIN: i64 = 100_000_000_000;
/// Smaller numbers are rejected, because they are probably ages without a unit.
const SECONDS_MIN: i64 = 100_000_000;

/// Parses `text` relative to the current time `now`.
///
/// # Errors
/// `Invalid`, with the accepted formats.
pub fn parse(text: &str, now: TimestampMs) -> Result<TimestampMs, Error> {
    let trimmed = text.trim();
    if trimmed == "now" {
        return Ok(now);
    }
    let found = parse_epoch(trimmed)
        .or_else(|| parse_age(trimmed, now))
        .or_else(|| parse_date_time(trimmed));
    found.map(TimestampMs).ok_or_else(|| {
        let message = format!(
            "{text:?} is not a time: expected an age (90s, 10m, 1h30m, 2d), a date or time such as 2026-01-31 or \
             2026-01-31T12:00:00Z, or seconds or milliseconds since the epoch"
        );
        Error::new(ErrorKind::Invalid, message)
    })
}

fn parse_epoch(text: &str) -> Option<i64> {
    match text.parse::<i64>().ok()? {
        number if number >= MILLIS_MIN => Some(number),
        number if number >= SECONDS_MIN => Some(number * 1000),
        _ => None,
    }
}

/// Parses an age such as `1h30m` and returns the time before `now`.
fn parse_age(text: &str, now: TimestampMs) -> Option<i64> {
    let age_ms = parse_duration_ms(text.strip_prefix('-').unwrap_or(text))?;
    now.0.checked_sub(age_ms)
}

/// Parses RFC 3339, or a date with or without a time, which is taken as UTC.
fn parse_date_time(text: &str) -> Option<i64> {
    if let Ok(time) = chrono::DateTime::parse_from_rfc3339(text) {
        return Some(time.timestamp_millis());
    }
    let formats = [
        "%Y-%m-%dT%H:%M:%S%.f",
        "%Y-%m-%d %H:%M:%S%.f",
        "%Y-%m-%dT%H:%M",
        "%Y-%m-%d %H:%M",
    ];
    let time = formats
        .iter()
        .find_map(|format| chrono::NaiveDateTime::parse_from_str(text, format).ok());
    let midnight = || {
        chrono::NaiveDate::parse_from_str(text, "%Y-%m-%d")
            .ok()?
            .and_hms_opt(0, 0, 0)
    };
    Some(time.or_else(midnight)?.and_utc().timestamp_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_is_parsed() {
        let now = TimestampMs(1_800_000_000_000);
        for (text, expected) in [
            ("now", now.0),
            ("1h", now.0 - 3_600_000),
            ("-1h30m", now.0 - 5_400_000),
            ("6 hours", now.0 - 21_600_000),
            ("250ms", now.0 - 250),
            ("1700000000", 1_700_000_000_000),
            ("1700000000123", 1_700_000_000_123),
            ("2026-01-31", 1_769_817_600_000),
            ("2026-01-31 12:00", 1_769_860_800_000),
            ("2026-01-31T12:00:00.5", 1_769_860_800_500),
            ("2026-01-31T13:00:00+01:00", 1_769_860_800_000),
        ] {
            assert_eq!(parse(text, now), Ok(TimestampMs(expected)), "{text}");
        }
        for text in [
            "",
            "-",
            "10",
            "yesterday",
            "1x",
            "h",
            "99999999999999999999d",
            "2026-13-01",
        ] {
            assert!(
                parse(text, now)
                    .expect_err(text)
                    .message
                    .contains("is not a time"),
                "{text}"
            );
        }
    }
}
