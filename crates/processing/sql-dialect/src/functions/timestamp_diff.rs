//! Flink's `timestampdiff(unit, from, to)`: the number of whole units between two times.

use super::kernel::Kernel;
use super::time_fields::Unit;
use super::time_rows::{calendar, out_of_range};
use crate::SqlState;
use chrono::{Datelike, Months, NaiveDateTime};

/// Months count on the wall clock of the optional zone in the fourth argument.
pub(crate) static TIMESTAMP_DIFF: Kernel = Kernel {
    name: "timestampdiff",
    body: |args| {
        let mut units = args.parsed(0, Unit::named)?;
        let [from, to] = [args.ticks(1)?, args.ticks(2)?];
        let mut zones = args.zones(3)?;
        args.strict_ticks(|row| {
            let unit = *units.get(row)?;
            if let Some(micros) = unit.micros() {
                let elapsed = to.value(row).checked_sub(from.value(row));
                return Ok(elapsed.ok_or_else(out_of_range)? / micros);
            }
            let step = unit.months().ok_or_else(|| {
                SqlState::InvalidParameter.error(format!(
                    "timestampdiff has no unit {:?}; expected one from MICROSECOND to YEAR, such as MINUTE",
                    unit.name()
                ))
            })?;
            let zone = *zones.get(row)?;
            let local = |time: i64| calendar(zone.local(time)?);
            Ok(months(local(from.value(row))?, local(to.value(row))?) / i64::from(step))
        })
    },
};

/// As in Flink, a month after January 31 is the last day of February.
fn months(from: NaiveDateTime, to: NaiveDateTime) -> i64 {
    if to < from {
        return -months(to, from);
    }
    let count = to.year().abs_diff(from.year()) * 12 + to.month() - from.month();
    let is_short = from.checked_add_months(Months::new(count)) > Some(to);
    i64::from(count) - i64::from(is_short)
}
