//! Durations as people write them, such as `30s`, `1h30m` or `6 hours`.

use millstream_types::parse_duration_ms;
use std::time::Duration;

/// Parses the value of an option. The error names the expected form.
pub fn parse(text: &str) -> Result<Duration, String> {
    parse_duration_ms(text.trim())
        .map(|ms| Duration::from_millis(ms.unsigned_abs()))
        .ok_or_else(|| "expected a duration such as 500ms, 30s, 1h30m or 2d".to_owned())
}

/// Parses a duration of whole seconds. A plain number counts seconds.
pub fn seconds(text: &str) -> Result<u64, String> {
    if let Ok(count) = text.parse() {
        return Ok(count);
    }
    let duration = parse(text)?;
    if duration.subsec_nanos() > 0 {
        return Err("expected whole seconds, such as 30s or 5m".to_owned());
    }
    Ok(duration.as_secs())
}

/// Parses a duration into milliseconds. A plain number counts milliseconds.
pub fn milliseconds(text: &str) -> Result<u64, String> {
    if let Ok(count) = text.parse() {
        return Ok(count);
    }
    Ok(u64::try_from(parse(text)?.as_millis()).unwrap_or(u64::MAX))
}
