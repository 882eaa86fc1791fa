//! Times in the answers of the API.

use millstream_types::TimestampMs;

/// Returns a time in the form of RFC 3339, in UTC.
#[must_use]
pub fn format_time(at: TimestampMs) -> Option<String> {
    chrono::DateTime::from_timestamp_millis(at.0)
        .map(|time| time.to_rfc3339_opts(chrono::SecondsFormat::Millis, true))
}
