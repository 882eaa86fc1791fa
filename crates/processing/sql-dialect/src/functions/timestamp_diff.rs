//! Flink's `timestampdiff(unit, from, to)`: the number of whole units between two times.

use super::by_row::Type::{Text, Timestamp};
use super::by_row::{Definition, Row, field, invalid};
use crate::Error;
use arrow::datatypes::DataType;
use chrono::{Datelike, Months, NaiveDateTime};
use datafusion::common::ScalarValue;

pub(super) const TIMESTAMP_DIFF: Definition = Definition {
    name: "timestampdiff",
    usage: "unit, from, to",
    arguments: &[Text, Timestamp, Timestamp],
    required: 3,
    returns: || field(DataType::Int64),
    body: difference,
};

fn difference(row: &mut Row<'_>) -> Result<Option<ScalarValue>, Error> {
    let out_of_range =
        || invalid("a time in timestampdiff is out of range; filter it out".to_owned());
    let from = row.timestamp(1).ok_or_else(out_of_range)?;
    let to = row.timestamp(2).ok_or_else(out_of_range)?;
    let elapsed = to - from;
    let count = match row.text(0).to_ascii_lowercase().as_str() {
        "microsecond" => elapsed.num_microseconds().ok_or_else(out_of_range)?,
        "millisecond" => elapsed.num_milliseconds(),
        "second" => elapsed.num_seconds(),
        "minute" => elapsed.num_minutes(),
        "hour" => elapsed.num_hours(),
        "day" => elapsed.num_days(),
        "week" => elapsed.num_weeks(),
        "month" => months(from, to),
        "quarter" => months(from, to) / 3,
        "year" => months(from, to) / 12,
        unit => {
            return Err(invalid(format!(
                "timestampdiff has no unit {unit:?}; expected one from MICROSECOND to YEAR, such as MINUTE"
            )));
        }
    };
    Ok(Some(count.into()))
}

/// As in Flink, a month after January 31 is the last day of February.
fn months(from: NaiveDateTime, to: NaiveDateTime) -> i64 {
    if to < from {
        return -months(to, from);
    }
    let count = to.year().abs_diff(from.year()) * 12 + to.month() - from.month();
    let is_short = from.checked_add_months(Months::new(count)) > Some(to);
    i64::from(count) - i64::from(is_short)
}
