//! Durations as people write them, such as `30s`, `1h30m` or `6 hours`.

use millstream_types::parse_duration_ms;
use std::time::Duration;

/// Parses the value of an option. The error names the expected form.
pub fn parse(text: &str) -> Result<Duration, String> {
    parse_duration_ms(text.trim())
        .map(|ms| Duration::from_millis(ms.unsigned_abs()))
        .ok_or_else(|| "expected a duration such as 500ms, 30s, 1h30m or 2d".to_owned())
}
