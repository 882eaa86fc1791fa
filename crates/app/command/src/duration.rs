//! Durations as people write them, such as `30s` or `1h30m`.

use millstream_types::TimestampMs;
use std::time::Duration;

/// Parses a duration as an age before the time 0.
pub fn parse(text: &str) -> Result<Duration, String> {
    let is_age = text.starts_with(|letter: char| letter.is_ascii_digit())
        && text.ends_with(|letter: char| letter.is_ascii_lowercase())
        && !text.contains('-');
    let before = millstream_operations::parse_time(text, TimestampMs(0)).ok();
    let age_ms = before.filter(|_| is_age).map(|time| time.0.unsigned_abs());
    let duration = age_ms.map(Duration::from_millis);
    duration.ok_or_else(|| "expected a duration such as 500ms, 30s, 1h30m or 2d".to_owned())
}
