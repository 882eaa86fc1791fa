//! The request in the headers of a record in a delay topic.

use super::Delay;
use chrono::DateTime;
use millstream_record::Columns;
use std::ops::Range;

/// Start of the names of all three headers.
pub const PREFIX: &str = "millstream.deliver.";
/// Ten years.
const DELAY_MS_MAX: i64 = 3_653 * 86_400_000;
const ID_BYTES_MAX: usize = 1024;
/// As milliseconds these times are in the early 1970s, and as seconds they are after 2001.
const SECONDS: Range<i64> = 1_000_000_000..100_000_000_000;

#[derive(Debug, PartialEq, Eq)]
pub enum Request<'a> {
    /// `due` is `i64::MIN` without a time.
    Deliver {
        due: i64,
        id: Option<&'a [u8]>,
    },
    Cancel {
        id: &'a [u8],
    },
}

impl<'a> Request<'a> {
    /// Parses record `index`, which was appended at this time. The error is the reason for a
    /// dead letter.
    pub fn parse(records: &'a Columns, index: usize, appended: i64) -> Result<Self, String> {
        let [mut at, mut after, mut id]: [Option<&[u8]>; 3] = [None; 3];
        for (name, value) in records.headers.get(index) {
            let value = value.unwrap_or_default();
            let known = match name {
                Delay::AT => &mut at,
                Delay::AFTER => &mut after,
                Delay::ID => &mut id,
                _ if name.starts_with(PREFIX) => {
                    return Err(format!(
                        "the header {name:.100} is unknown: expected {}, {} or {}",
                        Delay::AT,
                        Delay::AFTER,
                        Delay::ID
                    ));
                }
                _ => continue,
            };
            if known.replace(value).is_some_and(|other| other != value) {
                return Err(format!("the header {name} has two values: set it once"));
            }
        }
        if id.is_some_and(|id| !(1..=ID_BYTES_MAX).contains(&id.len())) {
            return Err(format!(
                "the header {} must have 1 to {ID_BYTES_MAX} bytes",
                Delay::ID
            ));
        }
        let is_null = records.values.get(index).is_none();
        if let Some(id) = id.filter(|_| is_null) {
            return Ok(Self::Cancel { id });
        }
        let due = match (at, after) {
            (Some(_), Some(_)) => {
                return Err(format!(
                    "it has both {} and {}: set only one",
                    Delay::AT,
                    Delay::AFTER
                ));
            }
            (Some(at), None) => parse_time(at)?,
            (None, Some(after)) => appended.saturating_add(parse_milliseconds(after)?),
            (None, None) if is_null => {
                return Err(format!(
                    "its value is null, and it has neither an id nor a time: a key cancels nothing. Cancel with the header {}, or delay a tombstone with {}",
                    Delay::ID,
                    Delay::AFTER
                ));
            }
            (None, None) => i64::MIN,
        };
        let delay_ms = due.saturating_sub(appended);
        if delay_ms > DELAY_MS_MAX {
            let days = delay_ms / 86_400_000;
            return Err(format!(
                "it is due in {days} days, expected at most 10 years: set an earlier time"
            ));
        }
        Ok(Self::Deliver { due, id })
    }
}

pub fn parse_time(value: &[u8]) -> Result<i64, String> {
    let text = String::from_utf8_lossy(value);
    let invalid = |problem: &str| format!("the header {} is \"{text:.100}\": {problem}", Delay::AT);
    // A fraction of a millisecond is rounded up, so that the record is not early.
    let of_date = DateTime::parse_from_rfc3339(&text).ok().map(|time| {
        time.timestamp_millis() + i64::from(time.timestamp_subsec_nanos() % 1_000_000 > 0)
    });
    match (of_date, number(&text)) {
        (Some(time), _) => Ok(time),
        (None, Some(time)) if SECONDS.contains(&time) => Err(invalid(
            "that looks like seconds, expected milliseconds since 1970",
        )),
        (None, Some(time)) => Ok(time),
        (None, None) => Err(invalid(
            "expected a time such as 2027-03-01T09:00:00Z, or milliseconds since 1970, as text",
        )),
    }
}

fn parse_milliseconds(value: &[u8]) -> Result<i64, String> {
    let text = String::from_utf8_lossy(value);
    number(&text).ok_or_else(|| {
        format!(
            "the header {} is \"{text:.100}\": expected a whole number of milliseconds from 0, as text, such as 30000",
            Delay::AFTER
        )
    })
}

/// Parses digits. A number that overflows becomes the largest one.
fn number(text: &str) -> Option<i64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-15T08:00:00Z.
    const NOW: i64 = 1_800_000_000_000;

    fn record(value: Option<&str>, headers: &str) -> Columns {
        let pairs = headers.split(' ').filter_map(|pair| pair.split_once('='));
        let named = Vec::from_iter(pairs.map(|(name, text)| (format!("{PREFIX}{name}"), text)));
        let headers = named
            .iter()
            .map(|(name, text)| (name.as_str(), Some(text.as_bytes())));
        let mut records = Columns::default();
        records.push(NOW, Some(b"k"), value.map(str::as_bytes), headers);
        records
    }

    #[test]
    fn headers_give_the_due_time() {
        let deliver = |due| Request::Deliver { due, id: None };
        for (value, headers, expected) in [
            (Some("v"), "", deliver(i64::MIN)),
            (Some("v"), "after=0", deliver(NOW)),
            (Some("v"), "after=1500 after=1500", deliver(NOW + 1500)),
            (Some("v"), "at=1800000000007", deliver(NOW + 7)),
            (Some("v"), "at=0", deliver(0)),
            (
                Some("v"),
                "at=2027-01-15T09:00:01+01:00",
                deliver(NOW + 1000),
            ),
            (Some("v"), "at=2027-01-15T08:00:00.0001Z", deliver(NOW + 1)),
            (None, "after=5", deliver(NOW + 5)),
            (None, "id=a after=5", Request::Cancel { id: b"a" }),
        ] {
            let records = record(value, headers);
            assert_eq!(Request::parse(&records, 0, NOW), Ok(expected), "{headers}");
        }
    }

    #[test]
    fn bad_headers_get_a_reason() {
        for (value, headers, reason) in [
            (Some("v"), "at=tomorrow", "expected a time"),
            (Some("v"), "at=2027-01-15T08:00:00", "expected a time"),
            (Some("v"), "at=-5", "expected a time"),
            (Some("v"), "at=1800000000", "looks like seconds"),
            (Some("v"), "at=3027-01-15T08:00:00Z", "at most 10 years"),
            (Some("v"), "after=-5", "whole number"),
            (Some("v"), "after=1.5", "whole number"),
            (Some("v"), "after=", "whole number"),
            (Some("v"), "after=9223372036854775807", "at most 10 years"),
            (Some("v"), "after=99999999999999999999", "at most 10 years"),
            (Some("v"), "after=1 at=1", "both"),
            (Some("v"), "after=9 after=1", "two values"),
            (Some("v"), "in=1", "unknown"),
            (Some("v"), "id=", "1 to 1024 bytes"),
            (None, "", "a key cancels nothing"),
        ] {
            let error = Request::parse(&record(value, headers), 0, NOW).unwrap_err();
            assert!(error.contains(reason), "{headers}: {error}");
        }
    }
}
